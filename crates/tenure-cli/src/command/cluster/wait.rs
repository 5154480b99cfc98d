//! `tenure cluster status --wait`: lets a script wait until a restarted node has rejoined.

use tenure_command::{error::CliResult, global::GlobalArgs};
use tenure_core::ledger::Role;
use tenure_quorum::wire::ClusterView;
use tokio::time::{Duration, Instant, sleep};

use crate::command::check::fetch_voter_view;

/// Delay between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A new node is promoted within this time if a voter is needed. Other learners may never be
/// promoted.
const PROMOTION_GRACE: Duration = Duration::from_secs(3);

/// Waits until the quorum has a leader and all voters can commit, or until the timeout. Returns
/// the last result.
pub(super) async fn wait_until_healthy(
    global: &GlobalArgs,
    timeout: Duration,
) -> CliResult<ClusterView> {
    let deadline = Instant::now() + timeout;
    let global = GlobalArgs {
        timeout: Some(global.timeout.unwrap_or(timeout).min(timeout)),
        ..global.clone()
    };
    let mut healthy_since = None;
    loop {
        let result = fetch_voter_view(&global).await.map(|(view, _)| view);
        let healthy_view = result.as_ref().ok().filter(|view| is_healthy(view));
        let is_settled = healthy_view.is_some_and(|view| {
            let since = *healthy_since.get_or_insert_with(Instant::now);
            view.members.iter().all(|member| member.role != Role::Learner)
                || since.elapsed() >= PROMOTION_GRACE
        });
        if is_settled || Instant::now() >= deadline {
            return result;
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn is_healthy(view: &ClusterView) -> bool {
    let health = view.health();
    view.status.leader.is_some() && health.unreachable.is_empty() && health.faults().is_empty()
}

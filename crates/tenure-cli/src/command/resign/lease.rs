//! `tenure resign` on a Kubernetes Lease: the request is an annotation that the leader obeys.

use std::time::{Duration, Instant};

use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::time,
    store::{self, to_failure},
};
use tenure_core::{ElectionName, Leader, Token, View, backend::StoreUrl};
use tokio::time::timeout;

use crate::command::succession::Succession;

/// Twice the default grace period of a pod, which bounds how long most leaders drain.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks the leader to resign, and waits for its successor.
pub(super) async fn resign(
    url: &StoreUrl,
    election: &ElectionName,
    if_token: Option<Token>,
    global: &GlobalArgs,
) -> CliResult<Succession> {
    let (elector, mut observer) = store::observe(url, election, global).await?;
    let initial_state = timeout(global.request_timeout(), observer.changed()).await.ok().flatten();
    let old_leader = match initial_state.map(|observation| (observation.view, observation.reason)) {
        Some((View::Led(leader), _)) => leader,
        Some((View::Vacant, _)) => {
            let election = election.clone();
            return Err(to_failure(&tenure::Error::Refused(tenure::Refusal::Vacant { election })));
        }
        unknown => return Err(store::leader_unknown(unknown.and_then(|(_, reason)| reason))),
    };
    let started_at = Instant::now();
    let target = elector.election(election.as_str());
    let request_result = target.ask_handover_if(if_token.unwrap_or(old_leader.token)).await;
    let token = request_result.map_err(|error| to_failure(&error))?;

    let time_limit = global.timeout.unwrap_or(DEFAULT_TIMEOUT);
    let mut is_vacant = false;
    let new_leader: Option<Leader> = loop {
        let remaining = time_limit.saturating_sub(started_at.elapsed());
        // Every waiting candidate tries to acquire a vacant Lease within one TTL.
        let wait = if is_vacant { remaining.min(old_leader.ttl.get()) } else { remaining };
        let Ok(Some(observation)) = timeout(wait, observer.changed()).await else { break None };
        is_vacant = observation.view == View::Vacant;
        if let Some(leader) = observation.view.leader().filter(|leader| leader.token > token) {
            break Some(leader.clone());
        }
    };
    elector.close();
    match new_leader {
        Some(new_leader) if new_leader.id != old_leader.id => {
            Ok(Succession::new(election.clone(), old_leader, new_leader, started_at.elapsed()))
        }
        None if !is_vacant => Err(Failure::new(
            Exit::Unavailable,
            format!("the leader did not stop within {}", time::span(time_limit)),
            "the request remains in effect",
            format!("tenure watch {election}, or delete the leader's pod"),
        )),
        _ => Err(Failure::new(
            Exit::Negative,
            format!(
                "the leader stopped, but no successor was elected within {}",
                time::span(started_at.elapsed())
            ),
            format!("no other candidate took the Lease, so {} may lead again", old_leader.id),
            "start another candidate first",
        )),
    }
}

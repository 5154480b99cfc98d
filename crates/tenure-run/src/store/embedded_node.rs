//! The node embedded in `tenure run --peers`. While it is down, the quorum lacks a vote, so it is
//! restarted as soon as possible and each new error is reported.

use std::time::{Duration, Instant};

use tenure_quorum::{
    client::Client,
    node::{Node, NodeConfig, Notice},
};
use tokio::time::sleep;

/// How this command's node joins its cluster again.
const JOIN_COMMAND: &str = "the same `tenure run` line and `--join`, once,";
/// Bounds of the restart backoff.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(500);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(15);

/// Keeps the node running until this future is dropped. After a restart, `client` switches back to
/// the embedded node from whichever node it used meanwhile. Calls `on_voting_change` with the
/// reason when the node stops voting, and with `Ok` when it votes again.
pub(super) async fn supervise(
    mut node: Node,
    config: NodeConfig,
    client: Client,
    on_voting_change: impl Fn(Result<(), String>),
) {
    // Keep both incarnations across restarts. They differ, so that proof of the node's death does
    // not end the client's leases while the command's descendants are alive.
    let config = NodeConfig { process: Some(node.connected(&config.name).incarnation), ..config };
    let mut reported_error = None;
    let mut delay = MIN_RESTART_DELAY;
    loop {
        let started_at = Instant::now();
        let Some(error) =
            run_until_stopped(&mut node, &mut reported_error, &on_voting_change).await
        else {
            return;
        };
        delay = restart_delay(started_at.elapsed(), delay);
        let mut reason = Some(error);
        drop(node);
        node = loop {
            if let Some(error) = reason.take()
                && reported_error.as_ref() != Some(&error)
            {
                reported_error = Some(error.clone());
                on_voting_change(Err(error));
            }
            sleep(delay).await;
            delay = (delay * 2).min(MAX_RESTART_DELAY);
            match Node::start(config.clone()).await {
                Ok(node) => break node,
                Err(error) => reason = Some(error.to_string()),
            }
        };
        client.come_home(node.local_end_as(client.process()), node.connected(&config.name));
        node.redirect_while_lagging(&client);
    }
}

/// The restart delay after this uptime. The backoff grows only if the node stops again soon.
fn restart_delay(uptime: Duration, delay: Duration) -> Duration {
    if uptime < MAX_RESTART_DELAY { delay } else { MIN_RESTART_DELAY }
}

/// Waits until the node stops, and returns the error.
async fn run_until_stopped(
    node: &mut Node,
    reported_error: &mut Option<String>,
    on_voting_change: &impl Fn(Result<(), String>),
) -> Option<String> {
    let mut notices = node.notices()?;
    while let Some(notice) = notices.recv().await {
        match notice {
            Notice::Role { leader: Some(_), .. } if reported_error.take().is_some() => {
                on_voting_change(Ok(()));
            }
            Notice::Role { .. } => {}
            Notice::Stopped { .. } => {
                return node.stop_reason().map(|it| it.describe(JOIN_COMMAND));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use tenure_core::NodeName;

    use super::*;

    /// Regression: a removed host was advised to run `tenure node`.
    #[test]
    fn removed_member_is_advised_to_rejoin_with_tenure_run() {
        let removed = tenure_replica::StopReason::Removed(NodeName::new("a").unwrap());
        let (message, removed) = (removed.describe(JOIN_COMMAND), removed.to_string());
        assert!(message.contains("the same `tenure run` line and `--join`"), "{message}");
        assert!(!message.contains("tenure node") && !message.contains("--listen"), "{message}");
        // Its log also has the node's own line, whose `--listen` would make `tenure run` fail.
        assert!(removed.contains("`--listen` to keep"), "{removed}");
        assert!(removed.contains("`tenure run` needs only `--join` added"), "{removed}");
    }

    /// Regression: after five restarts in a year, each further restart took 15 s.
    #[test]
    fn restart_backoff_resets_after_a_long_run() {
        assert_eq!(restart_delay(Duration::from_secs(3600), MAX_RESTART_DELAY), MIN_RESTART_DELAY);
        assert_eq!(restart_delay(Duration::from_secs(1), MAX_RESTART_DELAY), MAX_RESTART_DELAY);
    }
}

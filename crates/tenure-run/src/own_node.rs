//! The node inside `tenure run --peers`. While it is down, the quorum lacks a vote; so it is
//! started again as soon as that works; until then this instance says why it does not.

use std::time::{Duration, Instant};

use tenure_quorum::{
    client::Client,
    node::{Node, NodeConfig, Notice},
};
use tokio::time::sleep;

/// Pauses between two attempts to start the node again.
const FIRST: Duration = Duration::from_millis(500);
const LONGEST: Duration = Duration::from_secs(15);

/// Keeps the node running until this future is dropped. `client`, which speaks for this process,
/// goes back to it from whichever node has served meanwhile. Tells why there is no vote, and when
/// there is one again.
pub(super) async fn keep(
    mut node: Node,
    config: NodeConfig,
    client: Client,
    tell: impl Fn(Result<(), String>),
) {
    // What the client holds is held by this start of the process, whichever of its nodes serves.
    let config = NodeConfig { process: Some(client.process()), ..config };
    let (mut missing, mut pause) = (None, FIRST);
    loop {
        let begun = Instant::now();
        let Some(why) = serve(&mut node, &mut missing, &tell).await else { return };
        pause = pause_after(begun.elapsed(), pause);
        let mut reason = Some(why);
        drop(node);
        node = loop {
            if let Some(why) = reason.take()
                && missing.as_ref() != Some(&why)
            {
                missing = Some(why.clone());
                tell(Err(why));
            }
            sleep(pause).await;
            pause = (pause * 2).min(LONGEST);
            match Node::start(config.clone()).await {
                Ok(node) => break node,
                Err(error) => reason = Some(error.to_string()),
            }
        };
        client.come_home(node.local_end(), node.connected(&config.name));
    }
}

/// What a node says speaks to people who have started `tenure node`. Here another line brings it back.
pub(super) fn advice(why: &str) -> String {
    why.replace("`tenure node --join`", "the same `tenure run` line and `--join`, once,")
}

/// The pause after a node has run for so long. Only one that stops soon again is waited for longer
/// and longer.
fn pause_after(ran: Duration, pause: Duration) -> Duration {
    if ran < LONGEST { pause } else { FIRST }
}

/// Until it stops; gives why.
async fn serve(
    node: &mut Node,
    missing: &mut Option<String>,
    tell: &impl Fn(Result<(), String>),
) -> Option<String> {
    let mut notices = node.notices()?;
    while let Some(notice) = notices.recv().await {
        match notice {
            Notice::Role { leader: Some(_), .. } if missing.take().is_some() => tell(Ok(())),
            Notice::Role { .. } => {}
            Notice::Stopped { why } => return why,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use tenure_core::NodeName;

    use super::*;

    /// A removed host was told to start another program.
    #[test]
    fn a_member_that_was_removed_comes_back_by_its_own_command_line() {
        let removed = tenure_replica::removed(&NodeName::new("a").unwrap());
        let told = advice(&removed);
        assert!(told.contains("the same `tenure run` line and `--join`"), "{told}");
        assert!(!told.contains("tenure node"), "{told}");
    }

    /// After five restarts in a year the vote was missing for 15 s each time.
    #[test]
    fn a_node_that_ran_for_a_while_is_started_again_soon() {
        assert_eq!(pause_after(Duration::from_secs(3600), LONGEST), FIRST);
        assert_eq!(pause_after(Duration::from_secs(1), LONGEST), LONGEST);
    }
}

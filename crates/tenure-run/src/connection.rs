//! The connection with the store: tried until it is there, and with it the node in this process,
//! which is kept running.

use std::time::Duration;

use tenure::{Elector, ElectorBuilder};
use tenure_command::{
    error::{Exit, Failure, Outcome},
    node::Timing,
};
use tenure_quorum::node::Node;
use tokio::{task::JoinHandle, time::sleep};

use crate::{own_node, settings::Settings, store::Store};

/// Pause before a store that was not reached is tried again.
const AGAIN: Duration = Duration::from_millis(100);
/// The longest of them.
const SELDOM: Duration = Duration::from_secs(1);

/// Connects. After a boot this may run before the store does: an instance that may wait goes on
/// trying, and only what does not pass by itself is a failure.
pub(super) async fn open(
    settings: &Settings,
    how: &ElectorBuilder,
    tell: impl Fn(Failure),
) -> Outcome<(Elector, Option<Node>)> {
    let (chosen, drift, mut pause) = (settings.chosen_ttl(), settings.budget.drift, AGAIN);
    loop {
        let store = &settings.store;
        let connecting = store.connect(how.clone(), chosen, drift, settings.realtime);
        match connecting.await {
            Err(failure) if failure.exit == Exit::Unavailable && !settings.options.time.no_wait => {
                tell(failure);
                sleep(pause).await;
                pause = (pause * 2).min(SELDOM);
            }
            ended => return ended,
        }
    }
}

/// Keeps the node in this process running, when there is one; see [`own_node`].
pub(super) fn keep(
    settings: &Settings,
    node: Option<Node>,
    elector: &Elector,
    tell: impl Fn(Result<(), String>) + Send + Sync + 'static,
) -> Option<JoinHandle<()>> {
    let (Some(node), Store::Quorum(member)) = (node, &settings.store) else { return None };
    let client = elector.client()?.clone();
    // The times fitted when the node was started, so they fit now.
    let timing = Timing::choose(settings.chosen_ttl(), None, None).ok()?;
    let config = member.config(timing, settings.budget.drift, settings.realtime);
    let tell = move |vote: Result<(), String>| tell(vote.map_err(|why| own_node::advice(&why)));
    Some(tokio::spawn(async move { own_node::keep(node, config, client, tell).await }))
}

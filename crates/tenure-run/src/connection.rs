//! Connects to the store with retries, and keeps the embedded node running.

use std::time::Duration;

use tenure::{Elector, ElectorBuilder};
use tenure_command::{
    error::{Exit, Failure, Outcome},
    node::Timing,
};
use tenure_quorum::node::Node;
use tokio::{task::JoinHandle, time::sleep};

use crate::{embedded_node, settings::Settings, store::StoreTarget};

/// Initial delay before retrying an unreachable store.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Connects. After a boot, this may run before the store is up, so an instance that may wait
/// retries transient errors.
pub(super) async fn open(
    settings: &Settings,
    builder: &ElectorBuilder,
    on_error: impl Fn(Failure),
) -> Outcome<(Elector, Option<Node>)> {
    let ttl = settings.explicit_ttl();
    let drift = settings.budget.drift;
    let mut delay = MIN_RETRY_DELAY;
    loop {
        let store = &settings.store;
        let connecting = store.connect(builder.clone(), ttl, drift, settings.realtime);
        match connecting.await {
            Err(failure) if failure.exit == Exit::Unavailable && !settings.options.time.no_wait => {
                on_error(failure);
                sleep(delay).await;
                delay = (delay * 2).min(MAX_RETRY_DELAY);
            }
            result => return result,
        }
    }
}

/// Keeps the embedded node running, if there is one; see [`embedded_node`].
pub(super) fn spawn_node_supervisor(
    settings: &Settings,
    node: Option<Node>,
    elector: &Elector,
    on_vote: impl Fn(Result<(), String>) + Send + Sync + 'static,
) -> Option<JoinHandle<()>> {
    let (Some(node), StoreTarget::Quorum(member)) = (node, &settings.store) else { return None };
    let client = elector.client()?.clone();
    // This succeeded when the node was started, so it cannot fail now.
    let timing = Timing::choose(settings.explicit_ttl(), None, None).ok()?;
    let config = member.config(timing, settings.budget.drift, settings.realtime);
    let on_vote = move |vote: Result<(), String>| {
        on_vote(vote.map_err(|reason| embedded_node::adapt_advice(&reason)));
    };
    Some(tokio::spawn(async move { embedded_node::supervise(node, config, client, on_vote).await }))
}

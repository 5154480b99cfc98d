//! Connects to the store with retries, and keeps the embedded node running.

use std::time::Duration;

use tenure::{Elector, ElectorBuilder};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    node::RaftTiming,
};
use tenure_core::Backoff;
use tenure_quorum::node::Node;
use tokio::{task::JoinHandle, time::sleep};

use crate::{
    settings::{Settings, target::StoreTarget},
    store::embedded_node,
};

/// Delays before retrying an unreachable store.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// PostgreSQL's SQLSTATE `invalid_catalog_name`, as it appears in an error.
const MISSING_DATABASE: &str = "(3D000)";
/// The errors at a node's address that more time would not mend, as they appear in a failure to connect.
const NODE_FAULTS: [&str; 2] = ["cannot connect: ", "cannot be resolved"];

/// Connects to the store. After a boot the store may not be up yet, so transient errors are retried
/// unless `--no-wait` is set.
pub(crate) async fn open(
    settings: &Settings,
    builder: &ElectorBuilder,
    on_error: impl Fn(Failure),
) -> CliResult<(Elector, Option<Node>)> {
    let ttl = settings.explicit_ttl();
    let drift = settings.budget.drift;
    let mut backoff = RETRY_BACKOFF;
    loop {
        let store = &settings.store;
        let connecting = store.connect(builder.clone(), ttl, drift, settings.realtime);
        match connecting.await {
            Err(failure)
                if is_transient(&failure, settings) && !settings.options.timing.no_wait =>
            {
                // An attempt that `--wait` has cut short shows a fault only if it has met one.
                let has_cause = NODE_FAULTS.iter().any(|fault| failure.reason.contains(fault));
                let was_cut_short = settings.is_timeout_shortened && !has_cause;
                on_error(if was_cut_short { wait_ended_failure(failure.reason) } else { failure });
                sleep(backoff.next_delay()).await;
            }
            result => return result,
        }
    }
}

/// The error for a store that may be healthy, and has only not responded within the wait.
pub(crate) fn wait_ended_failure(reason: String) -> Failure {
    let advice = "allow more time with --wait; if that does not help, run tenure doctor";
    let summary = "the wait ended before the store answered: nothing ran";
    Failure::new(Exit::Unavailable, summary, reason, advice)
}

/// A service also waits for its database, which the same deploy may be about to create.
fn is_transient(failure: &Failure, settings: &Settings) -> bool {
    failure.exit == Exit::Unavailable
        || (settings.options.restart.forever && failure.reason.contains(MISSING_DATABASE))
}

/// Keeps the embedded node running, if there is one; see [`embedded_node`].
pub(super) fn spawn_node_supervisor(
    settings: &Settings,
    node: Option<Node>,
    elector: &Elector,
    on_voting_change: impl Fn(Result<(), String>) + Send + Sync + 'static,
) -> Option<JoinHandle<()>> {
    let (Some(node), StoreTarget::Quorum(member)) = (node, &settings.store) else { return None };
    let client = elector.client()?.clone();
    // This succeeded when the node was started, so it cannot fail now.
    let timing = RaftTiming::choose(settings.explicit_ttl(), None, None).ok()?;
    let config = member.config(timing, settings.budget.drift, settings.realtime);
    Some(tokio::spawn(async move {
        embedded_node::supervise(node, config, client, on_voting_change).await;
    }))
}

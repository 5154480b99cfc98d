//! Notifies the service manager when this node is ready, so that a rolling restart does not move on
//! too early.

use std::time::Duration;

use tenure_quorum::client::Client;
use tenure_run::{Notify, ServiceManager};
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Report readiness after this long even without a quorum: the other nodes may be started only once
/// this one is ready.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends `READY=1` when the node knows a quorum leader, or after a timeout.
pub(super) async fn notify_when_ready(client: Client) {
    let manager = match ServiceManager::from_env(Notify::Auto) {
        Ok(manager) if manager.is_present() => manager,
        Ok(_) => return,
        Err(failure) => return tracing::warn!("{}: {}", failure.message, failure.reason),
    };
    let has_leader = async {
        while !client.cluster().await.is_ok_and(|view| view.status.leader.is_some()) {
            sleep(POLL_INTERVAL).await;
        }
    };
    if timeout(QUORUM_TIMEOUT, has_leader).await.is_ok() {
        return manager.notify("READY=1\nSTATUS=connected to a quorum");
    }
    manager.notify("READY=1\nSTATUS=waiting for a quorum");
}

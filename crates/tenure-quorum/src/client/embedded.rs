//! Lets an in-process client leave its node while that lags behind the quorum.

use tokio::sync::watch;

use super::{ClientOptions, Connected, Endpoint};
use crate::transport::LocalClient;

/// Where the clients of a lagging node can go.
#[derive(Debug, Clone)]
pub(crate) struct OtherNodes {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) options: ClientOptions,
}

/// The node in a client's process.
pub(crate) struct EmbeddedNode {
    /// `Some` while the node lags.
    pub(crate) lag: watch::Receiver<Option<OtherNodes>>,
    /// Opens a new connection to the node.
    pub(crate) connect: Box<dyn Fn() -> (LocalClient, Connected) + Send + Sync>,
}

impl EmbeddedNode {
    /// Waits until the node starts or stops lagging. Cancel safe.
    pub(super) async fn next_change(&mut self) -> Option<OtherNodes> {
        if self.lag.changed().await.is_err() {
            return std::future::pending().await;
        }
        self.lag.borrow_and_update().clone()
    }
}

impl std::fmt::Debug for EmbeddedNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EmbeddedNode").finish_non_exhaustive()
    }
}

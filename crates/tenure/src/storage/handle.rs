//! The connected store: a quorum, or an external store.

use std::sync::Arc;

use tenure_core::backend::{Backend, Capabilities};
#[cfg(has = "client")]
use tenure_quorum::client::Client;
use tokio::sync::watch;

use super::Locks;

/// The connected store, for callers that need more than campaigns.
#[derive(Debug, Clone)]
pub(crate) enum StoreHandle {
    #[cfg(has = "client")]
    Quorum(Client),
    /// An external store: its backend, the file locks if it is `file://`, and its current reason
    /// for refusing requests.
    Store(Arc<dyn Backend>, Option<Locks>, watch::Receiver<Option<String>>),
}

impl StoreHandle {
    pub(crate) fn capabilities(&self) -> Capabilities {
        match self {
            #[cfg(has = "client")]
            Self::Quorum(_) => quorum_capabilities(),
            Self::Store(backend, ..) => backend.capabilities().clone(),
        }
    }
}

/// The guarantees of a Tenure quorum.
#[cfg(has = "client")]
fn quorum_capabilities() -> Capabilities {
    use core::time::Duration;
    use tenure_core::{backend::Guarantee, timing::Ttl};
    Capabilities {
        store: String::from("tenure"),
        shortest_ttl: Ttl::MIN.get(),
        ttl_step: Duration::from_millis(1),
        expired_by: String::from("the quorum leader's CLOCK_BOOTTIME"),
        one_holder: Guarantee::Yes,
        monotonic_token: Guarantee::Yes,
        pushed: Guarantee::Yes,
        queue: true,
        transfer: true,
        pads_leases: true,
        // The time to commit and deliver the expiry and the next grant.
        expiry_delay: Duration::from_millis(150),
    }
}

//! Deprecated aliases for public names of release 0.1.2 that were renamed.
#![allow(deprecated, missing_docs)]

pub(crate) mod client {
    #[doc(hidden)]
    #[deprecated = "renamed to `LeaderConnector`"]
    pub use crate::client::LeaderConnector as ToLeader;
    #[doc(hidden)]
    #[deprecated = "renamed to `WatchEvent`"]
    pub use crate::client::WatchEvent as Watched;
}

#[cfg(feature = "node")]
pub(crate) mod storage {
    #[doc(hidden)]
    #[deprecated = "renamed to `AddressChange`"]
    pub use crate::storage::AddressChange as Move;
    #[doc(hidden)]
    #[deprecated = "renamed to `ExpectedIdentity`"]
    pub use crate::storage::ExpectedIdentity as Expectation;
    #[doc(hidden)]
    #[deprecated = "renamed to `inspect`"]
    pub use crate::storage::inspect as look;
}

pub(crate) mod transport {
    #[cfg(feature = "node")]
    #[doc(hidden)]
    #[deprecated = "renamed to `FlowPermit`"]
    pub use crate::transport::FlowPermit as Hold;
    #[cfg(feature = "node")]
    #[doc(hidden)]
    #[deprecated = "renamed to `LocalNodeEnd`"]
    pub use crate::transport::LocalNodeEnd as LocalEnds;
    #[cfg(feature = "node")]
    #[doc(hidden)]
    #[deprecated = "renamed to `RelayPeer`"]
    pub use crate::transport::RelayPeer as MemberEnd;
    #[cfg(feature = "node")]
    #[doc(hidden)]
    #[deprecated = "renamed to `TransportConfig`"]
    pub use crate::transport::TransportConfig as Settings;
    #[cfg(feature = "node")]
    #[doc(hidden)]
    #[deprecated = "renamed to `is_listening`"]
    pub use crate::transport::is_listening as is_answered;
}

pub(crate) mod transport_framing {
    #[doc(hidden)]
    #[deprecated = "renamed to `ReadTimeout`"]
    pub use crate::transport::framing::ReadTimeout as Patience;
}

pub(crate) mod wire {
    #[doc(hidden)]
    #[deprecated = "renamed to `HELLO_TIMEOUT`"]
    pub use crate::wire::HELLO_TIMEOUT as HELLO_DEADLINE;
}

#[cfg(feature = "node")]
#[doc(hidden)]
impl crate::storage::Addresses {
    #[deprecated = "renamed to `load`"]
    pub fn remembered(directory: &std::path::Path) -> Option<Self> {
        Self::load(directory)
    }
}

#[cfg(feature = "node")]
#[doc(hidden)]
impl crate::storage::DataDir {
    #[deprecated = "renamed to `save_addresses`"]
    pub fn remember_place(
        &self,
        addresses: &crate::storage::Addresses,
    ) -> Result<(), crate::storage::StorageError> {
        self.save_addresses(addresses)
    }

    #[deprecated = "renamed to `save_voters`"]
    pub fn remember_voters(&self, voters: &[String]) -> Result<(), crate::storage::StorageError> {
        self.save_voters(voters)
    }

    #[deprecated = "renamed to `start_new_cluster`"]
    pub fn begin_anew(
        &mut self,
        cluster: tenure_core::ClusterId,
        state: &tenure_replica::Persist,
    ) -> Result<(), crate::storage::StorageError> {
        self.start_new_cluster(cluster, state)
    }

    #[deprecated = "renamed to `save_moved`"]
    pub fn remember_moved(
        &self,
        moved: &std::collections::BTreeMap<tenure_core::NodeName, crate::storage::AddressChange>,
    ) -> Result<(), crate::storage::StorageError> {
        self.save_moved(moved)
    }
}

#[cfg(feature = "node")]
#[doc(hidden)]
impl crate::storage::Peers {
    #[deprecated = "renamed to `load`"]
    pub fn remembered(directory: &std::path::Path) -> Option<Self> {
        Self::load(directory)
    }
}

#[cfg(feature = "node")]
#[doc(hidden)]
impl crate::storage::AddressChange {
    #[deprecated = "renamed to `applies`"]
    pub fn holds(&self, known: &str, revision: tenure_core::Revision) -> bool {
        self.applies(known, revision)
    }
}

#[doc(hidden)]
impl<R: tokio::io::AsyncRead + Unpin> crate::transport::framing::FrameReader<R> {
    #[deprecated = "renamed to `set_limits`"]
    pub fn expect(&mut self, max: u32, timeout: crate::transport::framing::ReadTimeout) {
        self.set_limits(max, timeout);
    }
}

#[cfg(feature = "node")]
#[doc(hidden)]
impl crate::transport::Transport {
    #[deprecated = "renamed to `mark_suspect`"]
    pub fn doubt(&self, id: tenure_core::NodeId) {
        self.mark_suspect(id);
    }

    #[deprecated = "renamed to `suspect_after`"]
    pub fn doubts_after(&self) -> std::time::Duration {
        self.suspect_after()
    }

    #[deprecated = "renamed to `expiring_clients`"]
    pub fn ending_clients(&self) -> Vec<(String, tenure_core::WallTime)> {
        self.expiring_clients()
    }

    #[deprecated = "renamed to `set_accepts_nodes`"]
    pub fn take_nodes(&self, accept: bool) {
        self.set_accepts_nodes(accept);
    }

    #[deprecated = "renamed to `can_prove_death`"]
    pub fn would_prove(&self, id: tenure_core::NodeId) -> bool {
        self.can_prove_death(id)
    }
}

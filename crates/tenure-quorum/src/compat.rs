//! Aliases for released names that were renamed: see `internals/compatibility.md`.
#![allow(deprecated, missing_docs)]

use tenure_core::{RequestId, WallTime, ledger::Outcome};
use tenure_replica::WriteRequest;

use crate::client::{Client, ClientError, LeaderConnector};
#[cfg(node)]
use crate::storage::{DataDir, Identity, StorageError};
use crate::tls::Certificate;

pub(crate) mod client {
    #[doc(hidden)]
    pub use crate::client::DeliveryStatus as Fate;
    #[doc(hidden)]
    #[deprecated = "renamed to `LeaderConnector`"]
    pub type ToLeader = crate::client::LeaderConnector;
    #[doc(hidden)]
    #[deprecated = "renamed to `QuorumUrl`"]
    pub type Address = crate::client::QuorumUrl;
    #[doc(hidden)]
    pub use crate::client::RenewalOutcome as Renewal;
    #[doc(hidden)]
    pub use crate::client::WatchEvent as Watched;
}

#[cfg(node)]
pub(crate) mod storage {
    #[doc(hidden)]
    #[deprecated = "renamed to `AddressChange`"]
    pub type Move = crate::storage::AddressChange;
    #[doc(hidden)]
    #[deprecated = "renamed to `ExpectedIdentity`"]
    pub type Expectation = crate::storage::ExpectedIdentity;
    #[doc(hidden)]
    #[deprecated = "renamed to `FoundingPeers`"]
    pub type Peers = crate::storage::FoundingPeers;
    #[doc(hidden)]
    pub use crate::storage::inspect as look;
    #[doc(hidden)]
    pub use crate::storage::load_address_overrides as moved;
    #[doc(hidden)]
    pub use crate::storage::load_founders as founders;
    #[doc(hidden)]
    pub use crate::storage::replaced_clusters as replaced;
}

pub(crate) mod transport {
    #[cfg(node)]
    #[doc(hidden)]
    #[deprecated = "renamed to `BroadcastFrame`"]
    pub type Broadcast = crate::transport::BroadcastFrame;
    #[cfg(node)]
    #[doc(hidden)]
    #[deprecated = "renamed to `FlowPermit`"]
    pub type Hold = crate::transport::FlowPermit;
    #[cfg(node)]
    #[doc(hidden)]
    #[deprecated = "renamed to `LocalNodeEnd`"]
    pub type LocalEnds = crate::transport::LocalNodeEnd;
    #[cfg(node)]
    #[doc(hidden)]
    #[deprecated = "renamed to `NodeIdentity`"]
    pub type Identity = crate::transport::NodeIdentity;
    #[cfg(node)]
    #[doc(hidden)]
    #[deprecated = "renamed to `PeerLink`"]
    pub type Link = crate::transport::PeerLink;
    #[cfg(node)]
    #[doc(hidden)]
    #[deprecated = "renamed to `RefusalCounters`"]
    pub type Refusals = crate::transport::RefusalCounters;
    #[cfg(node)]
    #[doc(hidden)]
    #[deprecated = "renamed to `RelayPeer`"]
    pub type MemberEnd = crate::transport::RelayPeer;
    #[cfg(node)]
    #[doc(hidden)]
    #[deprecated = "renamed to `TransportConfig`"]
    pub type Settings = crate::transport::TransportConfig;
    #[cfg(node)]
    #[doc(hidden)]
    pub use crate::transport::is_listening as is_answered;
    #[doc(hidden)]
    pub use crate::transport::random_incarnation as draw_incarnation;
}

pub(crate) mod transport_framing {
    #[doc(hidden)]
    pub use crate::transport::framing::ReadTimeout as Patience;
}

pub(crate) mod wire {
    #[doc(hidden)]
    pub use crate::wire::DiallerKind as Dialler;
    #[doc(hidden)]
    pub use crate::wire::HELLO_TIMEOUT as HELLO_DEADLINE;
    #[doc(hidden)]
    pub use crate::wire::HelloResponse as Greeting;
    #[doc(hidden)]
    #[deprecated = "renamed to `HostIdentity`"]
    pub type Host = crate::wire::HostIdentity;
}

pub(crate) mod clock {
    #[doc(hidden)]
    pub use crate::clock::wall_time as wall;
}

pub(crate) mod tls {
    #[doc(hidden)]
    pub use crate::tls::CertIdentity as Bearer;
    #[cfg(feature = "tls")]
    #[doc(hidden)]
    pub use crate::tls::check_ca_names_fit_handshake as fit_into_handshake;
}

#[cfg(node)]
#[doc(hidden)]
impl crate::storage::Addresses {
    #[deprecated = "renamed to `load`"]
    pub fn remembered(directory: &std::path::Path) -> Option<Self> {
        Self::load(directory)
    }
}

#[cfg(node)]
#[doc(hidden)]
impl DataDir {
    #[deprecated = "renamed to `save_addresses`"]
    pub fn remember_place(
        &self,
        addresses: &crate::storage::Addresses,
    ) -> Result<(), StorageError> {
        self.save_addresses(addresses)
    }

    #[deprecated = "renamed to `save_voters`"]
    pub fn remember_voters(&self, voters: &[String]) -> Result<(), StorageError> {
        self.save_voters(voters)
    }

    #[deprecated = "renamed to `start_new_cluster`"]
    pub fn begin_anew(
        &mut self,
        cluster: tenure_core::ClusterId,
        state: &tenure_replica::Persist,
    ) -> Result<(), StorageError> {
        self.start_new_cluster(cluster, state)
    }

    #[deprecated = "renamed to `save_address_overrides`"]
    pub fn remember_moved(
        &self,
        moved: &std::collections::BTreeMap<tenure_core::NodeName, crate::storage::AddressChange>,
    ) -> Result<(), StorageError> {
        self.save_address_overrides(moved)
    }
}

#[cfg(node)]
#[doc(hidden)]
impl crate::storage::FoundingPeers {
    #[deprecated = "renamed to `load`"]
    pub fn remembered(directory: &std::path::Path) -> Option<Self> {
        Self::load(directory)
    }
}

#[cfg(node)]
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

#[cfg(node)]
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
    pub fn ending_clients(&self) -> Vec<(String, WallTime)> {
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

#[doc(hidden)]
impl LeaderConnector {
    #[deprecated = "renamed to `leader_client`"]
    pub async fn reach(&self, local_client: &Client) -> Option<Client> {
        self.leader_client(local_client).await
    }
}

#[cfg(node)]
#[doc(hidden)]
impl DataDir {
    #[deprecated = "renamed to `create_relay`"]
    pub fn create_member(
        &mut self,
        identity: Identity,
        voters: &[String],
    ) -> Result<&Identity, StorageError> {
        self.create_relay(identity, voters)
    }
}

#[doc(hidden)]
impl Certificate {
    #[deprecated = "renamed to `expires_soon`"]
    pub fn ends_soon(&self, now: WallTime) -> bool {
        self.expires_soon(now)
    }
}

#[doc(hidden)]
impl ClientError {
    pub fn fate(&self) -> crate::client::DeliveryStatus {
        self.delivery_status()
    }
}

#[doc(hidden)]
impl Client {
    pub async fn wish(&self, request: WriteRequest) -> Result<Outcome, ClientError> {
        self.write(request).await
    }

    pub async fn wish_as(
        &self,
        id: RequestId,
        request: WriteRequest,
    ) -> Result<Outcome, ClientError> {
        self.write_as(id, request).await
    }
}

//! The network side of a node, shared by replicas and relays.

use tenure_core::{ClusterId, Incarnation, NodeId};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::{NodeConfig, NodeError};
use crate::{
    storage,
    tls::Credentials,
    transport::{
        Listener, NodeIdentity, Transport, TransportConfig, TransportEvent, random_incarnation,
        this_host,
    },
};

/// The details that the [`super::Node`] handle exposes.
#[derive(Debug)]
pub(super) struct NodeInfo {
    pub(super) id: NodeId,
    pub(super) cluster: ClusterId,
    pub(super) address: String,
    pub(super) socket: Option<String>,
    pub(super) incarnation: Incarnation,
}

/// The sockets of a node.
#[derive(Debug)]
pub(super) struct Connections {
    pub(super) transport: Transport,
    pub(super) events: UnboundedReceiver<TransportEvent>,
}

impl Connections {
    /// Starts accepting connections.
    pub(super) fn open(
        listener: Listener,
        config: &NodeConfig,
        identity: &storage::Identity,
        address: &str,
        credentials: Option<Credentials>,
    ) -> Result<Self, NodeError> {
        let incarnation = match config.process {
            Some(process) => process,
            None => random_incarnation().map_err(|source| NodeError::Thread { source })?,
        };
        let transport_config = TransportConfig {
            limit: config.election_timeout.max(config.heartbeat * 10),
            local_proof: config.local_proof,
            credentials,
            admits_other_users: config.admits_other_users,
            ..TransportConfig::default()
        };
        let local_identity = NodeIdentity {
            cluster: identity.cluster,
            id: identity.node,
            name: identity.name.clone(),
            directory: identity.directory,
            incarnation,
            host: this_host(),
            address: Some(address.to_owned()),
            replaces: storage::replaced_clusters(&config.data_dir),
        };
        let (events_tx, events) = unbounded_channel();
        let transport = Transport::start(listener, local_identity, transport_config, events_tx)
            .map_err(|source| NodeError::Thread { source })?;
        Ok(Self { transport, events })
    }

    pub(super) fn info(&self, address: &str) -> NodeInfo {
        let identity = self.transport.identity();
        NodeInfo {
            id: identity.id,
            cluster: identity.cluster,
            address: address.to_owned(),
            socket: self.transport.socket().map(str::to_owned),
            incarnation: identity.incarnation,
        }
    }
}

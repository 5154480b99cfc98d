//! Messages between the nodes of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenure_core::{
    Incarnation, NodeId, RequestId, SessionId, WallTime, Zone,
    ledger::{Location, Refusal, Versions},
};

use crate::{
    WriteRequest,
    mesh::ReachabilityTable,
    raft::RaftMessage,
    replica::FounderStatus,
    transfer::{SnapshotAck, SnapshotChunk},
};

/// A message between two nodes, possibly forwarded by a third.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PeerFrame {
    /// The sender.
    pub from: NodeId,
    /// The destination. A node that receives a frame for another node forwards it, at most one hop.
    pub to: NodeId,
    /// Whether the frame was already forwarded.
    #[serde(default)]
    pub relayed: bool,
    /// Milliseconds since the sender last had contact with a quorum. Only the quorum leader sets
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contact_ms: Option<u32>,
    /// The sender's commit index at the time of that contact. A node that has applied less serves
    /// older state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed: Option<u64>,
    /// The bootstrap state of a founding node, set while the sender or the receiver is new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founder: Option<FounderStatus>,
    /// The checksum of the sender's applied log. Only the quorum leader sends it, from cluster
    /// version 4 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Checkpoint>,
    /// The payload.
    pub body: PeerBody,
}

/// The checksum of a node's applied log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// Index of the last applied entry.
    pub index: u64,
    /// See [`tenure_core::ledger::Lineage::checksum`].
    pub checksum: u32,
}

/// The payload of a [`PeerFrame`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerBody {
    /// A Raft message.
    Raft(Box<RaftMessage>),
    /// A liveness ping, with the sender's reachability table.
    Ping(ReachabilityTable),
    /// To the quorum leader: write requests to propose. The sender learns the outcomes by applying
    /// them.
    #[serde(rename = "wishes")]
    Writes(Vec<ForwardedWrite>),
    /// From the quorum leader: a write request was rejected without being proposed.
    Declined {
        /// The request ID.
        request: RequestId,
        /// The reason.
        refusal: Refusal,
    },
    /// To the quorum leader: a read-index request that also renews the given sessions.
    Confirm {
        /// The request ID.
        number: u64,
        /// The sessions to renew.
        sessions: Vec<SessionId>,
    },
    /// From the quorum leader: a quorum confirmed its leadership after the request arrived.
    Confirmed {
        /// The request ID.
        number: u64,
        /// The read index. The receiver must apply up to it before responding to its clients.
        index: u64,
        /// Sessions that are not open.
        gone: Vec<SessionId>,
    },
    /// To the quorum leader: the sender has proof that a process is dead.
    Dead {
        /// The process.
        process: Incarnation,
        /// When the death was observed.
        observed: WallTime,
    },
    /// To the quorum leader: the ID of the sender's data directory.
    Hello {
        /// The directory ID.
        directory: u64,
    },
    /// To the quorum leader: the relays that are connected to the sender.
    Members(BTreeSet<NodeId>),
    /// To the quorum leader: nodes (the sender or its relays) whose zone or address differs from
    /// the ledger, or that support a version newer than the cluster's.
    Located(BTreeMap<NodeId, NodeInfo>),
    /// To the quorum leader: transfer Raft leadership.
    TransferQuorum {
        /// The target, or `None` for the best candidate.
        to: Option<NodeId>,
    },
    /// From the quorum leader, since cluster version 2: a snapshot chunk.
    Piece(SnapshotChunk),
    /// To the quorum leader: acknowledges snapshot chunks.
    Received(SnapshotAck),
    /// From the quorum leader, since cluster version 4: the receiver has committed entries beyond
    /// the end of the leader's log.
    Diverged,
}

/// The zone, address and supported versions that a connected node advertises.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// The node's zone, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// The advertised address, `host:port`; `None` if unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The cluster versions that the node supports. Older nodes omit this.
    #[serde(rename = "speaks", default)]
    pub versions: Versions,
}

impl NodeInfo {
    /// Combines a node's location and supported versions.
    #[must_use]
    pub fn new(location: Location, versions: Versions) -> Self {
        Self { zone: location.zone, address: location.address, versions }
    }

    /// The node's zone and address.
    #[must_use]
    pub fn location(&self) -> Location {
        Location { zone: self.zone.clone(), address: self.address.clone() }
    }
}

/// A write request that is forwarded to the quorum leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedWrite {
    /// The request ID.
    pub request: RequestId,
    /// Wall time at the node that received the request.
    pub at: WallTime,
    /// The write request.
    #[serde(rename = "wish")]
    pub write: WriteRequest,
}

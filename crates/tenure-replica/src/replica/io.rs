//! The replica's inputs and outputs. The shell is the I/O layer that drives the replica.

use std::collections::BTreeMap;

use tenure_core::{
    Incarnation, Moment, NodeId, RequestId, SessionId, WallTime,
    ledger::{Event, Outcome},
};

use super::PendingSnapshot;
use crate::{
    NodeInfo, PeerBody, PeerFrame, Persist, RaftRole, Snapshot, WriteRequest,
    codec::DecodeError,
    raft::ConsensusError,
    transfer::{DecodedSnapshot, SnapshotTransfer},
};

/// The current time, as read by the shell.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// For deadlines.
    pub moment: Moment,
    /// Wall-clock time, for timestamps in the history.
    pub wall: WallTime,
}

/// An event for the replica to handle.
#[derive(Debug, Clone)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// A frame arrived over the connection with `link`.
    Peer {
        /// The node at the other end of the connection.
        link: NodeId,
        /// The frame, which may be addressed to another node.
        frame: PeerFrame,
    },
    /// A connection to the given peer was established.
    PeerUp(NodeId),
    /// The last connection to a peer closed. Deliver this input after all frames from that
    /// connection.
    PeerLost {
        /// The node.
        peer: NodeId,
        /// Whether its process is proven dead.
        proven: bool,
    },
    /// A request from a client of this node.
    Asked {
        /// The shell's key for the client.
        client: u64,
        /// The client's request number.
        number: u64,
        /// The request.
        ask: ReplicaRequest,
    },
    /// All batches up to this [`Persist::number`] are durable.
    Persisted(u64),
    /// The result of [`Output::Encode`].
    Encoded(Snapshot),
    /// A decoded snapshot: the result of [`Output::Open`].
    Opened(Box<DecodedSnapshot>),
    /// The relays connected to this node, with what each advertises. Pass it soon after every
    /// change.
    Members(BTreeMap<NodeId, NodeInfo>),
    /// A process is proven dead, by a pidfd that was opened without a race.
    Died {
        /// The process.
        process: Incarnation,
        /// When the death was observed.
        observed: WallTime,
    },
    /// Starts a graceful shutdown. A quorum leader first transfers leadership, and keeps serving
    /// meanwhile. [`Output::HandedOver`] signals that the node may exit.
    HandOver,
}

impl Input {
    /// Whether this input is latency-sensitive.
    pub(super) fn is_urgent(&self) -> bool {
        match self {
            Self::Peer { frame, .. } => match &frame.body {
                PeerBody::Raft(message) => !message.is_heartbeat(),
                PeerBody::Writes(_) | PeerBody::Dead { .. } => true,
                _ => false,
            },
            Self::PeerLost { .. } | Self::Persisted(_) | Self::Died { .. } => true,
            _ => false,
        }
    }
}

/// A client request to a replica. The shell serves stale reads directly from
/// [`Replica::ledger`](crate::Replica::ledger).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaRequest {
    /// A write request (a Raft proposal), with the ID that deduplicates its retries.
    Write(RequestId, WriteRequest),
    /// A read-index request that also renews these sessions (a keep-alive). With no sessions, it
    /// only confirms that this node's state is current.
    Confirm(Vec<SessionId>),
    /// Transfers Raft leadership to the given node, or to the best candidate.
    TransferQuorum(Option<NodeId>),
}

/// A replica's response to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaResponse {
    /// The outcome of a write, which this node's ledger already reflects.
    Outcome(Outcome),
    /// A quorum confirmed the leader after the request arrived.
    Confirmed {
        /// Sessions that are not open.
        gone: Vec<SessionId>,
    },
    /// The request was forwarded. The status shows whether it took effect.
    Accepted,
    /// No quorum responded in time. The outcome of a write is unknown: it may still take effect.
    Unavailable {
        /// A human-readable reason.
        why: String,
    },
}

/// An action for the shell. Outputs must be performed in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// Make the batch durable, then pass [`Input::Persisted`]. Outputs that depend on it are
    /// emitted after that.
    Persist(Persist),
    /// Encode the snapshot in the background, then pass [`Input::Encoded`]. At most one is
    /// outstanding.
    Encode(Box<PendingSnapshot>),
    /// Decode the snapshot in the background, then pass [`Input::Opened`].
    Open(Box<SnapshotTransfer>),
    /// Send a frame to this peer if it is connected. Frames may be dropped.
    Send {
        /// The next hop.
        to: NodeId,
        /// What to send.
        frame: PeerFrame,
    },
    /// Respond to a client.
    Reply {
        /// The shell's key for the client.
        client: u64,
        /// The client's request number.
        number: u64,
        /// The response.
        answer: ReplicaResponse,
    },
    /// These changes are committed and visible in [`Replica::ledger`](crate::Replica::ledger).
    Publish(Vec<Event>),
    /// Bootstrap is complete; holds the founders' data directory IDs. Persist them before
    /// performing any later output, and pass them in [`super::Config::founders`] after a restart.
    Founded(BTreeMap<NodeId, u64>),
    /// The role, the term or the quorum leader changed.
    Role {
        /// This node's role.
        role: RaftRole,
        /// The term.
        term: u64,
        /// The quorum leader.
        leader: Option<NodeId>,
    },
    /// The node may exit: it is not the quorum leader, or the transfer timed out.
    HandedOver,
    /// The node must stop, for example because it cannot decode its log or was removed.
    Stop {
        /// The reason, and what to do next.
        why: crate::StopReason,
        /// Whether this node is excluded from the cluster, so that it would stop again if restarted
        /// unchanged.
        outside: bool,
    },
}

/// Why a replica could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The Raft layer rejected the persisted state. Nothing was changed.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The snapshot cannot be read. Nothing was changed.
    #[error("the snapshot at index {index} cannot be read: {source}")]
    Snapshot {
        /// Index of the snapshot.
        index: u64,
        /// What is wrong with it.
        source: DecodeError,
    },
    /// This build does not support the cluster's version. Nothing was changed.
    #[error("this node cannot be started: {why}")]
    Version {
        /// The version mismatch, and what to do.
        why: String,
    },
}

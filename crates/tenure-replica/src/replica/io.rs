//! What goes into the machine, and what comes out of it.

use std::collections::BTreeMap;

use tenure_core::{
    Incarnation, Moment, NodeId, RequestId, SessionId, WallTime,
    ledger::{Event, Outcome},
};

use super::Draft;
use crate::{
    PeerBody, PeerFrame, Persist, Presence, RaftRole, Snapshot, Wish,
    codec::DecodeError,
    raft::ConsensusError,
    transfer::{Opened, Parcel},
};

/// The time, as the shell read it.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// For deadlines.
    pub moment: Moment,
    /// For history.
    pub wall: WallTime,
}

/// Something happened.
#[derive(Debug, Clone)]
pub enum Input {
    /// Nothing but time.
    Tick,
    /// A frame arrived over the connection with `link`.
    Peer {
        /// The node at the other end of the connection.
        link: NodeId,
        /// What that node sent, perhaps for another node.
        frame: PeerFrame,
    },
    /// A connection with this node exists.
    PeerUp(NodeId),
    /// The last connection with this node broke. Deliver it after the frames that came before.
    PeerLost {
        /// The node.
        peer: NodeId,
        /// Whether the death of its process is proved.
        proven: bool,
    },
    /// A client of this node asks.
    Asked {
        /// The shell's key of the client.
        client: u64,
        /// The client's own number for the question.
        number: u64,
        /// The question.
        ask: Ask,
    },
    /// The disk has everything up to this [`Persist::number`].
    Persisted(u64),
    /// What [`Output::Encode`] asked for.
    Encoded(Snapshot),
    /// What [`Output::Open`] asked for.
    Opened(Box<Opened>),
    /// These relays are connected with this node, each with what it says of itself. To be given
    /// soon after each change.
    Members(BTreeMap<NodeId, Presence>),
    /// This process was seen dead, by a pidfd that was taken race-free.
    Died {
        /// The process.
        process: Incarnation,
        /// When that was seen.
        observed: WallTime,
    },
    /// This node is to end. One that leads the quorum hands it over first, while it still
    /// answers; [`Output::HandedOver`] comes when there is nothing to wait for.
    HandOver,
}

impl Input {
    /// Whether somebody may wait for what follows from it.
    pub(super) fn is_urgent(&self) -> bool {
        match self {
            Self::Peer { frame, .. } => match &frame.body {
                PeerBody::Raft(message) => !message.is_heartbeat(),
                PeerBody::Wishes(_) | PeerBody::Dead { .. } => true,
                _ => false,
            },
            Self::PeerLost { .. } | Self::Persisted(_) | Self::Died { .. } => true,
            _ => false,
        }
    }
}

/// What a client may ask of a replica. Reads that need not be current are answered by the
/// shell from [`Replica::ledger`](crate::Replica::ledger).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ask {
    /// Carry out a wish.
    Wish(RequestId, Wish),
    /// Renew these sessions; with none, only confirm that what this node shows is current.
    Confirm(Vec<SessionId>),
    /// Make this node the quorum leader, or the best one.
    TransferQuorum(Option<NodeId>),
}

/// What a client is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The wish has this outcome, and this node shows it.
    Outcome(Outcome),
    /// A quorum stood behind the quorum leader after the question came; these sessions are gone.
    Confirmed {
        /// Sessions that are not open.
        gone: Vec<SessionId>,
    },
    /// Sent on; whether it happens shows in the status.
    Accepted,
    /// No quorum answered in time: a wish may still be carried out, its outcome is unknown.
    Unavailable {
        /// Why, in words.
        why: String,
    },
}

/// The shell must do this, in this order.
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// Make it durable, then give [`Input::Persisted`]. What depends on it comes out after.
    Persist(Persist),
    /// Encode this beside everything else, then give [`Input::Encoded`]. No other one comes before.
    Encode(Box<Draft>),
    /// Decode this beside everything else, then give [`Input::Opened`].
    Open(Box<Parcel>),
    /// Send to this neighbour, if there is a connection; frames may be lost.
    Send {
        /// The next hop.
        to: NodeId,
        /// What to send.
        frame: PeerFrame,
    },
    /// Answer a client.
    Reply {
        /// The shell's key of the client.
        client: u64,
        /// The client's own number for the question.
        number: u64,
        /// The answer.
        answer: Answer,
    },
    /// These changes are committed, and [`Replica::ledger`](crate::Replica::ledger) shows them.
    Publish(Vec<Event>),
    /// The founders have found each other: these are their data directories. To be made durable
    /// before anything else that comes out, and given back with [`super::Config::founders`].
    Founded(BTreeMap<NodeId, u64>),
    /// The role, the term or the quorum leader changed.
    Role {
        /// This node's part.
        role: RaftRole,
        /// The term.
        term: u64,
        /// The quorum leader.
        leader: Option<NodeId>,
    },
    /// This node leads nothing (any more), or nobody took it over in time: it may end.
    HandedOver,
    /// The node must stop: its log holds what it cannot read, or it was removed.
    Stop {
        /// Why, and what to do next.
        why: String,
        /// Whether the cluster goes on without this node: started again as it is, it would stop again.
        outside: bool,
    },
}

/// Why a replica could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The Raft library refused what the disk gave back. Nothing was changed.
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
    /// The cluster has a version that this program does not speak. Nothing was changed.
    #[error("this node cannot be started: {why}")]
    Version {
        /// Which one, and what to do.
        why: String,
    },
}

//! What nodes say to each other.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenure_core::{
    Incarnation, NodeId, RequestId, SessionId, WallTime, Zone,
    ledger::{Location, Refusal, Versions},
};

use crate::{
    Wish,
    mesh::Rows,
    raft::RaftMessage,
    replica::Founder,
    transfer::{Piece, Received},
};

/// One message between two nodes, possibly passed on by a third.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PeerFrame {
    /// The sender.
    pub from: NodeId,
    /// The receiver. A node that gets a frame for another passes it on, once.
    pub to: NodeId,
    /// Whether the frame was passed on already.
    #[serde(default)]
    pub relayed: bool,
    /// How long ago the sender last knew itself to lead a quorum, in milliseconds; only the
    /// quorum leader says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contact_ms: Option<u32>,
    /// Index up to which the sender knew the log to be committed when it said so: a node that has
    /// applied less shows something older.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed: Option<u64>,
    /// What a founder says of the beginning, while one of the two is new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founder: Option<Founder>,
    /// What the sender has applied; only the quorum leader sends it, from cluster version 4 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Checkpoint>,
    /// What is said.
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

/// What is said.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerBody {
    /// A message of the Raft library.
    Raft(Box<RaftMessage>),
    /// I am here, and these voters hear each other.
    Ping(Rows),
    /// To the quorum leader: please propose these. The sender learns the outcomes by applying them.
    Wishes(Vec<NamedWish>),
    /// From the quorum leader: this wish will not be proposed.
    Declined {
        /// The wish.
        request: RequestId,
        /// Why not.
        refusal: Refusal,
    },
    /// To the quorum leader: confirm, by a quorum, that you lead, and that you count these
    /// sessions as alive from now on.
    Confirm {
        /// Names the question.
        number: u64,
        /// Sessions that were renewed.
        sessions: Vec<SessionId>,
    },
    /// From the quorum leader: a quorum confirmed after the question came.
    Confirmed {
        /// The question.
        number: u64,
        /// What was committed by then: apply this much before you pass the answer on.
        index: u64,
        /// Sessions that are not open.
        gone: Vec<SessionId>,
    },
    /// To the quorum leader: I hold proof that this process is dead.
    Dead {
        /// The process.
        process: Incarnation,
        /// When that was seen.
        observed: WallTime,
    },
    /// To the quorum leader: I carry this data directory.
    Hello {
        /// The directory.
        directory: u64,
    },
    /// To the quorum leader: these nodes without a log are connected with me.
    Members(BTreeSet<NodeId>),
    /// To the quorum leader: these nodes, the sender or relays connected with it, are elsewhere
    /// than the log says, or speak a later version than the cluster has.
    Located(BTreeMap<NodeId, Presence>),
    /// To the quorum leader: make this node the next one, or the best.
    TransferQuorum {
        /// The next quorum leader.
        to: Option<NodeId>,
    },
    /// From the quorum leader, in clusters from version 2 on: a part of a snapshot.
    Piece(Piece),
    /// To the quorum leader: so much of a snapshot has come.
    Received(Received),
    /// From the quorum leader, from cluster version 4 on: you have committed entries beyond the end of
    /// my log.
    Diverged,
}

/// What a node says of itself while it is connected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// The node's zone, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Zone>,
    /// Where the other nodes reach it, `host:port`; none where they always did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The versions of the cluster that it speaks; an older node does not say.
    #[serde(default)]
    pub speaks: Versions,
}

impl Presence {
    /// Where a node is, and what it speaks.
    #[must_use]
    pub fn new(at: Location, speaks: Versions) -> Self {
        Self { zone: at.zone, address: at.address, speaks }
    }

    /// Where it is.
    #[must_use]
    pub fn location(&self) -> Location {
        Location { zone: self.zone.clone(), address: self.address.clone() }
    }
}

/// A wish on its way to the quorum leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedWish {
    /// Names the wish.
    pub request: RequestId,
    /// Wall clock of the node that was asked.
    pub at: WallTime,
    /// The wish.
    pub wish: Wish,
}

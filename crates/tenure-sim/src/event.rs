//! What can happen.

use tenure_core::{
    CandidateId, ElectionName, Incarnation, NodeId, Token, timing::adaptive::TtlRange,
};
use tenure_protocol::wire::{ClientFrame, NodeFrame};
use tenure_replica::{Opened, PeerFrame, Snapshot};

/// A process in the world: a node with a log, or a candidate, observer, operator or relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Actor {
    Node(usize),
    Process(usize),
}

/// What travels on a connection.
#[derive(Debug, Clone)]
pub(crate) enum Item {
    Frame(Box<PeerFrame>),
    FromClient(Box<ClientFrame>),
    ToClient(Box<NodeFrame>),
    /// The other end closed the connection.
    End,
}

/// Something at a node or a process; while it is paused these wait in the order they came.
#[derive(Debug)]
pub(crate) enum Happening {
    /// A connection with the node or process at the other end exists.
    Up { conn: u64 },
    /// The connection ended.
    Down { conn: u64 },
    /// Something arrived on the connection.
    Heard { conn: u64, item: Item },
    /// The disk has finished.
    Persisted(u64),
    /// A snapshot is encoded.
    Encoded(Snapshot),
    /// A snapshot that has come is decoded.
    Opened(Box<Opened>),
    /// This process was seen dead.
    Died { process: Incarnation, node: Option<NodeId>, who: Actor },
    /// Time to try to connect, for a node to this node.
    Dial(NodeId),
    /// The handshake of a client's attempt with this id would end now.
    Connect(u64),
    /// That attempt times out.
    ConnectTimeout(u64),
    /// The application does something.
    Act(Act),
}

/// What an application does.
#[derive(Debug, Clone)]
pub(crate) enum Act {
    Campaign(ElectionName),
    /// The work of this tenure has stopped.
    Finish(ElectionName, Token, Option<CandidateId>),
    Withdraw(ElectionName),
    Write(ElectionName, Token),
    /// Everything is left, then the process ends.
    Close,
    /// An observer asks for a word that is current.
    Confirm,
    /// The process's lease is to have other bounds.
    SetTtl(TtlRange),
}

/// A write on its way to a fenced resource.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub(crate) election: ElectionName,
    pub(crate) token: Token,
    pub(crate) process: Incarnation,
}

#[derive(Debug)]
pub(crate) enum Event {
    /// The first item in this direction of a connection is due.
    Arrive {
        conn: u64,
        side: usize,
    },
    /// Something happens at a node or process, if it still lives the same life.
    At {
        who: Actor,
        life: u32,
        /// Boxed: the queue moves its events about.
        what: Box<Happening>,
    },
    /// A timer rings.
    Wake {
        who: Actor,
        life: u32,
    },
    /// The disk of a node has finished what it was writing.
    Flushed {
        node: usize,
        life: u32,
    },
    /// A pause is over.
    Resume {
        who: Actor,
        life: u32,
    },
    /// A write arrives at a resource.
    Write(Box<Write>),
    /// A cut ends, and the connections of two nodes did not outlive it.
    Severed {
        cut: u64,
        nodes: (usize, usize),
    },
    /// A cut ends, or a flapping link changes.
    Mend(u64),
    Flap(u64),
    /// A node or process that is down starts again.
    Start(Actor),
    /// A disk is fast again.
    FastDisk(usize),
    /// The old words of a connection that one end gave up are read.
    Release(u64),
    /// Connections that are silent for too long are given up.
    Audit,
    /// Something goes wrong.
    Trouble,
    /// A candidate wants a lease of another length.
    Retime,
    /// A tenure goes on in another contender.
    Move,
    /// Clients of records do something.
    Records,
    /// A node is killed and starts again at once.
    Restart,
    /// The log goes on beside a disk that is very slow.
    Stall,
}

impl Event {
    pub(crate) fn at(who: Actor, life: u32, what: Happening) -> Self {
        Self::At { who, life, what: Box::new(what) }
    }
}

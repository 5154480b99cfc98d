//! Simulation events.

use tenure_core::{
    CandidateId, ElectionName, Incarnation, NodeId, Token, timing::adaptive::TtlRange,
};
use tenure_protocol::{
    rejoin::EmptyNode,
    wire::{ClientFrame, NodeFrame},
};
use tenure_replica::{DecodedSnapshot, PeerFrame, Snapshot};

/// A simulated process: a node with a log, or a candidate, observer, operator or relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Actor {
    Node(usize),
    Process(usize),
}

/// The unit of data on a connection.
#[derive(Debug, Clone)]
pub(crate) enum Packet {
    Peer(Box<PeerFrame>),
    FromClient(Box<ClientFrame>),
    ToClient(Box<NodeFrame>),
    /// The other end closed the connection.
    Eof,
}

/// An input to an actor. Inputs queue in arrival order while the actor is paused.
#[derive(Debug)]
pub(crate) enum ActorInput {
    /// A connection was established.
    Connected { conn: u64 },
    /// The connection ended.
    Disconnected { conn: u64 },
    /// Data arrived on the connection.
    Received { conn: u64, packet: Packet },
    /// A disk write completed.
    Persisted(u64),
    /// A snapshot is encoded.
    Encoded(Snapshot),
    /// A received snapshot was decoded.
    Decoded(Box<DecodedSnapshot>),
    /// A process was observed to be dead.
    Died { process: Incarnation, node: Option<NodeId>, actor: Actor },
    /// A node's attempt to connect to this peer completes.
    Dial(NodeId),
    /// The handshake of the client's connection attempt with this id is due to complete.
    Connect(u64),
    /// The client's connection attempt with this id times out.
    ConnectTimeout(u64),
    /// The application performs an action.
    AppAction(AppAction),
}

/// An action of the simulated application.
#[derive(Debug, Clone)]
pub(crate) enum AppAction {
    Campaign(ElectionName),
    /// The work of this tenure has stopped.
    Finish(ElectionName, Token, Option<CandidateId>),
    Withdraw(ElectionName),
    Write(ElectionName, Token),
    /// Leave all elections, then exit.
    Close,
    /// An observer requests confirmation that its view is current.
    Confirm,
    /// Change the bounds of the process's TTL.
    SetTtl(TtlRange),
}

/// An in-flight write to a fenced resource.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub(crate) election: ElectionName,
    pub(crate) token: Token,
    pub(crate) process: Incarnation,
}

#[derive(Debug)]
pub(crate) enum Event {
    /// The first packet in this direction of a connection is due.
    Arrive {
        conn: u64,
        side: usize,
    },
    /// Delivers an input to an actor, unless it has restarted since.
    Deliver {
        actor: Actor,
        generation: u32,
        /// Boxed to keep events small, because the queue moves them.
        input: Box<ActorInput>,
    },
    /// A timer fires.
    Wake {
        actor: Actor,
        generation: u32,
    },
    /// A node's disk completed its current write.
    Flushed {
        node: usize,
        generation: u32,
    },
    /// A pause is over.
    Resume {
        actor: Actor,
        generation: u32,
    },
    /// A write arrives at a resource.
    Write(Box<Write>),
    /// A cut ends, and the connections between two nodes are reset.
    HealAndReset {
        cut: u64,
        nodes: (usize, usize),
    },
    /// The network cut with this id ends.
    HealCut(u64),
    Flap(u64),
    /// A node or process that is down starts again.
    Start(Actor),
    /// A disk is fast again.
    EndSlowDisk(usize),
    /// Delivers the delayed packets of a connection that one end has closed.
    ReleaseDelayedPackets(u64),
    /// Closes connections that have been idle for too long.
    CheckTimeouts,
    /// Injects a random fault.
    InjectFault,
    /// A candidate changes its TTL.
    ChangeTtl,
    /// A tenure moves to another contender.
    MoveTenure,
    /// The record clients take a step.
    StepRecordClients,
    /// A node is killed and restarts immediately.
    Restart,
    /// Appends to the log while one disk is stalled.
    Stall,
    /// A node without data asks its peers about their cluster.
    Survey {
        host: usize,
        node: Box<EmptyNode>,
    },
}

impl Event {
    pub(crate) fn deliver(actor: Actor, generation: u32, input: ActorInput) -> Self {
        Self::Deliver { actor, generation, input: Box::new(input) }
    }
}

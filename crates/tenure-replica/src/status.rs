//! What a replica tells about itself.

use core::time::Duration;
use serde::{Deserialize, Serialize};
use tenure_core::{NodeId, NodeName, ledger::Versions};

/// What this node is in the Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftRole {
    /// Orders the log.
    Leader,
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Asks whether it would get votes.
    PreCandidate,
    /// Receives the log without a vote.
    Learner,
    /// Has no log: said of nodes that are no replica.
    #[serde(rename = "member")]
    Relay,
}

/// Why a node that is no longer a member stops: its id is never given again.
#[must_use]
pub fn removed(name: &NodeName) -> String {
    format!(
        "{name} was removed from the cluster; its data directory is of no more use. To bring this \
         host back: `tenure node --join` with an empty one"
    )
}

/// How far a replica is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The term.
    pub term: u64,
    /// Index up to which it knows the log to be committed.
    pub committed: u64,
    /// Index up to which its ledger has applied the log.
    pub applied: u64,
}

/// How far a snapshot is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Bytes that the follower has.
    pub received: u64,
    /// Bytes of the whole.
    pub total: u64,
}

/// One node as this node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The node.
    pub id: NodeId,
    /// Whether anything was heard from it lately.
    pub reachable: bool,
    /// How far its log is known to agree; only the quorum leader knows.
    pub matched: Option<u64>,
    /// The versions of the cluster that it speaks, when it has said so lately; only the quorum
    /// leader knows, and only while there is a later one to come.
    #[serde(default)]
    pub speaks: Option<Versions>,
    /// How much it has of a snapshot that the quorum leader is sending to it; only the quorum
    /// leader knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Progress>,
    /// The voters that it hears, as it told lately; only voters tell each other.
    #[serde(default)]
    pub hears: Option<Vec<NodeId>>,
}

/// A replica at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// This node.
    pub id: NodeId,
    /// The node's part in the Raft group.
    pub role: RaftRole,
    /// The node's term.
    pub term: u64,
    /// The quorum leader, as far as it knows.
    pub leader: Option<NodeId>,
    /// Highest index known to be committed.
    pub committed: u64,
    /// Highest index applied here.
    pub applied: u64,
    /// Index of the last entry here.
    pub last_index: u64,
    /// How long ago a quorum last stood behind what this node shows; none when never.
    pub contact_age: Option<Duration>,
    /// The silence of the quorum leader that it puts up with now; none from an older node.
    #[serde(default)]
    pub election_timeout: Option<Duration>,
    /// The longest that it may put up with: what a lease must suit. None from an older node.
    #[serde(default)]
    pub longest_election_timeout: Option<Duration>,
    /// Time between two heartbeats of the quorum leader; other nodes do not say.
    #[serde(default)]
    pub heartbeat: Option<Duration>,
    /// The version of the cluster.
    #[serde(default = "first")]
    pub version: u16,
    /// The versions that it speaks.
    #[serde(default)]
    pub speaks: Versions,
    /// The other nodes.
    pub peers: Vec<PeerStatus>,
}

fn first() -> u16 {
    Versions::FIRST.least
}

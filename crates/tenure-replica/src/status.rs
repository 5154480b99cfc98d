//! Status types of a replica.

use core::time::Duration;
use serde::{Deserialize, Serialize};
use tenure_core::{NodeId, ledger::Versions};

/// A voter whose disk takes longer than this for a write counts as failed in the quorum's health.
pub const SLOW_DISK: Duration = Duration::from_secs(1);

/// A node's role in the Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftRole {
    /// The Raft leader: appends entries and replicates them.
    Leader,
    /// Follows a leader, or waits for one.
    Follower,
    /// Is requesting votes in an election.
    Candidate,
    /// Is in Raft's pre-vote phase: checks that it could win before it increments its term.
    PreCandidate,
    /// A non-voting member that replicates the log.
    Learner,
    /// Has no log. Only used for nodes that are not replicas.
    #[serde(rename = "member")]
    Relay,
}

/// What to do with a member whose data is unusable. Without a quorum elsewhere, that data may be
/// all that is left, and an empty directory could found a cluster whose tokens start over.
pub const REJOIN_ADVICE: &str = "If the other nodes have a quorum, move this node's data directory \
    aside and start it again with its --peers or --join. If not, keep the directory and see \
    docs/recovery.md";

/// Appended to advice to start a node with `--join`. A node that took its address from `--peers` loses that
/// address with `--join`, so `tenure node` also needs `--listen`. `tenure run` must not get `--listen`, which
/// there is the address of its probes.
pub const KEEP_ADDRESS_ADVICE: &str = "Give `tenure node` its own address as --listen, or it moves \
    to port 7400. To a `tenure run --peers` line, only add --join, without an address";

/// The command that brings a node back. `tenure run` shows the log of its node, so this must be right for
/// both commands.
pub const JOIN_COMMAND: &str = "`tenure node --join`, with `--listen` to keep this host's address \
    (`tenure run` needs only `--join` added)";

/// The message with which a node stops if the quorum lacks entries that it has committed.
#[must_use]
pub fn divergence_message(name: &str, index: u64) -> String {
    format!(
        "the log of {name} has diverged from the quorum leader's at or before index {index}, \
         as happens when any node's data directory is restored from a snapshot or a copy. \
         Keep this data directory: it holds acknowledged changes that the quorum lacks, and \
         rejoining would lose them and let tokens fall. Stop all nodes, then run `tenure \
         cluster recover` on one whose data was not restored (docs/recovery.md)"
    )
}

/// A replica's term and log indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPosition {
    /// The term.
    pub term: u64,
    /// The commit index.
    pub committed: u64,
    /// The last applied index.
    pub applied: u64,
}

/// The progress of a snapshot transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotProgress {
    /// Bytes that the follower has received.
    pub received: u64,
    /// The snapshot's size in bytes.
    pub total: u64,
}

/// This node's view of a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The node.
    pub id: NodeId,
    /// Whether a frame from the peer arrived recently.
    pub reachable: bool,
    /// The peer's match index (Raft's `matchIndex`). Only set on the quorum leader.
    pub matched: Option<u64>,
    /// Supported versions: the range of cluster versions that the peer last reported. Only set on
    /// the quorum leader, and only while an upgrade is pending.
    #[serde(rename = "speaks", default)]
    pub versions: Option<Versions>,
    /// The progress of a snapshot that is being sent to the peer. Only set on the quorum leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotProgress>,
    /// Reachable voters: those that the peer recently received frames from, by its own report. Only
    /// exchanged between voters. The peer's own id means [`PeerStatus::is_disk_slow`].
    #[serde(default)]
    pub hears: Option<Vec<NodeId>>,
}

impl PeerStatus {
    /// Whether the peer's disk hangs, or takes longer than [`SLOW_DISK`] for a write.
    #[must_use]
    pub fn is_disk_slow(&self) -> bool {
        // This struct is released and exhaustive, so it cannot get another field.
        self.hears.as_ref().is_some_and(|hears| hears.contains(&self.id))
    }
}

/// A replica's status at one point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// This node.
    pub id: NodeId,
    /// The node's role in the Raft group.
    pub role: RaftRole,
    /// The node's term.
    pub term: u64,
    /// The quorum leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// The commit index: the highest index known to be committed.
    pub committed: u64,
    /// The applied index (Raft's `lastApplied`).
    pub applied: u64,
    /// The index of the last entry in this node's log.
    pub last_index: u64,
    /// Time since a quorum last confirmed this node's state. `None` if that never happened.
    pub contact_age: Option<Duration>,
    /// The current election timeout. `None` from an older node.
    #[serde(default)]
    pub election_timeout: Option<Duration>,
    /// The maximum election timeout, which lease TTLs must allow for. `None` from an older node.
    #[serde(default)]
    pub longest_election_timeout: Option<Duration>,
    /// The heartbeat interval. Only set on the quorum leader.
    #[serde(default)]
    pub heartbeat: Option<Duration>,
    /// The version of the cluster.
    #[serde(default = "default_version")]
    pub version: u16,
    /// Supported versions: the range of cluster versions that this node can run.
    #[serde(rename = "speaks", default)]
    pub versions: Versions,
    /// The other nodes. A node also lists itself while its disk is slow, or while it hears a voter
    /// only through another one.
    pub peers: Vec<PeerStatus>,
}

fn default_version() -> u16 {
    Versions::FIRST.min
}

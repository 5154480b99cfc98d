//! How a replica is set up.

use std::collections::BTreeMap;

use core::time::Duration;
use tenure_core::{
    NodeId,
    ledger::{Location, Versions},
    timing::Drift,
};

/// How a replica is set up.
#[derive(Debug, Clone)]
pub struct Config {
    /// This node.
    pub id: NodeId,
    /// Random number of the data directory.
    pub directory: u64,
    /// Whether a founder hears all others before it decides anything. Default: it does not ask.
    pub asks_founders: bool,
    /// The founders' data directories, as [`crate::Output::Founded`] once gave them.
    pub founders: Option<BTreeMap<NodeId, u64>>,
    /// A founder that has no others decides nothing for so long: nodes that know it call it meanwhile.
    /// Default: it begins at once.
    pub alone_after: Duration,
    /// Time between two signs of life of the quorum leader. Default 50 ms.
    pub heartbeat: Duration,
    /// A follower that hears nothing for one to two of these asks for votes. At least three
    /// heartbeats. Default 500 ms.
    pub election_timeout: Duration,
    /// Down to this the election timeout, and the heartbeat in proportion, follow what is
    /// measured. Default: both stay as they are.
    pub election_timeout_least: Option<Duration>,
    /// Bound on clock rates.
    pub drift: Drift,
    /// How long a wish may wait for its outcome before it is reported as unknown, and three
    /// election timeouts at least. Default 5 s.
    pub patience: Duration,
    /// Snapshot after this many applied entries. Default 4096.
    pub snapshot_every: u64,
    /// Entries kept behind a snapshot, so that a follower that is only a little behind gets
    /// them instead of the whole state; fewer when they are long. Default 8192: at ten thousand
    /// entries a second not a second.
    pub log_tail: u64,
    /// Bytes in one piece of a snapshot on its way to a follower. Default 64 KiB.
    pub piece: usize,
    /// Changes that are applied before the node looks at what else has come: the end of a session
    /// may be a hundred thousand. Default 2048.
    pub changes_at_once: u64,
    /// Learners that have caught up get a vote while there are fewer voters. Default 5.
    pub voters: usize,
    /// Nodes that join become relays once this many keep the log. Default 5.
    pub keepers: usize,
    /// A voter that was silent for this long is replaced, when a healthy node is there to take
    /// its place: the other one votes first. Default: never.
    pub replace_after: Option<Duration>,
    /// Whether this node is a witness: it votes, and leads only while no other voter can. The first
    /// that can takes the lead from it at once.
    pub witness: bool,
    /// Where this node is, as far as it says so.
    pub location: Location,
    /// The versions of the cluster that it speaks. Default: all that this build does.
    pub speaks: Versions,
}

impl Config {
    /// The defaults for this node.
    #[must_use]
    pub fn new(id: NodeId, directory: u64) -> Self {
        Self {
            id,
            directory,
            asks_founders: false,
            founders: None,
            alone_after: Duration::ZERO,
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(500),
            election_timeout_least: None,
            drift: Drift::default(),
            patience: Duration::from_secs(5),
            snapshot_every: 4096,
            log_tail: 8192,
            piece: 64 << 10,
            changes_at_once: 2048,
            voters: 5,
            keepers: 5,
            replace_after: None,
            witness: false,
            location: Location::default(),
            speaks: Versions::HERE,
        }
    }

    /// Length of the Raft library's tick, at most: heartbeats and timeouts are multiples of it.
    pub(super) fn tick(&self) -> Duration {
        (self.heartbeat / 5).max(Duration::from_millis(1))
    }

    /// Whether a node can be removed is known after two election timeouts. A client that gave up
    /// before that would never hear why not.
    pub(super) fn wishes_wait(&self) -> Duration {
        self.patience.max(self.election_timeout * 3)
    }

    /// A direct link that was silent for this long is taken for dark.
    pub(super) fn dark_after(&self) -> Duration {
        self.heartbeat * 3
    }
}

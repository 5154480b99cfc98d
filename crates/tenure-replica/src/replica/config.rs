//! Replica configuration.

use std::collections::BTreeMap;

use core::time::Duration;
use tenure_core::{
    NodeId,
    ledger::{Location, Versions},
    timing::Drift,
};

/// Replica configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// This node.
    pub id: NodeId,
    /// The random ID of the data directory.
    pub directory: u64,
    /// Whether a founding node waits for all other founders before it takes part in Raft. Default
    /// `false`.
    pub asks_founders: bool,
    /// The founders' data directory IDs, from an earlier [`crate::Output::Founded`].
    pub founders: Option<BTreeMap<NodeId, u64>>,
    /// How long a sole founder waits before it bootstraps, so that nodes of an existing cluster can
    /// contact it. Default: no delay.
    pub alone_after: Duration,
    /// The quorum leader's heartbeat interval. Default 50 ms.
    pub heartbeat: Duration,
    /// A follower campaigns after one to two times this without contact with a leader. At least
    /// three heartbeat intervals. Default 500 ms.
    pub election_timeout: Duration,
    /// The minimum election timeout. If set, the timeout adapts to measured latency, and the
    /// heartbeat interval scales with it. Default: both are fixed.
    pub min_election_timeout: Option<Duration>,
    /// How much faster or slower than true time each clock may run.
    pub drift: Drift,
    /// The request timeout, after which the outcome is reported as unknown. Writes wait at least
    /// three election timeouts. Default 5 s.
    pub request_timeout: Duration,
    /// The number of applied entries between snapshots. Default 4096.
    pub snapshot_every: u64,
    /// Entries to keep before a snapshot, so that a slightly lagging follower can catch up from the
    /// log; fewer if they are large. Default 8192, which is under a second at ten thousand entries
    /// per second.
    pub log_tail: u64,
    /// The size of a snapshot chunk, in bytes. Default 64 KiB.
    pub piece: usize,
    /// Maximum number of changes to apply before handling other inputs. Closing one session can
    /// cause a hundred thousand changes. Default 2048.
    pub changes_at_once: u64,
    /// The target number of voters. Learners that have caught up are promoted until it is reached.
    /// Default 5.
    pub voters: usize,
    /// The number of nodes that store the log. Further nodes join as relays. Default 5.
    pub keepers: usize,
    /// A voter that is unresponsive for this long is replaced if a healthy node is available. The
    /// replacement is promoted first. Default: never.
    pub replace_after: Option<Duration>,
    /// Whether this node is a witness: it votes, but leads only while no other voter can, and
    /// transfers leadership as soon as one can.
    pub witness: bool,
    /// This node's zone and advertised address, if set.
    pub location: Location,
    /// The cluster versions that this node supports. Default: all that this build supports.
    pub versions: Versions,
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
            min_election_timeout: None,
            drift: Drift::default(),
            request_timeout: Duration::from_secs(5),
            snapshot_every: 4096,
            log_tail: 8192,
            piece: 64 << 10,
            changes_at_once: 2048,
            voters: 5,
            keepers: 5,
            replace_after: None,
            witness: false,
            location: Location::default(),
            versions: Versions::SUPPORTED,
        }
    }

    /// The maximum length of a Raft tick. Heartbeat intervals and timeouts are multiples of it.
    pub(super) fn tick(&self) -> Duration {
        (self.heartbeat / 5).max(Duration::from_millis(1))
    }

    /// The timeout for write requests. Deciding whether a node can be removed takes two election
    /// timeouts. With a shorter timeout, the client would never see the reason for a rejection.
    pub(super) fn write_timeout(&self) -> Duration {
        self.request_timeout.max(self.election_timeout * 3)
    }

    /// A direct link is considered down after this long without a frame.
    pub(super) fn link_timeout(&self) -> Duration {
        self.heartbeat * 3
    }
}

//! A node that cannot keep up gets out of the way.
//!
//! A node responds only from entries that are on its own disk. With a slow disk it still sends heartbeats, so
//! Raft alone would never replace it. `check_lag` therefore looks for three conditions:
//!
//! - *Lagging*: its disk keeps it behind a majority of faster voters. It hands over quorum leadership, and
//!   the clients in its process move to another node.
//! - *Stale*: its state is older than a request's timeout. It forwards no renewals.
//! - *Left out*: it stays stale although it hears a majority. Its clients move, as if it were lagging.

use core::time::Duration;
use tenure_core::{Moment, NodeId};

use super::Replica;

/// A healthy disk may lag this much, however short the election timeout is.
const MIN_LAG_LIMIT: Duration = Duration::from_millis(100);
/// Another disk counts as faster if it is faster by this factor. Group commit alone makes equal
/// disks differ by a factor of two.
const FASTER_FACTOR: u32 = 4;
/// A node stops lagging once its disk has been fast for this long, so that clients do not flap.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// How far this node is behind the quorum.
#[derive(Debug, Default)]
pub(super) struct LagState {
    /// While the node lags: when its disk was last slow.
    last_slow_at: Option<Moment>,
    /// When this node learned of the current quorum leader.
    pub(super) leader_known_at: Moment,
    /// When this node entered the current term.
    pub(super) term_started_at: Moment,
    /// The node's state is older than a request's timeout, or its disk makes writes time out. It then
    /// forwards no renewals: they would sustain a grant that it cannot announce to its client.
    pub(super) is_stale: bool,
    /// When a client's write last timed out.
    pub(super) write_expired_at: Option<Moment>,
    /// Since when the node has been stale although it hears a majority.
    left_out_since: Option<Moment>,
    /// `left_out_since` is longer ago than an election takes, so the quorum leader has no route to this node.
    is_left_out: bool,
    /// Since when another voter would commit faster than this leader.
    bypass_since: Option<Moment>,
}

impl Replica {
    /// Whether this node's disk keeps it behind a quorum of faster voters.
    #[must_use]
    pub fn is_lagging(&self) -> bool {
        self.lag.last_slow_at.is_some()
    }

    /// Whether clients in this node's process should use another node.
    #[must_use]
    pub fn sends_clients_away(&self) -> bool {
        self.is_lagging() || self.lag.is_left_out
    }

    /// This node if it votes, and the other voters that it hears.
    fn heard_voters(&self, now: Moment) -> impl Iterator<Item = NodeId> {
        let max_age = 2 * self.config.election_timeout;
        self.voters
            .iter()
            .copied()
            .filter(move |id| *id == self.config.id || self.contact.is_reachable(*id, max_age, now))
    }

    /// Reports the start or end of a test write, which measures the disk while the log is idle.
    pub fn set_probing_disk(&mut self, is_probing: bool, now: Moment) {
        self.disk_latency.set_probing(is_probing, now);
    }

    /// Whether a voter's disk, or this node's own, is too slow to count on for a commit.
    #[must_use]
    pub fn is_disk_slow(&self, id: NodeId, now: Moment) -> bool {
        self.disk_latency_of(id, now) > crate::SLOW_DISK
    }

    /// Zero for a node that does not report it.
    fn disk_latency_of(&self, id: NodeId, now: Moment) -> Duration {
        if id == self.config.id {
            self.disk_latency.get(now)
        } else {
            self.mesh.disk_latency_of(id, now)
        }
    }

    /// The lag that is tolerated: half an election timeout. A lease lasts at least three election timeouts,
    /// so it survives this lag and a handover.
    fn lag_limit(&self) -> Duration {
        (self.config.election_timeout / 2).max(MIN_LAG_LIMIT)
    }

    /// Updates the three conditions: stale, left out, and lagging. Quorum leadership is handed over in two
    /// cases: here, if a majority of all voters has faster disks, and in `bypass_slow_disk`, if broken links
    /// make this leader depend on a slow disk.
    pub(super) fn check_lag(&mut self, now: Moment) {
        let current_at =
            self.contact.follower_contact().unwrap_or_default().max(self.lag.leader_known_at);
        self.lag.is_stale = now.since(current_at) > self.config.request_timeout
            && (self.leader_state.is_none() || self.contact.is_behind());
        let is_left_out =
            self.lag.is_stale && self.heard_voters(now).count() > self.voters.len() / 2;
        self.lag.left_out_since = is_left_out.then(|| self.lag.left_out_since.unwrap_or(now));
        self.lag.is_left_out =
            self.lag.left_out_since.is_some_and(|at| now.since(at) > self.config.write_timeout());
        let latency = self.disk_latency.get(now);
        self.mesh.set_disk_latency(latency);
        self.bypass_slow_disk(now);
        if latency <= self.lag_limit() {
            self.lag.last_slow_at.take_if(|at| now.since(*at) >= RECOVERY_TIME);
            return;
        }
        // A lagging follower is also stale while writes time out. The client retries such a write, so if the
        // problem lasts, the next timeout comes within twice the write timeout.
        let is_recent = |at| now.since(at) < 2 * self.config.write_timeout();
        self.lag.is_stale |= self.is_lagging()
            && self.leader_state.is_none()
            && self.lag.write_expired_at.is_some_and(is_recent);
        let is_faster = |id| self.disk_latency_of(id, now) * FASTER_FACTOR <= latency;
        let faster_count = self.voters.iter().filter(|id| is_faster(**id)).count();
        // If all disks are slow, or the quorum needs this one, another node would do no better.
        let is_outpaced = self.contact.time_behind(now) > self.lag_limit()
            && faster_count > self.voters.len() / 2;
        let successor = self.choose_successor(|id| is_faster(id) && is_outpaced, now);
        if is_outpaced || self.is_lagging() {
            self.lag.last_slow_at = Some(now);
        }
        if let Some(successor) = successor {
            self.transfer_unless_recent(successor, now);
        }
    }

    /// Hands over if broken links leave this leader with a majority that includes a slow disk, its own or a
    /// follower's, while another voter hears a majority of faster disks.
    fn bypass_slow_disk(&mut self, now: Moment) {
        let since = self.lag.bypass_since.take().unwrap_or(now);
        let is_slow = |id: &NodeId| self.disk_latency_of(*id, now) > self.lag_limit();
        if self.leader_state.is_none() || !self.voters.iter().any(is_slow) {
            return;
        }
        let own_latency = Some(self.disk_latency.get(now)).filter(|own| *own > crate::SLOW_DISK);
        let latency = self.majority_disk_latency(now).max(own_latency.unwrap_or_default());
        let is_faster = |id| self.disk_latency_of(id, now) * FASTER_FACTOR <= latency;
        let hears_faster_majority = |id| {
            let heard = self.mesh.heard_by(id, now).unwrap_or_default();
            let majority = self
                .voters
                .iter()
                .filter(|other| (**other == id || heard.contains(other)) && is_faster(**other));
            is_faster(id) && majority.count() > self.voters.len() / 2
        };
        if latency > self.lag_limit()
            && let Some(successor) = self.choose_successor(hears_faster_majority, now)
        {
            self.lag.bypass_since = Some(since);
            // If only a follower's disk is slow, wait before handing over: a fast voter that returns may
            // reach another voter a moment before it reaches this one.
            if own_latency.is_some() || now.since(since) > 2 * self.config.election_timeout {
                self.transfer_unless_recent(successor, now);
            }
        }
    }

    /// The slowest disk of the fastest majority that this node hears.
    fn majority_disk_latency(&self, now: Moment) -> Duration {
        let mut latencies: Vec<_> =
            self.heard_voters(now).map(|id| self.disk_latency_of(id, now)).collect();
        latencies.sort_unstable();
        latencies.get(self.voters.len() / 2).copied().unwrap_or_default()
    }

    /// Whether this term's election still waits for a vote from a slow disk that the majority needs.
    /// A new term would discard that vote, and so would every later one.
    pub(super) fn awaits_slow_vote(&self, now: Moment) -> bool {
        if self.leader().is_some() {
            return false;
        }
        let latency = self.majority_disk_latency(now);
        // Allow twice the latency, because the vote may wait behind one other write.
        latency > MIN_LAG_LIMIT
            && self.consensus.votes_counted() < self.heard_voters(now).count()
            && now.since(self.lag.term_started_at) < (2 * latency).min(self.config.write_timeout())
    }

    /// The eligible voter that should lead the quorum next. One with a slow disk is the last resort.
    pub(super) fn choose_successor(
        &self,
        is_eligible: impl Fn(NodeId) -> bool,
        now: Moment,
    ) -> Option<NodeId> {
        let is_fast = |id| {
            self.disk_latency_of(id, now) <= self.lag_limit()
                && self.contact.is_reachable(id, self.config.election_timeout, now)
        };
        let fast_voter = self.consensus.best_transferee(|id| is_eligible(id) && is_fast(id));
        fast_voter.or_else(|| self.consensus.best_transferee(is_eligible))
    }
}

//! An election timeout that adapts to round-trip times, jitter and stalls, between two bounds.
//!
//! The heartbeat interval is a fixed fraction of the timeout, usually a quarter. The timeout
//! therefore behaves like a lease that is renewed every quarter of its TTL, and uses the estimator
//! in [`tenure_core::timing::adaptive`]. The samples are:
//! - on the quorum leader, the time until a quorum acknowledges a heartbeat, and how late the
//!   leader woke up to send one;
//! - on a follower, how much later than the heartbeat interval the leader's next message arrived;
//! - on every voter, the round trip to the majority that would remain after losing one voter.
//!
//! No sample includes an fsync, but a vote waits for two. A candidate whose campaign times out
//! therefore uses a longer timeout next time.
//!
//! A follower's timeout must never be too short for the leader's heartbeat interval. Every voter
//! advertises its timeout. A follower uses at least its leader's, and the leader sends heartbeats
//! often enough for the shortest timeout that a reachable voter has advertised. So all voters raise
//! their timeout before the heartbeat slows down, and the heartbeat speeds up before any voter
//! lowers its timeout. Stale information can cause an election but cannot affect safety. The idea
//! of tuning from measurements comes from Dynatune (arXiv 2507.15154, 2025).

use core::time::Duration;
use tenure_core::{
    Moment, NodeId,
    timing::{
        Ttl,
        adaptive::{TtlEstimator, TtlRange},
    },
};

/// This node's current election timeout and heartbeat interval.
#[derive(Debug)]
pub(crate) struct AdaptiveTimeout {
    /// The maximum timeout, and the heartbeat interval at that timeout.
    max_timeout: Duration,
    heartbeat: Duration,
    /// `None` if the timeout is fixed.
    estimator: Option<TtlEstimator>,
    current: Duration,
    /// The timeout from which this node derives its heartbeat interval as leader.
    heartbeat_basis: Duration,
    /// The sender and time of the last message from a quorum leader.
    last_leader_contact: Option<(NodeId, Moment)>,
    /// The leader that timed out, when, and the timeout at that time.
    timed_out_leader: Option<(NodeId, Moment, Duration)>,
    /// The worst sample since the estimator was last fed, and when it was fed. Under load there are
    /// many samples per heartbeat, and the estimator's window should span a time, not a number of
    /// frames.
    worst_sample: Duration,
    last_sample_at: Moment,
}

/// This node's role, for the purpose of choosing a timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeoutRole {
    /// This node leads. Holds the shortest timeout that another voter advertised, if any.
    Leader(Option<Duration>),
    /// This node follows. Holds the timeout that the leader advertised, if any.
    Follower(Option<Duration>),
    /// No leader is known.
    NoLeader,
}

impl AdaptiveTimeout {
    /// Adapts between `min_timeout` and `timeout`, starting at `timeout`. Fixed if `min_timeout` is
    /// `None`.
    pub(crate) fn new(
        timeout: Duration,
        heartbeat: Duration,
        min_timeout: Option<Duration>,
    ) -> Self {
        let to_ttl = |duration| Ttl::new(duration).ok();
        let range = min_timeout.and_then(to_ttl).zip(to_ttl(timeout));
        let range = range
            .and_then(|(min_timeout, max_timeout)| TtlRange::new(min_timeout, max_timeout).ok());
        let estimator = range.filter(|range| !range.is_fixed()).map(TtlEstimator::new);
        Self {
            max_timeout: timeout,
            heartbeat,
            estimator,
            current: timeout,
            heartbeat_basis: timeout,
            last_leader_contact: None,
            timed_out_leader: None,
            worst_sample: Duration::ZERO,
            last_sample_at: Moment::default(),
        }
    }

    pub(crate) fn is_adaptive(&self) -> bool {
        self.estimator.is_some()
    }

    /// The current election timeout.
    pub(crate) fn timeout(&self) -> Duration {
        self.current
    }

    /// The heartbeat interval when this node is the leader.
    pub(crate) fn heartbeat(&self) -> Duration {
        self.scale_to(self.heartbeat, self.heartbeat_basis)
    }

    /// Scales a duration that was configured for the maximum timeout to the current one.
    pub(crate) fn scaled(&self, duration: Duration, is_leader: bool) -> Duration {
        self.scale_to(duration, if is_leader { self.heartbeat_basis } else { self.current })
    }

    fn scale_to(&self, duration: Duration, timeout: Duration) -> Duration {
        if timeout == self.max_timeout {
            return duration;
        }
        duration.mul_f64(timeout.as_secs_f64() / self.max_timeout.as_secs_f64())
    }

    /// Records a message from the quorum leader, whose advertised timeout is `leader_timeout`.
    pub(crate) fn on_leader_message(
        &mut self,
        leader: NodeId,
        leader_timeout: Option<Duration>,
        now: Moment,
    ) {
        if !self.is_adaptive() {
            return;
        }
        let previous_contact =
            self.last_leader_contact.replace((leader, now)).filter(|(sender, _)| *sender == leader);
        let (Some((_, previous_contact)), Some(leader_timeout)) =
            (previous_contact, leader_timeout)
        else {
            return;
        };
        let interval = self.scale_to(self.heartbeat, leader_timeout);
        self.record_sample(now.since(previous_contact).saturating_sub(interval), interval, now);
    }

    /// A new leader has no round-trip samples yet, so it starts from the timeout it used as a
    /// follower.
    pub(crate) fn on_elected(&mut self) {
        if let Some(estimator) = &mut self.estimator {
            estimator.begin_with(self.current);
        }
    }

    /// Raises the timeout to four times this round trip to a majority, as the estimator would for a sample.
    /// Otherwise a new leader would step down before its first response.
    pub(crate) fn allow_for(&mut self, round_trip: Duration) {
        if let Some(estimator) = &mut self.estimator {
            estimator.begin_with(round_trip * 4);
        }
    }

    /// Records the time that a quorum took to acknowledge a heartbeat.
    pub(crate) fn on_quorum_ack(&mut self, rtt: Duration, now: Moment) {
        self.record_sample(rtt, self.heartbeat(), now);
    }

    /// Feeds the worst sample to the estimator once per `sample_interval`, or immediately if it requires a
    /// longer timeout: the estimator asks for four times the sample. Ignores samples above the maximum
    /// timeout, such as after a process was stopped.
    fn record_sample(&mut self, rtt: Duration, sample_interval: Duration, now: Moment) {
        let Some(estimator) = self.estimator.as_mut().filter(|_| rtt < self.max_timeout) else {
            return;
        };
        self.worst_sample = self.worst_sample.max(rtt);
        if now.since(self.last_sample_at) >= sample_interval || self.worst_sample * 4 > self.current
        {
            self.last_sample_at = now;
            estimator.record_ack(core::mem::take(&mut self.worst_sample), Duration::ZERO);
        }
    }

    /// Records that this node woke up late, for example to send a heartbeat.
    pub(crate) fn record_late_wakeup(&mut self, lateness: Duration) {
        if let Some(estimator) = self.estimator.as_mut().filter(|_| lateness < self.max_timeout) {
            estimator.record_wake_delay(lateness);
        }
    }

    /// Records that the leader timed out. Whether the timeout was too short is decided when the
    /// leader's next frame arrives.
    pub(crate) fn on_leader_timeout(&mut self, leader: NodeId, now: Moment) {
        self.last_leader_contact = None;
        self.timed_out_leader = Some((leader, now, self.current));
    }

    /// Called for every frame. If a leader that timed out sends one within the maximum timeout, it
    /// was alive, and the timeout grows by a third. A leader that was dead or stopped does not
    /// count.
    pub(crate) fn on_frame(&mut self, node: NodeId, now: Moment) {
        let Some((_, timed_out_at, timeout)) =
            self.timed_out_leader.take_if(|(leader, ..)| *leader == node)
        else {
            return;
        };
        if let Some(estimator) =
            self.estimator.as_mut().filter(|_| now.since(timed_out_at) < self.max_timeout)
        {
            estimator.record_expiry(timeout);
        }
    }

    /// This node won the pre-vote but timed out before the votes arrived. Each vote waits for two
    /// fsyncs, which heartbeats do not measure. Grow the timeout by a third, or no election might
    /// ever finish.
    pub(crate) fn on_votes_late(&mut self) {
        if let Some(estimator) = &mut self.estimator {
            estimator.record_expiry(self.current);
            self.current = self.current.max(estimator.target().get());
        }
    }

    /// Discards the time since the leader's last message: that is not a valid sample if this node
    /// was stalled or there was no leader.
    pub(crate) fn reset_leader_contact(&mut self) {
        self.last_leader_contact = None;
    }

    /// Recomputes the current timeout and heartbeat interval.
    pub(crate) fn update(&mut self, role: TimeoutRole) {
        let Some(estimator) = &self.estimator else { return };
        let own_timeout = estimator.target().get();
        match role {
            TimeoutRole::Leader(peer_min) => {
                self.current = own_timeout;
                self.heartbeat_basis =
                    peer_min.map_or(own_timeout, |peer_min| own_timeout.min(peer_min));
            }
            // A leader that advertises no timeout may use the slowest heartbeat.
            TimeoutRole::Follower(leader) => {
                self.current =
                    own_timeout.max(leader.unwrap_or(self.max_timeout)).min(self.max_timeout);
                self.heartbeat_basis = self.current;
            }
            // Without a leader there is no timeout to match.
            TimeoutRole::NoLeader => self.heartbeat_basis = self.current,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn adaptive_timeout() -> AdaptiveTimeout {
        AdaptiveTimeout::new(500 * MS, 125 * MS, Some(20 * MS))
    }

    fn leader() -> NodeId {
        NodeId::new(7).unwrap()
    }

    fn at(ms: u64) -> Moment {
        Moment::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn timeout_is_fixed_without_a_minimum() {
        let mut adaptive_timeout = AdaptiveTimeout::new(500 * MS, 125 * MS, None);
        for round in 0..100_000 {
            adaptive_timeout.on_quorum_ack(MS, at(round * 125));
            adaptive_timeout.update(TimeoutRole::Leader(Some(20 * MS)));
        }
        assert_eq!(
            (adaptive_timeout.timeout(), adaptive_timeout.heartbeat()),
            (500 * MS, 125 * MS)
        );
        assert_eq!(adaptive_timeout.scaled(25 * MS, true), 25 * MS);
    }

    #[test]
    fn heartbeat_speeds_up_on_low_rtt_and_slows_after_one_slow_ack() {
        let mut adaptive_timeout = adaptive_timeout();
        for round in 0..10_000 {
            adaptive_timeout.on_quorum_ack(MS, at(round * 125));
        }
        adaptive_timeout.update(TimeoutRole::Leader(None));
        assert_eq!((adaptive_timeout.timeout(), adaptive_timeout.heartbeat()), (20 * MS, 5 * MS));
        // One slow sample among many in the same heartbeat interval is recorded.
        adaptive_timeout.on_quorum_ack(MS, at(10_000 * 125));
        adaptive_timeout.on_quorum_ack(30 * MS, at(10_000 * 125));
        adaptive_timeout.on_quorum_ack(MS, at(10_000 * 125));
        adaptive_timeout.update(TimeoutRole::Leader(None));
        assert!(
            (120 * MS..160 * MS).contains(&adaptive_timeout.timeout()),
            "{:?}",
            adaptive_timeout.timeout()
        );
        // Stalls longer than the maximum timeout are ignored.
        let timeout_before = adaptive_timeout.timeout();
        adaptive_timeout.record_late_wakeup(2_000 * MS);
        adaptive_timeout.on_quorum_ack(2_000 * MS, at(10_001 * 125));
        adaptive_timeout.update(TimeoutRole::Leader(None));
        assert_eq!(adaptive_timeout.timeout(), timeout_before);
        adaptive_timeout.record_late_wakeup(60 * MS);
        adaptive_timeout.update(TimeoutRole::Leader(None));
        assert!(adaptive_timeout.timeout() >= 360 * MS, "{:?}", adaptive_timeout.timeout());
    }

    #[test]
    fn heartbeat_slows_only_after_all_voters_raise_their_timeout() {
        let mut leader = adaptive_timeout();
        for round in 0..10_000 {
            leader.on_quorum_ack(MS, at(round * 125));
        }
        leader.update(TimeoutRole::Leader(Some(20 * MS)));
        leader.on_quorum_ack(50 * MS, at(10_000 * 125));
        leader.update(TimeoutRole::Leader(Some(20 * MS)));
        // The leader advertises a longer timeout but keeps the heartbeat for the shorter one.
        assert!(leader.timeout() >= 200 * MS);
        assert_eq!(leader.heartbeat(), 5 * MS);
        let mut follower = adaptive_timeout();
        follower.update(TimeoutRole::Follower(Some(leader.timeout())));
        assert!(follower.timeout() >= leader.timeout());
        leader.update(TimeoutRole::Leader(Some(follower.timeout())));
        assert!(leader.heartbeat() >= 50 * MS);
    }

    #[test]
    fn follower_timeout_covers_own_stalls_and_leader_timeout() {
        let mut adaptive_timeout = adaptive_timeout();
        // A message every 5 ms, from a leader with a 20 ms timeout.
        for round in 0..10_000 {
            adaptive_timeout.on_leader_message(leader(), Some(20 * MS), at(round * 5));
        }
        adaptive_timeout.update(TimeoutRole::Follower(Some(20 * MS)));
        assert_eq!(adaptive_timeout.timeout(), 20 * MS);
        adaptive_timeout.update(TimeoutRole::Follower(Some(100 * MS)));
        assert_eq!(adaptive_timeout.timeout(), 100 * MS);
        // A gap of 65 ms is 60 ms late.
        adaptive_timeout.on_leader_message(leader(), Some(20 * MS), at(9_999 * 5 + 65));
        adaptive_timeout.update(TimeoutRole::Follower(Some(20 * MS)));
        assert!(
            (240 * MS..310 * MS).contains(&adaptive_timeout.timeout()),
            "{:?}",
            adaptive_timeout.timeout()
        );
        let timeout_before = adaptive_timeout.timeout();
        adaptive_timeout.update(TimeoutRole::NoLeader);
        assert_eq!(adaptive_timeout.timeout(), timeout_before);
        adaptive_timeout.on_votes_late();
        adaptive_timeout.update(TimeoutRole::NoLeader);
        assert!(adaptive_timeout.timeout() >= timeout_before * 4 / 3);
        // An older leader advertises no timeout, so assume the maximum.
        adaptive_timeout.update(TimeoutRole::Follower(None));
        assert_eq!(adaptive_timeout.timeout(), 500 * MS);
    }

    #[test]
    fn timeout_grows_only_if_timed_out_leader_was_alive() {
        let mut adaptive_timeout = adaptive_timeout();
        for round in 0..10_000 {
            adaptive_timeout.on_leader_message(leader(), Some(20 * MS), at(round * 5));
        }
        adaptive_timeout.update(TimeoutRole::Follower(Some(20 * MS)));
        adaptive_timeout.reset_leader_contact();
        adaptive_timeout.on_leader_message(leader(), Some(20 * MS), at(90_000));
        adaptive_timeout.update(TimeoutRole::Follower(Some(20 * MS)));
        assert_eq!(adaptive_timeout.timeout(), 20 * MS);
        // The next frame arrives long after the timeout, so the leader really was down.
        adaptive_timeout.on_leader_timeout(leader(), at(90_020));
        adaptive_timeout.on_frame(leader(), at(91_000));
        adaptive_timeout.update(TimeoutRole::Follower(Some(20 * MS)));
        assert_eq!(adaptive_timeout.timeout(), 20 * MS);
        adaptive_timeout.on_leader_timeout(leader(), at(91_020));
        adaptive_timeout.on_frame(leader(), at(91_030));
        adaptive_timeout.update(TimeoutRole::Follower(Some(20 * MS)));
        assert!(adaptive_timeout.timeout() > 26 * MS);
    }
}

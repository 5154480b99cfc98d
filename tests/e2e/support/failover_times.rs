//! Checks failover times relative to the cluster's TTL.

use std::time::Duration;

/// The failover times of several rounds. Any one round may hit a load spike, so each only has to
/// beat lease expiry, and only the best has to meet the real target.
#[derive(Debug)]
pub(crate) struct FailoverTimes {
    ttl: Duration,
    best: Duration,
}

impl FailoverTimes {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { ttl, best: Duration::MAX }
    }

    /// Records one round. Leases are renewed every quarter of the TTL, so waiting for one to expire
    /// would take at least three quarters.
    #[track_caller]
    pub(crate) fn record(&mut self, from: u64, to: u64) {
        let elapsed = Duration::from_nanos(to.saturating_sub(from));
        assert!(elapsed < self.ttl * 3 / 4, "{elapsed:?} of a ttl of {:?}", self.ttl);
        self.best = self.best.min(elapsed);
    }

    /// Asserts that the best round took less than an eighth of the TTL.
    #[track_caller]
    pub(crate) fn assert_fast(&self) {
        assert!(self.best < self.ttl / 8, "{:?} at best of a ttl of {:?}", self.best, self.ttl);
    }
}

//! Counts the failures of a participant's work, and times its quarantine.

use core::time::Duration;

use crate::{Moment, work::FailureHistory};

/// After this many failures without a recovery, work counts as failing repeatedly.
const MAX_FAILURES: u32 = 3;
const MIN_STABLE_AFTER: Duration = Duration::from_secs(30);
const MIN_QUARANTINE: Duration = Duration::from_secs(600);
const MAX_QUARANTINE: Duration = Duration::from_secs(24 * 3600);

/// A period in which a participant gets no further partitions. It doubles at each relapse, because
/// each return interrupts healthy work.
#[derive(Debug, Default)]
pub(super) struct Quarantine {
    pub(super) until: Moment,
    pub(super) period: Duration,
}

impl Quarantine {
    /// Starts a quarantine, or restarts the current one with the same length. A failure within a day after
    /// the last one ended is a relapse, and doubles the length. The window is that long because the
    /// participant may not have been given a partition any sooner.
    pub(super) fn start(&mut self, now: Moment) {
        if now.since(self.until) >= MAX_QUARANTINE {
            self.period = MIN_QUARANTINE;
        } else if self.until <= now {
            self.period = (self.period * 2).clamp(MIN_QUARANTINE, MAX_QUARANTINE);
        }
        self.until = now + self.period;
    }
}

/// The failures of one partition's work on this participant.
#[derive(Debug, Clone, Default)]
pub(super) struct Failures {
    count: u32,
    last_at: Moment,
    /// How long the last retry of an excluded partition ran.
    retry_time: Duration,
    /// Until then the participant does not offer to lead the partition.
    pub(super) excluded_until: Moment,
}

impl Failures {
    /// Records a failure, and returns whether the work fails repeatedly.
    pub(super) fn record(&mut self, run_time: Duration, now: Moment) -> bool {
        if now.since(self.last_at) >= FailureHistory::RECOVERED_AFTER {
            (self.count, self.retry_time) = (0, Duration::ZERO);
        } else if self.excluded_until > now {
            self.retry_time = run_time;
        }
        (self.count, self.last_at) = (self.count.saturating_add(1), now);
        self.count >= MAX_FAILURES
    }

    /// Keeps an exclusion in force while the work ends on other participants too.
    pub(super) fn on_vacated(&mut self, now: Moment) {
        if self.excluded_until > now {
            self.excluded_until = self.excluded_until.max(now + MIN_QUARANTINE);
        }
    }

    /// How long the work must run to count as healthy: longer if it is slow to fail.
    pub(super) fn stable_after(&self) -> Duration {
        MIN_STABLE_AFTER.max(self.retry_time * 2)
    }
}

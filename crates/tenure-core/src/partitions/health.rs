//! Decides when a participant whose work keeps failing leaves its share to others.
//!
//! The plan knows a participant's capacity, but not its health. A failing participant would keep
//! its share forever, because no other participant contends for it. So the participant *stands
//! aside*: it gives up its seat (the election that announces its presence) for a while, as if it
//! had stopped, which participants of every version understand.
//!
//! A participant stands aside only if that is likely to help: all its own work fails, and at least
//! half of the other partitions are stable. Both conditions must have persisted, because the other
//! participants may be slower to notice the outage of a shared dependency.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use crate::{Moment, Token, work::FailureHistory};

/// How long a failure or a tenure must last to count as persistent.
pub(super) const STABILITY_WINDOW: Duration = Duration::from_secs(30);
/// How long a participant stands aside the first time.
pub(super) const STEP_ASIDE_DURATION: Duration = Duration::from_secs(600);
/// The limit of the backoff.
const MAX_STEP_ASIDE_DURATION: Duration = Duration::from_secs(24 * 3600);
/// The polling interval while there are no events.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// One participant's view of its own and the others' health.
#[derive(Debug, Default)]
pub(super) struct HealthTracker {
    /// Each partition's token, if it has a leader, and when that was first observed.
    tenures: BTreeMap<u32, (Option<Token>, Moment)>,
    /// Since when this participant contends for a partition, or leads it.
    contending_since: BTreeMap<u32, Moment>,
    /// For each repeatedly failing partition: the first failure, and the retry time after the last.
    failures: BTreeMap<u32, (Moment, Moment)>,
    /// Partitions whose work has failed again after it had run for the stability window.
    relapsed: BTreeSet<u32>,
    /// The end of the current or last period of standing aside.
    aside_until: Option<Moment>,
    /// The planned length of that period.
    aside_duration: Duration,
    /// While standing aside: since when no partition has been stable.
    stalled_since: Option<Moment>,
}

impl HealthTracker {
    /// Records a partition's current token, or its vacancy.
    pub(super) fn observe(&mut self, partition: u32, token: Option<Token>, now: Moment) {
        let entry = self.tenures.entry(partition).or_insert((token, now));
        if entry.0 != token {
            *entry = (token, now);
        }
    }

    /// Records that a partition's leader is unknown.
    pub(super) fn mark_unknown(&mut self, partition: u32) {
        self.tenures.remove(&partition);
    }

    /// Records that this participant started contending for a partition.
    pub(super) fn on_contend(&mut self, partition: u32, now: Moment) {
        self.contending_since.insert(partition, now);
    }

    /// Records that a partition's work failed, and will be retried at `retry_at`.
    pub(super) fn on_failed(&mut self, partition: u32, retry_at: Moment, now: Moment) {
        self.contending_since.remove(&partition);
        let (first_failed_at, last_retry_at) = self.failures.entry(partition).or_insert((now, now));
        let run_time = now.since(*last_retry_at);
        if run_time >= FailureHistory::RECOVERED_AFTER {
            self.relapsed.remove(&partition);
            *first_failed_at = now;
        } else if run_time >= STABILITY_WINDOW && self.relapsed.insert(partition) {
            // The work ran in between, so this failure counts as the first. The next one does not.
            *first_failed_at = now;
        }
        *last_retry_at = retry_at;
    }

    /// Records that a partition's work succeeded, or moved to another participant.
    pub(super) fn on_ended(&mut self, partition: u32) {
        self.contending_since.remove(&partition);
        self.failures.remove(&partition);
        self.relapsed.remove(&partition);
    }

    /// Whether this participant is at fault: all its partitions fail, and at least half of the
    /// others are stable. `partitions` yields each partition and whether it is this participant's.
    pub(super) fn is_at_fault(
        &self,
        partitions: impl Iterator<Item = (u32, bool)>,
        now: Moment,
    ) -> bool {
        let mut other_count = 0_u32;
        let mut stable_count = 0_u32;
        let mut has_vacancy = false;
        for (partition, is_own) in partitions {
            if !is_own {
                other_count += 1;
                stable_count += u32::from(self.is_stable(partition, now));
            } else if self.is_failing(partition, now) {
                has_vacancy |= self.vacant_since(partition).is_some();
            } else {
                return false;
            }
        }
        // A participant that currently leads all its partitions may have recovered.
        has_vacancy && stable_count > 0 && stable_count * 2 >= other_count
    }

    /// Whether a partition's tenure has lasted for the stability window.
    pub(super) fn is_stable(&self, partition: u32, now: Moment) -> bool {
        let token = self.tenures.get(&partition);
        token.is_some_and(|(token, since)| token.is_some() && now.since(*since) >= STABILITY_WINDOW)
    }

    /// Whether one of this participant's partitions fails repeatedly, or stays vacant.
    pub(super) fn is_failing(&self, partition: u32, now: Moment) -> bool {
        let is_old = |since: Moment| now.since(since) >= STABILITY_WINDOW;
        // Shortly after returning, one failure is enough to show that nothing has changed.
        let has_just_returned = self.aside_until.is_some_and(|aside_until| !is_old(aside_until));
        let failure = self.failures.get(&partition);
        failure.is_some_and(|(first_failed_at, last_retry_at)| {
            !is_old(*last_retry_at) && (has_just_returned || is_old(*first_failed_at))
        }) || self.contended_vacant_since(partition).is_some_and(is_old)
    }

    /// Whether a partition has failed here too recently to count as recovered.
    pub(super) fn has_failed_recently(&self, partition: u32, now: Moment) -> bool {
        let failure = self.failures.get(&partition);
        failure.is_some_and(|(_, retry_at)| now.since(*retry_at) < FailureHistory::RECOVERED_AFTER)
    }

    /// Since when a partition is vacant although this participant contends for it.
    fn contended_vacant_since(&self, partition: u32) -> Option<Moment> {
        Some(self.vacant_since(partition)?.max(*self.contending_since.get(&partition)?))
    }

    /// Since when a partition is vacant, if known.
    fn vacant_since(&self, partition: u32) -> Option<Moment> {
        let token = self.tenures.get(&partition);
        token.filter(|(token, _)| token.is_none()).map(|(_, since)| *since)
    }

    /// Starts standing aside. Each return takes partitions from healthy participants, so the period
    /// doubles until the work has recovered.
    pub(super) fn stand_aside(&mut self, now: Moment) {
        // The third slow failure can come two recovery periods after the first.
        let is_relapse = self.aside_until.is_some_and(|returned_at| {
            now.since(returned_at) < FailureHistory::RECOVERED_AFTER * 3
        });
        let duration = if is_relapse { self.aside_duration * 2 } else { STEP_ASIDE_DURATION };
        self.aside_duration = duration.min(MAX_STEP_ASIDE_DURATION);
        self.aside_until = Some(now + self.aside_duration);
        self.stalled_since = None;
        self.failures.clear();
        self.relapsed.clear();
    }

    /// Whether the other participants' work is failing too, or cannot be observed.
    pub(super) fn is_needed(&mut self, now: Moment) -> bool {
        if self.tenures.keys().any(|partition| self.is_stable(*partition, now)) {
            self.stalled_since = None;
            return false;
        }
        now.since(*self.stalled_since.get_or_insert(now)) >= STABILITY_WINDOW
    }

    /// Until when this participant stands aside, if it does.
    pub(super) fn aside_deadline(&self, now: Moment) -> Option<Moment> {
        self.aside_until.filter(|aside_until| *aside_until > now)
    }

    /// Stops standing aside early.
    pub(super) fn return_early(&mut self, now: Moment) {
        self.aside_until = Some(now);
    }

    /// When to check again without an event: this participant may be needed again, or may be
    /// contending for a partition that stays vacant. `own_partitions` yields its partitions.
    pub(super) fn next_deadline(
        &self,
        mut own_partitions: impl Iterator<Item = u32>,
        now: Moment,
    ) -> Option<Moment> {
        let has_vacancy =
            own_partitions.any(|partition| self.contended_vacant_since(partition).is_some());
        let needs_recheck = has_vacancy || self.aside_deadline(now).is_some();
        needs_recheck.then(|| now + RECHECK_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a broken participant interrupted healthy work every ten minutes, for ever.
    #[test]
    fn period_of_standing_aside_doubles_until_the_work_recovers() {
        let mut health = HealthTracker::default();
        let mut returned_at = Moment::default();
        let minutes_of_work = [1, 1, 25, 1, 1, 1, 1, 1, 1, 1, 30];
        let minutes_aside = minutes_of_work.map(|minutes| {
            let now = returned_at + Duration::from_secs(minutes * 60);
            health.stand_aside(now);
            returned_at = health.aside_deadline(now).expect("it stands aside");
            returned_at.since(now).as_secs() / 60
        });
        assert_eq!(minutes_aside, [10, 20, 40, 80, 160, 320, 640, 1280, 1440, 1440, 10]);
    }

    #[test]
    fn third_slow_failure_without_a_recovery_is_persistent() {
        for (period, expected) in [(70, [false, false, true]), (600, [false; 3])] {
            let mut health = HealthTracker::default();
            let is_failing = [1, 2, 3].map(|count| {
                let now = Moment::default() + Duration::from_secs(count * period);
                health.on_failed(0, now, now);
                health.is_failing(0, now)
            });
            assert_eq!(is_failing, expected, "every {period} s");
        }
    }
}

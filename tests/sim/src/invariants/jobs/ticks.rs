//! The rules for schedules, missed slots and minimum intervals.

use tenure_core::{
    Token,
    job::{Mode, SkipReason, Start},
    work::{Job, Run},
};

use super::{JobRules, Tenure};
use crate::jobs::Cadence;

impl JobRules {
    pub(super) fn next_tick(&self, slot: u64) -> u64 {
        self.config.start_of(slot + if self.config.is_tick(slot + 1) { 1 } else { 2 })
    }

    /// No wall clock is behind the true time.
    pub(super) fn check_window(&mut self, token: Token, slot: u64) {
        if self.config.has_schedule() && self.tenures[&token].elected_at >= self.next_tick(slot) {
            self.fail(
                "tick_in_window",
                format!("token {token} runs slot {slot} after the next tick"),
            );
        }
    }

    pub(super) fn may_have_expired(&self, slot: u64) -> bool {
        self.config.has_schedule()
            && self.now + self.config.max_skew
                >= self.config.start_of(slot) + self.config.max_delay()
    }

    /// A replica that starts runs the latest tick only if the job has had this schedule.
    pub(crate) fn check_catch_up(&mut self, token: Token) {
        let is_edited = |tenure: &Tenure| tenure.slot.map(|slot| self.config.is_edited(slot));
        let own = is_edited(&self.tenures[&token]);
        if self.tenures.range(..token).all(|(_, other)| is_edited(other) != own) {
            self.fail("no_invented_past", format!("token {token} catches up on a new schedule"));
        }
    }

    pub(super) fn check_gaps(&mut self, job: &Job) {
        for gap in job.gaps() {
            let slots = self.config.slot_of(gap.first)..=self.config.slot_of(gap.last);
            let ticks: Vec<_> = slots.filter(|slot| self.config.is_tick(*slot)).collect();
            if ticks.len() as u64 != gap.count {
                self.fail("no_invented_past", format!("{gap:?} has the ticks {ticks:?}"));
            }
            for slot in ticks {
                let has_run = |other: &Tenure| {
                    other.slot == Some(slot)
                        && other.mode == Some(Mode::Scheduled)
                        && other.has_recorded_run()
                };
                if self.missed.insert(slot) && self.tenures.values().any(has_run) {
                    self.fail("true_record", format!("slot {slot} has run, but counts as missed"));
                }
            }
        }
        let runs =
            job.runs().iter().filter(|run| !run.is_backfill && !run.slot.as_str().is_empty());
        // Older runs may have been dropped from between two that stay.
        if let [.., earlier, later] = runs.collect::<Vec<_>>()[..] {
            self.check_between(earlier, later);
        }
    }

    /// Each tick between two runs on one schedule has been tried, or is reported.
    fn check_between(&mut self, earlier: &Run, later: &Run) {
        let slot =
            |run: &Run| Some(&self.tenures[&run.token]).filter(|it| it.has_recorded_run())?.slot;
        let (Some(first), Some(last)) = (slot(earlier), slot(later)) else { return };
        let is_silent = |slot: &u64| {
            self.config.is_tick(*slot)
                && !self.missed.contains(slot)
                && !self
                    .tenures
                    .values()
                    .any(|other| other.slot == Some(*slot) && other.end.is_some())
        };
        if let Some(slot) = (first + 1..last).find(is_silent)
            && earlier.schedule.is_some()
            && earlier.schedule == later.schedule
        {
            self.fail("missed_reported", format!("slot {slot} has not run, and is not reported"));
        }
    }

    /// With a minimum interval, a slot is named after the time of its first attempt.
    pub(super) fn check_interval(&mut self, token: Token, start: &Start) {
        self.tenure(token).slot_name.clone_from(&start.slot);
        let earlier = || {
            self.tenures.range(..token).map(|(_, it)| it).filter(|it| it.has_run() && !it.is_erased)
        };
        let attempts =
            earlier().filter(|it| it.slot_name == start.slot && !it.is_forgotten).count();
        let limit = self
            .config
            .request_at((self.now + self.config.max_skew).saturating_sub(self.config.period));
        if earlier().any(|it| it.slot_name != start.slot && *it.slot_name > *limit.name()) {
            self.fail("attempts_spaced", format!("token {token} starts within the interval"));
        }
        if attempts >= usize::from(self.config.max_attempts) {
            self.fail("attempts_bounded", format!("token {token} runs after {attempts} attempts"));
        }
    }

    /// An instance whose run in `first` failed stays with that slot, and reports no false success.
    pub(crate) fn check_after_failure(
        &mut self,
        first: Token,
        outcome: Result<&Start, SkipReason>,
    ) {
        if self.config.cadence != Cadence::Interval {
            return;
        }
        let slot = &self.tenures[&first].slot_name;
        let is_done = self.tenures.values().any(|it| it.slot_name >= *slot && it.has_succeeded());
        match outcome {
            Ok(start) if start.slot != *slot => {
                self.fail("attempts_bounded", format!("the instance of token {first} begins anew"));
            }
            Err(SkipReason::Done) if !is_done => {
                self.fail(
                    "no_false_success",
                    format!("token {first} failed, but its instance is done"),
                );
            }
            _ => {}
        }
    }
}

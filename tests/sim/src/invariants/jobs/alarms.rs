//! An alarm means that a slot has failed for good, and each such failure raises one.

use tenure_core::{
    Token,
    job::Mode,
    work::{Job, JobState, RunResult},
};

use super::{JobRules, Tenure};
use crate::{jobs::wall_time, world::MS};

/// How late the manual allows a retry to be.
const RETRY_GRACE: u64 = 60_000 * MS;

impl Tenure {
    fn is_same_slot(&self, other: &Self) -> bool {
        (self.slot, &self.slot_name) == (other.slot, &other.slot_name)
    }

    pub(super) fn is_scheduled(&self) -> bool {
        self.mode == Some(Mode::Scheduled) || !self.slot_name.is_empty()
    }

    /// Whether its result was in the run record before `time`.
    pub(super) fn is_known_at(&self, time: u64) -> bool {
        self.has_recorded_run() && self.result_stored_at.is_some_and(|at| at < time)
    }
}

impl JobRules {
    /// When the manual says that this run is retried, by the wall clock of its host. `None` if its
    /// failure is final.
    pub(super) fn promised_retry(&self, run: &Tenure) -> Option<u64> {
        let attempt =
            run.attempt.filter(|it| run.is_scheduled() && *it < self.config.max_attempts)?;
        let Some(end) = run.end.filter(|end| end.how.result != RunResult::Lost) else {
            return Some(run.elected_at);
        };
        let wall = (end.wall.as_micros() - wall_time(0).as_micros()) * 1000;
        let next_tick =
            run.slot.filter(|_| self.config.has_schedule()).map(|it| self.next_tick(it));
        Some(wall + self.backoff_after(attempt))
            .filter(|at| next_tick.is_none_or(|next| *at < next))
    }

    /// Judges the verdict on a record whose latest run has failed, as if nothing more happened.
    pub(super) fn check_verdict(&mut self, job: &Job) {
        let Some(last) = job.last_regular_run() else { return };
        let (token, run) = (last.token, &self.tenures[&last.token]);
        if run.has_succeeded() || !run.is_known_at(u64::MAX) {
            return;
        }
        let is_failed_at = |time| job.state(wall_time(time)) == JobState::Failed;
        let success = job.last_success().map(|it| &self.tenures[&it.token]);
        // A retry of a success whose result was late says nothing about the job.
        if let Some(success) = success
            && success.is_same_slot(run)
            && success.attempt < run.attempt
        {
            if is_failed_at(self.now + 2 * RETRY_GRACE) {
                self.fail(
                    "no_false_alarm",
                    format!("an alarm, although the slot of token {token} has succeeded"),
                );
            }
            return;
        }
        // The runs since the last success that the store knows of.
        let earlier = self.tenures.range(..token).rev();
        let earlier =
            earlier.take_while(|(token, _)| Some(**token) > job.last_success().map(|it| it.token));
        let earlier: Vec<_> =
            earlier.map(|(_, it)| it).filter(|it| it.start_stored_at.is_some()).collect();
        let is_retried = |it: &&Tenure| {
            it.is_same_slot(run) && it.has_recorded_run() && self.promised_retry(it).is_some()
        };
        let has_failed_slot =
            earlier.iter().all(|it| !it.has_succeeded() && it.is_known_at(run.elected_at))
                && earlier.iter().any(|it| {
                    it.is_scheduled()
                        && it.slot < run.slot
                        && success.is_none_or(|success| !success.is_same_slot(it))
                });
        match self.promised_retry(run).filter(|_| !has_failed_slot) {
            None if !is_failed_at(self.now) => {
                self.fail(
                    "failure_reported",
                    format!("no alarm after the failure of token {token}"),
                );
            }
            Some(at) if !is_failed_at(at + RETRY_GRACE + MS) => {
                self.fail("failure_reported", format!("no alarm if token {token} is not retried"));
            }
            Some(at) if is_failed_at(at + RETRY_GRACE - MS) && earlier.iter().all(is_retried) => {
                self.fail("no_false_alarm", format!("an alarm before token {token} is retried"));
            }
            _ => {}
        }
    }

    /// The tenure `caller` runs `--on-failure` for the run of `failed`. A failure that did not reach
    /// the store in time looks like a lost run, and may be reported again.
    pub(crate) fn on_hook(&mut self, caller: Token, failed: Token) {
        let (run, elected_at) = (&self.tenures[&failed], self.tenures[&caller].elected_at);
        let is_visible = |first: Token| {
            let reporter = &self.tenures[&first];
            if first == failed { run.is_known_at(elected_at) } else { reporter.has_recorded_run() }
        };
        if run.reported_by.is_some_and(is_visible) && !self.tenures[&caller].is_erased {
            self.fail("hook_once", format!("token {caller} reports token {failed} again"));
        }
        self.tenure(failed).reported_by = Some(caller);
    }

    pub(crate) fn on_runs_read(&mut self, token: Token) {
        self.tenure(token).has_read_runs = true;
    }

    /// A run starts. The failure before it is now either retried or reported, and not both.
    pub(crate) fn check_hook(&mut self, token: Token) {
        let run = &self.tenures[&token];
        let mut earlier = self.tenures.range(..token).rev();
        let Some((failed, last)) = earlier
            .find(|(_, it)| it.has_claimed || it.end.is_some() || it.start_stored_at.is_some())
        else {
            return;
        };
        let is_comparable =
            run.is_scheduled() && last.is_scheduled() && !run.is_erased && run.has_read_runs;
        // After a late success, the slot needs neither.
        let is_needless = self.tenures.range(..*failed).any(|(_, it)| {
            it.has_succeeded() && it.result_stored_at.is_some() && it.is_same_slot(last)
        });
        if is_comparable
            && !is_needless
            && !last.has_succeeded()
            && last.is_known_at(run.elected_at)
            && last.reported_by.is_some() == last.is_same_slot(run)
        {
            let message =
                format!("token {token} follows {failed}, whose hook ran in {:?}", last.reported_by);
            self.fail("hook_once", message);
        }
    }
}

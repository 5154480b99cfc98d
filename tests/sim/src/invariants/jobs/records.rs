//! The records say what happened, and monitoring draws the right conclusions from them.

use core::{mem, time::Duration};

use tenure_core::{
    Token,
    backend::StoreError,
    job::{Now, Recorded, Request, RunEnd},
    work::{Deadline, Job, Run, RunResult},
};

use super::{JobRules, Tenure};
use crate::{
    jobs::{Purpose, Records, nanos, wall_time},
    world::MS,
};

/// Results are retried for this long if the ttl is shorter.
const MIN_RETRY_TIME: Duration = Duration::from_secs(3);
/// The run record gets a result for this long, even without the lease.
const LATE_RETRY_TIME: Duration = Duration::from_secs(30);

impl JobRules {
    fn retry_time(&self) -> Duration {
        Duration::from_nanos(self.config.ttl).max(MIN_RETRY_TIME)
    }

    pub(crate) fn on_request(&mut self, token: Token, request: &Request, now: Now) {
        let retry_time = self.retry_time();
        let tenure = self.tenure(token);
        let Some(end) = tenure.end else {
            // Completing the record of an earlier tenure keeps that tenure's token.
            let marker = format!("!{:020}", token.get());
            tenure.has_claimed |=
                matches!(request, Request::TakeSlot(text) if text.contains(&marker));
            return;
        };
        if let Request::TakeSlot(text) = request {
            tenure.final_slot_text = Some(text.clone());
        }
        tenure.result_requests += 1;
        let is_late = !now.is_leader && !matches!(request, Request::TakeSlot(_));
        let retry_time = if is_late { LATE_RETRY_TIME } else { retry_time };
        // Each of the two records gets one request, however late.
        if tenure.result_requests > 2 && now.moment.since(end.moment) > retry_time {
            self.fail("true_record", format!("token {token} retries its result for too long"));
        }
    }

    /// The host has stopped writing its result, and is about to release.
    pub(crate) fn on_recorded(&mut self, token: Token, recorded: &Recorded, now: Now) {
        let retry_time = self.retry_time();
        let tenure = self.tenure(token);
        let has_warned = matches!(recorded.run, Some(Err(_)));
        tenure.has_reported = recorded.run == Some(Ok(()));
        // After a lost lease, the next leader may already have counted the start as a lost run.
        tenure.has_given_back = now.is_leader
            && !tenure.has_run()
            && !has_warned
            && !matches!(recorded.slot, Some(Err(_)));
        let Some(end) = tenure.end.filter(|end| end.how.result != RunResult::Lost) else { return };
        let was_due = tenure.attempt.is_some() || tenure.is_command_missing;
        if !was_due || tenure.result_stored_at.is_some() {
            return;
        }
        let elapsed = now.moment.since(end.moment);
        if now.is_leader && elapsed < retry_time && !tenure.is_erased {
            let message = format!("token {token} gives up {:?} after {elapsed:?}", end.how);
            self.fail("true_record", message);
        } else if !now.is_leader
            && elapsed < LATE_RETRY_TIME
            && tenure.has_run()
            && matches!(recorded.run, Some(Err(StoreError::Unavailable { .. })))
        {
            self.fail(
                "result_delivered",
                format!("token {token} gives up its late result after {elapsed:?}"),
            );
        } else if !has_warned && self.tenures.range(token..).nth(1).is_none() {
            // Behind later runs, a late result may be trimmed as soon as it is written.
            self.fail("true_record", format!("token {token} drops {:?} silently", end.how));
        }
    }

    pub(crate) fn on_stored(&mut self, records: Records) {
        let previous = mem::take(&mut self.stored);
        if mem::take(&mut self.has_lost_data) {
            self.deadline = records.job.as_ref().and_then(Job::expect_every);
            self.created_at = None;
        } else {
            self.check_removal(&previous, &records);
        }
        if let Some(slot) = &records.slot
            && let Some(tenure) = self.tenures.get_mut(&slot.token)
            && tenure.final_slot_text.as_deref() == Some(slot.name.as_str())
        {
            tenure.slot_stored_at.get_or_insert(self.now);
        }
        if let Some(job) = records.job.as_ref().filter(|_| records.job != previous.job) {
            job.runs().iter().chain(job.last_success()).for_each(|run| self.check_run(run));
            self.check_gaps(job);
            self.check_verdict(job);
            self.check_deadline(previous.job.as_ref(), job);
        }
        if let Some(job) = records.job.as_ref().filter(|_| !records.is_paused) {
            self.check_overdue(job);
        }
        if let Some((token, expects_leader)) = records.vacancy {
            self.check_vacancy(token, expects_leader);
        }
        self.stored = records;
    }

    fn check_removal(&mut self, previous: &Records, records: &Records) {
        let is_slot_removed = previous.slot.is_some() && records.slot.is_none();
        if !is_slot_removed && (previous.job.is_none() || records.job.is_some()) {
            return;
        }
        if !self.is_forget_requested {
            self.fail("job_persists", String::from("the job is gone, but nobody forgot it"));
        }
        (self.deadline, self.created_at) = (None, None);
        for tenure in self.tenures.values_mut() {
            tenure.is_forgotten = true;
            // A quorum forgets the slot, too.
            tenure.is_erased |= self.config.store.is_none();
        }
    }

    fn check_run(&mut self, run: &Run) {
        let (now, token) = (self.now, run.token);
        let slot = self.tenure(token).slot.map(|slot| self.config.slot_name(slot));
        let tenure = self.tenure(token);
        tenure.start_stored_at.get_or_insert(now);
        let truth = tenure.end.map(|end| end.how);
        let is_result_true = match run.result {
            RunResult::Running | RunResult::Lost => {
                tenure.result_stored_at.is_none() || tenure.is_erased || tenure.is_forgotten
            }
            result => {
                tenure.result_stored_at.get_or_insert(now);
                truth == Some(RunEnd { result, reason: run.reason })
            }
        };
        if !is_result_true || slot.is_some_and(|slot| slot != run.slot.as_str()) {
            let is_success = run.result == RunResult::Succeeded;
            let name = if is_success { "no_false_success" } else { "true_record" };
            self.fail(name, format!("token {token} ended with {truth:?}, but has {run:?}"));
        }
    }

    /// A report that arrives after that of a later run does not change the deadline.
    fn check_deadline(&mut self, previous: Option<&Job>, job: &Job) {
        let known = previous.and_then(Job::last_regular_run).map(|run| run.token);
        let new_runs = job.runs().iter().filter(|run| !run.is_backfill && Some(run.token) > known);
        let declared: Vec<_> = new_runs.map(|run| self.tenures[&run.token].deadline).collect();
        let possible = possible_deadlines(self.deadline, &declared);
        self.deadline = job.expect_every();
        if !possible.contains(&self.deadline) {
            let message = format!("the deadline is {:?}, not one of {possible:?}", self.deadline);
            self.fail("job_persists", message);
        }
    }

    /// If nothing more happens, the job must be reported once its deadline has passed.
    fn check_overdue(&mut self, job: &Job) {
        if job.last_regular_run().is_none() {
            return;
        }
        let created_at = *self.created_at.get_or_insert(self.now);
        let Some(deadline) = self.deadline else { return };
        let successes = self.tenures.values().filter(|run| run.has_succeeded() && !run.is_backfill);
        // An extra run only repairs the latest tick, unless it declares a deadline.
        let latest_tick =
            self.tenures.values().rfind(|run| run.slot.is_some() && run.start_stored_at.is_some());
        let mut successes: Vec<_> = successes.collect();
        if let Some(tick) = latest_tick.filter(|it| {
            self.config.has_schedule()
                && it.is_scheduled()
                && it.is_known_at(self.now)
                && it.has_succeeded()
        }) {
            let later = || self.tenures.values().filter(|run| run.elected_at > tick.elected_at);
            let is_extra = |run: &Tenure| {
                run.mode.is_none()
                    && run.deadline == Deadline::Unchanged
                    && tick.is_known_at(run.elected_at)
            };
            if later().filter(|run| run.start_stored_at.is_some()).all(is_extra) {
                successes.retain(|run| run.elected_at <= tick.elected_at);
            }
        }
        let since =
            successes.into_iter().filter_map(|run| Some(run.end?.at)).fold(created_at, u64::max);
        let due_at = since + nanos(deadline) + self.config.max_skew + MS;
        if !job.needs_attention(false, wall_time(due_at)) {
            let message = format!("the job would not be reported at {} ms", due_at / MS);
            self.fail("overdue_reported", message);
        }
    }

    /// A tenure without a report is exempt: it may be an instance that skipped its slot.
    fn check_vacancy(&mut self, token: Token, expects_leader: bool) {
        let Some(&purpose) = self.purposes.get(&token) else { return };
        let tenure = &self.tenures[&token];
        if (tenure.has_reported || tenure.start_stored_at.is_some())
            && expects_leader != (purpose == Purpose::Service)
        {
            let message =
                format!("after {purpose:?} with token {token}, expects_leader is {expects_leader}");
            self.fail("vacancy", message);
        }
    }
}

/// The deadlines that can follow from new runs, which are given in token order. A node may apply
/// several reports at once, so each but the last may have arrived too late to count.
fn possible_deadlines(previous: Option<Duration>, declared: &[Deadline]) -> Vec<Option<Duration>> {
    let value = |deadline: &Deadline| match deadline {
        Deadline::Every(period) => Some(Some(*period)),
        Deadline::Never => Some(None),
        _ => None,
    };
    match declared.last().and_then(value) {
        Some(last) => vec![last],
        None => declared.iter().filter_map(value).chain([previous]).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: reports that appeared together were assumed to have arrived in token order.
    #[test]
    fn only_an_overtaken_report_may_leave_the_deadline_unchanged() {
        use Deadline::{Never, Unchanged};
        let old = Some(Duration::from_secs(72));
        assert_eq!(possible_deadlines(old, &[Never, Unchanged]), [None, old]);
        assert_eq!(possible_deadlines(old, &[Unchanged, Never]), [None]);
        assert_eq!(possible_deadlines(old, &[Never]), [None]);
        assert_eq!(possible_deadlines(old, &[Unchanged]), [old]);
    }
}

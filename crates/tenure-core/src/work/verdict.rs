//! Derives a job's state, and whether it raises an alarm.
//!
//! A [`JobState`] is not stored: [`Job::state`] derives it from the record and the time.
//!
//! ```text
//! Scheduled ──a run starts──> Running ──it succeeds──> Succeeded
//!                              │   │
//!     it fails, and a retry is │   │ it fails, and no retry is promised
//!                     promised v   v
//!                       Retrying   Failed ──a person acknowledges──> Acknowledged
//!                              │   ^   │
//!                              └───┘   └──a later run succeeds──> Succeeded
//!            now > retry_at + RETRY_GRACE
//!
//! Succeeded, Retrying, Acknowledged ──a run starts───────────────> Running
//! any but Failed and Removed ─────────now > overdue_at───────────> Overdue
//! Overdue ────────────────────────────a run ends─────────────────> as from Running
//! Overdue ────────────────────────────a person acknowledges──────> Acknowledged
//! any ────────────────────────────────its crontab drops it───────> Removed
//! Removed ────────────────────────────it runs, or is restored────> whatever its runs imply
//! ```
//!
//! Only `Failed` and `Overdue` raise an alarm, which lasts through the next run. A run that times out
//! or is lost has failed too. [`Job::overdue_at`] gives the deadline.
//!
//! **Invariant:** nothing here predicts a retry. The job machine decides that, and records it.

use core::time::Duration;

use super::{Job, JobHealth, JobUpdate, Run, RunResult};
use crate::{Token, WallTime};

/// How late a retry may start. That covers a deploy, and the lease of a host that has died.
const RETRY_GRACE: Duration = Duration::from_secs(60);

/// The verdict on a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobState {
    /// A run has failed for good, or its retry has not come, and none has succeeded since.
    Failed,
    /// See [`JobHealth::Overdue`].
    Overdue,
    /// A run is in progress.
    Running,
    /// The last run has failed, and its retry is not late.
    Retrying,
    /// A person has ended the alarm, and the job has not run since.
    Acknowledged,
    /// The job's crontab no longer has it.
    Removed,
    /// The last run succeeded, or an earlier attempt at its slot did.
    Succeeded,
    /// A crontab has the job, which has not run yet.
    Scheduled,
}

impl JobState {
    /// One lower-case word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Overdue => "overdue",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Acknowledged => "acknowledged",
            Self::Removed => "removed",
            Self::Succeeded => "succeeded",
            Self::Scheduled => "scheduled",
        }
    }
}

impl Job {
    /// The job's state at `now`.
    #[must_use]
    pub fn state(&self, now: WallTime) -> JobState {
        match self.last_regular_run() {
            _ if self.removed_at().is_some() => JobState::Removed,
            _ if self.has_failed_for_good(now) => JobState::Failed,
            _ if self.is_overdue(now) => JobState::Overdue,
            Some(run) if run.result == RunResult::Running => JobState::Running,
            Some(run) if self.is_acknowledged(run.token) => JobState::Acknowledged,
            Some(run) if !self.is_repaired(run.token) => JobState::Retrying,
            None if self.runs().is_empty() => JobState::Scheduled,
            _ => JobState::Succeeded,
        }
    }

    /// [`Job::state`] with fewer cases: a job that is retrying counts as running, and one that was
    /// acknowledged, removed or only scheduled as succeeded.
    #[must_use]
    pub fn health(&self, now: WallTime) -> JobHealth {
        match self.state(now) {
            JobState::Failed => JobHealth::Failed,
            JobState::Overdue => JobHealth::Overdue,
            JobState::Running | JobState::Retrying => JobHealth::Running,
            JobState::Acknowledged
            | JobState::Removed
            | JobState::Succeeded
            | JobState::Scheduled => JobHealth::Succeeded,
        }
    }

    /// When the retry of the last finished run is or was due, if it has not started.
    #[must_use]
    pub fn retry_at(&self) -> Option<WallTime> {
        let run = self.unrepaired_run()?;
        let (_, follow_up) = self.follow_up().filter(|(token, _)| *token == run.token)?;
        // A lost run is retried at once. An external store does not know when it ended, so its start is used.
        Some(follow_up.retry_at?.max(run.ended.unwrap_or(run.started)))
    }

    /// The last finished run, unless it succeeded or was acknowledged.
    pub(crate) fn unrepaired_run(&self) -> Option<&Run> {
        self.last_finished().filter(|run| !self.is_repaired(run.token))
    }

    fn is_repaired(&self, token: Token) -> bool {
        self.is_acknowledged(token)
            || self.last_success().is_some_and(|run| run.token >= token)
            || self.is_needless_retry(token)
    }

    /// Whether this run retried a slot that had already succeeded, because that result was recorded late.
    /// Repeating a successful slot by hand does not match, because that run is attempt 1.
    fn is_needless_retry(&self, token: Token) -> bool {
        let run = self.runs().iter().find(|run| run.token == token);
        run.zip(self.last_success()).is_some_and(|(run, success)| {
            success.has_whole_slot() && run.slot == success.slot && run.attempt > success.attempt
        })
    }

    fn has_failed_for_good(&self, now: WallTime) -> bool {
        let Some(failed) = self.unrepaired_run() else { return false };
        let last_final = self.expectations.as_ref().and_then(|it| it.last_final);
        match self.follow_up().filter(|(token, _)| *token >= failed.token) {
            // The run has no slot, or is from an older version.
            None => self.failed_run().is_some(),
            Some(_) if last_final.is_some_and(|it| !self.is_repaired(it)) => true,
            // The retry is in progress.
            Some((token, _)) if token > failed.token => false,
            Some(_) => self.retry_at().is_none_or(|at| now > at.after(RETRY_GRACE)),
        }
    }

    /// The update that gives a job time for its next run, if it is overdue at the end of a pause. It
    /// acknowledges no failure. A crontab's replicas postpone the deadlines of their own jobs.
    /// A resume goes ahead even if this write fails: the job is then overdue until its next success.
    #[doc(hidden)]
    #[must_use]
    pub fn postponement(&self, now: WallTime) -> Option<JobUpdate> {
        let update =
            JobUpdate::Acknowledge { token: Token::default(), deadline: self.next_due(now) };
        (self.is_overdue(now) && self.crontab().is_none()).then_some(update)
    }

    /// The update that ends the job's present alarm.
    #[doc(hidden)]
    #[must_use]
    pub fn acknowledgement(&self, now: WallTime) -> JobUpdate {
        let token = self.last_finished().map(|run| run.token).unwrap_or_default();
        JobUpdate::Acknowledge { token, deadline: self.next_due(now) }
    }

    /// The deadline if no run before `now` is owed.
    fn next_due(&self, now: WallTime) -> Option<WallTime> {
        let next = self.next_deadline().and_then(|next| self.overdue_at().max(Some(next)));
        self.expect_every().map(|period| match next {
            None => now.after(period),
            Some(next) if next > now => next,
            // Ticks were missed. The record does not have the schedule, so advance by whole periods, which is
            // inexact for a weekday job.
            Some(next) => {
                let periods = now.since(next).as_micros() / period.as_micros().max(1) + 1;
                next.after(period.saturating_mul(periods.try_into().unwrap_or(u32::MAX)))
            }
        })
    }
}

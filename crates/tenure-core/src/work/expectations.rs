//! What is expected of a job next: a retry, a tick, or nothing at all.
//!
//! **Invariant:** each field names the run or deadline that it refers to, and is ignored once that
//! has been replaced. An older version adds runs to a store's record, and keeps these fields unchanged.

use alloc::boxed::Box;
use core::time::Duration;
use serde::{Deserialize, Serialize};

use super::{Deadline, Job, MergeRules, Run, RunReason, RunResult};
use crate::{ElectionName, Token, WallTime};

/// What the job machine has decided follows a run. A run that is lost keeps the one from its start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FollowUp {
    /// When the next attempt is due. Without one, a failure is final.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<WallTime>,
    /// The deadline that leaves time for that attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_deadline: Option<WallTime>,
    /// Attempts are left, but the next tick comes first.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_out_of_time: bool,
    /// The schedule's next tick.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_tick: Option<WallTime>,
    /// The deadline of that tick, which applies once this one has succeeded or was repaired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_deadline: Option<WallTime>,
    /// The crontab that schedules the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crontab: Option<ElectionName>,
}

/// A change to what is expected of a job. It needs no tenure, and decides only for an unnamed entry whether it runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobUpdate {
    /// A person has repaired the job.
    Acknowledge {
        /// The last finished run that the person saw.
        token: Token,
        /// The job is not overdue before this.
        deadline: Option<WallTime>,
    },
    /// The job's crontab no longer has it.
    Remove {
        /// The last run. A later one brings the job back.
        token: Token,
        /// The time of the removal.
        at: WallTime,
    },
    /// A crontab has the job.
    Schedule {
        /// Its name.
        crontab: Option<ElectionName>,
        /// The fingerprint of the job's schedule there.
        schedule: u32,
        /// The job is not overdue before this.
        deadline: Option<WallTime>,
    },
    /// A crontab has a job that has never run. This creates its record, and changes no existing one.
    Declare {
        /// The time of the declaration.
        at: WallTime,
        /// The fingerprint of the job's schedule.
        schedule: u32,
        /// As in [`Job::expect_every`].
        expect_every: Option<Duration>,
        /// The crontab, the first tick and its deadline.
        follow_up: Box<FollowUp>,
    },
    /// A host has called `--on-failure` for a lost run, so no other host needs to.
    Reported {
        /// That run.
        token: Token,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Expectations {
    /// The follow-up of the latest run for a slot, with that run's token. A declared job that has never
    /// run has one with token 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    follow_up: Option<(Token, FollowUp)>,
    /// The latest run whose result is final: the run after it was not its promised retry. Unless it
    /// succeeded, the alarm stays on while later slots are attempted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_final: Option<Token>,
    /// A moved deadline, as `(from, to)`. It applies only while the last success still implies `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deadline: Option<(WallTime, WallTime)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    acknowledged: Option<Token>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reported: Option<Token>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removed: Option<(Token, WallTime)>,
    /// Unlike the other fields, this stays valid when an older version adds a run. During an upgrade, such
    /// a run comes from the same crontab.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    crontab: Option<ElectionName>,
    /// The schedule that a crontab has declared since the latest follow-up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    schedule: Option<u32>,
}

impl Job {
    /// The record that a declaration creates.
    pub(super) fn declared(update: JobUpdate) -> Option<Self> {
        let JobUpdate::Declare { at, schedule, expect_every, mut follow_up } = update else {
            return None;
        };
        let mut job = Self::new(at);
        job.expect_every = expect_every;
        job.set_deadline(follow_up.next_deadline);
        let expectations = job.expectations.get_or_insert_default();
        (expectations.crontab, expectations.schedule) = (follow_up.crontab.take(), Some(schedule));
        expectations.follow_up = Some((Token::default(), *follow_up));
        Some(job)
    }

    /// The follow-up of the latest run for a slot, with that run's token.
    pub(crate) fn follow_up(&self) -> Option<(Token, &FollowUp)> {
        let (token, follow_up) = self.expectations.as_ref()?.follow_up.as_ref()?;
        let is_replaced = self.runs().iter().any(|run| run.token > *token && run.took_slot());
        (!is_replaced).then_some((*token, follow_up))
    }

    /// When the job becomes overdue: [`Job::expect_every`] after the end of the last success or,
    /// if there was none, after the start of the first run. With a schedule, an extra run does not
    /// count. An acknowledgement postpones the time, and a removed job has none.
    #[must_use]
    pub fn overdue_at(&self) -> Option<WallTime> {
        let recorded = self.recorded_deadline()?;
        Some(self.deadline_after_late_success().unwrap_or(recorded))
    }

    /// [`Job::record`] keeps the schedule's deadline after an extra run, unless its success arrives after the
    /// next run has started. Old logs must replay unchanged, so that case is decided here.
    fn deadline_after_late_success(&self) -> Option<WallTime> {
        let success = self.last_success().filter(|run| run.slot.as_str().is_empty())?;
        let (token, follow_up) = self.follow_up()?;
        let (from, to) = self.expectations.as_ref()?.deadline.unzip();
        let is_late = token < success.token && from != self.base_deadline();
        Some(follow_up.next_deadline.filter(|_| is_late)?).max(to)
    }

    fn recorded_deadline(&self) -> Option<WallTime> {
        let base = self.base_deadline().filter(|_| self.removed_at().is_none())?;
        let moved = self.expectations.as_ref().and_then(|it| it.deadline);
        Some(moved.filter(|(from, _)| *from == base).map_or(base, |(_, to)| to))
    }

    /// When the job was removed from its crontab, unless it has run since.
    #[must_use]
    pub fn removed_at(&self) -> Option<WallTime> {
        let (token, at) = self.expectations.as_ref()?.removed?;
        self.last_regular_run().is_none_or(|run| run.token <= token).then_some(at)
    }

    /// The crontab that last scheduled the job: its `--name`, perhaps with a suffix that `job/crontab_id.rs` explains.
    #[must_use]
    pub fn crontab(&self) -> Option<&ElectionName> {
        self.expectations.as_ref()?.crontab.as_ref()
    }

    /// The fingerprint of the schedule that the deadline follows.
    pub(crate) fn schedule(&self) -> Option<u32> {
        let declared = self.expectations.as_ref().and_then(|it| it.schedule);
        declared.or_else(|| self.runs().iter().rev().find_map(|run| run.schedule))
    }

    /// Whether a crontab has declared or restored the job since its latest scheduled run.
    pub(crate) fn is_newly_declared(&self) -> bool {
        self.expectations.as_ref().is_some_and(|it| it.schedule.is_some())
    }

    pub(super) fn is_acknowledged(&self, token: Token) -> bool {
        self.expectations.as_ref().is_some_and(|it| it.acknowledged >= Some(token))
    }

    /// Whether somebody knows that this run was lost: through a hook, or by acknowledging it.
    pub(crate) fn is_reported(&self, token: Token) -> bool {
        self.is_acknowledged(token) || self.last_reported() == Some(token)
    }

    pub(crate) fn last_reported(&self) -> Option<Token> {
        self.expectations.as_ref()?.reported
    }

    /// Whether something other than a crontab started the last run.
    pub(crate) fn was_run_elsewhere(&self) -> bool {
        self.last_regular_run().is_some_and(|run| match self.follow_up() {
            Some((token, _)) if token == run.token => self.crontab().is_none(),
            // An extra run, or one of an older version.
            _ => run.schedule.is_none(),
        })
    }

    pub(super) fn update(&mut self, update: JobUpdate) {
        let expectations = self.expectations.get_or_insert_default();
        match update {
            JobUpdate::Acknowledge { token, deadline } => {
                expectations.acknowledged = expectations.acknowledged.max(Some(token));
                self.postpone(deadline);
            }
            JobUpdate::Declare { .. } => {}
            JobUpdate::Reported { token } => {
                expectations.reported = expectations.reported.max(Some(token));
            }
            JobUpdate::Remove { token, at } => {
                expectations.removed = expectations.removed.max(Some((token, at)));
            }
            JobUpdate::Schedule { crontab, schedule, deadline } => {
                expectations.removed = None;
                (expectations.crontab, expectations.schedule) = (crontab, Some(schedule));
                self.postpone(deadline);
            }
        }
    }

    /// Records a run. Only the latest follow-up is kept, apart from its run.
    pub(super) fn record(&mut self, mut run: Run, deadline: Deadline, rules: MergeRules) {
        let (follow_up, previous_deadline) = (run.follow_up.take(), self.recorded_deadline());
        let (token, has_succeeded) = (run.token, run.result == RunResult::Succeeded);
        let is_extra = run.slot.as_str().is_empty() && deadline == Deadline::Unchanged;
        // A scheduler keeps trying to start a slot, and each try finds the same fault.
        let is_acknowledged = run.reason == Some(RunReason::StartFailed)
            && self
                .last_finished()
                .is_some_and(|last| last.slot == run.slot && self.is_acknowledged(last.token));
        let last_final = self.final_before(&run, rules);
        let is_only_declared = self.runs().is_empty() && self.expectations.is_some();
        if !self.merge_run(run, deadline)
            || self.last_regular_run().map(|it| it.token) != Some(token)
        {
            return;
        }
        // This is now the latest regular run, so its follow-up replaces the stored one. A run without a
        // follow-up clears that, unless it is an *extra* run: one that has no slot and sets no deadline.
        if let Some(mut follow_up) = follow_up {
            self.postpone(follow_up.retry_deadline);
            let expectations = self.expectations.get_or_insert_default();
            (expectations.crontab, expectations.schedule) = (follow_up.crontab.take(), None);
            expectations.acknowledged =
                expectations.acknowledged.max(is_acknowledged.then_some(token));
            expectations.last_final = expectations.last_final.max(last_final);
            expectations.follow_up = Some((token, *follow_up));
        } else if !is_extra {
            self.expectations.iter_mut().for_each(|it| it.follow_up = None);
        } else if is_only_declared {
            self.set_deadline(previous_deadline);
        } else if has_succeeded && let Some(next) = self.next_deadline() {
            // This repairs the latest tick that has run. The one after it is still due.
            self.set_deadline(previous_deadline.max(Some(next)));
        }
    }

    /// The token of the latest run, if `next` makes its result final: `next` is a new run, and not its retry.
    fn final_before(&self, next: &Run, rules: MergeRules) -> Option<Token> {
        let last = self.last_regular_run().filter(|last| last.token < next.token)?;
        // An older version has not said whether it retries.
        let was_promised =
            self.follow_up().is_none_or(|(token, it)| token == last.token && it.retry_at.is_some());
        // The first attempt at a slot may have left no record. Hosts format a slot in their own zones.
        let time = |run: &Run| run.slot.as_str().parse::<jiff::Timestamp>().ok();
        let is_same_time = time(next).is_some_and(|at| time(last) == Some(at));
        let is_later_attempt = next.attempt > 1 && (is_same_time || rules != MergeRules::Current);
        let is_retry = was_promised && (is_later_attempt || next.slot == last.slot);
        (!is_retry).then_some(last.token)
    }

    pub(super) fn next_deadline(&self) -> Option<WallTime> {
        self.follow_up()?.1.next_deadline
    }

    fn postpone(&mut self, deadline: Option<WallTime>) {
        if deadline > self.recorded_deadline() {
            self.set_deadline(deadline);
        }
    }

    fn set_deadline(&mut self, deadline: Option<WallTime>) {
        self.expectations.get_or_insert_default().deadline = self.base_deadline().zip(deadline);
    }
}

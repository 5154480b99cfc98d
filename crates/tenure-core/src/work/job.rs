//! The runs of a job.

use alloc::{boxed::Box, string::String, vec::Vec};
use core::{fmt, time::Duration};
use serde::{Deserialize, Deserializer, Serialize, de::IgnoredAny};

use super::{
    ExitStatus, FailedRuns, MergeRules,
    expectations::{Expectations, FollowUp},
    gaps::{Gap, Gaps},
};
use crate::{Token, Value, WallTime};

/// How far a host's clock may be ahead of a reader's before its runs count as in the future.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(60);

/// The result of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunResult {
    /// The run has not ended.
    Running,
    /// The work is done.
    Succeeded,
    /// The work failed. There is no status if it was not a process, or could not be started.
    Failed(Option<ExitStatus>),
    /// The run was stopped at its time limit.
    TimedOut,
    /// The tenure ended before the work did, or before the result was recorded.
    Lost,
}

impl RunResult {
    /// The result as one lower-case identifier.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed(_) => "failed",
            Self::TimedOut => "timed_out",
            Self::Lost => "lost",
        }
    }

    /// A result is only replaced by a more certain one. `Lost` is only inferred from the end of the
    /// tenure, and the run's own report may still arrive.
    fn certainty(self) -> u8 {
        match self {
            Self::Running => 0,
            Self::Lost => 1,
            Self::Succeeded | Self::Failed(_) | Self::TimedOut => 2,
        }
    }
}

impl fmt::Display for RunResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(Some(status)) => write!(f, "failed with {status}"),
            Self::TimedOut => f.write_str("timed out"),
            other => f.write_str(other.as_str()),
        }
    }
}

/// What a run's [`RunResult`] alone does not say.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RunReason {
    /// The run was told to stop.
    Interrupted,
    /// The work never started, and the slot was left free.
    StartFailed,
    /// Processes that the work left behind were killed. The run may still have succeeded.
    LeftoversKilled,
    /// The work took place, but its framework does not tell whether it succeeded.
    OutcomeUnknown,
}

impl fmt::Display for RunReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Interrupted => "interrupted",
            Self::StartFailed => "start failed",
            Self::LeftoversKilled => "leftovers killed",
            Self::OutcomeUnknown => "outcome unknown",
        })
    }
}

/// Skips a reason from a later version, which must not make the record unreadable.
fn known_reason<'de, D: Deserializer<'de>>(input: D) -> Result<Option<RunReason>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        Known(RunReason),
        Unknown(IgnoredAny),
    }
    Ok(if let Stored::Known(reason) = Stored::deserialize(input)? { Some(reason) } else { None })
}

/// How a run changes the time within which its job must succeed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Deadline {
    /// The job keeps its deadline, if it has one.
    #[default]
    Unchanged,
    /// The job is overdue after this long without a success.
    Every(Duration),
    /// The job is never overdue.
    Never,
}

impl Deadline {
    /// The deadline after a run of this `duration`, if the next tick comes `interval` after its
    /// start. The next run may be late, and take twice as long.
    #[must_use]
    pub fn for_next_tick(interval: Duration, duration: Duration) -> Self {
        Self::Every(interval + Self::slack(interval, duration).saturating_sub(duration))
    }

    /// The time from a tick to its deadline: twice the run's duration, plus half the interval for a late
    /// start (at least a minute, and at most two hours).
    pub(crate) fn slack(interval: Duration, duration: Duration) -> Duration {
        2 * duration + (interval / 2).clamp(Duration::from_secs(60), Duration::from_secs(2 * 3600))
    }

    /// The new value of [`Job::expect_every`], given the recorded one.
    #[must_use]
    pub fn resolve(self, recorded: Option<Duration>) -> Option<Duration> {
        match self {
            Self::Unchanged => recorded,
            Self::Every(period) => Some(period),
            Self::Never => None,
        }
    }
}

/// One run of a job. A tenure has at most one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Run {
    /// The slot that the run is for; empty if the job has no slots.
    pub slot: Value,
    /// The attempt at this slot, from 1.
    pub attempt: u16,
    /// Where the run took place.
    pub host: Value,
    /// The token of the run's tenure.
    pub token: Token,
    /// The start, by the clock of `host`.
    pub started: WallTime,
    /// The end. `None` while the run is in progress, and for a lost run whose end was not observed.
    pub ended: Option<WallTime>,
    /// The result.
    pub result: RunResult,
    /// More about the result. `None` also for a reason that this version does not know.
    #[serde(default, deserialize_with = "known_reason", skip_serializing_if = "Option::is_none")]
    pub reason: Option<RunReason>,
    /// Whether this is a rerun of a slot older than the newest. It does not affect the job's
    /// health, last success or deadline.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_backfill: bool,
    /// A fingerprint of the job's schedule and time zone, if it has a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<u32>,
    /// What follows this run. It is set only while the run is being reported: the job's record takes it
    /// out, and stores only the follow-up of the latest run.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follow_up: Option<Box<FollowUp>>,
}

impl Run {
    /// Maximum length of the slot and of the host, in bytes.
    pub const MAX_TEXT_LEN: usize = 64;

    /// A run that has just started. The slot and the host are cut to [`Run::MAX_TEXT_LEN`].
    #[must_use]
    pub fn start(slot: &str, attempt: u16, host: &str, token: Token, started_at: WallTime) -> Self {
        Self {
            slot: truncate_text(slot),
            attempt,
            host: truncate_text(host),
            token,
            started: started_at,
            ended: None,
            result: RunResult::Running,
            reason: None,
            is_backfill: false,
            schedule: None,
            follow_up: None,
        }
    }

    /// This run with its result.
    #[must_use]
    pub fn finish(self, result: RunResult, ended_at: WallTime) -> Self {
        Self { result, ended: Some(ended_at.max(self.started)), ..self }
    }

    /// Whether this is a run of the named slot.
    #[must_use]
    pub fn is_for(&self, slot: &str) -> bool {
        self.slot == truncate_text(slot)
    }

    /// Whether the run claimed the job's slot, and so counts as an attempt at it.
    #[must_use]
    pub fn took_slot(&self) -> bool {
        !self.slot.as_str().is_empty()
            && !self.is_backfill
            && self.reason != Some(RunReason::StartFailed)
    }

    /// How long the run took, or has taken until `now`. None if its end is unknown.
    #[must_use]
    pub fn duration(&self, now: WallTime) -> Option<Duration> {
        let end = self.ended.or((self.result == RunResult::Running).then_some(now));
        end.map(|end| end.since(self.started))
    }

    /// Whether the run has a slot whose name was certainly not cut. A name is cut at a character boundary, so
    /// one that ends within a character of the limit may have been.
    pub(crate) fn has_whole_slot(&self) -> bool {
        (1..=Self::MAX_TEXT_LEN - size_of::<char>()).contains(&self.slot.as_str().len())
    }

    pub(super) fn is_within_bounds(&self) -> bool {
        [&self.slot, &self.host].iter().all(|text| text.as_str().len() <= Self::MAX_TEXT_LEN)
    }
}

pub(super) fn truncate_text(text: &str) -> Value {
    let mut truncated = String::new();
    for character in text.chars().filter(|character| !character.is_control()) {
        if truncated.len() + character.len_utf8() > Run::MAX_TEXT_LEN {
            break;
        }
        truncated.push(character);
    }
    Value::new(truncated).unwrap_or_default()
}

/// Whether a job needs attention. Problems sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobHealth {
    /// The last finished run failed, timed out or was lost, and is not being retried.
    Failed,
    /// There was no success for longer than expected. A run that hangs is overdue, too, and so is
    /// a job with a [run in the future](Job::future_run).
    Overdue,
    /// A run is in progress.
    Running,
    /// The last run succeeded.
    Succeeded,
}

impl JobHealth {
    /// Whether the job needs an operator's attention.
    #[must_use]
    pub fn is_problem(self) -> bool {
        matches!(self, Self::Failed | Self::Overdue)
    }
}

/// The latest runs of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// In the order of their tokens. Always reallocated at its exact size: growing and shrinking it
    /// in place fragments the heap, which cost 1.2 GB for 100 000 jobs.
    runs: Vec<Run>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_success: Option<Run>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) expect_every: Option<Duration>,
    /// The start of the first run that was ever recorded, preferring one that is not a backfill.
    /// Before that, the time of the declaration.
    first_started: WallTime,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    gaps: Option<Box<Gaps>>,
    /// The failures among the runs that were dropped from `runs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    dropped: Option<Box<FailedRuns>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) expectations: Option<Box<Expectations>>,
}

impl Job {
    /// Maximum number of runs that a node keeps per job.
    pub const MAX_RUNS: usize = 32;
    /// Number of runs that are never dropped to make room for other jobs: the one in progress, and
    /// the one before.
    pub const MIN_RUNS: usize = 2;

    pub(super) fn new(first_started: WallTime) -> Self {
        let (runs, gaps, dropped, expectations) = (Vec::new(), None, None, None);
        Self {
            runs,
            last_success: None,
            expect_every: None,
            first_started,
            gaps,
            dropped,
            expectations,
        }
    }

    /// The runs, oldest first.
    #[must_use]
    pub fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// The latest ticks that were missed, oldest first.
    #[must_use]
    pub fn gaps(&self) -> &[Gap] {
        self.gaps.as_ref().map_or(&[], |gaps| &gaps.latest)
    }

    /// How many ticks were ever missed.
    #[must_use]
    pub fn missed_ticks(&self) -> u64 {
        self.gaps.as_ref().map_or(0, |gaps| gaps.total)
    }

    /// All failed runs, including those that are no longer among [`Job::runs`].
    #[must_use]
    pub fn failed_runs(&self) -> FailedRuns {
        self.runs.iter().fold(self.dropped_failures(), FailedRuns::with)
    }

    fn dropped_failures(&self) -> FailedRuns {
        self.dropped.as_deref().copied().unwrap_or_default()
    }

    pub(super) fn record_gap(&mut self, gap: Gap) {
        self.gaps.get_or_insert_default().record(gap);
    }

    /// Whether the job's first run is still in the record.
    pub(crate) fn has_first_run(&self) -> bool {
        self.runs.iter().any(|run| run.started == self.first_started)
    }

    /// The latest run, which may be in progress or a backfill.
    #[must_use]
    pub fn last_run(&self) -> Option<&Run> {
        self.runs.last()
    }

    /// The latest run that is not a backfill.
    #[must_use]
    pub fn last_regular_run(&self) -> Option<&Run> {
        self.runs.iter().rfind(|run| !run.is_backfill)
    }

    /// The latest run that has a result and is not a backfill.
    #[must_use]
    pub fn last_finished(&self) -> Option<&Run> {
        self.runs.iter().rfind(|run| run.result != RunResult::Running && !run.is_backfill)
    }

    /// The latest run that succeeded and is not a backfill, however long ago.
    #[must_use]
    pub fn last_success(&self) -> Option<&Run> {
        self.last_success.as_ref()
    }

    /// How long the last success took.
    pub(crate) fn usual_duration(&self) -> Duration {
        self.last_success().and_then(|run| run.duration(run.started)).unwrap_or_default()
    }

    /// The expected time between successes, as it was last declared.
    #[must_use]
    pub fn expect_every(&self) -> Option<Duration> {
        self.expect_every
    }

    /// The deadline that follows from the last success alone.
    pub(super) fn base_deadline(&self) -> Option<WallTime> {
        let counted_from = self.last_success.as_ref().and_then(|run| run.ended);
        let counted_from = counted_from.unwrap_or(self.first_started);
        Some(counted_from.after(self.expect_every?))
    }

    /// The latest run or success, if it is dated over a minute after `now`. Some clock is or was
    /// wrong, so the run's slot may block all others, and [`Job::overdue_at`] is meaningless.
    #[must_use]
    pub fn future_run(&self, now: WallTime) -> Option<&Run> {
        let mut runs = self.last_regular_run().into_iter().chain(self.last_success());
        runs.find(|run| run.ended.unwrap_or(run.started).since(now) > MAX_CLOCK_SKEW)
    }

    /// [`Job::overdue_at`], or a time that has passed if there is a [`Job::future_run`].
    #[must_use]
    pub fn effective_overdue_at(&self, now: WallTime) -> Option<WallTime> {
        let future_run = self.future_run(now).filter(|_| self.removed_at().is_none());
        future_run.map(|_| now.before(MAX_CLOCK_SKEW)).or(self.overdue_at())
    }

    /// Whether [`Job::effective_overdue_at`] has passed.
    #[must_use]
    pub fn is_overdue(&self, now: WallTime) -> bool {
        self.effective_overdue_at(now).is_some_and(|at| now > at)
    }

    /// The last finished run, if it did not succeed. It still counts during the next run, or a job
    /// whose runs fail back to back would look healthy. Only a retry of its slot suspends it, and
    /// not after a timeout: a job that hangs spends nearly all its time in such retries.
    /// This looks only at the runs; [`Job::state`] says whether the failure needs attention.
    #[must_use]
    pub fn failed_run(&self) -> Option<&Run> {
        let last = self.last_regular_run()?;
        let is_retrying = last.result == RunResult::Running && last.attempt > 1;
        self.last_finished().filter(|run| match run.result {
            RunResult::Running | RunResult::Succeeded => false,
            RunResult::Failed(_) | RunResult::Lost => !is_retrying,
            RunResult::TimedOut => true,
        })
    }

    /// Whether monitoring must report the job. A pause excuses a missing run, but not a failed one.
    #[must_use]
    pub fn needs_attention(&self, is_paused: bool, now: WallTime) -> bool {
        let health = self.health(now);
        health.is_problem() && !(is_paused && health == JobHealth::Overdue)
    }

    /// Whether a truncated list must prefer this job: it is overdue, or its last result is a
    /// failure, even one that is being retried.
    #[must_use]
    pub fn may_alert(&self, now: WallTime) -> bool {
        self.is_overdue(now) || (self.unrepaired_run().is_some() && self.removed_at().is_none())
    }

    /// Records that the tenure with this token has ended. If its run has no result, the run is
    /// marked lost.
    pub fn end_tenure(&mut self, token: Token, ended_at: Option<WallTime>) {
        let run = self.runs.iter_mut().rfind(|run| run.token == token);
        if let Some(run) = run.filter(|run| run.result == RunResult::Running) {
            run.result = RunResult::Lost;
            run.ended = ended_at.map(|ended_at| ended_at.max(run.started));
        }
    }

    /// Adds a run, or updates its result. Returns false if the recorded result is at least as certain.
    pub(super) fn merge_run(&mut self, mut run: Run, deadline: Deadline) -> bool {
        // Share the host's text between runs, to save memory.
        if let Some(earlier) = self.runs.iter().find(|earlier| earlier.host == run.host) {
            run.host = earlier.host.clone();
        }
        let last_token = self.last_regular_run().map(|last| last.token);
        if !run.is_backfill && last_token <= Some(run.token) {
            self.expect_every = deadline.resolve(self.expect_every);
            if last_token.is_none() {
                self.first_started = run.started;
            }
        }
        let position = self.runs.binary_search_by_key(&run.token, |known| known.token);
        if position.is_ok_and(|index| self.runs[index].result.certainty() >= run.result.certainty())
        {
            return false;
        }
        if run.result == RunResult::Succeeded
            && !run.is_backfill
            && self.last_success.as_ref().is_none_or(|last| last.token < run.token)
        {
            self.last_success = Some(run.clone());
        }
        match position {
            Ok(index) => self.runs[index] = run,
            // A repeated report of a dropped run must not count again.
            Err(_) if self.dropped_failures().last.is_some_and(|(last, _)| run.token <= last) => {}
            Err(index) => self.runs = [&self.runs[..index], &[run], &self.runs[index..]].concat(),
        }
        // Tenures do not overlap, so only the latest run can be in progress.
        let earlier = self.runs.iter_mut().rev().skip(1);
        for run in earlier.filter(|run| run.result == RunResult::Running) {
            run.result = RunResult::Lost;
        }
        true
    }

    /// Drops the oldest runs until `count` are left, or only those that `rules` protect.
    pub(crate) fn trim(&mut self, count: usize, rules: MergeRules) {
        if self.runs.len() <= count {
            return;
        }
        let is_attempt = |run: &&Run| run.result != RunResult::Running && run.took_slot();
        let last_attempt = self.runs.iter().rfind(is_attempt);
        let protected = [self.last_run(), self.last_finished(), last_attempt];
        let protected = if rules == MergeRules::Version4 { &[][..] } else { &protected };
        let (runs, dropped) = self.latest_runs(count, protected);
        self.runs = runs;
        if matches!(rules, MergeRules::Version7 | MergeRules::Current) {
            self.dropped = dropped;
        }
    }

    /// The protected runs and as many of the latest others as make `count`, and the failures among
    /// the rest.
    fn latest_runs(
        &self,
        count: usize,
        protected: &[Option<&Run>],
    ) -> (Vec<Run>, Option<Box<FailedRuns>>) {
        let mut excess = self.runs.len().saturating_sub(count);
        let mut kept = Vec::with_capacity(self.runs.len() - excess);
        let mut dropped = self.dropped_failures();
        for run in &self.runs {
            if excess == 0 || protected.iter().flatten().any(|other| other.token == run.token) {
                kept.push(run.clone());
            } else {
                excess -= 1;
                dropped = dropped.with(run);
            }
        }
        (kept, (dropped.count > 0).then(|| Box::new(dropped)))
    }

    pub(super) fn summary(&self) -> Self {
        // Only the last run can be in progress, so one of these is the last regular run.
        let protected = [self.last_run(), self.last_finished()];
        let (runs, dropped) = self.latest_runs(Self::MIN_RUNS, &protected);
        let (last_success, gaps) = (self.last_success.clone(), self.gaps.clone());
        Self { runs, last_success, gaps, dropped, expectations: self.expectations.clone(), ..*self }
    }
}

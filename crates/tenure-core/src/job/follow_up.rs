//! Decides what follows a run: a retry, or the next tick.
//!
//! **Invariant:** only [`RetryPolicy::retry_at`] decides whether a failure is final. If a retry that
//! it has promised does not start, the run of the next slot reports that failure.

use alloc::vec::Vec;
use core::time::Duration;

use super::{JobSpec, LostRun, Mode, Schedule, SlotRequest, Start, crontab_id, slot::Tick};
use crate::{
    ElectionName, WallTime,
    work::{Deadline, FollowUp, Job, Run, RunReason, RunResult},
};

/// Whether one run is retried if it does not succeed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetryPolicy {
    backoff: Option<Duration>,
    /// No attempt starts after the next tick.
    next_tick: Option<WallTime>,
}

impl RetryPolicy {
    pub(super) fn new(spec: &JobSpec, start: &Start) -> Self {
        let tick = spec.slot.as_ref().and_then(SlotRequest::as_tick);
        Self {
            backoff: start.has_attempts_left.then(|| spec.backoff_after(start.attempt)),
            next_tick: tick.map(|tick| tick.schedule.next(tick.at)),
        }
    }

    /// The delay after a failure. `None` for the last attempt.
    #[must_use]
    pub fn backoff(self) -> Option<Duration> {
        self.backoff
    }

    /// When the next attempt is due. `None` after a success or a final failure.
    #[must_use]
    pub fn retry_at(self, result: RunResult, ended: WallTime) -> Option<WallTime> {
        let backoff = self.backoff?;
        match result {
            RunResult::Succeeded => None,
            // A lost run cannot record a backoff, so its start already promises an immediate retry.
            RunResult::Running | RunResult::Lost => Some(ended),
            RunResult::Failed(_) | RunResult::TimedOut => {
                Some(ended.after(backoff)).filter(|at| self.next_tick.is_none_or(|next| *at < next))
            }
        }
    }
}

impl JobSpec {
    pub(super) fn backoff_after(&self, attempt: u16) -> Duration {
        let (min, max) = self.backoff;
        min.saturating_mul(2u32.saturating_pow(u32::from(attempt.saturating_sub(1)))).min(max)
    }
}

/// What a new run needs to know about the job's earlier runs.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    /// A failure in an earlier slot whose retry never started, for example because of a pause. This host
    /// calls `--on-failure` for it.
    pub(super) abandoned: Option<Run>,
    /// See [`LostRun::inherited`].
    pub(super) unreported: Vec<LostRun>,
    pub(super) is_retry: bool,
    crontab: Option<ElectionName>,
    /// How long the last success took. A failed run is often shorter.
    usual_duration: Duration,
}

impl History {
    /// `has_attempts` says whether the record has a run of the newest slot.
    pub(super) fn new(job: &Job, is_retry: bool, has_attempts: bool) -> Self {
        Self {
            abandoned: job
                .unrepaired_run()
                .filter(|_| job.retry_at().is_some() && !(is_retry && has_attempts))
                .cloned(),
            unreported: LostRun::inherited(job),
            is_retry,
            crontab: job.crontab().cloned(),
            usual_duration: job.usual_duration(),
        }
    }

    /// The crontab that a tick records. After the store has lost its data, a replica may not know yet that
    /// another version has taken over. So only a declaration puts an unnamed job in force, and never a tick.
    fn crontab_after(&self, tick: &Tick) -> Option<ElectionName> {
        let app = tick.crontab.as_ref()?;
        if tick.ends_at_removal && self.crontab.as_ref().is_none_or(crontab_id::is_provisional) {
            return crontab_id::provisional(app);
        }
        Some(app.clone())
    }

    /// The follow-up of a run that starts or ends at `now`.
    pub(super) fn follow_up(
        &self,
        spec: &JobSpec,
        policy: RetryPolicy,
        run: &Run,
        now: WallTime,
    ) -> Option<FollowUp> {
        let tick = spec.slot.as_ref().filter(|_| !run.is_backfill)?.as_tick();
        let mut follow_up = FollowUp { crontab: self.crontab.clone(), ..FollowUp::default() };
        let has_succeeded = run.result == RunResult::Succeeded;
        if !has_succeeded && run.reason != Some(RunReason::StartFailed) {
            follow_up.retry_at = policy.retry_at(run.result, now);
            follow_up.is_out_of_time = follow_up.retry_at.is_none() && policy.backoff.is_some();
        }
        if spec.mode == Mode::Scheduled {
            follow_up.crontab = tick.and_then(|tick| self.crontab_after(tick));
        }
        let next = tick.map(|tick| tick.schedule.next(run.started.max(tick.at)));
        let Some(next) = next.filter(|next| *next != Schedule::NEVER) else {
            return Some(follow_up);
        };
        follow_up.next_tick = Some(next);
        if spec.deadline == Deadline::Unchanged {
            let min_duration = if has_succeeded { Duration::ZERO } else { self.usual_duration };
            let slack =
                Deadline::slack(next.since(run.started), now.since(run.started).max(min_duration));
            follow_up.next_deadline = Some(next.after(slack));
            follow_up.retry_deadline = run.ended.and(follow_up.retry_at).map(|at| at.after(slack));
        } else {
            follow_up.next_deadline = spec.deadline.resolve(None).map(|period| now.after(period));
        }
        Some(follow_up)
    }
}

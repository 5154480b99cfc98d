//! Keeps what monitoring expects of a job in line with its crontab.
//!
//! The version of a crontab that is [in force](super::rollout) marks the jobs that it lacks as removed. A later
//! run undoes that, and so does a version that has the job again.
//!
//! **Invariant:** only a living replica removes a job. If all are down, their jobs become overdue.

use alloc::boxed::Box;
use core::time::Duration;

use super::{CronJob, JobView};
use crate::{
    ElectionName, WallTime,
    job::{Schedule, crontab_id::is_provisional},
    work::{Deadline, FollowUp, Job, JobUpdate},
};

/// If no replica has started a tick this long after it was due, no replica has the job any more.
const MAX_START_DELAY: Duration = Duration::from_secs(5);
/// The same, for a job with a tight deadline.
const MIN_START_DELAY: Duration = Duration::from_secs(1);
/// How long before its deadline a job is removed at the latest.
const DEADLINE_MARGIN: Duration = Duration::from_secs(10);
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl CronJob {
    /// The update for a job without a record. `deadline` is the entry's `--expect-every`.
    #[must_use]
    pub fn declaration(
        &self,
        crontab: Option<&ElectionName>,
        deadline: Deadline,
        now: WallTime,
    ) -> Option<JobUpdate> {
        let next = Some(self.schedule.next(now)).filter(|next| *next != Schedule::NEVER)?;
        let interval = next.since(self.schedule.latest(now));
        let slack = Deadline::slack(interval, Duration::ZERO);
        let follow_up = Box::new(FollowUp {
            next_tick: Some(next),
            next_deadline: deadline.resolve(Some(slack)).map(|delay| next.after(delay)),
            crontab: crontab.cloned(),
            ..FollowUp::default()
        });
        let expect_every = deadline.resolve(Some(interval + slack));
        Some(JobUpdate::Declare {
            at: now,
            schedule: self.schedule.fingerprint,
            expect_every,
            follow_up,
        })
    }

    /// The deadline if no run is owed before the next tick.
    pub(super) fn next_deadline(&self, job: &Job, now: WallTime) -> Option<WallTime> {
        let next = self.schedule.next(now);
        let slack = Deadline::slack(next.since(self.schedule.latest(now)), job.usual_duration());
        (next != Schedule::NEVER).then(|| next.after(slack))
    }
}

impl Job {
    /// The update that marks the job as removed.
    pub(super) fn removal(&self, now: WallTime) -> JobUpdate {
        let token = self.last_run().map(|run| run.token).unwrap_or_default();
        JobUpdate::Remove { token, at: now }
    }
}

impl JobView {
    /// The update for a job that this replica has. `is_loading` means that it has just read the file.
    #[must_use]
    pub fn reconcile(
        &self,
        entry: &CronJob,
        crontab: Option<&ElectionName>,
        is_loading: bool,
        now: WallTime,
    ) -> Option<JobUpdate> {
        let job = self.job.as_ref().filter(|_| self.holder.is_none())?;
        if !is_loading && job.removed_at().is_some() {
            return None;
        }
        let (schedule, deadline) = (entry.schedule.fingerprint, entry.next_deadline(job, now));
        // No run is owed before the next tick if the job comes back after a removal, has a new schedule and
        // is not overdue yet, or is paused. Its deadline is then postponed.
        let is_excused = job.removed_at().is_some()
            || (job.schedule().is_some_and(|known| known != schedule) && !job.is_overdue(now))
            || (self.is_paused && job.overdue_at().is_some_and(|at| Some(at) < deadline));
        // If something else ran the job last, this crontab claims it only by running its next tick.
        let keeps_id = job.was_run_elsewhere() || crontab.is_some_and(|app| job.is_in_force(app));
        let crontab = if keeps_id { job.crontab() } else { crontab };
        // During a deploy, two crontabs may have the job. So that they do not keep taking it from
        // each other, a replica takes it from another crontab only when it loads its file.
        let is_adopted =
            job.crontab() != crontab && (is_loading || job.crontab().is_none_or(is_provisional));
        let (crontab, deadline) = (crontab.cloned(), deadline.filter(|_| is_excused));
        (is_excused || is_adopted).then_some(JobUpdate::Schedule { crontab, schedule, deadline })
    }

    /// The update for a job that this replica's crontab no longer has, and when to read it again.
    /// `None` if it was forgotten.
    ///
    /// A takeover removes the job at once. But a replica of another version may run it again, which undoes
    /// the removal, and then exit, which would leave the job to become overdue. So the caller keeps
    /// checking, and the job is removed again once a tick passes that no replica has started.
    #[must_use]
    pub fn reconcile_missing(
        &self,
        is_loading: bool,
        now: WallTime,
    ) -> Option<(Option<JobUpdate>, Duration)> {
        let job = self.job.as_ref()?;
        let next_tick = job.follow_up().and_then(|(_, follow_up)| follow_up.next_tick);
        let unused_at = next_tick.map(|at| at.after(MAX_START_DELAY));
        // A job that has failed may be overdue long before its next tick.
        let alarm_at = job.overdue_at().filter(|at| Some(*at) > next_tick);
        let limits = unused_at.into_iter().chain(alarm_at.map(|at| at.before(DEADLINE_MARGIN)));
        // Wait for the earlier of these limits, but at least until just after the next tick. If a replica
        // runs that tick, it still has the job.
        let remaining = limits
            .min()
            .max(next_tick.map(|at| at.after(MIN_START_DELAY)))
            .unwrap_or(now)
            .since(now);
        // The longer ago the removal, the less likely it is that another replica undoes it.
        let backoff = job.removed_at().map(|at| now.since(at) / 4).unwrap_or_default();
        let is_unused = is_loading || (remaining.is_zero() && self.holder.is_none());
        let update = (is_unused && job.removed_at().is_none()).then(|| job.removal(now));
        Some((update, remaining.max(backoff).max(MIN_CHECK_INTERVAL)))
    }
}

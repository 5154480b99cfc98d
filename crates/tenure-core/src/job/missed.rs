//! Finds the slots that never ran.

use super::{
    Schedule, SlotRequest, calendar,
    record::{RunStatus, SlotRecord},
    slot::{Cadence, Tick},
};
use crate::{
    Token, WallTime,
    work::{Gap, Job, Run},
};

/// The runs whose slot is a time, each with that time, oldest first.
fn timed_runs(job: &Job) -> impl DoubleEndedIterator<Item = (WallTime, &Run)> {
    job.runs().iter().filter_map(|run| Some((calendar::parse(run.slot.as_str())?, run)))
}

impl Tick {
    /// The latest tick with a run, if that run had this schedule.
    pub(super) fn previous(&self, job: Option<&Job>) -> Option<WallTime> {
        let (at, run) = timed_runs(job?).rfind(|(_, run)| !run.is_backfill)?;
        (run.schedule == Some(self.schedule.fingerprint)).then_some(at)
    }

    /// The ticks before `slot` that neither record accounts for. A slot that was taken but has no
    /// run is among them: its host died before the work started.
    pub(super) fn gap_before(
        &self,
        slot: &str,
        last: Option<SlotRecord<'_>>,
        job: Option<&Job>,
    ) -> Option<Gap> {
        let succeeded = last.filter(|last| last.status == RunStatus::Succeeded);
        let succeeded = succeeded.and_then(|last| calendar::parse(last.slot));
        let reported = job?.gaps().last().map(|gap| gap.last);
        let known = succeeded.into_iter().chain(reported).fold(self.previous(job)?, WallTime::max);
        self.schedule.gap(known, calendar::parse(slot)?)
    }
}

impl SlotRequest {
    /// The gap to record when a later period has overtaken this one, unless this one has a run. A period in
    /// which nobody started the job is not missed: a monthly job may use `--once-per 1d`.
    pub(super) fn overtaken(&self, job: &Job) -> Option<Gap> {
        let Cadence::Period { start, length, zone, .. } = &self.cadence else { return None };
        // The absence of a run proves something only if the record goes back to before this period.
        let reaches_back =
            job.has_first_run() || timed_runs(job).any(|(at, run)| at < *start && !run.is_backfill);
        let gap =
            Gap { first: *start, last: *start, until: zone.period_end(*length, *start), count: 1 };
        let has_run = timed_runs(job).any(|(at, _)| (gap.first..gap.until).contains(&at));
        (reaches_back && !has_run).then_some(gap)
    }
}

impl Job {
    /// Whether a crontab had declared this job on this schedule by the time of the tick, and it has not run since.
    pub(super) fn was_declared_by(&self, schedule: &Schedule, tick: WallTime) -> bool {
        let declaration = self.follow_up().filter(|(token, _)| *token == Token::default());
        self.schedule() == Some(schedule.fingerprint)
            && declaration.and_then(|(_, it)| it.next_tick).is_some_and(|first| first <= tick)
    }

    /// The latest tick that a run has taken.
    pub(super) fn latest_tick(&self) -> Option<WallTime> {
        let runs = self.runs().iter().chain(self.last_success()).filter(|run| run.took_slot());
        runs.filter_map(|run| calendar::parse(run.slot.as_str())).max()
    }
}

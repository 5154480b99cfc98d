//! Mutants of the driver around the job machine.

use core::time::Duration;

use tenure_core::{
    ElectionName, Value,
    backend::Slot,
    job::{JobSpec, Mode, Now, RunEnd},
    work::{Deadline, RunReason, RunResult, WorkReport},
};

use super::{Instance, Operation, Purpose, Reply, Simulation, workload::INTERRUPTED};
use crate::{mutant::mutants, world::MS};

mutants! {
    /// A bug injected around the job machine.
    JobMutant:
    /// A result is given up after 2 s, although the lease is valid.
    ResultGivenUp = "result-given-up" by "true_record",
    /// A result is given up once the lease is lost.
    LateResultDropped = "late-result-dropped" by "result_delivered",
    /// Work that was told to stop counts as a success.
    InterruptionSucceeds = "interruption-succeeds" by "no_false_success",
    /// Only the slot record counts as proof of a success.
    RunRecordIgnored = "run-record-ignored" by "success_is_final",
    /// `forget` removes the only proof of a success.
    ForgetDropsSuccess = "forget-drops-success" by "success_is_final",
    /// A backfill overwrites the newest slot.
    BackfillTakesSlot = "backfill-takes-slot" by "slots_independent",
    /// The rerun of a failure takes the current slot.
    RerunTakesNextSlot = "rerun-takes-next-slot" by "slots_independent",
    /// Every run is recorded as the first attempt.
    AttemptsNotCounted = "attempts-not-counted" by "attempts_bounded",
    /// Only the host whose run failed backs off.
    BackoffPerHost = "backoff-per-host" by "attempts_spaced",
    /// A run without a deadline removes the job's.
    RerunErasesDeadline = "rerun-erases-deadline" by "job_persists",
    /// A failed start is not recorded.
    FailedStartUnrecorded = "failed-start-unrecorded" by "true_record",
    /// A failed start does not give its slot back.
    FailedStartKeepsSlot = "failed-start-keeps-slot" by "due_slot_runs",
    /// A name that was a job never counts as a service.
    ServiceUnreported = "service-unreported" by "vacancy",
    /// A backfill counts as the job's last success.
    BackfillResetsDeadline = "backfill-resets-deadline" by "overdue_reported",
    /// Missed ticks are not recorded.
    GapUnrecorded = "gap-unrecorded" by "missed_reported",
    /// A replica that starts always runs the latest tick.
    AlwaysCatchesUp = "always-catches-up" by "no_invented_past",
    /// A tick that has waited starts however late it is.
    TickNeverExpires = "tick-never-expires" by "tick_in_window",
    /// The record does not say that a retry is due.
    RetryUnrecorded = "retry-unrecorded" by "no_false_alarm",
    /// The last attempt promises a retry, too.
    FinalFailureRetrying = "final-failure-retrying" by "failure_reported",
    /// The deadline of a schedule counts from an extra run.
    ExtraRunMovesDeadline = "extra-run-moves-deadline" by "overdue_reported",
    /// No hook runs for a slot whose retry did not come.
    AbandonedUnreported = "abandoned-unreported" by "hook_once",
    /// The hook runs after every attempt.
    HookBeforeRetry = "hook-before-retry" by "hook_once",
    /// Two different crontabs are both in force under one `--name`.
    FilesShareJobs = "files-share-jobs" by "removal_hides_nothing",
    /// A crontab retires a job that a timer has taken over, as in 0.1.8.
    MovedJobRetired = "moved-job-retired" by "removal_hides_nothing",
    /// An acknowledgement covers later failures, too.
    AcknowledgementLasts = "acknowledgement-lasts" by "failure_reported",
    /// The run of a killed host stays in progress.
    KilledRunContinues = "killed-run-continues" by "failure_reported",
    /// No survivor calls the hook for a killed host.
    KilledRunUnreported = "killed-run-unreported" by "hook_once",
    /// A survivor calls the hook without waiting for a late result.
    HookBeforeLateResult = "hook-before-late-result" by "hook_once",
    /// A scheduler believes a store that has lost a run, as in 0.1.9.
    SchedulerForgetsRuns = "scheduler-forgets-runs" by "attempts_bounded",
    /// A new version of a crontab takes over without retiring the jobs of the old one.
    TakeoverRetiresNothing = "takeover-retires-nothing" by "tick_runs_once",
    /// A scheduler runs an unnamed entry although it was removed, as in 0.1.11.
    RemovedEntryRuns = "removed-entry-runs" by "tick_runs_once",
    /// A job has no deadline before its first run.
    NewJobUndeclared = "new-job-undeclared" by "overdue_reported",
}

impl Simulation {
    pub(super) fn mutate_spec(&self, mut spec: JobSpec) -> JobSpec {
        match self.mutant {
            Some(JobMutant::RerunErasesDeadline) if spec.deadline == Deadline::Unchanged => {
                spec.deadline = Deadline::Never;
            }
            Some(JobMutant::RerunTakesNextSlot) if spec.mode == Mode::RerunFailed => {
                spec.mode = Mode::Again;
            }
            Some(JobMutant::AlwaysCatchesUp) => {
                spec.slot = spec.slot.map(|slot| slot.with_max_delay(Duration::MAX, false));
            }
            _ => {}
        }
        spec
    }

    pub(super) fn mutate_now(&self, instance: &Instance, mut now: Now) -> Now {
        if self.mutant == Some(JobMutant::ResultGivenUp)
            && instance.end.is_some_and(|(ended_at, _)| self.world.now() > ended_at + 2000 * MS)
        {
            now.moment = now.moment + Duration::from_secs(3600);
        }
        if self.mutant == Some(JobMutant::LateResultDropped)
            && !now.is_leader
            && instance.end.is_some_and(|(ended_at, _)| self.world.now() > ended_at)
        {
            now.moment = now.moment + Duration::from_secs(3600);
        }
        if let (Some(JobMutant::TickNeverExpires), Purpose::Slot(_, slot)) =
            (self.mutant, instance.purpose)
        {
            now.wall = super::wall_time(self.config.start_of(slot));
        }
        now
    }

    pub(super) fn mutate_end(&self, end: RunEnd) -> RunEnd {
        match self.mutant {
            Some(JobMutant::InterruptionSucceeds) if end == INTERRUPTED => {
                RunResult::Succeeded.into()
            }
            _ => end,
        }
    }

    /// Alters a request, or returns a reply instead of sending it.
    pub(super) fn mutate_operation(
        &self,
        instance: &Instance,
        operation: &mut Operation,
    ) -> Option<Reply> {
        let has_failed_to_start =
            instance.end.is_some_and(|(_, end)| end.reason == Some(RunReason::StartFailed));
        match (self.mutant?, operation) {
            (JobMutant::FailedStartKeepsSlot, Operation::Take(token, text))
                if has_failed_to_start =>
            {
                let (election, name) = (ElectionName::new("x").ok()?, Value::new(&**text).ok()?);
                return Some(Reply::Slot(Slot { election, name, token: *token }));
            }
            (JobMutant::FailedStartUnrecorded, Operation::Report(..)) if has_failed_to_start => {
                return Some(Reply::Done);
            }
            (JobMutant::ServiceUnreported, Operation::Report(_, WorkReport::Service(_)))
            | (JobMutant::GapUnrecorded, Operation::Report(_, WorkReport::Gap(_))) => {
                return Some(Reply::Done);
            }
            (mutant, Operation::Report(_, WorkReport::JobRun { run, .. })) => match mutant {
                JobMutant::AttemptsNotCounted => run.attempt = 1,
                JobMutant::BackfillResetsDeadline => run.is_backfill = false,
                JobMutant::RetryUnrecorded => run.follow_up.as_mut()?.retry_at = None,
                JobMutant::FinalFailureRetrying => {
                    _ = run.follow_up.as_mut()?.retry_at.get_or_insert(run.ended?);
                }

                JobMutant::ExtraRunMovesDeadline => run.follow_up.as_mut()?.next_deadline = None,
                _ => {}
            },
            _ => {}
        }
        None
    }

    pub(super) fn mutate_reply(&self, instance: &Instance, mut reply: Reply) -> Reply {
        let Purpose::Slot(mode, _) = instance.purpose else { return reply };
        match (self.mutant, &mut reply) {
            (Some(JobMutant::RunRecordIgnored), Reply::Records(records)) => {
                records.job.take_if(|job| job.last_run() == job.last_success());
            }
            (Some(JobMutant::BackoffPerHost), Reply::Records(records)) => {
                // Without a record, a taken slot counts as one attempt, with no backoff.
                let host = format!("p{}", instance.host);
                records.job.take_if(|job| {
                    job.last_run().is_some_and(|run| run.attempt == 1 && run.host.as_str() != host)
                });
            }
            (Some(JobMutant::BackfillTakesSlot), Reply::Slot(slot))
                if mode == Mode::Rerun && slot.token != instance.token =>
            {
                // Without the name at its end, the record says that no slot is taken.
                let text = slot.name.as_str();
                if let Some(end) = text.rfind(['=', '>']) {
                    slot.name = Value::new(&text[..=end]).expect("a part of a value");
                }
            }
            _ => {}
        }
        reply
    }
}

//! Connects the library's job driver to the supervisor's events.

use std::{pin::pin, time::Duration};

use tenure::{
    Elector, Lead,
    internal::{ElectorExt, JobDriver},
};
use tenure_core::{
    CandidateId, ElectionName, WallTime,
    job::{
        Decision, JobMachine, LostRun, Recorded, RunEnd, RunOptions, SkipReason, StartError, Wait,
    },
    work::{JobUpdate, RunReason, RunResult},
};
use tokio::time::{sleep, timeout};

use super::channel::{EventSender, StoreEvent};
use crate::{
    ipc::shared_deadline::SharedDeadline,
    settings::{Settings, WorkKind, slots},
};

/// Timeout for reading a record outside the job machine. Such reads are repeated later.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stop signal and `--on-failure` wait for a result to be recorded.
const RESULT_TIMEOUT: Duration = Duration::from_secs(5);
/// After this long, a lost run is reported even if the store is down.
const LOST_RUN_TIMEOUT: Duration = Duration::from_secs(60);
const LOST_RUN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The job of this instance, if it is one.
pub(super) struct JobRunner {
    pub(super) driver: JobDriver,
    pub(super) kind: WorkKind,
    /// No job flag was given, and the store has not yet said whether it has a job of this name.
    needs_lookup: bool,
    has_failure_hook: bool,
    elector: Elector,
    events: EventSender,
    shm: SharedDeadline,
}

impl JobRunner {
    pub(super) fn new(
        settings: &Settings,
        id: &CandidateId,
        elector: &Elector,
        events: EventSender,
        shm: SharedDeadline,
    ) -> Self {
        let mut spec = settings.job.clone();
        if spec.slot.is_some() {
            let program = settings.program.as_ref().map(|program| program.name.as_os_str());
            spec.owner = slots::owner_label(id, program);
        }
        let mut options = RunOptions::default();
        options.is_background = settings.options.tick.is_some();
        options.final_attempt = settings.options.tick.as_ref().and_then(|tick| tick.final_attempt);
        options.has_failure_hook = settings.hooks.failure.is_some();
        options.schedule.clone_from(&settings.options.extra_run_of);
        let machine = JobMachine::new(spec, shm.slot_done_by()).with_options(options);
        let driver = JobDriver::new(elector.clone(), settings.election.clone(), machine);
        let kind = settings.work_kind();
        Self {
            driver,
            kind,
            needs_lookup: kind != WorkKind::Job && settings.may_be_job(),
            has_failure_hook: settings.hooks.failure.is_some(),
            elector: elector.clone(),
            events,
            shm,
        }
    }

    /// If the store has a job of this name, treats the command as a run of it, even without job flags.
    pub(super) async fn look_up_kind(&mut self, elector: &Elector, settings: &Settings) {
        if !self.needs_lookup {
            return;
        }
        let Ok(job) = timeout(READ_TIMEOUT, elector.job(settings.election.as_str())).await else {
            return;
        };
        self.needs_lookup = job.as_ref().is_err_and(tenure::Error::is_retryable);
        if let Ok(Some(_)) = job {
            self.kind = WorkKind::Job;
        }
    }

    /// Returns `elected` if the command may start, and otherwise the event that says why not.
    pub(super) async fn begin(
        &mut self,
        lead: &Lead,
        elected: StoreEvent,
    ) -> Result<StoreEvent, Wait> {
        if self.kind != WorkKind::Job {
            return Ok(elected);
        }
        self.events.send(StoreEvent::Claiming(true));
        let decision = self.driver.begin(lead).await;
        let is_decided = matches!(decision, Decision::Start(_) | Decision::Skip(_));
        let mut lost_runs = self.driver.machine().lost_runs();
        lost_runs.retain(|_| is_decided && self.has_failure_hook);
        for lost in &lost_runs {
            self.events.send(StoreEvent::RunLost(lost.run.clone()));
        }
        let has_lost_runs = !lost_runs.is_empty();
        if has_lost_runs {
            let (elector, job) = (self.elector.clone(), lead.election().clone());
            tokio::spawn(await_late_results(elector, job, lost_runs, self.events.clone()));
        }
        match decision {
            Decision::Start(start) => {
                if !start.slot.is_empty() && !start.has_attempts_left && !start.is_backfill {
                    self.shm.record_slot_taken(lead.token());
                }
                let machine = self.driver.machine();
                self.events.send(StoreEvent::RunStarting(start, machine.retry_policy()));
                if let Some(run) = machine.abandoned_run().filter(|_| !has_lost_runs) {
                    self.events.send(StoreEvent::RunAbandoned(run.clone()));
                }
                Ok(elected)
            }
            Decision::Skip(skip) => {
                let is_own = skip.reason == SkipReason::Unfinished
                    && self.shm.slot_taken_by() == Some(skip.holder.token);
                Ok(StoreEvent::SlotUnavailable(skip, is_own))
            }
            // An earlier tenure has taken the slot, so "nothing was written" would mislead.
            Decision::Failed(StartError::Read(error)) if self.shm.slot_taken_by().is_some() => {
                Ok(StoreEvent::RunRefused(StartError::Take(error)))
            }
            Decision::Failed(error) => Ok(StoreEvent::RunRefused(error)),
            Decision::Wait(wait) => {
                self.events.send(StoreEvent::Claiming(false));
                if let Wait::Backoff(delay) = wait {
                    self.events.send(StoreEvent::AttemptDelayed(delay));
                }
                Err(wait)
            }
        }
    }

    /// Records the end of the run, if one is open.
    pub(super) async fn finish(&mut self, lead: &Lead, end: RunEnd, ended_at: WallTime) {
        let mut recording = pin!(self.driver.finish_at(lead, end, ended_at));
        let Recorded { run, mut slot } = if let Ok(recorded) =
            timeout(RESULT_TIMEOUT, &mut recording).await
        {
            recorded
        } else {
            tracing::warn!(result = %end.result, "the store has not recorded the result yet, retrying");
            self.events.send(StoreEvent::ResultDelayed(Some(end.result)));
            let recorded = recording.await;
            self.events.send(StoreEvent::ResultDelayed(None));
            if recorded.run == Some(Ok(())) {
                tracing::info!(result = %end.result, "recorded the result");
            }
            recorded
        };
        if let Some(result) = slot.take_if(|_| end.reason == Some(RunReason::StartFailed)) {
            self.events.send(StoreEvent::SlotRolledBack(result.map_err(|error| error.to_string())));
        }
        // The next leader completes the slot record from the run record.
        if let Some(Err(error)) = run.filter(|_| end.result != RunResult::Lost) {
            let consequence = match slot {
                Some(Err(_)) => ", but other hosts may count the run as lost",
                _ => "",
            };
            self.events.send(StoreEvent::RunNotRecorded(format!(
                "{error}. Result: {}{consequence}",
                end.result
            )));
        }
    }
}

/// Tells the supervisor which of these runs are lost for good, and marks them as reported.
async fn await_late_results(
    elector: Elector,
    name: ElectionName,
    mut lost: Vec<LostRun>,
    events: EventSender,
) {
    let grace_period = async {
        // Only the time in which the store responds counts.
        let mut waited = Duration::ZERO;
        while waited < LostRun::GRACE_PERIOD && !lost.is_empty() {
            sleep(LOST_RUN_POLL_INTERVAL).await;
            let Ok(job) = elector.job(name.as_str()).await else { continue };
            waited += LOST_RUN_POLL_INTERVAL;
            let is_settled =
                |it: &mut LostRun| job.as_ref().is_some_and(|job| it.is_settled_by(job));
            for settled in lost.extract_if(.., is_settled) {
                events.send(StoreEvent::LostRunChecked(settled.run.token, false));
            }
        }
    };
    let _ = timeout(LOST_RUN_TIMEOUT, grace_period).await;
    if let Some(token) = lost.iter().map(|it| it.run.token).max() {
        // Without the mark, a successor repeats the report if this tenure's run is lost too.
        let _ =
            timeout(READ_TIMEOUT, elector.update_job(name, JobUpdate::Reported { token })).await;
    }
    for LostRun { run, .. } in lost {
        events.send(StoreEvent::LostRunChecked(run.token, true));
    }
}

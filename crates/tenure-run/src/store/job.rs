//! Connects the library's job driver to the supervisor's events.

use std::{pin::pin, time::Duration};

use tenure::{Elector, Lead, job::driver::JobDriver};
use tenure_core::{
    CandidateId, WallTime,
    job::{Decision, JobMachine, Recorded, RunEnd, RunOptions, SkipReason, StartError, Wait},
    work::RunReason,
};
use tokio::time::timeout;

use super::channel::{EventSender, StoreEvent};
use crate::{
    ipc::shared_deadline::SharedDeadline,
    settings::{Settings, WorkKind, slots},
};

/// Timeout for reading a record outside the job machine. Such reads are repeated later.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stop signal and `--on-failure` wait for a result to be recorded.
const RESULT_TIMEOUT: Duration = Duration::from_secs(5);

/// The job of this instance, if it is one.
pub(super) struct JobRunner {
    pub(super) driver: JobDriver,
    pub(super) kind: WorkKind,
    /// The flags make no job, and it is not known yet whether the name is one.
    needs_lookup: bool,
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
        let machine = JobMachine::new(spec, shm.slot_done_by()).with_options(options);
        let driver = JobDriver::new(elector.clone(), settings.election.clone(), machine);
        let kind = settings.work_kind();
        Self {
            driver,
            kind,
            needs_lookup: kind != WorkKind::Job && settings.may_be_job(),
            events,
            shm,
        }
    }

    /// Once a name is a job, its runs without a job's flags are recorded, too.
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
        match self.driver.begin(lead).await {
            Decision::Start(start) => {
                if !start.slot.is_empty() && !start.has_attempts_left && !start.is_backfill {
                    self.shm.record_slot_taken(lead.token());
                }
                let machine = self.driver.machine();
                self.events.send(StoreEvent::RunStarting(start, machine.retry_policy()));
                if let Some(run) = machine.abandoned_run() {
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
        if let Some(Err(error)) = run {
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

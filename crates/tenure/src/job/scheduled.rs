//! What the scheduler can do with a job: read its record, update it, and attempt a tick.

use std::sync::{Arc, Mutex};

use core::{pin::Pin, time::Duration};
use tenure_core::{
    Token, WallTime,
    backend::StoreError,
    job::{
        Decision, JobMachine, JobSpec, RunOptions, SlotRequest,
        scheduler::{Cause, CronJob, JobView, Progress},
    },
};

use super::{
    JobBuilder, JobOutcome, JobRun,
    driver::{JobDriver, read_view},
    run::to_error,
};
use crate::{
    Elector, Error,
    campaign::WITHDRAW_TIMEOUT,
    internal::ElectorExt,
    system::{lock, wall_time},
    task::{StopSignal, work::WorkResult},
};

/// A read is up to three requests.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// How often the job's record is compared with its schedule. That also keeps a proxy from silently
/// dropping an idle connection, which would delay the next tick.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(30);

pub(super) type Work =
    Box<dyn FnMut(JobRun) -> Pin<Box<dyn Future<Output = WorkResult> + Send>> + Send>;

pub(super) struct ScheduledJob {
    pub(super) settings: JobBuilder,
    pub(super) entry: CronJob,
    /// Asks the work to stop, at the end of the drain timeout.
    pub(super) interrupt: StopSignal,
    work: Mutex<Work>,
}

impl ScheduledJob {
    pub(super) fn new(settings: JobBuilder, entry: CronJob, work: Work) -> Self {
        Self { settings, entry, interrupt: StopSignal::default(), work: Mutex::new(work) }
    }

    pub(super) fn elector(&self) -> &Elector {
        &self.settings.candidate.elector
    }

    /// The machine for one tick. `final_attempt` is the tenure in which the tick's last permitted attempt was
    /// seen to start, so that it is not repeated if the store loses its record.
    pub(super) fn machine(
        &self,
        tick: WallTime,
        is_catch_up: bool,
        final_attempt: Option<Token>,
    ) -> JobMachine {
        let CronJob { schedule, max_delay, .. } = self.entry.clone();
        let request = SlotRequest::tick(schedule, tick).with_max_delay(max_delay, is_catch_up);
        let spec = JobSpec { slot: Some(request), ..self.settings.spec.clone() };
        let mut options = RunOptions::default();
        options.is_background = true;
        options.final_attempt = final_attempt;
        JobMachine::new(spec, None).with_options(options)
    }

    /// Contends for one tick, and makes at most one attempt. The scheduler starts further ones.
    pub(super) async fn attempt(
        &self,
        machine: JobMachine,
        cancel: &StopSignal,
        report: impl Fn(Progress),
    ) -> Result<(), Error> {
        let (candidate, election) = (&self.settings.candidate, &self.entry.name);
        let mut driver = JobDriver::new(self.elector().clone(), election.clone(), machine);
        let mut work = |run: JobRun| {
            report(Progress::Running);
            tracing::info!(%election, slot = run.slot, attempt = run.attempt, "starting run");
            self.interrupt.forward_to(&run.lead);
            lock(&self.work)(run)
        };
        loop {
            report(Progress::Waiting);
            let mut campaign = candidate.clone().start()?;
            let Some(elected) = cancel.cancel(candidate.wait_until_elected(&mut campaign)).await
            else {
                campaign.withdraw(WITHDRAW_TIMEOUT).await;
                return Ok(());
            };
            match self.settings.run_tenure(campaign, elected?, &mut driver, &mut work).await {
                (Decision::Wait(wait), _) => _ = cancel.cancel(driver.wait(wait)).await,
                (Decision::Failed(error), _) => return Err(to_error(error)),
                (Decision::Skip(_), _) => break report(Progress::Settled),
                (_, Some(JobOutcome::Succeeded(()))) => {
                    break tracing::info!(%election, "run succeeded");
                }
                (_, Some(JobOutcome::Failed(_)) | None) => break,
                (_, Some(outcome)) => {
                    break tracing::error!(%election, ?outcome, "run did not finish");
                }
            }
        }
        Ok(())
    }

    pub(super) async fn read(&self) -> Result<JobView, StoreError> {
        let elector = self.elector();
        let view = elector
            .shared()
            .timers
            .timeout(READ_TIMEOUT, read_view(elector, self.entry.name.clone()));
        view.await.ok_or_else(|| StoreError::Unavailable { why: "the request timed out".into() })?
    }

    pub(super) async fn keep_reconciling(self: Arc<Self>) {
        let mut is_loading = true;
        loop {
            match self.reconcile(is_loading).await {
                Ok(()) => is_loading = false,
                Err(error) => tracing::debug!(%error, "the job's schedule was not recorded"),
            }
            self.elector().shared().timers.sleep(RECONCILE_INTERVAL).await;
        }
    }

    /// Records the job before its first run, and keeps a pause or a new schedule from raising an alarm.
    /// `is_loading` is true until this has succeeded once. Only such a call brings back a job that was removed
    /// a moment ago.
    pub(super) async fn reconcile(&self, is_loading: bool) -> Result<(), Error> {
        let view = self.read().await.map_err(Error::Work)?;
        let update = match view.job {
            None => self.entry.declaration(None, self.settings.spec.deadline, wall_time()),
            Some(_) => view.reconcile(&self.entry, None, is_loading, wall_time()),
        };
        let Some(update) = update else { return Ok(()) };
        self.elector().update_job(self.entry.name.clone(), update).await
    }

    pub(super) fn log(&self, tick: WallTime, cause: &Cause, message: &str) {
        let (election, tick) = (&self.entry.name, self.entry.schedule.format(tick));
        let (_, reason) = cause.describe(election);
        if matches!(cause, Cause::NewSchedule | Cause::Paused | Cause::Stopped) {
            tracing::info!(%election, tick, reason, "{message}");
        } else {
            tracing::warn!(%election, tick, reason, "{message}");
        }
    }
}

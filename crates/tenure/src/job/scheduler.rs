//! Runs a job at each tick: executes the effects of the pure [`Scheduler`], as `tenure cron` does.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex},
};

use core::{fmt::Display, time::Duration};
use tenure_core::{
    ElectionName, Token, WallTime,
    backend::StoreError,
    job::{
        Decision, JobMachine, JobSpec, RunOptions, SlotRequest,
        scheduler::{Action, Cause, CronJob, Effect, JobView, Progress, Scheduler},
    },
};
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    task::JoinSet,
};

use super::{
    JobBuilder, JobOutcome, JobRun,
    driver::{JobDriver, read_view, tenure_end},
    run::to_error,
};
use crate::{
    BackgroundElector, Error, Task,
    campaign::WITHDRAW_TIMEOUT,
    system::{self, lock, moment, wall_time},
    task::{StopSignal, log_failure},
};

/// A read is up to three requests.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// How often the job's record is compared with its schedule. That also keeps a proxy from silently
/// dropping an idle connection, which would delay the next tick.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(30);
/// A stop that takes longer logs why.
const QUIET_STOP_TIME: Duration = Duration::from_secs(1);

impl<C: Clone + Send + Into<BackgroundElector> + 'static> JobBuilder<C> {
    /// Runs the job in a Tokio task at each tick of its schedule, on one of the instances, until
    /// [`Task::stop`], which lets a run finish. An error or a panic is logged, and fails that run.
    /// The [module](crate::job) has an example.
    ///
    /// The rules are those of `tenure cron`. A new job waits for its first tick. A tick that found
    /// every instance down, or the previous run still going, starts up to an hour late, unless the
    /// next one comes first. A run is dropped when the [lease](crate::ElectorBuilder::ttl) is lost:
    /// to outlast a failover of the store, give the job an elector with a longer one. Without a
    /// [`time_limit`](Self::time_limit), a run that hangs blocks all later ticks, and the shutdown.
    ///
    /// # Errors
    /// [`Error::Job`] for invalid settings, or without a schedule from `once_per_tick` or
    /// [`once_per`](Self::once_per). [`Error::Name`] for an invalid name or id.
    ///
    /// # Panics
    /// Outside of a Tokio runtime with timers.
    pub fn spawn<E, F, W>(self, work: F) -> Result<Task, Error>
    where
        F: FnMut(JobRun) -> W + Send + 'static,
        W: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        let entry = CronJob {
            name: self.candidate.parse_names()?.0,
            schedule: self.schedule().map_err(Error::Job)?,
            max_delay: CronJob::DEFAULT_MAX_DELAY,
            max_attempts: self.spec.max_attempts,
            backoff: self.spec.backoff,
            needs_candidate: false,
        };
        let seed = system::random_incarnation().map_err(Error::Thread)?.get();
        let mut scheduler = Scheduler::new(seed);
        // A tick that comes while the elector is connecting is late, and not older than the job.
        scheduler.insert(entry.clone(), wall_time());
        Ok(Task::spawn(self.candidate.elector.clone().into(), move |elector, stop| {
            let Self { candidate, cadence, time_zone, rerun_slot, time_limit, spec } = self;
            let candidate = candidate.with_elector(elector);
            let job = JobBuilder { candidate, cadence, time_zone, rerun_slot, time_limit, spec };
            Arc::new(ScheduledJob { job, entry, work: Mutex::new(work) }).run(scheduler, stop)
        }))
    }
}

struct ScheduledJob<F> {
    job: JobBuilder,
    entry: CronJob,
    work: Mutex<F>,
}

/// What the job's subtasks tell the scheduler. The numbers are the ids of its actions.
enum Input {
    Read(u64, Box<Result<JobView, StoreError>>),
    TenureEnded,
    Progress(u64, Progress),
    Exit { id: u64, has_failed: bool },
}

impl Input {
    fn deliver(self, scheduler: &mut Scheduler, name: &ElectionName) {
        match self {
            Self::Read(id, view) => scheduler.on_read(id, *view, moment(), wall_time()),
            Self::TenureEnded => scheduler.on_change(name),
            Self::Progress(id, progress) => scheduler.on_progress(id, progress),
            Self::Exit { id, has_failed } => scheduler.on_exit(id, has_failed, moment()),
        }
    }
}

impl<E, F, W> ScheduledJob<F>
where
    F: FnMut(JobRun) -> W + Send + 'static,
    W: Future<Output = Result<(), E>> + Send + 'static,
    E: Display + 'static,
{
    async fn run(self: Arc<Self>, mut scheduler: Scheduler, stop: StopSignal) {
        let (elector, name) = (&self.job.candidate.elector, &self.entry.name);
        let (inputs_tx, mut inputs) = unbounded_channel();
        // Each set aborts its tasks when it is dropped.
        let (mut requests, mut watch, mut start) = (JoinSet::new(), JoinSet::new(), JoinSet::new());
        let mut cancel = StopSignal::default();
        requests.spawn(Arc::clone(&self).keep_reconciling());
        let mut is_stopping = false;
        loop {
            while requests.try_join_next().is_some() || start.try_join_next().is_some() {}
            while let Some(Effect { tick, action, .. }) = scheduler.poll(moment(), wall_time()) {
                let (this, inputs) = (Arc::clone(&self), inputs_tx.clone());
                match action {
                    Action::Read(id) => {
                        let read =
                            async move { inputs.send(Input::Read(id, this.read().await.into())) };
                        requests.spawn(async { _ = read.await });
                    }
                    Action::Watch(token) => {
                        watch = JoinSet::new();
                        watch.spawn(async move {
                            tenure_end(Some(&this.job.candidate.elector), &this.entry.name, token)
                                .await;
                            _ = inputs.send(Input::TenureEnded);
                        });
                    }
                    // An elector has one campaign per election, so the scheduler must try again.
                    Action::Start { id, .. } if !start.is_empty() => {
                        scheduler.on_exit(id, false, moment());
                    }
                    Action::Start { id, is_catch_up, .. } => {
                        cancel = StopSignal::default();
                        let machine =
                            this.machine(tick, is_catch_up, scheduler.final_attempt(name));
                        start.spawn(this.start(id, machine, cancel.clone(), inputs));
                    }
                    Action::Cancel(_) => cancel.raise(),
                    Action::Delay(cause) => {
                        self.log(tick, &cause, "tick is delayed");
                        if cause == Cause::Paused {
                            requests.spawn(async move { _ = this.reconcile(false).await });
                        }
                    }
                    Action::GiveUp(cause) => self.log(tick, &cause, "skipped a tick"),
                }
            }
            if is_stopping {
                cancel.raise();
                if elector
                    .shared()
                    .timers
                    .timeout(QUIET_STOP_TIME, start.join_next())
                    .await
                    .is_none()
                {
                    tracing::info!(election = %name, "shutting down, waiting for a run to finish");
                    start.join_next().await;
                }
                return drop(watch);
            }
            let sleep_time = scheduler.timeout(moment(), wall_time());
            match stop.cancel(elector.shared().timers.timeout(sleep_time, inputs.recv())).await {
                Some(Some(Some(input))) => input.deliver(&mut scheduler, name),
                Some(_) if !elector.is_closed() => {}
                _ => {
                    // The second call reports a pending tick without reading it once more.
                    scheduler.stop();
                    scheduler.stop();
                    is_stopping = true;
                }
            }
        }
    }

    fn machine(
        &self,
        tick: WallTime,
        is_catch_up: bool,
        final_attempt: Option<Token>,
    ) -> JobMachine {
        let CronJob { schedule, max_delay, .. } = self.entry.clone();
        let request = SlotRequest::tick(schedule, tick).with_max_delay(max_delay, is_catch_up);
        let spec = JobSpec { slot: Some(request), ..self.job.spec.clone() };
        let mut options = RunOptions::default();
        options.is_background = true;
        options.final_attempt = final_attempt;
        JobMachine::new(spec, None).with_options(options)
    }

    /// Contends for one tick, and makes at most one attempt. The scheduler starts further ones.
    async fn start(
        self: Arc<Self>,
        id: u64,
        machine: JobMachine,
        cancel: StopSignal,
        inputs: UnboundedSender<Input>,
    ) {
        let name = self.entry.name.clone();
        let mut driver = JobDriver::new(self.job.candidate.elector.clone(), name, machine);
        let report = |progress| _ = inputs.send(Input::Progress(id, progress));
        let result = self.attempt(&mut driver, &cancel, report).await;
        if let Err(error) = &result {
            tracing::warn!(election = %self.entry.name, %error, "could not start a run");
        }
        _ = inputs
            .send(Input::Exit { id, has_failed: result.is_err_and(|error| !error.is_retryable()) });
    }

    async fn attempt(
        &self,
        driver: &mut JobDriver,
        cancel: &StopSignal,
        report: impl Fn(Progress),
    ) -> Result<(), Error> {
        let (candidate, election) = (&self.job.candidate, &self.entry.name);
        let mut work = |run: JobRun| {
            report(Progress::Running);
            tracing::info!(%election, slot = run.slot, attempt = run.attempt, "starting run");
            let lead = run.lead.clone();
            log_failure(lead, catch_unwind(AssertUnwindSafe(|| lock(&self.work)(run))))
        };
        loop {
            report(Progress::Waiting);
            let mut campaign = candidate.clone().start()?;
            let Some(elected) = cancel.cancel(candidate.wait_until_elected(&mut campaign)).await
            else {
                campaign.withdraw(WITHDRAW_TIMEOUT).await;
                return Ok(());
            };
            match self.job.run_tenure(campaign, elected?, driver, &mut work).await {
                (Decision::Wait(wait), _) => _ = cancel.cancel(driver.wait(wait)).await,
                (Decision::Failed(error), _) => return Err(to_error(error)),
                (Decision::Skip(_), _) => break report(Progress::Settled),
                (_, Some(JobOutcome::Succeeded(()))) => {
                    break tracing::info!(%election, "run succeeded");
                }
                (_, Some(JobOutcome::Failed(())) | None) => break,
                (_, Some(outcome)) => {
                    break tracing::error!(%election, ?outcome, "run did not finish");
                }
            }
        }
        Ok(())
    }

    async fn read(&self) -> Result<JobView, StoreError> {
        let elector = &self.job.candidate.elector;
        let view = elector
            .shared()
            .timers
            .timeout(READ_TIMEOUT, read_view(elector, self.entry.name.clone()));
        view.await.ok_or_else(|| StoreError::Unavailable { why: "the request timed out".into() })?
    }

    async fn keep_reconciling(self: Arc<Self>) {
        let mut is_loading = true;
        loop {
            match self.reconcile(is_loading).await {
                Ok(()) => is_loading = false,
                Err(error) => tracing::debug!(%error, "the job's schedule was not recorded"),
            }
            self.job.candidate.elector.shared().timers.sleep(RECONCILE_INTERVAL).await;
        }
    }

    /// Records the job before its first run, and keeps a pause or a new schedule from raising an alarm.
    async fn reconcile(&self, is_loading: bool) -> Result<(), Error> {
        let view = self.read().await.map_err(Error::Work)?;
        let update = match view.job {
            None => self.entry.declaration(None, self.job.spec.deadline, wall_time()),
            Some(_) => view.reconcile(&self.entry, None, is_loading, wall_time()),
        };
        let Some(update) = update else { return Ok(()) };
        self.job.candidate.elector.update_job(self.entry.name.clone(), update).await
    }

    fn log(&self, tick: WallTime, cause: &Cause, message: &str) {
        let (election, tick) = (&self.entry.name, self.entry.schedule.format(tick));
        let (_, reason) = cause.describe(election);
        if matches!(cause, Cause::NewSchedule | Cause::Paused | Cause::Stopped) {
            tracing::info!(%election, tick, reason, "{message}");
        } else {
            tracing::warn!(%election, tick, reason, "{message}");
        }
    }
}

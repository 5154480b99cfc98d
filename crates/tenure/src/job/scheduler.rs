//! Runs a job at each tick: executes the effects of the pure [`Scheduler`], as `tenure cron` does.

use std::sync::Arc;

use core::time::Duration;
use tenure_core::{
    WallTime,
    backend::StoreError,
    job::scheduler::{Action, Cause, Effect, JobView, Progress, Scheduler},
};
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    task::{AbortHandle, JoinHandle, JoinSet},
};

use super::{driver::tenure_end, scheduled::ScheduledJob};
use crate::{
    system::{moment, wall_time},
    task::StopSignal,
};

/// If a shutdown has to wait for a run for longer than this, it says so in the log.
const QUIET_STOP_TIME: Duration = Duration::from_secs(1);

/// What the job's subtasks tell the scheduler. The numbers are the ids of its actions.
enum Input {
    Read(u64, Box<Result<JobView, StoreError>>),
    TenureEnded,
    Progress(u64, Progress),
    Exit { id: u64, has_failed: bool },
}

/// The task that contends for a tick, and runs the work.
struct Attempt {
    task: JoinHandle<()>,
    /// Ends the wait for the lease, but not work that has begun.
    cancel: StopSignal,
}

pub(super) struct SchedulerDriver {
    job: Arc<ScheduledJob>,
    scheduler: Scheduler,
    inputs_tx: UnboundedSender<Input>,
    inputs: UnboundedReceiver<Input>,
    /// Requests to the store, which are aborted when this is dropped.
    requests: JoinSet<()>,
    /// The request that waits for the end of another instance's run.
    watch: Option<AbortHandle>,
    latest_attempt: Option<Attempt>,
}

impl SchedulerDriver {
    pub(super) fn new(job: ScheduledJob, scheduler: Scheduler) -> Self {
        let (inputs_tx, inputs) = unbounded_channel();
        let (job, requests) = (Arc::new(job), JoinSet::new());
        Self { job, scheduler, inputs_tx, inputs, requests, watch: None, latest_attempt: None }
    }

    pub(super) async fn run(mut self, stop: StopSignal) {
        self.requests.spawn(Arc::clone(&self.job).keep_reconciling());
        while !self.job.elector().is_closed() {
            self.execute_effects();
            let sleep_time = self.scheduler.timeout(moment(), wall_time());
            tokio::select! {
                biased;
                () = stop.raised() => break,
                Some(input) = self.inputs.recv() => self.on_input(input),
                () = self.job.elector().shared().timers.sleep(sleep_time) => {}
            }
        }
        self.scheduler.stop_without_reads();
        self.execute_effects();
        self.drain().await;
    }

    fn on_input(&mut self, input: Input) {
        match input {
            Input::Read(id, view) => self.scheduler.on_read(id, *view, moment(), wall_time()),
            Input::TenureEnded => self.scheduler.on_change(&self.job.entry.name),
            Input::Progress(id, progress) => self.scheduler.on_progress(id, progress),
            Input::Exit { id, has_failed } => self.scheduler.on_exit(id, has_failed, moment()),
        }
    }

    fn execute_effects(&mut self) {
        while self.requests.try_join_next().is_some() {}
        while let Some(Effect { tick, action, .. }) = self.scheduler.poll(moment(), wall_time()) {
            let (job, inputs) = (Arc::clone(&self.job), self.inputs_tx.clone());
            match action {
                Action::Read(id) => {
                    self.requests.spawn(async move {
                        _ = inputs.send(Input::Read(id, job.read().await.into()));
                    });
                }
                Action::Watch(token) => {
                    let watch = self.requests.spawn(async move {
                        tenure_end(Some(job.elector()), &job.entry.name, token).await;
                        _ = inputs.send(Input::TenureEnded);
                    });
                    self.watch.replace(watch).inspect(AbortHandle::abort);
                }
                Action::Start { id, is_catch_up, .. } => self.start(id, tick, is_catch_up),
                Action::Cancel(_) => self.latest_attempt.iter().for_each(|it| it.cancel.raise()),
                Action::Delay(cause) => {
                    job.log(tick, &cause, "tick is delayed");
                    if cause == Cause::Paused {
                        self.requests.spawn(async move { _ = job.reconcile(false).await });
                    }
                }
                Action::GiveUp(cause) => job.log(tick, &cause, "skipped a tick"),
            }
        }
    }

    fn start(&mut self, id: u64, tick: WallTime, is_catch_up: bool) {
        // The previous attempt is still running, and a second campaign would replace its own. Report this
        // start as over, so that the scheduler tries again.
        if self.latest_attempt.as_ref().is_some_and(|attempt| !attempt.task.is_finished()) {
            return self.scheduler.on_exit(id, false, moment());
        }
        let (job, inputs) = (Arc::clone(&self.job), self.inputs_tx.clone());
        let machine = job.machine(tick, is_catch_up, self.scheduler.final_attempt(&job.entry.name));
        let cancel = StopSignal::default();
        let task_cancel = cancel.clone();
        let task = tokio::spawn(async move {
            let report = |progress| _ = inputs.send(Input::Progress(id, progress));
            let result = job.attempt(machine, &task_cancel, report).await;
            if let Err(error) = &result {
                tracing::warn!(election = %job.entry.name, %error, "could not start a run");
            }
            let has_failed = result.is_err_and(|error| !error.is_retryable());
            _ = inputs.send(Input::Exit { id, has_failed });
        });
        self.latest_attempt = Some(Attempt { task, cancel });
    }

    /// Waits for the current run, and asks it to stop after the drain timeout.
    async fn drain(mut self) {
        let Some(Attempt { mut task, cancel }) = self.latest_attempt.take() else { return };
        cancel.raise();
        let (job, timers) = (&self.job, &self.job.elector().shared().timers);
        let log = async {
            timers.sleep(QUIET_STOP_TIME).await;
            tracing::info!(election = %job.entry.name, "shutting down, waiting for a run to finish");
        };
        let interrupt = async {
            if let Some(timeout) = job.settings.drain_timeout {
                timers.sleep(timeout).await;
                job.interrupt.raise();
            }
        };
        tokio::select! {
            _ = &mut task => {}
            _ = async { tokio::join!(log, interrupt) } => drop(task.await),
        }
    }
}

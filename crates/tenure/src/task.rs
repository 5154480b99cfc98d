//! Work that runs in a Tokio task beside a server, and outlives its own errors.

pub(crate) mod work;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, Weak},
};

use core::{fmt::Display, time::Duration};
use tenure_core::Backoff;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, timeout},
};

use crate::{
    BackgroundElector, Candidate, Elector, Error, ErrorKind, Lead, system::lock, tenure::Tenure,
};
use work::{WorkResult, run_async, run_blocking};

const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Also the time for which work must have run before its next failure starts the backoff over.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// A [service](Candidate::spawn) or a [scheduled job](crate::job::JobBuilder::spawn) in the
/// background. If this handle is dropped, the task runs until the runtime shuts down.
#[derive(Debug)]
#[must_use = "call `stop` at shutdown, or the successor has to wait for the lease to expire"]
pub struct Task {
    stop: StopSignal,
    handle: JoinHandle<()>,
}

impl Task {
    /// Starts a task that calls `run` once the elector has connected.
    pub(crate) fn spawn<W: Future<Output = ()> + Send>(
        elector: BackgroundElector,
        run: impl FnOnce(Elector, StopSignal) -> W + Send + 'static,
    ) -> Self {
        let stop = StopSignal::default();
        let task_stop = stop.clone();
        let handle = tokio::spawn(async move {
            if let Some(Ok(elector)) = task_stop.cancel(elector.connected()).await {
                run(elector, task_stop).await;
            }
        });
        Self { stop, handle }
    }

    /// Stops the task, and waits until it has released its lease, so that a successor starts at
    /// once. A service has its [`Candidate::grace`] to finish. A job's run may finish, unless its
    /// [`drain_timeout`](crate::job::JobBuilder::drain_timeout) ends first. Blocking work is awaited until it returns.
    /// While the store is down, recording a run's result is retried for up to five minutes.
    ///
    /// Stop several tasks at once, so that their times do not add up: `tokio::join!(billing.stop(), export.stop())`.
    ///
    /// # Cancel safety
    /// After the first poll, the task stops even if this future is dropped.
    pub async fn stop(self) {
        self.stop.raise();
        // The work's panics are caught, so an error means that the runtime is shutting down.
        let _ = self.handle.await;
    }
}

/// A request to stop, shared by its clones. Unlike a channel, it is not raised when a handle is dropped.
#[derive(Debug, Clone, Default)]
pub(crate) struct StopSignal {
    is_raised: watch::Sender<bool>,
    tenure: Arc<Mutex<Weak<Tenure>>>,
}

impl StopSignal {
    pub(crate) fn raise(&self) {
        self.is_raised.send_replace(true);
        let tenure = lock(&self.tenure).upgrade();
        tenure.inspect(|tenure| tenure.request_stop());
    }

    /// Makes the signal ask this tenure's work to stop. Its own task cannot do that while the work blocks it.
    pub(crate) fn forward_to(&self, lead: &Lead) {
        *lock(&self.tenure) = Arc::downgrade(&lead.tenure);
        if self.is_raised() {
            lead.tenure.request_stop();
        }
    }

    fn is_raised(&self) -> bool {
        *self.is_raised.borrow()
    }

    pub(crate) async fn raised(&self) {
        // The sender lives as long as `self`.
        let _ = self.is_raised.subscribe().wait_for(|is_raised| *is_raised).await;
    }

    /// Runs the future, unless the signal is raised first.
    pub(crate) async fn cancel<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.raised() => None,
            output = future => Some(output),
        }
    }
}

/// Why a campaign has ended.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the work failed")]
    Work,
    #[error(transparent)]
    Campaign(#[from] Error),
}

impl<C: Clone + Send + Into<BackgroundElector> + 'static> Candidate<C> {
    /// Contends in a Tokio task, and runs the work whenever this process leads, until
    /// [`Task::stop`]. The [first example](crate#one-instance-runs-a-task) uses it.
    ///
    /// | event | next step |
    /// |---|---|
    /// | the work returns an error or panics | logs it as an error, and releases leadership so that another instance can try. Contends again after 1 s, which doubles up to 30 s |
    /// | leadership is lost, or a handover is requested | as in [`Candidate::run`]: the work is dropped, and the candidate contends again |
    /// | the work returns `Ok` while it leads, without a request to stop | it has finished, and this process contends no more |
    /// | the work hangs | it keeps leading. With [`Candidate::stall_after`] it is dropped, and counts as failed |
    ///
    /// **If the work blocks, use [`Candidate::spawn_blocking`].** Dropping the work does not stop a
    /// thread from `tokio::task::spawn_blocking`, so the successor would start while that still runs.
    ///
    /// The work is recorded as a [service](Candidate::service), so `tenure check` and the metrics
    /// report when it is stopped or keeps failing. An error is logged with `{:#}`, which includes
    /// its causes for `anyhow::Error`, but not for `Box<dyn Error>`.
    ///
    /// # Errors
    /// [`Error::Name`] for an invalid name, id or value.
    ///
    /// # Panics
    /// Outside of a Tokio runtime with timers.
    pub fn spawn<E, F, W>(self, mut work: F) -> Result<Task, Error>
    where
        F: FnMut(Lead) -> W + Send + 'static,
        W: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        self.spawn_service(move |lead| {
            run_async(lead.clone(), catch_unwind(AssertUnwindSafe(|| Box::pin(work(lead)))))
        })
    }

    /// Like [`Candidate::spawn`], for work that blocks: Diesel, files or a long computation. It runs on
    /// one of Tokio's blocking threads, and the lease is released only after it has returned.
    ///
    /// ```
    /// use std::time::Duration;
    /// use tenure::{Elector, Error, Lead, blocking::stop_asked_within};
    ///
    /// fn relay(lead: Lead) -> Result<(), Error> {
    ///     loop {
    ///         println!("relaying a batch under token {}", lead.check()?);
    ///         if stop_asked_within(&lead, Duration::from_secs(10)) { // sleeps, unless it should stop
    ///             return Ok(());
    ///         }
    ///     }
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Error> {
    /// # let elector = Elector::builder().connect_in_background("mem://relay").await?;
    /// let task = elector.candidate("relay", "host-a").spawn_blocking(relay)?;
    /// // Serve requests until shutdown.
    /// # while elector.lead_of("relay").is_none() { tokio::task::yield_now().await }
    /// task.stop().await; // waits for the current batch
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A thread cannot be dropped, so the work has to return by itself:
    ///
    /// | event | [`Lead::is_stop_asked`] is true | [`Lead::check`] fails | the successor starts |
    /// |---|---|---|---|
    /// | a shutdown or a handover | at once | after [`Candidate::grace`], 5 s by default | after the work has returned |
    /// | an outage, an eviction or a stall | when the lease is lost | at the same time | at the latest when the lease has expired, even if the work still runs |
    ///
    /// So call `check` before each effect, and use a [fence](crate::fence) if a late one would do harm.
    /// Set [`Candidate::stall_after`] to let another instance take over from a thread that hangs. This
    /// instance contends again only after that thread has returned.
    ///
    /// # Errors
    /// As [`Candidate::spawn`].
    ///
    /// # Panics
    /// Outside of a Tokio runtime with timers.
    pub fn spawn_blocking<E, F>(mut self, work: F) -> Result<Task, Error>
    where
        F: FnMut(Lead) -> Result<(), E> + Send + 'static,
        E: Display + 'static,
    {
        self.set_blocking_defaults();
        let work = Arc::new(Mutex::new(work));
        self.spawn_service(move |lead| run_blocking(lead.clone(), Arc::clone(&work), lead))
    }

    fn spawn_service<W: Future<Output = WorkResult> + Send + 'static>(
        mut self,
        work: impl FnMut(Lead) -> W + Send + 'static,
    ) -> Result<Task, Error> {
        self.parse_names()?;
        self.is_service.get_or_insert(true);
        Ok(Task::spawn(self.elector.clone().into(), move |elector, stop| {
            retry_campaigns(self.with_elector(elector), stop, work)
        }))
    }
}

async fn retry_campaigns<W: Future<Output = WorkResult>>(
    candidate: Candidate,
    stop: StopSignal,
    mut work: impl FnMut(Lead) -> W,
) {
    let election = candidate.election.as_str();
    let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        let latest_start = Mutex::new(None::<(Lead, Instant)>);
        let has_stalled = || {
            lock(&latest_start).as_ref().is_some_and(|(lead, _)| lead.tenure.state().is_stalled())
        };
        // A stall counts as a failure of the work, so it ends this campaign and causes a backoff. Any other
        // loss is not this instance's fault, and the work's error is already logged.
        let on_lost = |_, _| if has_stalled() { Err(Failure::Work) } else { Ok(()) };
        let result = candidate.clone().on_lost(on_lost).lead_until(stop.raised(), |lead| {
            *lock(&latest_start) = Some((lead.clone(), Instant::now()));
            stop.forward_to(&lead);
            let future = work(lead.clone());
            async move {
                let result = future.await;
                // Work that returns `Ok` after a request to stop must run again, even if it never looked at
                // that request. This call marks the request as seen.
                _ = lead.is_stop_asked();
                result.map_err(|_| Failure::Work)
            }
        });
        match result.await {
            // `stop` was raised while the work was not running, or before it finished.
            Ok(Err(())) => return,
            Ok(Ok(())) if stop.is_raised() => return,
            Ok(Ok(())) => return tracing::warn!(election, "work finished, no longer contending"),
            Err(Failure::Campaign(error)) if error.kind() == ErrorKind::Over => {
                return tracing::warn!(election, %error, "no longer contending");
            }
            Err(Failure::Campaign(error)) => tracing::error!(election, %error, "cannot contend"),
            Err(Failure::Work) => {
                // The time for which stalled work was hanging does not count as running.
                let hang_time = candidate.stall_after.filter(|_| has_stalled()).unwrap_or_default();
                let run_time = lock(&latest_start).take().map(|(_, at)| at.elapsed());
                if run_time >= Some(hang_time + MAX_RETRY_DELAY) {
                    backoff.reset();
                }
            }
        }
        let delay = backoff.next_delay();
        tracing::info!(election, ?delay, "waiting before contending again");
        if timeout(delay, stop.raised()).await.is_ok() {
            return;
        }
    }
}

//! Work that runs in a Tokio task beside a server, and outlives its own errors.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Mutex,
    thread,
};

use core::{fmt::Display, future::poll_fn, pin::pin, task::Poll, time::Duration};
use tenure_core::Backoff;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, timeout},
};

use crate::{BackgroundElector, Candidate, Elector, Error, ErrorKind, Lead, system::lock};

const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Work that has run for this long starts again with the minimum.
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
    /// once. A service has its [`Candidate::grace`] to finish, and a job's run as long as it takes.
    /// While the store is down, a run's result is retried for up to five minutes.
    ///
    /// # Cancel safety
    /// After the first poll, the task stops even if this future is dropped.
    pub async fn stop(self) {
        self.stop.raise();
        // The work's panics are caught, so an error means that the runtime is shutting down.
        let _ = self.handle.await;
    }
}

/// Unlike a channel, it is not raised when a handle is dropped.
#[derive(Debug, Clone, Default)]
pub(crate) struct StopSignal(watch::Sender<bool>);

impl StopSignal {
    pub(crate) fn raise(&self) {
        self.0.send_replace(true);
    }

    pub(crate) async fn raised(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|is_raised| *is_raised).await;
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
    /// | the work returns `Ok` without a request to stop | it has finished, and this process contends no more |
    /// | the work hangs | it keeps leading. With [`Candidate::stall_after`] it is dropped, and counts as failed |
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
    pub fn spawn<E, F, W>(mut self, work: F) -> Result<Task, Error>
    where
        F: FnMut(Lead) -> W + Send + 'static,
        W: Future<Output = Result<(), E>> + Send + 'static,
        E: Display + 'static,
    {
        self.parse_names()?;
        self.is_service.get_or_insert(true);
        Ok(Task::spawn(self.elector.clone().into(), move |elector, stop| {
            retry_campaigns(self.with_elector(elector), stop, work)
        }))
    }
}

async fn retry_campaigns<E: Display, W: Future<Output = Result<(), E>>>(
    candidate: Candidate,
    stop: StopSignal,
    mut work: impl FnMut(Lead) -> W,
) {
    let election = candidate.election.as_str();
    let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY);
    loop {
        let latest_start = Mutex::new(None::<(Lead, Instant)>);
        let has_stalled =
            || lock(&latest_start).as_ref().is_some_and(|(lead, _)| lead.tenure.state().is_stalled);
        // Any other loss is not this instance's fault, and `log_failure` has logged its error.
        let on_lost = |_, _| if has_stalled() { Err(Failure::Work) } else { Ok(()) };
        let result = candidate.clone().on_lost(on_lost).lead_until(stop.raised(), |lead| {
            *lock(&latest_start) = Some((lead.clone(), Instant::now()));
            let future = catch_unwind(AssertUnwindSafe(|| work(lead.clone())));
            async move { log_failure(lead, future).await.map_err(|()| Failure::Work) }
        });
        match result.await {
            Ok(Err(())) => return,
            Ok(Ok(())) if *stop.0.borrow() => return,
            Ok(Ok(())) => return tracing::warn!(election, "work finished, no longer contending"),
            Err(Failure::Campaign(error)) if error.kind() == ErrorKind::Over => {
                return tracing::warn!(election, %error, "no longer contending");
            }
            Err(Failure::Campaign(error)) => tracing::error!(election, %error, "cannot contend"),
            Err(Failure::Work) => {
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

/// Runs the work, and logs its error or panic. `future` is an error if creating it has panicked.
pub(crate) async fn log_failure<E: Display>(
    lead: Lead,
    future: thread::Result<impl Future<Output = Result<(), E>>>,
) -> Result<(), ()> {
    let result = match future {
        Ok(future) => catch_panic(future).await,
        Err(panic) => Err(panic),
    };
    let error = match result {
        Ok(Ok(())) => return Ok(()),
        // The alternate form makes `anyhow` print the causes.
        Ok(Err(error)) => format!("{error:#}"),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            format!("panic: {}", text.or(panic.downcast_ref().copied()).unwrap_or("no message"))
        }
    };
    let (election, token) = (lead.election(), lead.token().get());
    if lead.validate().is_ok() {
        tracing::error!(%election, token, error, "work failed");
    } else {
        tracing::warn!(%election, token, error, "work failed after leadership had ended");
    }
    Err(())
}

pub(crate) async fn catch_panic<T>(future: impl Future<Output = T>) -> thread::Result<T> {
    let mut future = pin!(future);
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

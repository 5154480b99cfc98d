//! Calls the application's work, and logs its errors and panics.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex},
    thread,
};

use core::{fmt::Display, future::poll_fn, pin::pin, task::Poll};

use crate::{Lead, system::lock};

/// The cause is in the log.
#[derive(Debug)]
pub(crate) struct WorkFailed;

pub(crate) type WorkResult = Result<(), WorkFailed>;

/// `future` is an error if creating it has panicked.
pub(crate) async fn run_async<E: Display>(
    lead: Lead,
    future: thread::Result<impl Future<Output = Result<(), E>>>,
) -> WorkResult {
    match future {
        Ok(future) => log_failure(&lead, catch_panic(future).await),
        Err(panic) => log_failure::<E>(&lead, Err(panic)),
    }
}

/// The thread logs a failure itself, because it may outlive this future.
pub(crate) async fn run_blocking<A: Send + 'static, E: Display>(
    lead: Lead,
    work: Arc<Mutex<impl FnMut(A) -> Result<(), E> + Send + 'static>>,
    argument: A,
) -> WorkResult {
    let call = AssertUnwindSafe(move || lock(&work)(argument));
    let result = lead.clone().run_on_thread(move || log_failure(&lead, catch_unwind(call)));
    result.await.unwrap_or(Err(WorkFailed))
}

fn log_failure<E: Display>(lead: &Lead, result: thread::Result<Result<(), E>>) -> WorkResult {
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
    Err(WorkFailed)
}

pub(crate) async fn catch_panic<T>(future: impl Future<Output = T>) -> thread::Result<T> {
    let mut future = pin!(future);
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

//! Waits for a future outside of a runtime, or on one whose clock is paused.

use std::{
    sync::{Arc, mpsc},
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Instant,
};

use core::{pin::pin, time::Duration};
use tokio::task::coop::unconstrained;

use super::paused_runtime;

/// Blocks this thread on a future of this crate. It starts no runtime, so it does not work for
/// partitions, embedded nodes, or [`shutdown_signal`](crate::shutdown_signal).
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Some(value) = wait_within(Duration::MAX, &mut future) {
            return value;
        }
    }
}

pub(crate) fn wait_within<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
    // Inside a Tokio task, cooperative scheduling would make channels yield to a scheduler that
    // this call blocks.
    let mut future = pin!(unconstrained(future));
    let deadline = Instant::now().checked_add(limit);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(value);
        }
        match deadline {
            Some(deadline) => {
                thread::park_timeout(deadline.checked_duration_since(Instant::now())?);
            }
            None => thread::park(),
        }
    }
}

/// Unparks the thread that is blocked on a future.
struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Keeps Tokio's paused clock from auto-advancing until the future completes, so that no enclosing
/// `timeout` fires while it waits for another thread or a server. Does nothing if the clock is not
/// paused.
///
/// The future must not wait on that clock, or it never completes.
///
/// # Cancel safety
/// As safe as the future.
pub async fn real<T>(future: impl Future<Output = T>) -> T {
    let _clock_guard = paused_runtime().map(|runtime| {
        let (guard_tx, guard_rx) = mpsc::channel::<()>();
        // Tokio does not auto-advance while a blocking task is running.
        runtime.spawn_blocking(move || guard_rx.recv());
        guard_tx
    });
    future.await
}

//! Timers for application-facing futures, on a dedicated thread.
//!
//! The application's runtime may have no timers, or a clock that a test has paused. The lease
//! worker's thread is no option either: a lease's expiry must be reported even if that thread
//! hangs.

use core::{future::poll_fn, pin::pin, task::Poll, task::Waker, time::Duration};
use std::{
    collections::BTreeMap,
    sync::{Arc, Condvar, Mutex, PoisonError},
};

use tenure_core::Moment;

use super::{lock, moment, platform::MAX_THREAD_SLEEP};

/// A timer's deadline, and a unique id to break ties.
type TimerKey = (Moment, u64);

/// One elector's timers. Their thread starts with the first timer, and exits when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Timers(Arc<SharedTimers>);

#[derive(Debug, Default)]
struct SharedTimers {
    state: Mutex<TimerQueue>,
    wakeup: Condvar,
}

#[derive(Debug, Default)]
struct TimerQueue {
    pending: BTreeMap<TimerKey, Waker>,
    last_id: u64,
    has_thread: bool,
    /// The thread's next scheduled wakeup.
    wakes_at: Option<Moment>,
    is_dropped: bool,
}

/// A registered timer. Dropping it cancels it.
struct Timer<'a> {
    shared: &'a SharedTimers,
    key: TimerKey,
    waker: Option<Waker>,
}

impl Timers {
    /// Sleeps in real time.
    pub(crate) async fn sleep(&self, duration: Duration) {
        if duration.is_zero() {
            return;
        }
        let deadline = moment() + duration;
        let Some(id) = self.next_id() else {
            // The thread could not be spawned, so fall back to the caller's runtime.
            return Box::pin(tokio::time::sleep(duration)).await;
        };
        let mut timer = Timer { shared: &self.0, key: (deadline, id), waker: None };
        poll_fn(|context| timer.poll(context.waker())).await;
    }

    /// Returns the future's output, or `None` if it takes longer than `limit`.
    pub(crate) async fn timeout<T>(
        &self,
        limit: Duration,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let mut future = pin!(future);
        let mut sleep = pin!(self.sleep(limit));
        poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(value) => Poll::Ready(Some(value)),
            Poll::Pending => sleep.as_mut().poll(context).map(|()| None),
        })
        .await
    }

    /// Allocates a timer id, and spawns the thread if necessary. Returns `None` if that fails.
    fn next_id(&self) -> Option<u64> {
        let mut state = lock(&self.0.state);
        if !state.has_thread {
            let shared = Arc::clone(&self.0);
            let thread = std::thread::Builder::new().name(String::from("tenure-timers"));
            thread.spawn(move || shared.run()).ok()?;
            state.has_thread = true;
        }
        state.last_id += 1;
        Some(state.last_id)
    }
}

impl Drop for Timers {
    fn drop(&mut self) {
        lock(&self.0.state).is_dropped = true;
        self.0.wakeup.notify_one();
    }
}

impl SharedTimers {
    fn run(&self) {
        let mut state = lock(&self.state);
        while !state.is_dropped {
            let now = moment();
            if let Some(first) = state.pending.first_entry().filter(|first| first.key().0 <= now) {
                let waker = first.remove();
                drop(state);
                waker.wake();
                state = lock(&self.state);
                continue;
            }
            state.wakes_at = state.pending.first_key_value().map(|((deadline, _), _)| *deadline);
            state = match state.wakes_at {
                Some(deadline) => {
                    let timeout = deadline.since(now).min(MAX_THREAD_SLEEP);
                    let woken = self.wakeup.wait_timeout(state, timeout);
                    woken.unwrap_or_else(PoisonError::into_inner).0
                }
                None => self.wakeup.wait(state).unwrap_or_else(PoisonError::into_inner),
            };
        }
    }
}

impl Timer<'_> {
    fn poll(&mut self, waker: &Waker) -> Poll<()> {
        let (deadline, _) = self.key;
        if deadline <= moment() {
            return Poll::Ready(());
        }
        if !self.waker.as_ref().is_some_and(|current| current.will_wake(waker)) {
            // Keep the old waker until the lock is released: dropping it may drop a task.
            let mut state = lock(&self.shared.state);
            state.pending.insert(self.key, waker.clone());
            if state.wakes_at.is_none_or(|wakes_at| deadline < wakes_at) {
                state.wakes_at = Some(deadline);
                self.shared.wakeup.notify_one();
            }
            drop(state);
            self.waker = Some(waker.clone());
        }
        Poll::Pending
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        lock(&self.shared.state).pending.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::wait;

    #[test]
    fn earlier_timer_fires_before_later_one_set_first() {
        let timers = Timers::default();
        let hour = Duration::from_secs(3600);
        let short = Duration::from_millis(5);
        for _ in 0..3 {
            let started = moment();
            assert_eq!(wait(timers.timeout(short, timers.sleep(hour))), None);
            assert!(moment().since(started) >= short);
        }
        assert!(lock(&timers.0.state).pending.is_empty());
    }
}

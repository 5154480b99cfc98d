//! Simulated time, randomness and faults for unit tests. Inside [`run`], lease workers are tasks of
//! one runtime with a paused clock. Outside of it, everything here defers to the real system.

use core::{cell::Cell, future::poll_fn, task::Poll, time::Duration};

use tenure_core::{Moment, backend::StoreError};
use tokio::{
    runtime::{Builder, Handle},
    time::{Instant, sleep},
};

/// The lease TTL for which the delays are chosen.
pub(crate) const TTL: Duration = Duration::from_secs(1);

thread_local! {
    static STARTED_AT: Cell<Option<Instant>> = const { Cell::new(None) };
    static RANDOM_STATE: Cell<u64> = const { Cell::new(0) };
    static FAULT_PERCENT: Cell<u64> = const { Cell::new(0) };
}

/// Runs a test under the schedule that the seed selects.
pub(crate) fn run<T>(seed: u64, test: impl Future<Output = T>) -> T {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    RANDOM_STATE.set(seed);
    let output = runtime.block_on(async {
        STARTED_AT.set(Some(Instant::now()));
        test.await
    });
    drop(runtime);
    STARTED_AT.set(None);
    set_fault_percent(0);
    output
}

pub(crate) fn is_active() -> bool {
    STARTED_AT.get().is_some()
}

pub(crate) fn set_fault_percent(percent: u64) {
    FAULT_PERCENT.set(percent);
}

/// The next number of SplitMix64, or `None` outside of a simulation.
pub(super) fn random() -> Option<u64> {
    let mut state = RANDOM_STATE.get();
    let number = tenure_core::hash::splitmix64(&mut state);
    RANDOM_STATE.set(state);
    is_active().then_some(number)
}

pub(crate) fn below(bound: u64) -> u64 {
    random().unwrap_or(0) % bound
}

fn is_fault_due() -> bool {
    below(100) < FAULT_PERCENT.get()
}

/// Up to one and a half leases.
pub(crate) fn random_delay() -> Duration {
    TTL * u32::try_from(below(150)).unwrap() / 100
}

/// Lets other tasks run for some turns. As a fault, also lets time pass.
pub(crate) async fn preempt() {
    if is_fault_due() {
        sleep(random_delay()).await;
    }
    let mut turns = if below(4) == 1 { below(12) } else { 0 };
    poll_fn(|context| {
        if turns == 0 {
            return Poll::Ready(());
        }
        turns -= 1;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Delays, refuses or loses a store's request, and delays or loses its response.
pub(crate) async fn with_faults<T>(
    operation: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    preempt().await;
    if is_fault_due() {
        let why = String::from("the request failed");
        return Err(if below(4) == 0 {
            StoreError::Refused { why }
        } else {
            StoreError::Unavailable { why }
        });
    }
    let response = operation.await;
    preempt().await;
    if is_fault_due() {
        return Err(StoreError::Unavailable { why: String::from("the response was lost") });
    }
    response
}

pub(crate) fn moment() -> Moment {
    STARTED_AT
        .get()
        .map_or_else(tenure_clock::now, |start| Moment::default() + TTL + start.elapsed())
}

/// A simulation has no other thread for which the clock would have to be held.
pub(crate) fn paused_runtime() -> Option<Handle> {
    if is_active() { None } else { super::paused::paused_runtime() }
}

pub(crate) struct LeaseTimer(Option<super::platform::LeaseTimer>);

impl LeaseTimer {
    pub(crate) fn new() -> Self {
        Self((!is_active()).then(super::platform::LeaseTimer::new))
    }

    pub(crate) async fn sleep_until(&mut self, deadline: Option<Moment>) {
        match (&mut self.0, deadline) {
            (Some(timer), _) => timer.sleep_until(deadline).await,
            (None, Some(deadline)) => {
                sleep(deadline.since(moment()).max(Duration::from_millis(1))).await;
            }
            (None, None) => core::future::pending().await,
        }
    }
}

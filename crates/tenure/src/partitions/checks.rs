//! Repeats a participant's eligibility check for each partition.

use core::{fmt, pin::Pin, time::Duration};
use std::{collections::VecDeque, sync::Arc};

use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};

/// How many checks of one participant run at once.
const MAX_CONCURRENT_CHECKS: usize = 8;

type CheckFn = dyn Fn(u32) -> Pin<Box<dyn Future<Output = bool> + Send>> + Send + Sync;

/// The application's check, with its interval.
#[derive(Clone)]
pub(super) struct EligibleCheck {
    function: Arc<CheckFn>,
    interval: Duration,
}

impl fmt::Debug for EligibleCheck {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("EligibleCheck").field("interval", &self.interval).finish()
    }
}

impl EligibleCheck {
    pub(super) fn new(interval: Duration, function: Arc<CheckFn>) -> Self {
        Self { function, interval }
    }
}

/// Asks about one partition after the other, and about each once per interval at most.
#[derive(Debug)]
pub(super) struct CheckRunner {
    check: EligibleCheck,
    permits: Arc<Semaphore>,
    /// The partitions whose check is not running, with the time when it is due.
    idle: VecDeque<(Instant, u32)>,
    running: JoinSet<(Instant, u32, bool)>,
}

impl CheckRunner {
    pub(super) fn new(check: EligibleCheck, partitions: u32) -> Self {
        let now = Instant::now();
        Self {
            check,
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_CHECKS)),
            idle: (0..partitions).map(|partition| (now, partition)).collect(),
            running: JoinSet::new(),
        }
    }

    /// One check. It fails if it takes longer than the interval.
    pub(super) fn check(&self, partition: u32) -> impl Future<Output = bool> + use<> {
        let (check, permits) = (self.check.clone(), Arc::clone(&self.permits));
        async move {
            let _permit = permits.acquire().await;
            timeout(check.interval, (check.function)(partition)).await.unwrap_or(false)
        }
    }

    /// Returns the next result. A partition that this participant leads is not checked.
    ///
    /// Cancel safety: safe.
    pub(super) async fn next(&mut self, is_leading: impl Fn(u32) -> bool) -> (u32, bool) {
        loop {
            let next = self.idle.front().filter(|_| self.running.len() < MAX_CONCURRENT_CHECKS);
            let next = next.copied();
            tokio::select! {
                biased;
                Some(result) = self.running.join_next() => {
                    let (due_at, partition, passed) =
                        result.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
                    self.schedule(due_at, partition);
                    return (partition, passed);
                }
                Some(partition) = when_due(next) => {
                    self.idle.pop_front();
                    let due_at = Instant::now() + self.check.interval;
                    if is_leading(partition) {
                        self.schedule(due_at, partition);
                    } else {
                        let check = self.check(partition);
                        self.running.spawn(async move { (due_at, partition, check.await) });
                    }
                }
            }
        }
    }

    fn schedule(&mut self, due_at: Instant, partition: u32) {
        let position = self.idle.partition_point(|(other, _)| *other <= due_at);
        self.idle.insert(position, (due_at, partition));
    }
}

async fn when_due(next: Option<(Instant, u32)>) -> Option<u32> {
    let (due_at, partition) = next?;
    // A timer would delay each overdue check by a millisecond.
    if due_at > Instant::now() {
        sleep_until(due_at).await;
    }
    Some(partition)
}

//! Retries scenarios with real leases if the host stalled.
//!
//! A host that stalls for longer than a lease rightly loses it, so such a run proves nothing about
//! the store. A monitor thread measures scheduling and disk stalls. If a scenario fails and the
//! host stalled for more than a quarter of the lease, the scenario is retried and the retry is
//! logged. A failure without a stall is reported immediately, and the number of attempts is
//! bounded. A safety violation is never retried.

use std::{
    any::Any,
    fs::File,
    io::Write,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use crate::safety::VIOLATION;

/// Maximum number of attempts per scenario.
const MAX_ATTEMPTS: u32 = 5;
/// How often the clock is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);
/// Number of samples between two fsyncs. Many grants wait for an fsync, so disk stalls count too.
const SAMPLES_PER_FSYNC: u32 = 20;

/// Measures the host's longest stall.
#[derive(Debug)]
struct StallMonitor {
    max_stall_ns: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl StallMonitor {
    fn start() -> Self {
        let max_stall_ns = Arc::new(AtomicU64::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let max_stall = Arc::clone(&max_stall_ns);
        let stop_flag = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            // Without a file, only scheduling stalls are measured.
            let mut file = tempfile::tempfile().ok();
            let mut samples = 0;
            while samples == 0 || !stop_flag.load(SeqCst) {
                let started = Instant::now();
                std::thread::sleep(SAMPLE_INTERVAL);
                samples += 1;
                if samples % SAMPLES_PER_FSYNC == 0 {
                    write_and_fsync(&mut file);
                }
                let stall = started.elapsed().saturating_sub(SAMPLE_INTERVAL);
                max_stall.fetch_max(u64::try_from(stall.as_nanos()).unwrap_or(u64::MAX), SeqCst);
            }
        });
        Self { max_stall_ns, stop, thread: Some(thread) }
    }

    /// Stops the monitor first, so that a stall that is still in progress counts.
    fn max_stall(self) -> Duration {
        let max_stall_ns = Arc::clone(&self.max_stall_ns);
        drop(self);
        Duration::from_nanos(max_stall_ns.load(SeqCst))
    }
}

fn write_and_fsync(file: &mut Option<File>) {
    let written = file.as_mut().map(|file| file.write_all(b".").and_then(|()| file.sync_data()));
    // Stop probing the disk after an error: a full disk is not a stall.
    if written.is_some_and(|written| written.is_err()) {
        *file = None;
    }
}

impl Drop for StallMonitor {
    fn drop(&mut self) {
        self.stop.store(true, SeqCst);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// What to do after a failed attempt.
enum RetryDecision {
    Retry,
    Fail(Box<dyn Any + Send>),
}

fn decide_retry(
    attempt: u32,
    ttl: Duration,
    stall: Duration,
    panic: Box<dyn Any + Send>,
) -> RetryDecision {
    let message = panic.downcast_ref::<String>().map(String::as_str);
    let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
    let is_violation = message.is_some_and(|message| message.contains(VIOLATION));
    if is_violation || stall <= ttl / 4 || attempt >= MAX_ATTEMPTS {
        return RetryDecision::Fail(panic);
    }
    // Log every retry, so that they can be counted.
    let mut err = std::io::stderr();
    let _ = writeln!(
        err,
        "STALL: the host stalled for {stall:.0?} while leases of {ttl:?} were held; \
         attempt {attempt} of {MAX_ATTEMPTS} is inconclusive, retrying"
    );
    RetryDecision::Retry
}

/// Runs a scenario that holds leases of `ttl`, passing it the attempt number.
///
/// # Panics
/// If the scenario panics without a stall, with a safety violation, or on the last attempt.
pub fn retry_on_stall(ttl: Duration, scenario: impl Fn(u32)) {
    for attempt in 1.. {
        let monitor = StallMonitor::start();
        let Err(panic) = catch_unwind(AssertUnwindSafe(|| scenario(attempt))) else { return };
        if let RetryDecision::Fail(panic) = decide_retry(attempt, ttl, monitor.max_stall(), panic) {
            resume_unwind(panic);
        }
    }
}

/// Like [`retry_on_stall`], for an async scenario.
///
/// # Panics
/// As [`retry_on_stall`].
pub async fn retry_on_stall_async<W>(ttl: Duration, scenario: impl Fn(u32) -> W)
where
    W: Future<Output = ()> + Send + 'static,
{
    for attempt in 1.. {
        let monitor = StallMonitor::start();
        // Spawn a task, so that a panic can be caught as a `JoinError`.
        let Err(error) = tokio::spawn(scenario(attempt)).await else { return };
        let Ok(panic) = error.try_into_panic() else { return };
        if let RetryDecision::Fail(panic) = decide_retry(attempt, ttl, monitor.max_stall(), panic) {
            resume_unwind(panic);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_without_stall_is_not_retried() {
        let attempts = AtomicU64::new(0);
        let failed = catch_unwind(AssertUnwindSafe(|| {
            // No stall reaches a quarter of this ttl.
            retry_on_stall(Duration::from_secs(3600), |_| {
                attempts.fetch_add(1, SeqCst);
                panic!("as expected");
            });
        }));
        assert!(failed.is_err());
        assert_eq!(attempts.load(SeqCst), 1);
    }

    #[tokio::test]
    async fn failure_during_stall_is_retried() {
        let attempts = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&attempts);
        // With a zero ttl, any delay counts as a stall.
        retry_on_stall_async(Duration::ZERO, move |attempt| {
            let attempts = Arc::clone(&counted);
            async move {
                attempts.fetch_add(1, SeqCst);
                tokio::time::sleep(SAMPLE_INTERVAL * 4).await;
                assert!(attempt >= 3, "as expected");
            }
        })
        .await;
        assert_eq!(attempts.load(SeqCst), 3);
    }

    #[test]
    fn a_safety_violation_is_not_retried_after_a_stall() {
        let failed = catch_unwind(|| {
            retry_on_stall(Duration::ZERO, |attempt| {
                std::thread::sleep(SAMPLE_INTERVAL * 4);
                crate::assert_safe!(attempt > 1, "planted");
            });
        });
        assert!(failed.is_err());
    }

    #[test]
    fn persistent_failure_exhausts_attempts() {
        let failed = catch_unwind(|| {
            retry_on_stall(Duration::ZERO, |_| {
                std::thread::sleep(SAMPLE_INTERVAL * 4);
                panic!("as expected");
            });
        });
        assert!(failed.is_err());
    }
}

//! Decides when work counts as stalled, because it has not called `Lead::check` for too long.

use core::{
    sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tenure_core::Moment;

use crate::system;

/// Whose checks show that the work is alive. It only moves down this list.
///
/// A request handler can look the tenure up by name and check it too, which would hide that the work
/// hangs. But some work leaves all its checks to such other tasks.
#[repr(u8)]
enum CountedChecks {
    /// The application holds the `Leadership` itself, so the library cannot tell what the work is.
    Any,
    /// The library runs the work, which has not made a check yet.
    AnyUntilOwn,
    OnlyOwn,
}

/// Lock-free, because any thread may check, and the lease worker must not wait for it.
#[derive(Debug)]
pub(super) struct StallDetector {
    timeout: Duration,
    last_check_nanos: AtomicU64,
    /// A [`CountedChecks`].
    counted: AtomicU8,
}

impl StallDetector {
    pub(super) fn new(timeout: Duration) -> Self {
        let last_check_nanos = AtomicU64::new(system::moment().as_nanos());
        Self { timeout, last_check_nanos, counted: AtomicU8::new(CountedChecks::Any as u8) }
    }

    pub(super) fn stalls_at(&self) -> Moment {
        Moment::from_nanos(self.last_check_nanos.load(Relaxed)) + self.timeout
    }

    pub(super) fn on_work_known(&self) {
        self.counted.fetch_max(CountedChecks::AnyUntilOwn as u8, Relaxed);
    }

    pub(super) fn on_check(&self, is_own: bool) {
        let counted = self.counted.load(Relaxed);
        if is_own && counted == CountedChecks::AnyUntilOwn as u8 {
            self.counted.store(CountedChecks::OnlyOwn as u8, Relaxed);
        }
        if is_own || counted != CountedChecks::OnlyOwn as u8 {
            self.last_check_nanos.fetch_max(system::moment().as_nanos(), Relaxed);
        }
    }
}

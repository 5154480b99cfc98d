//! The only place in this crate that reads the local clock for comparison with the server's.

use rustix::time::{ClockId, clock_gettime};
use tenure_core::Moment;

/// Reads `CLOCK_BOOTTIME`, so that a local suspend is not mistaken for a jump of the server's
/// clock.
pub(crate) fn now() -> Moment {
    let time = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Moment::from_nanos(seconds * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0))
}

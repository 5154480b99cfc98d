//! The clocks of this machine.

pub use tenure_clock::{monotonic_nanos, now as moment, wall_time};
#[cfg(node)]
use tenure_replica::Now;

/// Reads both the boot-time clock and the wall clock.
#[cfg(node)]
#[must_use]
pub fn now() -> Now {
    Now { moment: moment(), wall: wall_time() }
}

//! The clocks of this crate.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{SystemTime, UNIX_EPOCH},
};

use rustix::time::{ClockId, clock_gettime};
use tenure_core::{Moment, WallTime};

/// The current time on `CLOCK_BOOTTIME`, which holders use too.
pub(crate) fn moment() -> Moment {
    let time = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Moment::from_nanos(seconds * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap_or(0))
}

/// The timestamp for a Lease. Waiters detect a renewal only by its new timestamp, so this keeps
/// increasing when the wall clock is set back.
pub(crate) fn stamp() -> WallTime {
    static CLOCK: Stamps = Stamps { booted: AtomicU64::new(0) };
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    CLOCK.at(u64::try_from(wall.as_micros()).unwrap_or(0), moment())
}

struct Stamps {
    /// The latest boot time implied by the wall clock, in microseconds.
    booted: AtomicU64,
}

impl Stamps {
    fn at(&self, wall: u64, now: Moment) -> WallTime {
        let up = now.as_nanos() / 1_000;
        let booted = wall.saturating_sub(up);
        WallTime::from_micros(self.booted.fetch_max(booted, Relaxed).max(booted) + up)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_follow_a_clock_forward_and_never_back() {
        let stamps = Stamps { booted: AtomicU64::new(0) };
        let at = |wall, up: u64| stamps.at(wall, Moment::from_nanos(up * 1_000)).as_micros();
        assert_eq!([at(1_000, 10), at(500, 20), at(9_000, 30)], [1_000, 1_010, 9_000]);
    }
}

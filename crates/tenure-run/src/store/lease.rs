//! The lease deadline, shared by the store thread with the threads that enforce it.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tenure::Leadership;
use tenure_core::{Moment, Token};
use tenure_quorum::clock;

/// The current leadership, shared with the threads that enforce its deadline. Clearing it signals
/// that the work has stopped.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedLease(Arc<Mutex<Option<Arc<Leadership>>>>);

impl SharedLease {
    pub(super) fn set(&self, leadership: Option<Arc<Leadership>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = leadership;
    }

    /// Until when the lease is valid locally.
    pub(crate) fn deadline(&self) -> Option<Moment> {
        let leadership = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        deadline_from(clock::moment, || leadership.as_ref()?.remaining())
    }

    /// The TTL of the current lease.
    pub(crate) fn ttl(&self) -> Option<Duration> {
        let leadership = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        leadership.as_ref().map(|leadership| leadership.ttl())
    }

    /// The token, while the lease is valid.
    pub(crate) fn token(&self) -> Option<Token> {
        let leadership = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        leadership.as_ref()?.check().ok()
    }
}

/// Converts a remaining time to a deadline. The clock is read first, so a pause between the two
/// calls can only make the deadline earlier.
fn deadline_from(
    now: impl FnOnce() -> Moment,
    remaining: impl FnOnce() -> Option<Duration>,
) -> Option<Moment> {
    let now = now();
    Some(now + remaining()?)
}

#[cfg(test)]
mod tests {
    use core::cell::Cell;

    use super::*;

    #[test]
    fn pause_between_clock_reads_never_extends_the_lease() {
        // Each clock read is followed by a pause of 50 ns; the lease ends at 100.
        let now = Cell::new(10);
        let read_clock = || now.replace(now.get() + 50);
        let end = deadline_from(
            || Moment::from_nanos(read_clock()),
            || Some(Duration::from_nanos(100 - read_clock())),
        );
        assert!(end.is_some_and(|end| end <= Moment::from_nanos(100)), "{end:?}");
    }
}

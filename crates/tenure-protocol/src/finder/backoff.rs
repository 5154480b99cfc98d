//! Exponential backoff with seeded jitter.

use core::time::Duration;
use tenure_core::{Moment, hash::splitmix64};

/// A seeded random number generator.
#[derive(Debug)]
pub(super) struct Jitter(u64);

impl Jitter {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A random duration from zero to `max`.
    pub(super) fn up_to(&mut self, max: Duration) -> Duration {
        let bits = splitmix64(&mut self.0);
        max * u32::try_from(bits >> 48).unwrap_or(0) / u32::from(u16::MAX)
    }
}

/// A delay that doubles up to a maximum, and the end of the current wait.
#[derive(Debug)]
pub(super) struct Backoff {
    initial: Duration,
    max: Duration,
    next_delay: Duration,
    wait_until: Moment,
}

impl Backoff {
    pub(super) fn new([initial, max]: [Duration; 2]) -> Self {
        Self { initial, max, next_delay: initial, wait_until: Moment::default() }
    }

    pub(super) fn wait_until(&self) -> Moment {
        self.wait_until
    }

    /// Starts a wait of half to all of the next delay.
    pub(super) fn start_wait(&mut self, from: Moment, jitter: &mut Jitter) {
        self.wait_until = from + self.next_delay / 2 + jitter.up_to(self.next_delay / 2);
        self.next_delay = (self.next_delay * 2).min(self.max);
    }

    /// Shortens the current wait and the next delay to at most `max`.
    pub(super) fn limit(&mut self, max: Duration, now: Moment) {
        self.next_delay = self.next_delay.min(max);
        self.wait_until = self.wait_until.min(now + max);
    }

    pub(super) fn reset(&mut self) {
        self.next_delay = self.initial;
        self.wait_until = Moment::default();
    }
}

//! Exponential backoff with jitter.

use std::time::Duration;

/// Doubling delays (10, 20, 40 ... ms) up to a maximum, each jittered to between 50% and 100%.
#[derive(Debug)]
pub(crate) struct Backoff {
    initial: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    pub(crate) fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, next: initial }
    }

    /// Returns the next delay.
    pub(crate) fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.max);
        jittered(delay)
    }

    /// Restarts from the initial delay, after a success.
    pub(crate) fn reset(&mut self) {
        self.next = self.initial;
    }
}

/// Between half and all of `delay`; all of it if the RNG fails.
pub(crate) fn jittered(delay: Duration) -> Duration {
    delay / 2 + random_up_to(delay / 2)
}

/// Between zero and all of `delay`; all of it if the RNG fails.
pub(crate) fn random_up_to(delay: Duration) -> Duration {
    let fraction = getrandom::u32().map_or(1.0, |random| f64::from(random) / f64::from(u32::MAX));
    delay.mul_f64(fraction)
}

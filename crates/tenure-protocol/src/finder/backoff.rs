//! Exponential backoff with seeded jitter.

use core::time::Duration;
use tenure_core::Moment;

/// A seeded random number generator (`SplitMix64`).
#[derive(Debug)]
pub(super) struct Jitter(u64);

impl Jitter {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A random duration from zero to `max`.
    pub(super) fn up_to(&mut self, max: Duration) -> Duration {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        max * u32::try_from(bits >> 48).unwrap_or(0) / u32::from(u16::MAX)
    }
}

/// A delay that doubles up to a maximum, and the end of the current wait.
#[derive(Debug)]
pub(super) struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
    until: Moment,
}

impl Backoff {
    pub(super) fn new([first, max]: [Duration; 2]) -> Self {
        Self { first, max, next: first, until: Moment::default() }
    }

    pub(super) fn until(&self) -> Moment {
        self.until
    }

    /// Starts a wait of half to all of the next delay.
    pub(super) fn wait(&mut self, from: Moment, jitter: &mut Jitter) {
        self.until = from + self.next / 2 + jitter.up_to(self.next / 2);
        self.next = (self.next * 2).min(self.max);
    }

    /// Shortens the current wait and the next delay to at most `max`.
    pub(super) fn limit(&mut self, max: Duration, now: Moment) {
        self.next = self.next.min(max);
        self.until = self.until.min(now + max);
    }

    pub(super) fn reset(&mut self) {
        self.next = self.first;
        self.until = Moment::default();
    }
}

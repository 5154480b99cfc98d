//! A deterministic random number generator.

use core::time::Duration;

use tenure_core::hash;

/// A seeded pseudorandom number generator.
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    /// Creates a generator from a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        // Scramble the seed, so that similar seeds give unrelated runs.
        let mut rng = Self(seed ^ 0x5851_f42d_4c95_7f2d);
        rng.draw();
        rng
    }

    /// Returns the next random number.
    pub fn draw(&mut self) -> u64 {
        hash::splitmix64(&mut self.0)
    }

    /// Returns a number below `bound`, or zero if `bound` is zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.draw() % bound.max(1)
    }

    /// Returns an index into a slice of this length.
    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or(0)
    }

    /// Returns a number from `low` to `high`, inclusive.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// Returns a duration from zero to `max`, inclusive.
    pub fn up_to(&mut self, max: Duration) -> Duration {
        Duration::from_nanos(self.between(0, u64::try_from(max.as_nanos()).unwrap_or(1 << 63)))
    }

    /// Returns true with the given probability, in thousandths.
    pub fn permille(&mut self, probability: u32) -> bool {
        // Do not draw at probability zero, so that adding a disabled fault does not change existing
        // runs.
        probability > 0 && self.below(1000) < u64::from(probability)
    }

    /// Returns true with the given probability, in percent.
    pub fn percent(&mut self, probability: u32) -> bool {
        self.permille(probability * 10)
    }

    /// Returns a random element. Panics if `choices` is empty.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }
}

/// The `SplitMix64` finalizer, which hashes one number to another.
#[must_use]
pub fn mix64(number: u64) -> u64 {
    hash::mix64(number)
}

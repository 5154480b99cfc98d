//! Adapts the ttl to the observed renewal latency.
//!
//! A lease is renewed at least every `ttl / 4`. It must survive two lost renewals in a row and a
//! third that is as slow as the slowest recent one: `ttl >= 3 * ttl / 4 + rtt + late`, where `rtt`
//! is the maximum time from a renewal to its acknowledgement, and `late` is the maximum delay with
//! which this process woke up for one. Solved for the ttl:
//!
//! `ttl = 4 * (rtt + late)`
//!
//! The ttl is also at least four thirds of the maximum time by which an acknowledgement was overdue
//! for any reason, counted from when the next renewal was scheduled. Such a lease would just have
//! survived `ttl / 4 + overdue`.
//!
//! Work that must stop before the lease expires needs part of the ttl for that: the *reserve*. The
//! rest must cover the most overdue renewal, and one that takes 1.5 times `rtt + late`: `ttl >= ttl
//! / 4 + max(overdue, 3 / 2 * (rtt + late)) + reserve`. Without a reserve this adds no constraint.
//!
//! Sources: the requirement `(k + 1) * interval + rtt + stalls`, which tolerates k lost renewals,
//! is that of failure detectors with bounded heartbeat delay (W. Chen, S. Toueg, M. Aguilera, "On
//! the Quality of Service of Failure Detectors", DSN 2000). Accounting for the process's own
//! slowness is from A. Dadgar, J. Phillips, J. Currey, "Lifeguard: Local Health Awareness for More
//! Accurate Failure Detection" (2018). The estimator uses the maximum instead of a lower quantile,
//! so no observed delay would have lost the lease.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::Ttl;

#[doc(hidden)]
pub use crate::compat::timing_adaptive::*;

/// Acknowledgements per slot of the sliding window. The ttl decreases only at the end of a slot,
/// and by at most half.
pub const SLOT: u32 = 16;
/// Slots in the sliding window: a sample counts for this many times [`SLOT`] renewals.
pub const SLOTS: usize = 128;
/// The ttl before any renewal was measured: long enough for a busy host and a slow network, yet
/// short enough for a quick failover.
const INITIAL_TTL: Ttl = Ttl(2_000);

/// The bounds of an adaptive ttl.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TtlRange {
    shortest: Ttl,
    longest: Ttl,
}

/// The lower bound is greater than the upper bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a ttl from {shortest} to {longest}: the minimum must not exceed the maximum")]
pub struct TtlRangeError {
    /// The lower bound as given.
    pub shortest: Ttl,
    /// The upper bound as given.
    pub longest: Ttl,
}

impl TtlRange {
    /// The default range of a service: fixed at [`Ttl::USUAL`].
    pub const USUAL: Self = Self { shortest: Ttl::USUAL, longest: Ttl::USUAL };

    /// Creates a range with these bounds.
    ///
    /// # Errors
    /// [`TtlRangeError`] when `shortest` is above `longest`.
    pub fn new(shortest: Ttl, longest: Ttl) -> Result<Self, TtlRangeError> {
        if shortest <= longest {
            Ok(Self { shortest, longest })
        } else {
            Err(TtlRangeError { shortest, longest })
        }
    }

    /// The lower bound.
    #[must_use]
    pub fn shortest(self) -> Ttl {
        self.shortest
    }

    /// The upper bound.
    #[must_use]
    pub fn longest(self) -> Ttl {
        self.longest
    }

    /// The initial ttl: two seconds, clamped to the range.
    #[must_use]
    pub fn first(self) -> Ttl {
        INITIAL_TTL.clamp(self.shortest, self.longest)
    }

    /// Raises the lower bound to `length`, but not above the upper bound.
    #[must_use]
    pub fn at_least(self, length: Duration) -> Self {
        let shortest = whole_millis(length).clamp(self.shortest.0, self.longest.0);
        Self { shortest: Ttl(shortest), ..self }
    }

    /// Whether both bounds are equal.
    #[must_use]
    pub fn is_fixed(self) -> bool {
        self.shortest == self.longest
    }

    /// Rounds up to the next step. Steps are 25% apart, so that small variations in latency change
    /// nothing, and depend only on the bounds.
    fn step(self, at_least: Duration) -> Ttl {
        let shortest = self.shortest.0;
        let longest = self.longest.0;
        let wanted = whole_millis(at_least);
        let mut step = shortest;
        while step < wanted && step < longest {
            step = step.saturating_add(step.div_ceil(4));
        }
        Ttl(step.min(longest))
    }
}

/// Rounded up.
fn whole_millis(length: Duration) -> u32 {
    u32::try_from(length.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX)
}

impl From<Ttl> for TtlRange {
    /// A fixed ttl.
    fn from(ttl: Ttl) -> Self {
        Self { shortest: ttl, longest: ttl }
    }
}

/// The maximum of each measurement over a period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Peaks {
    rtt: Duration,
    late: Duration,
    overdue: Duration,
}

impl Peaks {
    fn merge(self, other: Self) -> Self {
        Self {
            rtt: self.rtt.max(other.rtt),
            late: self.late.max(other.late),
            overdue: self.overdue.max(other.overdue),
        }
    }

    /// The ttl that survives these peaks, with `reserve` left to stop the work.
    fn required_ttl(self, reserve: Duration) -> Duration {
        let delay = self.rtt.saturating_add(self.late);
        let padded_delay = delay.saturating_add(delay / 2);
        let margin = self.overdue.max(padded_delay).saturating_add(reserve);
        delay.saturating_mul(4).max(margin.saturating_mul(4) / 3)
    }
}

/// Estimates the required ttl from renewal latency.
///
/// It increases immediately and decreases slowly: after every [`SLOT`] acknowledgements it drops to
/// what the last [`SLOTS`] slots required, but by at most half.
#[derive(Debug, Clone)]
pub struct TtlEstimator {
    range: TtlRange,
    wanted: Ttl,
    /// How long it takes to stop the work.
    reserve: Duration,
    /// Oldest first; the last one is not full yet.
    slots: VecDeque<Peaks>,
    /// Acknowledgements in the slot that is not full.
    filled: u32,
}

impl TtlEstimator {
    /// Creates an estimator that starts at the upper bound.
    #[must_use]
    pub fn new(range: TtlRange) -> Self {
        let slots = VecDeque::from([Peaks::default()]);
        Self { range, wanted: range.longest, reserve: Duration::ZERO, slots, filled: 0 }
    }

    /// Creates an estimator that starts at [`TtlRange::first`].
    #[must_use]
    pub fn begin(range: TtlRange) -> Self {
        Self { wanted: range.first(), ..Self::new(range) }
    }

    /// The bounds.
    #[must_use]
    pub fn range(&self) -> TtlRange {
        self.range
    }

    /// Changes the bounds, keeping the samples.
    pub fn set_range(&mut self, range: TtlRange) {
        self.range = range;
        let required = self.required_ttl();
        self.wanted = range.step(required.max(self.wanted.get()));
    }

    /// Sets the time needed to stop the work before the lease expires.
    pub fn set_reserve(&mut self, reserve: Duration) {
        self.reserve = reserve;
        self.lengthen();
    }

    /// The target ttl.
    #[must_use]
    pub fn wanted(&self) -> Ttl {
        self.wanted
    }

    /// Starts from a ttl that was measured elsewhere. Only local samples decrease it.
    pub fn begin_with(&mut self, length: Duration) {
        self.wanted = self.wanted.max(self.range.step(length));
    }

    /// Records that this process woke up later than scheduled.
    pub fn woke_late(&mut self, late: Duration) {
        self.record(Peaks { late, ..Peaks::default() });
    }

    /// Records that a lease of this length expired. The ttl that would have sufficed is unknown, so
    /// the next one is a third longer.
    pub fn lost(&mut self, lease: Duration) {
        self.record(Peaks { overdue: lease, ..Peaks::default() });
    }

    /// Records an acknowledgement that arrived `rtt` after its renewal was sent, and `overdue`
    /// after the scheduled time of the renewal following the last acknowledged one.
    pub fn acknowledged(&mut self, rtt: Duration, overdue: Duration) {
        self.record(Peaks { rtt, overdue, ..Peaks::default() });
        if self.range.is_fixed() {
            return;
        }
        self.filled += 1;
        if self.filled < SLOT {
            return;
        }
        self.filled = 0;
        let required = self.required_ttl();
        self.wanted = self.wanted.min(self.range.step(required.max(self.wanted.get() / 2)));
        self.slots.push_back(Peaks::default());
        if self.slots.len() > SLOTS {
            self.slots.pop_front();
        }
    }

    fn record(&mut self, sample: Peaks) {
        if self.range.is_fixed() {
            return;
        }
        if let Some(slot) = self.slots.back_mut() {
            *slot = slot.merge(sample);
        }
        self.lengthen();
    }

    fn lengthen(&mut self) {
        let required = self.required_ttl();
        if required > self.wanted.get() {
            self.wanted = self.range.step(required);
        }
    }

    /// The worst cases may coincide, so use the maximum of each measurement.
    fn required_ttl(&self) -> Duration {
        self.slots.iter().copied().fold(Peaks::default(), Peaks::merge).required_ttl(self.reserve)
    }
}

#[cfg(test)]
mod tests;

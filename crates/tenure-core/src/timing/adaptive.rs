//! How long a lease has to be, from what its renewals went through.
//!
//! A lease of `ttl` is renewed every `ttl / 4`, or sooner. It survives when two renewals in a row are lost
//! and the third takes as long as any lately took: `ttl >= 3 * ttl / 4 + trip + late`, where
//! `trip` is the longest time from a renewal to its acknowledgement and `late` the longest
//! time by which this process woke too late for one. Solved for the ttl:
//!
//! `ttl = 4 * (trip + late)`
//!
//! Besides, no lease is shorter than four thirds of the longest time by which an acknowledgement
//! was overdue, for whatever reason: counted from the moment at which the next renewal was planned.
//! A lease of that length would just have survived `ttl / 4 + overdue`.
//!
//! Work that must have stopped when the lease is over needs a part of it for that, the *reserve*.
//! What is left must outlast a renewal that is overdue as long as any was, and one that takes half
//! as long again as `trip + late`: `ttl >= ttl / 4 + max(overdue, 3 / 2 * (trip + late)) + reserve`.
//! Without a reserve that asks for nothing more.
//!
//! Sources: the need of a lease, `(k + 1) * interval + trip + stalls` with k lost renewals
//! tolerated, is that of failure detectors with a bound on the heartbeat's delay (W. Chen,
//! S. Toueg, M. Aguilera, "On the Quality of Service of Failure Detectors", DSN 2000); that a
//! process judges its own slowness before it blames others is from A. Dadgar, J. Phillips,
//! J. Currey, "Lifeguard: Local Health Awareness for More Accurate Failure Detection" (2018).
//! The quantile is the highest one, the maximum: of all things that were seen, none would have
//! cost the lease.

use alloc::collections::VecDeque;
use core::time::Duration;

use super::Ttl;

/// Acknowledgements that one slot of the memory covers. A lease is shortened at the end of a
/// slot only, and to no less than half.
pub const SLOT: u32 = 16;
/// Slots that are remembered: what a lease needed counts for this many times [`SLOT`] renewals.
pub const SLOTS: usize = 128;
/// What a lease begins with, before anything is known about its renewals: enough for a busy
/// machine and a slow network, and no long time without a leader.
const FIRST: Ttl = Ttl(2_000);

/// Bounds between which the length of a lease follows what its renewals go through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TtlRange {
    shortest: Ttl,
    longest: Ttl,
}

/// Bounds that are the wrong way round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a ttl from {shortest} to {longest}: the first must not be the longer one")]
pub struct TtlRangeError {
    /// The lower bound as given.
    pub shortest: Ttl,
    /// The upper bound as given.
    pub longest: Ttl,
}

impl TtlRange {
    /// The lease of a service when nobody chooses one: [`Ttl::USUAL`], and no other.
    pub const USUAL: Self = Self { shortest: Ttl::USUAL, longest: Ttl::USUAL };

    /// A lease between these two.
    ///
    /// # Errors
    /// [`TtlRangeError`] when `shortest` is above `longest`.
    pub fn new(shortest: Ttl, longest: Ttl) -> Result<Self, TtlRangeError> {
        match shortest <= longest {
            true => Ok(Self { shortest, longest }),
            false => Err(TtlRangeError { shortest, longest }),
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

    /// The length to begin with: two seconds, or the bound that is nearer.
    #[must_use]
    pub fn first(self) -> Ttl {
        FIRST.clamp(self.shortest, self.longest)
    }

    /// This range, but never shorter than `length`, as far as the upper bound allows.
    #[must_use]
    pub fn at_least(self, length: Duration) -> Self {
        let shortest = whole_millis(length).clamp(self.shortest.0, self.longest.0);
        Self { shortest: Ttl(shortest), ..self }
    }

    /// Whether there is nothing to choose.
    #[must_use]
    pub fn is_fixed(self) -> bool {
        self.shortest == self.longest
    }

    /// The step at or above this length. Steps are a quarter apart, so that small changes of
    /// what is measured change nothing, and are the same for every lease with these bounds.
    fn step(self, at_least: Duration) -> Ttl {
        let (shortest, longest) = (self.shortest.0, self.longest.0);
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
    /// A lease of one length.
    fn from(ttl: Ttl) -> Self {
        Self { shortest: ttl, longest: ttl }
    }
}

/// The worst of everything seen for a while.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Peaks {
    trip: Duration,
    late: Duration,
    overdue: Duration,
}

impl Peaks {
    fn or(self, other: Self) -> Self {
        Self {
            trip: self.trip.max(other.trip),
            late: self.late.max(other.late),
            overdue: self.overdue.max(other.overdue),
        }
    }

    /// The lease that would have survived it, and had this much left to stop the work.
    fn need(self, reserve: Duration) -> Duration {
        let delay = self.trip.saturating_add(self.late);
        let worse = delay.saturating_add(delay / 2);
        let outlasts = self.overdue.max(worse).saturating_add(reserve);
        delay.saturating_mul(4).max(outlasts.saturating_mul(4) / 3)
    }
}

/// Measures what renewals go through, and says how long the lease should be.
///
/// Longer at once, shorter slowly: after every [`SLOT`] acknowledgements it goes down to what the
/// last [`SLOTS`] slots needed, but by no more than half.
#[derive(Debug, Clone)]
pub struct Pace {
    range: TtlRange,
    wanted: Ttl,
    /// How long it takes to stop the work.
    reserve: Duration,
    /// Oldest first; the last one is not full yet.
    slots: VecDeque<Peaks>,
    /// Acknowledgements in the slot that is not full.
    filled: u32,
}

impl Pace {
    /// Nothing was seen yet: the longest lease.
    #[must_use]
    pub fn new(range: TtlRange) -> Self {
        let slots = VecDeque::from([Peaks::default()]);
        Self { range, wanted: range.longest, reserve: Duration::ZERO, slots, filled: 0 }
    }

    /// Nothing was seen yet, and [`TtlRange::first`] will do.
    #[must_use]
    pub fn begin(range: TtlRange) -> Self {
        Self { wanted: range.first(), ..Self::new(range) }
    }

    /// The bounds.
    #[must_use]
    pub fn range(&self) -> TtlRange {
        self.range
    }

    /// Other bounds from now on; what was seen still counts.
    pub fn set_range(&mut self, range: TtlRange) {
        self.range = range;
        let need = self.need();
        self.wanted = range.step(need.max(self.wanted.get()));
    }

    /// Stopping the work takes so long, and must be done when the lease is over.
    pub fn set_reserve(&mut self, reserve: Duration) {
        self.reserve = reserve;
        self.lengthen();
    }

    /// How long the lease should be now.
    #[must_use]
    pub fn wanted(&self) -> Ttl {
        self.wanted
    }

    /// The lease had this length by somebody else's measurements; only own ones shorten it.
    pub fn begin_with(&mut self, length: Duration) {
        self.wanted = self.wanted.max(self.range.step(length));
    }

    /// This process woke later than it had wished.
    pub fn woke_late(&mut self, late: Duration) {
        self.saw(Peaks { late, ..Peaks::default() });
    }

    /// A lease of this length has run out. What would have saved it is not known: the next one is
    /// a third longer.
    pub fn lost(&mut self, lease: Duration) {
        self.saw(Peaks { overdue: lease, ..Peaks::default() });
    }

    /// A renewal was acknowledged: `trip` after it was sent, and `overdue` after the moment at
    /// which the renewal that follows the last acknowledged one was planned.
    pub fn acknowledged(&mut self, trip: Duration, overdue: Duration) {
        self.saw(Peaks { trip, overdue, ..Peaks::default() });
        if self.range.is_fixed() {
            return;
        }
        self.filled += 1;
        if self.filled < SLOT {
            return;
        }
        self.filled = 0;
        let need = self.need();
        self.wanted = self.wanted.min(self.range.step(need.max(self.wanted.get() / 2)));
        self.slots.push_back(Peaks::default());
        if self.slots.len() > SLOTS {
            self.slots.pop_front();
        }
    }

    fn saw(&mut self, seen: Peaks) {
        if self.range.is_fixed() {
            return;
        }
        if let Some(slot) = self.slots.back_mut() {
            *slot = slot.or(seen);
        }
        self.lengthen();
    }

    fn lengthen(&mut self) {
        let need = self.need();
        if need > self.wanted.get() {
            self.wanted = self.range.step(need);
        }
    }

    /// All may come together, so what counts is the worst of each.
    fn need(&self) -> Duration {
        self.slots.iter().copied().fold(Peaks::default(), Peaks::or).need(self.reserve)
    }
}

#[cfg(test)]
mod tests;

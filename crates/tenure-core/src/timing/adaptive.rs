//! Adapts the ttl to the observed renewal latency.
//!
//! A lease is renewed at least every `ttl / 4`. It must survive two lost renewals in a row and a
//! third that is as slow as the slowest recent one: `ttl >= 3 * ttl / 4 + rtt + wake_delay`, where
//! `rtt` is the maximum time from a renewal to its acknowledgement, and `wake_delay` is the maximum
//! delay with which this process woke up to send a renewal. Solved for the ttl:
//!
//! `ttl = 4 * (rtt + wake_delay)`
//!
//! The ttl is also at least four thirds of the maximum time by which an acknowledgement was overdue
//! for any reason, counted from when the next renewal was scheduled. Such a lease would just have
//! survived `ttl / 4 + overdue`.
//!
//! Work that must stop before the lease expires needs part of the ttl for stopping: the *reserve*.
//! The rest must cover the most overdue renewal, and a renewal that takes 1.5 times `rtt +
//! wake_delay`. Without a reserve this adds no constraint:
//!
//! `ttl >= ttl / 4 + max(overdue, 3 / 2 * (rtt + wake_delay)) + reserve`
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

/// Acknowledgements per bucket of the sliding window. The ttl decreases only at the end of a
/// bucket, and by at most half.
pub const SAMPLES_PER_BUCKET: u32 = 16;
/// Buckets in the sliding window. A sample stays in the window for `WINDOW_BUCKETS` times
/// [`SAMPLES_PER_BUCKET`] renewals.
pub const WINDOW_BUCKETS: usize = 128;
/// The ttl before any renewal was measured: long enough for a busy host and a slow network, yet
/// short enough for a quick failover.
const INITIAL_TTL: Ttl = Ttl(2_000);

/// The bounds of an adaptive ttl.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TtlRange {
    min: Ttl,
    max: Ttl,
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
    /// The default range of a service: fixed at [`Ttl::DEFAULT`].
    pub const DEFAULT: Self = Self { min: Ttl::DEFAULT, max: Ttl::DEFAULT };

    /// Creates a range with these bounds.
    ///
    /// # Errors
    /// [`TtlRangeError`] when `min` is above `max`.
    pub fn new(min: Ttl, max: Ttl) -> Result<Self, TtlRangeError> {
        if min <= max {
            Ok(Self { min, max })
        } else {
            Err(TtlRangeError { shortest: min, longest: max })
        }
    }

    /// The lower bound.
    #[must_use]
    pub fn min_ttl(self) -> Ttl {
        self.min
    }

    /// The upper bound.
    #[must_use]
    pub fn max_ttl(self) -> Ttl {
        self.max
    }

    /// The initial ttl: two seconds, clamped to the range.
    #[must_use]
    pub fn first(self) -> Ttl {
        INITIAL_TTL.clamp(self.min, self.max)
    }

    /// Raises the lower bound to `duration`, but not above the upper bound.
    #[must_use]
    pub fn at_least(self, duration: Duration) -> Self {
        let min = millis_ceil(duration).clamp(self.min.0, self.max.0);
        Self { min: Ttl(min), ..self }
    }

    /// Whether both bounds are equal.
    #[must_use]
    pub fn is_fixed(self) -> bool {
        self.min == self.max
    }

    /// Rounds up to the next step. Steps are 25% apart, so that small variations in latency change
    /// nothing, and depend only on the bounds.
    fn round_up(self, duration: Duration) -> Ttl {
        let min_ms = self.min.0;
        let max_ms = self.max.0;
        let required_ms = millis_ceil(duration);
        let mut step = min_ms;
        while step < required_ms && step < max_ms {
            step = step.saturating_add(step.div_ceil(4));
        }
        Ttl(step.min(max_ms))
    }
}

/// The duration in milliseconds, rounded up.
fn millis_ceil(duration: Duration) -> u32 {
    u32::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX)
}

impl From<Ttl> for TtlRange {
    /// A fixed ttl.
    fn from(ttl: Ttl) -> Self {
        Self { min: ttl, max: ttl }
    }
}

/// The maximum of each measurement over a period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Peaks {
    rtt: Duration,
    wake_delay: Duration,
    overdue: Duration,
}

impl Peaks {
    fn merge(self, other: Self) -> Self {
        Self {
            rtt: self.rtt.max(other.rtt),
            wake_delay: self.wake_delay.max(other.wake_delay),
            overdue: self.overdue.max(other.overdue),
        }
    }

    /// The ttl that survives these peaks, with `stop_reserve` left to stop the work. The module's
    /// documentation derives the factors.
    fn required_ttl(self, stop_reserve: Duration) -> Duration {
        let delay = self.rtt.saturating_add(self.wake_delay);
        let padded_delay = delay.saturating_add(delay / 2);
        let margin = self.overdue.max(padded_delay).saturating_add(stop_reserve);
        delay.saturating_mul(4).max(margin.saturating_mul(4) / 3)
    }
}

/// Estimates the required ttl from renewal latency.
///
/// The estimate increases immediately and decreases slowly: after every [`SAMPLES_PER_BUCKET`]
/// acknowledgements it drops to what the last [`WINDOW_BUCKETS`] buckets required, but by at most
/// half.
#[derive(Debug, Clone)]
pub struct TtlEstimator {
    range: TtlRange,
    target: Ttl,
    /// How long it takes to stop the work.
    stop_reserve: Duration,
    /// Oldest first; the last bucket is not full yet.
    buckets: VecDeque<Peaks>,
    /// The number of acknowledgements in the last bucket.
    bucket_samples: u32,
}

impl TtlEstimator {
    /// Creates an estimator that starts at the upper bound.
    #[must_use]
    pub fn new(range: TtlRange) -> Self {
        let buckets = VecDeque::from([Peaks::default()]);
        Self { range, target: range.max, stop_reserve: Duration::ZERO, buckets, bucket_samples: 0 }
    }

    /// Creates an estimator that starts at [`TtlRange::first`].
    #[must_use]
    pub fn begin(range: TtlRange) -> Self {
        Self { target: range.first(), ..Self::new(range) }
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
        self.target = range.round_up(required.max(self.target.get()));
    }

    /// Sets the time needed to stop the work before the lease expires.
    pub fn set_reserve(&mut self, stop_reserve: Duration) {
        self.stop_reserve = stop_reserve;
        self.grow_if_needed();
    }

    /// The target ttl.
    #[must_use]
    pub fn target(&self) -> Ttl {
        self.target
    }

    /// Starts from a ttl that was measured elsewhere. Only local samples decrease it.
    pub fn begin_with(&mut self, duration: Duration) {
        self.target = self.target.max(self.range.round_up(duration));
    }

    /// Records that this process woke up later than scheduled.
    pub fn record_wake_delay(&mut self, wake_delay: Duration) {
        self.record(Peaks { wake_delay, ..Peaks::default() });
    }

    /// Records that a lease of this length expired. The ttl that would have sufficed is unknown, so
    /// the next one is a third longer.
    pub fn record_expiry(&mut self, lease: Duration) {
        self.record(Peaks { overdue: lease, ..Peaks::default() });
    }

    /// Records an acknowledgement that arrived `rtt` after its renewal was sent, and `overdue`
    /// after the scheduled time of the renewal following the last acknowledged one.
    pub fn record_ack(&mut self, rtt: Duration, overdue: Duration) {
        self.record(Peaks { rtt, overdue, ..Peaks::default() });
        if self.range.is_fixed() {
            return;
        }
        self.bucket_samples += 1;
        if self.bucket_samples < SAMPLES_PER_BUCKET {
            return;
        }
        self.bucket_samples = 0;
        let required = self.required_ttl();
        self.target = self.target.min(self.range.round_up(required.max(self.target.get() / 2)));
        self.buckets.push_back(Peaks::default());
        if self.buckets.len() > WINDOW_BUCKETS {
            self.buckets.pop_front();
        }
    }

    fn record(&mut self, sample: Peaks) {
        if self.range.is_fixed() {
            return;
        }
        if let Some(bucket) = self.buckets.back_mut() {
            *bucket = bucket.merge(sample);
        }
        self.grow_if_needed();
    }

    fn grow_if_needed(&mut self) {
        let required = self.required_ttl();
        if required > self.target.get() {
            self.target = self.range.round_up(required);
        }
    }

    /// The worst cases may coincide, so use the maximum of each measurement.
    fn required_ttl(&self) -> Duration {
        self.buckets
            .iter()
            .copied()
            .fold(Peaks::default(), Peaks::merge)
            .required_ttl(self.stop_reserve)
    }
}

#[cfg(test)]
mod tests;

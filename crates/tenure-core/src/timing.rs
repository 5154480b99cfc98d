//! Lease deadline arithmetic.
//!
//! Two clocks measure each lease. The holder counts from when it *sent* the acknowledged renewal;
//! the grantor counts from when it *received* it. Receipt never precedes sending, so delays and
//! stalls can shorten the holder's lease, but never keep it valid locally after the grantor has
//! ended it. That leaves the difference in clock *rates*, which the drift margin covers. Source: C.
//! Gray, D. Cheriton, "Leases" (SOSP 1989), with the holder counting from the send.

pub mod adaptive;

use core::{fmt, time::Duration};
use serde::{Deserialize, Serialize};

use crate::Moment;

/// Length of a lease: 10 ms to one day.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
pub struct Ttl(u32);

/// A ttl outside the allowed range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a ttl of {given:?} is outside {:?} to {:?}", Ttl::MIN.get(), Ttl::MAX.get())]
pub struct TtlError {
    /// The requested duration.
    pub given: Duration,
}

impl Ttl {
    /// The minimum ttl.
    pub const MIN: Self = Self(10);
    /// The maximum ttl.
    pub const MAX: Self = Self(86_400_000);
    /// The default ttl of a service. It tolerates a store outage of three seconds with 0.3 s left
    /// to stop a command, and replaces a lost host within five seconds.
    pub const DEFAULT: Self = Self(4_800);
    /// The default ttl of a job. It tolerates a store outage of ten seconds, and replaces a lost
    /// host within twenty.
    pub const OF_JOBS: Self = Self(15_000);
    /// The default ttl of a service on Kubernetes. It outlasts a restart of the API server, and
    /// with [`LEASE_PADDING`](crate::backend::expiry_tracker::LEASE_PADDING) it equals the duration that
    /// most client-go users have.
    pub const ON_KUBERNETES: Self = Self(14_000);

    /// Validates a ttl, truncating it to whole milliseconds.
    ///
    /// # Errors
    /// [`TtlError`] when the length is outside [`Ttl::MIN`] to [`Ttl::MAX`].
    pub fn new(duration: Duration) -> Result<Self, TtlError> {
        match u32::try_from(duration.as_millis()) {
            Ok(ms) if (Self::MIN.0..=Self::MAX.0).contains(&ms) => Ok(Self(ms)),
            _ => Err(TtlError { given: duration }),
        }
    }

    /// The length as a duration.
    #[must_use]
    pub const fn get(self) -> Duration {
        Duration::from_millis(self.0 as u64)
    }

    /// The renewal interval. At most a quarter of the ttl, so that the lease survives two lost
    /// renewals in a row and a slow third.
    ///
    /// A long ttl exists to ride out store outages, so what matters is how much of the lease is
    /// left when an outage starts. The lease is renewed every half second, or every tenth of the
    /// ttl if that is longer.
    #[must_use]
    pub fn renew_interval(self) -> Duration {
        RenewalMode::Pipelined.interval(self)
    }

    /// The ttl from which renewal intervals, polling and timeouts are derived.
    ///
    /// On a store with [`Controls`](crate::backend::Controls), a long lease serves to outlast a
    /// failover, and an operator's request arrives only with a renewal. So nothing there is slower
    /// than with a job's default lease. On other stores, a long lease is how users reduce load.
    #[must_use]
    #[doc(hidden)]
    pub fn for_intervals(self, has_controls: bool) -> Self {
        if has_controls { self.min(Self::OF_JOBS) } else { self }
    }

    /// How long to keep retrying a release when nothing else is left to do. An abandoned lease
    /// delays its successor, so this is the time by which it exceeds [`Ttl::for_intervals`], up to
    /// five minutes.
    #[must_use]
    #[doc(hidden)]
    pub fn release_retry_time(self, has_controls: bool) -> Duration {
        let excess = self.get().saturating_sub(self.for_intervals(has_controls).get());
        excess.min(Duration::from_secs(300))
    }
}

/// How a store processes renewals, which determines when they are sent. Safety does not depend on
/// the mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum RenewalMode {
    /// Renewals are cheap, and may overlap.
    #[default]
    Pipelined,
    /// Each renewal is a durable compare-and-swap on the result of the previous one, as on
    /// Kubernetes. Renewals are less frequent, and a late acknowledgement triggers the next one.
    Sequential,
}

impl RenewalMode {
    /// The renewal interval: see [`Ttl::renew_interval`]. Sequential renewals are 15 % of the ttl
    /// apart instead of 10 %, which for [`Ttl::ON_KUBERNETES`] is just above client-go's 2 s.
    #[must_use]
    pub fn interval(self, ttl: Ttl) -> Duration {
        let share = match self {
            Self::Pipelined => ttl.get() / 10,
            Self::Sequential => ttl.get() * 15 / 100,
        };
        share.max(Duration::from_millis(500)).min(ttl.get() / 4)
    }
}

impl TryFrom<u64> for Ttl {
    type Error = TtlError;
    fn try_from(ms: u64) -> Result<Self, TtlError> {
        Self::new(Duration::from_millis(ms))
    }
}

impl From<Ttl> for u64 {
    fn from(ttl: Ttl) -> u64 {
        u64::from(ttl.0)
    }
}

impl From<Ttl> for Duration {
    fn from(ttl: Ttl) -> Self {
        ttl.get()
    }
}

impl fmt::Display for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.get())
    }
}

impl fmt::Debug for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ttl({:?})", self.get())
    }
}

/// Assumed bound on how much faster or slower one clock runs than true time, in parts per
/// million. NTP slews by at most 500 ppm; the default is twenty times that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Drift(u32);

impl Default for Drift {
    fn default() -> Self {
        Self::from_ppm(10_000)
    }
}

impl Drift {
    /// Wraps parts per million, capped at 200 000 (20 %).
    #[must_use]
    pub const fn from_ppm(ppm: u32) -> Self {
        Self(if ppm > 200_000 { 200_000 } else { ppm })
    }

    /// The holder's margin if the store does not pad the ttl: 2.1 times the drift. That covers the drift of
    /// both clocks, plus a little for their product.
    #[must_use]
    pub const fn of_both_sides(self) -> Self {
        Self::from_ppm_uncapped(self.0 * 21 / 10)
    }

    const fn from_ppm_uncapped(ppm: u32) -> Self {
        Self(ppm)
    }

    fn margin_for(self, duration: Duration) -> Duration {
        let nanos = duration.as_nanos().saturating_mul(u128::from(self.0)).div_ceil(1_000_000);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// Until when the lease is valid for its holder: the ttl minus the drift, counted from when the
/// acknowledged renewal was *sent*.
#[must_use]
pub fn holder_deadline(sent_at: Moment, ttl: Ttl, drift: Drift) -> Moment {
    sent_at + ttl.get().saturating_sub(drift.margin_for(ttl.get()))
}

/// When the grantor may expire a lease: the ttl plus the drift, counted from the *receipt* of the
/// last renewal or from the grantor's own takeover.
#[must_use]
pub fn grantor_deadline(received_at: Moment, ttl: Ttl, drift: Drift) -> Moment {
    received_at + (ttl.get() + drift.margin_for(ttl.get()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// True time after `nanos` of a clock that runs at `1 + ppm / 10^6` of the true rate.
    fn true_nanos(nanos: u64, ppm: i64) -> f64 {
        nanos as f64 / (1.0 + ppm as f64 / 1e6)
    }

    proptest! {
        /// The core safety property: for any delay and any clock rates within the bound, the
        /// holder's deadline precedes the grantor's in real time.
        #[test]
        fn holder_deadline_precedes_grantor_deadline(
            ttl_ms in 10u64..86_400_000,
            drift_ppm in 0i64..200_000,
            holder_share in -100i64..=100,
            grantor_share in -100i64..=100,
            delay_nanos in 0u64..10_000_000_000,
        ) {
            let ttl = Ttl::try_from(ttl_ms).unwrap();
            let drift = Drift::from_ppm(u32::try_from(drift_ppm).unwrap());
            let start = Moment::default();
            let holder_nanos = holder_deadline(start, ttl, drift).as_nanos();
            let grantor_nanos = grantor_deadline(start, ttl, drift).as_nanos();
            let holder_true = true_nanos(holder_nanos, drift_ppm * holder_share / 100);
            let grantor_true = delay_nanos as f64 + true_nanos(grantor_nanos, drift_ppm * grantor_share / 100);
            // Allow one part in 10^9 for floating-point rounding in this test.
            prop_assert!(holder_true <= grantor_true * (1.0 + 1e-9), "{holder_true} {grantor_true}");
        }
    }

    #[test]
    fn ttl_outside_the_range_is_rejected() {
        assert!(Ttl::new(Duration::from_millis(9)).is_err());
        assert!(Ttl::new(Duration::from_secs(90_000)).is_err());
    }

    #[test]
    fn a_long_lease_is_renewed_early() {
        let interval_ms = |ttl: u64| Ttl::try_from(ttl).unwrap().renew_interval().as_millis();
        let ttls = [1_000, 2_000, 4_800, 5_000, 15_000, 60_000];
        assert_eq!(ttls.map(interval_ms), [250, 500, 500, 500, 1_500, 6_000]);
    }
}

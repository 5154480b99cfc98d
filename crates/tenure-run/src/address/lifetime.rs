//! Computes the kernel lifetime of an address.
//!
//! The kernel counts whole seconds, checks for expired addresses at most once a second, and may be
//! another quarter of a second late. The lifetime therefore ends that much before the lease does.

use std::time::Duration;

use tenure_command::error::{CliResult, Failure};
use tenure_core::Moment;

use crate::budget::Budget;

/// Maximum time from the end of the lifetime until the kernel removes the address.
const MAX_EXPIRY_LAG: Duration = Duration::from_millis(1300);
/// Tolerance for a late wakeup, which would otherwise round the lifetime down by a whole second.
const WAKEUP_SLACK: Duration = Duration::from_millis(50);
/// Smaller extensions are not sent to the kernel.
const MIN_EXTENSION: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

/// The lifetime that was last set.
#[derive(Debug, Default)]
pub(crate) struct Lifetime {
    expires_at: Option<Moment>,
}

impl Lifetime {
    /// The lifetime to set now, in seconds, if that extends the current one.
    pub(crate) fn next_seconds(&self, deadline: Moment, now: Moment) -> Option<u32> {
        let remaining = (deadline + WAKEUP_SLACK).since(now).saturating_sub(MAX_EXPIRY_LAG);
        let seconds = u32::try_from(remaining.as_secs()).ok().filter(|seconds| *seconds > 0)?;
        let extends =
            self.expires_at.is_none_or(|end| now + SECOND * seconds > end + MIN_EXTENSION);
        extends.then_some(seconds)
    }

    /// Records that the kernel accepted this lifetime.
    pub(crate) fn record(&mut self, seconds: u32, now: Moment) {
        self.expires_at = Some(now + SECOND * seconds);
    }

    /// When to set the next lifetime: the next time that is a whole number of seconds before the
    /// latest safe expiry.
    pub(crate) fn next_update_at(&self, deadline: Moment, now: Moment) -> Option<Moment> {
        let latest_expiry = deadline - MAX_EXPIRY_LAG;
        let whole_seconds = u32::try_from(latest_expiry.since(now).as_secs())
            .ok()
            .filter(|whole_seconds| *whole_seconds > 0)?;
        self.expires_at
            .is_none_or(|end| latest_expiry > end + MIN_EXTENSION)
            .then(|| latest_expiry - SECOND * whole_seconds)
    }
}

/// Rejects a TTL with which the address would expire before the next renewal, including when the
/// election is won just before a renewal.
pub(super) fn check(budget: &Budget) -> CliResult<()> {
    if fits(budget) {
        return Ok(());
    }
    let min_ttl = (1..=60).map(|half_seconds| SECOND / 2 * half_seconds).find(|ttl| {
        tenure_core::timing::Ttl::new(*ttl).is_ok_and(|ttl| fits(&Budget { ttl, ..*budget }))
    });
    Err(Failure::usage(
        format!("a ttl of {} is too short for --address", budget.ttl),
        "the kernel keeps an address for whole seconds, and may remove it one second late; the \
         address would expire before each renewal",
        format!("--ttl {:?} or more", min_ttl.unwrap_or_default()),
    ))
}

/// Whether the address outlives the gap between two renewals of this lease.
pub(super) fn fits(budget: &Budget) -> bool {
    let lifetime = budget.validity(budget.ttl).saturating_sub(MAX_EXPIRY_LAG);
    let renewal_gap = budget.renew_interval() + Budget::round_trip(budget.ttl);
    // The supervisor polls for renewals every sixteenth of the TTL.
    lifetime >= SECOND + renewal_gap + budget.ttl.get() / 16
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tenure_core::timing::{Drift, RenewalMode, Ttl};

    use super::*;

    fn budget(ttl: u64) -> Budget {
        Budget {
            ttl: Ttl::try_from(ttl).unwrap(),
            drift: Drift::default(),
            drain_timeout: Duration::from_millis(300),
            stop_timeout: Duration::from_millis(300),
            at_risk_stop_timeout: Duration::from_millis(300),
            kill_margin: Duration::from_millis(100),
            recovery_time: Duration::ZERO,
            renewal_mode: RenewalMode::Pipelined,
            has_controls: false,
        }
    }

    #[test]
    fn short_ttl_is_rejected_with_a_working_suggestion() {
        assert!(check(&budget(5000)).is_ok());
        let error = check(&budget(3000)).unwrap_err();
        assert!(error.advice.contains("--ttl 3.5s"), "{}", error.advice);
        assert!(check(&budget(3500)).is_ok());
    }

    proptest! {
        /// However this process is paused, and however late the kernel is, the address is removed
        /// before the lease expires.
        #[test]
        fn address_expires_before_the_lease(
            ttl in 4000u64..20_000,
            pauses in proptest::collection::vec((0u64..3000, any::<bool>()), 1..60),
        ) {
            let budget = budget(ttl);
            let mut now = Moment::from_nanos(1 << 50);
            let mut deadline = now + budget.validity(budget.ttl);
            let mut lifetime = Lifetime::default();
            for (pause, renewed) in pauses {
                if renewed {
                    deadline = deadline.max(now + budget.validity(budget.ttl));
                }
                if let Some(seconds) = lifetime.next_seconds(deadline, now) {
                    lifetime.record(seconds, now);
                }
                // Measured: an address with a lifetime of 1 s stayed for up to 2.25 s.
                let removed_at = lifetime.expires_at.map(|end| end + SECOND + SECOND / 4);
                prop_assert!(removed_at.is_none_or(|removed_at| removed_at <= deadline));
                if let Some(next_update_at) = lifetime.next_update_at(deadline, now) {
                    prop_assert!(next_update_at >= now && lifetime.next_seconds(deadline, next_update_at).is_some());
                }
                now = now + Duration::from_millis(pause);
            }
        }

        #[test]
        fn address_survives_timely_renewals(ttl in 4000u64..20_000) {
            let budget = budget(ttl);
            let renew_interval = budget.renew_interval();
            let poll_interval = budget.ttl.get() / 16;
            let start = Moment::from_nanos(1 << 50);
            let mut now = start;
            let mut lifetime = Lifetime::default();
            for round in 0..40 {
                let sent_at = start + renew_interval * round;
                let deadline = sent_at + budget.validity(budget.ttl);
                let acked_at = sent_at + Budget::round_trip(budget.ttl) + poll_interval;
                now = now.max(acked_at);
                prop_assert!(lifetime.expires_at.is_none_or(|end| end >= now), "gone in round {}", round);
                while now < acked_at + renew_interval {
                    if let Some(seconds) = lifetime.next_seconds(deadline, now) {
                        lifetime.record(seconds, now);
                    }
                    now = lifetime.next_update_at(deadline, now).unwrap_or(acked_at + renew_interval).max(now + poll_interval / 8);
                }
            }
        }
    }
}

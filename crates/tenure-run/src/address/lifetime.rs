//! How long the kernel may keep an address.
//!
//! It counts whole seconds, looks at most once a second for addresses whose time is over, and may
//! be a quarter of a second late on top. What it is told therefore ends that much before the lease
//! does.

use std::time::Duration;

use tenure_command::error::{Failure, Outcome};
use tenure_core::Moment;

use crate::budget::Budget;

/// From the end that the kernel is told to the moment at which the address is surely gone.
const LATE: Duration = Duration::from_millis(1300);
/// This process may wake so much too late, and a whole second still counts as one.
const WAKING: Duration = Duration::from_millis(50);
/// The kernel is not told anew for less.
const WORTH_IT: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

/// What the kernel was told last.
#[derive(Debug, Default)]
pub(crate) struct Lifetime {
    end: Option<Moment>,
}

impl Lifetime {
    /// The seconds to tell the kernel now, if that makes the address last longer.
    pub(crate) fn next(&self, deadline: Moment, now: Moment) -> Option<u32> {
        let left = (deadline + WAKING).since(now).saturating_sub(LATE);
        let seconds = u32::try_from(left.as_secs()).ok().filter(|seconds| *seconds > 0)?;
        let longer = self.end.is_none_or(|end| now + SECOND * seconds > end + WORTH_IT);
        longer.then_some(seconds)
    }

    /// The kernel knows it.
    pub(crate) fn told(&mut self, seconds: u32, now: Moment) {
        self.end = Some(now + SECOND * seconds);
    }

    /// When so many whole seconds are left that the address can last until the last moment.
    pub(crate) fn due(&self, deadline: Moment, now: Moment) -> Option<Moment> {
        let last = deadline - LATE;
        let whole = u32::try_from(last.since(now).as_secs()).ok().filter(|whole| *whole > 0)?;
        self.end.is_none_or(|end| last > end + WORTH_IT).then(|| last - SECOND * whole)
    }
}

/// Refuses a lease that is over for the kernel before it can be renewed, or when leadership comes just
/// before a renewal.
pub(super) fn check(budget: &Budget) -> Outcome<()> {
    if fits(budget) {
        return Ok(());
    }
    let longer = (1..=60).map(|half| SECOND / 2 * half).find(|ttl| {
        tenure_core::timing::Ttl::new(*ttl).is_ok_and(|ttl| fits(&Budget { ttl, ..*budget }))
    });
    Err(Failure::usage(
        format!("a ttl of {} is too short for --address", budget.ttl),
        "the kernel keeps an address for whole seconds, and may remove it one second late; what is left \
         of the lease would be over before each renewal",
        format!("--ttl {:?} or more", longer.unwrap_or_default()),
    ))
}

/// Whether the address stays while such a lease is renewed.
pub(super) fn fits(budget: &Budget) -> bool {
    let told = budget.good_for(budget.ttl).saturating_sub(LATE);
    let renewed = budget.ttl.renew_interval() + Budget::round_trip(budget.ttl);
    // The supervisor looks for renewals this often.
    told >= SECOND + renewed + budget.ttl.get() / 16
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tenure_core::timing::{Drift, Ttl};

    use super::*;

    fn budget(ttl: u64) -> Budget {
        Budget {
            ttl: Ttl::try_from(ttl).unwrap(),
            drift: Drift::default(),
            drain_timeout: Duration::from_millis(300),
            stop_timeout: Duration::from_millis(300),
            stop_at_risk: Duration::from_millis(300),
            kill_margin: Duration::from_millis(100),
            recovery: Duration::ZERO,
        }
    }

    #[test]
    fn a_lease_that_is_too_short_is_refused_with_one_that_is_not() {
        assert!(check(&budget(5000)).is_ok());
        let refused = check(&budget(3000)).unwrap_err();
        assert!(refused.next.contains("--ttl 3.5s"), "{}", refused.next);
        assert!(check(&budget(3500)).is_ok());
    }

    proptest! {
        /// Whenever this process runs and whenever it does not: the kernel, as late as it can be,
        /// has removed the address before the lease is over; and one that is renewed in time stays.
        #[test]
        fn the_address_is_gone_before_the_lease_is(
            ttl in 4000u64..20_000,
            pauses in proptest::collection::vec((0u64..3000, any::<bool>()), 1..60),
        ) {
            let budget = budget(ttl);
            let mut now = Moment::from_nanos(1 << 50);
            let mut deadline = now + budget.good_for(budget.ttl);
            let mut lifetime = Lifetime::default();
            for (pause, renewed) in pauses {
                if renewed {
                    deadline = deadline.max(now + budget.good_for(budget.ttl));
                }
                if let Some(seconds) = lifetime.next(deadline, now) {
                    lifetime.told(seconds, now);
                }
                // Asked for a second, it was seen to be there for up to two and a quarter.
                let gone = lifetime.end.map(|end| end + SECOND + SECOND / 4);
                prop_assert!(gone.is_none_or(|gone| gone <= deadline));
                if let Some(due) = lifetime.due(deadline, now) {
                    prop_assert!(due >= now && lifetime.next(deadline, due).is_some());
                }
                now = now + Duration::from_millis(pause);
            }
        }

        #[test]
        fn an_address_that_is_renewed_in_time_stays(ttl in 4000u64..20_000) {
            let budget = budget(ttl);
            let (every, look) = (budget.ttl.renew_interval(), budget.ttl.get() / 16);
            let began = Moment::from_nanos(1 << 50);
            let (mut now, mut lifetime) = (began, Lifetime::default());
            for round in 0..40 {
                let sent = began + every * round;
                let deadline = sent + budget.good_for(budget.ttl);
                let answered = sent + Budget::round_trip(budget.ttl) + look;
                now = now.max(answered);
                prop_assert!(lifetime.end.is_none_or(|end| end >= now), "gone in round {}", round);
                while now < answered + every {
                    if let Some(seconds) = lifetime.next(deadline, now) {
                        lifetime.told(seconds, now);
                    }
                    now = lifetime.due(deadline, now).unwrap_or(answered + every).max(now + look / 8);
                }
            }
        }
    }
}

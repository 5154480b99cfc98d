//! Property tests of the ttl estimator: bounds, monotonicity, bursts and recovery.

use alloc::{string::ToString, vec, vec::Vec};
use core::time::Duration;
use proptest::prelude::*;

use super::*;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn range(shortest: u64, longest: u64) -> TtlRange {
    TtlRange::new(Ttl::try_from(shortest).unwrap(), Ttl::try_from(longest).unwrap()).unwrap()
}

/// One renewal, in milliseconds: round-trip time, time overdue, and wake-up delay.
type Sample = (u64, u64, u64);

fn record(estimator: &mut TtlEstimator, (rtt, overdue, late): Sample) {
    estimator.woke_late(ms(late));
    estimator.acknowledged(ms(rtt), ms(overdue));
}

fn after(range: TtlRange, seen: &[Sample]) -> TtlEstimator {
    let mut estimator = TtlEstimator::new(range);
    for &seen in seen {
        record(&mut estimator, seen);
    }
    estimator
}

fn seen(max: u64) -> impl Strategy<Value = Vec<Sample>> {
    prop::collection::vec((0..max, 0..max, 0..max), 0..300)
}

proptest! {
    #[test]
    fn the_bounds_hold_whatever_is_seen(
        low in 10u64..5_000, more in 0u64..5_000, seen in seen(20_000),
    ) {
        let range = range(low, low + more);
        let mut estimator = TtlEstimator::new(range);
        for seen in seen {
            record(&mut estimator, seen);
            prop_assert!((range.shortest()..=range.longest()).contains(&estimator.wanted()));
        }
    }

    /// Worse measurements never give a shorter lease.
    #[test]
    fn it_is_monotone_in_what_is_seen(
        seen in seen(800), worse in prop::collection::vec((0u64..400, 0u64..400, 0u64..400), 300),
    ) {
        let more: Vec<Sample> = seen
            .iter()
            .zip(&worse)
            .map(|(a, b)| (a.0 + b.0, a.1 + b.1, a.2 + b.2))
            .collect();
        let range = range(50, 5_000);
        prop_assert!(after(range, &seen).wanted() <= after(range, &more).wanted());
    }

    /// After each renewal, the ttl covers every sample in the window.
    #[test]
    fn never_below_what_the_remembered_renewals_would_have_needed(seen in seen(900)) {
        let range = range(20, 5_000);
        let mut estimator = TtlEstimator::new(range);
        let kept = (SLOTS - 1) * SLOT as usize;
        for at in 0..seen.len() {
            record(&mut estimator, seen[at]);
            let from = (at + 1).saturating_sub(kept);
            let wanted = estimator.wanted();
            for &(rtt, overdue, late) in &seen[from..=at] {
                let spare = wanted.get() - wanted.renew_interval();
                let survives = spare >= ms(overdue) && spare >= ms(3 * (rtt + late));
                prop_assert!(survives || wanted == range.longest(), "{wanted} after {at}");
            }
        }
    }

    #[test]
    fn a_burst_lengthens_at_once(calm in 0usize..3000, late in 1u64..2_000) {
        let range = range(50, 10_000);
        let mut estimator = after(range, &vec![(2, 3, 0); calm]);
        let before = estimator.wanted();
        estimator.woke_late(ms(late));
        prop_assert!(estimator.wanted() >= before);
        prop_assert!(estimator.wanted().get() >= ms(4 * late), "{:?}", estimator.wanted());
    }

    /// If any observed delay recurs, the work still stops in time.
    #[test]
    fn a_renewal_as_late_as_any_leaves_the_time_to_stop(
        reserve in 0u64..3_000, seen in seen(2_000),
    ) {
        let mut estimator = TtlEstimator::new(range(50, 100_000));
        estimator.set_reserve(ms(reserve));
        for &seen in &seen {
            record(&mut estimator, seen);
        }
        let overdue = seen.iter().map(|(_, overdue, _)| *overdue).max().unwrap_or(0);
        let lease = estimator.wanted().get();
        prop_assert!(lease - lease / 4 >= ms(overdue + reserve), "{lease:?} for {overdue} ms");
    }

    /// A burst is forgotten after [`SLOTS`] slots, and then every slot at least halves.
    #[test]
    fn calm_shortens_within_a_stated_number_of_renewals(late in 0u64..5_000) {
        let range = range(50, 10_000);
        let mut estimator = TtlEstimator::new(range);
        estimator.woke_late(ms(late));
        // From 10 s to 50 ms by halves, each rounded up to a step: at most 12 slots.
        for _ in 0..(SLOTS as u32 + 12) * SLOT {
            estimator.acknowledged(ms(2), ms(3));
        }
        prop_assert_eq!(estimator.wanted(), range.shortest());
    }
}

#[test]
fn ttl_starts_at_the_maximum_and_falls_by_at_most_half() {
    let range = range(100, 4_000);
    let mut estimator = TtlEstimator::new(range);
    let mut lengths = vec![estimator.wanted()];
    for _ in 0..10 * SLOT {
        estimator.acknowledged(ms(1), ms(2));
        if lengths.last() != Some(&estimator.wanted()) {
            lengths.push(estimator.wanted());
        }
    }
    assert!(lengths.windows(2).all(|pair| pair[1].get() * 2 >= pair[0].get()), "{lengths:?}");
    assert_eq!(lengths.last(), Some(&range.shortest()), "{lengths:?}");
}

#[test]
fn ttl_stays_at_the_minimum_under_normal_latency() {
    let range = range(2_000, 5_000);
    let mut estimator = TtlEstimator::begin(range);
    estimator.set_reserve(ms(750));
    for _ in 0..10 * SLOT {
        // Most of a round trip is the wait for a heartbeat.
        record(&mut estimator, (140, 160, 20));
        assert_eq!(estimator.wanted().get(), ms(2_000));
    }
    // The quorum got another leader.
    record(&mut estimator, (420, 440, 20));
    assert_eq!(estimator.wanted().get(), ms(2_000));
    estimator.set_reserve(ms(1_000));
    assert_eq!(estimator.wanted().get(), ms(2_500));
    assert_eq!(range.at_least(ms(2_537)).shortest().get(), ms(2_537));
    assert!(range.at_least(ms(60_000)).is_fixed());
}

#[test]
fn initial_ttl_is_clamped_to_the_range() {
    for (bounds, first) in
        [(range(300, 5_000), 2_000), (range(50, 500), 500), (range(3_000, 10_000), 3_000)]
    {
        assert_eq!(TtlEstimator::begin(bounds).wanted().get(), ms(first));
    }
}

#[test]
fn small_changes_of_the_round_trip_change_nothing() {
    let mut estimator = after(range(50, 5_000), &vec![(20, 23, 3); 3_000]);
    let settled = estimator.wanted();
    assert_eq!(settled.get(), ms(99), "4 * (20 + 3), at the next step from 50 ms");
    for rtt in [18, 21, 19, 20, 21].into_iter().cycle().take(3_000) {
        record(&mut estimator, (rtt, 23, 3));
        assert_eq!(estimator.wanted(), settled);
    }
}

#[test]
fn a_lost_lease_makes_the_next_one_longer() {
    let mut estimator = after(range(100, 5_000), &vec![(1, 2, 0); 1_000]);
    assert_eq!(estimator.wanted().get(), ms(100));
    estimator.lost(ms(101));
    assert!(estimator.wanted().get() >= ms(134), "{:?}", estimator.wanted());
}

#[test]
fn a_fixed_length_stays() {
    let ttl = Ttl::try_from(300).unwrap();
    let estimator = after(TtlRange::from(ttl), &vec![(900, 900, 900); 100]);
    assert_eq!(estimator.wanted(), ttl);
    assert!(TtlRange::new(Ttl::MAX, Ttl::MIN).unwrap_err().to_string().contains("from 86400s"));
}

//! Property tests of the ttl estimator: bounds, monotonicity, bursts and recovery.

use alloc::{string::ToString, vec, vec::Vec};
use core::time::Duration;
use proptest::prelude::*;

use super::*;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn range(min_ms: u64, max_ms: u64) -> TtlRange {
    TtlRange::new(Ttl::try_from(min_ms).unwrap(), Ttl::try_from(max_ms).unwrap()).unwrap()
}

/// One renewal, in milliseconds: round-trip time, time overdue, and wake-up delay.
type Sample = (u64, u64, u64);

fn record(estimator: &mut TtlEstimator, (rtt, overdue, wake_delay): Sample) {
    estimator.record_wake_delay(ms(wake_delay));
    estimator.record_ack(ms(rtt), ms(overdue));
}

fn estimator_after(range: TtlRange, samples: &[Sample]) -> TtlEstimator {
    let mut estimator = TtlEstimator::new(range);
    for &sample in samples {
        record(&mut estimator, sample);
    }
    estimator
}

fn sample_strategy(max: u64) -> impl Strategy<Value = Vec<Sample>> {
    prop::collection::vec((0..max, 0..max, 0..max), 0..300)
}

proptest! {
    #[test]
    fn ttl_stays_within_bounds(
        low in 10u64..5_000, width in 0u64..5_000, samples in sample_strategy(20_000),
    ) {
        let range = range(low, low + width);
        let mut estimator = TtlEstimator::new(range);
        for sample in samples {
            record(&mut estimator, sample);
            prop_assert!((range.min_ttl()..=range.max_ttl()).contains(&estimator.target()));
        }
    }

    /// Worse measurements never give a shorter lease.
    #[test]
    fn ttl_is_monotonic_in_the_samples(
        samples in sample_strategy(800), increments in prop::collection::vec((0u64..400, 0u64..400, 0u64..400), 300),
    ) {
        let worse_samples: Vec<Sample> = samples
            .iter()
            .zip(&increments)
            .map(|(a, b)| (a.0 + b.0, a.1 + b.1, a.2 + b.2))
            .collect();
        let range = range(50, 5_000);
        prop_assert!(estimator_after(range, &samples).target() <= estimator_after(range, &worse_samples).target());
    }

    /// After each renewal, the ttl covers every sample in the window.
    #[test]
    fn ttl_covers_every_sample_in_the_window(samples in sample_strategy(900)) {
        let range = range(20, 5_000);
        let mut estimator = TtlEstimator::new(range);
        let window_len = (WINDOW_BUCKETS - 1) * SAMPLES_PER_BUCKET as usize;
        for index in 0..samples.len() {
            record(&mut estimator, samples[index]);
            let from = (index + 1).saturating_sub(window_len);
            let target = estimator.target();
            for &(rtt, overdue, wake_delay) in &samples[from..=index] {
                let slack = target.get() - target.renew_interval();
                let survives = slack >= ms(overdue) && slack >= ms(3 * (rtt + wake_delay));
                prop_assert!(survives || target == range.max_ttl(), "{target} after {index}");
            }
        }
    }

    #[test]
    fn latency_spike_raises_the_ttl_immediately(calm_samples in 0usize..3000, wake_delay in 1u64..2_000) {
        let range = range(50, 10_000);
        let mut estimator = estimator_after(range, &vec![(2, 3, 0); calm_samples]);
        let before = estimator.target();
        estimator.record_wake_delay(ms(wake_delay));
        prop_assert!(estimator.target() >= before);
        prop_assert!(estimator.target().get() >= ms(4 * wake_delay), "{:?}", estimator.target());
    }

    /// If any observed delay recurs, the work still stops in time.
    #[test]
    fn worst_observed_delay_leaves_the_stop_reserve(
        reserve in 0u64..3_000, samples in sample_strategy(2_000),
    ) {
        let mut estimator = TtlEstimator::new(range(50, 100_000));
        estimator.set_reserve(ms(reserve));
        for &sample in &samples {
            record(&mut estimator, sample);
        }
        let overdue = samples.iter().map(|(_, overdue, _)| *overdue).max().unwrap_or(0);
        let lease = estimator.target().get();
        prop_assert!(lease - lease / 4 >= ms(overdue + reserve), "{lease:?} for {overdue} ms");
    }

    /// A spike leaves the window after [`WINDOW_BUCKETS`] buckets, and then every bucket roughly
    /// halves the ttl.
    #[test]
    fn ttl_returns_to_the_minimum_after_a_spike(wake_delay in 0u64..5_000) {
        let range = range(50, 10_000);
        let mut estimator = TtlEstimator::new(range);
        estimator.record_wake_delay(ms(wake_delay));
        // From 10 s to 50 ms by halves, each rounded up to a step: at most 12 buckets.
        for _ in 0..(WINDOW_BUCKETS as u32 + 12) * SAMPLES_PER_BUCKET {
            estimator.record_ack(ms(2), ms(3));
        }
        prop_assert_eq!(estimator.target(), range.min_ttl());
    }
}

#[test]
fn ttl_starts_at_the_maximum_and_falls_by_at_most_half() {
    let range = range(100, 4_000);
    let mut estimator = TtlEstimator::new(range);
    let mut ttls = vec![estimator.target()];
    for _ in 0..10 * SAMPLES_PER_BUCKET {
        estimator.record_ack(ms(1), ms(2));
        if ttls.last() != Some(&estimator.target()) {
            ttls.push(estimator.target());
        }
    }
    assert!(ttls.windows(2).all(|pair| pair[1].get() * 2 >= pair[0].get()), "{ttls:?}");
    assert_eq!(ttls.last(), Some(&range.min_ttl()), "{ttls:?}");
}

#[test]
fn ttl_stays_at_the_minimum_under_normal_latency() {
    let range = range(2_000, 5_000);
    let mut estimator = TtlEstimator::begin(range);
    estimator.set_reserve(ms(750));
    for _ in 0..10 * SAMPLES_PER_BUCKET {
        // Most of a round trip is the wait for a heartbeat.
        record(&mut estimator, (140, 160, 20));
        assert_eq!(estimator.target().get(), ms(2_000));
    }
    // The quorum got another leader.
    record(&mut estimator, (420, 440, 20));
    assert_eq!(estimator.target().get(), ms(2_000));
    estimator.set_reserve(ms(1_000));
    assert_eq!(estimator.target().get(), ms(2_500));
    assert_eq!(range.at_least(ms(2_537)).min_ttl().get(), ms(2_537));
    assert!(range.at_least(ms(60_000)).is_fixed());
}

#[test]
fn initial_ttl_is_clamped_to_the_range() {
    for (bounds, first) in
        [(range(300, 5_000), 2_000), (range(50, 500), 500), (range(3_000, 10_000), 3_000)]
    {
        assert_eq!(TtlEstimator::begin(bounds).target().get(), ms(first));
    }
}

#[test]
fn small_changes_of_the_round_trip_change_nothing() {
    let mut estimator = estimator_after(range(50, 5_000), &vec![(20, 23, 3); 3_000]);
    let settled = estimator.target();
    assert_eq!(settled.get(), ms(99), "4 * (20 + 3), at the next step from 50 ms");
    for rtt in [18, 21, 19, 20, 21].into_iter().cycle().take(3_000) {
        record(&mut estimator, (rtt, 23, 3));
        assert_eq!(estimator.target(), settled);
    }
}

#[test]
fn a_lost_lease_makes_the_next_one_longer() {
    let mut estimator = estimator_after(range(100, 5_000), &vec![(1, 2, 0); 1_000]);
    assert_eq!(estimator.target().get(), ms(100));
    estimator.record_expiry(ms(101));
    assert!(estimator.target().get() >= ms(134), "{:?}", estimator.target());
}

#[test]
fn fixed_ttl_never_changes() {
    let ttl = Ttl::try_from(300).unwrap();
    let estimator = estimator_after(TtlRange::from(ttl), &vec![(900, 900, 900); 100]);
    assert_eq!(estimator.target(), ttl);
    assert!(TtlRange::new(Ttl::MAX, Ttl::MIN).unwrap_err().to_string().contains("from 86400s"));
}

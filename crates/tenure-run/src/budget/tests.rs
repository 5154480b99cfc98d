//! Tests of the time budget.

use super::*;
use clap::Parser;
use proptest::prelude::*;

fn budget(ttl: u64, stop: u64, margin: u64) -> Budget {
    Budget {
        ttl: Ttl::try_from(ttl).unwrap(),
        drift: Drift::default(),
        drain_timeout: Duration::from_millis(stop),
        stop_timeout: Duration::from_millis(stop),
        at_risk_stop_timeout: Duration::from_millis(stop),
        kill_margin: Duration::from_millis(margin),
        recovery_time: DEFAULT_RECOVERY_TIME,
        renewal_mode: RenewalMode::Pipelined,
        has_controls: false,
    }
}

#[derive(clap::Parser)]
struct Cli {
    #[command(flatten)]
    time: TimingArgs,
}

/// The TTL bounds and the time to stop, in milliseconds, or the error's advice.
fn choose(
    flags: &str,
    defaults: Defaults,
    accept: impl Fn(&Budget) -> bool,
) -> Result<[u128; 3], String> {
    let Cli { time: timing } = Cli::parse_from(["run"].into_iter().chain(flags.split_whitespace()));
    let (lease, budget) =
        Budget::choose(&timing, &defaults, accept).map_err(|failure| failure.advice)?;
    assert_eq!(budget.ttl, lease.min_ttl());
    let durations = [lease.min_ttl().get(), lease.max_ttl().get(), budget.time_to_stop()];
    Ok(durations.map(|length| length.as_millis()))
}

#[test]
fn default_ttl_tolerates_a_store_outage() {
    let service = Defaults::SERVICE;
    let job = Defaults::JOB;
    for (flags, defaults, expected) in [
        ("", service, [4800, 4800, 550]),
        ("", job, [15_000, 15_000, 1750]),
        ("--stop-timeout 500ms", service, [5000, 5000, 750]),
        ("--stop-timeout 1500ms", service, [6200, 6200, 1750]),
        ("--stop-timeout 3s", service, [8000, 8000, 3250]),
        ("--stop-timeout 1s", job, [15_000, 15_000, 1250]),
        ("--ttl 5s", service, [5000, 5000, 1750]),
        ("--ttl 5s", job, [5000, 5000, 1750]),
        ("--ttl 3s..10s", service, [3000, 10_000, 1750]),
        ("--ttl 2s", service, [2000, 2000, 750]),
    ] {
        assert_eq!(choose(flags, defaults, |_| true), Ok(expected), "{flags:?}");
    }
    let slow = service.with_recovery_time(Duration::from_secs(1));
    assert_eq!(choose("", slow, |_| true), Ok([5500, 5500, 550]));
    let accept = |budget: &Budget| budget.ttl.get() >= Duration::from_secs(5);
    assert_eq!(choose("", service, accept), Ok([5000, 5000, 550]));
    for defaults in [service, job] {
        let Cli { time: timing } = Cli::parse_from(["run"]);
        assert!(
            Budget::for_ttl(defaults.ttl, &timing, &defaults).outage_tolerance()
                >= defaults.min_outage_tolerance
        );
    }
    for (flags, expected_advice) in [
        ("--stop-timeout 10s", "--ttl 12.2"),
        ("--ttl 568ms", "--ttl 569ms"),
        ("--ttl 1s --stop-timeout 1500ms", "--ttl 2.394s"),
    ] {
        let error = choose(flags, service, |_| true).unwrap_err();
        assert!(error.contains(expected_advice), "{flags:?}: {error}");
    }
    assert_eq!(choose("--ttl 569ms", service, |_| true), Ok([569, 569, 392]));
}

#[test]
fn drain_timeout_does_not_depend_on_the_lease() {
    for (flags, seconds) in [
        ("", 8),
        ("--ttl 1s", 8),
        ("--stop-timeout 2s", 8),
        ("--stop-timeout 9s --ttl 20s", 9),
        ("--drain-timeout 1h", 3600),
        ("--drain-timeout 30s --stop-timeout 2s", 30),
    ] {
        let Cli { time: timing } =
            Cli::parse_from(["run"].into_iter().chain(flags.split_whitespace()));
        let (_, budget) = Budget::choose(&timing, &Defaults::SERVICE, |_| true).unwrap();
        assert_eq!(budget.drain_timeout, Duration::from_secs(seconds), "{flags:?}");
        assert_eq!(budget.warning(&timing, &Defaults::SERVICE), None, "{flags:?}");
    }
}

#[test]
fn stop_timeout_that_takes_most_of_the_default_lease_gets_a_warning() {
    let defaults = Defaults::SERVICE.on_kubernetes();
    let Cli { time: timing } = Cli::parse_from(["run", "--stop-timeout", "10s"]);
    let (_, budget) = Budget::choose(&timing, &defaults, |_| true).unwrap();
    let warning = budget.warning(&timing, &defaults).unwrap();
    assert!(warning.contains("--ttl 19.") && warning.contains("--drain-timeout 10s"), "{warning}");
}

/// Regression: the budget assumed 15.5 s, and the store rounded that up.
#[test]
fn default_ttl_on_kubernetes_is_in_whole_seconds() {
    assert_eq!(choose("", Defaults::JOB.on_kubernetes(), |_| true), Ok([16_000, 16_000, 1750]));
}

#[test]
fn default_ttl_is_capped_by_the_store_maximum() {
    let bounded = Defaults::JOB.with_max_ttl(Ttl::try_from(10_000).unwrap());
    assert_eq!(choose("", bounded, |_| true), Ok([10_000, 10_000, 1750]));
}

#[test]
fn invalid_budget_suggests_the_minimum_ttl() {
    assert!(budget(5000, 1500, 250).validate().is_ok());
    let error = budget(1000, 1500, 250).validate().unwrap_err();
    insta::assert_snapshot!(error.to_text(false), @r"
    error: a ttl of 1s leaves no time to stop the command inside the lease
      why: after a renewal the lease is valid for 990ms; the next renewal may take 300ms to be acknowledged, and stopping takes up to 1.75s (--stop-timeout 1.5s and --kill-margin 250ms)
      next: --ttl 2.394s, or less than 690ms for --stop-timeout and --kill-margin together
    ");
    assert!(budget(2394, 1500, 250).validate().is_ok());
    assert!(budget(2393, 1500, 250).validate().is_err());
}

#[test]
fn one_day_stop_timeout_fits_no_ttl() {
    let error = budget(5000, 86_400_000, 250).validate().unwrap_err();
    assert!(error.advice.contains("no lease is long enough"), "{}", error.advice);
}

proptest! {
    /// The suggested TTL is valid, and no shorter one is.
    #[test]
    fn suggested_ttl_is_minimal(
        ttl in 10u64..20_000, stop in 0u64..20_000, margin in 1u64..5_000, ppm in 0u32..200_000,
    ) {
        let budget = Budget { drift: Drift::from_ppm(ppm), ..budget(ttl, stop, margin) };
        let smallest = budget.smallest_ttl().unwrap();
        let with_ttl = |ttl| Budget { ttl, ..budget };
        prop_assert!(with_ttl(smallest).validate().is_ok());
        if let Ok(shorter) = Ttl::new(smallest.get() - Duration::from_millis(1)) {
            prop_assert!(with_ttl(shorter).validate().is_err());
        }
        prop_assert_eq!(budget.validate().is_ok(), budget.ttl >= smallest);
    }

    /// Every step comes after the one before, and all of them inside the lease.
    #[test]
    fn stop_steps_are_ordered_within_the_lease(ttl in 100u64..20_000, stop in 0u64..20_000, margin in 4u64..5_000) {
        let budget = budget(ttl, stop, margin);
        let sent_at = Moment::from_nanos(1 << 50);
        let deadline = holder_deadline(sent_at, budget.ttl, budget.drift);
        let soft_stop_at = budget.soft_stop_at(deadline);
        let kill_at = budget.kill_at(deadline);
        prop_assert!(soft_stop_at <= kill_at && kill_at < budget.front_kill_at(deadline));
        prop_assert!(budget.front_kill_at(deadline) <= budget.kill_timer_at(deadline));
        prop_assert!(budget.kill_timer_at(deadline) < deadline);
        prop_assert_eq!(budget.deadline_from_front_kill(budget.front_kill_at(deadline)), deadline);
        if budget.validate().is_ok() {
            prop_assert!(soft_stop_at > sent_at + budget.renew_interval());
        }
    }
}

#[test]
fn cpu_quota_widens_the_default_margin_as_far_as_the_lease_allows() {
    let service = Defaults::SERVICE;
    let on_redis = service.with_max_ttl(Ttl::try_from(10_000).unwrap());
    for (millis, flags, defaults, expected, warns) in [
        (500, "", service, [6700, 1000], false),
        (250, "", service, [9200, 2000], false),
        (100, "", service, [15_000, 5000], false),
        (10, "", Defaults::JOB, [15_000, 5000], false),
        (500, "", service.on_kubernetes(), [15_000, 1000], false),
        (100, "", on_redis, [10_000, 4050], true),
        (100, "--ttl 60s", service, [60_000, 5000], false),
        (100, "--ttl 5s", service, [5000, 1350], true),
        (100, "--ttl 1s", service, [1000, 250], true),
        (100, "--kill-margin 250ms", service, [4800, 250], true),
    ] {
        let timing = Cli::parse_from(["run"].into_iter().chain(flags.split_whitespace())).time;
        let (_, budget) = Budget::choose(&timing, &defaults, |_| true).unwrap();
        let quota = CpuQuota { millis, period: Duration::from_millis(100) };
        let budget = budget.under_quota(quota, &timing, &defaults, |_| true);
        let budget = budget.validate().unwrap();
        assert_eq!(
            [budget.ttl.get(), budget.kill_margin].map(|it| it.as_millis()),
            expected,
            "{flags}"
        );
        assert_eq!(budget.quota_notice(quota).is_err(), warns, "{flags}");
    }
}

#[test]
fn ttl_that_tolerates_less_than_the_default_gets_a_value_that_helps() {
    let advice = |flags: &str, defaults| {
        let Cli { time } = Cli::parse_from(["run"].into_iter().chain(flags.split_whitespace()));
        Budget::choose(&time, &defaults, |_| true).unwrap().1.ttl_advice(&time, &defaults)
    };
    for (flags, defaults) in [
        ("--ttl 2s", Defaults::SERVICE),
        ("--ttl 5s", Defaults::SERVICE),
        ("--ttl 6s", Defaults::SERVICE),
        ("--ttl 10s", Defaults::JOB),
    ] {
        let text = advice(flags, defaults).expect(flags);
        let (_, value) = text.split_once("at least ").expect(&text);
        assert_eq!(advice(&format!("--ttl {value}"), defaults), None, "{text}");
        assert_eq!(advice("", defaults), None);
    }
    let capped = Defaults::SERVICE.with_max_ttl(Ttl::try_from(5000).unwrap());
    assert!(advice("--ttl 5s", capped).unwrap().ends_with("remove it"));
}

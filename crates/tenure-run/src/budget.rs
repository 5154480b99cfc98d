//! The time budget for stopping the command within the lease, and when each step is due.
//!
//! ```text
//! renewal sent             soft stop            hard kill    deadline      lease ends elsewhere
//! |------------------------|--------------------|------------|-------------|
//!                          <- at-risk timeout -><- margin -->
//! <--------------------- ttl x (1 - drift) ----------------->
//! <----------------------------- ttl x (1 + drift), counted from receipt -->
//! ```

use std::time::Duration;

use clap::Args;
use tenure_command::{
    args,
    error::{CliResult, Failure},
};
use tenure_core::{
    Moment,
    timing::{Drift, RenewalMode, Ttl, adaptive::TtlRange, holder_deadline},
};

/// Default time from the soft stop to the hard kill.
const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_millis(1500);
/// From the stop signal to the kill in an orderly stop. Docker kills a container after 10 s.
const DEFAULT_DRAIN_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum time from the end of a store outage until a renewal succeeds. Nodes first have to
/// reconnect and elect a quorum leader.
const DEFAULT_RECOVERY_TIME: Duration = Duration::from_millis(450);
const DEFAULT_TTL_STEP: Duration = Duration::from_millis(100);
/// A renewal may take TTL / `ROUND_TRIP_DIVISOR` to be acknowledged without putting the lease at
/// risk.
const ROUND_TRIP_DIVISOR: u32 = 20;

/// Timing flags.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Time")]
pub(crate) struct TimingArgs {
    /// Length of the lease; a range like 3s..10s adapts to round trips and stalls [default: 4800ms;
    /// 15s for a lock, --once-per and --at-most-every; more if --stop-timeout and --kill-margin
    /// need it]
    #[arg(long, env = "TENURE_TTL", value_name = "DUR[..DUR]", value_parser = args::lease)]
    pub(crate) ttl: Option<TtlRange>,
    /// How long the command gets to stop after a signal, a handover or --time-limit, while the
    /// lease is renewed [default: 8s, or --stop-timeout if that is given]
    #[arg(long, value_name = "DUR", value_parser = args::duration)]
    pub(crate) drain_timeout: Option<Duration>,
    /// How long the command gets to stop when renewals or its check fail; the lease must cover this
    /// [default: 1500ms; less when a short lease runs out, see --dry-run]
    #[arg(long, value_name = "DUR", value_parser = args::duration)]
    pub(crate) stop_timeout: Option<Duration>,
    /// Kill the command this long before the lease runs out
    #[arg(long, value_name = "DUR", default_value = "250ms", value_parser = args::positive_duration)]
    pub(crate) kill_margin: Duration,
    /// How much the clocks' rates may differ
    #[arg(long, value_name = "SHARE", default_value = "1%", value_parser = args::drift)]
    pub(crate) drift: Drift,
    /// Give real-time priority to the threads that renew the lease and enforce its deadline, never
    /// to the command
    #[arg(long)]
    pub(crate) realtime: bool,
    /// Give up if not elected within this time
    #[arg(short, long, value_name = "DUR", value_parser = args::duration)]
    pub(crate) wait: Option<Duration>,
    /// Give up at once if another candidate leads
    #[arg(short, long, conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Exit code for giving up because another candidate leads
    #[arg(short = 'E', long, value_name = "N", default_value_t = 124)]
    pub(crate) conflict_exit_code: u8,
    /// Pause between winning and starting the command
    #[arg(long, value_name = "DUR", default_value = "0s", value_parser = args::duration)]
    pub(crate) delay: Duration,
}

/// Defaults that apply without `--ttl`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Defaults {
    /// The length of the lease.
    ttl: Ttl,
    /// How far `ttl` may be raised to fit the other flags. Beyond it, failover after losing a host
    /// would take surprisingly long.
    max_ttl: Duration,
    /// `ttl` is raised in steps of this size.
    ttl_step: Duration,
    /// The command must survive a store outage of this length, whenever it starts.
    min_outage_tolerance: Duration,
    /// From the soft stop to the hard kill when the lease runs out.
    at_risk_stop_timeout: Duration,
    /// From the end of an outage until a renewal succeeds.
    recovery_time: Duration,
    renewal_mode: RenewalMode,
}

impl Defaults {
    /// For work that another host can resume at any time.
    pub(crate) const SERVICE: Self = Self {
        ttl: Ttl::USUAL,
        max_ttl: Duration::from_secs(10),
        ttl_step: DEFAULT_TTL_STEP,
        min_outage_tolerance: Duration::from_secs(3),
        at_risk_stop_timeout: Duration::from_millis(300),
        recovery_time: DEFAULT_RECOVERY_TIME,
        renewal_mode: RenewalMode::Pipelined,
    };
    /// For work that is lost if it is interrupted.
    pub(crate) const JOB: Self = Self {
        ttl: Ttl::OF_JOBS,
        max_ttl: Duration::from_secs(30),
        ttl_step: DEFAULT_TTL_STEP,
        min_outage_tolerance: Duration::from_secs(10),
        at_risk_stop_timeout: DEFAULT_STOP_TIMEOUT,
        recovery_time: DEFAULT_RECOVERY_TIME,
        renewal_mode: RenewalMode::Pipelined,
    };

    /// These defaults, for a store that takes longer to recover from an outage.
    pub(crate) fn with_recovery_time(self, recovery_time: Duration) -> Self {
        Self { recovery_time, ..self }
    }

    /// These defaults on Kubernetes, where the lease is longer and an API server restarts in 5 s.
    pub(crate) fn on_kubernetes(self) -> Self {
        Self {
            ttl: self.ttl.max(Ttl::ON_KUBERNETES),
            max_ttl: self.max_ttl.max(Ttl::ON_KUBERNETES.get()),
            // A Lease counts whole seconds.
            ttl_step: Duration::from_secs(1),
            min_outage_tolerance: self.min_outage_tolerance.max(Duration::from_secs(5)),
            renewal_mode: RenewalMode::Sequential,
            ..self
        }
    }

    /// These defaults, for a store that caps the TTL at `max_ttl`.
    pub(crate) fn with_max_ttl(self, max_ttl: Ttl) -> Self {
        Self { ttl: self.ttl.min(max_ttl), max_ttl: self.max_ttl.min(max_ttl.get()), ..self }
    }

    /// The default TTL, raised as far as the other timing flags require.
    fn choose_ttl(&self, timing: &TimingArgs, accept: impl Fn(&Budget) -> bool) -> Ttl {
        let is_acceptable = |ttl: &Ttl| {
            let budget = Budget::for_ttl(*ttl, timing, self);
            budget.outage_tolerance() >= self.min_outage_tolerance && accept(&budget)
        };
        let durations = (0..).map(|steps| self.ttl.get() + self.ttl_step * steps);
        let durations = durations.take_while(|length| *length <= self.max_ttl);
        durations.filter_map(|length| Ttl::new(length).ok()).find(is_acceptable).unwrap_or(self.ttl)
    }
}

/// The time allowed for each step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Budget {
    /// The TTL, or the minimum of an adaptive range.
    pub(crate) ttl: Ttl,
    /// Bound on clock drift.
    pub(crate) drift: Drift,
    /// From the soft stop to the hard kill in an orderly stop, if renewals succeed.
    pub(crate) drain_timeout: Duration,
    /// From the soft stop to the hard kill after a failure.
    pub(crate) stop_timeout: Duration,
    /// From the soft stop to the hard kill when renewals fail and the lease is about to expire.
    pub(crate) at_risk_stop_timeout: Duration,
    /// From the hard kill to the deadline.
    pub(crate) kill_margin: Duration,
    /// From the end of a store outage until a renewal succeeds.
    pub(crate) recovery_time: Duration,
    /// Determines the renewal interval.
    pub(crate) renewal_mode: RenewalMode,
}

impl Budget {
    /// Chooses the TTL range and the budget from the flags and defaults.
    pub(crate) fn choose(
        timing: &TimingArgs,
        defaults: &Defaults,
        accept: impl Fn(&Self) -> bool,
    ) -> CliResult<(TtlRange, Self)> {
        let lease = timing.ttl.unwrap_or_else(|| defaults.choose_ttl(timing, accept).into());
        let budget = Self::for_ttl(lease.shortest(), timing, defaults);
        let validated =
            budget.validate().map_err(|failure| match budget.advice(timing, defaults) {
                Some(advice) => {
                    Failure { advice: format!("{}; {advice}", failure.advice), ..failure }
                }
                None => failure,
            });
        Ok((lease, validated?))
    }

    /// A warning if `--stop-timeout` takes so much of the default lease that a short outage of the
    /// store stops the command.
    pub(crate) fn warning(&self, timing: &TimingArgs, defaults: &Defaults) -> Option<String> {
        let advice = self.advice(timing, defaults).filter(|_| timing.ttl.is_none())?;
        Some(format!(
            "with --stop-timeout {:?}, the command is stopped if the store is silent for more than \
             {:?}; {advice}",
            self.stop_timeout,
            whole_millis(self.outage_tolerance())
        ))
    }

    fn advice(&self, timing: &TimingArgs, defaults: &Defaults) -> Option<String> {
        let stop_timeout = timing
            .stop_timeout
            .filter(|_| self.outage_tolerance() < defaults.min_outage_tolerance)?;
        let ttl = find_min_ttl(|ttl| {
            Self { ttl, ..*self }.outage_tolerance() >= defaults.min_outage_tolerance
        })?;
        Some(format!(
            "to outlast {:?} without the store, give --ttl {:?}, or --drain-timeout {stop_timeout:?} \
             instead, which needs no longer lease",
            defaults.min_outage_tolerance,
            ttl.get()
        ))
    }

    /// The budget for this TTL. Without `--stop-timeout`, the command gets less time to stop when
    /// the lease is about to expire, if `--ttl` is not set either, or is too short for the default
    /// stop timeout.
    fn for_ttl(ttl: Ttl, timing: &TimingArgs, defaults: &Defaults) -> Self {
        let drift = timing.drift;
        let kill_margin = timing.kill_margin;
        let recovery_time = defaults.recovery_time;
        let stop_timeout = timing.stop_timeout.unwrap_or(DEFAULT_STOP_TIMEOUT);
        let at_risk_stop_timeout = stop_timeout;
        let drain_timeout =
            timing.drain_timeout.or(timing.stop_timeout).unwrap_or(DEFAULT_DRAIN_TIMEOUT);
        let full_budget = Self {
            ttl,
            drift,
            drain_timeout,
            stop_timeout,
            at_risk_stop_timeout,
            kill_margin,
            recovery_time,
            renewal_mode: defaults.renewal_mode,
        };
        match (timing.stop_timeout, timing.ttl) {
            (Some(_), _) => full_budget,
            (None, None) => {
                Self { at_risk_stop_timeout: defaults.at_risk_stop_timeout, ..full_budget }
            }
            (None, Some(_)) if full_budget.fits(ttl) => full_budget,
            (None, Some(_)) => full_budget.shortened(ttl),
        }
    }

    /// This budget with a shorter `at_risk_stop_timeout`, for a TTL too short for the default.
    fn shortened(self, ttl: Ttl) -> Self {
        Self { at_risk_stop_timeout: self.stop_timeout.min(ttl.get() / 4), ..self }
    }

    /// Rejects a budget that does not fit, and suggests the minimum TTL that does.
    pub(crate) fn validate(self) -> Result<Self, Failure> {
        if self.fits(self.ttl) {
            return Ok(self);
        }
        let stop_time = self.time_to_stop();
        let min_ttl = if self.at_risk_stop_timeout < self.stop_timeout {
            find_min_ttl(|ttl| self.shortened(ttl).fits(ttl))
        } else {
            self.smallest_ttl()
        };
        let advice = match min_ttl {
            Some(ttl) => format!(
                "--ttl {:?}, or less than {:?} for --stop-timeout and --kill-margin together",
                ttl.get(),
                whole_millis(self.stop_window(self.ttl)),
            ),
            None => String::from("a shorter --stop-timeout: no lease is long enough for this one"),
        };
        Err(Failure::usage(
            format!("a ttl of {} leaves no time to stop the command inside the lease", self.ttl),
            format!(
                "after a renewal the lease is valid for {:?}; the next renewal may take {:?} to \
                 be acknowledged, and stopping takes up to {stop_time:?} (--stop-timeout {:?} \
                 and --kill-margin {:?})",
                whole_millis(self.validity(self.ttl)),
                whole_millis(self.max_renewal_gap(self.ttl)),
                self.at_risk_stop_timeout,
                self.kill_margin,
            ),
            advice,
        ))
    }

    fn fits(&self, ttl: Ttl) -> bool {
        self.stop_window(ttl) > self.time_to_stop()
    }

    /// How much of an expiring lease is needed to stop the command.
    pub(crate) fn time_to_stop(&self) -> Duration {
        self.at_risk_stop_timeout + self.kill_margin
    }

    /// The smallest ttl, in whole milliseconds, that this budget fits into.
    pub(crate) fn smallest_ttl(&self) -> Option<Ttl> {
        find_min_ttl(|ttl| self.fits(ttl))
    }

    fn stop_window(&self, ttl: Ttl) -> Duration {
        self.validity(ttl).saturating_sub(self.max_renewal_gap(ttl))
    }

    fn max_renewal_gap(&self, ttl: Ttl) -> Duration {
        self.renewal_mode.interval(ttl) + Self::round_trip(ttl)
    }

    pub(crate) fn renew_interval(&self) -> Duration {
        self.renewal_mode.interval(self.ttl)
    }

    /// The longest store outage that the command survives, whenever it starts.
    pub(crate) fn outage_tolerance(&self) -> Duration {
        let remaining = self.stop_window(self.ttl).saturating_sub(self.time_to_stop());
        remaining.saturating_sub(self.recovery_time)
    }

    /// How long the lease is valid locally, counted from when a renewal is sent.
    pub(crate) fn validity(&self, ttl: Ttl) -> Duration {
        holder_deadline(Moment::default(), ttl, self.drift).since(Moment::default())
    }

    /// How long an acknowledgement may take.
    pub(crate) fn round_trip(ttl: Ttl) -> Duration {
        ttl.get() / ROUND_TRIP_DIVISOR
    }

    /// When the command is asked to stop if no further renewal is acknowledged.
    pub(crate) fn soft_stop_at(&self, deadline: Moment) -> Moment {
        self.kill_at(deadline) - self.at_risk_stop_timeout
    }

    /// When the command is killed if no further renewal is acknowledged.
    pub(crate) fn kill_at(&self, deadline: Moment) -> Moment {
        deadline - self.kill_margin
    }

    /// When the front process (the supervisor's parent) kills the command. The supervisor gets the
    /// first half of the margin.
    pub(crate) fn front_kill_at(&self, deadline: Moment) -> Moment {
        deadline - self.kill_margin / 2
    }

    /// The inverse of [`Self::front_kill_at`]: the front process knows only when it has to kill.
    pub(crate) fn deadline_from_front_kill(&self, front_kill: Moment) -> Moment {
        front_kill + self.kill_margin / 2
    }

    /// When the kill timer kills the supervisor, and the command with it. This is the last resort.
    pub(crate) fn kill_timer_at(&self, deadline: Moment) -> Moment {
        deadline - self.kill_margin / 4
    }
}

/// Binary search for the minimum acceptable TTL, in whole milliseconds. The predicate must be
/// monotonic.
fn find_min_ttl(accept: impl Fn(Ttl) -> bool) -> Option<Ttl> {
    let try_ttl = |ms: u64| Ttl::new(Duration::from_millis(ms)).ok().filter(|ttl| accept(*ttl));
    let millis = |ttl: Ttl| u64::try_from(ttl.get().as_millis()).unwrap_or(u64::MAX);
    let mut low = millis(Ttl::MIN);
    let mut high = millis(Ttl::MAX);
    try_ttl(high)?;
    while low < high {
        let middle = low + (high - low) / 2;
        if try_ttl(middle).is_some() { high = middle } else { low = middle + 1 }
    }
    try_ttl(low)
}

/// Rounds down to milliseconds for display.
pub(super) fn whole_millis(length: Duration) -> Duration {
    Duration::from_millis(u64::try_from(length.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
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
        let Cli { time: timing } =
            Cli::parse_from(["run"].into_iter().chain(flags.split_whitespace()));
        let (lease, budget) =
            Budget::choose(&timing, &defaults, accept).map_err(|failure| failure.advice)?;
        assert_eq!(budget.ttl, lease.shortest());
        let durations = [lease.shortest().get(), lease.longest().get(), budget.time_to_stop()];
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
            ("--stop-timeout 2s", 2),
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
        assert!(
            warning.contains("--ttl 19.") && warning.contains("--drain-timeout 10s"),
            "{warning}"
        );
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
}

//! Whether there is time to stop the command inside the lease, and when each step is due.
//!
//! ```text
//! renewal sent             soft stop            hard kill    deadline      lease ends elsewhere
//! |------------------------|--------------------|------------|-------------|
//!                          <--- stop_at_risk ---><- margin -->
//! <--------------------- ttl x (1 - drift) ----------------->
//! <----------------------------- ttl x (1 + drift), counted from receipt -->
//! ```

use std::time::Duration;

use clap::Args;
use tenure_command::{
    args,
    error::{Failure, Outcome},
};
use tenure_core::{
    Moment,
    timing::{Drift, Ttl, adaptive::TtlRange, holder_deadline},
};

/// From the soft stop to the hard kill when nobody chooses.
const STOP: Duration = Duration::from_millis(1500);
/// From the stop signal to the kill in an orderly stop. Docker kills a container after 10 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(8);
/// When a store that was silent speaks again, a renewal comes through after so long at most. Nodes connect anew, and
/// elect a quorum leader first.
const RECOVERY: Duration = Duration::from_millis(450);
/// A lease that nobody chooses is longer by a multiple of this where it must be.
const STEP: Duration = Duration::from_millis(100);
/// A renewal may take this share of the ttl until it is acknowledged, and the lease is still
/// not at risk.
const ROUND_TRIP: u32 = 20;

/// How long things take.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Time")]
pub(crate) struct Time {
    /// Length of the lease; a range like 3s..10s adapts to round trips and stalls [default: 4800ms;
    /// 15s for a lock, --once-per and --at-most-every; more if --stop-timeout and --kill-margin
    /// need it]
    #[arg(long, env = "TENURE_TTL", value_name = "DUR[..DUR]", value_parser = args::lease)]
    pub(crate) ttl: Option<TtlRange>,
    /// How long the command gets to stop after a signal, a hand-over or --time-limit, while the
    /// lease is renewed [default: 8s, or --stop-timeout if that is given]
    #[arg(long, value_name = "DUR", value_parser = args::duration)]
    pub(crate) drain_timeout: Option<Duration>,
    /// How long the command gets to stop when renewals or its check fail; the lease must cover this
    /// [default: 1500ms; less when a short lease runs out, see --dry-run]
    #[arg(long, value_name = "DUR", value_parser = args::duration)]
    pub(crate) stop_timeout: Option<Duration>,
    /// Kill the command this long before the lease runs out
    #[arg(long, value_name = "DUR", default_value = "250ms", value_parser = args::some_time)]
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

/// What holds when nobody chooses a lease.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Defaults {
    /// The length of the lease.
    ttl: Ttl,
    /// The longest lease, where the times that were chosen need more than `ttl`. Beyond that it
    /// would be a surprise for how long nobody leads after a host is lost.
    longest: Duration,
    /// For so long the store may be silent, whenever that begins, and the work goes on.
    silence: Duration,
    /// From the soft stop to the hard kill when the lease runs out.
    stop_at_risk: Duration,
    /// From the end of a silence until a renewal has come through.
    recovery: Duration,
}

impl Defaults {
    /// Work that another host can take up at any time.
    pub(crate) const SERVICE: Self = Self {
        ttl: Ttl::USUAL,
        longest: Duration::from_secs(10),
        silence: Duration::from_secs(3),
        stop_at_risk: Duration::from_millis(300),
        recovery: RECOVERY,
    };
    /// Work that is lost when it is stopped in the middle.
    pub(crate) const JOB: Self = Self {
        ttl: Ttl::OF_JOBS,
        longest: Duration::from_secs(30),
        silence: Duration::from_secs(10),
        stop_at_risk: STOP,
        recovery: RECOVERY,
    };

    /// These defaults, where renewals need longer to come through after a silence.
    pub(crate) fn recovers_in(self, recovery: Duration) -> Self {
        Self { recovery, ..self }
    }

    /// These defaults on Kubernetes, where the lease is longer and an API server restarts in 5 s.
    pub(crate) fn on_kubernetes(self) -> Self {
        Self {
            ttl: self.ttl.max(Ttl::ON_KUBERNETES),
            longest: self.longest.max(Ttl::ON_KUBERNETES.get()),
            silence: self.silence.max(Duration::from_secs(5)),
            ..self
        }
    }

    /// These defaults, where no lease may be longer than `longest`.
    pub(crate) fn at_most(self, longest: Ttl) -> Self {
        Self { ttl: self.ttl.min(longest), longest: self.longest.min(longest.get()), ..self }
    }

    /// The lease, long enough for the times that were chosen.
    fn lease(&self, time: &Time, suits: impl Fn(&Budget) -> bool) -> Ttl {
        let works = |ttl: &Ttl| {
            let budget = Budget::of(*ttl, time, self);
            budget.outlasts() >= self.silence && suits(&budget)
        };
        let lengths = (0..).map(|steps| self.ttl.get() + STEP * steps);
        let lengths = lengths.take_while(|length| *length <= self.longest);
        lengths.filter_map(|length| Ttl::new(length).ok()).find(works).unwrap_or(self.ttl)
    }
}

/// How long everything takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Budget {
    /// Length of the lease, or the shortest that it can have.
    pub(crate) ttl: Ttl,
    /// Bound on clock rates.
    pub(crate) drift: Drift,
    /// From the soft stop to the hard kill in an orderly stop, if renewals succeed.
    pub(crate) drain_timeout: Duration,
    /// From the soft stop to the hard kill after a failure.
    pub(crate) stop_timeout: Duration,
    /// From the soft stop to the hard kill when renewals stay away, and the lease runs out.
    pub(crate) stop_at_risk: Duration,
    /// From the hard kill to the deadline.
    pub(crate) kill_margin: Duration,
    /// From the end of a silence of the store until a renewal has come through.
    pub(crate) recovery: Duration,
}

impl Budget {
    /// The lease, and the time for each step.
    pub(crate) fn choose(
        time: &Time,
        usual: &Defaults,
        suits: impl Fn(&Self) -> bool,
    ) -> Outcome<(TtlRange, Self)> {
        let lease = time.ttl.unwrap_or_else(|| usual.lease(time, suits).into());
        let budget = Self::of(lease.shortest(), time, usual);
        let checked = budget.checked().map_err(|failure| match budget.advice(time, usual) {
            Some(advice) => Failure { next: format!("{}; {advice}", failure.next), ..failure },
            None => failure,
        });
        Ok((lease, checked?))
    }

    /// A warning if `--stop-timeout` takes so much of the default lease that a short outage of the
    /// store stops the command.
    pub(crate) fn warning(&self, time: &Time, usual: &Defaults) -> Option<String> {
        let advice = self.advice(time, usual).filter(|_| time.ttl.is_none())?;
        Some(format!(
            "with --stop-timeout {:?}, the command is stopped if the store is silent for more than \
             {:?}; {advice}",
            self.stop_timeout,
            whole_millis(self.outlasts())
        ))
    }

    fn advice(&self, time: &Time, usual: &Defaults) -> Option<String> {
        let stop_timeout = time.stop_timeout.filter(|_| self.outlasts() < usual.silence)?;
        let ttl = smallest(|ttl| Self { ttl, ..*self }.outlasts() >= usual.silence)?;
        Some(format!(
            "to outlast {:?} without the store, give --ttl {:?}, or --drain-timeout {stop_timeout:?} \
             instead, which needs no longer lease",
            usual.silence,
            ttl.get()
        ))
    }

    /// The time for each step in a lease of this length. Unless somebody chose how long the command
    /// may take to stop, it has less when the lease runs out: where nobody chose that either, or where
    /// it is too short for the usual time.
    fn of(ttl: Ttl, time: &Time, usual: &Defaults) -> Self {
        let (drift, kill_margin, recovery) = (time.drift, time.kill_margin, usual.recovery);
        let stop_timeout = time.stop_timeout.unwrap_or(STOP);
        let stop_at_risk = stop_timeout;
        let drain_timeout = time.drain_timeout.or(time.stop_timeout).unwrap_or(DRAIN_TIMEOUT);
        let whole =
            Self { ttl, drift, drain_timeout, stop_timeout, stop_at_risk, kill_margin, recovery };
        match (time.stop_timeout, time.ttl) {
            (Some(_), _) => whole,
            (None, None) => Self { stop_at_risk: usual.stop_at_risk, ..whole },
            (None, Some(_)) if whole.fits(ttl) => whole,
            (None, Some(_)) => whole.hurried(ttl),
        }
    }

    /// This budget with less time to stop at risk, for a lease too short for the usual time.
    fn hurried(self, ttl: Ttl) -> Self {
        Self { stop_at_risk: self.stop_timeout.min(ttl.get() / 4), ..self }
    }

    /// Refuses what cannot work, with the smallest ttl that does.
    pub(crate) fn checked(self) -> Result<Self, Failure> {
        if self.fits(self.ttl) {
            return Ok(self);
        }
        let spent = self.time_to_stop();
        let least = match self.stop_at_risk < self.stop_timeout {
            true => smallest(|ttl| self.hurried(ttl).fits(ttl)),
            false => self.smallest_ttl(),
        };
        let next = match least {
            Some(ttl) => format!(
                "--ttl {:?}, or less than {:?} for --stop-timeout and --kill-margin together",
                ttl.get(),
                whole_millis(self.left_for_stopping(self.ttl)),
            ),
            None => String::from("a shorter --stop-timeout: no lease is long enough for this one"),
        };
        Err(Failure::usage(
            format!("a ttl of {} leaves no time to stop the command inside the lease", self.ttl),
            format!(
                "after a renewal the lease is good for {:?}; until the next one is acknowledged \
                 {:?} may pass, and stopping takes up to {spent:?} (--stop-timeout {:?} and \
                 --kill-margin {:?})",
                whole_millis(self.good_for(self.ttl)),
                whole_millis(self.until_renewed(self.ttl)),
                self.stop_at_risk,
                self.kill_margin,
            ),
            next,
        ))
    }

    fn fits(&self, ttl: Ttl) -> bool {
        self.left_for_stopping(ttl) > self.time_to_stop()
    }

    /// What stopping the command takes of a lease that runs out.
    pub(crate) fn time_to_stop(&self) -> Duration {
        self.stop_at_risk + self.kill_margin
    }

    /// The smallest ttl, in whole milliseconds, that this budget fits into.
    pub(crate) fn smallest_ttl(&self) -> Option<Ttl> {
        smallest(|ttl| self.fits(ttl))
    }

    fn left_for_stopping(&self, ttl: Ttl) -> Duration {
        self.good_for(ttl).saturating_sub(self.until_renewed(ttl))
    }

    fn until_renewed(&self, ttl: Ttl) -> Duration {
        ttl.renew_interval() + Self::round_trip(ttl)
    }

    /// For how long the store may be silent, whenever that begins, while the command goes on.
    pub(crate) fn outlasts(&self) -> Duration {
        let left = self.left_for_stopping(self.ttl).saturating_sub(self.time_to_stop());
        left.saturating_sub(self.recovery)
    }

    /// How long the holder may believe in a lease, counted from the sending of a renewal.
    pub(crate) fn good_for(&self, ttl: Ttl) -> Duration {
        holder_deadline(Moment::default(), ttl, self.drift).since(Moment::default())
    }

    /// How long an acknowledgement may take.
    pub(crate) fn round_trip(ttl: Ttl) -> Duration {
        ttl.get() / ROUND_TRIP
    }

    /// When the command is asked to stop if no further renewal is acknowledged.
    pub(crate) fn soft_at(&self, deadline: Moment) -> Moment {
        self.kill_at(deadline) - self.stop_at_risk
    }

    /// When the command is killed if no further renewal is acknowledged.
    pub(crate) fn kill_at(&self, deadline: Moment) -> Moment {
        deadline - self.kill_margin
    }

    /// When the front acts in the place of the supervisor, which had half of the margin.
    pub(crate) fn guard_at(&self, deadline: Moment) -> Moment {
        deadline - self.kill_margin / 2
    }

    /// When the lease is over, for the front, which knows only when it has to act.
    pub(crate) fn deadline_of_guard(&self, guard: Moment) -> Moment {
        guard + self.kill_margin / 2
    }

    /// When the kernel ends the supervisor, and the command with it: all others had their turn.
    pub(crate) fn fuse_at(&self, deadline: Moment) -> Moment {
        deadline - self.kill_margin / 4
    }
}

/// The smallest ttl that will do, in whole milliseconds; all longer ones do, too.
fn smallest(will_do: impl Fn(Ttl) -> bool) -> Option<Ttl> {
    let of = |ms: u64| Ttl::new(Duration::from_millis(ms)).ok().filter(|ttl| will_do(*ttl));
    let millis = |ttl: Ttl| u64::try_from(ttl.get().as_millis()).unwrap_or(u64::MAX);
    let (mut low, mut high) = (millis(Ttl::MIN), millis(Ttl::MAX));
    of(high)?;
    while low < high {
        let middle = low + (high - low) / 2;
        if of(middle).is_some() { high = middle } else { low = middle + 1 }
    }
    of(low)
}

/// As people read it who count with it: a share of a lease may have parts of a microsecond.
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
            stop_at_risk: Duration::from_millis(stop),
            kill_margin: Duration::from_millis(margin),
            recovery: RECOVERY,
        }
    }

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        time: Time,
    }

    /// Bounds of the lease and the time to stop, in milliseconds, or what to do next.
    fn chosen(
        words: &str,
        usual: Defaults,
        suits: impl Fn(&Budget) -> bool,
    ) -> Result<[u128; 3], String> {
        let Line { time } = Line::parse_from(["run"].into_iter().chain(words.split_whitespace()));
        let (lease, budget) =
            Budget::choose(&time, &usual, suits).map_err(|failure| failure.next)?;
        assert_eq!(budget.ttl, lease.shortest());
        let lengths = [lease.shortest().get(), lease.longest().get(), budget.time_to_stop()];
        Ok(lengths.map(|length| length.as_millis()))
    }

    #[test]
    fn a_lease_that_nobody_chooses_outlasts_a_silent_store() {
        let (service, job) = (Defaults::SERVICE, Defaults::JOB);
        for (words, usual, expected) in [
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
            assert_eq!(chosen(words, usual, |_| true), Ok(expected), "{words:?}");
        }
        let slow = service.recovers_in(Duration::from_secs(1));
        assert_eq!(chosen("", slow, |_| true), Ok([5500, 5500, 550]));
        let suits = |budget: &Budget| budget.ttl.get() >= Duration::from_secs(5);
        assert_eq!(chosen("", service, suits), Ok([5000, 5000, 550]));
        for usual in [service, job] {
            let Line { time } = Line::parse_from(["run"]);
            assert!(Budget::of(usual.ttl, &time, &usual).outlasts() >= usual.silence);
        }
        for (words, next) in [
            ("--stop-timeout 10s", "--ttl 12.2"),
            ("--ttl 568ms", "--ttl 569ms"),
            ("--ttl 1s --stop-timeout 1500ms", "--ttl 2.394s"),
        ] {
            let refused = chosen(words, service, |_| true).unwrap_err();
            assert!(refused.contains(next), "{words:?}: {refused}");
        }
        assert_eq!(chosen("--ttl 569ms", service, |_| true), Ok([569, 569, 392]));
    }

    #[test]
    fn drain_timeout_does_not_depend_on_the_lease() {
        for (words, seconds) in [
            ("", 8),
            ("--ttl 1s", 8),
            ("--stop-timeout 2s", 2),
            ("--drain-timeout 1h", 3600),
            ("--drain-timeout 30s --stop-timeout 2s", 30),
        ] {
            let Line { time } =
                Line::parse_from(["run"].into_iter().chain(words.split_whitespace()));
            let (_, budget) = Budget::choose(&time, &Defaults::SERVICE, |_| true).unwrap();
            assert_eq!(budget.drain_timeout, Duration::from_secs(seconds), "{words:?}");
            assert_eq!(budget.warning(&time, &Defaults::SERVICE), None, "{words:?}");
        }
    }

    #[test]
    fn stop_timeout_that_takes_most_of_the_default_lease_gets_a_warning() {
        let usual = Defaults::SERVICE.on_kubernetes();
        let Line { time } = Line::parse_from(["run", "--stop-timeout", "10s"]);
        let (_, budget) = Budget::choose(&time, &usual, |_| true).unwrap();
        let warning = budget.warning(&time, &usual).unwrap();
        assert!(
            warning.contains("--ttl 18.") && warning.contains("--drain-timeout 10s"),
            "{warning}"
        );
    }

    #[test]
    fn where_leases_are_bounded_that_is_the_longest() {
        let bounded = Defaults::JOB.at_most(Ttl::try_from(10_000).unwrap());
        assert_eq!(chosen("", bounded, |_| true), Ok([10_000, 10_000, 1750]));
    }

    #[test]
    fn an_impossible_budget_names_the_smallest_ttl_that_works() {
        assert!(budget(5000, 1500, 250).checked().is_ok());
        let refused = budget(1000, 1500, 250).checked().unwrap_err();
        insta::assert_snapshot!(refused.human(false), @r"
        error: a ttl of 1s leaves no time to stop the command inside the lease
          why: after a renewal the lease is good for 990ms; until the next one is acknowledged 300ms may pass, and stopping takes up to 1.75s (--stop-timeout 1.5s and --kill-margin 250ms)
          next: --ttl 2.394s, or less than 690ms for --stop-timeout and --kill-margin together
        ");
        assert!(budget(2394, 1500, 250).checked().is_ok());
        assert!(budget(2393, 1500, 250).checked().is_err());
    }

    #[test]
    fn no_lease_is_long_enough_for_a_day_of_stopping() {
        let refused = budget(5000, 86_400_000, 250).checked().unwrap_err();
        assert!(refused.next.contains("no lease is long enough"), "{}", refused.next);
    }

    proptest! {
        /// What is proposed works, and nothing shorter does.
        #[test]
        fn the_proposed_ttl_is_the_smallest(
            ttl in 10u64..20_000, stop in 0u64..20_000, margin in 1u64..5_000, ppm in 0u32..200_000,
        ) {
            let budget = Budget { drift: Drift::from_ppm(ppm), ..budget(ttl, stop, margin) };
            let smallest = budget.smallest_ttl().unwrap();
            let with = |ttl| Budget { ttl, ..budget };
            prop_assert!(with(smallest).checked().is_ok());
            if let Ok(shorter) = Ttl::new(smallest.get() - Duration::from_millis(1)) {
                prop_assert!(with(shorter).checked().is_err());
            }
            prop_assert_eq!(budget.checked().is_ok(), budget.ttl >= smallest);
        }

        /// Every step comes after the one before, and all of them inside the lease.
        #[test]
        fn the_steps_are_in_order(ttl in 100u64..20_000, stop in 0u64..20_000, margin in 4u64..5_000) {
            let budget = budget(ttl, stop, margin);
            let sent = Moment::from_nanos(1 << 50);
            let deadline = holder_deadline(sent, budget.ttl, budget.drift);
            let (soft, kill) = (budget.soft_at(deadline), budget.kill_at(deadline));
            prop_assert!(soft <= kill && kill < budget.guard_at(deadline));
            prop_assert!(budget.guard_at(deadline) <= budget.fuse_at(deadline));
            prop_assert!(budget.fuse_at(deadline) < deadline);
            prop_assert_eq!(budget.deadline_of_guard(budget.guard_at(deadline)), deadline);
            if budget.checked().is_ok() {
                prop_assert!(soft > sent + budget.ttl.renew_interval());
            }
        }
    }
}

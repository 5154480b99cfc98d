//! The time budget for stopping the command within the lease, and when each step is due.
//!
//! ```text
//! renewal sent             soft stop            hard kill    deadline      lease ends elsewhere
//! |------------------------|--------------------|------------|-------------|
//!                          <- at-risk timeout -><- margin -->
//! <--------------------- ttl x (1 - drift) ----------------->
//! <----------------------------- ttl x (1 + drift), counted from receipt -->
//! ```
//!
//! The margin leaves time for three fallbacks, in case the supervisor's loop does not kill the command. With
//! the default margin, the loop kills 250 ms before the deadline, the deadman thread 188 ms before it, the
//! front process 125 ms, and the kernel's kill timer 63 ms.

pub(crate) mod cpu_quota;

use std::time::Duration;

use clap::Args;
use tenure_command::{
    args,
    error::{CliResult, Failure},
    output::time::whole_millis,
};
use tenure_core::{
    Moment,
    timing::{Drift, RenewalMode, Ttl, adaptive::TtlRange, holder_deadline},
};

use self::cpu_quota::{CpuQuota, DEFAULT_KILL_MARGIN};

/// The processor time that is reserved for each command if many must be killed at once.
const CPU_TIME_PER_KILL: Duration = Duration::from_millis(10);
/// Default time from the soft stop to the hard kill.
pub(crate) const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_millis(1500);
/// From the stop signal to the kill in an orderly stop. Docker kills a container after 10 s.
pub(crate) const DEFAULT_DRAIN_TIMEOUT: Duration = Duration::from_secs(8);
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
    /// lease is renewed [default: 8s, or --stop-timeout if that is longer]
    #[arg(long, value_name = "DUR", value_parser = args::duration)]
    pub(crate) drain_timeout: Option<Duration>,
    /// How long the command gets to stop when renewals or its check fail; the lease must cover
    /// this [default: 1500ms; less when a short lease runs out, see --dry-run]
    #[arg(long, value_name = "DUR", value_parser = args::duration)]
    pub(crate) stop_timeout: Option<Duration>,
    /// Kill the command this long before the lease runs out [default: 250ms; up to 5s under a CPU
    /// limit; more for many partitions]
    #[arg(long, value_name = "DUR", value_parser = args::positive_duration)]
    pub(crate) kill_margin: Option<Duration>,
    /// How much faster or slower than true time each clock may run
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
    /// How far a CPU quota may raise `ttl`. The recovery of a lost cluster waits 15 s for old leases to
    /// expire, so a default lease must not be longer.
    max_ttl_under_quota: Ttl,
    /// `ttl` is raised in steps of this size.
    ttl_step: Duration,
    /// The command must survive a store outage of this length, whenever it starts.
    min_outage_tolerance: Duration,
    /// From the soft stop to the hard kill when the lease runs out.
    at_risk_stop_timeout: Duration,
    /// From the end of an outage until a renewal succeeds.
    recovery_time: Duration,
    renewal_mode: RenewalMode,
    has_controls: bool,
}

impl Defaults {
    /// For work that another host can resume at any time.
    pub(crate) const SERVICE: Self = Self {
        ttl: Ttl::DEFAULT,
        max_ttl: Duration::from_secs(10),
        max_ttl_under_quota: Ttl::OF_JOBS,
        ttl_step: DEFAULT_TTL_STEP,
        min_outage_tolerance: Duration::from_secs(3),
        at_risk_stop_timeout: Duration::from_millis(300),
        recovery_time: DEFAULT_RECOVERY_TIME,
        renewal_mode: RenewalMode::Pipelined,
        has_controls: false,
    };
    /// For work that is lost if it is interrupted.
    pub(crate) const JOB: Self = Self {
        ttl: Ttl::OF_JOBS,
        max_ttl: Duration::from_secs(30),
        max_ttl_under_quota: Ttl::OF_JOBS,
        ttl_step: DEFAULT_TTL_STEP,
        min_outage_tolerance: Duration::from_secs(10),
        at_risk_stop_timeout: DEFAULT_STOP_TIMEOUT,
        recovery_time: DEFAULT_RECOVERY_TIME,
        renewal_mode: RenewalMode::Pipelined,
        has_controls: false,
    };

    /// These defaults, for a store that takes longer to recover from an outage.
    pub(crate) fn with_recovery_time(self, recovery_time: Duration) -> Self {
        Self { recovery_time, ..self }
    }

    /// These defaults, with the intervals of [`Ttl::for_intervals`].
    pub(crate) fn with_controls(self, has_controls: bool) -> Self {
        Self { has_controls, ..self }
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
        Self {
            ttl: self.ttl.min(max_ttl),
            max_ttl: self.max_ttl.min(max_ttl.get()),
            max_ttl_under_quota: self.max_ttl_under_quota.min(max_ttl),
            ..self
        }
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
    /// See [`Ttl::for_intervals`].
    pub(crate) has_controls: bool,
}

impl Budget {
    /// Chooses the TTL range and the budget from the flags and defaults. `accept` is a further condition for
    /// a default TTL: `--address`, for example, needs a lease that keeps its addresses between renewals.
    pub(crate) fn choose(
        timing: &TimingArgs,
        defaults: &Defaults,
        accept: impl Fn(&Self) -> bool,
    ) -> CliResult<(TtlRange, Self)> {
        let lease = timing.ttl.unwrap_or_else(|| defaults.choose_ttl(timing, accept).into());
        let budget = Self::for_ttl(lease.min_ttl(), timing, defaults);
        let validated =
            budget.validate().map_err(|failure| match budget.advice(timing, defaults) {
                Some(advice) => {
                    Failure { advice: format!("{}; {advice}", failure.advice), ..failure }
                }
                None => failure,
            });
        Ok((lease, validated?))
    }

    /// This valid budget, with the default margin and lease widened for a CPU quota. It stays valid.
    pub(crate) fn under_quota(
        mut self,
        quota: CpuQuota,
        timing: &TimingArgs,
        defaults: &Defaults,
        accept: impl Fn(&Self) -> bool,
    ) -> Self {
        if timing.kill_margin.is_some() {
            return self;
        }
        // A quota delays renewals as much as the kill, so the lease must cover the delay twice. It grows by
        // 2.5 times the missing margin, in whole steps.
        if timing.ttl.is_none() {
            let extra = quota.kill_margin().saturating_sub(self.kill_margin) * 5 / 2;
            let steps = u32::try_from(extra.as_millis().div_ceil(defaults.ttl_step.as_millis()));
            let ttl = Ttl::new(self.ttl.get() + defaults.ttl_step * steps.unwrap_or(0));
            self.ttl = ttl.unwrap_or(self.ttl).min(defaults.max_ttl_under_quota).max(self.ttl);
        }
        // The margin may take half of the spare time; the other half is for late renewals. Start there, and
        // narrow the margin until `accept` passes.
        let room = self.stop_window(self.ttl).saturating_sub(self.at_risk_stop_timeout) / 2;
        let widest = whole_millis(room).min(quota.kill_margin());
        std::iter::successors(Some(widest), |margin| margin.checked_sub(DEFAULT_TTL_STEP))
            .take_while(|margin| *margin > self.kill_margin)
            .map(|kill_margin| Self { kill_margin, ..self })
            .find(accept)
            .unwrap_or(self)
    }

    /// Widens the default kill margin for commands whose leases expire together. The time comes out of
    /// `at_risk_stop_timeout`, which keeps at least a third, so the ttl and the tolerated outage stay the same.
    pub(crate) fn for_commands_per_core(mut self, commands: u32, timing: &TimingArgs) -> Self {
        if timing.kill_margin.is_none() && timing.stop_timeout.is_none() {
            let missing = (CPU_TIME_PER_KILL * commands).saturating_sub(self.kill_margin);
            let extra = whole_millis(missing.min(self.at_risk_stop_timeout * 2 / 3));
            self.kill_margin += extra;
            self.at_risk_stop_timeout -= extra;
        }
        self
    }

    /// A log line with the quota and the resulting times. `Err` is a warning that the margin is too short.
    pub(crate) fn quota_notice(&self, quota: CpuQuota) -> Result<String, String> {
        let Self { ttl, kill_margin, .. } = self;
        let notice =
            format!("limited to {quota}: using --kill-margin {kill_margin:?} and --ttl {ttl}");
        let needed = quota.kill_margin();
        if *kill_margin >= needed {
            return Ok(notice);
        }
        Err(format!(
            "{notice}, but killing a busy command can take {needed:?}, so it may outlive its \
             lease; raise these (on Redis, also longest=) or the CPU limit"
        ))
    }

    /// A warning if `--stop-timeout` takes so much of the default lease that a short outage of the
    /// store stops the command.
    pub(crate) fn warning(&self, timing: &TimingArgs, defaults: &Defaults) -> Option<String> {
        let advice = self.advice(timing, defaults).filter(|_| timing.ttl.is_none())?;
        Some(format!(
            "with --stop-timeout {:?}, the command is stopped if the store is unavailable for more than \
             {:?}; {advice}",
            self.stop_timeout,
            whole_millis(self.outage_tolerance())
        ))
    }

    /// Advice if an explicit `--ttl` tolerates a shorter outage than the default. Even a slightly
    /// longer lease can do that, because `--ttl` also raises the time reserved for stopping the command.
    pub(crate) fn ttl_advice(&self, timing: &TimingArgs, defaults: &Defaults) -> Option<String> {
        timing.ttl?;
        let (_, default) =
            Self::choose(&TimingArgs { ttl: None, ..timing.clone() }, defaults, |_| true).ok()?;
        let (tolerated, usual) = (self.outage_tolerance(), default.outage_tolerance());
        (tolerated < usual).then(|| {
            let ttl = defaults.choose_ttl(timing, |budget| budget.outage_tolerance() >= usual);
            // A store's maximum may leave no such value.
            let helps = Self::for_ttl(ttl, timing, defaults).outage_tolerance() >= usual;
            let alternative = helps.then(|| format!(", or use a longer --ttl of at least {:?}", ttl.get()));
            format!(
                "--ttl {:?} tolerates a store outage of {:?}, but the default tolerates {:?}: remove it{}",
                self.ttl.get(),
                whole_millis(tolerated),
                whole_millis(usual),
                alternative.unwrap_or_default(),
            )
        })
    }

    /// What to change if `--stop-timeout` leaves too little of the lease to survive a short outage.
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

    /// The budget for this TTL. The flags decide its `at_risk_stop_timeout`:
    /// - with `--stop-timeout`, that value;
    /// - with only `--ttl`, the default stop timeout, or at most a quarter of the TTL if that does not fit;
    /// - with neither, the value in `defaults`.
    fn for_ttl(ttl: Ttl, timing: &TimingArgs, defaults: &Defaults) -> Self {
        let drift = timing.drift;
        let kill_margin = timing.kill_margin.unwrap_or(DEFAULT_KILL_MARGIN);
        let recovery_time = defaults.recovery_time;
        let stop_timeout = timing.stop_timeout.unwrap_or(DEFAULT_STOP_TIMEOUT);
        let at_risk_stop_timeout = stop_timeout;
        let drain_timeout = timing.drain_timeout.unwrap_or(DEFAULT_DRAIN_TIMEOUT.max(stop_timeout));
        let full_budget = Self {
            ttl,
            drift,
            drain_timeout,
            stop_timeout,
            at_risk_stop_timeout,
            kill_margin,
            recovery_time,
            renewal_mode: defaults.renewal_mode,
            has_controls: defaults.has_controls,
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

    /// How much of the lease is left just before the next renewal is acknowledged. A stop must fit into it.
    fn stop_window(&self, ttl: Ttl) -> Duration {
        self.validity(ttl).saturating_sub(self.max_renewal_gap(ttl))
    }

    fn max_renewal_gap(&self, ttl: Ttl) -> Duration {
        let ttl = ttl.for_intervals(self.has_controls);
        self.renewal_mode.interval(ttl) + Self::round_trip(ttl)
    }

    pub(crate) fn renew_interval(&self) -> Duration {
        self.renewal_mode.interval(self.interval_ttl())
    }

    /// The TTL from which intervals and timeouts are derived.
    pub(crate) fn interval_ttl(&self) -> Ttl {
        self.ttl.for_intervals(self.has_controls)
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

    /// When the deadman thread kills the command. The supervisor's loop gets a short head start.
    pub(crate) fn deadman_kill_at(&self, deadline: Moment) -> Moment {
        self.kill_at(deadline) + self.kill_margin.min(DEFAULT_KILL_MARGIN) / 4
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

#[cfg(test)]
mod tests;

//! The settings derived from the command line, validated before anything starts.

pub(crate) mod hooks;
pub(crate) mod node_flags;
pub(crate) mod options;
pub(crate) mod parse;
pub(crate) mod program;
pub(crate) mod scheduled_tick;
pub(crate) mod slots;
pub(crate) mod target;
pub(crate) mod ttl_variable;
pub(crate) mod unused_flags;

use std::time::Duration;

use tenure_command::{
    error::{CliResult, Failure},
    global::GlobalArgs,
    log::NOTICE_TARGET,
    realtime::{self, ThreadHook},
    service,
    targets::{self, files},
};
use tenure_core::{
    ElectionName,
    backend::StoreProfile,
    job::JobSpec,
    partitions::partition_name,
    timing::{Ttl, adaptive::TtlRange},
    work::FailureHistory,
};
use tenure_quorum::clock;

use self::{
    hooks::Hooks,
    options::{self as args, OnLost, Options, RestartArgs},
    parse::ListenAddress,
    program::{Program, StartError, resolve_program},
    slots::OncePer,
    target::StoreTarget,
};
use crate::{
    address,
    budget::{Budget, Defaults, cpu_quota::CpuQuota},
    machine::{Config, OnExit, SIGNAL_DEBOUNCE},
};

/// The validated settings of one job.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) election: ElectionName,
    pub(crate) options: Options,
    /// The range of the TTL.
    pub(crate) ttl_range: TtlRange,
    /// The time budget at the minimum TTL.
    pub(crate) budget: Budget,
    /// A hook that gives real-time priority to the threads that keep the lease. Never applied to
    /// the command.
    pub(crate) realtime: Option<ThreadHook>,
    pub(crate) program: Option<Program>,
    pub(crate) hooks: Hooks,
    pub(crate) store: StoreTarget,
    /// Timeout for one request to the store.
    pub(crate) request_timeout: Duration,
    /// That is less than `--timeout`, because of `--wait`.
    pub(crate) is_timeout_shortened: bool,
    /// The slot, attempts and deadline, if the command is a job.
    pub(crate) job: JobSpec,
    /// Why the command or a hook cannot be executed, or the store would refuse the lease.
    pub(crate) start_error: Option<StartError>,
    /// The partition that this process holds, and the number of partitions.
    pub(crate) partition: Option<(u32, u32)>,
    /// That partition's previous leader, if the parent process saw it end while the store worked.
    pub(crate) predecessor: Option<tenure::Token>,
    /// Also report routine events, such as renewals.
    pub(crate) verbose: bool,
    /// Warnings about likely mistakes.
    pub(crate) warnings: Vec<String>,
    /// Set if `--ttl` tolerates a shorter outage of the store than the default does.
    pub(crate) ttl_advice: Option<String>,
    /// A log line about the CPU quota, if that affects the times. `Err` is a warning.
    pub(crate) quota_notice: Option<Result<String, String>>,
}

/// What is reported to the store about the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkKind {
    /// Each run and its result.
    Job,
    /// Only that the election is expected to be vacant between runs.
    Lock,
    /// The state of the command.
    Service,
}

/// How many commands each core may have to kill at once, if this instance leads all the partitions it may.
fn partitions_per_core(Options { candidate, .. }: &Options) -> u32 {
    let Some(partitions) = candidate.partitions else { return 0 };
    let cores = std::thread::available_parallelism().ok().and_then(|it| it.get().try_into().ok());
    partitions.min(candidate.max_partitions.unwrap_or(u32::MAX)) / cores.unwrap_or(1u32)
}

/// Likely mistakes in the flags of a job that another scheduler starts.
fn job_warnings(options: &Options, global: &GlobalArgs) -> Vec<String> {
    let mut warnings = Vec::new();
    let has_timeout_flag = global.timeout.is_some() && std::env::var_os("TENURE_TIMEOUT").is_none();
    if has_timeout_flag && options.job.time_limit.is_none() {
        warnings.push(String::from(
            "--timeout limits the wait for a response from the store; to limit how long the job \
             runs, use --time-limit",
        ));
    }
    if let Some(OncePer::Period(length, _)) = &options.candidate.once_per
        && options.timing.wait.is_some_and(|wait| wait / 10 > *length)
    {
        warnings.push(String::from(
            "--wait exceeds ten periods, so during a pause or a hung run, starts pile up with a \
             connection each; shorten or remove it",
        ));
    }
    warnings
}

/// How long after `--wait` the store may still answer. A crontab's tick has a deadline instead of a wait.
fn answer_margin(options: &Options) -> Duration {
    let has_wait = options.timing.wait.is_some() && !options.timing.no_wait && !options.is_cron;
    if has_wait { tenure::internal::ANSWER_MARGIN } else { Duration::ZERO }
}

impl Settings {
    /// Checks everything that can be checked without starting anything. The time budget comes first: the
    /// defaults for this kind of work are adapted to the store, then to the flags, then to the available CPU.
    ///
    /// Most errors are returned. But an unusable command or hook, or a `--ttl` that the store would refuse, goes
    /// into `start_error`: the caller needs the other settings to record the failed start and run `--on-failure`.
    pub(crate) fn new(
        election: ElectionName,
        mut options: Options,
        global: &GlobalArgs,
    ) -> Result<Self, StartError> {
        let to_start_error = |failure: Failure| (super::machine::FAILED, failure);
        let global = &options.candidate.service.apply_to(global).map_err(to_start_error)?;
        let timing = &mut options.timing;
        // `--wait 0` means `--no-wait`.
        timing.no_wait |= timing.wait.take_if(|wait| wait.is_zero()).is_some();
        let has_slot =
            options.candidate.once_per.is_some() || options.candidate.at_most_every.is_some();
        let defaults = if has_slot || options.is_lock || options.is_cron {
            Defaults::JOB
        } else {
            Defaults::SERVICE
        };
        let profile = targets::store_url(global).map(StoreProfile::of);
        let max_ttl = profile.and_then(|profile| Ttl::new(profile.max_ttl?).ok());
        let defaults = max_ttl.map_or(defaults, |max_ttl| defaults.with_max_ttl(max_ttl));
        let defaults = defaults.with_controls(profile.is_some_and(|it| it.has_controls));
        let on_kubernetes = profile == Some(StoreProfile::KUBERNETES);
        let defaults = if on_kubernetes { defaults.on_kubernetes() } else { defaults };
        let recovery_time = profile.and_then(|profile| profile.recovery_time);
        let defaults =
            recovery_time.map_or(defaults, |recovery| defaults.with_recovery_time(recovery));
        if options.is_cron && options.timing.ttl.is_none() {
            options.timing.ttl = ttl_variable::lease(&options.timing, &defaults, global);
        }
        let timing = &options.timing;
        let accept = |budget: &Budget| address::fits_budget(&options.address, budget);
        // The command must be stoppable within the minimum TTL.
        let (_, budget) = Budget::choose(timing, &defaults, accept).map_err(to_start_error)?;
        let realtime = realtime::hook_if_enabled(timing.realtime).map_err(to_start_error)?;
        check_conflicts(&election, &options, has_slot, global).map_err(to_start_error)?;
        let job = slots::spec::job_spec(&options, clock::wall_time()).map_err(to_start_error)?;
        options.monitoring.web.check().map_err(to_start_error)?;
        let mut warnings = Vec::from_iter(budget.warning(&options.timing, &defaults));
        let ttl_advice = budget.ttl_advice(timing, &defaults);
        let quota = CpuQuota::current();
        let budget =
            quota.map_or(budget, |quota| budget.under_quota(quota, timing, &defaults, accept));
        let budget = budget.for_commands_per_core(partitions_per_core(&options), timing);
        let ttl_range = timing.ttl.unwrap_or(budget.ttl.into());
        warnings.append(&mut options.flag_warnings);
        if has_slot && !options.is_cron {
            warnings.extend(job_warnings(&options, global));
        }
        check_listen_exposure(&options).map_err(to_start_error)?;
        let hooks = hooks::find(&options).map_err(to_start_error);
        let store = target::find(&options.member, global).map_err(to_start_error)?;
        let ttl_check = store.check_ttl(timing.ttl).map_err(to_start_error);
        // If `--ttl` is too long for the store, the start fails. Recording that failure needs a lease too,
        // so use the store's maximum.
        let ttl_range = max_ttl.filter(|_| ttl_check.is_err()).map_or(ttl_range, TtlRange::from);
        if let (Some(_), StoreTarget::Files(url)) = (&job.slot, &store) {
            files::refuse_ephemeral(url.expose()).map_err(to_start_error)?;
        }
        let is_local_store =
            matches!(&store, StoreTarget::Url(url, _) if ["file", "mem"].contains(&url.scheme()));
        let scope =
            store.local_scope().or(is_local_store.then_some("the processes of one machine"));
        if let Some(scope) = scope.filter(|_| !options.address.is_empty()) {
            return Err(to_start_error(Failure::usage(
                "--address needs a store that several hosts can reach",
                format!("this election is among {scope}: each host would have the address"),
                "give its URL with --url",
            )));
        }
        address::check(&options.address, &budget).map_err(to_start_error)?;
        // A search for a quorum's nodes names the cause of its failure only when it times out, and a tick must
        // leave time for a retry. So their requests end before this process gives up.
        let is_searching = options.is_cron || store.is_quorum();
        let wait = options.timing.wait.filter(|_| is_searching);
        let limit = wait.map_or(Duration::MAX, |wait| wait * 3 / 4 + answer_margin(&options));
        let request_timeout = global.request_timeout().min(limit);
        let is_timeout_shortened = request_timeout < global.request_timeout() && !options.is_cron;
        let verbose = global.verbose > 0;
        if options.candidate.partitions.is_some() && matches!(store, StoreTarget::Quorum(_)) {
            return Err(to_start_error(Failure::usage(
                "--partitions cannot be used with --peers",
                "a separate process holds each partition, and only one can be the node",
                "run tenure node on these machines, and give its --url",
            )));
        }
        let (hooks, program, start_error) = match (ttl_check.and(hooks), resolve_program(&options))
        {
            (Ok(hooks), Ok(program)) => (hooks, program, None),
            (Err(error), _) | (_, Err(error)) => {
                let failure = hooks::find_failure_hook(&options).ok().flatten();
                (Hooks { failure, ..Hooks::default() }, None, Some(error))
            }
        };
        Ok(Self {
            election,
            options,
            ttl_range,
            budget,
            realtime,
            program,
            hooks,
            store,
            request_timeout,
            is_timeout_shortened,
            job,
            start_error,
            partition: None,
            predecessor: None,
            verbose,
            warnings,
            ttl_advice,
            quota_notice: quota.map(|quota| budget.quota_notice(quota)),
        })
    }

    /// Warns if `TZ` is unknown here. Without `tzdata`, hosts would disagree on the day and run its
    /// job twice.
    pub(crate) fn warn_if_unknown_zone(&self) {
        // Hours start at the same time in most zones.
        if let Some(OncePer::Period(length, zone)) = &self.options.candidate.once_per
            && *length > Duration::from_secs(3600)
            && let Some(name) = zone.unknown_name()
        {
            tracing::warn!(target: NOTICE_TARGET, zone = name, "unknown time zone in TZ, using UTC for --once-per; install tzdata");
        }
    }

    /// These settings for one partition of the election.
    pub(crate) fn for_partition(mut self, partition: u32) -> CliResult<Self> {
        let election = partition_name(self.election.as_str(), partition);
        self.election = election.map_err(|error| {
            Failure::usage("the name is too long for --partitions", error, "use a shorter name")
        })?;
        self.partition = self.options.candidate.partitions.map(|count| (partition, count));
        Ok(self)
    }

    /// The state machine's configuration.
    pub(crate) fn machine_config(&self, is_on_terminal: bool) -> Config {
        let Options { timing, restart, child, .. } = &self.options;
        let restart_policy = OnExit::Restart { max_restarts: restart.max_restarts };
        // A command can exit on Ctrl-C before the supervisor learns of the key press.
        let first_restart_delay = if is_on_terminal { SIGNAL_DEBOUNCE } else { Duration::ZERO };
        Config {
            budget: self.budget,
            // `--no-wait` gives up as soon as the store names another leader. This timeout is for a store
            // that does not, and is a little longer than that of a request.
            wait_timeout: if timing.no_wait {
                Some(self.request_timeout * 5 / 4 + self.store.grace_period(self.budget.ttl))
            } else {
                timing.wait
            },
            answer_margin: answer_margin(&self.options),
            start_delay: timing.delay,
            standby_after_loss: self.standby_after_loss(),
            on_exit: match restart.on_exit {
                _ if restart.forever => restart_policy,
                args::OnExit::Resign => OnExit::Resign,
                args::OnExit::Restart => restart_policy,
                args::OnExit::Hold => OnExit::Hold,
            },
            timeout_code: timing.conflict_exit_code,
            lost_code: restart.lost_code,
            stop_signal: child.stop_signal,
            signal_scope: child.signal_scope.unwrap_or_default(),
            forwarded_signals: child.forward.0.clone(),
            backoff: restart.backoff,
            first_restart_delay: (!restart.has_explicit_backoff).then_some(first_restart_delay),
            recovered_after: FailureHistory::RECOVERED_AFTER,
            has_command: !self.options.command.is_empty() || child.shell.is_some(),
            time_limit: self.options.job.time_limit,
            is_forever: restart.forever,
            is_partition: self.partition.is_some(),
            sighup_ends_wait: is_on_terminal,
            has_promote_hook: self.hooks.promote.is_some(),
            has_demote_hook: self.hooks.demote.is_some(),
            hook_timeout: self.options.hooks.hook_timeout,
            holds_address: !self.options.address.is_empty(),
            has_checks: self.hooks.check.is_some() || self.hooks.ready_check.is_some(),
            has_eligible_check: self.hooks.eligible_check.is_some(),
        }
    }

    /// Whether `--ready-check` is asked again after a pause or a grace period.
    pub(crate) fn repeats_ready_check(&self) -> bool {
        self.partition.is_some() && self.hooks.ready_check.is_some()
    }

    pub(crate) fn work_kind(&self) -> WorkKind {
        let Options { timing, restart, is_lock, is_cron, .. } = &self.options;
        if self.job.slot.is_some() || *is_cron || self.options.has_job_flag() {
            WorkKind::Job
        } else if (*is_lock || timing.no_wait) && !restart.restarts() {
            WorkKind::Lock
        } else {
            WorkKind::Service
        }
    }

    /// Whether this is a single run of a command, which counts as a run if its name is a job.
    pub(crate) fn may_be_job(&self) -> bool {
        let Options { candidate, restart, address, is_lock, .. } = &self.options;
        let is_service = restart.forever
            || restart.on_exit != args::OnExit::Resign
            || restart.on_lost == Some(OnLost::Standby)
            || !address.is_empty();
        !is_service && !is_lock && candidate.slots == 1 && candidate.partitions.is_none()
    }

    /// Whether a command that exits may be started again by this instance.
    pub(crate) fn may_restart(&self) -> bool {
        self.options.restart.restarts() || self.options.job.attempts > 1
    }

    /// Call once lines are queued, so that a stalled reader cannot delay the start.
    pub(crate) fn log_service_start(&self) {
        if self.options.restart.forever && self.partition.is_none() {
            let (version, store) = (tenure_command::log::VERSION, self.store.describe());
            tracing::info!(version, store, "starting");
        }
    }

    /// The minimum TTL, if `--ttl` was given.
    pub(crate) fn explicit_ttl(&self) -> Option<Ttl> {
        self.options.timing.ttl.map(TtlRange::min_ttl)
    }

    /// Whether this instance contends again after a loss.
    pub(crate) fn standby_after_loss(&self) -> bool {
        self.options.restart.standby_after_loss(self.store.voter_count().is_some())
    }

    /// The elections to contend for: one, or one for each slot.
    pub(crate) fn elections(&self) -> Vec<ElectionName> {
        let slots = self.options.candidate.slots;
        if slots == 1 {
            return vec![self.election.clone()];
        }
        (0..slots).filter_map(|slot| self.options.slot_election(&self.election, slot)).collect()
    }
}

impl Options {
    fn has_job_flag(&self) -> bool {
        let Self { job, hooks, .. } = self;
        job.time_limit.is_some() || job.expect_every.is_some() || hooks.on_failure.is_some()
    }

    fn slot_election(&self, election: &ElectionName, slot: u16) -> Option<ElectionName> {
        if self.candidate.slots == 1 {
            return Some(election.clone());
        }
        ElectionName::new(format!("{election}/{slot}")).ok()
    }
}

impl RestartArgs {
    pub(crate) fn restarts(&self) -> bool {
        self.forever || self.on_exit == args::OnExit::Restart
    }

    /// Whether an instance campaigns again after a loss or handover. A voter does by default:
    /// otherwise two routine handovers would stop two of three voters and lose the quorum.
    fn standby_after_loss(&self, is_voter: bool) -> bool {
        let standby_by_default = is_voter && self.lost_code.is_none();
        let default = if standby_by_default { OnLost::Standby } else { OnLost::Exit };
        self.forever || self.on_lost.unwrap_or(default) == OnLost::Standby
    }
}

/// Rejects flags that cannot go together.
fn check_conflicts(
    election: &ElectionName,
    options: &Options,
    has_slot: bool,
    global: &GlobalArgs,
) -> CliResult<()> {
    if options.slot_election(election, options.candidate.slots - 1).is_none() {
        return Err(Failure::usage(
            format!("the name is too long for --slots: {election}"),
            format!("each slot is a separate election, called {election}/N"),
            "use a shorter name",
        ));
    }
    let restarts = options.restart.restarts();
    if restarts && options.has_job_flag() {
        return Err(Failure::usage(
            "--time-limit, --expect-every and --on-failure cannot be used with --forever or --on-exit restart",
            "they are for jobs, which end; a service runs until it is stopped",
            "remove one of them; --check detects a service that hangs",
        ));
    }
    if options.job.attempts > 1 && !has_slot {
        return Err(Failure::usage(
            "--attempts needs --once-per or --at-most-every",
            "attempts are counted for each slot",
            "add one of them; for a service, use --forever",
        ));
    }
    if has_slot && (restarts || options.candidate.slots > 1) {
        return Err(Failure::usage(
            "--once-per and --at-most-every cannot be used with --forever, --on-exit restart or --slots",
            "they start the command more than once for each slot",
            "remove one of them",
        ));
    }
    if options.candidate.preempt && options.candidate.slots > 1 {
        return Err(Failure::usage(
            "--preempt cannot be used with --slots",
            "each slot has its own leader, so tenure cannot tell which one to preempt",
            "remove one of them",
        ));
    }
    let has_many_leaders = options.candidate.slots > 1 || options.candidate.partitions.is_some();
    if has_many_leaders && !options.address.is_empty() {
        return Err(Failure::usage(
            "an address cannot be used with --slots or --partitions",
            "several hosts would lead at once, and each would have the address",
            "remove one of them",
        ));
    }
    if has_many_leaders && global.url.as_ref().is_some_and(|url| service::strip_params(url) != *url)
    {
        return Err(Failure::usage(
            "a service or label cannot be used with --slots or --partitions",
            "several pods would lead at once, and a service or label follows one",
            "remove one of them",
        ));
    }
    Ok(())
}

/// The HTTP port reveals the leader, so exposing it to other hosts needs `--insecure-listen`.
fn check_listen_exposure(options: &Options) -> CliResult<()> {
    let is_exposed = match &options.monitoring.listen {
        Some(ListenAddress::Tcp(address)) => !tenure_quorum::client::is_loopback(address),
        _ => false,
    };
    let Some(ListenAddress::Tcp(address)) =
        options.monitoring.listen.as_ref().filter(|_| is_exposed)
    else {
        return if options.member.insecure_listen && options.member.peers.is_empty() && !is_exposed {
            Err(Failure::usage(
                "--insecure-listen needs --peers, or --listen with an address of this host",
                "without them, no other machine can reach this process",
                "omit it",
            ))
        } else {
            Ok(())
        };
    };
    if options.member.insecure_listen {
        Ok(())
    } else {
        Err(Failure::usage(
            format!("{address} is reachable from other machines"),
            "any machine could query the leader there; the port is read-only and not encrypted",
            "add --insecure-listen if you want that, for example for a kubelet's probes; or give \
             127.0.0.1:PORT or unix:PATH",
        ))
    }
}

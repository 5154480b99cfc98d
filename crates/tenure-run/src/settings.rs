//! What the command line means, checked before anything starts.

use std::time::Duration;

use tenure_command::{
    error::{Failure, Outcome},
    global::Global,
    place::{self, files},
    realtime::{self, ThreadHook},
    service,
};
use tenure_core::{
    ElectionName,
    partitions::partition_name,
    timing::{Ttl, adaptive::TtlRange},
};
use tenure_quorum::clock;

use crate::{
    address,
    budget::{Budget, Defaults},
    hooks::{self, Hooks},
    machine::{OnExit, Rules},
    options::{self as args, OnLost, Options, SequelArgs},
    parse::Listen,
    program::{Program, Refusal, program},
    slots::{OncePer, Work},
    store::{self, Store},
};

/// Everything that was decided.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) election: ElectionName,
    pub(crate) options: Options,
    /// How long the lease may be.
    pub(crate) lease: TtlRange,
    /// The time for each step when it is the shortest.
    pub(crate) budget: Budget,
    /// What threads that lead do first; threads that work never do it.
    pub(crate) realtime: Option<ThreadHook>,
    pub(crate) program: Option<Program>,
    pub(crate) hooks: Hooks,
    pub(crate) store: Store,
    /// Longest wait for one answer of the store.
    pub(crate) patience: Duration,
    /// What the command does once.
    pub(crate) work: Option<Work>,
    /// The partition that this process holds, of how many.
    pub(crate) partition: Option<(u32, u32)>,
    /// Also what happens all the time is told.
    pub(crate) verbose: bool,
    /// Likely mistakes that are no errors.
    pub(crate) notices: Vec<String>,
}

/// What is reported to the store about the work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkKind {
    /// Each run and its result.
    Job,
    /// Only that nobody is expected to lead between runs.
    Lock,
    /// The state of the command.
    Service,
}

impl Settings {
    /// Checks everything that can be checked without starting anything.
    pub(crate) fn new(
        election: ElectionName,
        mut options: Options,
        global: &Global,
    ) -> Result<Self, Refusal> {
        let failed = |failure: Failure| (super::machine::FAILED, failure);
        let global = &options.who.service.within(global).map_err(failed)?;
        let time = &mut options.time;
        // With a wait of zero it gives up as soon as somebody else is known to lead.
        time.no_wait |= time.wait.take_if(|wait| wait.is_zero()).is_some();
        let time = &options.time;
        let once = options.who.once_per.is_some() || options.who.at_most_every.is_some();
        let usual = if once || options.is_lock { Defaults::JOB } else { Defaults::SERVICE };
        let longest = place::store_url(global).and_then(tenure_command::store::longest_lease);
        let usual = longest.map_or(usual, |longest| usual.at_most(longest));
        let on_kubernetes =
            place::store_url(global).is_some_and(tenure_command::store::is_kubernetes);
        let usual = if on_kubernetes { usual.on_kubernetes() } else { usual };
        let slow = place::store_url(global).and_then(tenure_command::store::recovers_in);
        let usual = slow.map_or(usual, |recovery| usual.recovers_in(recovery));
        let suits = |budget: &Budget| address::suits(&options.address, budget);
        // What cannot be stopped inside the shortest lease cannot be promised.
        let (lease, budget) = Budget::choose(time, &usual, suits).map_err(failed)?;
        let realtime = realtime::wanted(time.realtime).map_err(failed)?;
        if options.slots_name(&election, options.who.slots - 1).is_none() {
            return Err(failed(Failure::usage(
                format!("{election} is too long a name for --slots"),
                format!("each slot is an election of its own, called {election}/N"),
                "a shorter name",
            )));
        }
        let restarts = options.after.restarts();
        if restarts && (options.job.time_limit.is_some() || options.job.expect_every.is_some()) {
            return Err(failed(Failure::usage(
                "--time-limit and --expect-every cannot go with --forever or --on-exit restart",
                "they are for jobs, which end; a service runs until it is stopped",
                "remove one of them; --check detects a service that hangs",
            )));
        }
        if options.job.attempts > 1 && !once {
            return Err(failed(Failure::usage(
                "--attempts needs --once-per or --at-most-every",
                "attempts are counted for each slot",
                "add one of them; for a service, use --forever",
            )));
        }
        if once && (restarts || options.who.slots > 1) {
            return Err(failed(Failure::usage(
                "--once-per and --at-most-every cannot go with --forever, --on-exit restart or --slots",
                "they start the command more than once for each slot",
                "remove one of them",
            )));
        }
        if options.who.again && !once {
            return Err(failed(Failure::usage(
                "--again needs --once-per or --at-most-every",
                "without them the command runs each time",
                "leave it out",
            )));
        }
        if options.who.preempt && options.who.slots > 1 {
            return Err(failed(Failure::usage(
                "--preempt cannot go with --slots",
                "each slot has its own leader, so tenure cannot tell which one to preempt",
                "remove one of them",
            )));
        }
        let several = options.who.slots > 1 || options.who.partitions.is_some();
        if several && !options.address.is_empty() {
            return Err(failed(Failure::usage(
                "an address cannot go with --slots or --partitions",
                "several hosts would lead at once, and each would have the address",
                "remove one of them",
            )));
        }
        if several && global.url.as_ref().is_some_and(|url| service::without(url) != *url) {
            return Err(failed(Failure::usage(
                "a service cannot go with --slots or --partitions",
                "several pods would lead at once, and a service follows one",
                "remove one of them",
            )));
        }
        options.outside.web.check().map_err(failed)?;
        // When this was started counts, not when it is elected: it is that tick's work.
        let work = match (&options.who.once_per, options.who.at_most_every) {
            (Some(once), _) => Some(Work::new(once, clock::wall(), options.who.again)),
            (None, every) => {
                every.map(|every| Work::apart(every, clock::wall(), options.who.again))
            }
        };
        let work = work.map(|work| work.with_attempts(options.job.attempts));
        let mut notices = Vec::from_iter(budget.warning(&options.time, &usual));
        let has_timeout_flag =
            global.timeout.is_some() && std::env::var_os("TENURE_TIMEOUT").is_none();
        if once && has_timeout_flag && options.job.time_limit.is_none() {
            notices.push(String::from(
                "--timeout limits the wait for a response of the store; to limit how long the job \
                 runs, use --time-limit",
            ));
        }
        reachable(&options).map_err(failed)?;
        let hooks = hooks::find(&options).map_err(failed)?;
        let store = store::find(&options.member, global).map_err(failed)?;
        if let (Some(_), Store::Files(url)) = (&work, &store) {
            files::refuse_passing(url.expose()).map_err(failed)?;
        }
        let local = matches!(&store, Store::Url(url, _) if ["file", "mem"].contains(&url.scheme()));
        let among = store.among().or(local.then_some("the processes of one machine"));
        if let Some(among) = among.filter(|_| !options.address.is_empty()) {
            return Err(failed(Failure::usage(
                "--address needs a store that several hosts can reach",
                format!("this election is among {among}: each host would have the address"),
                "give its URL with --url",
            )));
        }
        address::check(&options.address, &budget).map_err(failed)?;
        let patience = global.patience();
        // A store that cannot be reached is to have said why before the wait is over.
        let patience = options.time.wait.map_or(patience, |wait| patience.min(wait * 3 / 4));
        let verbose = global.verbose > 0;
        if options.who.partitions.is_some() && matches!(store, Store::Quorum(_)) {
            return Err(failed(Failure::usage(
                "--partitions cannot go with --peers",
                "a separate process holds each partition, and only one can be the node",
                "run tenure node on these machines, and give its --url",
            )));
        }
        // Last: mistyped options are told first.
        let program = program(&options)?;
        Ok(Self {
            election,
            options,
            lease,
            budget,
            realtime,
            program,
            hooks,
            store,
            patience,
            work,
            partition: None,
            verbose,
            notices,
        })
    }

    /// People hear that their days are not those that count: where `tzdata` is not installed, hosts would
    /// run the work of one day twice.
    pub(crate) fn warn_of_unknown_zone(&self) {
        // Hours begin at the same time in most places.
        if let Some(OncePer::Period(length, zone)) = &self.options.who.once_per
            && *length > Duration::from_secs(3600)
            && let Some(name) = zone.unknown()
        {
            tracing::warn!(
                "this machine does not have the time zone {name:?} in TZ, so --once-per goes by \
                 UTC; the names come \
                 with the package tzdata"
            );
        }
    }

    /// These settings for one partition of the family that the command line names.
    pub(crate) fn of_partition(mut self, partition: u32) -> Outcome<Self> {
        let election = partition_name(self.election.as_str(), partition);
        self.election = election.map_err(|error| {
            Failure::usage("too long a name for --partitions", error, "a shorter one")
        })?;
        self.partition = self.options.who.partitions.map(|count| (partition, count));
        Ok(self)
    }

    /// What decides.
    pub(crate) fn rules(&self, terminal: bool) -> Rules {
        let Options { time, after, child, .. } = &self.options;
        let restart = OnExit::Restart { max_restarts: after.max_restarts };
        Rules {
            budget: self.budget,
            // A store that knows who leads says so sooner.
            wait: if time.no_wait { Some(self.patience * 5 / 4) } else { time.wait },
            delay: time.delay,
            standby_after_loss: self.stands_by(),
            on_exit: match after.on_exit {
                _ if after.forever => restart,
                args::OnExit::Resign => OnExit::Resign,
                args::OnExit::Restart => restart,
                args::OnExit::Hold => OnExit::Hold,
            },
            timeout_code: time.conflict_exit_code,
            lost_code: after.lost_code,
            forward: child.forward.0.clone(),
            backoff: after.backoff,
            time_limit: self.options.job.time_limit,
            is_forever: after.forever,
            is_partition: self.partition.is_some(),
            hang_up_ends_waiting: terminal,
            promote: self.hooks.promote.is_some(),
            demote: self.hooks.demote.is_some(),
            hook_timeout: self.options.hooks.hook_timeout,
            holds_address: !self.options.address.is_empty(),
            checked: self.hooks.check.is_some() || self.hooks.ready_check.is_some(),
        }
    }

    pub(crate) fn work_kind(&self) -> WorkKind {
        let Options { job, time, after, is_lock, .. } = &self.options;
        if self.work.is_some() || job.time_limit.is_some() || job.expect_every.is_some() {
            WorkKind::Job
        } else if (*is_lock || time.no_wait) && !after.restarts() {
            WorkKind::Lock
        } else {
            WorkKind::Service
        }
    }

    /// Whether a command that exits may be started again by this instance.
    pub(crate) fn may_restart(&self) -> bool {
        self.options.after.restarts() || self.options.job.attempts > 1
    }

    /// The shortest lease, if somebody chose it.
    pub(crate) fn chosen_ttl(&self) -> Option<Ttl> {
        self.options.time.ttl.map(TtlRange::shortest)
    }

    /// Whether this instance contends again after a loss.
    pub(crate) fn stands_by(&self) -> bool {
        self.options.after.stands_by(self.store.voters().is_some())
    }

    /// The elections to contend for: one, or one for each slot.
    pub(crate) fn elections(&self) -> Vec<ElectionName> {
        let slots = self.options.who.slots;
        if slots == 1 {
            return vec![self.election.clone()];
        }
        (0..slots).filter_map(|slot| self.options.slots_name(&self.election, slot)).collect()
    }
}

impl Options {
    fn slots_name(&self, election: &ElectionName, slot: u16) -> Option<ElectionName> {
        if self.who.slots == 1 {
            return Some(election.clone());
        }
        ElectionName::new(format!("{election}/{slot}")).ok()
    }
}

impl SequelArgs {
    fn restarts(&self) -> bool {
        self.forever || self.on_exit == args::OnExit::Restart
    }

    /// Whether an instance contends again after a loss or a hand-over. A voter does unless told
    /// otherwise: two routine hand-overs would end two of three, and nobody could be elected again.
    fn stands_by(&self, votes: bool) -> bool {
        let unless_told = votes && self.lost_code.is_none();
        let otherwise = if unless_told { OnLost::Standby } else { OnLost::Exit };
        self.forever || self.on_lost.unwrap_or(otherwise) == OnLost::Standby
    }
}

/// A port for HTTP tells everybody who leads. Only the user opens it to other machines.
fn reachable(options: &Options) -> Outcome<()> {
    let open = match &options.outside.listen {
        Some(Listen::Tcp(address)) => !tenure_quorum::client::is_loopback(address),
        _ => false,
    };
    let Some(Listen::Tcp(address)) = options.outside.listen.as_ref().filter(|_| open) else {
        return match options.member.insecure_listen && options.member.peers.is_empty() && !open {
            true => Err(Failure::usage(
                "--insecure-listen needs --peers, or --listen with an address of this host",
                "without them, no other machine can reach this process",
                "leave it out",
            )),
            false => Ok(()),
        };
    };
    match options.member.insecure_listen {
        true => Ok(()),
        false => Err(Failure::usage(
            format!("{address} can be reached from other machines"),
            "any machine could ask there who leads; the port is read-only and not encrypted",
            "add --insecure-listen if you want that, for example for a kubelet's probes; or give \
             127.0.0.1:PORT or unix:PATH",
        )),
    }
}

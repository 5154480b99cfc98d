//! `tenure run --partitions`: this instance's share of many elections, each with a command of its
//! own.
//!
//! This process only decides which partitions to campaign for ([`tenure::Shares`]). Each partition
//! is held by a separate `tenure run` process, its *holder*: the same program and arguments, with
//! the partition in [`PARTITION_VAR`]. So every guarantee of `tenure run` holds for each command.
//! If this process is killed, the kernel sends the holders SIGTERM.

mod checks;
pub(crate) mod connections;
mod probes;
mod ready;
mod signals;

use std::{
    collections::BTreeMap,
    io,
    os::unix::process::CommandExt,
    process::Stdio,
    time::{Duration, Instant},
};

use rustix::process::{Signal, getpid, kill_process, set_child_subreaper};
use tenure::{
    Elector, Error, ShareAction, Shares,
    internal::{ElectorExt, SharesExt},
};
use tenure_command::{
    args,
    error::{CliResult, Exit, Failure},
    log::outage,
    name::random_id,
    output::{Output, queue},
    process::{self, to_pid},
    realtime,
};
use tenure_core::{
    CandidateId, ElectionName, Observation, Token, partitions::partition_name, work::ServiceStatus,
};
use tokio::{
    process::{Child, Command},
    signal::unix::{SignalKind, signal},
    sync::mpsc::{UnboundedReceiver, unbounded_channel},
    task::{AbortHandle, JoinSet},
};
use tracing::{info, warn};

use crate::{
    children::environment::candidate_id,
    machine::{INELIGIBLE, SIGNAL_DEBOUNCE, STOP_SIGNALS},
    process::{
        notify::{self, Notify, ServiceManager},
        signals::is_read_by,
        tree::{self, WaitResult},
    },
    report::{Event, EventLog},
    settings::Settings,
    store::{connection, preempt::AbortOnDrop},
};
use checks::FailingChecks;
use probes::Probes;
use ready::{ReadyCheck, Usage};
use signals::{SignalRequest, Signals};

pub(crate) use checks::CheckPermit;
pub(crate) use ready::channel::Instance;

/// A holder's partition and parent PID, as in `7:4711`. Not passed on to the command.
pub(crate) const PARTITION_VAR: &str = "TENURE_RUN_PARTITION";
/// The token of the partition's previous leader, which a new holder has not seen itself.
const PREDECESSOR_VAR: &str = "TENURE_RUN_PREDECESSOR";
/// A holder that has released its partition gets this long to exit, and so to say why.
const EXIT_GRACE: Duration = Duration::from_secs(1);

/// The partition of this process, if it is a holder.
///
/// # Errors
/// If the parent has died.
pub(super) fn own_partition() -> CliResult<Option<u32>> {
    let Some(value) = std::env::var(PARTITION_VAR).ok() else { return Ok(None) };
    let numbers = value.split_once(':');
    let numbers = numbers
        .and_then(|(partition, parent)| Some((partition.parse().ok()?, parent.parse().ok()?)));
    let Some((partition, parent)) = numbers else {
        let detail = format!("{PARTITION_VAR} is {value:?}");
        return Err(Failure::usage(
            "this is an internal command",
            detail,
            "remove it from the environment",
        ));
    };
    if std::env::var_os(super::ipc::SUPERVISOR_VAR).is_none() {
        process::die_with_parent(parent, Signal::TERM).map_err(|error| {
            Failure::io("cannot set the partition's parent-death signal", &error, "start it again")
        })?;
    }
    Ok(Some(partition))
}

/// In a holder: the leader that its parent saw last, unless the store was down.
pub(crate) fn predecessor() -> Option<Token> {
    std::env::var(PREDECESSOR_VAR).ok()?.parse().ok().map(Token::new)
}

/// An event of a holder process.
enum HolderEvent {
    /// The store shows the holder as the leader.
    Elected,
    /// The holder was elected, but the store now shows another instance as the leader.
    Replaced,
    Exited(io::Result<std::process::ExitStatus>),
}

/// A process that holds, or contends for, a partition.
struct Holder {
    pid: u32,
    started_at: Instant,
    /// The process was told to stop.
    is_stopping: bool,
    /// The task that waits for the holder to lead, which may never happen.
    observer: AbortHandle,
    /// The task that tells the HTTP ports whether the holder leads.
    _report: Option<AbortOnDrop>,
}

struct Coordinator {
    elector: Elector,
    id: CandidateId,
    base_election: ElectionName,
    partitions: u32,
    event_log: EventLog,
    shares: Shares,
    probes: Option<Probes>,
    /// A holder restarts its command, and exits only to step aside.
    is_forever: bool,
    check_results: UnboundedReceiver<(u32, bool)>,
    check_interval: Duration,
    has_checks: bool,
    /// With `--eligible-check`: the name of the holders' [`CheckPermit`]s.
    permits_name: Option<String>,
    /// With `--ready-check`: where the holders report that it has failed.
    ready_channel: Option<String>,
    /// Stops a holder, which passes it on to its command.
    stop_signal: Signal,
    holders: BTreeMap<u32, Holder>,
    events: JoinSet<(u32, u32, HolderEvent)>,
}

/// Runs this instance's share until a stop signal arrives. Returns the exit code.
pub(super) fn run(settings: Settings, partitions: u32, output: Output) -> CliResult<u8> {
    queue::enable();
    settings.log_service_start();
    tenure_command::runtime::block_on(run_coordinator(settings, partitions, output))
}

/// Connects, waits until `--ready-check` passes for any partition, and only then joins the other instances
/// and follows the plan.
async fn run_coordinator(settings: Settings, partitions: u32, output: Output) -> CliResult<u8> {
    let io_failure =
        |summary: &str, error: &io::Error| Failure::io(summary, error, "see tenure run --help");
    let mut signals = Signals::register(&settings.options.child.forward.0)
        .map_err(|error| io_failure("cannot handle signals", &error))?;
    // Do not wait for inherited children (`helper & exec tenure run ...`).
    let has_no_children = tree::try_wait() == WaitResult::NoChildren;
    let id = candidate_id(&settings, std::process::id())?;
    let probes = Probes::start(&settings, &id, partitions)?;
    let args = &settings.options.candidate;
    let budget = settings.budget;
    let builder = tenure_command::store::candidate_builder()
        .adaptive_ttl(args::ttl_bounds(settings.ttl_range));
    let builder = realtime::with_hook(builder, settings.realtime).drift(budget.drift);
    let store = &settings.store;
    // This process holds only its membership in the group of instances. The holders keep their
    // partitions until their commands are dead, so this process's death may be reported at once.
    let builder = builder.timeout(settings.request_timeout).local_proof(true);
    let on_error = |failure: Failure| outage::begin(Some(&failure.reason));
    // There is no embedded node: `Settings` rejects `--partitions` with `--peers`.
    let (elector, _) = tokio::select! {
        connected = connection::open(&settings, &builder, on_error) => connected?,
        () = signals.stopped() => return Ok(Exit::Interrupted.code()),
    };
    outage::end();
    connections::check(&elector, &settings, partitions).await;
    let to_failure = |error: Error| store.to_failure(&error);
    // A quorum accepts connections before it can elect. The holders log the outages of other stores.
    if elector.client().is_some() && !output.json {
        tokio::spawn(outage::observe(elector.clone(), settings.election.to_string()));
    }
    let base_election =
        elector.partitions(settings.election.as_str(), partitions).map_err(to_failure)?;
    let mut participant =
        base_election.participant(id.as_str()).map_err(to_failure)?.weight(args.weight);
    if let Some(max) = args.max_partitions {
        participant = participant.max(max);
    }
    let name = settings.election.clone();
    let monitoring = &settings.options.monitoring;
    let mut event_log = EventLog::start(name, id.clone(), std::process::id(), monitoring, output)?;
    let mut ready_check = ReadyCheck::new(&settings, &id, &elector, partitions);
    tokio::select! {
        () = ready_check.wait_until_ready(partitions, &mut event_log) => {}
        () = signals.stopped() => {
            event_log.finish();
            return Ok(Exit::Success.code());
        }
    }
    if let (Some(probes), Ok(election)) = (&probes, partition_name(settings.election.as_str(), 0)) {
        tokio::spawn(probes.clone().follow_store(elector.clone(), election));
    }
    let (results_tx, check_results) = unbounded_channel();
    let participant = checks::add_eligible_check(participant, &settings, &id, results_tx);
    let has_checks =
        settings.hooks.eligible_check.is_some() || settings.hooks.ready_check.is_some();
    let permits_name = has_checks.then(|| random_id(std::process::id()));
    let mut coordinator = Coordinator {
        event_log,
        probes,
        permits_name: permits_name.transpose()?.map(|name| format!("tenure/{name}")),
        ready_channel: ready_check.channel_name(),
        has_checks,
        check_results,
        check_interval: settings.options.health.check_interval,
        partitions,
        shares: participant.settle(args.settle).shares(),
        is_forever: settings.options.restart.forever,
        stop_signal: Signal::from_named_raw(settings.options.child.stop_signal)
            .filter(|signal| STOP_SIGNALS.contains(&signal.as_raw()))
            .unwrap_or(Signal::TERM),
        elector,
        id,
        base_election: settings.election.clone(),
        holders: BTreeMap::new(),
        events: JoinSet::new(),
    };
    // The commands come and go, so only this process notifies the service manager.
    let mode =
        if settings.options.monitoring.notify == Notify::Off { Notify::Off } else { Notify::Auto };
    let manager = ServiceManager::from_env(mode)?;
    manager.notify("READY=1\nSTATUS=balancing partitions");
    let is_forced =
        coordinator.run(&mut signals, manager, ready_check).await.map_err(to_failure)?;
    if is_forced && has_no_children {
        reap_all_children().await.map_err(|error| io_failure("cannot handle signals", &error))?;
    }
    coordinator.shares.close().await;
    coordinator.event_log.finish();
    Ok(Exit::Success.code())
}

impl Coordinator {
    /// Follows the plan until all holders have exited after a stop signal. Returns whether a second
    /// signal has killed them.
    async fn run(
        &mut self,
        signals: &mut Signals,
        mut manager: ServiceManager,
        mut ready_check: ReadyCheck,
    ) -> Result<bool, Error> {
        let mut failing_checks = FailingChecks::default();
        let mut report_timer = tokio::time::interval(self.check_interval);
        let mut stop_requested_at = None::<Instant>;
        let mut is_forced = false;
        while !(stop_requested_at.is_some() && self.holders.is_empty()) {
            manager.keep_alive();
            let usage = self.usage(&ready_check);
            self.shares.set_ready_for(|partition| ready_check.passes(partition, &usage));
            // While a partition is only assumed to be ready, do not hand over running ones to make room for it.
            self.shares.hold_handovers(ready_check.is_guessing(&usage));
            let watchdog = manager.time_to_ping();
            tokio::select! {
                () = tokio::time::sleep(watchdog.unwrap_or_default()), if watchdog.is_some() => {}
                request = signals.next() => match (request, stop_requested_at) {
                    (SignalRequest::Forward(signal), _) => {
                        self.forward(signal);
                        signals.suspend_after(signal);
                    }
                    // The same request, sent to both this process and its group.
                    (_, Some(requested_at)) if requested_at.elapsed() < SIGNAL_DEBOUNCE => {}
                    (_, Some(_)) => {
                        is_forced = true;
                        self.force_stop();
                    }
                    (SignalRequest::Stop(signal), None) => {
                        self.stop_signal = signal;
                        info!("shutting down, handing over all partitions");
                        self.shares.leave();
                        stop_requested_at = Some(Instant::now());
                    }
                },
                actions = self.shares.next() => {
                    for action in actions? {
                        self.apply(&action).await;
                    }
                }
                () = ready_check.check_next(&usage, &mut self.event_log) => {}
                Some((partition, passed)) = self.check_results.recv() => {
                    failing_checks.record(partition, passed);
                }
                _ = report_timer.tick(), if self.has_checks => {
                    self.event_log.emit_all(failing_checks.report());
                }
                Some(event) = self.events.join_next() => {
                    // An aborted observer task has no result.
                    if let Ok((partition, pid, event)) = event {
                        self.on_holder_event(partition, pid, event);
                    }
                }
            }
        }
        Ok(is_forced)
    }

    fn usage(&self, ready_check: &ReadyCheck) -> Vec<Usage> {
        let mut usage = vec![Usage::Elsewhere; self.partitions as usize];
        self.shares.vacant().for_each(|partition| usage[partition as usize] = Usage::Vacant);
        for &partition in self.holders.keys() {
            usage[partition as usize] = if self.shares.is_leading(partition) {
                Usage::Running
            } else if ready_check.may_have_failed(partition) {
                Usage::Contending
            } else if self.shares.is_blocked(partition) {
                Usage::Waiting
            } else {
                Usage::Starting
            };
        }
        usage
    }

    async fn apply(&mut self, action: &ShareAction) {
        match action {
            ShareAction::Contend(partition) => self.contend(*partition).await,
            ShareAction::Leave(partition) => self.stop_holder(*partition),
            ShareAction::HandOver(partition, successor) => {
                let to = successor.as_ref().map(CandidateId::as_str);
                info!(partition, to, "handing over partition");
                self.stop_holder(*partition);
            }
            ShareAction::Wait(peer, count) => {
                let reason = format!(
                    "{peer} uses {count} partitions, but this instance was started with {}; it \
                     will start once all the others have exited",
                    self.partitions
                );
                self.event_log.emit(&Event::Refused { reason });
            }
        }
    }

    async fn contend(&mut self, partition: u32) {
        if self.holders.contains_key(&partition) {
            // The previous holder is still exiting, and two processes with one id would conflict.
            return self.shares.ended(partition, true);
        }
        let election = partition_name(self.base_election.as_str(), partition).ok();
        let predecessor = match election.clone() {
            Some(election) => self.elector.take_predecessor(election).await,
            None => None,
        };
        match self.start(partition, predecessor) {
            Ok(child) => {
                let pid = child.id().unwrap_or_default();
                self.events.spawn(wait_for_exit(child, partition, pid));
                let observer = self.observe(partition, pid, HolderEvent::Elected);
                let _report = (self.probes.as_ref().zip(election))
                    .map(|(probes, name)| probes.follow(self.elector.clone(), partition, name));
                let started_at = Instant::now();
                let holder = Holder { pid, started_at, is_stopping: false, observer, _report };
                self.holders.insert(partition, holder);
            }
            Err(error) => {
                warn!(partition, %error, "cannot start the partition's process");
                self.shares.failed(partition);
            }
        }
    }

    /// Reports `event` once the store shows it for this holder: `Elected` when this instance leads the
    /// partition, or `Replaced` when another one leads it, and still does after `EXIT_GRACE`.
    fn observe(&mut self, partition: u32, pid: u32, event: HolderEvent) -> AbortHandle {
        let (elector, id) = (self.elector.clone(), self.id.clone());
        let election = partition_name(self.base_election.as_str(), partition);
        self.events.spawn(async move {
            let expects_self = matches!(event, HolderEvent::Elected);
            if let Ok(election) = election
                && let Ok(mut observer) = elector.observe(election.as_str()).await
            {
                let is_shown = |observation: &Observation| {
                    observation
                        .view
                        .leader()
                        .is_some_and(|leader| (leader.id == id) == expects_self)
                };
                while let Some(observation) = observer.changed().await {
                    if is_shown(&observation) && !expects_self {
                        tokio::time::sleep(EXIT_GRACE).await;
                    }
                    if is_shown(&observer.latest()) {
                        return (partition, pid, event);
                    }
                }
            }
            core::future::pending().await
        })
    }

    fn start(&self, partition: u32, predecessor: Option<Token>) -> io::Result<Child> {
        let mut command = std::process::Command::new("/proc/self/exe");
        // Make the holders distinguishable in `ps`.
        command.arg0(format!("tenure[{}/{partition}]", self.base_election));
        command.args(std::env::args_os().skip(1));
        tenure_command::pins::pass_on(&mut command);
        command.env("TENURE_ID", self.id.as_str());
        // The id comes from this process, so the holder must not consider itself nested.
        command.env_remove(crate::children::environment::EVENT_VAR);
        notify::NOTIFY_VARS.iter().for_each(|variable| _ = command.env_remove(variable));
        command.env(PARTITION_VAR, format!("{partition}:{}", std::process::id()));
        command.envs(predecessor.map(|token| (PREDECESSOR_VAR, token.to_string())));
        command.envs(self.permits_name.iter().map(|name| (checks::PERMITS_VAR, name)));
        command.envs(self.ready_channel.iter().map(|name| (ready::channel::CHANNEL_VAR, name)));
        // Terminal signals and stdin stay with this process.
        command.process_group(0).stdin(Stdio::null());
        Command::from(command).spawn()
    }

    fn stop_holder(&mut self, partition: u32) {
        if let Some(holder) = self.holders.get_mut(&partition).filter(|holder| !holder.is_stopping)
        {
            holder.is_stopping = true;
            let is_read = is_read_by(holder.pid, self.stop_signal.as_raw());
            send_signal(holder.pid, if is_read { self.stop_signal } else { Signal::TERM });
        }
    }

    /// Skips a holder that is still starting: it has no command yet, and would die of the signal.
    fn forward(&self, signal: Signal) {
        for holder in self.holders.values().filter(|holder| is_read_by(holder.pid, signal.as_raw()))
        {
            send_signal(holder.pid, signal);
        }
    }

    /// Kills the holders after a second stop signal. Their supervisors kill the commands and are
    /// reparented to this process, which waits for them.
    fn force_stop(&mut self) {
        if let Err(error) = set_child_subreaper(Some(getpid())) {
            warn!(%error, "commands may still be stopping after this process exits");
        }
        for holder in self.holders.values() {
            send_signal(holder.pid, Signal::KILL);
        }
    }

    fn on_holder_event(&mut self, partition: u32, pid: u32, event: HolderEvent) {
        let current_holder = self.holders.get(&partition).filter(|holder| holder.pid == pid);
        let Some(holder) = current_holder else { return };
        match event {
            HolderEvent::Elected => {
                // A holder that is already stopping exits by itself.
                if !self.shares.granted(partition) {
                    self.stop_holder(partition);
                }
                let observer = self.observe(partition, pid, HolderEvent::Replaced);
                self.holders.entry(partition).and_modify(|holder| holder.observer = observer);
            }
            // With `--forever` the holder would wait in the queue, and the plan would go on counting
            // the partition as this instance's.
            HolderEvent::Replaced => self.stop_holder(partition),
            HolderEvent::Exited(status) => {
                let code = status.as_ref().ok().and_then(std::process::ExitStatus::code);
                let is_ineligible = self.has_checks && code == Some(INELIGIBLE.into());
                let is_stopping = holder.is_stopping;
                let ran_stably = holder.started_at.elapsed() >= ServiceStatus::STABLE_AFTER;
                holder.observer.abort();
                self.holders.remove(&partition);
                match &status {
                    Ok(_) if !is_stopping => info!(partition, code, "partition process exited"),
                    Err(error) => warn!(partition, %error, "cannot wait for the partition"),
                    Ok(_) => {}
                }
                if is_ineligible {
                    self.shares.ineligible(partition);
                } else if is_stopping {
                    self.shares.ended(partition, false);
                } else if self.is_forever && code.is_some() {
                    // With `--forever`, a holder exits by itself only after repeated failures. One that was
                    // killed counts as a single failure below.
                    self.shares.step_aside(partition);
                } else if ran_stably && status.is_ok_and(|status| status.success()) {
                    self.shares.ended(partition, true);
                } else {
                    // As with `--forever`, a short run fails whatever its exit code.
                    self.shares.failed(partition);
                }
            }
        }
    }
}

fn send_signal(pid: u32, signal: Signal) {
    let pid = to_pid(pid);
    if let Some(pid) = pid {
        // The holder is not reaped yet, so its PID is still valid. An error means that it is dead.
        let _ = kill_process(pid, signal);
    }
}

/// Waits for the supervisors of killed holders. Each exits once its descendants are dead.
async fn reap_all_children() -> io::Result<()> {
    let mut signals = signal(SignalKind::child())?;
    loop {
        match tree::try_wait() {
            WaitResult::NoChildren => return Ok(()),
            WaitResult::NoChange => _ = signals.recv().await,
            WaitResult::Exited(..) | WaitResult::Stopped(..) => {}
        }
    }
}

async fn wait_for_exit(mut child: Child, partition: u32, pid: u32) -> (u32, u32, HolderEvent) {
    (partition, pid, HolderEvent::Exited(child.wait().await))
}

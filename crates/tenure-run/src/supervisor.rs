//! The supervisor process holds the lease and is the command's parent. It turns events into inputs
//! for the [`StateMachine`], and executes its effects.
//!
//! Its state is split between [`Candidacy`], [`TenureState`] and [`Workload`]. None of them feeds
//! the state machine: the order of inputs is defined in this file, and within each source in
//! [`store_events`], [`exits`] and [`signalling`].
//!
//! All children are spawned from the main thread, because the parent-death signal is tied to the
//! *thread* that forked, and the main thread lives as long as the process.

mod background;
mod candidacy;
mod checks;
mod eligibility;
mod exits;
mod front;
mod giving_up;
mod leader_tracker;
mod lease_watch;
mod lost_runs;
mod messages;
mod safeguards;
mod signalling;
mod status;
mod store_events;
mod tenure;
mod tick;
mod workload;

use std::{collections::BTreeMap, time::Duration};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{getpid, set_child_subreaper},
};
use tenure_command::{
    error::{CliResult, Failure},
    output::{Output, queue, time},
};
use tenure_core::{
    Token,
    work::{Run, RunResult},
};
use tenure_quorum::clock;

use self::lease_watch::LeaseWatch;
use self::{
    background::DeferredExit, candidacy::Candidacy, eligibility::Eligibility, front::FrontHandle,
    safeguards::Safeguards, tenure::TenureState, tick::TickState, workload::Workload,
};
use crate::{
    address::Addresses,
    checks::Health,
    children::{
        ChildKind, Children, KillOutcome,
        environment::{HookContext, LOSS_EVENT, candidate_id},
        grow_descriptor_table,
    },
    front::supervisor_loss::previous_loss,
    http::SharedStatus,
    machine::{Effect, End, FAILED, Input, Phase, StateMachine, StopCause},
    process::{
        signals::SignalReader,
        systemd,
        tree::{self, WaitResult},
    },
    report::{Event, EventLog},
    settings::Settings,
    store::{SharedLease, StoreCommand},
};

/// How often to poll a network device whose link is down.
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum wait for background hooks at exit.
const FINAL_HOOKS_TIMEOUT: Duration = Duration::from_secs(10);

struct Supervisor {
    settings: Settings,
    machine: StateMachine,
    tenure: TenureState,
    lease_watch: LeaseWatch,
    health: Health,
    eligibility: Eligibility,
    event_log: EventLog,
    status: SharedStatus,
    signals: SignalReader,
    candidacy: Candidacy,
    workload: Workload,
    tick: TickState,
    deferred_exit: Option<DeferredExit>,
    /// `--on-failure` waits for the release, so that it finds the result recorded, unless that is delayed.
    pending_failures: Vec<HookContext>,
    /// Other hosts' runs to report, unless their results are only late.
    lost_runs: BTreeMap<Token, Run>,
    exit_code: Option<u8>,
    /// The wait has ended, and the store has not yet confirmed that this process has left the queue.
    is_still_leaving: bool,
}

/// Runs the supervisor, and returns the exit code.
pub(crate) fn run(settings: Settings, output: Output) -> CliResult<u8> {
    let mut supervisor = Supervisor::start(settings, output)?;
    supervisor.run_effects();
    let code = loop {
        if let Some(code) = supervisor.exit_code.filter(|_| !supervisor.awaits_late_result()) {
            break code;
        }
        supervisor.wait();
        supervisor.poll_all();
    };
    supervisor.report_unchecked_runs();
    supervisor.run_final_hooks();
    crate::children::output_labels::flush();
    supervisor.event_log.finish();
    let Supervisor { machine, candidacy, settings, workload, .. } = &supervisor;
    let failure = workload.failure.as_ref();
    messages::print_exit_messages(code, machine.cause(), failure, candidacy, output);
    if settings.options.tick.is_some() {
        crate::settings::scheduled_tick::ScheduledTick::flush_log(workload.children.stdin());
    }
    if supervisor.is_still_leaving {
        supervisor.leave_in_background(code);
    }
    Ok(code)
}

impl Supervisor {
    /// Sets up everything that the first effect needs.
    fn start(settings: Settings, output: Output) -> CliResult<Self> {
        grow_descriptor_table();
        // Must come before any thread starts, because threads inherit the signal mask.
        let signals = SignalReader::install_with(&settings.options.child.forward.0)
            .map_err(|error| Failure::out_of_resources("cannot handle signals", error))?;
        queue::enable();
        settings.log_service_start();
        set_child_subreaper(Some(getpid()))
            .map_err(|error| Failure::out_of_resources("cannot adopt orphans", error))?;
        let _ = rustix::thread::set_name(c"tenure-superv");
        let (front, inherited, shm, backstop) = FrontHandle::handshake()?;
        let id = candidate_id(&settings, front.pid)?;
        let thread_shm = shm
            .try_clone()
            .map_err(|error| Failure::out_of_resources("cannot share memory", error))?;
        let lease = SharedLease::default();
        let election = &settings.election;
        let safeguards = Safeguards::start(&settings, &lease, shm, backstop)?;
        let monitoring = &settings.options.monitoring;
        let mut event_log =
            EventLog::start(election.clone(), id.clone(), front.pid, monitoring, output)?;
        event_log.tick =
            settings.options.tick.as_ref().map(|tick| tick.request.short_name(tick.request.name()));
        event_log.entry.clone_from(&settings.options.entry);
        event_log.ttl_advice.clone_from(&settings.ttl_advice);
        event_log.scope = settings.store.local_scope();
        let tenure = TenureState::new(id.clone(), election.clone());
        let mut children =
            Children::new(settings.clone(), id.clone(), inherited, safeguards.cgroup());
        if let Some((token, reason)) = previous_loss() {
            event_log.emit(&Event::Lost { token, reason });
            let context = tenure.hook_context(LOSS_EVENT, false, None);
            children.queue_hook(HookContext {
                token: Some(token),
                reason: Some(reason),
                ..context
            });
        }
        let status = SharedStatus::new(election.clone(), id.clone(), lease.clone());
        let addresses = Addresses::new(settings.options.address.clone());
        Ok(Self {
            candidacy: Candidacy::start(&settings, &id, &lease, thread_shm, status.clone())?,
            machine: StateMachine::new(
                settings.machine_config(children.is_on_terminal()),
                clock::moment(),
            ),
            lease_watch: LeaseWatch::new(&settings.budget, settings.verbose, !output.json),
            health: Health::new(&settings),
            eligibility: Eligibility::default(),
            settings,
            tenure,
            event_log,
            status,
            signals,
            workload: Workload { lease, children, addresses, front, safeguards, failure: None },
            tick: TickState::default(),
            deferred_exit: None,
            pending_failures: Vec::new(),
            lost_runs: BTreeMap::new(),
            exit_code: None,
            is_still_leaving: false,
        })
    }

    fn wait(&mut self) {
        let now = clock::moment();
        let mut deadlines: Vec<_> = self.machine.next_deadline().into_iter().collect();
        deadlines.extend(self.workload.children.next_deadline());
        deadlines.extend(self.health.next_deadline(self.machine.phase()));
        deadlines.extend(self.next_eligible_check_at());
        deadlines.extend(self.next_background_poll_at());
        deadlines.extend(self.leave_deadline());
        deadlines.extend(self.waits_for_link().then(|| now + LINK_POLL_INTERVAL));
        let deadline = self.workload.lease.deadline();
        if self.workload.safeguards.is_armed() || deadline.is_some() {
            // Renewals send no event, so poll the lease deadline several times in each renewal interval.
            deadlines.push(now + self.settings.budget.interval_ttl().get() / 16);
            deadlines
                .extend(deadline.and_then(|at| self.workload.addresses.next_deadline(at, now)));
        }
        let wake_at = deadlines.into_iter().min().map(|at| at.max(now));
        let poll_timeout = wake_at.and_then(|at| Timespec::try_from(at.since(now)).ok());
        let mut sources = vec![PollFd::new(&self.signals, PollFlags::IN), self.candidacy.poll_fd()];
        sources.extend(self.workload.front.poll_fds());
        // EINTR is harmless: every source is polled afterwards.
        let _ = poll(&mut sources, poll_timeout.as_ref());
        if let Some(wake_at) = wake_at {
            self.workload.safeguards.record_delay(clock::moment().since(wake_at));
        }
    }

    /// Handles all pending events.
    fn poll_all(&mut self) {
        self.candidacy.reset_waker();
        // Update the lease first: every other decision depends on it.
        if let Some(deadline) = self.workload.lease.deadline() {
            self.handle(Input::Renewed(deadline));
        }
        // Discard signals: the front process (this process's parent) forwards those meant for the
        // command.
        while self.signals.next().is_some() {}
        // Reap on every wakeup, so that noticing an exit does not depend on one SIGCHLD.
        self.reap_children();
        self.event_log.emit_all(self.lease_watch.poll(&self.workload.lease, self.tenure.token));
        self.poll_front();
        while let Some(event) = self.candidacy.next_event() {
            self.on_store_event(event);
        }
        self.poll_tick();
        self.poll_delayed_end();
        let now = clock::moment();
        if self.leave_deadline().is_some_and(|at| now >= at) {
            self.is_still_leaving = true;
            self.handle(Input::Released);
        }
        self.workload.children.kill_overdue(now);
        self.start_check(now);
        self.start_eligible_check(now);
        if self.waits_for_link() {
            self.campaign_if_link_up();
        }
        self.start_next_hook();
        self.update_older_hook();
        self.handle(Input::Tick);
        self.workload.arm(&self.machine, self.tenure.token);
        if let Err(input) = self.workload.renew_addresses(&self.machine) {
            self.handle(input);
        }
    }

    fn handle(&mut self, input: Input) {
        // The lease may have been renewed since the last poll, or this process may have been
        // paused.
        if let Some(deadline) = self.workload.lease.deadline() {
            self.machine.extend_deadline(deadline);
        }
        let (phase, now) = (self.machine.phase(), clock::moment());
        self.machine.handle(input, now);
        if matches!(phase, Phase::Promoting { until } if now >= until)
            && self.machine.cause() == Some(StopCause::PromoteFailed)
        {
            tracing::warn!(hook = "promote", "hook timed out");
        }
        self.run_effects();
    }

    fn run_effects(&mut self) {
        while let Some(effect) = self.machine.poll() {
            self.execute(effect);
        }
        // `--on-failure` waits until the release has recorded the result, unless the store is slow.
        if self.machine.phase() != Phase::Releasing || self.tenure.is_end_delayed() {
            for context in self.pending_failures.drain(..) {
                self.workload.children.queue_hook(context);
            }
        }
        self.publish_status();
    }

    fn execute(&mut self, effect: Effect) {
        let token = self.tenure.token;
        let cause = self.machine.cause();
        match effect {
            Effect::Prepare => self.prepare(),
            Effect::Campaign => {
                self.event_log.emit(&Event::Campaigning);
                self.candidacy.leader_tracker.on_campaign();
                self.health.on_campaign();
                // Otherwise it is sent as soon as the store thread has connected.
                if self.candidacy.is_connected() {
                    self.send_campaign();
                }
                self.notify_waiting();
            }
            Effect::Recheck => self.reset_eligible_check(),
            Effect::Accept => _ = self.eligibility.accept_tx.take().map(|tx| tx.send(())),
            Effect::Promote => self.start_work(ChildKind::Promote),
            Effect::Demote => self.start_work(ChildKind::Demote),
            Effect::Start => self.start_work(ChildKind::Command),
            Effect::Forward(signal) => self.forward(signal),
            Effect::SoftStop { to, signal } => self.soft_stop(to, signal),
            Effect::StopLeftovers => self.stop_leftovers(),
            Effect::StopWorkers => self.stop_workers(),
            Effect::HardKill => {
                self.workload.safeguards.disarm_kill_timer();
                let has_group =
                    self.workload.safeguards.shm.kill_group(self.machine.armed_deadline());
                let outcome = self.workload.children.hard_kill();
                // A kill is repeated until nothing is left, and reported once.
                match outcome {
                    KillOutcome::Denied(processes) => self.report_kill_denied(Some(processes)),
                    _ if self.machine.kill_count() > 1 => {}
                    KillOutcome::NothingAlive if !has_group => {}
                    KillOutcome::NothingAlive | KillOutcome::Killed => {
                        self.event_log.emit(&Event::ChildKilled { token, cause });
                    }
                }
            }
            Effect::Alarm => self.event_log.emit(&Event::SafetyAlarm { token }),
            Effect::Release { stay_queued } => self.release(stay_queued),
            Effect::Exit(code) => {
                let timed_out =
                    matches!(cause, Some(StopCause::TimedOut | StopCause::LeaderUnknown));
                let code = if timed_out && self.candidacy.fail_if_denied() { FAILED } else { code };
                let reason = cause.unwrap_or(StopCause::Failed);
                let exit_message =
                    self.machine.effective_cause().filter(|_| !self.machine.has_service_failed());
                let exit_message = exit_message.and_then(|cause| {
                    let Self { settings, tenure, tick, machine, .. } = self;
                    let is_retry_cancelled = tick.is_cancelled && machine.exit_status().is_none();
                    messages::early_exit_message(settings, tenure, cause, code, is_retry_cancelled)
                });
                self.event_log.emit(&Event::Exiting { code, reason, exit_message });
                if !systemd::has_other_main_process(self.workload.front.pid) {
                    self.workload.front.notify("STOPPING=1");
                }
                self.report_exit(code);
                self.exit_code = Some(code);
            }
        }
    }

    /// Tells the service manager that this instance has started. A store that is down does not
    /// prevent that, but a fatal error does, such as an unreadable certificate.
    fn notify_waiting(&mut self) {
        if self.candidacy.has_tried_store() && self.machine.phase() == Phase::Campaigning {
            self.workload.front.notify("READY=1\nSTATUS=waiting for leadership");
        }
    }

    fn send_campaign(&mut self) {
        self.send_command(StoreCommand::Campaign { has_priority: self.machine.has_priority() });
    }

    /// Reports, once in a tenure, that the kernel refuses signals to these processes.
    fn report_kill_denied(&mut self, processes: Option<Vec<String>>) {
        if let Some(processes) = processes
            && !std::mem::replace(&mut self.tenure.kill_denial_reported, true)
        {
            self.event_log.emit(&Event::KillRefused { token: self.tenure.token, processes });
        }
    }

    /// Starts the command, or one of the two hooks around it.
    fn start_work(&mut self, kind: ChildKind) {
        // The command may ask for its own status as soon as it starts.
        self.publish_status();
        let context = self.hook_context(kind.event(), true);
        let Self { workload, machine, event_log, .. } = self;
        let result = match kind {
            ChildKind::Command => workload.start_command(machine, &context, event_log),
            _ => workload.start_hook(kind, machine, &context, event_log),
        };
        if let Err(input) = result {
            self.handle(input);
            // Only the kernel knows whether other processes are running.
            self.reap_children();
        } else if kind == ChildKind::Command {
            self.tenure.has_started = true;
            self.health.command_started(clock::moment());
        }
    }

    fn release(&mut self, stay_queued: bool) {
        self.workload.clear(&self.machine, self.tenure.token);
        // The last state of this tenure goes to the store before the release.
        self.publish_status();
        let (end, ended_at) = self.end_run();
        self.report_failures(end);
        let cause = self.machine.cause();
        if let Some(token) = self.tenure.token {
            self.event_log.emit(&Event::Demoted { token: Some(token) });
            if self.machine.steps_aside() {
                self.workload.failure = None;
                // Other instances may have made the earlier attempts.
                let backoff =
                    self.tenure.retry_policy.backoff().filter(|_| end.result != RunResult::Lost);
                self.event_log.emit(&Event::SteppingAside {
                    token,
                    reason: cause.unwrap_or(StopCause::Exited),
                    code: self.machine.exit_status().map(End::code),
                    pause_ms: time::millis(
                        self.machine.step_aside_delay().max(backoff.unwrap_or_default()),
                    ),
                });
            }
            match cause {
                Some(StopCause::Lost) => {}
                Some(StopCause::Handover) => self.event_log.emit(&Event::Handover { token }),
                _ => self.event_log.emit(&Event::Resigned {
                    token,
                    // The parent of a partition has logged why it sent the signal.
                    cause: cause.filter(|cause| {
                        self.settings.partition.is_none() || !matches!(cause, StopCause::Signal(_))
                    }),
                    exit: self.machine.exit_status(),
                }),
            }
            if cause.is_some_and(StopCause::is_loss) {
                self.workload.children.queue_hook(self.hook_context(LOSS_EVENT, false));
            }
        }
        self.tenure.token = None;
        self.eligibility.accept_tx = None;
        if !self.candidacy.is_connected() {
            // Nothing is held, and the store thread may be busy connecting for a while.
            return self.handle(Input::Released);
        }
        self.send_command(StoreCommand::Release { stay_queued, end, ended_at });
    }

    fn send_command(&mut self, command: StoreCommand) {
        if !self.candidacy.send(command) {
            // The store thread has exited, so nothing is held.
            self.handle(Input::Released);
        }
    }

    fn hook_context(&self, event: &'static str, is_leader: bool) -> HookContext {
        let exit_code = self.machine.exit_status().map(End::code);
        HookContext {
            exit_code,
            ..self.tenure.hook_context(event, is_leader, self.machine.cause())
        }
    }

    /// Starts the next background hook, if one is due.
    fn start_next_hook(&mut self) {
        let deadline = clock::moment() + self.settings.options.hooks.hook_timeout;
        let (token, observed) =
            (self.tenure.token, self.candidacy.leader_tracker.observed_leader());
        let children = &mut self.workload.children;
        let Some(context) = children.queue.start_next(&self.machine, token, observed, deadline)
        else {
            return;
        };
        let hook = context.event;
        match children.start_hook(ChildKind::Background(hook), &context, Some(deadline)) {
            Some(Err(error)) => {
                children.queue.on_ended(false, self.machine.phase());
                tracing::warn!(%error, hook, "cannot start a hook");
                self.event_log.emit(&Event::HookSkipped { hook, reason: "cannot be started" });
                self.start_next_hook();
            }
            _ => self.handle(Input::HookStarted),
        }
    }

    fn update_older_hook(&mut self) {
        let is_pending = self.workload.children.queue.delays_promotion(clock::moment());
        self.handle(Input::OlderHook(is_pending));
    }

    /// Runs the remaining background hooks before exiting.
    fn run_final_hooks(&mut self) {
        let timeout = self.settings.options.hooks.hook_timeout;
        let reports_failure = self.settings.hooks.failure.is_some();
        let timeout = if reports_failure { timeout } else { timeout.min(FINAL_HOOKS_TIMEOUT) };
        let deadline = clock::moment() + timeout;
        loop {
            while let change @ (WaitResult::Exited(..) | WaitResult::Stopped(..)) = tree::try_wait()
            {
                if let WaitResult::Exited(pid, status) = change {
                    self.on_child_exit(pid, status);
                }
            }
            self.start_next_hook();
            let now = clock::moment();
            if !self.workload.children.is_busy() || now >= deadline {
                break;
            }
            let poll_timeout = Timespec::try_from(deadline.since(now)).ok();
            let mut sources = vec![PollFd::new(&self.signals, PollFlags::IN)];
            sources.extend(self.workload.front.poll_fds());
            let _ = poll(&mut sources, poll_timeout.as_ref());
            while self.signals.next().is_some() {}
            self.workload.front.answer_pings();
        }
        // Pass a time in the future, so that any hook that still runs counts as overdue.
        self.workload.children.kill_overdue(clock::moment() + timeout);
        // A hook that runs as another user survives this, but it was not part of the work.
        let _ = tree::kill_all(std::process::id(), &[]);
        while !matches!(tree::try_wait(), WaitResult::NoChildren | WaitResult::NoChange) {}
    }
}

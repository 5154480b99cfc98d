//! The process that holds the lease and is the parent of the command: the shell around
//! [`Machine`]. It turns what happens into inputs, and carries effects out.
//!
//! What it must remember has three owners: [`Candidacy`], [`Tenure`] and [`Workplace`].
//! None of them gives the machine an input; the order in which things happen stands in this file,
//! and for events from the store in [`store_events`].
//!
//! Its main thread starts everything, because the kernel's parent-death signal follows the
//! *thread* that forked, and it lives as long as the process.

mod candidacy;
mod front;
mod safeguards;
mod status;
mod store_events;
mod tenure;
mod words;
mod workplace;

use std::time::Duration;

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{getpid, set_child_subreaper},
};
use tenure_command::{
    error::{Failure, Outcome},
    output::{Output, time},
};
use tenure_core::Moment;
use tenure_quorum::clock;

use self::{
    candidacy::Candidacy, front::Front, safeguards::Safeguards, tenure::Tenure,
    workplace::Workplace,
};
use crate::{
    address::{Addresses, no_link},
    children::{Children, Killed, Kind},
    contest::{Lease, Order},
    environment::{Occasion, candidate_id},
    front::{is_terminal_stop, lost_before},
    health::{Finding, Health, NOT_READY},
    http::SharedStatus,
    lease_watch::LeaseWatch,
    link::{Message, Receipt},
    machine::{Cause, Effect, End, FAILED, Input, Machine, Phase},
    report::{Event, Report},
    settings::Settings,
    signals::{INTERRUPT, Signals},
    tree::{self, Change},
};

/// While a network device has no link it is looked at again after this long.
const LINK: Duration = Duration::from_millis(250);
/// Longest wait for hooks that are still to run when everything else is over.
const LAST_HOOKS: Duration = Duration::from_secs(10);

struct Supervisor {
    settings: Settings,
    machine: Machine,
    tenure: Tenure,
    watch: LeaseWatch,
    health: Health,
    report: Report,
    status: SharedStatus,
    signals: Signals,
    candidacy: Candidacy,
    workplace: Workplace,
    exit: Option<u8>,
}

/// Supervises until the end; gives the exit code.
pub(crate) fn run(settings: Settings, output: Output) -> Outcome<u8> {
    let mut supervisor = Supervisor::start(settings, output)?;
    supervisor.carry_out();
    let code = loop {
        if let Some(code) = supervisor.exit {
            break code;
        }
        supervisor.wait();
        supervisor.look();
    };
    supervisor.last_hooks();
    supervisor.report.finish();
    let Supervisor { machine, candidacy, tenure, workplace, .. } = &supervisor;
    let failure = workplace.failure.as_ref();
    words::part(code, machine.why(), failure, candidacy, &tenure.election, output);
    Ok(code)
}

impl Supervisor {
    /// Everything that must be there before the first decision.
    fn start(settings: Settings, output: Output) -> Outcome<Self> {
        // Other threads inherit what is done here, so they come later.
        let signals =
            Signals::take().map_err(|error| Failure::lacking("cannot take signals", error))?;
        set_child_subreaper(Some(getpid()))
            .map_err(|error| Failure::lacking("cannot adopt orphans", error))?;
        let _ = rustix::thread::set_name(c"tenure-superv");
        let (front, given, slate, backstop) = Front::greet()?;
        let id = candidate_id(&settings, front.pid)?;
        let shared =
            slate.share().map_err(|error| Failure::lacking("cannot share memory", error))?;
        let (lease, election) = (Lease::default(), &settings.election);
        let safeguards = Safeguards::start(&settings, &lease, slate, backstop)?;
        let outside = &settings.options.outside;
        let mut report = Report::start(election.clone(), id.clone(), front.pid, outside, output)?;
        report.among = settings.store.among();
        let tenure = Tenure::none(id.clone(), election.clone());
        let mut children = Children::new(settings.clone(), id.clone(), given, safeguards.cgroup());
        if let Some((token, reason)) = lost_before() {
            report.tell(&Event::Lost { token, reason });
            let occasion = tenure.occasion("loss", false, None);
            children.queue_hook(Occasion { token: Some(token), reason: Some(reason), ..occasion });
        }
        let status = SharedStatus::new(election.clone(), id.clone(), lease.clone());
        let addresses = Addresses::new(settings.options.address.clone());
        Ok(Self {
            candidacy: Candidacy::start(&settings, &id, &lease, shared, status.clone())?,
            machine: Machine::new(settings.rules(children.is_on_terminal()), clock::moment()),
            watch: LeaseWatch::new(settings.budget.ttl, settings.verbose),
            health: Health::new(&settings),
            settings,
            tenure,
            report,
            status,
            signals,
            workplace: Workplace { lease, children, addresses, front, safeguards, failure: None },
            exit: None,
        })
    }

    fn wait(&mut self) {
        let now = clock::moment();
        let mut due: Vec<_> = self.machine.next_deadline().into_iter().collect();
        due.extend(self.workplace.children.next_deadline());
        due.extend(self.health.next_deadline(self.machine.phase()));
        due.extend(self.waits_for_link().then(|| now + LINK));
        let deadline = self.workplace.lease.deadline();
        if self.workplace.safeguards.is_armed() || deadline.is_some() {
            // Renewals are not told; they are looked for.
            due.push(now + self.settings.budget.ttl.get() / 16);
            due.extend(deadline.and_then(|at| self.workplace.addresses.next_deadline(at, now)));
        }
        let wait = due.into_iter().min().and_then(|at| Timespec::try_from(at.since(now)).ok());
        let mut sources = vec![PollFd::new(&self.signals, PollFlags::IN), self.candidacy.source()];
        sources.extend(self.workplace.front.sources());
        // An interruption is as good as an event: everything is looked at anyway.
        let _ = poll(&mut sources, wait.as_ref());
    }

    /// Takes in everything that has happened by now.
    fn look(&mut self) {
        self.candidacy.silence_bell();
        // The lease comes first: whatever else is decided now depends on it.
        if let Some(deadline) = self.workplace.lease.deadline() {
            self.input(Input::Deadline(deadline));
        }
        // What people send is for the front; it passes on what is meant for the command.
        while self.signals.next().is_some() {}
        // Whatever woke this process: the end of the command must not hang on one signal.
        self.look_at_children();
        self.report.tell_each(self.watch.look(&self.workplace.lease, self.tenure.token));
        self.look_at_front();
        while let Some(news) = self.candidacy.next_news() {
            self.on_news(news);
        }
        let now = clock::moment();
        self.workplace.children.kill_late(now);
        self.start_check(now);
        if self.waits_for_link() {
            self.prepared();
        }
        self.next_hook();
        self.input(Input::Tick);
        self.workplace.arm(&self.machine, self.tenure.token);
        if let Err(input) = self.workplace.renew_addresses(&self.machine) {
            self.input(input);
        }
    }

    fn input(&mut self, input: Input) {
        // A renewal may have come through since this process looked last, and it may have slept.
        if let Some(deadline) = self.workplace.lease.deadline() {
            self.machine.renewed(deadline);
        }
        self.machine.handle(input, clock::moment());
        self.carry_out();
    }

    fn carry_out(&mut self) {
        while let Some(effect) = self.machine.poll() {
            self.act(effect);
        }
        self.publish();
    }

    fn act(&mut self, effect: Effect) {
        let (token, why) = (self.tenure.token, self.machine.why());
        match effect {
            Effect::Prepare if self.health.next_deadline(Phase::Preparing).is_some() => {}
            Effect::Prepare => self.prepared(),
            Effect::Contend => {
                self.report.tell(&Event::Campaigning);
                if self.candidacy.begin() {
                    self.order(Order::Contend);
                }
                self.workplace.front.notify("READY=1\nSTATUS=waits to lead");
            }
            Effect::Promote => self.start_work(Kind::Promote),
            Effect::Demote => self.start_work(Kind::Demote),
            Effect::Start => self.start_work(Kind::Command),
            Effect::Forward(signal) => {
                self.workplace.children.forward(signal);
                self.report_refusal(self.workplace.children.protected());
            }
            Effect::SoftStop => {
                if let (Some(Cause::AtRisk), Some(token)) = (why, token) {
                    let left = self.workplace.lease.deadline().map(|at| at.since(clock::moment()));
                    let remaining_ms = time::millis(left.unwrap_or_default());
                    self.report.tell(&Event::AtRisk { token, remaining_ms });
                }
                let reason = why.map_or("exited", Cause::as_str);
                self.report.tell(&Event::Demoting { token, reason });
                let processes = self.workplace.children.soft_stop();
                if why == Some(Cause::Exited) && !processes.is_empty() {
                    self.report.tell(&Event::LeftBehind { token, processes });
                }
                self.report_refusal(self.workplace.children.protected());
            }
            Effect::StopRest => _ = self.workplace.children.soft_stop(),
            Effect::HardKill => {
                self.workplace.safeguards.spare_the_supervisor();
                let killed = self.workplace.children.hard_kill();
                // A kill is repeated until nothing is left, and reported once.
                match killed {
                    _ if self.machine.strikes() > 1 => {}
                    Killed::Nothing => {}
                    Killed::Processes => {
                        let is_drain = why.is_some_and(Cause::is_orderly);
                        self.report.tell(&Event::ChildKilled { token, is_drain });
                    }
                    Killed::Denied(processes) => self.report_refusal(Some(processes)),
                }
            }
            Effect::Alarm => self.report.tell(&Event::SafetyAlarm { token }),
            Effect::Release { stay } => self.release(stay),
            Effect::Exit(code) => {
                let timed_out = matches!(why, Some(Cause::TimedOut | Cause::Unknown));
                let code =
                    if timed_out && self.candidacy.fails_if_shut_out() { FAILED } else { code };
                let reason = why.map_or("failed", Cause::as_str);
                let early = self.machine.ends_for();
                let early = early.and_then(|why| words::why_early(&self.settings, why, code));
                self.report.tell(&Event::Exiting { code, reason, early });
                self.workplace.front.notify("STOPPING=1");
                self.exit = Some(code);
            }
        }
    }

    /// Reports, once in a tenure, that the kernel refuses signals to these processes.
    fn report_refusal(&mut self, processes: Option<Vec<String>>) {
        if let Some(processes) = processes
            && !std::mem::replace(&mut self.tenure.is_refusal_reported, true)
        {
            self.report.tell(&Event::KillRefused { token: self.tenure.token, processes });
        }
    }

    /// Starts the command, or one of the two hooks around it.
    fn start_work(&mut self, kind: Kind) {
        // The command may ask for its own status as soon as it starts.
        self.publish();
        let occasion = self.occasion(kind.event(), true);
        let Self { workplace, machine, report, .. } = self;
        let started = match kind {
            Kind::Command => workplace.start_command(machine, &occasion, report),
            _ => workplace.start_hook(kind, machine, &occasion, report),
        };
        if let Err(input) = started {
            self.input(input);
            // Something else may run, which only the kernel knows.
            self.look_at_children();
        } else if kind == Kind::Command {
            self.tenure.is_idle = false;
            self.health.command_started(clock::moment());
        }
    }

    fn release(&mut self, stay: bool) {
        self.workplace.clear(&self.machine, self.tenure.token);
        // The last state of this tenure goes to the store before the release.
        self.publish();
        let why = self.machine.why();
        if let Some(token) = self.tenure.token {
            self.report.tell(&Event::Demoted { token: Some(token) });
            if self.machine.steps_aside() {
                self.workplace.failure = None;
                self.report.tell(&Event::SteppingAside {
                    token,
                    reason: why.map_or("exited", Cause::as_str),
                    code: self.machine.end().map(End::code),
                    pause_ms: time::millis(self.machine.step_aside_delay()),
                });
            }
            match why {
                Some(Cause::Lost) => {}
                Some(Cause::Handover) => self.report.tell(&Event::Handover { token }),
                _ => self.report.tell(&Event::Resigned { token }),
            }
            if why.is_some_and(Cause::is_loss) {
                self.workplace.children.queue_hook(self.occasion("loss", false));
            }
        }
        let idle = self.tenure.end();
        if !self.candidacy.is_connected {
            // Nothing is held, and the thread that connects may be at it for a while.
            return self.input(Input::Released);
        }
        self.order(Order::Release { stay, idle, result: self.machine.run_result() });
    }

    fn order(&mut self, order: Order) {
        if !self.candidacy.order(order) {
            // The store's side has ended, so nothing is held any more.
            self.input(Input::Released);
        }
    }

    fn occasion(&self, event: &'static str, leads: bool) -> Occasion {
        let exit_code = self.machine.end().map(End::code);
        Occasion { exit_code, ..self.tenure.occasion(event, leads, self.machine.why()) }
    }

    fn look_at_front(&mut self) {
        loop {
            match self.workplace.front.hear() {
                Receipt::Message(Message::Signal { number, terminal }, _) => {
                    self.workplace.children.signal_is_of_terminal = terminal;
                    self.input(Input::Signal(number));
                    if is_terminal_stop(number) && self.workplace.children.command().is_none() {
                        self.workplace.front.say(&Message::Stopped);
                    }
                }
                Receipt::Message(Message::Ask, _) => self.workplace.front.say(&Message::Alive),
                Receipt::Message(Message::Interrupted, _) => self.input(Input::Interrupted),
                Receipt::Message(Message::Hurry, _) => self.input(Input::Hurry(INTERRUPT)),
                Receipt::Message(..) => {}
                Receipt::Nothing => break,
                Receipt::Closed => break self.input(Input::FrontGone),
            }
        }
    }

    fn look_at_children(&mut self) {
        loop {
            match tree::next_change() {
                Change::Ended(pid, end) => self.on_ended(pid, end),
                Change::Stopped(pid, signal) => {
                    let ours = self.workplace.children.command() == Some(pid);
                    if ours && is_terminal_stop(signal) && self.workplace.children.has_terminal() {
                        self.workplace.front.say(&Message::Stopped);
                    }
                }
                Change::Nothing if self.workplace.children.command().is_some() => break,
                Change::Nothing => break self.workplace.safeguards.backstop.forgets_the_gone(),
                Change::Empty => break self.on_none_left(),
            }
        }
    }

    fn on_ended(&mut self, pid: u32, end: End) {
        let Some(kind) = self.workplace.children.ended(pid) else { return };
        let (code, signal) = match end {
            End::Code(code) => (Some(code), None),
            End::Signal(signal) => (None, Some(signal)),
        };
        let ok = code == Some(0);
        match kind {
            Kind::Command => {
                self.workplace.children.take_terminal_back();
                self.workplace.front.say(&Message::Running(false));
                self.workplace.front.notify(&format!("STATUS=the command exited with {end}"));
                self.tenure.is_idle =
                    self.settings.work.is_some() && self.workplace.children.never_began();
                self.report.tell(&Event::ChildExited { token: self.tenure.token, code, signal });
                self.input(Input::ChildExited(end));
                // Ctrl-C can come before the process that listens for it has started.
                let by_ctrl_c = signal.map(i32::from) == Some(INTERRUPT)
                    && self.workplace.children.has_terminal();
                if by_ctrl_c && self.settings.may_restart() && !self.machine.is_leaving() {
                    self.input(Input::Interrupted);
                }
            }
            Kind::Promote | Kind::Demote => {
                self.report.tell(&Event::HookEnded { hook: kind.event(), code, signal });
                if !ok && kind == Kind::Promote {
                    self.workplace.failure = Some(words::hook_failed(&self.settings, end));
                }
                self.input(Input::HookDone { ok });
            }
            Kind::Aside(hook) => self.report.tell(&Event::HookEnded { hook, code, signal }),
            Kind::Check | Kind::ReadyCheck => self.on_checked(kind, ok),
        }
    }

    /// The kernel says that no child, and so no descendant, is left.
    fn on_none_left(&mut self) {
        self.workplace.children.none_is_left();
        // Also while this instance leads on without a command: the number of the group is free.
        self.workplace.safeguards.backstop.names(None);
        self.finish_run();
        self.input(Input::TreeEmpty);
        self.report.tell_each(self.tenure.restart(&self.machine));
    }

    /// Contends, unless nobody would find the leader's address on this host: then it waits for the link.
    fn prepared(&mut self) {
        let missing = self.workplace.addresses.without_link().map(no_link);
        let knew = std::mem::replace(&mut self.health.lacks_link, missing.is_some());
        match missing {
            None => self.input(Input::Prepared),
            Some(reason) if !knew => self.report.tell(&self.candidacy.refuse(reason, false)),
            Some(_) => {}
        }
    }

    fn waits_for_link(&self) -> bool {
        self.health.lacks_link && self.machine.phase() == Phase::Preparing
    }

    fn start_check(&mut self, now: Moment) {
        let phase = self.machine.phase();
        let Some(until) = self.health.due(phase, now) else { return };
        let kind = self.health.kind(phase);
        let occasion = self.occasion(kind.event(), phase != Phase::Preparing);
        match self.workplace.children.start_hook(kind, &occasion, Some(until)) {
            Some(Ok(_)) => self.input(Input::JobStarted),
            // What cannot be checked is not well.
            _ => self.on_checked(kind, false),
        }
    }

    fn on_checked(&mut self, kind: Kind, ok: bool) {
        match self.health.checked(kind, self.machine.phase(), ok, clock::moment()) {
            None => {}
            Some(Finding::Ready) => self.prepared(),
            Some(Finding::NotReady) => {
                self.report.tell(&self.candidacy.refuse(NOT_READY.into(), false));
            }
            Some(Finding::Failures(failures)) => {
                self.report.tell(&Event::CheckFailed { failures });
                if self.health.has_failed() {
                    self.input(Input::CheckFailed);
                }
            }
        }
    }

    /// Starts the next hook that nothing waits for, but neither while everything is being stopped
    /// nor while too little is left of the lease to begin.
    fn next_hook(&mut self) {
        use Phase::{Demoting, Promoting, Renewing, Stopping};
        if let Renewing | Stopping { .. } | Demoting { .. } | Promoting { .. } =
            self.machine.phase()
        {
            return;
        }
        match self.workplace.children.start_queued(clock::moment()) {
            Some((_, Ok(_))) => self.input(Input::JobStarted),
            Some((hook, Err(error))) => {
                tracing::warn!(%error, hook, "cannot start a hook");
                self.report.tell(&Event::HookSkipped { hook, reason: "cannot be started" });
            }
            None => {}
        }
    }

    /// Hooks that nothing waited for are not forgotten when the end comes.
    fn last_hooks(&mut self) {
        let deadline = clock::moment() + self.settings.options.hooks.hook_timeout.min(LAST_HOOKS);
        loop {
            self.next_hook();
            while let change @ (Change::Ended(..) | Change::Stopped(..)) = tree::next_change() {
                if let Change::Ended(pid, end) = change {
                    self.on_ended(pid, end);
                }
            }
            let now = clock::moment();
            if !self.workplace.children.is_busy() || now >= deadline {
                break;
            }
            let wait = Timespec::try_from(deadline.since(now)).ok();
            let _ = poll(&mut [PollFd::new(&self.signals, PollFlags::IN)], wait.as_ref());
            while self.signals.next().is_some() {}
        }
        // A hook that another user runs stays; it was no part of the work, which is over.
        let _ = tree::kill_all(std::process::id(), &[]);
        while !matches!(tree::next_change(), Change::Empty | Change::Nothing) {}
    }
}

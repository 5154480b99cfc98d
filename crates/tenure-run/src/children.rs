//! What the supervisor starts: the command, hooks and checks. All of them are its children, and
//! nothing is given up while one of them, or a descendant, is alive.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, PipeReader, Read},
    os::fd::{AsFd, AsRawFd, OwnedFd},
    os::unix::process::CommandExt,
    path::PathBuf,
    process::Stdio,
};

use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process_group, test_kill_process},
};
use tenure_command::process::{number_of, pid_of};
use tenure_core::{CandidateId, Moment};

use crate::{
    cgroup,
    environment::{self, Occasion},
    hooks::Hook,
    launch::Launch,
    machine::STOP_SIGNALS,
    options::StdinFrom,
    settings::Settings,
    systemd, tree,
};

/// What was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The command itself.
    Command,
    /// The hook before it.
    Promote,
    /// The hook after it.
    Demote,
    /// A hook that nothing waits for.
    Aside(&'static str),
    /// The health check.
    Check,
    /// What must succeed before it contends.
    ReadyCheck,
}

impl Kind {
    /// What a hook is told of why it runs.
    pub(crate) fn event(self) -> &'static str {
        match self {
            Self::Command => "promoted",
            Self::Promote => "promote",
            Self::Demote => "demote",
            Self::Aside(event) => event,
            Self::Check | Self::ReadyCheck => "check",
        }
    }
}

/// The result of a hard kill.
#[derive(Debug)]
pub(crate) enum Killed {
    /// Nothing was alive.
    Nothing,
    Processes,
    /// The kernel does not permit signals to these processes.
    Denied(Vec<String>),
}

/// Something that runs.
#[derive(Debug, Clone, Copy)]
struct Child {
    kind: Kind,
    /// When the child is killed; the machine decides that for the command and its two hooks.
    until: Option<Moment>,
}

/// What the front was started with, for the command.
#[derive(Debug)]
pub(crate) struct Inheritance {
    pub(crate) stdin: OwnedFd,
    /// Standard input is a terminal, and this process group has it.
    pub(crate) terminal: bool,
    pub(crate) front: u32,
    pub(crate) front_group: u32,
    /// Signals that are blocked.
    pub(crate) blocked: u64,
}

/// Everything that was started and has not ended.
#[derive(Debug)]
pub(crate) struct Children {
    settings: Settings,
    id: CandidateId,
    given: Inheritance,
    /// The process group of the last command, which may have been given the terminal.
    group: Option<Pid>,
    cgroup: Option<PathBuf>,
    /// The kernel's lock that keeps others from leading, where that is how it is done. It is
    /// inherited by whatever is started: the lock lives as long as any of that.
    pub(crate) lock: Option<OwnedFd>,
    /// Here the last step before the command says that it could not become the command.
    verdict: Option<PipeReader>,
    running: BTreeMap<u32, Child>,
    /// Hooks that nothing waits for run one at a time.
    queue: VecDeque<Occasion>,
    /// The last signal for the command came from the terminal.
    pub(crate) signal_is_of_terminal: bool,
}

impl Children {
    pub(crate) fn new(
        settings: Settings,
        id: CandidateId,
        given: Inheritance,
        cgroup: Option<PathBuf>,
    ) -> Self {
        let (running, queue) = (BTreeMap::new(), VecDeque::new());
        let (lock, verdict, group) = (None, None, None);
        Self {
            settings,
            id,
            given,
            group,
            cgroup,
            lock,
            verdict,
            running,
            queue,
            signal_is_of_terminal: false,
        }
    }

    /// Starts the command; it is too late when the soft stop before this deadline is due.
    pub(crate) fn start(&mut self, occasion: &Occasion, deadline: Moment) -> io::Result<u32> {
        let program = self.settings.program.clone();
        let program = program.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        // Something that the last command had started may have had it to the end.
        self.take_terminal_back();
        let child = &self.settings.options.child;
        let (verdict, told) = io::pipe()?;
        rustix::fs::fcntl_setfl(&verdict, rustix::fs::OFlags::NONBLOCK)?;
        let told = inheritable(&told.into())?;
        let launch = Launch {
            told: Some(told.as_raw_fd()),
            parent: std::process::id(),
            before: Some(self.settings.budget.soft_at(deadline)),
            cgroup: self.cgroup.clone(),
            terminal: self.has_terminal() && self.front_has_terminal(),
            blocked: self.given.blocked,
        };
        let mut command = launch.command(&program.file, &program.name);
        command.args(&program.arguments);
        environment::prepare(&mut command, &self.settings, &self.id, occasion);
        if !child.clear_env {
            systemd::address_to_command(&mut command, self.given.front);
        }
        let stdin = match child.stdin {
            StdinFrom::Inherit => Stdio::from(self.given.stdin.try_clone()?),
            StdinFrom::Null => Stdio::null(),
        };
        command.stdin(stdin);
        let group = if child.foreground { self.given.front_group } else { 0 };
        command.process_group(i32::try_from(group).unwrap_or(0));
        if let Some(dir) = &child.cwd {
            command.current_dir(dir);
        }
        self.verdict = Some(verdict);
        let pid = self.spawn(command, Kind::Command, None)?;
        self.group = pid_of(pid);
        Ok(pid)
    }

    /// Whether the command that has just ended was never executed. Asked once for each.
    pub(crate) fn never_began(&mut self) -> bool {
        self.verdict.take().is_some_and(|mut told| told.read(&mut [0]).is_ok_and(|said| said > 0))
    }

    fn hook(&self, kind: Kind) -> Option<&Hook> {
        let hooks = &self.settings.hooks;
        match kind {
            Kind::Command => None,
            Kind::Promote => hooks.promote.as_ref(),
            Kind::Demote => hooks.demote.as_ref(),
            Kind::Aside("standby") => hooks.standby.as_ref(),
            Kind::Aside("change") => hooks.change.as_ref(),
            Kind::Aside(_) => hooks.loss.as_ref(),
            Kind::Check => hooks.check.as_ref(),
            Kind::ReadyCheck => hooks.ready_check.as_ref(),
        }
    }

    /// Remembers a hook that nothing waits for, if there is one for this occasion.
    pub(crate) fn queue_hook(&mut self, occasion: Occasion) {
        if self.hook(Kind::Aside(occasion.event)).is_some() {
            self.queue.push_back(occasion);
        }
    }

    /// Starts the next of the queued hooks: one at a time, in order. Gives its name.
    pub(crate) fn start_queued(&mut self, now: Moment) -> Option<(&'static str, io::Result<u32>)> {
        if self.runs(|kind| matches!(kind, Kind::Aside(_))) {
            return None;
        }
        let occasion = self.queue.pop_front()?;
        let until = now + self.settings.options.hooks.hook_timeout;
        Some((
            occasion.event,
            self.start_hook(Kind::Aside(occasion.event), &occasion, Some(until))?,
        ))
    }

    /// Starts a hook or a check; none when there is none of this kind.
    pub(crate) fn start_hook(
        &mut self,
        kind: Kind,
        occasion: &Occasion,
        until: Option<Moment>,
    ) -> Option<io::Result<u32>> {
        let ground = (self.cgroup.clone(), self.given.blocked);
        let command = hook_command(&self.settings, &self.id, self.hook(kind)?, occasion, ground);
        Some(command.and_then(|mut command| {
            if !matches!(kind, Kind::Check | Kind::ReadyCheck) {
                let token = occasion.token.map(|token| token.to_string()).unwrap_or_default();
                command.args([occasion.event, occasion.role(), occasion.election.as_str(), &token]);
            }
            self.spawn(command, kind, until)
        }))
    }

    fn spawn(
        &mut self,
        mut command: std::process::Command,
        kind: Kind,
        until: Option<Moment>,
    ) -> io::Result<u32> {
        let inherited = self.lock.as_ref().map(inheritable).transpose()?;
        let pid = command.spawn()?.id();
        drop(inherited);
        self.running.insert(pid, Child { kind, until });
        Ok(pid)
    }

    /// A child has ended.
    pub(crate) fn ended(&mut self, pid: u32) -> Option<Kind> {
        self.running.remove(&pid).map(|child| child.kind)
    }

    /// No child is left, says the kernel: whatever is still in the books has ended.
    pub(crate) fn none_is_left(&mut self) {
        self.running.clear();
    }

    /// Whether anything runs, or waits for its turn.
    pub(crate) fn is_busy(&self) -> bool {
        !self.running.is_empty() || !self.queue.is_empty()
    }

    /// Whether something of this kind runs.
    fn runs(&self, is_it: impl Fn(Kind) -> bool) -> bool {
        self.running.values().any(|job| is_it(job.kind))
    }

    /// The command itself, while it runs.
    pub(crate) fn command(&self) -> Option<u32> {
        self.running.iter().find(|(_, job)| job.kind == Kind::Command).map(|(pid, _)| *pid)
    }

    /// The next time at which a job is killed.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.running.values().filter_map(|job| job.until).min()
    }

    /// Kills what was given a time that is over.
    pub(crate) fn kill_late(&mut self, now: Moment) {
        for (pid, job) in &mut self.running {
            if job.until.is_some_and(|until| now >= until) {
                job.until = None;
                signal_group(*pid, Signal::KILL);
            }
        }
    }

    /// Passes a signal on to the command.
    pub(crate) fn forward(&self, signal: i32) {
        let Some(pid) = self.command() else { return };
        // A command that stands still cannot end.
        let wake = STOP_SIGNALS.contains(&signal).then_some(Signal::CONT);
        let Some(signal) = Signal::from_named_raw(signal) else { return };
        if !self.settings.options.child.foreground {
            if signal == Signal::CONT {
                self.give_terminal(pid);
            }
            [signal].into_iter().chain(wake).for_each(|signal| signal_group(pid, signal));
        } else {
            // In one group with the front, the command has heard what came from the terminal.
            let unheard = (!self.signal_is_of_terminal).then_some(signal);
            for signal in unheard.into_iter().chain(wake) {
                let _ = pid_of(pid).map(|pid| rustix::process::kill_process(pid, signal));
            }
        }
    }

    /// Asks everything that was started to stop: the groups, while the command lives; when it
    /// is gone, whatever it left behind, which is named.
    pub(crate) fn soft_stop(&self) -> Vec<String> {
        let signal = self.settings.options.child.stop_signal;
        let Some(signal) = Signal::from_named_raw(signal) else { return Vec::new() };
        let left = match self.running.is_empty() {
            true => tree::names(std::process::id()),
            false => Vec::new(),
        };
        // A check may still run when the command is gone.
        let is_gone =
            !self.runs(|kind| matches!(kind, Kind::Command | Kind::Promote | Kind::Demote));
        if is_gone || self.settings.options.child.foreground {
            // What cannot be found now is killed later.
            let _ = tree::signal_all(std::process::id(), &[], signal);
            let _ = tree::signal_all(std::process::id(), &[], Signal::CONT);
        }
        for pid in self.running.keys().filter(|_| !is_gone) {
            signal_group(*pid, signal);
            // A process that stands still cannot end.
            signal_group(*pid, Signal::CONT);
        }
        left
    }

    /// If the command may not be signalled: the processes for which that is so.
    pub(crate) fn protected(&self) -> Option<Vec<String>> {
        let command = pid_of(self.command()?)?;
        (test_kill_process(command) == Err(Errno::PERM))
            .then(|| tree::protected(std::process::id()))
    }

    /// Kills everything that was started.
    pub(crate) fn hard_kill(&self) -> Killed {
        let by_cgroup = self.cgroup.as_ref().is_some_and(|group| cgroup::kill(group).is_ok());
        for pid in self.running.keys() {
            signal_group(*pid, Signal::KILL);
        }
        let own = std::process::id();
        let found = tree::signal_all(own, &[], Signal::KILL).is_ok_and(|count| count > 0);
        // A process that forks meanwhile is found in the next round.
        let survives = found && !tree::kill_all(own, &[]).unwrap_or(true);
        let protected = if survives && !by_cgroup { tree::protected(own) } else { Vec::new() };
        if !protected.is_empty() {
            Killed::Denied(protected)
        } else if found || !self.running.is_empty() {
            Killed::Processes
        } else {
            Killed::Nothing
        }
    }

    /// The terminal goes back to the process that the user started, from the command or a group
    /// that is gone. Anybody else keeps it: the shell, when this was sent to the background.
    pub(crate) fn take_terminal_back(&self) {
        let is_ours = |held| self.group == Some(held) || tree::is_gone(held);
        if self.given.terminal
            && rustix::termios::tcgetpgrp(&self.given.stdin).is_ok_and(is_ours)
            && let Some(front) = pid_of(self.given.front_group)
        {
            let _ = rustix::termios::tcsetpgrp(&self.given.stdin, front);
        }
    }

    /// Whether the command is alone in its process group: in that of the front it is not.
    pub(crate) fn has_own_group(&self) -> bool {
        !self.settings.options.child.foreground
    }

    /// Whether the front was started on a terminal.
    pub(crate) fn is_on_terminal(&self) -> bool {
        self.given.terminal
    }

    /// Whether the command was given the terminal.
    pub(crate) fn has_terminal(&self) -> bool {
        self.given.terminal && !self.settings.options.child.foreground
    }

    fn give_terminal(&self, command: u32) {
        if self.given.terminal
            && self.front_has_terminal()
            && let Some(group) = pid_of(command)
        {
            let _ = rustix::termios::tcsetpgrp(&self.given.stdin, group);
        }
    }

    fn front_has_terminal(&self) -> bool {
        let group = rustix::termios::tcgetpgrp(&self.given.stdin);
        group.is_ok_and(|group| number_of(group) == self.given.front_group)
    }
}

/// A hook or a check, in a process group of its own, in this control group and with these signals
/// blocked. What it says goes to standard error: standard output belongs to the command.
pub(crate) fn hook_command(
    settings: &Settings,
    id: &CandidateId,
    hook: &Hook,
    occasion: &Occasion,
    (cgroup, blocked): (Option<PathBuf>, u64),
) -> io::Result<std::process::Command> {
    let parent = std::process::id();
    let launch = Launch { told: None, parent, before: None, cgroup, terminal: false, blocked };
    let mut command = launch.command(&hook.file, &hook.file.clone().into());
    command.args(&hook.arguments);
    environment::prepare(&mut command, settings, id, occasion);
    let stderr = io::stderr().as_fd().try_clone_to_owned()?;
    command.stdin(Stdio::null()).stdout(Stdio::from(stderr)).process_group(0);
    Ok(command)
}

/// A copy that a program keeps when it begins. Out of the way of scripts, which like the low
/// numbers, unless so many are not allowed.
fn inheritable(lock: &OwnedFd) -> io::Result<OwnedFd> {
    use rustix::io::{FdFlags, fcntl_dupfd_cloexec, fcntl_setfd};
    let copy = fcntl_dupfd_cloexec(lock, 200).or_else(|_| fcntl_dupfd_cloexec(lock, 3))?;
    fcntl_setfd(&copy, FdFlags::empty())?;
    Ok(copy)
}

/// The number is a child's that was not waited for, so it is nobody else's.
pub(crate) fn signal_group(pid: u32, signal: Signal) {
    if let Some(pid) = pid_of(pid) {
        let _ = kill_process_group(pid, signal);
    }
}

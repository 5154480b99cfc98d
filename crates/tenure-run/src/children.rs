//! The supervisor's child processes: the command, hooks and checks. Leadership is not released
//! while any of them, or any descendant, is alive.

pub(crate) mod environment;
pub(crate) mod hook_queue;
pub(crate) mod output_labels;
mod signalling;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, PipeReader, Read},
    os::fd::{AsFd, AsRawFd, OwnedFd},
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{ChildStdout, Stdio},
};

use rustix::{
    fs::{OFlags, fcntl_setfl},
    io::Errno,
    process::{Pid, Signal, kill_process_group, test_kill_process},
};
use tenure_command::process::to_pid;
use tenure_core::{CandidateId, Moment};

use self::{
    environment::{CHANGE_EVENT, FAILURE_EVENT, HookContext, STANDBY_EVENT},
    hook_queue::HookQueue,
};
use crate::{
    machine::recipients::{Process, Signalled},
    process::{
        cgroup,
        launch::LaunchSpec,
        systemd,
        terminal::{self, Terminal},
        tree,
    },
    settings::{Settings, hooks::Hook, options::StdinFrom},
    store::host_lock,
};

/// The role of a child process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChildKind {
    /// The command itself.
    Command,
    /// The `--on-promote` hook.
    Promote,
    /// The `--on-demote` hook.
    Demote,
    /// A hook that runs in the background.
    Background(&'static str),
    /// The health check.
    Check,
    /// The `--ready-check`, which must pass before campaigning.
    ReadyCheck,
    /// The `--eligible-check`, which must pass while campaigning.
    EligibleCheck,
}

impl ChildKind {
    /// The event name that is passed to a hook.
    pub(crate) fn event(self) -> &'static str {
        match self {
            Self::Command => "promoted",
            Self::Promote => "promote",
            Self::Demote => "demote",
            Self::Background(event) => event,
            Self::Check | Self::ReadyCheck | Self::EligibleCheck => "check",
        }
    }
}

/// The result of a hard kill.
#[derive(Debug)]
pub(crate) enum KillOutcome {
    /// Nothing was alive.
    NothingAlive,
    Killed,
    /// The kernel does not permit signals to these processes.
    Denied(Vec<String>),
}

/// A running child process.
#[derive(Debug)]
struct Child {
    kind: ChildKind,
    /// When to kill the child. For the command and its two hooks, the state machine decides.
    deadline: Option<Moment>,
    /// Where a probe says why it failed.
    stdout: Option<ChildStdout>,
}

/// What the command inherits from the front process, which the user started.
#[derive(Debug)]
pub(crate) struct InheritedState {
    pub(crate) stdin: OwnedFd,
    /// Standard input is a terminal, and the front process's group is in its foreground.
    pub(crate) is_on_terminal: bool,
    pub(crate) front_pid: u32,
    /// `None` if that group is outside this PID namespace.
    pub(crate) front_group: Option<Pid>,
    /// Signals that are blocked.
    pub(crate) signal_mask: u64,
}

/// All running children and queued hooks.
#[derive(Debug)]
pub(crate) struct Children {
    settings: Settings,
    id: CandidateId,
    inherited: InheritedState,
    /// The process group of the last command, which may have been given the terminal.
    command_group: Option<Pid>,
    /// `None` also for a partition or a tick, whose parent keeps the terminal.
    terminal: Option<Terminal>,
    /// Other processes may be using the terminal, so the command gets it only once it tries to use it.
    is_terminal_shared: bool,
    /// The last command was given the terminal.
    has_terminal: bool,
    signalled: Signalled,
    /// The last soft stop found only processes that a signal to the command's group reaches.
    is_group_complete: bool,
    cgroup: Option<PathBuf>,
    /// The file lock that excludes other leaders, if the store uses one. Every child inherits it,
    /// so it is held as long as any of them lives.
    pub(crate) lock: Option<OwnedFd>,
    /// The launcher writes to this pipe if it cannot exec the command.
    exec_error: Option<PipeReader>,
    running: BTreeMap<u32, Child>,
    /// The process groups of hooks and checks that have exited, but left processes.
    hook_groups: BTreeSet<u32>,
    pub(crate) queue: HookQueue,
    /// The last signal for the command came from the terminal.
    pub(crate) signal_from_terminal: bool,
}

impl Children {
    pub(crate) fn new(
        settings: Settings,
        id: CandidateId,
        inherited: InheritedState,
        cgroup: Option<PathBuf>,
    ) -> Self {
        let has_parent = settings.partition.is_some() || settings.options.tick.is_some();
        let is_group_leader = inherited.front_group == to_pid(inherited.front_pid);
        Self {
            terminal: Terminal::open(&inherited.stdin, inherited.front_group)
                .filter(|_| !has_parent),
            is_terminal_shared: terminal::is_shared(&inherited.stdin, is_group_leader),
            has_terminal: false,
            signalled: Signalled::new(settings.options.child.stop_signal),
            is_group_complete: false,
            queue: HookQueue::default(),
            settings,
            id,
            inherited,
            command_group: None,
            cgroup,
            lock: None,
            exec_error: None,
            running: BTreeMap::new(),
            hook_groups: BTreeSet::new(),
            signal_from_terminal: false,
        }
    }

    /// Starts the command. The launcher refuses if the soft stop for `deadline` is already due.
    pub(crate) fn start(&mut self, context: &HookContext, deadline: Moment) -> io::Result<u32> {
        let program = self.settings.program.clone();
        let program = program.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        // A descendant of the previous command may still have been in the foreground.
        self.reclaim_terminal();
        self.has_terminal = !self.is_terminal_shared && self.terminal_to_lend().is_some();
        let child_args = &self.settings.options.child;
        let (exec_error, error_writer) = io::pipe()?;
        fcntl_setfl(&exec_error, OFlags::NONBLOCK)?;
        let error_writer = inheritable(error_writer)?;
        let launch = LaunchSpec {
            error_fd: Some(error_writer.as_raw_fd()),
            parent_pid: std::process::id(),
            deadline: Some(self.settings.budget.soft_stop_at(deadline)),
            cgroup: self.cgroup.clone(),
            take_terminal: self.has_terminal,
            signal_mask: self.inherited.signal_mask,
        };
        let mut command = launch.command(&program.file, &program.name);
        command.args(&program.arguments);
        environment::prepare(&mut command, &self.settings, &self.id, context);
        if !child_args.clear_env {
            systemd::retarget_pid_variables(&mut command, self.inherited.front_pid);
        }
        let stdin = match child_args.stdin {
            StdinFrom::Inherit => Stdio::from(self.inherited.stdin.try_clone()?),
            StdinFrom::Null => Stdio::null(),
        };
        command.stdin(stdin);
        if self.has_own_group() {
            command.process_group(0);
        } else if let Some(group) = self.inherited.front_group {
            command.process_group(group.as_raw_nonzero().get());
        }
        if let Some(dir) = &child_args.cwd {
            command.current_dir(dir);
        }
        self.exec_error = Some(exec_error);
        let pid = self.spawn(command, ChildKind::Command, None)?;
        self.command_group = to_pid(pid);
        host_lock::report_clash(&self.settings);
        Ok(pid)
    }

    /// Whether the command that just exited was never executed. Call once per command.
    pub(crate) fn exec_failed(&mut self) -> bool {
        self.exec_error
            .take()
            .is_some_and(|mut reader| reader.read(&mut [0]).is_ok_and(|len| len > 0))
    }

    fn hook(&self, kind: ChildKind) -> Option<&Hook> {
        let hooks = &self.settings.hooks;
        match kind {
            ChildKind::Command => None,
            ChildKind::Promote => hooks.promote.as_ref(),
            ChildKind::Demote => hooks.demote.as_ref(),
            ChildKind::Background(STANDBY_EVENT) => hooks.standby.as_ref(),
            ChildKind::Background(CHANGE_EVENT) => hooks.change.as_ref(),
            ChildKind::Background(FAILURE_EVENT) => hooks.failure.as_ref(),
            ChildKind::Background(_) => hooks.loss.as_ref(),
            ChildKind::Check => hooks.check.as_ref(),
            ChildKind::ReadyCheck => hooks.ready_check.as_ref(),
            ChildKind::EligibleCheck => hooks.eligible_check.as_ref(),
        }
    }

    /// Queues the background hook for this event, if one is configured.
    pub(crate) fn queue_hook(&mut self, context: HookContext) {
        if self.hook(ChildKind::Background(context.event)).is_some() {
            self.queue.push(context);
        }
    }

    /// Starts a hook or a check. Returns `None` if none of this kind is configured.
    pub(crate) fn start_hook(
        &mut self,
        kind: ChildKind,
        context: &HookContext,
        deadline: Option<Moment>,
    ) -> Option<io::Result<u32>> {
        let setup = (self.cgroup.clone(), self.inherited.signal_mask);
        let command = hook_command(&self.settings, &self.id, self.hook(kind)?, context, setup);
        Some(command.and_then(|command| self.spawn(command, kind, deadline)))
    }

    fn spawn(
        &mut self,
        mut command: std::process::Command,
        kind: ChildKind,
        deadline: Option<Moment>,
    ) -> io::Result<u32> {
        let lock_copy = self.lock.as_ref().map(inheritable).transpose()?;
        // A probe's output is its result.
        let is_probe = self.hook(kind).is_some_and(Hook::is_probe);
        let mut child = if self.settings.options.child.label_output && !is_probe {
            let hook = (kind != ChildKind::Command).then(|| kind.event());
            output_labels::spawn(&mut command, hook, self.settings.options.tick.is_some())?
        } else {
            command.spawn()?
        };
        drop(lock_copy);
        self.running.insert(child.id(), Child { kind, deadline, stdout: child.stdout.take() });
        Ok(child.id())
    }

    /// Removes a child that has exited, and returns its kind and a probe's output.
    pub(crate) fn on_exit(&mut self, pid: u32) -> Option<(ChildKind, String)> {
        let Child { kind, stdout, .. } = self.running.remove(&pid)?;
        if kind != ChildKind::Command {
            self.hook_groups.insert(pid);
            self.hook_groups.retain(|group| !to_pid(*group).is_none_or(tree::is_group_empty));
        }
        let stdout = stdout.filter(|pipe| fcntl_setfl(pipe, OFlags::NONBLOCK).is_ok());
        Some((kind, stdout.and_then(|pipe| io::read_to_string(pipe).ok()).unwrap_or_default()))
    }

    /// Kills the children of this kind. Their exits are not reported.
    pub(crate) fn discard(&mut self, kind: ChildKind) {
        for (pid, _) in self.running.extract_if(.., |_, child| child.kind == kind) {
            signal_group(pid, Signal::KILL);
        }
    }

    /// The kernel reports no children, so all tracked ones have exited.
    pub(crate) fn clear(&mut self) {
        self.running.clear();
        self.hook_groups.clear();
        self.signalled = Signalled::new(self.settings.options.child.stop_signal);
        self.is_group_complete = false;
    }

    /// Whether any child is running or any hook is queued.
    pub(crate) fn is_busy(&self) -> bool {
        !self.running.is_empty() || !self.queue.is_empty()
    }

    /// Whether a child of a matching kind is running.
    pub(crate) fn is_running(&self, matches: impl Fn(ChildKind) -> bool) -> bool {
        self.running.values().any(|child| matches(child.kind))
    }

    /// The PID of the command, while it runs.
    pub(crate) fn command_pid(&self) -> Option<u32> {
        self.running.iter().find(|(_, child)| child.kind == ChildKind::Command).map(|(pid, _)| *pid)
    }

    /// The live processes that the command has left, after it has exited. `None` if they cannot be listed.
    pub(crate) fn background_processes(&self) -> Option<Vec<Process>> {
        let mut processes = tree::live_descendants(std::process::id(), &[]).ok()?;
        processes.retain(|process| {
            !self.running.contains_key(&process.group)
                && !self.hook_groups.contains(&process.group)
                && !self.is_from_plugin(process)
        });
        Some(processes)
    }

    /// The earliest deadline of any child.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.running.values().filter_map(|child| child.deadline).min()
    }

    /// Kills the children whose deadline has passed.
    pub(crate) fn kill_overdue(&mut self, now: Moment) {
        for (pid, child) in &mut self.running {
            if child.deadline.is_some_and(|deadline| now >= deadline) {
                child.deadline = None;
                if let ChildKind::Background(hook) = child.kind {
                    tracing::warn!(hook, "hook timed out");
                }
                signal_group(*pid, Signal::KILL);
            }
        }
    }

    /// If the command may not be signalled, returns the descendants that may not be.
    pub(crate) fn unkillable(&self) -> Option<Vec<String>> {
        let command = to_pid(self.command_pid()?)?;
        (test_kill_process(command) == Err(Errno::PERM))
            .then(|| tree::unkillable(std::process::id()))
    }

    /// Kills all descendants.
    ///
    /// Searching `/proc` is slow, and in an outage hundreds of supervisors on a host may do it at once. So if
    /// all known descendants are in the command's group, the first call only kills that group. If any child
    /// is left, the state machine calls again within milliseconds, and that call searches.
    pub(crate) fn hard_kill(&mut self) -> KillOutcome {
        let killed_by_cgroup =
            self.cgroup.as_ref().is_some_and(|group| cgroup::kill(group).is_ok());
        for pid in self.running.keys() {
            signal_group(*pid, Signal::KILL);
        }
        if std::mem::take(&mut self.is_group_complete)
            && self.signal_command_group(Signal::KILL.as_raw())
        {
            return KillOutcome::Killed;
        }
        let own_pid = std::process::id();
        let found_any = tree::signal_all(own_pid, &[], Signal::KILL).is_ok_and(|count| count > 0);
        // A process that forks meanwhile is found in the next round.
        let has_survivors = found_any && !tree::kill_all(own_pid, &[]).unwrap_or(true);
        let unkillable =
            if has_survivors && !killed_by_cgroup { tree::unkillable(own_pid) } else { Vec::new() };
        if !unkillable.is_empty() {
            KillOutcome::Denied(unkillable)
        } else if found_any || !self.running.is_empty() {
            KillOutcome::Killed
        } else {
            KillOutcome::NothingAlive
        }
    }

    /// Returns the terminal to the front process, if the command was given it.
    pub(crate) fn reclaim_terminal(&self) {
        if let Some(terminal) = self.terminal.as_ref().filter(|_| self.has_terminal) {
            terminal.reclaim(self.command_group);
        }
    }

    /// Whether the command has its own process group, rather than the front process's. False with
    /// `--foreground`, or if the supervisor has inherited a group outside this PID namespace.
    pub(crate) fn has_own_group(&self) -> bool {
        !self.settings.options.child.foreground && tree::own_group().is_some()
    }

    /// Whether the front process was started in the foreground of a terminal.
    pub(crate) fn is_on_terminal(&self) -> bool {
        self.inherited.is_on_terminal
    }

    /// The standard input of the front process.
    pub(crate) fn stdin(&self) -> &OwnedFd {
        &self.inherited.stdin
    }

    /// Lets go of the caller's standard input, when no command will be started any more.
    pub(crate) fn replace_stdin(&mut self, stdin: OwnedFd) {
        self.inherited.stdin = stdin;
    }

    /// Whether the command was given the terminal.
    pub(crate) fn has_terminal(&self) -> bool {
        self.has_terminal
    }

    /// Whether a shell may be waiting for the front process to be suspended with the command.
    pub(crate) fn has_job_control(&self) -> bool {
        self.terminal.is_some() || self.inherited.is_on_terminal
    }

    /// Gives the terminal to the command, if the front process has it. Unless the command
    /// `needs_it`, a shared terminal stays where it is.
    pub(crate) fn lend_terminal(&mut self, needs_it: bool) -> bool {
        let terminal = self.terminal_to_lend().filter(|_| needs_it || !self.is_terminal_shared);
        let group = self.command_pid().and_then(to_pid);
        let is_lent = terminal.zip(group).is_some_and(|(terminal, group)| terminal.give_to(group));
        self.has_terminal |= is_lent;
        is_lent
    }

    fn terminal_to_lend(&self) -> Option<&Terminal> {
        self.terminal.as_ref().filter(|terminal| self.has_own_group() && terminal.is_owned())
    }
}

/// Builds the command for a hook or check, with its own process group, this cgroup and this signal
/// mask. Its output goes to stderr, because stdout belongs to the command.
pub(crate) fn hook_command(
    settings: &Settings,
    id: &CandidateId,
    hook: &Hook,
    context: &HookContext,
    (cgroup, signal_mask): (Option<PathBuf>, u64),
) -> io::Result<std::process::Command> {
    let parent = std::process::id();
    let launch = LaunchSpec {
        error_fd: None,
        parent_pid: parent,
        deadline: None,
        cgroup,
        take_terminal: false,
        signal_mask,
    };
    let mut command = launch.command(&hook.file, &hook.file.clone().into());
    command.args(&hook.arguments);
    if context.event != ChildKind::Check.event() {
        let token = context.token.map(|token| token.to_string()).unwrap_or_default();
        command.args([context.event, context.role(), context.election.as_str(), &token]);
    }
    environment::prepare(&mut command, settings, id, context);
    let stderr = io::stderr().as_fd().try_clone_to_owned()?;
    let stdout = if hook.is_probe() { Stdio::piped() } else { stderr.into() };
    command.stdin(Stdio::null()).stdout(stdout).process_group(0);
    Ok(command)
}

/// Call before any thread starts. Later, the kernel would wait for an RCU grace period to grow the
/// descriptor table, which delays the command's start by ten milliseconds or more.
pub(crate) fn grow_descriptor_table() {
    let _ = inheritable(io::stdin());
}

/// Duplicates a descriptor without `CLOEXEC`. Uses a high number if the limit allows, because
/// scripts use the low ones.
fn inheritable(fd: impl AsFd) -> io::Result<OwnedFd> {
    use rustix::io::{FdFlags, fcntl_dupfd_cloexec, fcntl_setfd};
    let copy = fcntl_dupfd_cloexec(&fd, 200).or_else(|_| fcntl_dupfd_cloexec(&fd, 3))?;
    fcntl_setfd(&copy, FdFlags::empty())?;
    Ok(copy)
}

/// `pid` must be an unreaped child, so that it cannot have been reused.
pub(crate) fn signal_group(pid: u32, signal: Signal) {
    if let Some(pid) = to_pid(pid) {
        let _ = kill_process_group(pid, signal);
    }
}

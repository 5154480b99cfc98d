//! The front process, which the user started. It forwards signals, returns the exit code and
//! monitors the supervisor. It has one thread, no async runtime, and almost nothing that can block.
//!
//! **Why two processes.** The lease holder must be the last to die, because a store that detects
//! its death (by pidfd or file lock) elects a successor at once. So the *supervisor* owns the lease
//! and the command, and this is the process that users kill.
//! - If this process is killed, the supervisor kills the command and all its descendants, confirms
//!   that they are dead, and only then releases leadership.
//! - If the supervisor is killed, the command dies with it (`PR_SET_PDEATHSIG`). Other descendants
//!   are reparented to this process, which kills them.
//! - If the supervisor is stopped or stalled, this process kills the command and all its
//!   descendants half a margin before the lease deadline.
//! - If both are killed or stopped, the kernel kills the command, and the
//!   [`backstop`](super::backstop) its process group. A process that left the group survives.
//!
//! In standby mode, a killed supervisor is restarted, for example after its kill timer fired in a
//! freeze longer than the lease.

mod helpers;
mod predecessor;
pub(crate) mod sigint;
pub(crate) mod supervisor_loss;

use std::{
    io::{self, IsTerminal},
    os::{fd::OwnedFd, unix::net::UnixDatagram},
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, Signal, getpid, kill_current_process_group, set_child_subreaper},
    termios::tcgetpgrp,
    time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create,
        timerfd_settime,
    },
};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    output::{Output, queue},
};
use tenure_core::Backoff;
use tenure_quorum::clock;

use self::helpers::{Helpers, KillDeadline};
use self::{
    sigint::{CtrlC, SigintWatcher},
    supervisor_loss::{REASON_KILLED, REASON_STALLED, advice, report_unconfirmed_kill},
};
use crate::{
    address::{self, Address},
    budget::Budget,
    ipc::{Message, RecvResult, SUPERVISOR_VAR, shared_deadline::SharedDeadline},
    machine::{ALARM, End, FAILED, LOST_KILLED, STOP_SIGNALS},
    process::{
        cgroup,
        notify::ServiceManager,
        signals::{SIGCHLD, SIGINT, SIGTSTP, SignalReader, is_terminal_access, suspend_by},
        terminal::Terminal,
        tree::{self, WaitResult, own_group},
    },
    settings::Settings,
    store::host_lock,
    watchdog::{backstop::Backstop, deadman},
};

/// After the deadline, the kill is repeated with backoff while the supervisor is unresponsive.
const MIN_KILL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_KILL_INTERVAL: Duration = Duration::from_secs(1);

/// What to do after the supervisor exits.
enum NextStep {
    Exit(u8),
    /// Start a new supervisor, with this value for [`LOST_VAR`](crate::front::supervisor_loss::LOST_VAR).
    Restart(String),
}

struct Front {
    helpers: Helpers,
    /// Shared by successive supervisors, so each sees what the previous one recorded.
    shm: SharedDeadline,
    signals: SignalReader,
    timer: OwnedFd,
    budget: Budget,
    /// The addresses that this host has while the supervisor leads.
    addresses: Vec<Address>,
    /// Set in standby mode: the restart delay after losses in quick succession.
    standby_delay: Option<Duration>,
    /// The signal that requested shutdown.
    stop_signal: Option<i32>,
    ctrl_c: CtrlC,
    /// SIGTSTP has arrived, and no SIGCONT since. Only then is `NothingToSuspend` obeyed: a slow supervisor
    /// may send it after the user has already typed `fg`.
    is_suspend_pending: bool,
    /// Delay before the process table is scanned again.
    kill_interval: Duration,
    manager: ServiceManager,
    is_on_terminal: bool,
    terminal: Option<Terminal>,
    /// A command has been given the terminal.
    has_lent_terminal: bool,
    /// The supervisor stays in this process's group, for the command to inherit it.
    shares_group: bool,
    /// A command that exits may be started again, so Ctrl-C must stop this instance, too.
    may_restart: bool,
    output: Output,
}

/// Starts the supervisor and waits for it. Returns the exit code.
pub(crate) fn run(manager: ServiceManager, settings: &Settings, output: Output) -> CliResult<u8> {
    let signals = SignalReader::install_with(&settings.options.child.forward.0)
        .map_err(|error| Failure::out_of_resources("cannot handle signals", error))?;
    queue::enable();
    predecessor::wait_for_exit(settings, &signals);
    let inherited = tree::descendant_names(std::process::id());
    if !inherited.is_empty() {
        let processes = inherited.join(", ");
        tracing::warn!(
            processes,
            "inherited child processes will be killed if the supervisor fails; start tenure without exec"
        );
    }
    set_child_subreaper(Some(getpid()))
        .map_err(|error| Failure::out_of_resources("cannot adopt orphans", error))?;
    let _advertisement = host_lock::advertise(settings);
    // A group outside this PID namespace has no id here. The command can only inherit it, and could
    // not give the terminal back to it.
    let is_on_terminal = match own_group() {
        Some(group) => tcgetpgrp(io::stdin()) == Ok(group),
        None => io::stdin().is_terminal(),
    };
    let shares_group =
        own_group().is_none() && (is_on_terminal || settings.options.child.foreground);
    let timer =
        timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)
            .map_err(|error| Failure::out_of_resources("cannot create a timer", error))?;
    let shm = SharedDeadline::new()
        .map_err(|error| Failure::out_of_resources("cannot share memory", error))?;
    let hello = Message::Hello { is_on_terminal, signal_mask: signals.original_mask() };
    let mut front = Front {
        helpers: Helpers::start(&manager, &hello, None, &shm, shares_group)?,
        shm,
        signals,
        timer,
        budget: settings.budget,
        addresses: settings.options.address.clone(),
        standby_delay: settings.standby_after_loss().then_some(settings.options.restart.backoff.0),
        stop_signal: None,
        ctrl_c: CtrlC::NotPressed,
        is_suspend_pending: false,
        kill_interval: MIN_KILL_INTERVAL,
        manager,
        is_on_terminal,
        terminal: Terminal::open(io::stdin(), own_group()),
        has_lent_terminal: false,
        shares_group,
        may_restart: settings.may_restart(),
        output,
    };
    let code = front.run_loop();
    front.reclaim_terminal();
    let ctrl_c = front.ctrl_c;
    drop(front);
    code.inspect(|code| ctrl_c.pass_to_caller(*code))
}

impl Front {
    fn run_loop(&mut self) -> CliResult<u8> {
        // The supervisor has closed its socket. That stays readable, so `wait` must stop polling it.
        let mut is_closed = false;
        loop {
            self.wait(is_closed)
                .map_err(|error| Failure::io("cannot wait for events", &error, "report this"))?;
            while let Some((number, from_terminal)) = self.next_signal() {
                if from_terminal && is_terminal_access(number) {
                    self.on_background_access(number);
                } else if number != SIGCHLD {
                    // If the supervisor is not reading, the lease deadline still applies.
                    let _ = self.helpers.ipc.send(&Message::Signal { number, from_terminal }, None);
                }
            }
            loop {
                match self.helpers.ipc.try_recv() {
                    RecvResult::Message(Message::GaveUp(code), _) => {
                        if let Some(backstop) = self.helpers.backstop.take() {
                            backstop.kill();
                        }
                        return Ok(code);
                    }
                    RecvResult::Message(message, file) => self.on_message(message, file),
                    RecvResult::Empty => break,
                    RecvResult::Closed => {
                        is_closed = true;
                        break;
                    }
                }
            }
            self.enforce_deadline();
            let outlives_command = self.standby_delay.is_some() || self.may_restart;
            self.manager.forward(outlives_command && self.stop_signal.is_none());
            if self.manager.should_ping() {
                // If the supervisor does not respond, the service manager's watchdog fires.
                let _ = self.helpers.ipc.send(&Message::Ping, None);
            }
            let Some(end) = self.reap_children() else { continue };
            match self.on_supervisor_exit(end) {
                NextStep::Exit(code) => return Ok(code),
                NextStep::Restart(loss) => {
                    // Ctrl-C must reach this process now, and the next command needs the terminal.
                    self.reclaim_terminal();
                    if let Some(signal) = self.back_off() {
                        return Ok(End::Signal(u8::try_from(signal).unwrap_or(0)).code());
                    }
                    let is_on_terminal = self.is_on_terminal;
                    let signal_mask = self.signals.original_mask();
                    let hello = Message::Hello { is_on_terminal, signal_mask };
                    self.helpers = Helpers::start(
                        &self.manager,
                        &hello,
                        Some(&loss),
                        &self.shm,
                        self.shares_group,
                    )?;
                    is_closed = false;
                }
            }
        }
    }

    /// Takes the terminal back after the command has exited, unless the shell already has it.
    fn reclaim_terminal(&self) {
        if let Some(terminal) = &self.terminal
            && (self.is_on_terminal || self.has_lent_terminal)
        {
            terminal.reclaim(None);
        }
    }

    /// Another process of this group, such as a pager, was suspended for using the terminal.
    fn on_background_access(&self, signal: i32) {
        let terminal = self.terminal.as_ref();
        // The supervisor's message that the command has the terminal may still be on its way.
        if let (Some(terminal), Some(group)) = (terminal, self.shm.group()) {
            terminal.reclaim(Some(group));
        }
        if terminal.is_some_and(Terminal::is_owned) {
            let _ = kill_current_process_group(Signal::CONT);
        } else {
            suspend_by(signal, false);
        }
    }

    fn next_signal(&mut self) -> Option<(i32, bool)> {
        let signal = self.signals.next();
        match signal {
            Some((SIGINT, true)) => self.ctrl_c = CtrlC::FrontGroup,
            Some((SIGTSTP, _)) => self.is_suspend_pending = true,
            Some((number, _)) if number == Signal::CONT.as_raw() => self.is_suspend_pending = false,
            _ => {}
        }
        let stop = signal.filter(|(number, _)| STOP_SIGNALS.contains(number));
        self.stop_signal = stop.map(|(number, _)| number).or(self.stop_signal);
        signal
    }

    /// Waits for a signal, a message or the kill deadline.
    fn wait(&self, is_closed: bool) -> io::Result<()> {
        let now = clock::moment();
        let wake_at = self.helpers.armed.as_ref().map(|armed| armed.kill_at);
        let wake_at = wake_at.map(|at| if at > now { at } else { now + self.kill_interval });
        // Use a timerfd: the lease clock runs during suspend, but the timeout of `poll` does not.
        let it_value = wake_at.map_or(Timespec { tv_sec: 0, tv_nsec: 0 }, deadman::timespec);
        let it_interval = Timespec { tv_sec: 0, tv_nsec: 0 };
        let time = Itimerspec { it_interval, it_value };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &time)?;
        let timeout =
            self.manager.time_to_ping().and_then(|timeout| Timespec::try_from(timeout).ok());
        let mut sources = vec![
            PollFd::new(&self.signals, PollFlags::IN),
            PollFd::new(&self.timer, PollFlags::IN),
        ];
        if !is_closed {
            sources.push(PollFd::new(&self.helpers.ipc, PollFlags::IN));
        }
        let proxy = self.manager.proxy();
        sources.extend(proxy.map(|socket: &UnixDatagram| PollFd::new(socket, PollFlags::IN)));
        match poll(&mut sources, timeout.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn on_message(&mut self, message: Message, file: Option<OwnedFd>) {
        self.manager.on_alive();
        let helpers = &mut self.helpers;
        match message {
            Message::Armed { kill_at, token, cgroup } => {
                helpers.lock = file.or(helpers.lock.take());
                let before = helpers.armed.take();
                let (has_killed, is_late) =
                    before.map_or((false, false), |old| (old.has_killed, old.is_late));
                helpers.armed = Some(KillDeadline { kill_at, token, cgroup, has_killed, is_late });
            }
            Message::Disarmed => (helpers.armed, helpers.lock) = (None, None),
            Message::Stopped(signal) => self.suspend(signal),
            Message::NothingToSuspend if self.is_suspend_pending => self.suspend(SIGTSTP),
            Message::Standby => self.manager.notify_standby(),
            Message::Running(is_running) => self.manager.set_command_running(is_running),
            Message::Notify(text) => self.manager.notify(&text),
            Message::Foreground { command_pid: command } => {
                self.has_lent_terminal = true;
                if let Some(old) = helpers.sigint.take() {
                    old.kill();
                }
                helpers.sigint = SigintWatcher::start(command, self.may_restart, self.output).ok();
            }
            Message::Pong
            | Message::GaveUp(_)
            | Message::NothingToSuspend
            | Message::Hello { .. }
            | Message::SharedMemory
            | Message::Backstop
            | Message::Signal { .. }
            | Message::Interrupted
            | Message::ForceStop
            | Message::Ping => {}
        }
    }

    /// Stops this process, so that the shell takes the terminal back and can resume the job later.
    fn suspend(&mut self, signal: i32) {
        self.is_suspend_pending = false;
        // A calling script missed the signal if it went to the command's group.
        let with_group = self.helpers.sigint.is_some() || is_terminal_access(signal);
        if suspend_by(signal, with_group) {
            return;
        }
        // No shell will resume the command, which would keep the lease for ever.
        let next = if is_terminal_access(signal) { Signal::TERM } else { Signal::CONT };
        if next == Signal::TERM {
            tracing::error!("command needs the terminal, which this background job cannot get");
        }
        let message = Message::Signal { number: next.as_raw(), from_terminal: false };
        let _ = self.helpers.ipc.send(&message, None);
    }

    /// Takes the deadline from shared memory, because messages are stale or lost if this process was stopped.
    fn read_shared_deadline(&mut self) {
        match self.shm.read() {
            Ok(None) => self.helpers.armed = None,
            Ok(Some(kill_at)) => {
                if let Some(armed) = &mut self.helpers.armed {
                    armed.kill_at = kill_at;
                }
            }
            // Keep the deadline from the last message.
            Err(error) => tracing::error!(%error, "cannot read shared memory"),
        }
    }

    /// Kills the supervisor's descendants if it has not done so in the first half of the margin.
    fn enforce_deadline(&mut self) {
        if self.helpers.armed.as_ref().is_some_and(|armed| clock::moment() >= armed.kill_at) {
            self.read_shared_deadline();
        }
        let helpers = &self.helpers;
        let helper_pids = (
            helpers.backstop.as_ref().map(Backstop::pid),
            helpers.sigint.as_ref().map(SigintWatcher::pid),
        );
        // PID 0 matches no process, and stands for a helper that is not running.
        let excluded = [helpers.supervisor, helper_pids.0.unwrap_or(0), helper_pids.1.unwrap_or(0)];
        let now = clock::moment();
        let Some(armed) = self.helpers.armed.as_mut().filter(|armed| now >= armed.kill_at) else {
            self.kill_interval = MIN_KILL_INTERVAL;
            return;
        };
        self.kill_interval = (self.kill_interval * 2).min(MAX_KILL_INTERVAL);
        // SIGSTOP ends the work at once, and lets the scan see what was still alive.
        self.shm.signal_group(Signal::STOP);
        if let Some(group) = &armed.cgroup {
            // The process table scan below finds whatever this misses.
            let _ = cgroup::kill(group);
        }
        let signalled = tree::signal_all(std::process::id(), &excluded, Signal::KILL);
        // The kill is repeated at each wakeup, but only the first that may have hit a process is reported.
        if !armed.has_killed && !matches!(signalled, Ok(0)) {
            armed.has_killed = true;
            // If this process was stopped too, it is late and must report that.
            armed.is_late = now >= self.budget.deadline_from_front_kill(armed.kill_at);
            let _ = tree::kill_all(std::process::id(), &excluded);
            let unkillable = tree::unkillable(std::process::id());
            if !unkillable.is_empty() {
                tracing::error!(
                    processes = unkillable.join(", "),
                    "lease is expiring, but the kill is not permitted"
                );
            } else if armed.is_late {
                tracing::error!(
                    "supervisor is unresponsive, killed the command after its lease expired"
                );
            } else {
                tracing::warn!(
                    "supervisor is unresponsive, killed the command before its lease expired"
                );
            }
        }
    }

    /// Reaps children. Returns the supervisor's exit status once it has exited.
    fn reap_children(&mut self) -> Option<End> {
        loop {
            match tree::try_wait() {
                WaitResult::Exited(pid, end) if pid == self.helpers.supervisor => return Some(end),
                // The backstop's PID may now be reused.
                WaitResult::Exited(pid, end)
                    if self.helpers.backstop.as_ref().is_some_and(|child| child.pid() == pid) =>
                {
                    self.helpers.backstop = None;
                    if end == End::Signal(9) && self.stop_signal.is_none() {
                        tracing::warn!(
                            "backstop process was killed; restart tenure to restore that safeguard"
                        );
                    }
                }
                WaitResult::Exited(pid, end)
                    if self.helpers.sigint.as_ref().is_some_and(|child| child.pid() == pid) =>
                {
                    self.ctrl_c.on_watcher_exit(end);
                    if let Some((message, next_watcher)) = self
                        .helpers
                        .sigint
                        .take()
                        .and_then(|sigint| sigint.on_exit(end, self.output))
                    {
                        self.helpers.sigint = next_watcher;
                        self.stop_signal = self.stop_signal.or(Some(SIGINT));
                        let _ = self.helpers.ipc.send(&message, None);
                    }
                }
                WaitResult::Exited(..) | WaitResult::Stopped(..) => {}
                WaitResult::NoChange => return None,
                // The supervisor is gone, and its exit status was lost.
                WaitResult::NoChildren => return Some(End::Code(FAILED)),
            }
        }
    }

    /// Cleans up after the supervisor. If it exited normally, it left no descendants.
    fn on_supervisor_exit(&mut self, end: End) -> NextStep {
        if let Some(backstop) = self.helpers.backstop.take() {
            backstop.kill();
        }
        match self.helpers.sigint.take() {
            Some(sigint) if end == End::Code(Exit::Interrupted.code()) => {
                self.ctrl_c.on_watcher_exit(sigint.finish());
            }
            Some(sigint) => sigint.kill(),
            None => {}
        }
        while let RecvResult::Message(message, file) = self.helpers.ipc.try_recv() {
            self.on_message(message, file);
        }
        self.read_shared_deadline();
        self.manager.set_command_running(false);
        let was_armed = self.helpers.armed.is_some();
        let summary = match end {
            // The supervisor exits only when nothing runs, unless it has a bug.
            End::Code(code) if !was_armed || tree::try_wait() == WaitResult::NoChildren => {
                return NextStep::Exit(code);
            }
            End::Code(code) => format!("supervisor exited with code {code}"),
            End::Signal(signal) => format!("supervisor was killed by signal {signal}"),
        };
        let is_late = self.kill_orphans();
        // The lock protects nothing now, and the backoff may be long.
        self.helpers.lock = None;
        let detail = if is_late {
            "a descendant of the command outlived the lease, and may have overlapped with another leader; \
             it is dead now"
        } else if was_armed {
            "the command and all its descendants were killed; leadership ends with the lease"
        } else {
            "nothing ran"
        };
        if self.standby_delay.is_some() && self.stop_signal.is_none() {
            let armed = self.helpers.armed.take();
            let stalled = armed.as_ref().is_some_and(|armed| clock::moment() >= armed.kill_at);

            let reason = if stalled { REASON_STALLED } else { REASON_KILLED };
            tracing::warn!(reason, detail, "{summary}, restarting it");
            // The token and the reason of the loss. Token 0 means that there is no loss to report.
            return NextStep::Restart(format!(
                "{} {reason}",
                armed.map_or(0, |armed| armed.token.get())
            ));
        }
        let next_steps = advice(is_late, was_armed, self.shm.slot_taken_by().is_some());
        self.output.failure(&Failure::new(Exit::Internal, summary, detail, next_steps));
        NextStep::Exit(match (is_late, was_armed) {
            (true, _) => ALARM,
            (false, true) => LOST_KILLED,
            (false, false) => FAILED,
        })
    }

    /// Kills the supervisor's orphans until the kernel reports no children. Returns whether any
    /// outlived the lease.
    fn kill_orphans(&mut self) -> bool {
        self.shm.signal_group(Signal::STOP);
        let own_pid = std::process::id();
        let group = self.helpers.armed.as_ref().and_then(|armed| armed.cgroup.clone());
        let is_late = self.helpers.armed.as_ref().is_some_and(|armed| {
            let deadline = self.budget.deadline_from_front_kill(armed.kill_at);
            let expired = clock::moment() >= deadline;
            if expired && !armed.has_killed {
                report_unconfirmed_kill(clock::moment().since(deadline));
            }
            let any_alive = || !matches!(tree::signal_all(own_pid, &[], Signal::KILL), Ok(0));
            armed.is_late || (expired && any_alive())
        });
        let mut backoff = Backoff::new(Duration::from_millis(1), MAX_KILL_INTERVAL);
        loop {
            if let Some(group) = &group {
                let _ = cgroup::kill(group);
            }
            // A failed scan is retried in the next round.
            let _ = tree::kill_all(own_pid, &[]);
            let mut change = tree::try_wait();
            while matches!(change, WaitResult::Exited(..) | WaitResult::Stopped(..)) {
                change = tree::try_wait();
            }
            if change == WaitResult::NoChildren {
                break;
            }
            while self.next_signal().is_some() {}
            // SIGCHLD ends the wait early. The backoff avoids a busy loop on an unkillable process.
            let poll_timeout = Timespec::try_from(backoff.next_delay()).ok();
            let _ = poll(&mut [PollFd::new(&self.signals, PollFlags::IN)], poll_timeout.as_ref());
        }
        if let Some(group) = &group {
            let _ = std::fs::remove_dir(group);
        }
        // The addresses would expire on their own, but their lifetime ignores suspended time. A
        // standby has added none: they may belong to another instance on this host.
        if self.helpers.armed.is_some() {
            address::remove(&self.addresses);
        }
        is_late
    }

    /// Waits for `standby_delay` if the supervisor lived for less than ten times that delay; otherwise it is
    /// restarted at once. Returns the stop signal, if one arrives meanwhile.
    fn back_off(&mut self) -> Option<i32> {
        let delay = self.standby_delay.unwrap_or_default();
        let restart_at = self.helpers.started_at + delay * 10;
        let restart_at =
            if clock::moment() < restart_at { clock::moment() + delay } else { clock::moment() };
        loop {
            while self.next_signal().is_some() {}
            let remaining = restart_at.since(clock::moment());
            if self.stop_signal.is_some() || remaining.is_zero() {
                return self.stop_signal;
            }
            let remaining = Timespec::try_from(remaining).ok();
            let _ = poll(&mut [PollFd::new(&self.signals, PollFlags::IN)], remaining.as_ref());
        }
    }
}

/// The PID of the front process, if it is still this process's parent.
pub(crate) fn parent() -> Option<Pid> {
    let value: i32 = std::env::var(SUPERVISOR_VAR).ok()?.parse().ok()?;
    rustix::process::getppid().filter(|parent| parent.as_raw_nonzero().get() == value)
}

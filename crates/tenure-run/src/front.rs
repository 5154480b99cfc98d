//! The process that the user started: it relays signals, gives the exit code, and watches the
//! supervisor. It has one thread, no async runtime, and hardly anything that could stall.
//!
//! **Why two processes.** The one that holds the lease must be the last to die: a store that sees
//! the holder's death (a pidfd, a file lock) lets the next one lead at once. So the lease, and
//! the command with it, belong to the *supervisor*, and the process that people kill is this one.
//! - This one is killed: the supervisor kills the command and all its descendants, sees that they
//!   are dead, and only then gives leadership up.
//! - The supervisor is killed: the command dies with it (`PR_SET_PDEATHSIG`), what else descends
//!   from it falls to this process, which kills it.
//! - The supervisor is stopped or stalled: this process has the deadline of the lease, and kills
//!   the command and all its descendants half a margin before it.
//! - Both at once, or both stopped: the kernel kills the command, the [`backstop`](super::backstop)
//!   its process group; a process that has left that lives on.
//!
//! A supervisor that was killed, by a timer of its own after a freeze that outlasted the lease,
//! say, is started again when this instance is to stand by after a loss.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    os::unix::net::UnixDatagram,
    process::{Command, Stdio},
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, Signal, getpgrp, getpid, kill_process, set_child_subreaper},
    termios::{tcgetpgrp, tcsetpgrp},
    time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create,
        timerfd_settime,
    },
};
use tenure_command::{
    error::{Exit, Failure, Outcome},
    output::Output,
};
use tenure_core::{Moment, Token};
use tenure_quorum::clock;

use crate::{
    address::{self, Address},
    backstop::Backstop,
    budget::Budget,
    cgroup, deadman,
    ear::Ear,
    link::{Link, Message, Receipt},
    machine::{ALARM, End, FAILED, LOST_KILLED, STOP_SIGNALS},
    notify::Manager,
    predecessor,
    settings::Settings,
    signals::{CHILD, INTERRUPT, Signals, TERMINAL_STOP},
    slate::Slate,
    tree::{self, Change},
};

/// Set in the environment of the supervisor.
pub(crate) const SUPERVISOR: &str = "TENURE_RUN_WARDEN";
/// Set in the environment of a supervisor that takes the place of another: the tenure that was
/// lost, and why.
const LOST: &str = "TENURE_RUN_LOST";
/// After the deadline the process table is read this soon again, and more and more slowly, for as
/// long as the supervisor is silent.
const AGAIN: Duration = Duration::from_millis(20);
/// What cannot be killed now is tried again after this long at most.
const LONGEST: Duration = Duration::from_secs(1);

/// What must be dead, and when.
#[derive(Debug)]
struct Guard {
    until: Moment,
    token: Token,
    cgroup: Option<std::path::PathBuf>,
    /// The front had to kill, because the supervisor did not.
    acted: bool,
    /// Something was alive when the lease was over.
    late: bool,
}

/// The supervisor and what belongs to it.
struct Crew {
    supervisor: u32,
    began: Moment,
    backstop: Option<Backstop>,
    /// In the command's group, where that has the terminal.
    ear: Option<Ear>,
    link: Link,
    guard: Option<Guard>,
    /// A copy of the kernel's lock that keeps others from leading: it is free when this process
    /// has seen that nothing is left, and not when the supervisor dies.
    lock: Option<OwnedFd>,
}

/// What comes after the end of a supervisor.
enum Sequel {
    Exit(u8),
    /// Another one, which says how the last tenure was lost.
    Again(String),
}

struct Front {
    crew: Crew,
    /// One for all supervisors: each finds there what the one before it has done.
    slate: Slate,
    signals: Signals,
    timer: OwnedFd,
    budget: Budget,
    /// What this host has while the supervisor leads.
    addresses: Vec<Address>,
    /// Contend again after a loss, with a pause when that comes soon after the last one.
    stands_by: Option<Duration>,
    /// The signal that asked for an end.
    asked: Option<i32>,
    /// Until the process table is read again.
    again: Duration,
    manager: Manager,
    terminal: bool,
    /// A command that exits may be started again, so Ctrl-C must stop this instance, too.
    may_restart: bool,
    output: Output,
}

/// Starts the supervisor, and stays until it has ended; gives the exit code.
pub(crate) fn run(manager: Manager, settings: &Settings, output: Output) -> Outcome<u8> {
    let signals =
        Signals::take().map_err(|error| Failure::lacking("cannot take signals", error))?;
    predecessor::outlast(settings, &signals, output);
    set_child_subreaper(Some(getpid()))
        .map_err(|error| Failure::lacking("cannot adopt orphans", error))?;
    let terminal = tcgetpgrp(io::stdin()).is_ok_and(|group| group == getpgrp());
    let timer =
        timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)
            .map_err(|error| Failure::lacking("cannot make a timer", error))?;
    let slate = Slate::new().map_err(|error| Failure::lacking("cannot share memory", error))?;
    let hello = Message::Hello { terminal, blocked: signals.blocked_before() };
    let mut front = Front {
        crew: Crew::start(&manager, &hello, None, &slate)?,
        slate,
        signals,
        timer,
        budget: settings.budget,
        addresses: settings.options.address.clone(),
        stands_by: settings.stands_by().then_some(settings.options.after.backoff.0),
        asked: None,
        again: AGAIN,
        manager,
        terminal,
        may_restart: settings.may_restart(),
        output,
    };
    let code = front.watch();
    front.take_terminal_back();
    code
}

impl Crew {
    fn start(
        manager: &Manager,
        hello: &Message,
        lost: Option<&str>,
        slate: &Slate,
    ) -> Outcome<Self> {
        let (link, theirs) =
            Link::pair().map_err(|error| Failure::lacking("cannot make a socket", error))?;
        let stdin = io::stdin();
        link.say(hello, Some(stdin.as_fd()))
            .map_err(|error| Failure::lacking("cannot pass standard input on", error))?;
        slate
            .write(None)
            .and_then(|()| link.say(&Message::Slate, Some(slate.file().as_fd())))
            .map_err(|error| Failure::lacking("cannot share memory", error))?;
        let (backstop, pipe) = Backstop::start()
            .map_err(|error| Failure::lacking("cannot start the backstop", error))?;
        link.say(&Message::Backstop, Some(pipe.as_fd()))
            .map_err(|error| Failure::lacking("cannot reach the backstop", error))?;
        // The pipe must end with the supervisor, so nobody else may keep it open.
        drop(pipe);
        let supervisor = start(theirs, manager, lost)
            .map_err(|error| Failure::lacking("cannot start the supervisor", error))?;
        let (guard, lock, backstop, began) = (None, None, Some(backstop), clock::moment());
        Ok(Self { supervisor, began, backstop, ear: None, link, guard, lock })
    }
}

/// Starts the supervisor: this program again, with the same arguments.
fn start(link: OwnedFd, manager: &Manager, lost: Option<&str>) -> io::Result<u32> {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_else(|| "tenure".into());
    let mut command = Command::new("/proc/self/exe");
    std::os::unix::process::CommandExt::arg0(&mut command, name);
    // What is meant for this process must reach the supervisor neither by key press nor by a signal
    // to the group.
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    command
        .args(arguments)
        .stdin(Stdio::from(link))
        .env(SUPERVISOR, std::process::id().to_string());
    if let Some(lost) = lost {
        command.env(LOST, lost);
    }
    manager.prepare(&mut command);
    Ok(command.spawn()?.id())
}

impl Front {
    fn watch(&mut self) -> Outcome<u8> {
        let mut deaf = false;
        loop {
            self.wait(deaf).map_err(|error| {
                Failure::io("cannot wait for what happens", &error, "report this")
            })?;
            while let Some((number, terminal)) = self.next_signal() {
                if number != CHILD {
                    // A supervisor that does not listen is judged by the lease.
                    let _ = self.crew.link.say(&Message::Signal { number, terminal }, None);
                }
            }
            loop {
                match self.crew.link.hear() {
                    Receipt::Message(message, file) => self.on_message(message, file),
                    Receipt::Nothing => break,
                    Receipt::Closed => {
                        deaf = true;
                        break;
                    }
                }
            }
            self.act_in_time();
            let goes_on = self.stands_by.is_some() || self.may_restart;
            self.manager.pass_on(goes_on && self.asked.is_none());
            if self.manager.asks() {
                // A supervisor that does not answer is given up by the service manager.
                let _ = self.crew.link.say(&Message::Ask, None);
            }
            let Some(end) = self.look_at_children() else { continue };
            match self.after(end) {
                Sequel::Exit(code) => return Ok(code),
                Sequel::Again(lost) => {
                    // Ctrl-C means this process now, and the next command is to have it.
                    self.take_terminal_back();
                    if let Some(signal) = self.rest() {
                        return Ok(End::Signal(u8::try_from(signal).unwrap_or(0)).code());
                    }
                    let (terminal, blocked) = (self.terminal, self.signals.blocked_before());
                    let hello = Message::Hello { terminal, blocked };
                    self.crew = Crew::start(&self.manager, &hello, Some(&lost), &self.slate)?;
                    deaf = false;
                }
            }
        }
    }

    /// The command is gone; the terminal belongs to the process that started this one, unless the
    /// shell has taken it.
    fn take_terminal_back(&self) {
        if self.terminal && tcgetpgrp(io::stdin()).is_ok_and(tree::is_gone) {
            let _ = tcsetpgrp(io::stdin(), getpgrp());
        }
    }

    fn next_signal(&mut self) -> Option<(i32, bool)> {
        let signal = self.signals.next();
        let ends = signal.filter(|(number, _)| STOP_SIGNALS.contains(number));
        self.asked = ends.map(|(number, _)| number).or(self.asked);
        signal
    }

    /// Waits for a signal, a message, or the time to act.
    fn wait(&self, deaf: bool) -> io::Result<()> {
        let now = clock::moment();
        let due = self.crew.guard.as_ref().map(|guard| guard.until);
        let due = due.map(|at| if at > now { at } else { now + self.again });
        // The clock of the lease goes on while the machine is suspended; that of `poll` does not.
        let it_value = due.map_or(Timespec { tv_sec: 0, tv_nsec: 0 }, deadman::timespec);
        let it_interval = Timespec { tv_sec: 0, tv_nsec: 0 };
        let time = Itimerspec { it_interval, it_value };
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &time)?;
        let wait = self.manager.due().and_then(|wait| Timespec::try_from(wait).ok());
        let mut sources = vec![
            PollFd::new(&self.signals, PollFlags::IN),
            PollFd::new(&self.timer, PollFlags::IN),
        ];
        if !deaf {
            sources.push(PollFd::new(&self.crew.link, PollFlags::IN));
        }
        let proxy = self.manager.proxy();
        sources.extend(proxy.map(|socket: &UnixDatagram| PollFd::new(socket, PollFlags::IN)));
        match poll(&mut sources, wait.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn on_message(&mut self, message: Message, file: Option<OwnedFd>) {
        self.manager.heard();
        let crew = &mut self.crew;
        match message {
            Message::Armed { until, token, cgroup } => {
                crew.lock = file.or(crew.lock.take());
                let before = crew.guard.take();
                let (acted, late) = before.map_or((false, false), |old| (old.acted, old.late));
                crew.guard = Some(Guard { until, token, cgroup, acted, late });
            }
            Message::Disarmed => (crew.guard, crew.lock) = (None, None),
            // The shell that waits for this process gets its terminal back, and wakes it later.
            Message::Stopped => _ = kill_process(getpid(), Signal::STOP),
            Message::Standby => self.manager.stands_by(),
            Message::Running(is_running) => self.manager.set_command_running(is_running),
            Message::Notify(text) => self.manager.tell(&text),
            Message::Runs { command } => {
                if let Some(former) = crew.ear.take() {
                    former.dismiss();
                }
                crew.ear = Ear::start(command, self.may_restart, self.output).ok();
            }
            Message::Alive
            | Message::Hello { .. }
            | Message::Slate
            | Message::Backstop
            | Message::Signal { .. }
            | Message::Interrupted
            | Message::Hurry
            | Message::Ask => {}
        }
    }

    /// Messages may be old, or lost, when this process did not run for a while.
    fn look_at_slate(&mut self) {
        match self.slate.read() {
            Ok(None) => self.crew.guard = None,
            Ok(Some(until)) => {
                if let Some(guard) = &mut self.crew.guard {
                    guard.until = until;
                }
            }
            // The front goes on with what it was told before.
            Err(error) => tracing::error!(%error, "cannot read shared memory"),
        }
    }

    /// The supervisor had half of the margin to kill what it started.
    fn act_in_time(&mut self) {
        if self.crew.guard.as_ref().is_some_and(|guard| clock::moment() >= guard.until) {
            self.look_at_slate();
        }
        let crew = &self.crew;
        let ours = (crew.backstop.as_ref().map(Backstop::pid), crew.ear.as_ref().map(Ear::pid));
        let spared = [crew.supervisor, ours.0.unwrap_or(0), ours.1.unwrap_or(0)];
        let now = clock::moment();
        let Some(guard) = self.crew.guard.as_mut().filter(|guard| now >= guard.until) else {
            self.again = AGAIN;
            return;
        };
        self.again = (self.again * 2).min(LONGEST);
        if let Some(group) = &guard.cgroup {
            // The look at the process table below finds what this could not kill.
            let _ = cgroup::kill(group);
        }
        let found = tree::signal_all(std::process::id(), &spared, Signal::KILL);
        if !guard.acted && !matches!(found, Ok(0)) {
            guard.acted = true;
            // A front that was stopped itself comes too late, and must not say otherwise.
            guard.late = now >= self.budget.deadline_of_guard(guard.until);
            let _ = tree::kill_all(std::process::id(), &spared);
            let protected = tree::protected(std::process::id());
            if !protected.is_empty() {
                let protected = protected.join(", ");
                return self.output.talk(&format!(
                    "tenure: the lease is ending, and tenure is not permitted to kill {protected}"
                ));
            }
            self.output.talk(if guard.late {
                "tenure: the supervisor did not act in time (is it stopped?), nor did this process: \
                 killed what was left of the command only after its lease was over"
            } else {
                "tenure: the supervisor did not act in time (is it stopped?): killed the command \
                 before its lease was over"
            });
        }
    }

    /// How the supervisor ended, once it has.
    fn look_at_children(&mut self) -> Option<End> {
        loop {
            match tree::next_change() {
                Change::Ended(pid, end) if pid == self.crew.supervisor => return Some(end),
                // The backstop's number may be another process's from now on.
                Change::Ended(pid, _)
                    if self.crew.backstop.as_ref().is_some_and(|it| it.pid() == pid) =>
                {
                    self.crew.backstop = None;
                }
                Change::Ended(pid, end)
                    if self.crew.ear.as_ref().is_some_and(|it| it.pid() == pid) =>
                {
                    if let Some((message, next)) =
                        self.crew.ear.take().and_then(|ear| ear.exited(end, self.output))
                    {
                        self.crew.ear = next;
                        self.asked = self.asked.or(Some(INTERRUPT));
                        let _ = self.crew.link.say(&message, None);
                    }
                }
                Change::Ended(..) | Change::Stopped(..) => {}
                Change::Nothing => return None,
                // Somebody else took the news; there is no supervisor any more.
                Change::Empty => return Some(End::Code(FAILED)),
            }
        }
    }

    /// The supervisor has ended: so has everything, if it did so by itself.
    fn after(&mut self, end: End) -> Sequel {
        if let Some(backstop) = self.crew.backstop.take() {
            backstop.dismiss();
        }
        if let Some(ear) = self.crew.ear.take() {
            ear.dismiss();
        }
        while let Receipt::Message(message, file) = self.crew.link.hear() {
            self.on_message(message, file);
        }
        self.look_at_slate();
        self.manager.set_command_running(false);
        let was_armed = self.crew.guard.is_some();
        let how = match end {
            // The supervisor ends by itself when nothing runs; only a fault of ours cuts it short.
            End::Code(code) if !was_armed || tree::next_change() == Change::Empty => {
                return Sequel::Exit(code);
            }
            End::Code(code) => format!("the supervisor ended with code {code}"),
            End::Signal(signal) => format!("the supervisor was killed by signal {signal}"),
        };
        let late = self.kill_the_rest();
        // Nothing is left that the lock stood for, and this process may rest for long.
        self.crew.lock = None;
        let why = if late {
            "something that the command had started was still alive when the lease was over, and may \
             have worked beside another leader; it is dead now"
        } else if was_armed {
            "the command and all its descendants were killed; leadership ends with the lease"
        } else {
            "nothing ran"
        };
        if self.stands_by.is_some() && self.asked.is_none() {
            let guard = self.crew.guard.take();
            let stalled = guard.as_ref().is_some_and(|guard| clock::moment() >= guard.until);
            self.output.talk(&format!("tenure: {how}: {why}. Contends again"));
            let reason = if stalled { STALLED } else { KILLED };
            return Sequel::Again(format!("{} {reason}", guard.map_or(0, |it| it.token.get())));
        }
        let next = advice(late, was_armed, self.slate.slot_taken_by().is_some());
        self.output.failure(&Failure::new(Exit::Tool, how, why, next));
        Sequel::Exit(match (late, was_armed) {
            (true, _) => ALARM,
            (false, true) => LOST_KILLED,
            (false, false) => FAILED,
        })
    }

    /// Kills what a supervisor has left behind, until the kernel says that nothing is; gives
    /// whether that was too late.
    fn kill_the_rest(&mut self) -> bool {
        let own = std::process::id();
        let group = self.crew.guard.as_ref().and_then(|guard| guard.cgroup.clone());
        let late = self.crew.guard.as_ref().is_some_and(|guard| {
            let over = clock::moment() >= self.budget.deadline_of_guard(guard.until);
            let lives = || !matches!(tree::signal_all(own, &[], Signal::KILL), Ok(0));
            guard.late || (over && lives())
        });
        let mut pause = Duration::from_millis(1);
        loop {
            if let Some(group) = &group {
                let _ = cgroup::kill(group);
            }
            // What cannot be read now can be read in the next round.
            let _ = tree::kill_all(own, &[]);
            let mut change = tree::next_change();
            while matches!(change, Change::Ended(..) | Change::Stopped(..)) {
                change = tree::next_change();
            }
            if change == Change::Empty {
                break;
            }
            while self.next_signal().is_some() {}
            // The end of a child ends this wait; what cannot be killed at all costs little.
            let wait = Timespec::try_from(pause).ok();
            let _ = poll(&mut [PollFd::new(&self.signals, PollFlags::IN)], wait.as_ref());
            pause = (pause * 2).min(LONGEST);
        }
        if let Some(group) = &group {
            let _ = std::fs::remove_dir(group);
        }
        // The addresses would expire by themselves, but a machine that was suspended counts their
        // time too slowly.
        address::remove(&self.addresses);
        late
    }

    /// A supervisor that ends as soon as it has begun is not started again and again without a
    /// pause. Gives the signal that asked for an end meanwhile.
    fn rest(&mut self) -> Option<i32> {
        let pause = self.stands_by.unwrap_or_default();
        let until = self.crew.began + pause * 10;
        let until = if clock::moment() < until { clock::moment() + pause } else { clock::moment() };
        loop {
            while self.next_signal().is_some() {}
            let left = until.since(clock::moment());
            if self.asked.is_some() || left.is_zero() {
                return self.asked;
            }
            let left = Timespec::try_from(left).ok();
            let _ = poll(&mut [PollFd::new(&self.signals, PollFlags::IN)], left.as_ref());
        }
    }
}

/// What people are to do when the supervisor was killed, perhaps too late, and no other one follows.
fn advice(late: bool, had_begun: bool, took_slot: bool) -> String {
    let look = match late {
        true => "check what it wrote; a fence (docs/fencing.md) rejects late writes. Then ",
        false => "",
    };
    let how = match (took_slot, had_begun) {
        (false, _) => "",
        (true, true) => " with --again: its slot is taken, and its work is not done",
        // The supervisor may have given the slot back, and somebody else has it by now.
        (true, false) => "; if its slot is taken by then and the work is not done, add --again",
    };
    format!("{look}start it again{how}")
}

/// The machine, or the supervisor alone, stood still for longer than the lease.
const STALLED: &str = "stalled";
/// Somebody has killed the supervisor.
const KILLED: &str = "supervisor_killed";

/// The tenure that the supervisor before this one has lost, and why.
pub(crate) fn lost_before() -> Option<(Token, &'static str)> {
    let told = std::env::var(LOST).ok()?;
    let (token, reason) = told.split_once(' ')?;
    let token = token.parse().ok().filter(|token| *token > 0)?;
    Some((Token::new(token), if reason == STALLED { STALLED } else { KILLED }))
}

/// What the key press for "stop" causes; others are no business of the terminal.
pub(crate) fn is_terminal_stop(signal: i32) -> bool {
    signal == TERMINAL_STOP || signal == Signal::TTIN.as_raw() || signal == Signal::TTOU.as_raw()
}

/// The process that started this one, if it still is.
pub(crate) fn parent() -> Option<Pid> {
    let told: i32 = std::env::var(SUPERVISOR).ok()?.parse().ok()?;
    rustix::process::getppid().filter(|parent| parent.as_raw_nonzero().get() == told)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of one that had only waited it was said that its work is not done: `--again` would have done it
    /// twice.
    #[test]
    fn only_work_that_had_begun_is_to_be_done_once_more() {
        let again = " with --again: its slot is taken";
        for late in [false, true] {
            assert!(advice(late, true, true).contains(again));
            assert!(!advice(late, true, false).contains("--again"));
        }
        let waited = advice(false, false, true);
        assert!(waited.starts_with("start it again; if its slot is taken"), "{waited}");
    }
}

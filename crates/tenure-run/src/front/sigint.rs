//! Detects Ctrl-C while the command is in the terminal's foreground process group.
//!
//! The terminal sends SIGINT only to the foreground group, so `tenure run` does not receive it.
//! The front process therefore starts a helper in the command's group. The helper reports Ctrl-C
//! by exiting with one of the codes below. It has two modes:
//! - If tenure would restart the command (`reports_each`), every Ctrl-C is reported as a request to
//!   stop `tenure run`.
//! - Otherwise Ctrl-C is left to the command: a shell, for example, keeps running. If the command
//!   ignores SIGINT, pressing Ctrl-C twice makes tenure kill it.
//!
//! A script that called `tenure run` misses the signal, too: see [`CtrlC::pass_to_caller`].

use std::{
    ffi::OsString,
    io, iter,
    os::unix::process::CommandExt,
    process::{Child, Command, ExitCode, Stdio},
    time::{Duration, Instant},
};

use nix::unistd::{getpid, getsid};
use rustix::{
    event::{PollFd, PollFlags, poll},
    process::{PidfdFlags, Signal, kill_current_process_group, kill_process, pidfd_open},
};
use tenure_command::{
    error::Exit,
    output::{Color, Output},
    process::{self, to_pid},
};

use crate::{
    ipc::Message,
    machine::End,
    process::signals::{self, SignalReader},
};

/// First argument of the helper process.
pub(crate) const SUBCOMMAND: &str = "__ear";
/// Helper exit code: nothing to report, because the command exited or the helper failed.
const NOT_PRESSED: u8 = 0;
/// Helper exit code: Ctrl-C was pressed twice, and the command ignores SIGINT.
const PRESSED_TWICE: u8 = 1;
/// Helper exit code: Ctrl-C was pressed in `reports_each` mode. Code 2 is a usage error.
const PRESSED: u8 = 3;
/// Helper exit code: the command exited after a Ctrl-C that was left to it.
const PRESSED_EARLIER: u8 = 4;
/// Maximum time between two key presses that count as one double press.
const DOUBLE_PRESS_WINDOW: Duration = Duration::from_secs(5);

/// The process group to which the terminal last sent SIGINT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CtrlC {
    NotPressed,
    /// That of the front process, and of a script that called it.
    FrontGroup,
    CommandGroup,
}

impl CtrlC {
    pub(crate) fn on_watcher_exit(&mut self, status: End) {
        if matches!(status, End::Code(PRESSED | PRESSED_TWICE | PRESSED_EARLIER)) {
            *self = Self::CommandGroup;
        }
    }

    /// If Ctrl-C ended the run, terminates by SIGINT: a shell stops its script or loop only if it got
    /// the signal and its child died of it. A session leader has no caller on its terminal.
    ///
    /// If the command handles Ctrl-C and exits normally, the calling script or `make` therefore goes on.
    /// With `--foreground`, the caller gets the signal from the terminal, and stops too.
    pub(crate) fn pass_to_caller(self, code: u8) {
        // The session's id is 0 if its leader is outside this PID namespace.
        let is_session_leader = getsid(None) == Ok(getpid());
        if self == Self::NotPressed || code != Exit::Interrupted.code() || is_session_leader {
            return;
        }
        if self == Self::CommandGroup {
            let _ = kill_current_process_group(Signal::INT);
        }
        signals::terminate_by(nix::sys::signal::SIGINT);
    }
}

/// The front process's handle to the helper.
#[derive(Debug)]
pub(crate) struct SigintWatcher {
    process: Child,
    command_pid: u32,
}

impl SigintWatcher {
    /// Spawns the helper in the command's process group. `command_pid` is the command's pid, which is
    /// also the group id.
    pub(crate) fn start(command_pid: u32, reports_each: bool, output: Output) -> io::Result<Self> {
        let group = i32::try_from(command_pid).map_err(io::Error::other)?;
        let mut helper = Command::new("/proc/self/exe");
        helper
            .arg0("tenure")
            .arg(SUBCOMMAND)
            .arg(command_pid.to_string())
            .arg(std::process::id().to_string());
        helper.arg(if output.quiet || output.json { "quiet" } else { "-" });
        helper.arg(if reports_each { "each" } else { "-" });
        helper.current_dir("/").process_group(group).stdin(Stdio::null()).stdout(Stdio::null());
        Ok(Self { process: helper.spawn()?, command_pid })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Waits for the helper, which exits once the command is dead, and returns its exit status.
    pub(crate) fn finish(mut self) -> End {
        // It may have been stopped with the command's group.
        let _ = to_pid(self.pid()).map(|pid| kill_process(pid, Signal::CONT));
        let code = self.process.wait().ok().and_then(|status| status.code()?.try_into().ok());
        End::Code(code.unwrap_or(NOT_PRESSED))
    }

    /// Handles the helper's exit. If it reported Ctrl-C, returns the message to send to the
    /// supervisor. After a single press, also starts a new helper to detect the next one.
    pub(crate) fn on_exit(self, status: End, output: Output) -> Option<(Message, Option<Self>)> {
        match status {
            End::Code(PRESSED_TWICE) => Some((Message::ForceStop, None)),
            End::Code(PRESSED) => {
                let next_watcher =
                    Self::start(self.command_pid, true, Output { quiet: true, ..output });
                Some((Message::Interrupted, next_watcher.ok()))
            }
            _ => None,
        }
    }

    pub(crate) fn kill(mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The entry point of the helper process.
pub(crate) fn main(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let mut next_number = || arguments.next()?.to_str()?.parse().ok();
    let (Some(command_pid), Some(front_pid)) = (next_number(), next_number()) else {
        return Exit::Usage.into();
    };
    let quiet = arguments.next().is_some_and(|argument| argument == "quiet");
    let reports_each = arguments.next().is_some_and(|argument| argument == "each");
    let output = Output { json: false, quiet, color: Color::Never };
    // Ignore errors: the user can still press Ctrl-\ or send a signal to `tenure run`.
    listen(command_pid, front_pid, reports_each, output).unwrap_or(NOT_PRESSED).into()
}

/// Blocks until there is a Ctrl-C to report or the command exits. Returns the helper's exit code.
fn listen(command_pid: u32, front_pid: u32, reports_each: bool, output: Output) -> io::Result<u8> {
    let signals = SignalReader::install()?;
    process::die_with_parent(front_pid, Signal::KILL)?;
    let pid = to_pid(command_pid).ok_or(io::ErrorKind::NotFound)?;
    let command_pidfd = match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(pidfd) => pidfd,
        // Ctrl-C may have killed the command while this process was starting. The signal is pending
        // then, because this process inherited a mask that blocks it.
        Err(error) => {
            let is_pressed =
                iter::from_fn(|| signals.next()).any(|next| next == (signals::SIGINT, true));
            let code = if reports_each { PRESSED } else { PRESSED_EARLIER };
            return if is_pressed { Ok(code) } else { Err(error.into()) };
        }
    };
    let mut last_press_at: Option<Instant> = None;
    let mut final_code = NOT_PRESSED;
    loop {
        let mut sources =
            [PollFd::new(&signals, PollFlags::IN), PollFd::new(&command_pidfd, PollFlags::IN)];
        // Ignore errors such as EINTR: both sources are checked below.
        let _ = poll(&mut sources, None);
        // Check signals before the pidfd, so that a Ctrl-C that killed the command is reported.
        while let Some((signal, from_terminal)) = signals.next() {
            if signal != signals::SIGINT || !from_terminal {
                continue;
            }
            if signals::is_ignored_by(command_pid, nix::sys::signal::SIGINT) {
                if last_press_at.is_some_and(|last| last.elapsed() < DOUBLE_PRESS_WINDOW) {
                    return Ok(PRESSED_TWICE);
                }
                last_press_at = Some(Instant::now());
                output
                    .info("tenure: the command ignores Ctrl-C; press it again to kill the command");
            }
            if reports_each {
                return Ok(PRESSED);
            }
            final_code = PRESSED_EARLIER;
        }
        if sources[1].revents().contains(PollFlags::IN) {
            return Ok(final_code);
        }
    }
}

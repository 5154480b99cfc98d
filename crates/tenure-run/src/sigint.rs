//! Listens for Ctrl-C while the command has the terminal.
//!
//! The terminal driver signals only the foreground process group, which is the command's. So a
//! helper process joins that group, and reports through its exit code:
//! - If the command would be restarted, each Ctrl-C is a request to stop the instance.
//! - Otherwise the command handles Ctrl-C: a shell, for example, carries on. Only if the command
//!   ignores SIGINT does a second Ctrl-C kill it.

use std::{
    ffi::OsString,
    io,
    os::unix::process::CommandExt,
    process::{Child, Command, ExitCode, Stdio},
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, poll},
    process::{PidfdFlags, Signal, pidfd_open},
};
use tenure_command::{
    error::Exit,
    output::{Color, Output},
    process::{self, to_pid},
};

use crate::{
    ipc::Message,
    machine::End,
    signals::{self, SignalReader},
};

/// First argument of the helper process.
pub(crate) const SUBCOMMAND: &str = "__ear";
/// Exit codes of the helper.
const NOT_PRESSED: u8 = 0;
const PRESSED_TWICE: u8 = 1;
const PRESSED: u8 = 3;
/// Maximum time between two key presses that count as one double press.
const DOUBLE_PRESS_WINDOW: Duration = Duration::from_secs(5);

/// The front process's handle to the helper.
#[derive(Debug)]
pub(crate) struct SigintWatcher {
    process: Child,
    command: u32,
}

impl SigintWatcher {
    /// Listens in the process group of this command, for as long as the command lives.
    pub(crate) fn start(command: u32, reports_each: bool, output: Output) -> io::Result<Self> {
        let group = i32::try_from(command).map_err(io::Error::other)?;
        let mut helper = Command::new("/proc/self/exe");
        helper
            .arg0("tenure")
            .arg(SUBCOMMAND)
            .arg(command.to_string())
            .arg(std::process::id().to_string());
        helper.arg(if output.quiet || output.json { "quiet" } else { "-" });
        helper.arg(if reports_each { "each" } else { "-" });
        helper.current_dir("/").process_group(group).stdin(Stdio::null()).stdout(Stdio::null());
        Ok(Self { process: helper.spawn()?, command })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// The helper has exited. Returns the message for the supervisor, if there is one, and a new
    /// helper for the next key press.
    pub(crate) fn on_exit(self, status: End, output: Output) -> Option<(Message, Option<Self>)> {
        match status {
            End::Code(PRESSED_TWICE) => Some((Message::ForceStop, None)),
            End::Code(PRESSED) => {
                let next = Self::start(self.command, true, Output { quiet: true, ..output });
                Some((Message::Interrupted, next.ok()))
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
    let mut number = || arguments.next()?.to_str()?.parse().ok();
    let (Some(command), Some(front)) = (number(), number()) else { return Exit::Usage.into() };
    let quiet = arguments.next().is_some_and(|argument| argument == "quiet");
    let reports_each = arguments.next().is_some_and(|argument| argument == "each");
    let output = Output { json: false, quiet, color: Color::Never };
    // If listening fails, Ctrl-\ and signals to the wrapper still work.
    listen(command, front, reports_each, output).unwrap_or(NOT_PRESSED).into()
}

fn listen(command: u32, front: u32, reports_each: bool, output: Output) -> io::Result<u8> {
    let signals = SignalReader::install()?;
    process::die_with_parent(front, Signal::KILL)?;
    let pid = to_pid(command).ok_or(io::ErrorKind::NotFound)?;
    let exit = pidfd_open(pid, PidfdFlags::empty())?;
    let mut last_press: Option<Instant> = None;
    loop {
        let mut sources = [PollFd::new(&signals, PollFlags::IN), PollFd::new(&exit, PollFlags::IN)];
        // After EINTR, everything is checked anyway.
        let _ = poll(&mut sources, None);
        // Signals first: the key press may be what made the command exit.
        while let Some((signal, by_key)) = signals.next() {
            if signal != signals::SIGINT || !by_key {
                continue;
            }
            if signals::ignores_interrupt(command) {
                if last_press.is_some_and(|last| last.elapsed() < DOUBLE_PRESS_WINDOW) {
                    return Ok(PRESSED_TWICE);
                }
                last_press = Some(Instant::now());
                output.info("tenure: the command ignores ctrl-C; once more kills it");
            }
            if reports_each {
                return Ok(PRESSED);
            }
        }
        if sources[1].revents().contains(PollFlags::IN) {
            return Ok(NOT_PRESSED);
        }
    }
}

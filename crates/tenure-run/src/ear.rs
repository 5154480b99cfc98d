//! Hears ctrl-C beside a command that ignores it.
//!
//! The terminal is the command's, and its driver tells nobody else of a key press. A user who
//! presses ctrl-C twice wants an end, and a command that ignores SIGINT gives none. So on a
//! terminal one process of ours is in the command's group. What a command that hears SIGINT makes
//! of it is its own business: for a shell, say, it is no wish to end.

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
    process::{self, pid_of},
};

use crate::signals::{self, Signals};

/// First argument of such a process.
pub(crate) const WORD: &str = "__ear";
/// The ear's exit code when the user wants an end.
const TWICE: u8 = 1;
/// Longest time between two key presses that mean one wish.
const TOGETHER: Duration = Duration::from_secs(5);

/// The ear, the process that listens for ctrl-C, as the front sees it.
#[derive(Debug)]
pub(crate) struct Ear(Child);

impl Ear {
    /// Listens in the group of this command, for as long as that lives.
    pub(crate) fn start(command: u32, output: Output) -> io::Result<Self> {
        let group = i32::try_from(command).map_err(io::Error::other)?;
        let mut ear = Command::new("/proc/self/exe");
        ear.arg0("tenure").arg(WORD).arg(command.to_string()).arg(std::process::id().to_string());
        ear.arg(if output.quiet || output.json { "quiet" } else { "-" });
        ear.current_dir("/").process_group(group).stdin(Stdio::null()).stdout(Stdio::null());
        Ok(Self(ear.spawn()?))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Whether this exit code of the ear says that the user wants an end.
    pub(crate) fn heard(code: u8) -> bool {
        code == TWICE
    }

    pub(crate) fn dismiss(mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The whole life of such a process.
pub(crate) fn main(mut words: impl Iterator<Item = OsString>) -> ExitCode {
    let mut number = || words.next()?.to_str()?.parse().ok();
    let (Some(command), Some(front)) = (number(), number()) else { return Exit::Usage.into() };
    let quiet = words.next().is_some_and(|word| word == "quiet");
    let output = Output { json: false, quiet, color: Color::Never };
    // Where it cannot listen, ctrl-\ and a signal to the wrapper remain.
    match is_pressed_twice(command, front, output) {
        Ok(true) => TWICE.into(),
        _ => Exit::Yes.into(),
    }
}

/// Listens until the command has ended, or somebody wants it to.
fn is_pressed_twice(command: u32, front: u32, output: Output) -> io::Result<bool> {
    let signals = Signals::take()?;
    process::end_with(front, Signal::KILL)?;
    let pid = pid_of(command).ok_or(io::ErrorKind::NotFound)?;
    let end = pidfd_open(pid, PidfdFlags::empty())?;
    let mut last: Option<Instant> = None;
    loop {
        let mut sources = [PollFd::new(&signals, PollFlags::IN), PollFd::new(&end, PollFlags::IN)];
        // An interruption is as good as an event.
        let _ = poll(&mut sources, None);
        if sources[1].revents().contains(PollFlags::IN) {
            return Ok(false);
        }
        while let Some((signal, by_key)) = signals.next() {
            if signal != signals::INTERRUPT || !by_key || !signals::ignores_interrupt(command) {
                continue;
            }
            if last.is_some_and(|last| last.elapsed() < TOGETHER) {
                return Ok(true);
            }
            last = Some(Instant::now());
            output.talk("tenure: the command ignores ctrl-C; once more kills it");
        }
    }
}

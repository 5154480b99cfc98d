//! The backstop process kills the command's process group when the supervisor dies.
//!
//! `tenure run` consists of the front process, which the user started, and the supervisor, which is
//! the command's parent. If both are killed together, the kernel kills the command
//! (`PR_SET_PDEATHSIG`) but not its descendants. The same happens if both are stopped and the kill
//! timer kills the supervisor. The backstop reads the current process group id from a pipe; EOF
//! means that the supervisor has died, for whatever reason.
//!
//! The backstop is a child of the front process, because every descendant of the supervisor must be
//! dead before leadership is released.

use std::{
    fs::File,
    io::{self, Write},
    os::{fd::OwnedFd, unix::process::CommandExt},
    process::{Child, Command, ExitCode, Stdio},
    time::Duration,
};

use rustix::{
    fs::{OFlags, fcntl_setfl},
    process::{Pid, Signal, kill_process_group},
};
use tenure_command::{error::Exit, process::to_pid};

use crate::process::{signals::SignalReader, tree};

/// First argument of the backstop process.
pub(crate) const SUBCOMMAND: &str = "__guard";
/// The kill is repeated, because a process that is being forked can escape it.
const MAX_KILL_ROUNDS: u32 = 100;

/// The front process's handle to the backstop.
#[derive(Debug)]
pub(crate) struct Backstop(Child);

impl Backstop {
    /// Starts the backstop. Only the supervisor may keep the returned write end of its pipe.
    pub(crate) fn start() -> io::Result<(Self, OwnedFd)> {
        let (reader, writer) = io::pipe()?;
        // A stopped backstop does not read, and must not block the supervisor.
        fcntl_setfl(&writer, OFlags::NONBLOCK)?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0("tenure").arg(SUBCOMMAND).process_group(0);
        command.stdin(Stdio::from(reader)).stdout(Stdio::null()).stderr(Stdio::null());
        Ok((Self(command.spawn()?), writer.into()))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Kills the backstop. From then on, the front process does the cleanup.
    pub(crate) fn kill(mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The supervisor's end of the pipe to the backstop.
#[derive(Debug)]
pub(crate) struct BackstopPipe {
    pipe: Option<File>,
    /// The process group that was last sent.
    group: Option<u32>,
}

impl BackstopPipe {
    pub(crate) fn new(pipe: Option<OwnedFd>) -> Self {
        Self { pipe: pipe.map(File::from), group: None }
    }

    /// Sets the process group to kill, or none.
    pub(crate) fn set_group(&mut self, group: Option<u32>) {
        if group == self.group {
            return;
        }
        if let Some(pipe) = &mut self.pipe
            && pipe.write_all(format!("{}\n", group.unwrap_or(0)).as_bytes()).is_ok()
        {
            // A failed write is retried on the next call; the other safeguards still apply.
            self.group = group;
        }
    }

    /// Clears the group if it is empty, and returns whether it is.
    pub(crate) fn clear_if_empty(&mut self) -> bool {
        let group = self.group.and_then(to_pid);
        let is_empty = group.is_some_and(tree::is_group_empty);
        if is_empty {
            self.set_group(None);
        }
        is_empty
    }
}

/// Entry point of the backstop process.
pub(crate) fn main() -> ExitCode {
    // Ignore signals that are sent to all processes.
    let _signals = SignalReader::install();
    // In a static program, `Command::current_dir` would cost the parent a full fork.
    let _ = std::env::set_current_dir("/");
    let _ = rustix::thread::set_name(c"run-guard");
    let lines = io::stdin().lines().map_while(Result::ok);
    let group = lines.last().and_then(|line| line.parse().ok()).and_then(Pid::from_raw);
    if let Some(group) = group {
        for _ in 0..MAX_KILL_ROUNDS {
            if kill_process_group(group, Signal::KILL).is_err() {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    Exit::Success.into()
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn group_is_cleared_once_it_is_empty() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut backstop = BackstopPipe::new(Some(writer.into()));
        let mut command = Command::new("cat");
        let command = command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut command = command.spawn().unwrap();
        let group = command.id();
        backstop.set_group(Some(group));
        backstop.clear_if_empty();
        // `cat` exits at EOF, and its PID is free once it is reaped.
        command.wait().unwrap();
        backstop.clear_if_empty();
        backstop.set_group(None);
        drop(backstop);
        let mut written = String::new();
        reader.read_to_string(&mut written).unwrap();
        assert_eq!(written, format!("{group}\n0\n"));
    }
}

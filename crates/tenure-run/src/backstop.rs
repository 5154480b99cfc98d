//! The third of our processes: it kills the command's process group when the supervisor is gone.
//!
//! When front and supervisor are killed at once, the kernel ends the command itself
//! (`PR_SET_PDEATHSIG`), but nothing of what that had started. The same when both are stopped and
//! the fuse ends the supervisor. So a process that does nothing else reads from a pipe which group
//! is at work; the end of the pipe is the end of the supervisor, whatever caused it.
//!
//! It is a child of the front: among the descendants of the supervisor it would have to be dead
//! before leadership is given up.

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
use tenure_command::{error::Exit, process::pid_of};

use crate::{signals::Signals, tree};

/// First argument of such a process.
pub(crate) const WORD: &str = "__guard";
/// How often the backstop kills at most: a process that is being born may escape the first time.
const ROUNDS: u32 = 100;

/// The backstop, as the front sees it.
#[derive(Debug)]
pub(crate) struct Backstop(Child);

impl Backstop {
    /// Starts the backstop. The end of its pipe that is returned is for the supervisor alone.
    pub(crate) fn start() -> io::Result<(Self, OwnedFd)> {
        let (theirs, ours) = io::pipe()?;
        // A backstop that is stopped does not read, and must not hold up the supervisor.
        fcntl_setfl(&ours, OFlags::NONBLOCK)?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0("tenure").arg(WORD).current_dir("/").process_group(0);
        command.stdin(Stdio::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null());
        Ok((Self(command.spawn()?), ours.into()))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Ends the backstop: the front itself does its work from here on.
    pub(crate) fn dismiss(mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The way from the supervisor to the backstop.
#[derive(Debug)]
pub(crate) struct Ward {
    pipe: Option<File>,
    /// The group that the backstop was told last.
    group: Option<u32>,
}

impl Ward {
    pub(crate) fn new(pipe: Option<OwnedFd>) -> Self {
        Self { pipe: pipe.map(File::from), group: None }
    }

    /// From now on this group is at work, or none.
    pub(crate) fn names(&mut self, group: Option<u32>) {
        if group == self.group {
            return;
        }
        if let Some(pipe) = &mut self.pipe
            && pipe.write_all(format!("{}\n", group.unwrap_or(0)).as_bytes()).is_ok()
        {
            // What did not fit is tried again; without it the others still watch.
            self.group = group;
        }
    }

    /// The command has ended. When nobody is left in its group, strangers may get the number.
    pub(crate) fn forgets_the_gone(&mut self) {
        let group = self.group.and_then(pid_of);
        if group.is_some_and(tree::is_gone) {
            self.names(None);
        }
    }
}

/// The whole life of the backstop.
pub(crate) fn main() -> ExitCode {
    // Signals that are sent to everybody are not meant for the backstop.
    let _signals = Signals::take();
    let _ = rustix::thread::set_name(c"run-guard");
    let lines = io::stdin().lines().map_while(Result::ok);
    let group = lines.last().and_then(|line| line.parse().ok()).and_then(Pid::from_raw);
    if let Some(group) = group {
        for _ in 0..ROUNDS {
            if kill_process_group(group, Signal::KILL).is_err() {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    Exit::Yes.into()
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_group_is_named_for_as_long_as_somebody_is_in_it() {
        let (mut told, ours) = io::pipe().unwrap();
        let mut ward = Ward::new(Some(ours.into()));
        let mut command = Command::new("cat");
        let command = command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut command = command.spawn().unwrap();
        let group = command.id();
        ward.names(Some(group));
        ward.forgets_the_gone();
        // `cat` ends with its input, and its number is free once it was waited for.
        command.wait().unwrap();
        ward.forgets_the_gone();
        ward.names(None);
        drop(ward);
        let mut all = String::new();
        told.read_to_string(&mut all).unwrap();
        assert_eq!(all, format!("{group}\n0\n"));
    }
}

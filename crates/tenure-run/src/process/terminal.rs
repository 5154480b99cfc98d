//! The controlling terminal, which the command's process group borrows from that of the front
//! process.
//!
//! Only one group can be in the foreground. The command gets it from the start if nothing else in
//! the front's group can need it. Otherwise, as in `tenure lock db -- report | less`, it goes to
//! whichever group is suspended for using it. So `report` can prompt for a password even if its input
//! is redirected, and `less` can still read the keyboard.

use std::{
    io::{self, IsTerminal},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::{
    fs::{FileType, Mode, OFlags, fstat, open},
    process::Pid,
    termios::{tcgetpgrp, tcsetpgrp},
};

use crate::process::{signals, tree::is_group_empty};

/// The terminal of a process group.
#[derive(Debug)]
pub(crate) struct Terminal {
    fd: OwnedFd,
    owner: Pid,
}

impl Terminal {
    /// `None` without a controlling terminal, or if `owner` is outside this PID namespace.
    pub(crate) fn open(stdin: impl AsFd, owner: Option<Pid>) -> Option<Self> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        // A chroot may lack the device.
        let from_stdin = || tcgetpgrp(&stdin).ok().and(stdin.as_fd().try_clone_to_owned().ok());
        Some(Self {
            fd: open("/dev/tty", flags, Mode::empty()).ok().or_else(from_stdin)?,
            owner: owner?,
        })
    }

    /// Whether the owner's group is in the foreground.
    pub(crate) fn is_owned(&self) -> bool {
        tcgetpgrp(&self.fd) == Ok(self.owner)
    }

    /// Puts a group in the foreground. From the background, this needs SIGTTOU to be blocked.
    pub(crate) fn give_to(&self, group: Pid) -> bool {
        tcsetpgrp(&self.fd, group).is_ok()
    }

    /// Returns the terminal to its owner if `borrower` or an empty group has it. Any other group
    /// keeps it, such as the shell after this job was moved to the background.
    pub(crate) fn reclaim(&self, borrower: Option<Pid>) {
        if tcgetpgrp(&self.fd).is_ok_and(|group| borrower == Some(group) || is_group_empty(group)) {
            self.give_to(self.owner);
        }
    }
}

/// Whether the command must wait for the terminal, because another process of the front's group may
/// use it: the rest of a pipeline, or a script that has started Tenure with `&`, and so without input.
pub(crate) fn is_shared(stdin: &OwnedFd, is_group_leader: bool) -> bool {
    // Some shells build their pipelines from sockets.
    let is_pipe = |fd: BorrowedFd<'_>| {
        let kind = fstat(fd).map(|stat| FileType::from_raw_mode(stat.st_mode));
        matches!(kind, Ok(FileType::Fifo | FileType::Socket))
    };
    let has_others = is_pipe(io::stdout().as_fd())
        || is_pipe(io::stderr().as_fd())
        || !(is_group_leader || stdin.is_terminal());
    // Within `$(...)`, an interactive bash ignores SIGTTIN, so a read would fail and not wait.
    has_others && !signals::is_ignored_by(std::process::id(), nix::sys::signal::SIGTTIN)
}

//! The supervisor's connection to its parent, the front process, which the user started.

use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::{
    event::{PollFd, PollFlags},
    process::{PidfdFlags, pidfd_open},
};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    process::{from_pid, to_pid},
};

use crate::{
    children::InheritedState,
    front,
    ipc::{IpcSocket, Message, RecvResult, shared_deadline::SharedDeadline},
    process::tree,
    watchdog::backstop::BackstopPipe,
};

/// The supervisor's handle to the front process.
pub(super) struct FrontHandle {
    pub(super) pid: u32,
    ipc: IpcSocket,
    is_alive: bool,
    /// Becomes readable when the front process exits. `None` if pidfds are unavailable.
    pidfd: Option<OwnedFd>,
}

impl FrontHandle {
    /// Receives the initial messages: the state that the command inherits, the shared memory, and
    /// the backstop's pipe.
    pub(super) fn handshake() -> CliResult<(Self, InheritedState, SharedDeadline, BackstopPipe)> {
        let ipc = IpcSocket::from_stdin()
            .map_err(|error| Failure::out_of_resources("cannot reach the main process", error))?;
        let parent = front::parent();
        // Some container engines forbid pidfds. Then only the socket's EOF signals the exit.
        let pidfd = parent.and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
        // If the parent exited just before `pidfd_open`, its PID may belong to another process. So
        // check again that it is still our parent.
        let (
            Some(parent),
            RecvResult::Message(Message::Hello { is_on_terminal, signal_mask }, Some(stdin)),
            RecvResult::Message(Message::SharedMemory, Some(shm)),
        ) = (parent.filter(|_| front::parent().is_some()), ipc.try_recv(), ipc.try_recv())
        else {
            return Err(Failure::new(
                Exit::Internal,
                "the parent process has exited",
                "a supervisor cannot run without it",
                "start it again",
            ));
        };
        let backstop = BackstopPipe::new(match ipc.try_recv() {
            RecvResult::Message(Message::Backstop, pipe) => pipe,
            _ => None,
        });
        let pid = from_pid(parent);
        let front_group = tree::group_of(pid).and_then(to_pid);
        let inherited =
            InheritedState { stdin, is_on_terminal, front_pid: pid, front_group, signal_mask };
        Ok((
            Self { pid, ipc, is_alive: true, pidfd },
            inherited,
            SharedDeadline::from_file(shm),
            backstop,
        ))
    }

    /// The descriptors that become readable when the front process sends a message or exits.
    pub(super) fn poll_fds(&self) -> impl Iterator<Item = PollFd<'_>> {
        let ipc = self.is_alive.then(|| PollFd::new(&self.ipc, PollFlags::IN));
        ipc.into_iter().chain(self.pidfd.as_ref().map(|pidfd| PollFd::new(pidfd, PollFlags::IN)))
    }

    /// Receives the next message. Returns `Closed` only once.
    pub(super) fn try_recv(&mut self) -> RecvResult {
        match self.ipc.try_recv() {
            RecvResult::Closed => {
                self.pidfd = None;
                if std::mem::take(&mut self.is_alive) {
                    RecvResult::Closed
                } else {
                    RecvResult::Empty
                }
            }
            result => result,
        }
    }

    /// Keeps the service manager's watchdog alive during the last hooks, and discards other messages.
    pub(super) fn answer_pings(&mut self) {
        while let RecvResult::Message(message, _) = self.try_recv() {
            if matches!(message, Message::Ping) {
                self.send(&Message::Pong);
            }
        }
    }

    /// Sends a message. Errors are ignored, because the front process may be gone.
    pub(super) fn send(&self, message: &Message) {
        self.send_with_fd(message, None);
    }

    /// Sends a message with a descriptor, and returns whether that succeeded.
    pub(super) fn send_with_fd(&self, message: &Message, file: Option<BorrowedFd<'_>>) -> bool {
        self.ipc.send(message, file).is_ok()
    }

    /// Notifies the service manager through the front process.
    pub(super) fn notify(&self, text: &str) {
        self.send(&Message::Notify(text.to_owned()));
    }
}

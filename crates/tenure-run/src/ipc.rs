//! Messages between the front process ("front"), which the user started, and its child, the
//! supervisor.

pub(crate) mod shared_deadline;

use std::{
    fmt, io,
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
    sockopt,
};
use tenure_core::{Moment, Token};

use crate::machine::STOP_SIGNALS;

/// Set in the environment of the supervisor.
pub(crate) const SUPERVISOR_VAR: &str = "TENURE_RUN_WARDEN";
/// Maximum length of a message, in bytes.
const MAX_MESSAGE_LEN: usize = 4096;
/// Room for about twenty messages to the front.
const SEND_BUFFER_SIZE: usize = 8 << 10;

static HAS_RECEIVED_STOP: AtomicBool = AtomicBool::new(false);

/// Whether the front has passed on a stop signal, or is gone. Only for a supervisor that is about
/// to exit: it discards the pending messages.
pub(crate) fn is_stop_requested() -> bool {
    let socket = std::env::var_os(SUPERVISOR_VAR).and_then(|_| IpcSocket::from_stdin().ok());
    loop {
        match socket.as_ref().map(IpcSocket::try_recv) {
            Some(RecvResult::Message(..)) => {}
            Some(RecvResult::Closed) => return true,
            Some(RecvResult::Empty) | None => return HAS_RECEIVED_STOP.load(Relaxed),
        }
    }
}

/// A message in either direction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Message {
    /// Front to supervisor, first message, with stdin attached: whether that is a terminal in the
    /// foreground, and the command's signal mask.
    Hello { is_on_terminal: bool, signal_mask: u64 },
    /// Front to supervisor, second message, with the shared memory attached.
    SharedMemory,
    /// Front to supervisor, third message, with the backstop's pipe attached.
    Backstop,
    /// Front to supervisor: a signal arrived; `from_terminal` if a key press caused it.
    Signal { number: i32, from_terminal: bool },
    /// Front to supervisor: liveness probe.
    Ping,
    /// Supervisor to front: response to the liveness probe.
    Pong,
    /// Supervisor to front: kill all descendants at `kill_at`, unless a later message extends the
    /// deadline. The first such message carries the file lock, if any, which must be held until the
    /// descendants are dead.
    Armed { kill_at: Moment, token: Token, cgroup: Option<PathBuf> },
    /// Supervisor to front: nothing runs.
    Disarmed,
    /// Supervisor to front: this command has the terminal.
    Foreground { command_pid: u32 },
    /// Front to supervisor: Ctrl-C was pressed while the command had the terminal.
    Interrupted,
    /// Front to supervisor: the user wants to stop without waiting.
    ForceStop,
    /// Supervisor to front: this signal suspended the command, so the front process should stop too.
    Stopped(i32),
    /// Supervisor to front: SIGTSTP found no command, so the front process should stop by itself.
    NothingToSuspend,
    /// Supervisor to front: this instance is waiting to lead.
    Standby,
    /// Supervisor to front: the command has started, or has exited.
    Running(bool),
    /// Supervisor to front: exit with this code now. Nothing runs, and the supervisor only stays to leave the queue.
    GaveUp(u8),
    /// Supervisor to front, for the service manager.
    Notify(String),
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hello { is_on_terminal, signal_mask } => {
                write!(f, "hello {is_on_terminal} {signal_mask}")
            }
            Self::Signal { number, from_terminal } => write!(f, "signal {number} {from_terminal}"),
            Self::Armed { kill_at, token, cgroup } => {
                write!(f, "armed {} {token}", kill_at.as_nanos())?;
                cgroup.as_ref().map_or(Ok(()), |group| write!(f, " {}", group.display()))
            }
            Self::SharedMemory => write!(f, "slate"),
            Self::Backstop => write!(f, "backstop"),
            Self::Ping => write!(f, "ask"),
            Self::Pong => write!(f, "alive"),
            Self::Disarmed => write!(f, "disarmed"),
            Self::Foreground { command_pid } => write!(f, "runs {command_pid}"),
            Self::Interrupted => write!(f, "interrupted"),
            Self::ForceStop => write!(f, "hurry"),
            Self::Stopped(signal) => write!(f, "stopped {signal}"),
            Self::NothingToSuspend => write!(f, "nothing-to-suspend"),
            Self::Standby => write!(f, "standby"),
            Self::Running(is_running) => write!(f, "running {is_running}"),
            Self::GaveUp(code) => write!(f, "gave-up {code}"),
            Self::Notify(text) => write!(f, "notify {text}"),
        }
    }
}

impl Message {
    fn parse(text: &str) -> Option<Self> {
        let (tag, rest) = text.split_once(' ').unwrap_or((text, ""));
        let (first, second) = rest.split_once(' ').unwrap_or((rest, ""));
        Some(match tag {
            "hello" => Self::Hello {
                is_on_terminal: first.parse().ok()?,
                signal_mask: second.parse().ok()?,
            },
            "gave-up" => Self::GaveUp(first.parse().ok()?),
            "signal" => {
                Self::Signal { number: first.parse().ok()?, from_terminal: second.parse().ok()? }
            }
            "armed" => {
                let (token, path) = second.split_once(' ').unwrap_or((second, ""));
                let kill_at = first.parse().ok()?;
                let token = token.parse().ok()?;
                let cgroup = Some(path).filter(|path| !path.is_empty()).map(PathBuf::from);
                Self::Armed {
                    kill_at: Moment::from_nanos(kill_at),
                    token: Token::new(token),
                    cgroup,
                }
            }
            "slate" => Self::SharedMemory,
            "backstop" => Self::Backstop,
            "ask" => Self::Ping,
            "alive" => Self::Pong,
            "disarmed" => Self::Disarmed,
            "runs" => Self::Foreground { command_pid: first.parse().ok()? },
            "interrupted" => Self::Interrupted,
            "hurry" => Self::ForceStop,
            "stopped" => Self::Stopped(first.parse().ok()?),
            "nothing-to-suspend" => Self::NothingToSuspend,
            "standby" => Self::Standby,
            "running" => Self::Running(first.parse().ok()?),
            "notify" => Self::Notify(rest.to_owned()),
            _ => return None,
        })
    }
}

/// One end of the socket pair.
#[derive(Debug)]
pub(crate) struct IpcSocket(OwnedFd);

/// The result of a non-blocking receive.
#[derive(Debug)]
pub(crate) enum RecvResult {
    Message(Message, Option<OwnedFd>),
    /// No message is available.
    Empty,
    /// The other process has closed its end, or exited.
    Closed,
}

impl IpcSocket {
    /// Creates a socket pair with `CLOEXEC`.
    pub(crate) fn pair() -> io::Result<(Self, OwnedFd)> {
        let (front, supervisor) = socketpair(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
            None,
        )?;
        // Keep the buffer small: a stopped front process reads nothing, and queued messages go
        // stale.
        sockopt::set_socket_send_buffer_size(&supervisor, SEND_BUFFER_SIZE)?;
        Ok((Self(front), supervisor))
    }

    /// The end that this process was started with as its standard input.
    pub(crate) fn from_stdin() -> io::Result<Self> {
        Ok(Self(rustix::io::fcntl_dupfd_cloexec(io::stdin(), 3)?))
    }

    /// Sends a message, optionally with a descriptor.
    ///
    /// If the reader is stopped, the buffer fills up and messages are lost. So nothing may depend
    /// on a single message: the deadline is resent on each renewal, and is also in [shared
    /// memory](crate::ipc::shared_deadline).
    pub(crate) fn send(&self, message: &Message, file: Option<BorrowedFd<'_>>) -> io::Result<()> {
        let text = message.to_string();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        let files = file.map(|file| [file]);
        if let Some(files) = &files {
            control.push(SendAncillaryMessage::ScmRights(files));
        }
        let bytes = [io::IoSlice::new(text.as_bytes())];
        sendmsg(&self.0, &bytes, &mut control, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)?;
        Ok(())
    }

    /// Receives the next message without blocking.
    pub(crate) fn try_recv(&self) -> RecvResult {
        let mut bytes = [0; MAX_MESSAGE_LEN];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
        let received =
            recvmsg(&self.0, &mut [io::IoSliceMut::new(&mut bytes)], &mut control, flags);
        let length = match received {
            Ok(received) => received.bytes,
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => return RecvResult::Empty,
            Err(_) => 0,
        };
        if length == 0 {
            return RecvResult::Closed;
        }
        let file = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut files) => files.next(),
            _ => None,
        });
        let text = String::from_utf8_lossy(&bytes[..length]).into_owned();
        let message = Message::parse(&text);
        if let Some(Message::Signal { number, .. }) = &message {
            HAS_RECEIVED_STOP.fetch_or(STOP_SIGNALS.contains(number), Relaxed);
        }
        message.map_or(RecvResult::Empty, |message| RecvResult::Message(message, file))
    }
}

impl AsFd for IpcSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        let (front, supervisor) = IpcSocket::pair().unwrap();
        let supervisor = IpcSocket(supervisor);
        let kill_at = Moment::from_nanos(7);
        let token = Token::new(9);
        for message in [
            Message::Hello { is_on_terminal: true, signal_mask: 1 << 63 },
            Message::Signal { number: 15, from_terminal: false },
            Message::Armed { kill_at, token, cgroup: None },
            Message::Armed { kill_at, token, cgroup: Some("/a b/c".into()) },
            Message::SharedMemory,
            Message::Disarmed,
            Message::Foreground { command_pid: 7 },
            Message::Interrupted,
            Message::ForceStop,
            Message::Backstop,
            Message::Ping,
            Message::Pong,
            Message::Stopped(20),
            Message::NothingToSuspend,
            Message::Standby,
            Message::Running(true),
            Message::Notify("READY=1\nSTATUS=a b".into()),
        ] {
            front.send(&message, Some(front.as_fd())).unwrap();
            let RecvResult::Message(received, Some(_)) = supervisor.try_recv() else {
                panic!("{message}")
            };
            assert_eq!(received, message);
        }
        assert!(matches!(supervisor.try_recv(), RecvResult::Empty));
        drop(front);
        assert!(matches!(supervisor.try_recv(), RecvResult::Closed));
        assert_eq!(Message::parse("sing 1"), None);
    }
}

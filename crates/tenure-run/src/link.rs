//! What the front and the supervisor tell each other, one message at a time.

use std::{
    fmt, io,
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::PathBuf,
};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
    sockopt,
};
use tenure_core::{Moment, Token};

/// Longest message.
const LONGEST: usize = 4096;
/// Room for about twenty messages to the front.
const QUEUE: usize = 8 << 10;

/// Something one of them says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Message {
    /// Front to supervisor, first of all, with standard input: `terminal` when the command is to
    /// have it, and which signals it is to find blocked.
    Hello { terminal: bool, blocked: u64 },
    /// Front to supervisor, second of all, with the memory that they share.
    Slate,
    /// Front to supervisor, third of all, with the pipe to the backstop.
    Backstop,
    /// Front to supervisor: a signal came; `terminal` when a key press caused it.
    Signal { number: i32, terminal: bool },
    /// Front to supervisor: say that you live.
    Ask,
    /// Supervisor to front: it lives.
    Alive,
    /// Supervisor to front: unless told otherwise, everything must be dead by then. The first one
    /// comes with the lock that must not be free before that, where there is one.
    Armed { until: Moment, token: Token, cgroup: Option<PathBuf> },
    /// Supervisor to front: nothing runs.
    Disarmed,
    /// Supervisor to front: this command has the terminal.
    Runs { command: u32 },
    /// Front to supervisor: Ctrl-C was pressed while the command had the terminal.
    Interrupted,
    /// Front to supervisor: somebody wants an end and not to wait for it.
    Hurry,
    /// Supervisor to front: the command was stopped from the terminal, so should the front be.
    Stopped,
    /// Supervisor to front: this instance does not lead, and waits.
    Standby,
    /// Supervisor to front: the command has started, or has exited.
    Running(bool),
    /// Supervisor to front, for the service manager.
    Notify(String),
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hello { terminal, blocked } => write!(f, "hello {terminal} {blocked}"),
            Self::Signal { number, terminal } => write!(f, "signal {number} {terminal}"),
            Self::Armed { until, token, cgroup } => {
                write!(f, "armed {} {token}", until.as_nanos())?;
                cgroup.as_ref().map_or(Ok(()), |group| write!(f, " {}", group.display()))
            }
            Self::Slate => write!(f, "slate"),
            Self::Backstop => write!(f, "backstop"),
            Self::Ask => write!(f, "ask"),
            Self::Alive => write!(f, "alive"),
            Self::Disarmed => write!(f, "disarmed"),
            Self::Runs { command } => write!(f, "runs {command}"),
            Self::Interrupted => write!(f, "interrupted"),
            Self::Hurry => write!(f, "hurry"),
            Self::Stopped => write!(f, "stopped"),
            Self::Standby => write!(f, "standby"),
            Self::Running(is_running) => write!(f, "running {is_running}"),
            Self::Notify(text) => write!(f, "notify {text}"),
        }
    }
}

impl Message {
    fn parse(text: &str) -> Option<Self> {
        let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
        let (first, more) = rest.split_once(' ').unwrap_or((rest, ""));
        Some(match word {
            "hello" => Self::Hello { terminal: first.parse().ok()?, blocked: more.parse().ok()? },
            "signal" => Self::Signal { number: first.parse().ok()?, terminal: more.parse().ok()? },
            "armed" => {
                let (token, path) = more.split_once(' ').unwrap_or((more, ""));
                let (until, token) = (first.parse().ok()?, token.parse().ok()?);
                let cgroup = Some(path).filter(|path| !path.is_empty()).map(PathBuf::from);
                Self::Armed { until: Moment::from_nanos(until), token: Token::new(token), cgroup }
            }
            "slate" => Self::Slate,
            "backstop" => Self::Backstop,
            "ask" => Self::Ask,
            "alive" => Self::Alive,
            "disarmed" => Self::Disarmed,
            "runs" => Self::Runs { command: first.parse().ok()? },
            "interrupted" => Self::Interrupted,
            "hurry" => Self::Hurry,
            "stopped" => Self::Stopped,
            "standby" => Self::Standby,
            "running" => Self::Running(first.parse().ok()?),
            "notify" => Self::Notify(rest.to_owned()),
            _ => return None,
        })
    }
}

/// One end.
#[derive(Debug)]
pub(crate) struct Link(OwnedFd);

/// What came.
#[derive(Debug)]
pub(crate) enum Receipt {
    Message(Message, Option<OwnedFd>),
    /// Nothing for now.
    Nothing,
    /// The other process has closed its end, or ended.
    Closed,
}

impl Link {
    /// Two ends. Both are closed when another program begins.
    pub(crate) fn pair() -> io::Result<(Self, OwnedFd)> {
        let (ours, theirs) = socketpair(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
            None,
        )?;
        // What has waited here for long is old. Short, because a front that is stopped reads
        // nothing.
        sockopt::set_socket_send_buffer_size(&theirs, QUEUE)?;
        Ok((Self(ours), theirs))
    }

    /// The end that this process was started with as its standard input.
    pub(crate) fn from_stdin() -> io::Result<Self> {
        Ok(Self(rustix::io::fcntl_dupfd_cloexec(io::stdin(), 3)?))
    }

    /// Says something, and passes a file on.
    ///
    /// A reader that is stopped lets the queue fill up; what does not fit is lost. So nothing
    /// depends on a single message: what counts is repeated with the next renewal, and stands on
    /// the [slate](super::slate).
    pub(crate) fn say(&self, message: &Message, file: Option<BorrowedFd<'_>>) -> io::Result<()> {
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

    /// The next message; does not wait.
    pub(crate) fn hear(&self) -> Receipt {
        let mut bytes = [0; LONGEST];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
        let got = recvmsg(&self.0, &mut [io::IoSliceMut::new(&mut bytes)], &mut control, flags);
        let length = match got {
            Ok(got) => got.bytes,
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => return Receipt::Nothing,
            Err(_) => 0,
        };
        if length == 0 {
            return Receipt::Closed;
        }
        let file = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut files) => files.next(),
            _ => None,
        });
        let text = String::from_utf8_lossy(&bytes[..length]).into_owned();
        Message::parse(&text).map_or(Receipt::Nothing, |message| Receipt::Message(message, file))
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_survive_the_way() {
        let (front, supervisor) = Link::pair().unwrap();
        let supervisor = Link(supervisor);
        let (until, token) = (Moment::from_nanos(7), Token::new(9));
        for message in [
            Message::Hello { terminal: true, blocked: 1 << 63 },
            Message::Signal { number: 15, terminal: false },
            Message::Armed { until, token, cgroup: None },
            Message::Armed { until, token, cgroup: Some("/a b/c".into()) },
            Message::Slate,
            Message::Disarmed,
            Message::Runs { command: 7 },
            Message::Interrupted,
            Message::Hurry,
            Message::Backstop,
            Message::Ask,
            Message::Alive,
            Message::Stopped,
            Message::Standby,
            Message::Running(true),
            Message::Notify("READY=1\nSTATUS=a b".into()),
        ] {
            front.say(&message, Some(front.as_fd())).unwrap();
            let Receipt::Message(heard, Some(_)) = supervisor.hear() else { panic!("{message}") };
            assert_eq!(heard, message);
        }
        assert!(matches!(supervisor.hear(), Receipt::Nothing));
        drop(front);
        assert!(matches!(supervisor.hear(), Receipt::Closed));
        assert_eq!(Message::parse("sing 1"), None);
    }
}

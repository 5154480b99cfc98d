//! The service manager: systemd's protocol of datagrams to `NOTIFY_SOCKET`.
//!
//! It listens to the main process of a unit only, so the front speaks, also for the command. A
//! process that it hears could end the service or hand it descriptors, so only the command and what
//! it has started are passed on.

use std::{
    ffi::OsStr,
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, OwnedFd},
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    process::Command,
    time::{Duration, Instant},
};

use clap::ValueEnum;
use rustix::{
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags, SocketAddrUnix, UCred, recvmsg, sendmsg_addr, sockopt,
    },
    process::geteuid,
};
use tenure_command::{
    error::{Failure, Outcome},
    process::number_of,
};

use crate::tree;

/// Environment that belongs to this process and not to the command.
pub(crate) const VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// The kernel passes on no more open files at once.
const MOST_FILES: usize = 253;

/// Who talks to the service manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Notify {
    /// Tenure reports ready once it contends, and reports its state.
    Auto,
    /// Tenure passes on what the command reports.
    Pass,
    /// No notifications.
    Off,
}

/// What somebody says to the manager.
struct Notification {
    bytes: Vec<u8>,
    files: Vec<OwnedFd>,
    sender: Option<UCred>,
}

impl Notification {
    fn receive(proxy: &UnixDatagram) -> Option<Self> {
        let mut bytes = vec![0; 4096];
        let mut space =
            [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MOST_FILES), ScmCredentials(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut into = [IoSliceMut::new(&mut bytes)];
        let got = recvmsg(proxy, &mut into, &mut control, RecvFlags::CMSG_CLOEXEC).ok()?;
        let (mut files, mut sender) = (Vec::new(), None);
        for message in control.drain() {
            match message {
                RecvAncillaryMessage::ScmRights(some) => files.extend(some),
                RecvAncillaryMessage::ScmCredentials(who) => sender = Some(who),
                _ => {}
            }
        }
        bytes.truncate(got.bytes);
        Some(Self { bytes, files, sender })
    }

    /// Whether the command, or what it has started, says it. A script that says a word and ends may
    /// be gone by now: then its user counts, who could as well speak through the command.
    fn is_heard(&self) -> bool {
        let Some(sender) = &self.sender else { return false };
        let number = number_of(sender.pid);
        match tree::descends(number, std::process::id()) {
            Some(descends) => descends,
            None => sender.uid == geteuid(),
        }
    }
}

/// The way to the service manager, if there is one.
#[derive(Debug, Default)]
pub struct Manager {
    socket: Option<(UnixDatagram, SocketAddrUnix)>,
    proxy: Option<(UnixDatagram, String)>,
    watchdog: Option<Duration>,
    /// The supervisor was asked whether it lives, and has not answered.
    asked: bool,
    told: Option<Instant>,
    /// With `--notify pass`: the command is running, and keeps the watchdog alive itself.
    is_delegated: bool,
}

impl Manager {
    /// Reads the environment.
    pub fn find(how: Notify) -> Outcome<Self> {
        let name = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty());
        let Some(name) = name.filter(|_| how != Notify::Off) else { return Ok(Self::default()) };
        Self::connect(&name, how).map_err(|error| {
            Failure::io(
                format!("cannot talk to the service manager at {}", name.to_string_lossy()),
                &error,
                "unset NOTIFY_SOCKET, or add --notify off",
            )
        })
    }

    fn connect(name: &OsStr, how: Notify) -> io::Result<Self> {
        let socket = Some((UnixDatagram::unbound()?, address(name)?));
        let micros: Option<u64> =
            std::env::var("WATCHDOG_USEC").ok().and_then(|text| text.parse().ok());
        let ours =
            std::env::var("WATCHDOG_PID").map_or(true, |pid| pid == std::process::id().to_string());
        let watchdog = micros.filter(|_| ours).map(|micros| Duration::from_micros(micros) / 2);
        let mut manager = Self { socket, watchdog, ..Self::default() };
        if how == Notify::Pass {
            let name = format!("tenure-notify-{}", std::process::id());
            let proxy = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
            proxy.set_nonblocking(true)?;
            sockopt::set_socket_passcred(&proxy, true)?;
            manager.proxy = Some((proxy, format!("@{name}")));
        }
        Ok(manager)
    }

    /// Whether there is one.
    pub fn is_there(&self) -> bool {
        self.socket.is_some()
    }

    /// Sets up the environment of the supervisor, which gives it to the command.
    pub(crate) fn prepare(&self, command: &mut Command) {
        match &self.proxy {
            Some((_, name)) => _ = command.env("NOTIFY_SOCKET", name),
            None => VARIABLES.iter().for_each(|variable| _ = command.env_remove(variable)),
        }
    }

    /// A standby is ready, also with `--notify pass`: its command may not start for months.
    pub(crate) fn stands_by(&self) {
        if self.proxy.is_some() {
            self.send(b"READY=1\nSTATUS=waits to lead", &[]);
        }
    }

    /// The command has started or exited. With `--notify pass`, it has the watchdog while it runs.
    pub(crate) fn set_command_running(&mut self, is_running: bool) {
        self.is_delegated = is_running && self.proxy.is_some();
        self.asked = false;
        self.told = None;
        if self.is_delegated && self.watchdog.is_some() {
            // The command gets a whole interval to start.
            self.send(b"WATCHDOG=1", &[]);
        }
    }

    /// Tells the service manager, unless the command does.
    pub fn tell(&self, text: &str) {
        if self.proxy.is_none() {
            self.send(text.as_bytes(), &[]);
        }
    }

    fn send(&self, bytes: &[u8], files: &[OwnedFd]) {
        let Some((socket, to)) = &self.socket else { return };
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MOST_FILES))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        let files: Vec<_> = files.iter().map(AsFd::as_fd).collect();
        if !files.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(&files));
        }
        // A manager that does not listen is no reason to stop.
        let _ = sendmsg_addr(socket, to, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL);
    }

    /// Where the command talks to.
    pub(crate) fn proxy(&self) -> Option<&UnixDatagram> {
        self.proxy.as_ref().map(|(socket, _)| socket)
    }

    /// Forwards the command's notifications, except those that would change the main process. If
    /// this process outlives the command, the unit is not stopping when the command is.
    pub(crate) fn pass_on(&mut self, outlives_command: bool) {
        while let Some(word) = self.proxy().and_then(Notification::receive) {
            if !word.is_heard() {
                tracing::warn!(
                    "another process than the command notifies the service manager; tenure ignores it"
                );
                continue;
            }
            let lines = word.bytes.split(|byte| *byte == b'\n');
            let is_dropped = |line: &&[u8]| {
                line.starts_with(b"MAINPID") || (outlives_command && *line == b"STOPPING=1")
            };
            let kept: Vec<_> = lines.filter(|line| !is_dropped(line)).collect();
            self.send(&kept.join(&b'\n'), &word.files);
        }
    }

    /// Whether the time has come to ask the supervisor for a sign of life.
    pub(crate) fn asks(&mut self) -> bool {
        let asks = self.due() == Some(Duration::ZERO);
        self.asked |= asks;
        asks
    }

    /// The supervisor is alive.
    pub(crate) fn heard(&mut self) {
        if std::mem::take(&mut self.asked) {
            self.send(b"WATCHDOG=1", &[]);
            self.told = Some(Instant::now());
        }
    }

    /// Until the next sign of life is due; none while one is waited for.
    pub(crate) fn due(&self) -> Option<Duration> {
        let every = self.watchdog.filter(|_| !self.asked && !self.is_delegated)?;
        Some(self.told.map_or(Duration::ZERO, |told| every.saturating_sub(told.elapsed())))
    }
}

fn address(name: &OsStr) -> io::Result<SocketAddrUnix> {
    Ok(match name.as_bytes().strip_prefix(b"@") {
        Some(abstract_name) => SocketAddrUnix::new_abstract_name(abstract_name)?,
        None => SocketAddrUnix::new(name)?,
    })
}

//! The sd_notify(3) protocol: datagrams to the service manager's `NOTIFY_SOCKET`.
//!
//! systemd accepts notifications only from a unit's main process, so the front process (the one
//! that systemd started) sends them, also on behalf of the command. A notification can stop the
//! service or store descriptors, so only those from the command and its descendants are forwarded.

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
    error::{CliResult, Failure},
    process::from_pid,
};

use crate::process::tree;

/// Variables that are meant for this process and not for the command.
pub(crate) const NOTIFY_VARS: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// The kernel's limit on descriptors in one message.
const SCM_MAX_FD: usize = 253;

/// Who talks to the service manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Notify {
    /// Tenure reports ready once it contends, and reports its state.
    Auto,
    /// Tenure forwards the command's notifications.
    Pass,
    /// No notifications.
    Off,
}

/// A notification received on the proxy socket.
struct Notification {
    bytes: Vec<u8>,
    files: Vec<OwnedFd>,
    sender: Option<UCred>,
}

impl Notification {
    fn receive(proxy: &UnixDatagram) -> Option<Self> {
        let mut bytes = vec![0; 4096];
        let mut space =
            [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SCM_MAX_FD), ScmCredentials(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut iov = [IoSliceMut::new(&mut bytes)];
        let received = recvmsg(proxy, &mut iov, &mut control, RecvFlags::CMSG_CLOEXEC).ok()?;
        let mut files = Vec::new();
        let mut sender = None;
        for message in control.drain() {
            match message {
                RecvAncillaryMessage::ScmRights(fds) => files.extend(fds),
                RecvAncillaryMessage::ScmCredentials(credentials) => sender = Some(credentials),
                _ => {}
            }
        }
        bytes.truncate(received.bytes);
        Some(Self { bytes, files, sender })
    }

    /// Whether the sender is the command or a descendant. A short-lived script may already have
    /// exited; then accept the same user, who could send through the command anyway.
    fn is_from_command(&self) -> bool {
        let Some(sender) = &self.sender else { return false };
        let pid = from_pid(sender.pid);
        match tree::is_descendant(pid, std::process::id()) {
            Some(is_descendant) => is_descendant,
            None => sender.uid == geteuid(),
        }
    }
}

/// The connection to the service manager, if there is one.
#[derive(Debug, Default)]
pub struct ServiceManager {
    socket: Option<(UnixDatagram, SocketAddrUnix)>,
    proxy: Option<(UnixDatagram, String)>,
    watchdog_interval: Option<Duration>,
    /// A ping to the supervisor is outstanding.
    ping_pending: bool,
    last_keepalive_at: Option<Instant>,
    /// With `--notify pass`: the command is running, and keeps the watchdog alive itself.
    is_watchdog_delegated: bool,
}

impl ServiceManager {
    /// Reads the environment.
    pub fn from_env(mode: Notify) -> CliResult<Self> {
        let name = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty());
        let Some(name) = name.filter(|_| mode != Notify::Off) else { return Ok(Self::default()) };
        Self::connect(&name, mode).map_err(|error| {
            Failure::io(
                format!("cannot notify the service manager at {}", name.to_string_lossy()),
                &error,
                "unset NOTIFY_SOCKET, or add --notify off",
            )
        })
    }

    fn connect(name: &OsStr, mode: Notify) -> io::Result<Self> {
        let socket = Some((UnixDatagram::unbound()?, address(name)?));
        let micros: Option<u64> =
            std::env::var("WATCHDOG_USEC").ok().and_then(|text| text.parse().ok());
        let is_for_us =
            std::env::var("WATCHDOG_PID").map_or(true, |pid| pid == std::process::id().to_string());
        let watchdog_interval =
            micros.filter(|_| is_for_us).map(|micros| Duration::from_micros(micros) / 2);
        let mut manager = Self { socket, watchdog_interval, ..Self::default() };
        if mode == Notify::Pass {
            let name = format!("tenure-notify-{}", std::process::id());
            let proxy = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
            proxy.set_nonblocking(true)?;
            sockopt::set_socket_passcred(&proxy, true)?;
            manager.proxy = Some((proxy, format!("@{name}")));
        }
        Ok(manager)
    }

    /// Whether there is a service manager.
    pub fn is_present(&self) -> bool {
        self.socket.is_some()
    }

    /// Sets up the supervisor's environment, which the command inherits.
    pub(crate) fn prepare(&self, command: &mut Command) {
        match &self.proxy {
            Some((_, name)) => _ = command.env("NOTIFY_SOCKET", name),
            None => NOTIFY_VARS.iter().for_each(|variable| _ = command.env_remove(variable)),
        }
    }

    /// A standby is ready, also with `--notify pass`: its command may not start for months.
    pub(crate) fn notify_standby(&self) {
        if self.proxy.is_some() {
            self.send(b"READY=1\nSTATUS=waiting for leadership", &[]);
        }
    }

    /// Records that the command has started or exited. With `--notify pass`, the command sends the
    /// watchdog keepalives while it runs.
    pub(crate) fn set_command_running(&mut self, is_running: bool) {
        self.is_watchdog_delegated = is_running && self.proxy.is_some();
        self.ping_pending = false;
        self.last_keepalive_at = None;
        if self.is_watchdog_delegated && self.watchdog_interval.is_some() {
            // The command gets a whole interval to start.
            self.send(b"WATCHDOG=1", &[]);
        }
    }

    /// Notifies the service manager, except with `--notify pass`.
    pub fn notify(&self, text: &str) {
        if self.proxy.is_none() {
            self.send(text.as_bytes(), &[]);
        }
    }

    fn send(&self, bytes: &[u8], files: &[OwnedFd]) {
        let Some((socket, address)) = &self.socket else { return };
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SCM_MAX_FD))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        let files: Vec<_> = files.iter().map(AsFd::as_fd).collect();
        if !files.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(&files));
        }
        // An unreachable service manager is not fatal.
        let _ = sendmsg_addr(
            socket,
            address,
            &[IoSlice::new(bytes)],
            &mut control,
            SendFlags::NOSIGNAL,
        );
    }

    /// The socket that receives the command's notifications.
    pub(crate) fn proxy(&self) -> Option<&UnixDatagram> {
        self.proxy.as_ref().map(|(socket, _)| socket)
    }

    /// Forwards the command's notifications, except those that would change the main process. If
    /// this process outlives the command, `STOPPING=1` is dropped too, because the unit keeps
    /// running.
    pub(crate) fn forward(&mut self, outlives_command: bool) {
        while let Some(notification) = self.proxy().and_then(Notification::receive) {
            if !notification.is_from_command() {
                tracing::warn!(
                    "ignoring a service manager notification that is not from the command"
                );
                continue;
            }
            let lines = notification.bytes.split(|byte| *byte == b'\n');
            let is_dropped = |line: &&[u8]| {
                line.starts_with(b"MAINPID") || (outlives_command && *line == b"STOPPING=1")
            };
            let forwarded_lines: Vec<_> = lines.filter(|line| !is_dropped(line)).collect();
            self.send(&forwarded_lines.join(&b'\n'), &notification.files);
        }
    }

    /// Whether a ping to the supervisor is due. If so, marks it as outstanding.
    pub(crate) fn should_ping(&mut self) -> bool {
        let should_ping = self.time_to_ping() == Some(Duration::ZERO);
        self.ping_pending |= should_ping;
        should_ping
    }

    /// Sends the watchdog keepalive if one is due, for a process that has no supervisor to ping.
    pub(crate) fn keep_alive(&mut self) {
        if self.should_ping() {
            self.on_alive();
        }
    }

    /// Sends the watchdog keepalive if a ping was outstanding.
    pub(crate) fn on_alive(&mut self) {
        if std::mem::take(&mut self.ping_pending) {
            self.send(b"WATCHDOG=1", &[]);
            self.last_keepalive_at = Some(Instant::now());
        }
    }

    /// The time until the next ping; `None` while one is outstanding.
    pub(crate) fn time_to_ping(&self) -> Option<Duration> {
        let interval =
            self.watchdog_interval.filter(|_| !self.ping_pending && !self.is_watchdog_delegated)?;
        Some(self.last_keepalive_at.map_or(Duration::ZERO, |last_keepalive_at| {
            interval.saturating_sub(last_keepalive_at.elapsed())
        }))
    }
}

fn address(name: &OsStr) -> io::Result<SocketAddrUnix> {
    Ok(match name.as_bytes().strip_prefix(b"@") {
        Some(abstract_name) => SocketAddrUnix::new_abstract_name(abstract_name)?,
        None => SocketAddrUnix::new(name)?,
    })
}

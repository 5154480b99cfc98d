//! The parts of a client's transport that need Linux. `portable.rs` replaces them elsewhere.

use std::{
    fs, io,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::MetadataExt,
    },
    path::Path,
    time::Duration,
};

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use rustix::{
    io::Errno,
    net::{RecvFlags, Shutdown, recv, shutdown, sockopt},
};
use tokio::{
    net::{TcpStream, UnixStream},
    time::sleep,
};

use super::conn::Conn;
pub(super) use super::{proof::PeerPidfd, unix::UnixConn};

/// The kernel's boot id, if procfs is mounted.
pub(super) fn boot_id() -> Option<String> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(text.trim().to_owned()).filter(|boot_id| !boot_id.is_empty())
}

/// The inode of this process's pid namespace, if procfs is mounted.
pub(super) fn pid_namespace() -> Option<u64> {
    fs::metadata("/proc/self/ns/pid").ok().map(|file| file.ino())
}

/// Makes the kernel detect a lost peer after `idle_timeout` if data is unacknowledged, and by
/// keepalives soon after that otherwise.
pub(super) fn set_idle_timeout(stream: &TcpStream, idle_timeout: Duration) -> io::Result<()> {
    let timeout_ms = u32::try_from(idle_timeout.as_millis()).unwrap_or(u32::MAX);
    sockopt::set_tcp_user_timeout(stream, timeout_ms)?;
    sockopt::set_socket_keepalive(stream, true)?;
    let keepalive_idle = Duration::from_secs(idle_timeout.as_secs().clamp(1, 3600));
    sockopt::set_tcp_keepidle(stream, keepalive_idle)?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(1))?;
    sockopt::set_tcp_keepcnt(stream, 3)?;
    Ok(())
}

pub(super) async fn connect_unix(path: &Path) -> io::Result<Conn> {
    loop {
        match UnixStream::connect(path).await {
            Ok(stream) => return Conn::unix(stream),
            // The listen backlog is full. Unlike with TCP, the kernel does not wait.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                sleep(Duration::from_millis(2)).await;
            }
            Err(error) => return Err(error),
        }
    }
}

impl UnixConn {
    /// The pid that the kernel recorded for the other end. `None` outside this PID namespace.
    pub(super) fn peer_pid(&self) -> Option<i32> {
        getsockopt(self, PeerCredentials).ok().map(|peer| peer.pid()).filter(|pid| *pid != 0)
    }

    /// The uid that the kernel recorded for the other end.
    pub(super) fn peer_uid(&self) -> Option<u32> {
        getsockopt(self, PeerCredentials).ok().map(|peer| peer.uid())
    }

    pub(super) fn close(&self) {
        // An error means that the socket is closed already.
        let _ = shutdown(self, Shutdown::Both);
    }
}

impl Conn {
    /// Wraps a unix connection.
    pub(crate) fn unix(stream: UnixStream) -> io::Result<Self> {
        UnixConn::new(stream).map(Self::Unix)
    }

    /// Whether the peer has closed the connection and nothing is left to read.
    pub(crate) fn is_closed(&self) -> bool {
        match recv(self, &mut [0_u8; 1], RecvFlags::PEEK | RecvFlags::DONTWAIT) {
            Ok((_, length)) => length == 0,
            Err(errno) => errno != Errno::AGAIN,
        }
    }
}

impl AsFd for Conn {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(socket) => socket.as_fd(),
            Self::Secure(secure) => secure.socket.as_fd(),
            Self::Unix(unix) => unix.as_fd(),
        }
    }
}

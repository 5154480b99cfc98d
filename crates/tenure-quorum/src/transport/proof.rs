//! Proof that the process at the other end of a unix connection is dead.
//!
//! The kernel remembers the process that connected (or, from the other side, that listens) and
//! returns a pidfd of exactly that process, so pid reuse cannot interfere. The pidfd becomes
//! readable when the process's last thread exits. It does not identify the socket's current user: a
//! child can keep using a socket inherited from a dead process. So the pid that the peer claims in
//! its handshake must match the one that the kernel recorded.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use nix::sys::socket::{getsockopt, sockopt};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::{Interest, unix::AsyncFd};

use super::conn::Conn;
use crate::wire::HostIdentity;

/// A pidfd of the peer process, obtained race-free.
#[derive(Debug)]
pub(crate) struct PeerPidfd {
    pidfd: AsyncFd<OwnedFd>,
    pid: u32,
}

impl AsFd for PeerPidfd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.pidfd.as_fd()
    }
}

impl PeerPidfd {
    /// Gets the pidfd. Returns `None` for a TCP connection, if the process has already exited, or
    /// if the kernel lacks `SO_PEERPIDFD` (before 6.5).
    pub(crate) fn open(conn: &Conn) -> Option<Self> {
        let Conn::Unix(unix) = conn else { return None };
        let pid = u32::try_from(unix.peer_pid()?).ok()?;
        let pidfd = getsockopt(conn, sockopt::PeerPidfd).ok()?;
        Some(Self { pidfd: register(pidfd)?, pid })
    }

    /// Keeps the pidfd only if it refers to the process that `peer` describes in the handshake, and
    /// that process is on the same host as `local`.
    pub(crate) fn verify(self, peer: &HostIdentity, local: &HostIdentity) -> Option<Self> {
        let is_same_process = super::host::same_host(peer, local) && peer.pid == self.pid;
        is_same_process.then_some(self)
    }

    /// Whether the process is dead by now.
    pub(crate) fn is_dead(&self) -> bool {
        is_dead(self.pidfd.get_ref()).unwrap_or(false)
    }

    /// Waits until the process is dead. Cancel safe. Never returns if polling fails: without proof,
    /// the lease must expire.
    pub(crate) async fn wait_for_exit(&self) {
        loop {
            let Ok(mut guard) = self.pidfd.readable().await else {
                return std::future::pending().await;
            };
            if self.is_dead() {
                return;
            }
            guard.clear_ready();
        }
    }
}

/// `with_interest` is deprecated because a type could close its descriptor without the runtime
/// knowing. Its replacement is `unsafe`, and only requires what `OwnedFd` already guarantees.
#[allow(deprecated)]
pub(super) fn register(descriptor: OwnedFd) -> Option<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(descriptor, Interest::READABLE).ok()
}

fn is_dead(pidfd: &OwnedFd) -> io::Result<bool> {
    let mut fds = [PollFd::new(pidfd, PollFlags::IN)];
    poll(&mut fds, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }))?;
    Ok(fds[0].revents().contains(PollFlags::IN))
}

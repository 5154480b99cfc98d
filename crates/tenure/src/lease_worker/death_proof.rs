//! Proof of a holder's death, for processes on one host that share an external store.
//!
//! An external store cannot distinguish a dead holder from an unresponsive holder, so the lease has
//! to expire. A process on the same host can tell the difference: `SO_PEERPIDFD` returns,
//! race-free, a pidfd of the process that listens on a Unix socket, and the pidfd becomes readable
//! when that process's last thread has exited. So each process listens on an abstract socket named
//! after its incarnation (a random id, which the store publishes), and a waiting candidate connects
//! to get the holder's pidfd. EOF, a refused connection or a missing name prove nothing.
//!
//! Only a process of the same user, or of root, is trusted. Such a process could impersonate the
//! holder, but could equally access the store with this user's permissions.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io,
    os::{fd::OwnedFd, unix::ffi::OsStringExt},
    path::PathBuf,
};

use nix::sys::socket::{getsockopt, sockopt};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::geteuid,
};
use tenure_core::{ElectionName, Incarnation, backend::HeldLease};
use tokio::{
    io::unix::AsyncFd,
    net::{UnixListener, UnixStream},
    task::JoinSet,
};

use crate::system;

/// Maximum number of cached processes; more than the number of holders that one process waits for.
const MAX_WATCHED: usize = 4096;

/// What is known of another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerStatus {
    /// The process is being watched, or its pidfd is being requested.
    Watched,
    /// The process cannot be observed from here.
    Unobservable,
    Dead,
}

/// Watches the holders that this process waits for.
#[derive(Debug)]
pub(super) struct HolderDeathWatcher {
    own_process: Incarnation,
    peers: BTreeMap<Incarnation, PeerStatus>,
    watched_tenures: BTreeMap<ElectionName, HeldLease>,
    watchers: JoinSet<(Incarnation, PeerStatus)>,
}

impl HolderDeathWatcher {
    pub(super) fn new(own_process: Incarnation) -> Self {
        let peers = BTreeMap::new();
        let watched_tenures = BTreeMap::new();
        Self { own_process, peers, watched_tenures, watchers: JoinSet::new() }
    }

    /// Lets other processes on this host prove this process's death.
    pub(super) fn listen(&self) -> io::Result<()> {
        let listener = UnixListener::bind(socket_address(self.own_process))?;
        // A peer takes the pidfd and disconnects. The task ends with the lease worker's runtime.
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        Ok(())
    }

    /// Watches the holder of a followed election. Returns `lease`, the held tenure, if its process
    /// is already dead.
    pub(super) fn watch_holder(&mut self, lease: HeldLease) -> Option<HeldLease> {
        let process = lease.session.process;
        if process == self.own_process {
            self.watched_tenures.remove(&lease.election);
            return None;
        }
        let status = self.peers.get(&process).copied();
        if status.is_none() {
            if self.peers.len() >= MAX_WATCHED {
                self.peers.retain(|_, status| *status == PeerStatus::Watched);
            }
            self.peers.insert(process, PeerStatus::Watched);
            self.watchers.spawn(async move { (process, watch_process(process).await) });
        }
        if status == Some(PeerStatus::Dead) {
            return Some(lease);
        }
        self.watched_tenures.insert(lease.election.clone(), lease);
        None
    }

    /// Stops tracking an election that is vacant or no longer followed.
    pub(super) fn forget(&mut self, election: &ElectionName) {
        self.watched_tenures.remove(election);
    }

    /// Waits for a watched process to die, and returns the tenures that it held. Cancel safe.
    pub(super) async fn next_death(&mut self) -> Vec<HeldLease> {
        loop {
            match self.watchers.join_next().await {
                Some(Ok((process, status))) => {
                    self.peers.insert(process, status);
                    if status == PeerStatus::Dead {
                        let is_dead = |lease: &HeldLease| lease.session.process == process;
                        let dead_tenures = self
                            .watched_tenures
                            .values()
                            .filter(|lease| is_dead(lease))
                            .cloned()
                            .collect();
                        self.watched_tenures.retain(|_, lease| !is_dead(lease));
                        return dead_tenures;
                    }
                }
                // A task that panicked proves nothing.
                Some(Err(_)) => {}
                None => core::future::pending().await,
            }
        }
    }
}

/// An abstract socket name, so there is no file to clean up or to squat on.
fn socket_address(process: Incarnation) -> PathBuf {
    let name = format!("\0tenure/{:016x}", process.get());
    PathBuf::from(OsString::from_vec(name.into_bytes()))
}

async fn watch_process(process: Incarnation) -> PeerStatus {
    match open_pidfd(process).await {
        Some(pidfd) => wait_for_exit(&pidfd).await,
        None => PeerStatus::Unobservable,
    }
}

/// Gets a pidfd for the process that listens under this incarnation. Returns `None` if there is no
/// such process in this PID namespace, if it belongs to another user, or before Linux 6.5.
async fn open_pidfd(process: Incarnation) -> Option<AsyncFd<OwnedFd>> {
    let stream = UnixStream::connect(socket_address(process)).await.ok()?;
    let peer = getsockopt(&stream, sockopt::PeerCredentials).ok()?;
    if peer.pid() == 0 || ![0, geteuid().as_raw()].contains(&peer.uid()) {
        return None;
    }
    let pidfd = getsockopt(&stream, sockopt::PeerPidfd).ok()?;
    system::register(pidfd).ok()
}

async fn wait_for_exit(pidfd: &AsyncFd<OwnedFd>) -> PeerStatus {
    loop {
        let Ok(mut guard) = pidfd.readable().await else { return PeerStatus::Unobservable };
        let mut fds = [PollFd::new(pidfd.get_ref(), PollFlags::IN)];
        let poll_result = poll(&mut fds, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
        if poll_result.is_ok() && fds[0].revents().contains(PollFlags::IN) {
            return PeerStatus::Dead;
        }
        guard.clear_ready();
    }
}

//! Identifies the local process behind a connection, and watches for its exit with a pidfd.

use std::{fs, io, net::SocketAddr, os::fd::OwnedFd, path::PathBuf};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, pidfd_open},
};
use tenure_quorum::transport::{SocketOwner, this_host};
use tokio::io::{Interest, unix::AsyncFd};

/// A pidfd, which is immune to pid reuse.
#[derive(Debug)]
pub(super) struct Process(AsyncFd<OwnedFd>);

/// The process that a client claims to be. A proxy has a different pid, and a process with the same
/// pid on another host has a different start time.
#[derive(Debug, Clone)]
pub(super) struct ClaimedProcess {
    pub(super) pid: i32,
    /// The start time, in clock ticks since boot.
    pub(super) started: Option<u64>,
    /// The boot id of the process's machine, a dot, and its pid namespace as `/proc/self/ns/pid`
    /// names it.
    pub(super) host: Option<String>,
}

impl Process {
    /// Finds the process that holds the peer's socket: the claimed one, or else its only holder.
    /// This may scan all processes, so it runs on a blocking thread.
    ///
    /// # Errors
    /// A message, if there is no holder or several: the death of one of several would prove little.
    pub(super) async fn of(
        peer: SocketAddr,
        local: SocketAddr,
        claim: Option<ClaimedProcess>,
    ) -> Result<Self, String> {
        let found = tokio::task::spawn_blocking(move || find(peer, local, claim)).await;
        let pidfd = found.map_err(|error| error.to_string())??;
        // The replacement for `with_interest` is `unsafe`, and requires only what `OwnedFd`
        // guarantees.
        #[allow(deprecated)]
        let pidfd = AsyncFd::with_interest(pidfd, Interest::READABLE);
        pidfd.map(Self).map_err(|error| error.to_string())
    }

    /// Waits until the process has exited. Cancel safe.
    pub(super) async fn exited(&self) {
        loop {
            let Ok(mut guard) = self.0.readable().await else {
                // Its death can no longer be proved, so the lease must expire.
                return std::future::pending().await;
            };
            if is_dead(self.0.get_ref()) {
                return;
            }
            guard.clear_ready();
        }
    }
}

fn is_dead(process: &OwnedFd) -> bool {
    let mut fds = [PollFd::new(process, PollFlags::IN)];
    let result = poll(&mut fds, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
    result.is_ok() && fds[0].revents().contains(PollFlags::IN)
}

fn find(
    peer: SocketAddr,
    local: SocketAddr,
    claim: Option<ClaimedProcess>,
) -> Result<OwnedFd, String> {
    let owner = SocketOwner::of(peer, local).ok_or("it is not on this machine")?;
    let link = PathBuf::from(format!("socket:[{}]", owner.inode));
    let ClaimedProcess { pid, started, host } = match claim {
        Some(claim) => claim,
        None => ClaimedProcess { pid: only_holder(&link)?, started: None, host: None },
    };
    let raw_pid = Pid::from_raw(pid.max(0)).ok_or("its pid is not valid")?;
    let pidfd = pidfd_open(raw_pid, PidfdFlags::empty()).map_err(|error| error.to_string())?;
    let this = this_host();
    let is_same_host =
        host.map(|host| host == format!("{}.pid:[{}]", this.boot, this.pid_namespace));
    let is_same_start = started.map(|started| start_time(pid) == Some(started));
    let is_match = match fs::read_dir(format!("/proc/{pid}/fd")) {
        // Another user's file descriptors are hidden. Host, namespace, pid and start time identify
        // the process.
        Err(_) => is_same_host == Some(true) && is_same_start == Some(true),
        Ok(_) => {
            is_same_host != Some(false) && is_same_start != Some(false) && holds_socket(pid, &link)
        }
    };
    // The pid cannot have been reused while the process is alive.
    if is_match && !is_dead(&pidfd) {
        Ok(pidfd)
    } else {
        Err(format!("process {pid} does not hold this connection"))
    }
}

fn only_holder(link: &PathBuf) -> Result<i32, String> {
    let entries = fs::read_dir("/proc").map_err(|error| error.to_string())?;
    let pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    let holders: Vec<i32> = pids.filter(|pid| holds_socket(*pid, link)).collect();
    match holders[..] {
        [pid] => Ok(pid),
        [] => Err(String::from("this server cannot see its process")),
        _ => Err(format!("{} processes share the connection", holders.len())),
    }
}

/// Field 22 of `/proc/PID/stat`. Field 2, the name in parentheses, may contain anything.
fn start_time(pid: i32) -> Option<u64> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()
}

/// Whether a process has this socket open.
fn holds_socket(pid: i32, link: &PathBuf) -> bool {
    let open = |entry: io::Result<fs::DirEntry>| fs::read_link(entry.ok()?.path()).ok();
    let Ok(mut files) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    files.any(|entry| open(entry).is_some_and(|file| file == *link))
}

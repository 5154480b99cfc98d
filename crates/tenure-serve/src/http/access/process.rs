//! Identifies the local process behind a connection, and watches for its exit with a pidfd.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    net::SocketAddr,
    os::fd::OwnedFd,
    sync::atomic::{AtomicU32, Ordering},
};

use parking_lot::Mutex;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, pidfd_open},
};
use tenure_quorum::transport::{SocketOwner, this_host};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::Semaphore,
};

/// Limits the threads that read `/proc`, so that a burst of clients leaves the processor to the
/// threads that renew leases.
static LOOKUPS: Semaphore = Semaphore::const_new(2);

/// A client process, tracked by pidfd so that pid reuse cannot affect it.
#[derive(Debug)]
pub(crate) struct Process(AsyncFd<OwnedFd>);

/// The identity that a client reports for its own process.
///
/// It is verified so that the server does not watch the wrong process: the pid rules out a local
/// proxy, and the start time rules out a process that only shares its pid with a remote client.
#[derive(Debug, Clone)]
pub(crate) struct ClaimedProcess {
    pub(crate) pid: i32,
    /// The start time, in clock ticks since boot.
    pub(crate) start_ticks: Option<u64>,
    /// The machine's boot id and the process's pid namespace, as `BOOT_ID.pid:[INODE]`.
    pub(crate) host: Option<String>,
}

impl Process {
    /// Finds the process at the client end of a connection. With a `claim`, verifies that process.
    /// Without one, scans `/proc` for the only process that has the socket open. Runs on a blocking
    /// thread.
    ///
    /// # Errors
    /// Fails if the client is not local, the claim does not match, or the scan does not find
    /// exactly one process. If several share the socket, the exit of one does not prove that the
    /// client's work has stopped.
    pub(crate) async fn from_connection(
        peer: SocketAddr,
        local: SocketAddr,
        claim: Option<ClaimedProcess>,
    ) -> Result<Self, String> {
        let _permit = LOOKUPS.acquire().await;
        let found =
            tokio::task::spawn_blocking(move || open_client_pidfd(peer, local, claim)).await;
        let pidfd = found.map_err(|error| error.to_string())??;
        // `with_interest` is deprecated in favour of an `unsafe` function. It is sound here,
        // because `OwnedFd` meets that function's safety requirements.
        #[allow(deprecated)]
        let pidfd = AsyncFd::with_interest(pidfd, Interest::READABLE);
        pidfd.map(Self).map_err(|error| error.to_string())
    }

    /// Waits until the process has exited. Cancel safe.
    pub(crate) async fn exited(&self) {
        loop {
            let Ok(mut guard) = self.0.readable().await else {
                // The exit can no longer be detected. Never return, so that only a release, a
                // disconnect or missing checks end the tenure.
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

fn open_client_pidfd(
    peer: SocketAddr,
    local: SocketAddr,
    claim: Option<ClaimedProcess>,
) -> Result<OwnedFd, String> {
    let owner = SocketOwner::of(peer, local).ok_or("the client is not on this machine")?;
    let link = OsString::from(format!("socket:[{}]", owner.inode));
    let ClaimedProcess { pid, start_ticks, host } = match claim {
        Some(claim) => claim,
        None => ClaimedProcess { pid: only_holder(&link)?, start_ticks: None, host: None },
    };
    let raw_pid = Pid::from_raw(pid.max(0)).ok_or("the client's pid is not valid")?;
    let pidfd = pidfd_open(raw_pid, PidfdFlags::empty()).map_err(|error| error.to_string())?;
    let local_host = this_host();
    let is_same_host =
        host.map(|host| host == format!("{}.pid:[{}]", local_host.boot, local_host.pid_namespace));
    let is_same_start = start_ticks.map(|start_ticks| start_time(pid) == Some(start_ticks));
    let is_match = match fs::read_dir(format!("/proc/{pid}/fd")) {
        // Another user's file descriptors are not readable, so the socket cannot be checked.
        // Require the claimed host and start time to match instead.
        Err(_) => is_same_host == Some(true) && is_same_start == Some(true),
        Ok(_) => {
            is_same_host != Some(false)
                && is_same_start != Some(false)
                && holds_socket_among_many(pid, &link)
        }
    };
    // If the process is still alive, its pid was not reused during the checks above.
    if is_match && !is_dead(&pidfd) {
        Ok(pidfd)
    } else {
        Err(format!("process {pid} does not hold this connection"))
    }
}

/// The pid of the only process that has this socket open.
fn only_holder(link: &OsString) -> Result<i32, String> {
    let entries = fs::read_dir("/proc").map_err(|error| error.to_string())?;
    let pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    let holders: Vec<i32> = pids.filter(|pid| holds_socket(*pid, link)).collect();
    match holders[..] {
        [pid] => Ok(pid),
        [] => Err(String::from("this server cannot see the client's process")),
        _ => Err(format!("{} processes share the connection", holders.len())),
    }
}

/// Reads the start time, field 22 of `/proc/PID/stat`. Fields are counted from the last `)`,
/// because the process name in field 2 may contain spaces and parentheses.
fn start_time(pid: i32) -> Option<u64> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()
}

fn holds_socket(pid: i32, link: &OsString) -> bool {
    open_files(pid).any(|(file, _)| file == *link)
}

/// The number of the descriptor at which a client's socket was last found.
static LAST_DESCRIPTOR: AtomicU32 = AtomicU32::new(0);
/// The result of the last full scan of a client's descriptors, as a map from file to number.
static SEEN_FILES: Mutex<BTreeMap<OsString, u32>> = Mutex::new(BTreeMap::new());
/// How far to search on each side of [`LAST_DESCRIPTOR`]. A client's concurrent requests arrive out
/// of order, so the very next number is often not the right one.
const NEARBY_DESCRIPTORS: u32 = 64;

/// Like [`holds_socket`], for a process that may have thousands of sockets. Scanning them all for each
/// of its candidates would take quadratic time. So this first tries the number from the last scan, and
/// those near the last match. Both are only hints: every match is confirmed in `/proc`.
fn holds_socket_among_many(pid: i32, link: &OsString) -> bool {
    let is_socket = |number: &u32| file_at(pid, *number).as_ref() == Some(link);
    let (seen, last) = (SEEN_FILES.lock().remove(link), LAST_DESCRIPTOR.load(Ordering::Relaxed));
    let nearby =
        (0..NEARBY_DESCRIPTORS).flat_map(|step| [last.saturating_sub(step), last + step + 1]);
    let found = seen.into_iter().chain(nearby).find(is_socket).or_else(|| {
        let mut files: BTreeMap<_, _> = open_files(pid).collect();
        let found = files.remove(link);
        *SEEN_FILES.lock() = files;
        found
    });
    found.inspect(|number| LAST_DESCRIPTOR.store(*number, Ordering::Relaxed)).is_some()
}

fn open_files(pid: i32) -> impl Iterator<Item = (OsString, u32)> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    numbers.filter_map(move |number| Some((file_at(pid, number)?, number)))
}

fn file_at(pid: i32, number: u32) -> Option<OsString> {
    fs::read_link(format!("/proc/{pid}/fd/{number}")).ok().map(Into::into)
}

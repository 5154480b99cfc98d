//! The process at the other end of a connection on this machine, held so that its death is seen.

use std::{fs, io, net::SocketAddr, os::fd::OwnedFd, path::PathBuf};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, pidfd_open},
};
use tenure_quorum::transport::{SocketOwner, this_host};
use tokio::io::{Interest, unix::AsyncFd};

/// A process, whatever becomes of its number.
#[derive(Debug)]
pub(super) struct Process(AsyncFd<OwnedFd>);

/// Which process a client says that it is. A proxy has another number, and if it has the same one on
/// another machine, it was started at another time.
#[derive(Debug, Clone)]
pub(super) struct Claim {
    pub(super) pid: i32,
    /// Ticks from the start of its machine to its own.
    pub(super) started: Option<u64>,
    /// The boot id of the process's machine, a dot, and its pid namespace as `/proc/self/ns/pid`
    /// names it.
    pub(super) host: Option<String>,
}

impl Process {
    /// Finds the process that has the other end: the claimed one, or else the only one. That looks
    /// through all of them: not on the thread that serves others.
    ///
    /// # Errors
    /// In words, when there is none or several: the death of one of them would prove little.
    pub(super) async fn of(
        other: SocketAddr,
        own: SocketAddr,
        claim: Option<Claim>,
    ) -> Result<Self, String> {
        let found = tokio::task::spawn_blocking(move || find(other, own, claim)).await;
        let handle = found.map_err(|error| error.to_string())??;
        // The successor of `with_interest` is `unsafe`, and asks for just what `OwnedFd` promises.
        #[allow(deprecated)]
        let handle = AsyncFd::with_interest(handle, Interest::READABLE);
        handle.map(Self).map_err(|error| error.to_string())
    }

    /// Waits until it is dead. Cancel safe.
    pub(super) async fn death(&self) {
        loop {
            let Ok(mut guard) = self.0.readable().await else {
                // Nothing can be proved any more: the lease must run out.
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
    let mut asked = [PollFd::new(process, PollFlags::IN)];
    let answer = poll(&mut asked, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
    answer.is_ok() && asked[0].revents().contains(PollFlags::IN)
}

fn find(other: SocketAddr, own: SocketAddr, claim: Option<Claim>) -> Result<OwnedFd, String> {
    let owner = SocketOwner::of(other, own).ok_or("it is not on this machine")?;
    let link = PathBuf::from(format!("socket:[{}]", owner.inode));
    let Claim { pid, started, host } = match claim {
        Some(claim) => claim,
        None => Claim { pid: only_holder(&link)?, started: None, host: None },
    };
    let number = Pid::from_raw(pid.max(0)).ok_or("it has no number")?;
    let handle = pidfd_open(number, PidfdFlags::empty()).map_err(|error| error.to_string())?;
    let here = this_host();
    let is_here = host.map(|host| host == format!("{}.pid:[{}]", here.boot, here.pid_namespace));
    let is_that_start = started.map(|started| start_of(pid) == Some(started));
    let is_it = match fs::read_dir(format!("/proc/{pid}/fd")) {
        // The files of another user are hidden. Machine, namespace, number and start name one process.
        Err(_) => is_here == Some(true) && is_that_start == Some(true),
        Ok(_) => is_here != Some(false) && is_that_start != Some(false) && holds(pid, &link),
    };
    // While the process lives, its number belongs to no other.
    match is_it && !is_dead(&handle) {
        true => Ok(handle),
        false => Err(format!("process {pid} does not hold this connection")),
    }
}

fn only_holder(link: &PathBuf) -> Result<i32, String> {
    let all = fs::read_dir("/proc").map_err(|error| error.to_string())?;
    let numbers = all.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    let holders: Vec<i32> = numbers.filter(|pid| holds(*pid, link)).collect();
    match holders[..] {
        [pid] => Ok(pid),
        [] => Err(String::from("this server cannot see its process")),
        _ => Err(format!("{} processes share the connection", holders.len())),
    }
}

/// Field 22 of a process's `stat`. The second, its name in brackets, may hold anything.
fn start_of(pid: i32) -> Option<u64> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()
}

/// Whether a process has this socket open.
fn holds(pid: i32, link: &PathBuf) -> bool {
    let open = |entry: io::Result<fs::DirEntry>| fs::read_link(entry.ok()?.path()).ok();
    let Ok(mut files) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    files.any(|entry| open(entry).is_some_and(|file| file == *link))
}

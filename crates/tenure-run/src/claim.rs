//! Ensures one leader among a user's processes, even if they do not share a file system.
//!
//! A service with a private `/var/tmp` (`PrivateTmp=`), or a container on the host's network, locks
//! files that other processes cannot see. An abstract unix socket name is unique in its network
//! namespace regardless of mounts, and the kernel frees it when its owner dies.

use std::{ffi::OsString, io, os::unix::ffi::OsStringExt, path::PathBuf, time::Duration};

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use rustix::process::geteuid;
use tenure_command::targets::files;
use tenure_core::ElectionName;
use tokio::{
    net::{UnixListener, UnixStream},
    time::{Instant, sleep},
};

/// How long to wait for the previous leader's socket to close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

/// Holds the socket name until dropped. Connections are never accepted.
#[derive(Debug)]
pub(crate) struct SocketLock(#[allow(dead_code)] UnixListener);

/// Locks an election that this process has won in the file store. Returns `None` if the kernel
/// refuses, or another user has taken the socket name; then only the file lock applies.
///
/// # Errors
/// If another process of this user leads the election in another directory. The message says how to
/// fix that.
pub(crate) async fn lock_election(election: &ElectionName) -> Result<Option<SocketLock>, String> {
    // With explicit directories, separate elections of one name may be intended.
    if files::dir_from_env().is_some() {
        return Ok(None);
    }
    let name = socket_address(election);
    let started_at = Instant::now();
    loop {
        match UnixListener::bind(&name) {
            Ok(listener) => return Ok(Some(SocketLock(listener))),
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => return Ok(None),
            Err(_) if started_at.elapsed() < CLOSE_TIMEOUT => sleep(CLOSE_TIMEOUT / 50).await,
            Err(_) => break,
        }
    }
    let process = match UnixStream::connect(&name).await {
        Ok(stream) => match getsockopt(&stream, PeerCredentials) {
            Ok(peer) if peer.uid() == geteuid().as_raw() => match peer.pid() {
                // The holder is outside this PID namespace.
                0 => String::from("another process"),
                pid => format!("process {pid}"),
            },
            _ => return Ok(None),
        },
        // The holder's listen backlog is full.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => String::from("another process"),
        Err(_) => return Ok(None),
    };
    Err(format!(
        "{process} of this user leads {election} in files that this process cannot see, for \
         example in a container or a service with a private /tmp. Give both the same directory: \
         --url file:///DIRECTORY"
    ))
}

fn socket_address(election: &ElectionName) -> PathBuf {
    // Hash with FNV-1a: election names can be longer than a socket name.
    let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = election.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    let name = format!("\0tenure/{}/{hash:016x}", geteuid().as_raw());
    PathBuf::from(OsString::from_vec(name.into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_one_process_can_lock_an_election() {
        let name =
            |name: &str| ElectionName::new(format!("{name}-{}", std::process::id())).unwrap();
        let first = lock_election(&name("a")).await.unwrap();
        assert!(first.is_some() && lock_election(&name("b")).await.unwrap().is_some());
        let error = lock_election(&name("a")).await.unwrap_err();
        assert!(error.contains(&format!("process {} ", std::process::id())), "{error}");
        drop(first);
        assert!(lock_election(&name("a")).await.unwrap().is_some());
    }
}

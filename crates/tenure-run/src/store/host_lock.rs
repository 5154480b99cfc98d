//! Finds this host's other candidates. That ensures one leader among a user's processes, even if
//! they do not share a file system, and shows when an address competes with a service.
//!
//! A service with a private `/var/tmp` (`PrivateTmp=`), or a container on the host's network, locks
//! files that other processes cannot see. An abstract unix socket name is unique in its network
//! namespace regardless of mounts, and the kernel frees it when its owner dies.

use std::{
    ffi::OsString,
    fmt::Display,
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStringExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    path::PathBuf,
    time::Duration,
};

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use rustix::process::geteuid;
use tenure_command::targets::files;
use tenure_core::ElectionName;
use tokio::{
    net::{UnixListener, UnixStream},
    time::{Instant, sleep},
};

use crate::settings::{Settings, WorkKind};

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

/// Binds a socket name that says whether this candidate is a service or an address without a command.
/// `report_clash` in other processes looks for it.
pub(crate) fn advertise(settings: &Settings) -> Option<UnixDatagram> {
    let socket = UnixDatagram::bind_addr(&role_addresses(settings)?.0).ok();
    report_clash(settings);
    socket
}

/// Logs an error if this host has both a service and a bare address in the election. It refuses
/// nothing: the two may use different stores, and any user can bind these names.
pub(crate) fn report_clash(settings: &Settings) {
    let Some((_, other)) = role_addresses(settings) else { return };
    if UnixDatagram::unbound().and_then(|socket| socket.connect_addr(&other)).is_ok() {
        tracing::error!(
            "this host has both a service and an address named {}. In one store only one of them \
             leads, so either the service runs nowhere or nobody has the address. Rename the \
             address's election, or give the service --address instead",
            settings.election
        );
    }
}

/// The socket names of this candidate's role, and of the other role.
fn role_addresses(settings: &Settings) -> Option<(SocketAddr, SocketAddr)> {
    let options = &settings.options;
    let has_command = !options.command.is_empty() || options.child.shell.is_some();
    let (own, other) = if has_command { ("service", "address") } else { ("address", "service") };
    let address = |role| SocketAddr::from_abstract_name(socket_name(role, &settings.election)).ok();
    address(own).zip(address(other)).filter(|_| settings.work_kind() == WorkKind::Service)
}

fn socket_address(election: &ElectionName) -> PathBuf {
    let name = format!("\0{}", socket_name(geteuid().as_raw(), election));
    PathBuf::from(OsString::from_vec(name.into_bytes()))
}

fn socket_name(scope: impl Display, election: &ElectionName) -> String {
    // Hash with FNV-1a: election names can be longer than a socket name.
    let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = election.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    format!("tenure/{scope}/{hash:016x}")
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

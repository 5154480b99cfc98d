//! One leader among the processes of a user, also where they do not see the same files.
//!
//! A service with a `/var/tmp` of its own (`PrivateTmp=`), or a container on the network of its host, locks
//! files that nobody else sees. A name among the abstract unix sockets belongs to one process of a
//! network namespace, whatever it sees of the disk, and the kernel takes it back when that one dies.

use std::{ffi::OsString, io, os::unix::ffi::OsStringExt, path::PathBuf, time::Duration};

use rustix::{net::sockopt::socket_peercred, process::geteuid};
use tenure_command::place::files;
use tenure_core::ElectionName;
use tokio::{
    net::{UnixListener, UnixStream},
    time::{Instant, sleep},
};

/// The last leader is dead, or has given up, and its socket is about to be closed.
const CLOSING: Duration = Duration::from_millis(100);

/// Lasts until it is dropped. Nobody is answered there.
#[derive(Debug)]
pub(crate) struct Claim(#[allow(dead_code)] UnixListener);

/// Claims an election for the process that was elected in its files. None where the kernel, or another user
/// who has taken the name, does not allow it: then the files alone count.
///
/// # Errors
/// When another process of this user leads it in other files, with what to do about that.
pub(crate) async fn claim(election: &ElectionName) -> Result<Option<Claim>, String> {
    // Whoever names a directory means that one, and may mean several.
    if files::named_dir().is_some() {
        return Ok(None);
    }
    let (name, begun) = (address(election), Instant::now());
    loop {
        match UnixListener::bind(&name) {
            Ok(listener) => return Ok(Some(Claim(listener))),
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => return Ok(None),
            Err(_) if begun.elapsed() < CLOSING => sleep(CLOSING / 50).await,
            Err(_) => break,
        }
    }
    let process = match UnixStream::connect(&name).await {
        Ok(stream) => match socket_peercred(&stream) {
            Ok(peer) if peer.uid == geteuid() => format!("process {}", peer.pid.as_raw_nonzero()),
            _ => return Ok(None),
        },
        // The holder of the claim was asked so often that its queue is full.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => String::from("another process"),
        Err(_) => return Ok(None),
    };
    Err(format!(
        "{process} of this user leads {election} in files that this one does not see, from a service with a \
         /tmp of its own or a container, say. Give both the same directory: --url file:///DIRECTORY"
    ))
}

fn address(election: &ElectionName) -> PathBuf {
    // FNV-1a: names may be longer than that of a socket.
    let mix = |sum: u64, byte| (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let number = election.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    let name = format!("\0tenure/{}/{number:016x}", geteuid().as_raw());
    PathBuf::from(OsString::from_vec(name.into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_process_at_a_time_has_an_election_whatever_files_it_sees() {
        let name =
            |name: &str| ElectionName::new(format!("{name}-{}", std::process::id())).unwrap();
        let first = claim(&name("a")).await.unwrap();
        assert!(first.is_some() && claim(&name("b")).await.unwrap().is_some());
        let why = claim(&name("a")).await.unwrap_err();
        assert!(why.contains(&format!("process {} ", std::process::id())), "{why}");
        drop(first);
        assert!(claim(&name("a")).await.unwrap().is_some());
    }
}

//! Finds the local user at the other end of a loopback connection.
//!
//! Unlike a socket file, a TCP port is open to all users. The kernel reports who owns the peer's
//! socket.

use std::net::SocketAddr;

use tenure_quorum::transport::SocketOwner;

/// The uid that the kernel reports for users that are not mapped in this user namespace.
const OVERFLOW_UID: u32 = 65_534;

/// Whether the other end belongs to the user of this process, or to root.
pub(crate) fn is_same_user_or_root(peer: SocketAddr, local: SocketAddr) -> bool {
    // Look up twice: a socket that is closed during the lookup may appear to belong to root.
    let lookup = || SocketOwner::of(peer, local);
    let (Some(first), Some(second)) = (lookup(), lookup()) else { return false };
    let euid = rustix::process::geteuid().as_raw();
    first == second && (first.user == euid || first.user == 0) && is_one_user(first.user)
}

/// The overflow uid is also that of the user `nobody`, and only that if every user is mapped.
fn is_one_user(uid: u32) -> bool {
    let maps_all = |map: String| map.split_whitespace().eq(["0", "0", "4294967295"]);
    uid != OVERFLOW_UID || std::fs::read_to_string("/proc/self/uid_map").is_ok_and(maps_all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn peer_socket_belongs_to_this_user_only_while_it_is_open() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let Ok(listener) = TcpListener::bind(address) else { continue };
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (server_socket, peer) = listener.accept().unwrap();
            let local = server_socket.local_addr().unwrap();
            let is_mapped = is_one_user(rustix::process::geteuid().as_raw());
            assert_eq!(is_same_user_or_root(peer, local), is_mapped, "{address}");
            drop(client);
            assert!(!is_same_user_or_root(peer, local), "{address}: closed");
        }
    }
}

//! Identifies the other end of a connection: its address, its certificate and its local user.

use std::net::SocketAddr;

use hyper::http::request::Parts;
use tenure_quorum::transport::SocketOwner;

/// The uid that the kernel reports for users that are not mapped in this user namespace.
const OVERFLOW_UID: u32 = 65_534;

/// What is known about a connection before it sends a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller {
    /// The client's address.
    pub(crate) peer: SocketAddr,
    /// This port's address.
    pub(crate) local: SocketAddr,
    /// The caller presented a certificate that this port trusts.
    pub(crate) has_client_cert: bool,
    /// The port belongs to one application, so other users may not even read.
    pub(crate) is_private: bool,
}

/// A request extension with the name in the caller's certificate.
#[derive(Debug, Clone)]
pub(crate) struct CertificateName(pub(crate) String);

impl Caller {
    pub(super) fn is_local(&self) -> bool {
        self.peer.ip().to_canonical().is_loopback()
    }

    /// Describes the caller for the log of operator actions.
    pub(crate) fn describe(&self, request: &Parts) -> String {
        let peer = self.peer;
        match (request.extensions.get(), SocketOwner::of(peer, self.local)) {
            (Some(CertificateName(name)), _) => format!("{name} at {peer} over HTTP"),
            (None, Some(owner)) => format!("user {} at {peer} over HTTP", owner.user),
            (None, None) => format!("{peer} over HTTP"),
        }
    }
}

/// Whether the other end of a loopback connection belongs to the user of this process, or to root.
/// Unlike a socket file, a TCP port is open to all users, so this asks the kernel who owns that end.
pub(super) fn is_same_user_or_root(peer: SocketAddr, local: SocketAddr) -> bool {
    // Look up twice: a socket that is closed during the lookup may appear to belong to root.
    let lookup = || SocketOwner::of(peer, local);
    let (Some(first), Some(second)) = (lookup(), lookup()) else { return false };
    let euid = rustix::process::geteuid().as_raw();
    first == second && (first.user == euid || first.user == 0) && is_one_user(first.user)
}

/// In a container, all users that are not mapped share the overflow uid with the user `nobody`. So
/// that uid identifies one user only if every user is mapped.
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

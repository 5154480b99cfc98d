//! The identity of a caller, as far as the kernel and the port can determine it.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
};

use rustix::process::geteuid;
use tenure_quorum::transport::SocketOwner;
use tokio::net::TcpStream;

use super::status::{Code, Status};

/// The peer of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Caller {
    /// The caller's IP address; for IPv6, its /64 network.
    address: IpAddr,
    /// The local uid that owns the caller's socket, if the kernel reports one.
    uid: Option<u32>,
    /// Whether the port trusts the caller: either all callers must authenticate, or the port is
    /// configured to trust everyone.
    is_trusted: bool,
}

impl Caller {
    /// A caller with full rights.
    #[cfg(test)]
    pub(super) const TRUSTED: Self =
        Self { address: IpAddr::V4(Ipv4Addr::LOCALHOST), uid: None, is_trusted: true };

    #[cfg(test)]
    pub(super) const OTHER_USER: Self = Self { uid: Some(7), ..Self::TRUSTED };

    pub(super) fn from_socket(socket: &TcpStream, is_trusted: bool) -> io::Result<Self> {
        let peer = socket.peer_addr()?;
        let local = socket.local_addr()?;
        let ip = peer.ip().to_canonical();
        if !ip.is_loopback() {
            let address = match ip {
                // A single host may own a whole /64.
                IpAddr::V6(ip) => (ip.to_bits() >> 64 << 64).to_be_bytes().into(),
                ip => ip,
            };
            return Ok(Self { address, uid: None, is_trusted });
        }
        let owner = SocketOwner::of(peer, local);
        // If this end is still connected, the peer's port was not reused by another user's socket.
        let uid = owner.filter(|_| socket.peer_addr().is_ok()).map(|owner| owner.user);
        Ok(Self { address: Ipv4Addr::LOCALHOST.into(), uid, is_trusted })
    }

    /// Whether the port must identify the caller by its uid.
    pub(super) fn is_unauthenticated(self) -> bool {
        !self.is_trusted
    }

    /// Every local user can reach a port on loopback. So without a credential, only root and this
    /// process's user may change anything.
    pub(super) fn ensure_may_write(self) -> Result<(), Status> {
        if self.is_trusted || self.uid.is_some_and(|uid| uid == 0 || uid == geteuid().as_raw()) {
            return Ok(());
        }
        let user = self.uid.map_or_else(|| String::from("another user"), |id| format!("user {id}"));
        let message = format!(
            "tenure: only root and the node's user may change anything here, and this is {user}; \
             start the node with --etcd-users, with a ca.crt in --etcd-certs, or with \
             --insecure-listen"
        );
        Err(Status::new(Code::PermissionDenied, message))
    }
}

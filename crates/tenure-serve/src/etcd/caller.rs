//! Who makes a call, as far as the kernel and the port can tell.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
};

use rustix::process::geteuid;
use tenure_quorum::transport::SocketOwner;
use tokio::net::TcpStream;

/// At the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Caller {
    /// The caller's address, or the network of a caller that may have many.
    from: IpAddr,
    /// The user of this machine that the caller belongs to, as far as the kernel can tell.
    pub(super) user: Option<u32>,
    /// The caller shows who it is, or nobody has to.
    is_trusted: bool,
}

impl Caller {
    /// Somebody who may do everything.
    #[cfg(test)]
    pub(super) const TRUSTED: Self =
        Self { from: IpAddr::V4(Ipv4Addr::LOCALHOST), user: None, is_trusted: true };

    #[cfg(test)]
    pub(super) const ANOTHER: Self = Self { user: Some(7), ..Self::TRUSTED };

    pub(super) fn of(socket: &TcpStream, is_trusted: bool) -> io::Result<Self> {
        let (theirs, ours) = (socket.peer_addr()?, socket.local_addr()?);
        let ip = theirs.ip().to_canonical();
        if !ip.is_loopback() {
            let from = match ip {
                // One machine may have all addresses of such a network.
                IpAddr::V6(ip) => (ip.to_bits() >> 64 << 64).to_be_bytes().into(),
                ip => ip,
            };
            return Ok(Self { from, user: None, is_trusted });
        }
        let owner = SocketOwner::of(theirs, ours);
        // While this end is connected, the other one is no stranger's who took its port.
        let user = owner.filter(|_| socket.peer_addr().is_ok()).map(|owner| owner.user);
        Ok(Self { from: Ipv4Addr::LOCALHOST.into(), user, is_trusted })
    }

    /// Whether this port has to find out by itself who the caller is.
    pub(super) fn is_unknown(self) -> bool {
        !self.is_trusted
    }

    /// Whether every lease is as good as its own.
    pub(super) fn may_all(self) -> bool {
        let is_operator = |user| user == 0 || user == geteuid().as_raw();
        self.is_trusted || self.user.is_some_and(is_operator)
    }
}

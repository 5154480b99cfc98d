//! Identifies the user at the other end of a local connection.
//!
//! Every local user can reach a loopback port. Without certificates, the kernel identifies the
//! user: by `SO_PEERCRED` on a Unix socket, and by the owner of the peer's socket on TCP.
//!
//! The peer's socket must be alive and connected, because the kernel reports a closed socket as
//! owned by root. This end must also still be connected after the lookup, or another user might
//! have reused the port pair.

use std::{fs, io, net::IpAddr, net::SocketAddr};

use rustix::{
    net::{
        AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send,
        socket_with,
    },
    process::geteuid,
};

use super::conn::Conn;

/// The peer's user, which determines whether the peer may change anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerUser {
    /// The peer has a certificate, runs as root or as this node's user, or is on another host,
    /// which a node only admits if it is configured to trust all hosts.
    Trusted,
    /// The peer may only read. Holds its uid, if the kernel reports one.
    Other(Option<u32>),
}

impl PeerUser {
    pub(crate) fn of(conn: &Conn) -> Self {
        let owner = match conn {
            Conn::Secure(_) => return Self::Trusted,
            Conn::Unix(unix) => unix.peer_uid(),
            Conn::Tcp(socket) => match (socket.peer_addr(), socket.local_addr()) {
                (Ok(peer), Ok(_)) if !peer.ip().to_canonical().is_loopback() => {
                    return Self::Trusted;
                }
                (Ok(peer), Ok(local)) => SocketOwner::of(peer, local)
                    .filter(|_| socket.peer_addr().is_ok())
                    .map(|owner| owner.user),
                _ => None,
            },
        };
        match owner {
            Some(0) => Self::Trusted,
            Some(user) if user == geteuid().as_raw() => Self::Trusted,
            owner => Self::Other(owner),
        }
    }
}

/// The owner of a local socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketOwner {
    /// The uid.
    pub user: u32,
    /// The socket's inode, as shown in `/proc/PID/fd`.
    pub inode: u32,
}

impl SocketOwner {
    /// The owner of the peer's end of a TCP connection; `None` if that is remote or closed.
    #[must_use]
    pub fn of(peer: SocketAddr, local: SocketAddr) -> Option<Self> {
        let canonical = |socket_addr: SocketAddr| {
            SocketAddr::new(socket_addr.ip().to_canonical(), socket_addr.port())
        };
        let peer = canonical(peer);
        let local = canonical(local);
        query_owner(peer, local).unwrap_or_else(|| scan_proc_net(peer, local))
    }
}

/// Looks up the peer's socket with `sock_diag`. Returns `None` if that is unsupported, as in some
/// sandboxes, which only have `/proc/net/tcp`.
///
/// Returns `Some(None)` if the peer has disconnected. `/proc/net/tcp` would give the same result
/// but blocks the node for about 30 ms, and after an outage many such connections arrive at once.
fn query_owner(peer: SocketAddr, local: SocketAddr) -> Option<Option<SocketOwner>> {
    match sock_diag(peer, local) {
        Ok(Some(socket)) => Some(socket.owner()),
        // If the kernel finds the local socket, `sock_diag` works and the peer's socket is gone.
        _ => matches!(sock_diag(local, peer), Ok(Some(_))).then_some(None),
    }
}

/// The netlink message type of both request and response, from linux/sock_diag.h.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// From the kernel's net/tcp_states.h.
const TCP_ESTABLISHED: u8 = 1;

/// The fields used from an `inet_diag_msg`.
#[derive(Debug)]
struct SocketInfo {
    state: u8,
    owner: SocketOwner,
}

impl SocketInfo {
    /// The owner, unless the socket is closed: the kernel reports those as owned by root.
    fn owner(&self) -> Option<SocketOwner> {
        (self.state == TCP_ESTABLISHED && self.owner.inode != 0).then_some(self.owner)
    }
}

/// Queries a single socket. Takes microseconds, however many sockets exist.
fn sock_diag(peer: SocketAddr, local: SocketAddr) -> io::Result<Option<SocketInfo>> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let kind = Some(netlink::SOCK_DIAG);
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, kind)?;
    send(&socket, &encode_request(peer, local), SendFlags::empty())?;
    let mut response = [0; 256];
    // The kernel queues the response before `send` returns.
    let (_, length) = recv(&socket, &mut response, RecvFlags::empty())?;
    Ok(parse_response(&response[..length]))
}

/// A `nlmsghdr` and an `inet_diag_req_v2` that names both ends of the connection.
fn encode_request(peer: SocketAddr, local: SocketAddr) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(72);
    bytes.extend(72_u32.to_ne_bytes());
    bytes.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    // NLM_F_REQUEST, then a zero sequence number and port id.
    bytes.extend(1_u16.to_ne_bytes());
    bytes.extend([0; 8]);
    // The family, IPPROTO_TCP, no extensions, any state.
    bytes.extend([if peer.is_ipv4() { 2 } else { 10 }, 6, 0, 0]);
    bytes.extend([0xff; 4]);
    bytes.extend(peer.port().to_be_bytes());
    bytes.extend(local.port().to_be_bytes());
    for ip in [peer.ip(), local.ip()] {
        let mut address = [0; 16];
        match ip {
            IpAddr::V4(ip) => address[..4].copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => address = ip.octets(),
        }
        bytes.extend(address);
    }
    // Any interface, any cookie.
    bytes.extend([0; 4]);
    bytes.extend([0xff; 8]);
    bytes
}

/// Parses a 16-byte `nlmsghdr` followed by an `inet_diag_msg`. The offsets are those of `nlmsg_type` (4),
/// `idiag_state` (17), `idiag_uid` (80) and `idiag_inode` (84).
fn parse_response(response: &[u8]) -> Option<SocketInfo> {
    let read_u32 =
        |offset: usize| response.get(offset..offset + 4)?.try_into().ok().map(u32::from_ne_bytes);
    let kind = response.get(4..6)?.try_into().ok().map(u16::from_ne_bytes)?;
    let state = *response.get(17)?;
    let owner = SocketOwner { user: read_u32(80)?, inode: read_u32(84)? };
    (kind == SOCK_DIAG_BY_FAMILY).then_some(SocketInfo { state, owner })
}

/// Finds the owner of the peer's socket by scanning `/proc/net/tcp` and `/proc/net/tcp6`.
fn scan_proc_net(peer: SocketAddr, local: SocketAddr) -> Option<SocketOwner> {
    ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().find_map(|table| {
        let table = fs::read_to_string(table).ok()?;
        table.lines().find_map(|line| {
            let fields: Vec<_> = line.split_whitespace().collect();
            let [_, local_field, remote_field, "01", _, _, _, user, _, inode, ..] = fields[..]
            else {
                return None;
            };
            let matches = inode != "0"
                && parse_proc_address(local_field)? == peer
                && parse_proc_address(remote_field)? == local;
            let owner = SocketOwner { user: user.parse().ok()?, inode: inode.parse().ok()? };
            matches.then_some(owner)
        })
    })
}

/// Parses `0100007F:1CE8`: 32-bit words in native byte order, then the port.
fn parse_proc_address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut octets = Vec::new();
    for offset in (0..ip.len()).step_by(8) {
        octets.extend(u32::from_str_radix(ip.get(offset..offset + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&octets[..]) {
        Ok(four) => IpAddr::from(four),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&octets[..]).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use tenure_test_support::wait_until;

    use super::*;

    /// Returns the dialling and the accepted end of a connection.
    fn connection(address: &str) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind(address).unwrap();
        let dialled = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (dialled, listener.accept().unwrap().0)
    }

    #[test]
    fn sock_diag_and_proc_report_the_owner_of_live_sockets_only() {
        let own_uid = Some(geteuid().as_raw());
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let (dialled, accepted) = connection(address);
            let peer = accepted.peer_addr().unwrap();
            let local = accepted.local_addr().unwrap();
            let owner = query_owner(peer, local).unwrap();
            assert_eq!(owner.map(|owner| owner.user), own_uid, "{address}");
            assert_eq!(scan_proc_net(peer, local), owner, "{address}");
            // Swapping the addresses finds this end's socket.
            let local_owner = query_owner(local, peer).unwrap();
            assert!(
                local_owner != owner && local_owner.map(|owner| owner.user) == own_uid,
                "{address}"
            );
            drop(dialled);
            // `sock_diag` reports that the socket is gone, so no fallback to /proc is needed.
            // It lives on briefly in a child that another test is starting.
            wait_until("the socket to close", || query_owner(peer, local) == Some(None));
            assert_eq!(scan_proc_net(peer, local), None, "{address}");
        }
    }
}

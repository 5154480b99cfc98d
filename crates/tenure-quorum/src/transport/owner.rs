//! The user whose process is at the other end of a connection that never leaves this machine.
//!
//! A port on loopback is open to every user of the machine. Without certificates the kernel names
//! the user: over a socket file by the credentials of the process, over TCP by the owner of the
//! socket at the other end.
//!
//! That socket must be seen alive and connected: one that its process has closed has no owner any
//! more, and the kernel shows it as root's. Afterwards this end must still be connected, too, or
//! the same pair of ports might belong to another user by now.

use std::{fs, io, net::IpAddr, net::SocketAddr};

use rustix::{
    net::{
        AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send,
        socket_with, sockopt::socket_peercred,
    },
    process::geteuid,
};

use super::conn::Conn;

/// The owner of a connection, as far as that decides what it may do beside speaking for itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The other end may speak as a node, and as an operator: it has a certificate, belongs to root
    /// or to this node's own user, or comes from another machine, which is let in only by a node
    /// that was told to trust them all.
    Trusted,
    /// The other end may do neither: it belongs to this user, as far as the kernel can tell.
    Other(Option<u32>),
}

impl Owner {
    pub(crate) fn of(conn: &Conn) -> Self {
        let owner = match conn {
            Conn::Secure(_) => return Self::Trusted,
            Conn::Unix(_) => socket_peercred(conn).ok().map(|credentials| credentials.uid.as_raw()),
            Conn::Tcp(socket) => match (socket.peer_addr(), socket.local_addr()) {
                (Ok(theirs), Ok(_)) if !theirs.ip().to_canonical().is_loopback() => {
                    return Self::Trusted;
                }
                (Ok(theirs), Ok(ours)) => SocketOwner::of(theirs, ours)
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

/// Who has a socket of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketOwner {
    /// The number of the user.
    pub user: u32,
    /// The number of the socket itself, as processes show it among their open files.
    pub inode: u32,
}

impl SocketOwner {
    /// Who has the other end of a TCP connection; none when that is not on this machine, or closed.
    #[must_use]
    pub fn of(theirs: SocketAddr, ours: SocketAddr) -> Option<Self> {
        let canonical = |it: SocketAddr| SocketAddr::new(it.ip().to_canonical(), it.port());
        let (theirs, ours) = (canonical(theirs), canonical(ours));
        ask(theirs, ours).unwrap_or_else(|| look_up(theirs, ours))
    }
}

/// What the kernel says of the socket at the other end. None when it does not answer such questions,
/// as in some sandboxes, which know only the table.
///
/// Who has hung up has no socket any more. The table would say the same, but takes some 30 ms, in
/// which the node does nothing else; and after an outage many come at once that have hung up.
fn ask(theirs: SocketAddr, ours: SocketAddr) -> Option<Option<SocketOwner>> {
    match ask_kernel(theirs, ours) {
        Ok(Some(socket)) => Some(socket.owner()),
        // A kernel that knows this end would know the other one.
        _ => matches!(ask_kernel(ours, theirs), Ok(Some(_))).then_some(None),
    }
}

/// Type of the question and of its answer; `SOCK_DIAG_BY_FAMILY` in linux/sock_diag.h.
const BY_FAMILY: u16 = 20;
/// `TCP_ESTABLISHED`.
const ESTABLISHED: u8 = 1;

/// What the kernel tells of a socket.
#[derive(Debug)]
struct Socket {
    state: u8,
    owner: SocketOwner,
}

impl Socket {
    /// What is left of a closed one is shown as root's.
    fn owner(&self) -> Option<SocketOwner> {
        (self.state == ESTABLISHED && self.owner.inode != 0).then_some(self.owner)
    }
}

/// Asks for one socket, in microseconds however many there are.
fn ask_kernel(theirs: SocketAddr, ours: SocketAddr) -> io::Result<Option<Socket>> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let kind = Some(netlink::SOCK_DIAG);
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, kind)?;
    send(&socket, &question(theirs, ours), SendFlags::empty())?;
    let mut answer = [0; 256];
    // The kernel has answered before the call above returned.
    let (_, length) = recv(&socket, &mut answer, RecvFlags::empty())?;
    Ok(read(&answer[..length]))
}

/// A `nlmsghdr` and an `inet_diag_req_v2` that names both ends of the connection.
fn question(theirs: SocketAddr, ours: SocketAddr) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(72);
    bytes.extend(72_u32.to_ne_bytes());
    bytes.extend(BY_FAMILY.to_ne_bytes());
    // NLM_F_REQUEST, a number, and nobody's port.
    bytes.extend(1_u16.to_ne_bytes());
    bytes.extend([0; 8]);
    // The family, IPPROTO_TCP, no extensions, any state.
    bytes.extend([if theirs.is_ipv4() { 2 } else { 10 }, 6, 0, 0]);
    bytes.extend([0xff; 4]);
    bytes.extend(theirs.port().to_be_bytes());
    bytes.extend(ours.port().to_be_bytes());
    for ip in [theirs.ip(), ours.ip()] {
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

/// An `inet_diag_msg` behind a `nlmsghdr`.
fn read(answer: &[u8]) -> Option<Socket> {
    let word = |at: usize| answer.get(at..at + 4)?.try_into().ok().map(u32::from_ne_bytes);
    let kind = answer.get(4..6)?.try_into().ok().map(u16::from_ne_bytes)?;
    let (state, owner) = (*answer.get(17)?, SocketOwner { user: word(80)?, inode: word(84)? });
    (kind == BY_FAMILY).then_some(Socket { state, owner })
}

/// Who has the socket at the other end, by the table of all connections.
fn look_up(theirs: SocketAddr, ours: SocketAddr) -> Option<SocketOwner> {
    ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().find_map(|table| {
        let table = fs::read_to_string(table).ok()?;
        table.lines().find_map(|line| {
            let fields: Vec<_> = line.split_whitespace().collect();
            let [_, local, remote, "01", _, _, _, user, _, inode, ..] = fields[..] else {
                return None;
            };
            let is_it = inode != "0" && address(local)? == theirs && address(remote)? == ours;
            let owner = SocketOwner { user: user.parse().ok()?, inode: inode.parse().ok()? };
            is_it.then_some(owner)
        })
    })
}

/// `0100007F:1CE8`: words in the order of this machine, then the port.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut octets = Vec::new();
    for at in (0..ip.len()).step_by(8) {
        octets.extend(u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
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

    use super::*;

    /// Both ends of a connection, the one that dialled first.
    fn connection(address: &str) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind(address).unwrap();
        let one = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (one, listener.accept().unwrap().0)
    }

    #[test]
    fn the_kernel_and_its_table_name_the_owner_of_a_living_socket_only() {
        let me = Some(geteuid().as_raw());
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let (dialled, accepted) = connection(address);
            let (theirs, ours) = (accepted.peer_addr().unwrap(), accepted.local_addr().unwrap());
            let owner = ask(theirs, ours).unwrap();
            assert_eq!(owner.map(|owner| owner.user), me, "{address}");
            assert_eq!(look_up(theirs, ours), owner, "{address}");
            // Seen the other way round it is this end.
            let own = ask(ours, theirs).unwrap();
            assert!(own != owner && own.map(|owner| owner.user) == me, "{address}");
            drop(dialled);
            // The kernel itself says that the socket is gone: nobody has to read the table.
            assert_eq!(ask(theirs, ours), Some(None), "{address}");
            assert_eq!(look_up(theirs, ours), None, "{address}");
        }
    }
}

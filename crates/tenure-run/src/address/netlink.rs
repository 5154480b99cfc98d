//! A minimal rtnetlink(7) client that adds and removes addresses. Fields are in host byte order.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::fd::{AsRawFd, OwnedFd},
};

use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, connect, recv, send,
    socket,
};

use super::Address;

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const RTM_NEWLINK: u16 = 16;
const RTM_GETLINK: u16 = 18;
const RTM_SETLINK: u16 = 19;
const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const RTM_GETADDR: u16 = 22;

const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_ACK: u16 = 0x4;
const NLM_F_REPLACE: u16 = 0x100;
const NLM_F_CREATE: u16 = 0x400;
const NLM_F_DUMP: u16 = 0x300;

const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
// Address attributes.
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_CACHEINFO: u16 = 6;
// Device attributes, each nested in the one before.
const IFLA_AF_SPEC: u16 = 26;
const IFLA_INET_CONF: u16 = 1;
const IPV4_DEVCONF_PROMOTE_SECONDARIES: u16 = 20;
/// Address flag: skip duplicate address detection, so the address is usable at once.
const IFA_F_NODAD: u8 = 0x02;
/// Device flag: it is up and has a carrier.
const IFF_RUNNING: u32 = 0x40;
/// Address flag: its lifetime is infinite.
const IFA_F_PERMANENT: u8 = 0x80;

const NLMSG_HDRLEN: usize = 16;
const IFADDRMSG_LEN: usize = 8;

/// A `NETLINK_ROUTE` socket.
#[derive(Debug)]
pub(super) struct NetlinkSocket {
    socket: OwnedFd,
    seq: u32,
}

impl NetlinkSocket {
    pub(super) fn open() -> io::Result<Self> {
        let family = AddressFamily::Netlink;
        let protocol = SockProtocol::NetlinkRoute;
        let socket = socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
        connect(socket.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
        Ok(Self { socket, seq: 0 })
    }

    /// Fails if this process may not change addresses. It deletes a nonexistent address: the kernel
    /// checks permissions first.
    pub(super) fn check_permission(&mut self) -> io::Result<()> {
        match self.request(RTM_DELADDR, 0, &ifaddrmsg(AF_INET, 32, 0, 0)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(error),
            _ => Ok(()),
        }
    }

    /// Adds an address with this valid lifetime, or updates its lifetime.
    pub(super) fn set(&mut self, address: &Address, index: u32, seconds: u32) -> io::Result<()> {
        let mut body = encode_address(address, index);
        // Not preferred as a source address: outgoing connections would break when it is removed.
        let preferred = 0u32;
        let lifetime = [preferred, seconds, 0, 0].map(u32::to_ne_bytes).concat();
        push_attribute(&mut body, IFA_CACHEINFO, &lifetime);
        self.request(RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, &body)
    }

    /// Removes an address.
    pub(super) fn remove(&mut self, address: &Address, index: u32) -> io::Result<()> {
        self.request(RTM_DELADDR, 0, &encode_address(address, index))
    }

    /// Turns on a device's `promote_secondaries`. Unlike `/proc/sys`, netlink is writable in a
    /// container and under `ProtectKernelTunables=`.
    pub(super) fn promote_secondaries(&mut self, index: u32) -> io::Result<()> {
        let mut value = 1u32.to_ne_bytes().to_vec();
        for kind in [IPV4_DEVCONF_PROMOTE_SECONDARIES, IFLA_INET_CONF, AF_INET.into()] {
            let inner = std::mem::take(&mut value);
            push_attribute(&mut value, kind, &inner);
        }
        let mut body = ifinfomsg(index);
        push_attribute(&mut body, IFLA_AF_SPEC, &value);
        self.request(RTM_SETLINK, 0, &body)
    }

    /// Whether a device is up and has a carrier.
    pub(super) fn has_link(&mut self, index: u32) -> io::Result<bool> {
        self.send(RTM_GETLINK, 0, &ifinfomsg(index))?;
        for (kind, body) in split_messages(&self.recv()?) {
            match (kind, body.get(8..).and_then(<[u8]>::first_chunk)) {
                (NLMSG_ERROR, _) => check_ack(body)?,
                (RTM_NEWLINK, Some(flags)) => {
                    return Ok(u32::from_ne_bytes(*flags) & IFF_RUNNING != 0);
                }
                _ => {}
            }
        }
        // Assume the link is up if the response cannot be parsed.
        Ok(true)
    }

    /// The addresses of this host that have an infinite lifetime.
    pub(super) fn permanent_addresses(&mut self) -> io::Result<Vec<IpAddr>> {
        self.send(RTM_GETADDR, NLM_F_DUMP, &ifaddrmsg(0, 0, 0, 0))?;
        let mut addresses = Vec::new();
        loop {
            for (kind, body) in split_messages(&self.recv()?) {
                match kind {
                    NLMSG_DONE => return Ok(addresses),
                    NLMSG_ERROR => check_ack(body)?,
                    RTM_NEWADDR
                        if body.get(2).is_some_and(|flags| flags & IFA_F_PERMANENT != 0) =>
                    {
                        addresses.extend(decode_address(body));
                    }
                    _ => {}
                }
            }
        }
    }

    fn request(&mut self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        self.send(kind, flags | NLM_F_ACK, body)?;
        loop {
            for (kind, body) in split_messages(&self.recv()?) {
                if kind == NLMSG_ERROR {
                    return check_ack(body);
                }
            }
        }
    }

    fn send(&mut self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        self.seq = self.seq.wrapping_add(1);
        let length = u32::try_from(NLMSG_HDRLEN + body.len()).unwrap_or(u32::MAX);
        let mut message = length.to_ne_bytes().to_vec();
        message.extend(kind.to_ne_bytes());
        message.extend((flags | NLM_F_REQUEST).to_ne_bytes());
        message.extend(self.seq.to_ne_bytes());
        message.extend(0u32.to_ne_bytes());
        message.extend(body);
        send(self.socket.as_raw_fd(), &message, MsgFlags::empty())?;
        Ok(())
    }

    fn recv(&self) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; 32 << 10];
        let length = recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        buffer.truncate(length);
        Ok(buffer)
    }
}

/// Checks an `NLMSG_ERROR` body: zero is an acknowledgement, otherwise it is a negated errno.
fn check_ack(body: &[u8]) -> io::Result<()> {
    let code = body.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(-code)) }
}

/// Family and type, index, flags, change mask.
fn ifinfomsg(index: u32) -> Vec<u8> {
    [0, index, 0, 0].map(u32::to_ne_bytes).concat()
}

fn ifaddrmsg(family: u8, length: u8, flags: u8, index: u32) -> Vec<u8> {
    let mut body = vec![family, length, flags, 0];
    body.extend(index.to_ne_bytes());
    body
}

fn encode_address(address: &Address, index: u32) -> Vec<u8> {
    let (family, flags, bytes) = match address.ip {
        IpAddr::V4(ip) => (AF_INET, 0, ip.octets().to_vec()),
        IpAddr::V6(ip) => (AF_INET6, IFA_F_NODAD, ip.octets().to_vec()),
    };
    let mut body = ifaddrmsg(family, address.prefix_len, flags, index);
    push_attribute(&mut body, IFA_LOCAL, &bytes);
    push_attribute(&mut body, IFA_ADDRESS, &bytes);
    body
}

fn push_attribute(body: &mut Vec<u8>, kind: u16, value: &[u8]) {
    let length = u16::try_from(value.len() + 4).unwrap_or(u16::MAX);
    body.extend(length.to_ne_bytes());
    body.extend(kind.to_ne_bytes());
    body.extend(value);
    body.resize(body.len().next_multiple_of(4), 0);
}

/// Splits a datagram into the type and body of each message.
fn split_messages(mut bytes: &[u8]) -> Vec<(u16, &[u8])> {
    let mut messages = Vec::new();
    while let Some(header) = bytes.first_chunk::<NLMSG_HDRLEN>() {
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]);
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let Some(body) = bytes.get(NLMSG_HDRLEN..length) else { break };
        messages.push((u16::from_ne_bytes([header[4], header[5]]), body));
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    messages
}

/// The local address in an `RTM_NEWADDR` body.
fn decode_address(body: &[u8]) -> Option<IpAddr> {
    let mut rest = body.get(IFADDRMSG_LEN..)?;
    let mut address = None;
    while let Some(header) = rest.first_chunk::<4>() {
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let value = rest.get(4..length)?;
        let kind = u16::from_ne_bytes([header[2], header[3]]);
        // On a point-to-point link, `IFA_ADDRESS` is the peer's address.
        if kind == IFA_LOCAL || (kind == IFA_ADDRESS && address.is_none()) {
            address = match value.len() {
                4 => value.first_chunk().map(|ip: &[u8; 4]| Ipv4Addr::from(*ip).into()),
                _ => value.first_chunk().map(|ip: &[u8; 16]| Ipv6Addr::from(*ip).into()),
            };
        }
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_address_is_permanent() {
        let permanent_addresses = NetlinkSocket::open().unwrap().permanent_addresses().unwrap();
        assert!(
            permanent_addresses.contains(&IpAddr::V4(Ipv4Addr::LOCALHOST)),
            "{permanent_addresses:?}"
        );
    }

    #[test]
    fn loopback_has_link_and_missing_device_fails() {
        let mut netlink = NetlinkSocket::open().unwrap();
        // Index 1 is the loopback device in every namespace.
        assert!(netlink.has_link(1).unwrap());
        assert!(netlink.has_link(i32::MAX.unsigned_abs()).is_err());
    }

    #[test]
    fn address_encoding_round_trips() {
        for text in ["10.0.0.5/24@eth0", "fd00::5/64@eth0"] {
            let address: Address = text.parse().unwrap();
            assert_eq!(decode_address(&encode_address(&address, 7)), Some(address.ip));
        }
        assert_eq!(split_messages(&[0; 7]), []);
        assert_eq!(split_messages(&[255; 40]), []);
    }
}

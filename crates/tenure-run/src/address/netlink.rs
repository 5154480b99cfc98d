//! A minimal rtnetlink(7) client that adds and removes addresses. Fields are in host byte order.
//!
//! netlink-packet-core frames messages and attributes. netlink-packet-route would also supply the
//! constants, but would add 8% to the program's build time.

use std::{
    io,
    net::IpAddr,
    os::fd::{AsRawFd, OwnedFd},
};

use netlink_packet_core::{
    DefaultMessage, DefaultNla, Emitable, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE,
    NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload, NlasIterator, parse_ip,
};
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, connect, recv, send,
    socket,
};

use super::Address;

const RTM_GETLINK: u16 = 18;
const RTM_SETLINK: u16 = 19;
const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const RTM_GETADDR: u16 = 22;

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

const IFADDRMSG_LEN: usize = 8;

/// A `NETLINK_ROUTE` socket.
#[derive(Debug)]
pub(super) struct NetlinkSocket(OwnedFd);

impl NetlinkSocket {
    pub(super) fn open() -> io::Result<Self> {
        let family = AddressFamily::Netlink;
        let protocol = SockProtocol::NetlinkRoute;
        let socket = socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
        connect(socket.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
        Ok(Self(socket))
    }

    /// Fails if this process may not change addresses. It deletes a nonexistent address: the kernel
    /// checks permissions first.
    pub(super) fn check_permission(&mut self) -> io::Result<()> {
        match self.request(RTM_DELADDR, 0, ifaddrmsg(AF_INET, 32, 0, 0)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(error),
            _ => Ok(()),
        }
    }

    /// Adds an address with this valid lifetime, or updates its lifetime.
    pub(super) fn set(&mut self, address: &Address, index: u32, seconds: u32) -> io::Result<()> {
        let mut body = encode_address(address, index)?;
        // Not preferred as a source address: outgoing connections would break when it is removed.
        let preferred = 0u32;
        let lifetime = [preferred, seconds, 0, 0].map(u32::to_ne_bytes).concat();
        push_attribute(&mut body, IFA_CACHEINFO, lifetime)?;
        self.request(RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, body).map(drop)
    }

    /// Removes an address.
    pub(super) fn remove(&mut self, address: &Address, index: u32) -> io::Result<()> {
        self.request(RTM_DELADDR, 0, encode_address(address, index)?).map(drop)
    }

    /// Turns on a device's `promote_secondaries`. Unlike `/proc/sys`, netlink is writable in a
    /// container and under `ProtectKernelTunables=`.
    pub(super) fn promote_secondaries(&mut self, index: u32) -> io::Result<()> {
        let mut value = 1u32.to_ne_bytes().to_vec();
        for kind in [IPV4_DEVCONF_PROMOTE_SECONDARIES, IFLA_INET_CONF, AF_INET.into()] {
            let inner = std::mem::take(&mut value);
            push_attribute(&mut value, kind, inner)?;
        }
        let mut body = ifinfomsg(index);
        push_attribute(&mut body, IFLA_AF_SPEC, value)?;
        self.request(RTM_SETLINK, 0, body).map(drop)
    }

    /// Whether a device is up and has a carrier.
    pub(super) fn has_link(&mut self, index: u32) -> io::Result<bool> {
        let links = self.request(RTM_GETLINK, 0, ifinfomsg(index))?;
        let flags = links.first().and_then(|link| link.payload().get(8..)?.first_chunk());
        // Assume the link is up if the response cannot be parsed.
        Ok(flags.is_none_or(|flags| u32::from_ne_bytes(*flags) & IFF_RUNNING != 0))
    }

    /// The addresses of this host that have an infinite lifetime.
    pub(super) fn permanent_addresses(&mut self) -> io::Result<Vec<IpAddr>> {
        let messages = self.request(RTM_GETADDR, NLM_F_DUMP, ifaddrmsg(0, 0, 0, 0))?;
        let is_permanent =
            |body: &&[u8]| body.get(2).is_some_and(|flags| flags & IFA_F_PERMANENT != 0);
        let bodies = messages.iter().map(DefaultMessage::payload);
        Ok(bodies.filter(is_permanent).filter_map(decode_address).collect())
    }

    /// Returns the messages that precede the acknowledgement, or the end of a dump.
    fn request(&mut self, kind: u16, flags: u16, body: Vec<u8>) -> io::Result<Vec<DefaultMessage>> {
        let ack = if flags == NLM_F_DUMP { 0 } else { NLM_F_ACK };
        let header = NetlinkHeader::new(flags | NLM_F_REQUEST | ack, 0, 0);
        let request = NetlinkMessage::new(header, DefaultMessage::new(kind, body).into());
        let mut buffer = Vec::new();
        request.emit(&mut buffer).map_err(io::Error::other)?;
        send(self.0.as_raw_fd(), &buffer, MsgFlags::empty())?;
        buffer.resize(32 << 10, 0);
        let mut messages = Vec::new();
        loop {
            let length = recv(self.0.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
            let mut offset = 0;
            while offset < length {
                let response = NetlinkMessage::deserialize(&buffer[offset..length]);
                let response = response.map_err(io::Error::other)?;
                offset += (response.header.length as usize).next_multiple_of(4);
                match response.payload {
                    NetlinkPayload::InnerMessage(message) => messages.push(message),
                    NetlinkPayload::Error(error) if !error.is_ack() => return Err(error.to_io()),
                    NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => return Ok(messages),
                    _ => {}
                }
            }
        }
    }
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

fn encode_address(address: &Address, index: u32) -> io::Result<Vec<u8>> {
    let (family, flags, bytes) = match address.ip {
        IpAddr::V4(ip) => (AF_INET, 0, ip.octets().to_vec()),
        IpAddr::V6(ip) => (AF_INET6, IFA_F_NODAD, ip.octets().to_vec()),
    };
    let mut body = ifaddrmsg(family, address.prefix_len, flags, index);
    push_attribute(&mut body, IFA_LOCAL, bytes.clone())?;
    push_attribute(&mut body, IFA_ADDRESS, bytes)?;
    Ok(body)
}

fn push_attribute(body: &mut Vec<u8>, kind: u16, value: Vec<u8>) -> io::Result<()> {
    [DefaultNla::new(kind, value)].emit(body).map_err(io::Error::other)
}

/// The local address in an `RTM_NEWADDR` body.
fn decode_address(body: &[u8]) -> Option<IpAddr> {
    let attributes = body.get(IFADDRMSG_LEN..)?;
    let find = |kind| NlasIterator::new(attributes).ok()?.find(|nla| nla.kind() == kind);
    // On a point-to-point link, `IFA_ADDRESS` is the peer's address.
    parse_ip(find(IFA_LOCAL).or_else(|| find(IFA_ADDRESS))?.value()).ok()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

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
            assert_eq!(decode_address(&encode_address(&address, 7).unwrap()), Some(address.ip));
        }
    }
}

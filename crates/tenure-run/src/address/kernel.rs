//! Asking the kernel to give this host an address, or to take it away: the part of rtnetlink(7)
//! that this needs, in the machine's own byte order.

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

const ERROR: u16 = 2;
const DONE: u16 = 3;
const NEW_LINK: u16 = 16;
const GET_LINK: u16 = 18;
const NEW_ADDRESS: u16 = 20;
const DEL_ADDRESS: u16 = 21;
const GET_ADDRESS: u16 = 22;

const REQUEST: u16 = 0x1;
const ACKNOWLEDGE: u16 = 0x4;
const REPLACE: u16 = 0x100;
const CREATE: u16 = 0x400;
const DUMP: u16 = 0x300;

const INET: u8 = 2;
const INET6: u8 = 10;
/// Of an address: what, whose, and for how long.
const PEER: u16 = 1;
const LOCAL: u16 = 2;
const CACHE_INFO: u16 = 6;
/// Of an address: it is used at once, and not first looked for on other hosts.
const NO_DUPLICATE_DETECTION: u8 = 0x02;
/// Of a device: it is up, and has a link.
const RUNNING: u32 = 0x40;
/// Of an address: its lifetime has no end.
const PERMANENT: u8 = 0x80;

const HEADER: usize = 16;
const ABOUT: usize = 8;

/// A conversation with the kernel.
#[derive(Debug)]
pub(super) struct Kernel {
    socket: OwnedFd,
    number: u32,
}

impl Kernel {
    pub(super) fn open() -> io::Result<Self> {
        let (family, protocol) = (AddressFamily::Netlink, SockProtocol::NetlinkRoute);
        let socket = socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
        connect(socket.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
        Ok(Self { socket, number: 0 })
    }

    /// Fails when this process may change nothing. It asks for something that does not exist, and
    /// rights are looked at first.
    pub(super) fn check_rights(&mut self) -> io::Result<()> {
        match self.ask(DEL_ADDRESS, 0, &about(INET, 32, 0, 0)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(error),
            _ => Ok(()),
        }
    }

    /// Gives this host an address for so long, or lets it keep it for so long.
    pub(super) fn set(&mut self, address: &Address, index: u32, seconds: u32) -> io::Result<()> {
        let mut body = named(address, index);
        // Not for connections that this host begins itself: they would end when the address goes.
        let preferred = 0u32;
        let lifetime = [preferred, seconds, 0, 0].map(u32::to_ne_bytes).concat();
        attribute(&mut body, CACHE_INFO, &lifetime);
        self.ask(NEW_ADDRESS, CREATE | REPLACE, &body)
    }

    /// Takes an address from this host.
    pub(super) fn remove(&mut self, address: &Address, index: u32) -> io::Result<()> {
        self.ask(DEL_ADDRESS, 0, &named(address, index))
    }

    /// Whether a device is up, with something at the other end of its cable.
    pub(super) fn has_link(&mut self, index: u32) -> io::Result<bool> {
        // Family, kind, number, flags, and which of them to change.
        let body = [0, index, 0, 0].map(u32::to_ne_bytes).concat();
        self.send(GET_LINK, 0, &body)?;
        for (kind, body) in messages(&self.hear()?) {
            match (kind, body.get(8..).and_then(<[u8]>::first_chunk)) {
                (ERROR, _) => verdict(body)?,
                (NEW_LINK, Some(flags)) => return Ok(u32::from_ne_bytes(*flags) & RUNNING != 0),
                _ => {}
            }
        }
        // Not a word that can be read speaks against it.
        Ok(true)
    }

    /// The addresses that this host has for good.
    pub(super) fn fixed(&mut self) -> io::Result<Vec<IpAddr>> {
        self.send(GET_ADDRESS, DUMP, &about(0, 0, 0, 0))?;
        let mut found = Vec::new();
        loop {
            for (kind, body) in messages(&self.hear()?) {
                match kind {
                    DONE => return Ok(found),
                    ERROR => verdict(body)?,
                    NEW_ADDRESS if body.get(2).is_some_and(|flags| flags & PERMANENT != 0) => {
                        found.extend(address_of(body));
                    }
                    _ => {}
                }
            }
        }
    }

    fn ask(&mut self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        self.send(kind, flags | ACKNOWLEDGE, body)?;
        loop {
            for (kind, body) in messages(&self.hear()?) {
                if kind == ERROR {
                    return verdict(body);
                }
            }
        }
    }

    fn send(&mut self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        self.number = self.number.wrapping_add(1);
        let length = u32::try_from(HEADER + body.len()).unwrap_or(u32::MAX);
        let mut message = length.to_ne_bytes().to_vec();
        message.extend(kind.to_ne_bytes());
        message.extend((flags | REQUEST).to_ne_bytes());
        message.extend(self.number.to_ne_bytes());
        message.extend(0u32.to_ne_bytes());
        message.extend(body);
        send(self.socket.as_raw_fd(), &message, MsgFlags::empty())?;
        Ok(())
    }

    fn hear(&self) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; 32 << 10];
        let length = recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        buffer.truncate(length);
        Ok(buffer)
    }
}

/// What the kernel has to say in the end: a number below zero is an error.
fn verdict(body: &[u8]) -> io::Result<()> {
    let code = body.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(-code)) }
}

fn about(family: u8, length: u8, flags: u8, index: u32) -> Vec<u8> {
    let mut body = vec![family, length, flags, 0];
    body.extend(index.to_ne_bytes());
    body
}

fn named(address: &Address, index: u32) -> Vec<u8> {
    let (family, flags, bytes) = match address.ip {
        IpAddr::V4(ip) => (INET, 0, ip.octets().to_vec()),
        IpAddr::V6(ip) => (INET6, NO_DUPLICATE_DETECTION, ip.octets().to_vec()),
    };
    let mut body = about(family, address.length, flags, index);
    attribute(&mut body, LOCAL, &bytes);
    attribute(&mut body, PEER, &bytes);
    body
}

fn attribute(body: &mut Vec<u8>, kind: u16, value: &[u8]) {
    let length = u16::try_from(value.len() + 4).unwrap_or(u16::MAX);
    body.extend(length.to_ne_bytes());
    body.extend(kind.to_ne_bytes());
    body.extend(value);
    body.resize(body.len().next_multiple_of(4), 0);
}

/// The messages of one answer: what kind, and what they say.
fn messages(mut bytes: &[u8]) -> Vec<(u16, &[u8])> {
    let mut found = Vec::new();
    while let Some(header) = bytes.first_chunk::<HEADER>() {
        let length = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]);
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let Some(body) = bytes.get(HEADER..length) else { break };
        found.push((u16::from_ne_bytes([header[4], header[5]]), body));
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    found
}

/// The address that a message is about.
fn address_of(body: &[u8]) -> Option<IpAddr> {
    let (mut rest, mut found) = (body.get(ABOUT..)?, None);
    while let Some(header) = rest.first_chunk::<4>() {
        let length = usize::from(u16::from_ne_bytes([header[0], header[1]]));
        let value = rest.get(4..length)?;
        let kind = u16::from_ne_bytes([header[2], header[3]]);
        // Where one end of a line has an address, PEER is the other end's.
        if kind == LOCAL || (kind == PEER && found.is_none()) {
            found = match value.len() {
                4 => value.first_chunk().map(|ip: &[u8; 4]| Ipv4Addr::from(*ip).into()),
                _ => value.first_chunk().map(|ip: &[u8; 16]| Ipv6Addr::from(*ip).into()),
            };
        }
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_host_has_its_own_address_for_good() {
        let fixed = Kernel::open().unwrap().fixed().unwrap();
        assert!(fixed.contains(&IpAddr::V4(Ipv4Addr::LOCALHOST)), "{fixed:?}");
    }

    #[test]
    fn this_machine_reaches_itself_and_a_missing_device_has_no_link() {
        let mut kernel = Kernel::open().unwrap();
        // The first device of each namespace.
        assert!(kernel.has_link(1).unwrap());
        assert!(kernel.has_link(i32::MAX.unsigned_abs()).is_err());
    }

    #[test]
    fn what_is_written_can_be_read_back() {
        for text in ["10.0.0.5/24@eth0", "fd00::5/64@eth0"] {
            let address: Address = text.parse().unwrap();
            assert_eq!(address_of(&named(&address, 7)), Some(address.ip));
        }
        assert_eq!(messages(&[0; 7]), []);
        assert_eq!(messages(&[255; 40]), []);
    }
}

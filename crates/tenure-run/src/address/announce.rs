//! Telling the neighbours which host has an address now: a gratuitous ARP request (RFC 5227) or an
//! unsolicited neighbour advertisement (RFC 4861). Without it they would go on sending to the last
//! host until their own entries are too old.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::fd::{AsRawFd, OwnedFd},
};

use nix::{
    ifaddrs::getifaddrs,
    sys::socket::{
        AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, SockaddrStorage, bind, send, socket,
    },
};

/// What a device is that has neighbours with addresses of six bytes.
const ETHERNET: u16 = 1;
const ARP: [u8; 2] = [0x08, 0x06];
const IPV6: [u8; 2] = [0x86, 0xdd];
const ICMPV6: u8 = 58;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// A device, and the way to its neighbours.
#[derive(Debug)]
pub(super) struct Announcer {
    link: LinkAddr,
    /// None where there are no neighbours to tell.
    socket: Option<OwnedFd>,
}

impl Announcer {
    /// Fails with "not found" when there is no such device.
    pub(super) fn find(device: &str) -> io::Result<Self> {
        let link = getifaddrs()?.filter(|found| found.interface_name == device).find_map(|found| {
            found.address.as_ref().and_then(SockaddrStorage::as_link_addr).copied()
        });
        let link = link.ok_or(io::ErrorKind::NotFound)?;
        let neighbours = link.hatype() == ETHERNET;
        let socket = neighbours.then(|| {
            let (family, flags) = (AddressFamily::Packet, SockFlag::SOCK_CLOEXEC);
            let socket = socket(family, SockType::Raw, flags, None)?;
            // The socket receives nothing: no protocol was named.
            bind(socket.as_raw_fd(), &link)?;
            Ok::<_, io::Error>(socket)
        });
        Ok(Self { link, socket: socket.transpose()? })
    }

    /// The device's number.
    pub(super) fn index(&self) -> u32 {
        u32::try_from(self.link.ifindex()).unwrap_or_default()
    }

    /// Says that this device has an address.
    pub(super) fn announce(&self, ip: IpAddr) -> io::Result<()> {
        let (Some(socket), Some(own)) = (&self.socket, self.link.addr()) else { return Ok(()) };
        let frame = match ip {
            IpAddr::V4(ip) => arp(own, ip),
            IpAddr::V6(ip) => advertisement(own, ip),
        };
        send(socket.as_raw_fd(), &frame, MsgFlags::MSG_DONTWAIT)?;
        Ok(())
    }
}

fn arp(own: [u8; 6], ip: Ipv4Addr) -> Vec<u8> {
    let mut frame = [[0xff; 6], own].concat();
    frame.extend(ARP);
    // Ethernet and IPv4, with addresses of 6 and 4 bytes: a request.
    frame.extend([0, 1, 0x08, 0x00, 6, 4, 0, 1]);
    frame.extend(own);
    frame.extend(ip.octets());
    frame.extend([0; 6]);
    frame.extend(ip.octets());
    frame
}

fn advertisement(own: [u8; 6], ip: Ipv6Addr) -> Vec<u8> {
    // Type, code, checksum; "in place of what you know"; the address, and where it is.
    let mut message = vec![136, 0, 0, 0, 0x20, 0, 0, 0];
    message.extend(ip.octets());
    message.extend([2, 1]);
    message.extend(own);
    let sum = checksum(ip, ALL_NODES, &message);
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    let mut frame = [[0x33, 0x33, 0, 0, 0, 1], own].concat();
    frame.extend(IPV6);
    frame.extend([0x60, 0, 0, 0, 0, 32, ICMPV6, 255]);
    frame.extend(ip.octets());
    frame.extend(ALL_NODES.octets());
    frame.extend(message);
    frame
}

/// The checksum of RFC 8200, section 8.1.
fn checksum(from: Ipv6Addr, to: Ipv6Addr, message: &[u8]) -> u16 {
    let length = u32::try_from(message.len()).unwrap_or_default().to_be_bytes();
    let pseudo = [&from.octets()[..], &to.octets(), &length, &[0, 0, 0, ICMPV6], message].concat();
    let words = pseudo.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1]));
    let mut sum: u32 = words.sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_as_long_as_they_say_and_sum_up_to_nothing() {
        let own = [2, 0, 0, 0, 0, 9];
        assert_eq!(arp(own, Ipv4Addr::new(10, 0, 0, 5)).len(), 42);
        let ip = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 5);
        let frame = advertisement(own, ip);
        assert_eq!(frame.len(), 14 + 40 + 32);
        // With the sum itself in it, nothing is left.
        assert_eq!(checksum(ip, ALL_NODES, &frame[54..]), 0);
    }
}

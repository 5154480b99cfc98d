//! Announces an address to the neighbours, with a gratuitous ARP request (RFC 5227) or an
//! unsolicited neighbour advertisement (RFC 4861). Otherwise they would keep sending to the
//! previous host until their cache entries expire.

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

/// Hardware type of Ethernet devices.
const ARPHRD_ETHER: u16 = 1;
const ETH_P_ARP: [u8; 2] = [0x08, 0x06];
const ETH_P_IPV6: [u8; 2] = [0x86, 0xdd];
const IPPROTO_ICMPV6: u8 = 58;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// A network device, and a packet socket bound to it.
#[derive(Debug)]
pub(super) struct Announcer {
    link: LinkAddr,
    /// `None` unless the device is Ethernet.
    socket: Option<OwnedFd>,
}

impl Announcer {
    /// Fails with `NotFound` if there is no such device.
    pub(super) fn find(device: &str) -> io::Result<Self> {
        let link =
            getifaddrs()?.filter(|ifaddr| ifaddr.interface_name == device).find_map(|ifaddr| {
                ifaddr.address.as_ref().and_then(SockaddrStorage::as_link_addr).copied()
            });
        let link = link.ok_or(io::ErrorKind::NotFound)?;
        let is_ethernet = link.hatype() == ARPHRD_ETHER;
        let socket = is_ethernet.then(|| {
            let family = AddressFamily::Packet;
            let flags = SockFlag::SOCK_CLOEXEC;
            let socket = socket(family, SockType::Raw, flags, None)?;
            // With protocol 0, the socket receives nothing.
            bind(socket.as_raw_fd(), &link)?;
            Ok::<_, io::Error>(socket)
        });
        Ok(Self { link, socket: socket.transpose()? })
    }

    /// The interface index.
    pub(super) fn index(&self) -> u32 {
        u32::try_from(self.link.ifindex()).unwrap_or_default()
    }

    /// Announces that this device has `ip`.
    pub(super) fn announce(&self, ip: IpAddr) -> io::Result<()> {
        let (Some(socket), Some(mac)) = (&self.socket, self.link.addr()) else { return Ok(()) };
        let frame = match ip {
            IpAddr::V4(ip) => arp_frame(mac, ip),
            IpAddr::V6(ip) => advertisement_frame(mac, ip),
        };
        send(socket.as_raw_fd(), &frame, MsgFlags::MSG_DONTWAIT)?;
        Ok(())
    }
}

fn arp_frame(mac: [u8; 6], ip: Ipv4Addr) -> Vec<u8> {
    let mut frame = [[0xff; 6], mac].concat();
    frame.extend(ETH_P_ARP);
    // Ethernet and IPv4, with addresses of 6 and 4 bytes: a request.
    frame.extend([0, 1, 0x08, 0x00, 6, 4, 0, 1]);
    frame.extend(mac);
    frame.extend(ip.octets());
    frame.extend([0; 6]);
    frame.extend(ip.octets());
    frame
}

fn advertisement_frame(mac: [u8; 6], ip: Ipv6Addr) -> Vec<u8> {
    // Type 136 (neighbour advertisement), code, checksum and the Override flag; then the target.
    let mut message = vec![136, 0, 0, 0, 0x20, 0, 0, 0];
    message.extend(ip.octets());
    // Option 2 is the target's link-layer address. Its length is 1, in units of 8 bytes.
    message.extend([2, 1]);
    message.extend(mac);
    let sum = checksum(ip, ALL_NODES, &message);
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    let mut frame = [[0x33, 0x33, 0, 0, 0, 1], mac].concat();
    frame.extend(ETH_P_IPV6);
    // The IPv6 header: version 6, a payload of 32 bytes, and the hop limit of 255 that RFC 4861 requires.
    frame.extend([0x60, 0, 0, 0, 0, 32, IPPROTO_ICMPV6, 255]);
    frame.extend(ip.octets());
    frame.extend(ALL_NODES.octets());
    frame.extend(message);
    frame
}

/// The checksum of RFC 8200, section 8.1.
fn checksum(source: Ipv6Addr, destination: Ipv6Addr, message: &[u8]) -> u16 {
    let length = u32::try_from(message.len()).unwrap_or_default().to_be_bytes();
    let pseudo =
        [&source.octets()[..], &destination.octets(), &length, &[0, 0, 0, IPPROTO_ICMPV6], message]
            .concat();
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
    fn frames_have_valid_length_and_checksum() {
        let mac = [2, 0, 0, 0, 0, 9];
        assert_eq!(arp_frame(mac, Ipv4Addr::new(10, 0, 0, 5)).len(), 42);
        let ip = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 5);
        let frame = advertisement_frame(mac, ip);
        assert_eq!(frame.len(), 14 + 40 + 32);
        // A message that includes a valid checksum sums to zero.
        assert_eq!(checksum(ip, ALL_NODES, &frame[54..]), 0);
    }
}

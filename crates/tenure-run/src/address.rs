//! `--address`: IP addresses that this host has only while this instance leads.
//!
//! Each address is assigned with a kernel lifetime, which every lease renewal extends. It therefore
//! expires before another host can lead, even if all our processes are killed or stopped.
//! [`lifetime`] computes the lifetime.
//!
//! **Invariant:** a lifetime is set only while the supervisor's kill timer is armed. If the process
//! is stopped between reading the clock and sending the netlink request, the timer kills the
//! process before it can send a stale lifetime.

mod announce;
pub(crate) mod lifetime;
mod netlink;

use std::{fmt, io, net::IpAddr, process::ExitCode, str::FromStr};

use rustix::io::Errno;
use tenure_command::error::{CliResult, Exit, Failure};
use tenure_core::Moment;

use crate::{budget::Budget, ipc::SUPERVISOR_VAR};
use announce::Announcer;
use lifetime::Lifetime;
use netlink::NetlinkSocket;

/// First argument of the placeholder process that runs when there is no command.
pub(crate) const SUBCOMMAND: &str = "__hold";
/// Number of initial renewals that each send an announcement, because a switch or neighbour may
/// miss one.
const INITIAL_ANNOUNCEMENTS: u32 = 8;
/// Number of renewals between later announcements, which reach neighbours that were offline.
const RENEWALS_PER_ANNOUNCEMENT: u32 = 32;

/// An address of the leader's host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) ip: IpAddr,
    /// Network prefix length, in bits.
    pub(crate) prefix_len: u8,
    pub(crate) device: String,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}@{}", self.ip, self.prefix_len, self.device)
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid =
            |reason: &str| format!("{text:?} {reason}: give IP/LEN@DEV, like 10.0.0.5/24@eth0");
        let (address, device) =
            text.split_once('@').ok_or_else(|| invalid("has no network device"))?;
        if device.is_empty() || device.len() > 15 || device.contains(['/', ' ']) {
            return Err(invalid("does not end with the name of a network device"));
        }
        let (ip, length) = address.split_once('/').map_or((address, None), |(ip, n)| (ip, Some(n)));
        let ip: IpAddr = ip.parse().map_err(|_| invalid("does not begin with an address"))?;
        let max_len = if ip.is_ipv4() { 32 } else { 128 };
        let length = match length.map(str::parse::<u8>) {
            None => max_len,
            Some(Ok(length)) if (1..=max_len).contains(&length) => length,
            Some(_) => return Err(invalid("has an invalid prefix length")),
        };
        if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() {
            return Err(invalid("is not an address that other hosts can reach"));
        }
        Ok(Self { ip, prefix_len: length, device: device.to_owned() })
    }
}

/// Whether this lease is long enough to keep the addresses, if any, between renewals.
pub(crate) fn fits_budget(addresses: &[Address], budget: &Budget) -> bool {
    addresses.is_empty() || lifetime::fits(budget)
}

/// Validates the addresses and permissions before the campaign starts.
pub(crate) fn check(addresses: &[Address], budget: &Budget) -> CliResult<()> {
    if addresses.is_empty() {
        return Ok(());
    }
    lifetime::check(budget)?;
    let mut netlink = NetlinkSocket::open().map_err(|error| network_error(&error))?;
    netlink.check_permission().map_err(|error| network_error(&error))?;
    let permanent_addresses =
        netlink.permanent_addresses().map_err(|error| network_error(&error))?;
    for address in addresses {
        match Announcer::find(&address.device) {
            Ok(_) => {}
            Err(error) if !is_device_unavailable(&error) => return Err(network_error(&error)),
            // The front process has seen the device, so its name is right and it may come back.
            Err(_) if std::env::var_os(SUPERVISOR_VAR).is_some() => {}
            Err(_) => {
                return Err(Failure::new(
                    Exit::NotFound,
                    format!("network device {} not found", address.device),
                    format!("--address assigns {} to that device", address.ip),
                    "list the devices with: ip link",
                ));
            }
        }
        if permanent_addresses.contains(&address.ip) {
            return Err(Failure::new(
                Exit::Conflict,
                format!("this host already has {}", address.ip),
                "the network configuration or another program has assigned it permanently",
                format!(
                    "remove it there, then run: ip address del {}/{} dev {}",
                    address.ip, address.prefix_len, address.device
                ),
            ));
        }
    }
    Ok(())
}

/// Whether the error means that a device is down or missing, which is temporary.
pub(crate) fn is_device_unavailable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NetworkDown | io::ErrorKind::NotFound)
        || Errno::from_io_error(error) == Some(Errno::NODEV)
}

fn network_error(error: &io::Error) -> Failure {
    let summary = "cannot configure this host's network";
    if Errno::from_io_error(error) == Some(Errno::AFNOSUPPORT) {
        let advice = "in a unit, add: RestrictAddressFamilies=AF_NETLINK AF_PACKET";
        return Failure::io(summary, error, advice);
    }
    if error.kind() != io::ErrorKind::PermissionDenied {
        return Failure::io(summary, error, "fix the cause above, then try again");
    }
    Failure::new(
        Exit::Denied,
        summary,
        "--address needs CAP_NET_ADMIN to set addresses, and CAP_NET_RAW to announce them",
        "run it as root; in a unit: AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW, and the same \
         for CapabilityBoundingSet=",
    )
}

/// The addresses of one instance, and their current assignment.
#[derive(Debug)]
pub(crate) struct Addresses {
    addresses: Vec<Address>,
    assignment: Option<Assignment>,
}

#[derive(Debug)]
struct Assignment {
    netlink: NetlinkSocket,
    announcers: Vec<Announcer>,
    lifetime: Lifetime,
    renewal_count: u32,
}

impl Addresses {
    pub(crate) fn new(addresses: Vec<Address>) -> Self {
        Self { addresses, assignment: None }
    }

    /// The addresses as text, for messages and events.
    pub(crate) fn to_strings(&self) -> Vec<String> {
        self.addresses.iter().map(ToString::to_string).collect()
    }

    /// The first device whose link is down, if any. An address on it would be unreachable.
    pub(crate) fn device_without_link(&self) -> Option<&str> {
        let mut devices = self.addresses.iter().map(|address| address.device.as_str());
        devices.find(|device| {
            let announcer = Announcer::find(device);
            let has_link =
                announcer.and_then(|announcer| NetlinkSocket::open()?.has_link(announcer.index()));
            !has_link.unwrap_or(false)
        })
    }

    /// Whether too little of the lease remains to set a lifetime, because a renewal is late.
    pub(crate) fn is_too_late(&self, deadline: Moment, now: Moment) -> bool {
        !self.addresses.is_empty() && Lifetime::default().next_seconds(deadline, now).is_none()
    }

    /// Assigns the addresses for the rest of the lease. Returns whether they were newly assigned.
    pub(crate) fn assign(&mut self, deadline: Moment, now: Moment) -> io::Result<bool> {
        if self.addresses.is_empty() || self.assignment.is_some() {
            return Ok(false);
        }
        let announcers = self.addresses.iter().map(|address| Announcer::find(&address.device));
        let announcers: Vec<_> = announcers.collect::<io::Result<_>>()?;
        let mut netlink = NetlinkSocket::open()?;
        let permanent_addresses = netlink.permanent_addresses()?;
        for (address, announcer) in self.addresses.iter().zip(&announcers) {
            // It was configured after `check`. A lifetime would take it from the host.
            if permanent_addresses.contains(&address.ip) {
                return Err(io::Error::other(format!("this host has {} permanently", address.ip)));
            }
            // If this address becomes the first of its subnet, the kernel would otherwise delete the
            // later ones when it is removed or expires.
            if address.ip.is_ipv4()
                && let Err(error) = netlink.promote_secondaries(announcer.index())
            {
                tracing::warn!(%error, %address, "cannot turn on promote_secondaries");
            }
        }
        let lifetime = Lifetime::default();
        self.assignment = Some(Assignment { netlink, announcers, lifetime, renewal_count: 0 });
        let result = match self.renew(deadline, now) {
            Ok(false) => Err(io::Error::other("the lease is about to expire")),
            renewed => renewed,
        };
        if result.is_err() {
            self.release();
        }
        result
    }

    /// Extends the lifetimes as far as the lease allows, and returns whether it did. Fails if a
    /// device is gone or its link is down.
    pub(crate) fn renew(&mut self, deadline: Moment, now: Moment) -> io::Result<bool> {
        let Some(assignment) = &mut self.assignment else { return Ok(false) };
        for (address, announcer) in self.addresses.iter().zip(&assignment.announcers) {
            if !assignment.netlink.has_link(announcer.index())? {
                let reason = no_link_message(&address.device);
                return Err(io::Error::new(io::ErrorKind::NetworkDown, reason));
            }
        }
        let Some(seconds) = assignment.lifetime.next_seconds(deadline, now) else {
            return Ok(false);
        };
        for (address, announcer) in self.addresses.iter().zip(&assignment.announcers) {
            assignment.netlink.set(address, announcer.index(), seconds)?;
        }
        assignment.lifetime.record(seconds, now);
        if assignment.renewal_count < INITIAL_ANNOUNCEMENTS
            || assignment.renewal_count.is_multiple_of(RENEWALS_PER_ANNOUNCEMENT)
        {
            for (address, announcer) in self.addresses.iter().zip(&assignment.announcers) {
                // A neighbour that misses this asks again when its cache entry expires.
                if let Err(error) = announcer.announce(address.ip) {
                    tracing::warn!(%error, %address, "cannot announce an address");
                }
            }
        }
        assignment.renewal_count += 1;
        Ok(true)
    }

    /// When [`Self::renew`] can next extend the lifetimes without a lease renewal.
    pub(crate) fn next_deadline(&self, deadline: Moment, now: Moment) -> Option<Moment> {
        self.assignment.as_ref()?.lifetime.next_update_at(deadline, now)
    }

    /// Removes the addresses, if assigned. The next leader may take them immediately, so this
    /// reuses the socket and device index: it needs no new descriptor, and works if a device was
    /// renamed.
    pub(crate) fn release(&mut self) {
        let Some(mut assignment) = self.assignment.take() else { return };
        for (address, announcer) in self.addresses.iter().zip(&assignment.announcers) {
            warn_if_not_removed(address, assignment.netlink.remove(address, announcer.index()));
        }
    }
}

/// Removes addresses from this host. A missing address is fine; one that cannot be removed expires.
pub(crate) fn remove(addresses: &[Address]) {
    if addresses.is_empty() {
        return;
    }
    let Ok(mut netlink) = NetlinkSocket::open() else { return };
    for address in addresses {
        let removed = Announcer::find(&address.device)
            .and_then(|announcer| netlink.remove(address, announcer.index()));
        warn_if_not_removed(address, removed);
    }
}

/// The message for a device whose link is down.
pub(crate) fn no_link_message(device: &str) -> String {
    format!(
        "the network device {device} has no link: its cable is unplugged, or the device is down or \
         missing"
    )
}

fn warn_if_not_removed(address: &Address, removed: io::Result<()>) {
    match removed {
        Err(error) if error.kind() != io::ErrorKind::AddrNotAvailable => {
            tracing::warn!(%error, %address, "cannot remove an address; it will expire");
        }
        _ => {}
    }
}

/// Entry point of the placeholder process that runs when there is no command.
pub(crate) fn main() -> ExitCode {
    let _ = rustix::thread::set_name(c"tenure-address");
    loop {
        std::thread::park();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ip_prefix_and_device() {
        let parse = |text: &str| text.parse::<Address>().map(|address| address.to_string());
        assert_eq!(parse("10.0.0.5/24@eth0").as_deref(), Ok("10.0.0.5/24@eth0"));
        assert_eq!(parse("10.0.0.5@eth0").as_deref(), Ok("10.0.0.5/32@eth0"));
        assert_eq!(parse("fd00::5/64@bond0.7").as_deref(), Ok("fd00::5/64@bond0.7"));
        for invalid in [
            "10.0.0.5",
            "10.0.0.5@",
            "10.0.0.5/33@eth0",
            "10.0.0.5/0@eth0",
            "10.0.0/24@eth0",
            "127.0.0.1@lo",
            "0.0.0.0@eth0",
            "224.0.0.18@eth0",
            "10.0.0.5@a-name-that-is-too-long",
        ] {
            let error = parse(invalid).unwrap_err();
            assert!(error.contains("IP/LEN@DEV"), "{invalid}: {error}");
        }
    }
}

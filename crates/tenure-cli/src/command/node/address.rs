//! Chooses a node's listen and advertised addresses.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};

use rustix::io::Errno;
use tenure_command::args::host;
use tenure_quorum::{client::is_loopback, storage::Addresses};

/// The default port of a node.
const DEFAULT_PORT: u16 = 7400;

/// The inputs for choosing a node's addresses.
#[derive(Debug, Default)]
pub(super) struct AddressSources {
    /// `--listen`.
    pub(super) listen: Option<String>,
    /// `--advertise`.
    pub(super) advertise: Option<String>,
    /// The node's own entry in `--peers`.
    pub(super) peer_address: Option<String>,
    /// The addresses from the node's last run.
    pub(super) previous: Option<Addresses>,
}

/// Returns the listen address, and the advertised address if one is known. `outbound_ip` gives this
/// host's source address for reaching the nodes that it joins.
pub(super) fn choose(
    sources: AddressSources,
    outbound_ip: impl FnOnce() -> Option<IpAddr>,
) -> (String, Option<String>) {
    let AddressSources { listen, advertise, peer_address, previous } = sources;
    if let (Some(addr), Some(_), Some(stored)) = (&listen, &peer_address, &previous)
        && stored.listen == stored.address
        && is_dialable(addr)
    {
        // The node last advertised its listen address, so keep doing that. The `--peers` entry is
        // older.
        return (addr.clone(), advertise.or_else(|| Some(addr.clone())));
    }
    let previous = previous.filter(|_| peer_address.is_none());
    // For port 0, prefer the previous port, which the other nodes already know.
    let requested_listen = listen.filter(|listen| previous.is_none() || !listen.ends_with(":0"));
    let listen = requested_listen
        .or_else(|| peer_address.clone())
        .or_else(|| previous.as_ref().map(|value| value.listen.clone()))
        .unwrap_or_else(|| {
            let ip = outbound_ip().unwrap_or(IpAddr::from([127, 0, 0, 1]));
            SocketAddr::new(ip, DEFAULT_PORT).to_string()
        });
    // Keep advertising the address that the other nodes already dial.
    let previous_advertised =
        previous.filter(|value| value.listen == listen).map(|value| value.address);
    (listen, advertise.or(peer_address).or(previous_advertised))
}

/// Replaces `[::]`, which stands for all interfaces, with `0.0.0.0` if the kernel has no IPv6.
pub(super) fn fall_back_to_ipv4(listen: &mut String) {
    let is_unsupported = |error| Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT);
    if let Some(port) = listen.strip_prefix("[::]:")
        && UdpSocket::bind("[::]:0").is_err_and(is_unsupported)
    {
        *listen = format!("0.0.0.0:{port}");
    }
}

/// Whether other nodes can connect to the address as written.
fn is_dialable(address: &str) -> bool {
    let is_wildcard = host(address).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    !is_wildcard && !address.ends_with(":0")
}

/// This host's source address for reaching these nodes, or `None` if they are local. Sends no
/// packets.
pub(super) fn outbound_ip(contacts: &[String]) -> Option<IpAddr> {
    let remote_contacts = contacts.iter().filter(|contact| !is_loopback(contact));
    let mut remote_addrs =
        remote_contacts.filter_map(|contact| contact.to_socket_addrs().ok()).flatten();
    remote_addrs.find_map(|remote| {
        let wildcard = if remote.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(wildcard).ok()?;
        socket.connect(remote).ok()?;
        let local = socket.local_addr().ok()?.ip();
        (!local.is_loopback() && local != remote.ip()).then_some(local)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored_addresses(listen: &str, address: &str) -> Option<Addresses> {
        Some(Addresses { listen: listen.into(), address: address.into() })
    }

    fn resolve(sources: AddressSources) -> (String, Option<String>) {
        choose(sources, || Some(IpAddr::from([10, 0, 0, 9])))
    }

    fn addresses(listen: &str, advertise: &str) -> (String, Option<String>) {
        (listen.to_owned(), Some(advertise.to_owned()).filter(|value| !value.is_empty()))
    }

    /// Regression: the other nodes kept dialling the outdated address from `--peers`.
    #[test]
    fn moved_node_advertises_its_new_listen_address() {
        let old = "10.0.0.1:7400";
        let new = "10.0.0.7:7400";
        let sources = |previous| AddressSources {
            listen: Some(new.into()),
            peer_address: Some(old.into()),
            previous,
            ..AddressSources::default()
        };
        assert_eq!(resolve(sources(stored_addresses(old, old))), addresses(new, new));
        assert_eq!(
            resolve(sources(stored_addresses(new, new))),
            addresses(new, new),
            "the next time as well"
        );
        // With port forwarding, both at the first start and later.
        assert_eq!(resolve(sources(None)), addresses(new, old));
        assert_eq!(resolve(sources(stored_addresses(new, old))), addresses(new, old));
        let everywhere = AddressSources {
            listen: Some("0.0.0.0:7400".into()),
            ..sources(stored_addresses(old, old))
        };
        assert_eq!(resolve(everywhere), addresses("0.0.0.0:7400", old));
    }

    /// Regression: a node joined nodes on other machines as 127.0.0.1.
    #[test]
    fn joining_node_listens_on_its_outbound_address() {
        assert_eq!(resolve(AddressSources::default()), addresses("10.0.0.9:7400", ""));
        assert_eq!(choose(AddressSources::default(), || None), addresses("127.0.0.1:7400", ""));
        let previous = stored_addresses("127.0.0.1:7001", "127.0.0.1:7001");
        assert_eq!(
            resolve(AddressSources { previous, ..AddressSources::default() }),
            addresses("127.0.0.1:7001", "127.0.0.1:7001")
        );
        assert_eq!(outbound_ip(&["127.0.0.1:7400".into(), "localhost:7400".into()]), None);
    }
}

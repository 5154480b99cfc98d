//! Where a node listens, and where it tells the others that it is.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};

use tenure_command::args::host;
use tenure_quorum::{client::is_loopback, storage::Addresses};

/// The port of a node when nobody says one.
const PORT: u16 = 7400;

/// What is known of a node's addresses.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// `--listen`.
    pub(super) listen: Option<String>,
    /// `--advertise`.
    pub(super) advertise: Option<String>,
    /// The node's own entry in `--peers`.
    pub(super) listed: Option<String>,
    /// Where the node was when it last ran.
    pub(super) before: Option<Addresses>,
}

/// Where the node listens, and how others reach it if that is known to differ. `outward` is the
/// address of this machine on the way to the nodes that it joins.
pub(super) fn choose(
    given: Sources,
    outward: impl FnOnce() -> Option<IpAddr>,
) -> (String, Option<String>) {
    let Sources { listen, advertise, listed, before } = given;
    if let (Some(at), Some(_), Some(known)) = (&listen, &listed, &before)
        && known.listen == known.address
        && is_place(at)
    {
        // Others have reached it where it listened. The list is older than that.
        return (at.clone(), advertise.or_else(|| Some(at.clone())));
    }
    let before = before.filter(|_| listed.is_none());
    // Where any free port will do, the one that the others know is the best.
    let chosen = listen.filter(|listen| before.is_none() || !listen.ends_with(":0"));
    let listen = chosen
        .or_else(|| listed.clone())
        .or_else(|| before.as_ref().map(|it| it.listen.clone()))
        .unwrap_or_else(|| {
            let ip = outward().unwrap_or(IpAddr::from([127, 0, 0, 1]));
            SocketAddr::new(ip, PORT).to_string()
        });
    // What the others were told to dial is what this node is known by.
    let stays = before.filter(|it| it.listen == listen).map(|it| it.address);
    (listen, advertise.or(listed).or(stays))
}

/// Whether others can dial it as it stands.
fn is_place(address: &str) -> bool {
    let is_everywhere = host(address).parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    !is_everywhere && !address.ends_with(":0")
}

/// The address of this machine from which it reaches these nodes; none when they are on this machine. Nothing is
/// sent.
pub(super) fn outward(contacts: &[String]) -> Option<IpAddr> {
    let others = contacts.iter().filter(|contact| !is_loopback(contact));
    let mut found = others.filter_map(|contact| contact.to_socket_addrs().ok()).flatten();
    found.find_map(|there| {
        let any = if there.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(there).ok()?;
        let here = socket.local_addr().ok()?.ip();
        (!here.is_loopback() && here != there.ip()).then_some(here)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(listen: &str, address: &str) -> Option<Addresses> {
        Some(Addresses { listen: listen.into(), address: address.into() })
    }

    fn place(given: Sources) -> (String, Option<String>) {
        choose(given, || Some(IpAddr::from([10, 0, 0, 9])))
    }

    fn is(listen: &str, advertise: &str) -> (String, Option<String>) {
        (listen.to_owned(), Some(advertise.to_owned()).filter(|it| !it.is_empty()))
    }

    /// The list was older, and the others dialled the address that it named.
    #[test]
    fn a_node_that_has_moved_is_where_it_listens() {
        let (old, new) = ("10.0.0.1:7400", "10.0.0.7:7400");
        let given = |before| Sources {
            listen: Some(new.into()),
            listed: Some(old.into()),
            before,
            ..Sources::default()
        };
        assert_eq!(place(given(known(old, old))), is(new, new));
        assert_eq!(place(given(known(new, new))), is(new, new), "the next time as well");
        // A port is forwarded to it: when it founds its cluster, and later.
        assert_eq!(place(given(None)), is(new, old));
        assert_eq!(place(given(known(new, old))), is(new, old));
        let everywhere = Sources { listen: Some("0.0.0.0:7400".into()), ..given(known(old, old)) };
        assert_eq!(place(everywhere), is("0.0.0.0:7400", old));
    }

    /// Regression: a node joined nodes on other machines as 127.0.0.1.
    #[test]
    fn a_node_that_joins_listens_where_the_others_reach_it() {
        assert_eq!(place(Sources::default()), is("10.0.0.9:7400", ""));
        assert_eq!(choose(Sources::default(), || None), is("127.0.0.1:7400", ""));
        let before = known("127.0.0.1:7001", "127.0.0.1:7001");
        assert_eq!(
            place(Sources { before, ..Sources::default() }),
            is("127.0.0.1:7001", "127.0.0.1:7001")
        );
        assert_eq!(outward(&["127.0.0.1:7400".into(), "localhost:7400".into()]), None);
    }
}

//! Links between nodes that can be cut, separately in each direction.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use parking_lot::Mutex;
use tenure_testkit::proxy::{Direction, Proxy};

/// Source and destination node.
type NodePair = (String, String);

/// A proxy for each ordered pair of nodes.
#[derive(Debug)]
pub(crate) struct Links {
    proxies: BTreeMap<NodePair, Proxy>,
    cuts: Mutex<BTreeSet<NodePair>>,
}

impl Links {
    /// Creates open links between all nodes, given as name and address.
    pub(crate) fn between(nodes: &[(String, String)]) -> Self {
        let mut proxies = BTreeMap::new();
        for (from, _) in nodes {
            for (to, address) in nodes.iter().filter(|(to, _)| to != from) {
                let port = address.parse::<SocketAddr>().unwrap().port();
                proxies.insert((from.clone(), to.clone()), Proxy::start(port).unwrap());
            }
        }
        Self { proxies, cuts: Mutex::default() }
    }

    /// The `--dial` flags that route one node's peer connections through the proxies.
    pub(crate) fn dial_flags(&self, from: &str) -> Vec<String> {
        let outgoing = self.proxies.iter().filter(|((source, _), _)| source == from);
        outgoing.map(|((_, to), proxy)| format!("--dial={to}=127.0.0.1:{}", proxy.port())).collect()
    }

    /// The proxy for the connections that `from` opens to `to`.
    fn proxy(&self, from: &str, to: &str) -> &Proxy {
        &self.proxies[&(from.to_owned(), to.to_owned())]
    }

    /// Blocks traffic from `from` to `to`, whichever of them opened the connection.
    pub(crate) fn cut_one_way(&self, from: &str, to: &str) {
        self.proxy(from, to).cut(Direction::Up);
        self.proxy(to, from).cut(Direction::Down);
        self.cuts.lock().insert((from.to_owned(), to.to_owned()));
    }

    /// Blocks traffic in both directions.
    pub(crate) fn cut(&self, a: &str, b: &str) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Reopens all links. Fails if a cut blocked no traffic, because it then tested nothing.
    #[track_caller]
    pub(crate) fn heal(&self) {
        for (from, to) in &std::mem::take(&mut *self.cuts.lock()) {
            let blocked_up = self.proxy(from, to).heal(Direction::Up);
            let blocked_down = self.proxy(to, from).heal(Direction::Down);
            assert!(blocked_up || blocked_down, "the cut from {from} to {to} blocked no traffic");
        }
    }
}

//! A proxy in front of each server, with separate faults for each replica of the work.

use std::{
    net::Ipv4Addr,
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
    time::Duration,
};

use tenure_testkit::proxy::{Direction, Proxy};
use tenure_world::Rng;

use super::{log, replicas::REPLICAS};

/// Stands for every other client: the operator, the sentinels, and the servers themselves.
const OTHERS: &str = "others";

#[derive(Debug, Clone, Copy)]
pub(super) enum Disruption {
    /// Nothing arrives until the end, and then everything does.
    Hang,
    /// Each connection is closed at its first request.
    Reset,
    /// Requests arrive, but their responses never do.
    LoseResponses,
    /// A firewall has forgotten the existing connections.
    Forget,
    /// The requests on the existing connections arrive at the end, after those on new connections.
    Late,
    /// The same for one connection, from a client's request to contend. An agent tests an idle
    /// connection first, so `Late` seldom catches such a request.
    LateCampaign,
    Slow,
}

impl Disruption {
    pub(super) fn begin(self, proxy: &Proxy) {
        match self {
            Self::Hang => proxy.cut_connections(0..u32::MAX),
            Self::Reset => {
                proxy.truncate_requests(u32::MAX);
                proxy.disconnect_all();
            }
            Self::LoseResponses => proxy.cut(Direction::Down),
            Self::Forget => proxy.cut_connections(0..proxy.connection_count()),
            Self::Late => proxy.hold_requests(),
            Self::LateCampaign => proxy.hold_request_with("http://client-"),
            Self::Slow => proxy.set_delay(Duration::from_millis(50)),
        }
    }

    pub(super) fn end(self, proxy: &Proxy) {
        match self {
            Self::Hang | Self::Forget => proxy.cut_connections(0..0),
            Self::Reset => proxy.truncate_requests(0),
            Self::LoseResponses => {
                proxy.disconnect_all();
                proxy.heal(Direction::Down);
            }
            Self::Late | Self::LateCampaign => proxy.release_held(),
            Self::Slow => proxy.set_delay(Duration::ZERO),
        }
    }
}

/// Closes a proxy's connections, and sends new ones to another port.
pub(super) fn redirect(proxy: &Proxy, port: u16) {
    proxy.fail_over_to(port);
    proxy.disconnect_all();
    proxy.release_held();
}

/// The way from one client to one server.
struct Link {
    client: &'static str,
    server: usize,
    proxy: Arc<Proxy>,
}

#[derive(Default)]
pub(super) struct Network {
    links: Vec<Link>,
    server_count: usize,
    /// Each thread ends one disruption: after its time, or when the sender is dropped.
    timers: Vec<(mpsc::Sender<()>, JoinHandle<()>)>,
}

impl Network {
    /// Adds the next server, which the clients reach at `public_port`.
    pub(super) fn add_server(&mut self, public_port: u16, port: u16) {
        let proxy = Proxy::start_at((Ipv4Addr::LOCALHOST, public_port).into(), port).unwrap();
        let server = self.server_count;
        for client in REPLICAS {
            self.links.push(Link { client, server, proxy: proxy.for_client(client).into() });
        }
        self.links.push(Link { client: OTHERS, server, proxy: proxy.into() });
        self.server_count += 1;
    }

    pub(super) fn replace_server(&self, server: usize, port: u16) {
        for link in self.links.iter().filter(|link| link.server == server) {
            redirect(&link.proxy, port);
        }
    }

    /// Disrupts the links of these clients to one server, or to all. It returns at once.
    pub(super) fn disrupt(
        &mut self,
        disruption: Disruption,
        clients: &[&str],
        server: Option<usize>,
        seconds: f64,
    ) {
        log(format!("  {disruption:?} for {seconds} s: {clients:?}, server {server:?}"));
        let is_hit = |link: &&Link| {
            clients.contains(&link.client) && server.is_none_or(|it| it == link.server)
        };
        let proxies: Vec<_> = self.links.iter().filter(is_hit).map(|it| it.proxy.clone()).collect();
        proxies.iter().for_each(|proxy| disruption.begin(proxy));
        let (cancel_tx, cancel) = mpsc::channel();
        let timer = thread::spawn(move || {
            _ = cancel.recv_timeout(Duration::from_secs_f64(seconds));
            proxies.iter().for_each(|proxy| disruption.end(proxy));
        });
        self.timers.push((cancel_tx, timer));
    }

    /// Cuts a random server off from all clients for a while.
    pub(super) fn silence_server(&mut self, rng: &mut Rng) {
        let (clients, server) = ([&REPLICAS[..], &[OTHERS]].concat(), rng.index(self.server_count));
        self.disrupt(Disruption::Hang, &clients, Some(server), rng.pick(&[3.0, 8.0, 16.0]));
    }

    pub(super) fn heal(&mut self) {
        for (cancel_tx, timer) in self.timers.drain(..) {
            drop(cancel_tx);
            timer.join().unwrap();
        }
    }

    /// The work's connections to all servers.
    pub(super) fn open_connections(&self) -> usize {
        self.links
            .iter()
            .filter(|it| it.client != OTHERS)
            .map(|it| it.proxy.open_connections())
            .sum()
    }
}

/// These local ports as the hosts of a URL.
pub(super) fn hosts(ports: &[u16]) -> String {
    Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}"))).join(",")
}

//! The transport over real sockets on loopback.
//!
//! Time is never paused over a socket, because Tokio would advance it during I/O. A test that must
//! outrun a real timer, or wait seconds for one, is ignored; the gate runs it with retries.

mod certificates;
mod child;
mod framing;
mod handshake;
mod links;
mod pressure;
mod proof;
mod streams;
mod suspect_links;
mod users;

use std::{
    collections::BTreeMap,
    io::{ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use tempfile::TempDir;
use tenure_core::{ClusterId, Incarnation, NodeId, NodeName, ledger::Members};
use tenure_replica::{PeerBody, PeerFrame};
use tenure_test_support::poll;
use tokio::{
    sync::mpsc::{UnboundedReceiver, unbounded_channel},
    time::{sleep, timeout},
};

use super::{
    Listener, NodeIdentity, Transport, TransportConfig, TransportEvent, handshake::DialOptions,
    this_host,
};
use crate::wire::{DiallerKind, Hello, HelloResponse, MAGIC, PROTOCOL};

/// Long enough for a loaded machine.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(20);
/// A timeout that no test outlasts: code that waits for it fails the test.
pub(crate) const HOUR: Duration = Duration::from_secs(3600);

pub(crate) const CLUSTER: ClusterId = ClusterId::new(0xc1);

pub(crate) fn node_id(id: u64) -> NodeId {
    NodeId::new(id).unwrap()
}

/// A transport with its events, in a directory of its own.
pub(crate) struct TestNode {
    pub(crate) transport: Transport,
    pub(crate) events: UnboundedReceiver<TransportEvent>,
    pub(crate) address: SocketAddr,
    _directory: TempDir,
}

pub(crate) fn identity(id: u64, incarnation: u64) -> NodeIdentity {
    NodeIdentity {
        cluster: CLUSTER,
        id: node_id(id),
        name: NodeName::new(format!("n{id}")).unwrap(),
        directory: id * 100,
        incarnation: Incarnation::from_random(incarnation),
        host: this_host(),
        address: None,
        replaces: Vec::new(),
    }
}

/// Timeouts that a stalled machine does not reach.
pub(crate) fn patient_config() -> TransportConfig {
    TransportConfig { limit: TEST_TIMEOUT, ..TransportConfig::default() }
}

impl TestNode {
    pub(crate) fn start(id: u64) -> Self {
        Self::with_config(identity(id, id * 1000), patient_config(), "127.0.0.1:0")
    }

    pub(crate) fn with_config(
        identity: NodeIdentity,
        config: TransportConfig,
        address: &str,
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("node.sock");
        // A stopped node's listener lives on briefly in a child that another test is starting.
        let bind = || Listener::bind(address, Some(&socket));
        let listener = poll(TEST_TIMEOUT, Duration::from_millis(2), || bind().ok())
            .unwrap_or_else(|| bind().unwrap());
        let address = listener.address();
        let (sender, events) = unbounded_channel();
        let transport = Transport::start(listener, identity, config, sender).unwrap();
        Self { transport, events, address, _directory: directory }
    }

    pub(crate) fn dial(&mut self, other: &Self) {
        let peers = BTreeMap::from([(other.transport.identity().id, other.address.to_string())]);
        self.transport.set_peers(peers);
    }

    /// Sends a frame to a node that this node dials.
    pub(crate) fn send(&self, to: NodeId, frame: &PeerFrame) {
        if let Some(link) = self.transport.link(to) {
            link.push(frame);
            link.flush();
        }
    }

    pub(crate) async fn next(&mut self) -> TransportEvent {
        timeout(TEST_TIMEOUT, self.events.recv()).await.expect("an event in time").expect("events")
    }

    /// Skips events until one matches.
    pub(crate) async fn wait_for_event<T>(
        &mut self,
        mut matcher: impl FnMut(&TransportEvent) -> Option<T>,
    ) -> T {
        loop {
            let event = self.next().await;
            if let Some(found) = matcher(&event) {
                return found;
            }
        }
    }

    pub(crate) async fn wait_peer_up(&mut self, id: u64) {
        let id = node_id(id);
        self.wait_for_event(|event| {
            matches!(event, TransportEvent::PeerUp { id: peer_id, .. } if *peer_id == id)
                .then_some(())
        })
        .await;
    }

    /// Waits until the link to a node can be used.
    pub(crate) async fn wait_linked(&self, id: u64) {
        eventually("a link", || self.transport.link(node_id(id)).unwrap().is_up()).await;
    }

    pub(crate) async fn next_frame_number(&mut self) -> u64 {
        self.wait_for_event(|event| match event {
            TransportEvent::PeerFrame { frame, .. } => Some(number_of(frame)),
            _ => None,
        })
        .await
    }

    /// Two nodes, each linked with the other.
    pub(crate) async fn pair() -> (Self, Self) {
        let mut one = Self::start(1);
        let mut two = Self::start(2);
        one.dial(&two);
        two.dial(&one);
        one.wait_peer_up(2).await;
        two.wait_peer_up(1).await;
        one.wait_linked(2).await;
        two.wait_linked(1).await;
        (one, two)
    }

    /// Sends a frame repeatedly until `other` receives it.
    pub(crate) async fn assert_reaches(&self, other: &mut Self) {
        let from = self.transport.identity().id;
        let to = other.transport.identity().id;
        let sending = async {
            loop {
                self.send(to, &numbered_frame(from.get(), to.get(), 4711));
                sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            () = sending => {}
            () = async { while other.next_frame_number().await != 4711 {} } => {}
        }
    }
}

/// A frame that carries a number.
pub(crate) fn numbered_frame(from: u64, to: u64, number: u64) -> PeerFrame {
    PeerFrame {
        from: node_id(from),
        to: node_id(to),
        relayed: false,
        contact_ms: None,
        committed: None,
        founder: None,
        checkpoint: None,
        body: PeerBody::Hello { directory: number },
    }
}

pub(crate) fn number_of(frame: &PeerFrame) -> u64 {
    match frame.body {
        PeerBody::Hello { directory } => directory,
        _ => panic!("not a numbered frame: {frame:?}"),
    }
}

pub(crate) async fn eventually(description: &str, mut condition: impl FnMut() -> bool) {
    let waited = timeout(TEST_TIMEOUT, async {
        while !condition() {
            sleep(Duration::from_millis(2)).await;
        }
    });
    waited.await.unwrap_or_else(|_| panic!("{description} did not happen in time"));
}

/// Members 1 to `count`, with the directory ids from [`identity`], minus `removed`.
pub(crate) fn members(count: u64, removed: Option<u64>) -> Members {
    use tenure_core::{
        WallTime,
        ledger::{Command, Ledger, MemberChange},
    };
    let names =
        (1..=count).map(|id| (NodeName::new(format!("n{id}")).unwrap(), String::from("a:1")));
    let mut ledger = Ledger::new(Members::founding(names));
    let mut apply = |change| ledger.apply(None, WallTime::from_micros(1), Command::Member(change));
    for id in 1..=count {
        apply(MemberChange::Seen { id: node_id(id), directory: id * 100 });
    }
    if let Some(removed) = removed {
        apply(MemberChange::Remove { id: node_id(removed) });
    }
    ledger.members().clone()
}

/// Dial options with long timeouts, local proof and no certificates.
pub(crate) fn plain_dial_options() -> DialOptions {
    let dial_timeout = TEST_TIMEOUT;
    let idle_timeout = TEST_TIMEOUT;
    DialOptions {
        timeout: dial_timeout,
        idle_timeout,
        local_proof: true,
        credentials: None,
        address_index: 0,
    }
}

pub(crate) fn client_hello() -> Hello {
    Hello {
        protocol: PROTOCOL,
        software: String::from("test"),
        cluster: Some(CLUSTER),
        dialler: DiallerKind::Client,
        incarnation: Incarnation::from_random(77),
        host: this_host(),
        reads_parts: true,
        versions: tenure_core::ledger::Versions::SUPPORTED,
    }
}

pub(crate) fn framed<T: serde::Serialize>(message: &T) -> Vec<u8> {
    let body = tenure_replica::encode(message);
    let mut bytes = u32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
    bytes.extend(body);
    bytes
}

/// A client on a plain blocking socket, for use on a test's helper threads.
pub(crate) struct RawClient(pub(crate) TcpStream);

impl RawClient {
    pub(crate) fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        Self(stream)
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).unwrap();
    }

    pub(crate) fn hello(&mut self, hello: &Hello) {
        self.send(&MAGIC);
        self.send(&framed(hello));
    }

    pub(crate) fn greeting(&mut self) -> HelloResponse {
        tenure_replica::decode(&self.message()).unwrap()
    }

    pub(crate) fn message(&mut self) -> Vec<u8> {
        let mut prefix = [0; 4];
        self.0.read_exact(&mut prefix).unwrap();
        let mut body = vec![0; u32::from_be_bytes(prefix) as usize];
        self.0.read_exact(&mut body).unwrap();
        body
    }

    /// Waits until the other end has closed the connection, and returns what it sent.
    pub(crate) fn wait_for_close(&mut self) -> Vec<u8> {
        let mut received = Vec::new();
        // Unlike `read`, this retries after EINTR, which a socket with a timeout returns after a pause.
        if let Err(error) = self.0.read_to_end(&mut received) {
            assert_ne!(error.kind(), ErrorKind::WouldBlock, "the connection is still open");
        }
        received
    }
}

/// Runs blocking test code on its own thread while the transport keeps running.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (done, result) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let _ = done.send(work());
    });
    timeout(TEST_TIMEOUT, result).await.expect("in time").expect("the blocking task did not panic")
}

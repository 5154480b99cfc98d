//! The node's side of all its connections.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tenure_core::{ClusterId, NodeId, WallTime, ledger::Members};
use tokio::{sync::mpsc::UnboundedSender, task::JoinHandle};

pub use super::{
    admission::Identity,
    event::{FlowPermit, RelayPeer, TransportEvent},
    hub::TransportConfig,
    listener::{BindError, Listener, is_listening},
    local::{LocalNodeEnd, local_pair},
    refusals::{Reason, Refusals},
    sender::{Broadcast, ClientSender, Link},
};
use super::{
    admission::MemberTable,
    dialler,
    hub::Hub,
    listener::{self, LocalListener, SocketFile},
    local,
    outbox::Outbox,
    sender,
};
use crate::{clock, tls::RELOAD_INTERVAL, wire::CertificateView};

/// Calls `bind`. A port is free as soon as its process is known to have exited, so there is nothing
/// to wait for.
///
/// # Errors
/// Any error from `bind`.
#[deprecated = "it only calls `bind`: a port is free once its process has exited"]
pub fn bind_when_free<T>(bind: impl Fn() -> io::Result<T>) -> io::Result<T> {
    bind()
}

/// The connections of one node. Dropping it stops listening and dialling; dropping the event
/// receiver closes all connections.
#[derive(Debug)]
pub struct Transport {
    hub: Arc<Hub>,
    tasks: Vec<JoinHandle<()>>,
    links: BTreeMap<NodeId, (String, Link)>,
    _file: Option<SocketFile>,
}

impl Transport {
    /// Starts accepting connections. Until [`Transport::set_members`] is called, every node of the
    /// cluster is admitted. Needs a runtime, which serves all connections.
    ///
    /// # Errors
    /// If the sockets cannot be registered with the runtime.
    pub fn start(
        listener: Listener,
        identity: Identity,
        settings: TransportConfig,
        events: UnboundedSender<TransportEvent>,
    ) -> io::Result<Self> {
        let socket = listener.socket().and_then(|path| path.to_str()).map(str::to_owned);
        let hub = Arc::new(Hub::new(identity, socket, settings, events));
        let Listener { tcp, unix, .. } = listener;
        let mut tasks = Vec::new();
        for tcp in tcp {
            let tcp = tokio::net::TcpListener::from_std(tcp)?;
            tasks.push(tokio::spawn(listener::accept_tcp(hub.clone(), tcp)));
        }
        if let Some(credentials) = hub.settings.credentials.clone() {
            tasks.push(tokio::spawn(async move { credentials.watch(RELOAD_INTERVAL).await }));
        }
        let mut file = None;
        if let Some(LocalListener { listener, file: socket_file }) = unix {
            let unix = tokio::net::UnixListener::from_std(listener)?;
            tasks.push(tokio::spawn(listener::accept_unix(hub.clone(), unix)));
            file = Some(socket_file);
        }
        Ok(Self { hub, tasks, links: BTreeMap::new(), _file: file })
    }

    /// Maintains a connection to another node until the link is dropped. `address` is `host:port`;
    /// a name is resolved again for each attempt. Needs a runtime.
    #[must_use]
    pub fn dial(&self, id: NodeId, address: String) -> Link {
        let outbox = Arc::new(Outbox::new(sender::PEER_QUEUE_LIMIT));
        let task = tokio::spawn(dialler::maintain_connection(
            self.hub.clone(),
            id,
            address,
            outbox.clone(),
        ));
        Link { id, outbox, task }
    }

    /// Maintains connections to exactly these nodes: dials new ones, drops the others, and redials
    /// those whose address changed.
    pub fn set_peers(&mut self, peers: BTreeMap<NodeId, String>) {
        self.links.retain(|id, (address, _)| peers.get(id) == Some(address));
        for (id, address) in peers {
            if !self.links.contains_key(&id) {
                let link = self.dial(id, address.clone());
                self.links.insert(id, (address, link));
            }
        }
    }

    /// The link to a node of [`Transport::set_peers`].
    #[must_use]
    pub fn link(&self, to: NodeId) -> Option<&Link> {
        self.links.get(&to).map(|(_, link)| link)
    }

    /// Reports that a node that normally sends constantly has been idle for longer than
    /// [`Transport::suspect_after`]. Frames sent to it may not be arriving either.
    pub fn mark_suspect(&self, id: NodeId) {
        self.hub.mark_suspect(id);
    }

    /// The idle time after which a link is suspect, long before it is closed.
    #[must_use]
    pub fn suspect_after(&self) -> Duration {
        self.hub.settings.suspect_after()
    }

    /// Updates the membership from this node's ledger; call it after every change. Removed nodes
    /// are rejected and their connections closed. Ids higher than any known one are admitted,
    /// because they may have been added while this node was offline.
    pub fn set_members(&self, members: &Members) {
        self.hub.set_members(MemberTable::from_members(members));
    }

    /// The founding id of the cluster, if it has been set.
    #[must_use]
    pub fn founding(&self) -> Option<ClusterId> {
        self.hub.founding()
    }

    /// Sets the founding id, which clients are then sent. It never changes: later calls do nothing.
    pub fn set_founding(&self, founding: ClusterId) {
        let _ = self.hub.founding.set(founding);
    }

    /// Sets whether other nodes may connect, or only clients, as on a relay.
    pub fn set_accepts_nodes(&self, accept: bool) {
        self.hub.accepts_nodes.store(accept, Ordering::Relaxed);
    }

    /// Serves a client in this process.
    pub fn attach(&self, node_end: LocalNodeEnd) {
        tokio::spawn(local::serve(self.hub.clone(), node_end));
    }

    /// Records which other node leads the quorum, if any. If it is on this host, deaths of other
    /// local nodes are reported slightly later, because the leader sees them itself.
    pub fn set_leader(&self, leader: Option<NodeId>) {
        self.hub.set_leader(leader);
    }

    /// Whether that node's death would be proved: it is connected over a Unix socket and its pidfd
    /// is held.
    #[must_use]
    pub fn can_prove_death(&self, id: NodeId) -> bool {
        self.hub.can_prove_death(id)
    }

    /// Counters of refused connections.
    #[must_use]
    pub fn refusals(&self) -> Refusals {
        self.hub.refusals.clone()
    }

    /// The certificate of this node, when it has one.
    #[must_use]
    pub fn certificate(&self) -> Option<CertificateView> {
        let own = self.hub.settings.credentials.as_ref()?.own();
        Some(CertificateView { until: own.until, ends_soon: own.ends_soon(clock::wall()) })
    }

    /// The clients whose certificates expire soon, with the expiry times, earliest first.
    #[must_use]
    pub fn expiring_clients(&self) -> Vec<(String, WallTime)> {
        self.hub.client_certs.expiring(clock::wall())
    }

    /// The identity that this node presents to its peers.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.hub.identity
    }

    /// The socket file, when there is one.
    #[must_use]
    pub fn socket(&self) -> Option<&str> {
        self.hub.socket.as_deref()
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

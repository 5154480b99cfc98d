//! The node's side of all its connections.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tenure_core::{ClusterId, NodeId, WallTime, ledger::Members};
use tokio::{sync::mpsc::UnboundedSender, task::JoinHandle};

use super::{
    admission::MemberTable,
    dialler,
    listener::{self, LocalListener, SocketFile},
    local,
    outbox::Outbox,
    sender,
    shared::TransportShared,
};
pub use super::{
    admission::NodeIdentity,
    event::{FlowPermit, RelayPeer, TransportEvent},
    listener::{BindError, Listener, is_listening},
    local::{LocalNodeEnd, local_pair},
    refusals::{Reason, RefusalCounters},
    sender::{BroadcastFrame, ClientSender, PeerLink},
    shared::TransportConfig,
};
use crate::{clock, tls::RELOAD_INTERVAL, wire::CertificateView};

/// The connections of one node. Dropping it stops listening and dialling; dropping the event
/// receiver closes all connections.
#[derive(Debug)]
pub struct Transport {
    shared: Arc<TransportShared>,
    tasks: Vec<JoinHandle<()>>,
    links: BTreeMap<NodeId, (String, PeerLink)>,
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
        identity: NodeIdentity,
        config: TransportConfig,
        events: UnboundedSender<TransportEvent>,
    ) -> io::Result<Self> {
        let socket = listener.socket().and_then(|path| path.to_str()).map(str::to_owned);
        let shared = Arc::new(TransportShared::new(identity, socket, config, events));
        let Listener { tcp, unix, .. } = listener;
        let mut tasks = Vec::new();
        for tcp in tcp {
            let tcp = tokio::net::TcpListener::from_std(tcp)?;
            tasks.push(tokio::spawn(listener::accept_tcp(shared.clone(), tcp)));
        }
        if let Some(credentials) = shared.config.credentials.clone() {
            tasks.push(tokio::spawn(async move { credentials.watch(RELOAD_INTERVAL).await }));
        }
        let mut file = None;
        if let Some(LocalListener { listener, file: socket_file }) = unix {
            let unix = tokio::net::UnixListener::from_std(listener)?;
            tasks.push(tokio::spawn(listener::accept_unix(shared.clone(), unix)));
            file = Some(socket_file);
        }
        Ok(Self { shared, tasks, links: BTreeMap::new(), _file: file })
    }

    /// Maintains a connection to another node until the link is dropped. `address` is `host:port`;
    /// a name is resolved again for each attempt. Needs a runtime.
    #[must_use]
    pub fn dial(&self, id: NodeId, address: String) -> PeerLink {
        let outbox = Arc::new(Outbox::new(sender::PEER_QUEUE_LIMIT));
        let task = tokio::spawn(dialler::maintain_connection(
            self.shared.clone(),
            id,
            address,
            outbox.clone(),
        ));
        PeerLink { id, outbox, task }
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
    pub fn link(&self, to: NodeId) -> Option<&PeerLink> {
        self.links.get(&to).map(|(_, link)| link)
    }

    /// Reports that a node that normally sends constantly has been idle for longer than
    /// [`Transport::suspect_after`]. Frames sent to it may not be arriving either.
    pub fn mark_suspect(&self, id: NodeId) {
        self.shared.mark_suspect(id);
    }

    /// The idle time after which a link is suspect, long before it is closed.
    #[must_use]
    pub fn suspect_after(&self) -> Duration {
        self.shared.config.suspect_after()
    }

    /// Updates the membership from this node's ledger; call it after every change. Removed nodes
    /// are rejected and their connections closed. Ids higher than any known one are admitted,
    /// because they may have been added while this node was offline.
    pub fn set_members(&self, members: &Members) {
        self.shared.set_members(MemberTable::from_members(members));
    }

    /// The random id that the cluster got when it was founded, if it has been set.
    #[must_use]
    pub fn founding(&self) -> Option<ClusterId> {
        self.shared.founding_id()
    }

    /// Sets the founding id, which clients are then sent. It never changes: later calls do nothing.
    pub fn set_founding(&self, founding: ClusterId) {
        let _ = self.shared.founding_id.set(founding);
    }

    /// Sets whether other nodes may connect, or only clients, as on a relay.
    pub fn set_accepts_nodes(&self, accept: bool) {
        self.shared.accepts_nodes.store(accept, Ordering::Relaxed);
    }

    /// While this is set and the founding id is unknown, a client that asks for another id is told
    /// to retry instead of being rejected for good.
    pub(crate) fn set_starting(&self, is_starting: bool) {
        self.shared.is_starting.store(is_starting, Ordering::Relaxed);
    }

    /// While this is not set, a node that is too old is disconnected without the reason.
    pub(crate) fn set_has_quorum(&self, has_quorum: bool) {
        self.shared.has_quorum.store(has_quorum, Ordering::Relaxed);
    }

    /// Serves a client in this process.
    pub fn attach(&self, node_end: LocalNodeEnd) {
        tokio::spawn(local::serve(self.shared.clone(), node_end));
    }

    /// Records which other node leads the quorum, if any. If it is on this host, deaths of other
    /// local nodes are reported slightly later, because the leader sees them itself.
    pub fn set_leader(&self, leader: Option<NodeId>) {
        self.shared.set_leader(leader);
    }

    /// Whether that node's death would be proved: it is connected over a Unix socket and its pidfd
    /// is held.
    #[must_use]
    pub fn can_prove_death(&self, id: NodeId) -> bool {
        self.shared.can_prove_death(id)
    }

    /// Counters of refused connections.
    #[must_use]
    pub fn refusals(&self) -> RefusalCounters {
        self.shared.refusals.clone()
    }

    /// The certificate of this node, when it has one.
    #[must_use]
    pub fn certificate(&self) -> Option<CertificateView> {
        let own_cert = self.shared.config.credentials.as_ref()?.own();
        Some(CertificateView {
            until: own_cert.until,
            ends_soon: own_cert.expires_soon(clock::wall_time()),
        })
    }

    /// The clients whose certificates expire soon, with the expiry times, earliest first.
    #[must_use]
    pub fn expiring_clients(&self) -> Vec<(String, WallTime)> {
        self.shared.client_certs.expiring(clock::wall_time())
    }

    /// The identity that this node presents to its peers.
    #[must_use]
    pub fn identity(&self) -> &NodeIdentity {
        &self.shared.identity
    }

    /// The socket file, when there is one.
    #[must_use]
    pub fn socket(&self) -> Option<&str> {
        self.shared.socket.as_deref()
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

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
    event::{Hold, MemberEnd, TransportEvent},
    hub::Settings,
    listener::{BindError, Listener, is_answered},
    local::{LocalEnds, local_pair},
    refusals::{Reason, Refusals},
    sender::{Broadcast, ClientSender, Link},
};
use super::{
    admission::Roll,
    dialler,
    hub::Hub,
    listener::{self, LocalListener, SocketFile},
    local,
    outbox::Outbox,
    sender,
};
use crate::{clock, tls::LOOK_EVERY, wire::CertificateView};

/// Binds. Ports are free when the end of the process that had them is known, so there is nothing to wait for.
///
/// # Errors
/// What `bind` says.
#[deprecated = "it only calls `bind`: a port is free when the end of its process is known"]
pub fn bind_when_free<T>(bind: impl Fn() -> io::Result<T>) -> io::Result<T> {
    bind()
}

/// The connections of one node. Dropping it stops listening and dialling; dropping the
/// receiver of its events ends all connections.
#[derive(Debug)]
pub struct Transport {
    hub: Arc<Hub>,
    listening: Vec<JoinHandle<()>>,
    links: BTreeMap<NodeId, (String, Link)>,
    _file: Option<SocketFile>,
}

impl Transport {
    /// Begins to accept connections. Until [`Transport::set_members`] was called, every node of
    /// the cluster is let in. Needs a runtime, on which all connections are served.
    ///
    /// # Errors
    /// When the runtime cannot take the sockets.
    pub fn start(
        listener: Listener,
        identity: Identity,
        settings: Settings,
        events: UnboundedSender<TransportEvent>,
    ) -> io::Result<Self> {
        let socket = listener.socket().and_then(|path| path.to_str()).map(str::to_owned);
        let hub = Arc::new(Hub::new(identity, socket, settings, events));
        let Listener { tcp, unix, .. } = listener;
        let mut listening = Vec::new();
        for tcp in tcp {
            let tcp = tokio::net::TcpListener::from_std(tcp)?;
            listening.push(tokio::spawn(listener::accept_tcp(hub.clone(), tcp)));
        }
        if let Some(credentials) = hub.settings.credentials.clone() {
            listening.push(tokio::spawn(async move { credentials.watch(LOOK_EVERY).await }));
        }
        let mut file = None;
        if let Some(LocalListener { listener, file: made }) = unix {
            let unix = tokio::net::UnixListener::from_std(listener)?;
            listening.push(tokio::spawn(listener::accept_unix(hub.clone(), unix)));
            file = Some(made);
        }
        Ok(Self { hub, listening, links: BTreeMap::new(), _file: file })
    }

    /// Keeps a connection to another node, from now until the link is dropped. `address` is
    /// `host:port`; a name is looked up again for each attempt. Needs a runtime.
    #[must_use]
    pub fn dial(&self, id: NodeId, address: String) -> Link {
        let outbox = Arc::new(Outbox::new(sender::PEER_BOUND));
        let task = tokio::spawn(dialler::keep(self.hub.clone(), id, address, outbox.clone()));
        Link { id, outbox, task }
    }

    /// Keeps connections to exactly these nodes: dials the new ones, lets go of the others, and
    /// dials again where the address changed.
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

    /// A node that speaks all the time was silent for longer than [`Transport::doubts_after`]: what
    /// is sent to it may not arrive either.
    pub fn doubt(&self, id: NodeId) {
        self.hub.doubt(id);
    }

    /// The silence after which there is reason to doubt a link, long before it is given up.
    #[must_use]
    pub fn doubts_after(&self) -> Duration {
        self.hub.settings.doubt()
    }

    /// The members as the ledger of this node shows them now; call it after every change.
    /// Removed nodes are refused, and their connections are closed. Ids above all that were
    /// ever used here are let in: this node may have been away while they were added.
    pub fn set_members(&self, members: &Members) {
        self.hub.set_roll(Roll::of(members));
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

    /// Whether other nodes may connect, or only clients, as at a node that has no log.
    pub fn take_nodes(&self, take: bool) {
        self.hub.takes_nodes.store(take, Ordering::Relaxed);
    }

    /// Serves a client in this process.
    pub fn attach(&self, ends: LocalEnds) {
        tokio::spawn(local::serve(self.hub.clone(), ends));
    }

    /// Another node leads the quorum, or none. While one on this machine does, the deaths of other
    /// nodes there are told a little later: it sees them for itself.
    pub fn set_leader(&self, leader: Option<NodeId>) {
        self.hub.set_leader(leader);
    }

    /// Whether the death of the process of this node would be proved: a unix connection with it
    /// exists, and its pidfd is held.
    #[must_use]
    pub fn would_prove(&self, id: NodeId) -> bool {
        self.hub.proves(id)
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

    /// The clients whose certificates end soon, each with the end of its certificate, the earliest first.
    #[must_use]
    pub fn ending_clients(&self) -> Vec<(String, WallTime)> {
        self.hub.shown.ending(clock::wall())
    }

    /// What this node is to others.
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
        self.listening.iter().for_each(JoinHandle::abort);
    }
}

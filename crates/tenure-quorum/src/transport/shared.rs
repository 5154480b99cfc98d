//! State shared by all connections of a node, including the registry of connected peers and
//! clients.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tenure_core::{ClusterId, Incarnation, NodeId, NodeName, WallTime, ledger::Versions};
use tokio::{
    sync::{Notify, Semaphore, SetOnce, mpsc::UnboundedSender},
    task::yield_now,
    time::timeout,
};

use super::{
    admission::{MemberTable, NodeIdentity},
    client_certs::ClientCertificates,
    conn::Conn,
    descriptors,
    event::TransportEvent,
    refusals::{Reason, RefusalCounters},
};
use crate::{
    tls::Credentials,
    wire::{Rejected, Welcome},
};

/// Limits and timeouts of the transport.
#[derive(Debug, Clone)]
pub struct TransportConfig {
    /// The base timeout for an unresponsive node, and the timeout of a connection attempt.
    /// `TCP_USER_TIMEOUT` and the idle timeout of node connections are twice as long. After a
    /// quarter of this timeout, a second connection is tried. Should be at least ten heartbeats.
    /// Default 2 s.
    pub limit: Duration,
    /// Whether processes on the same host use Unix sockets and hold each other's pidfd. Default
    /// true.
    pub local_proof: bool,
    /// Maximum number of clients. Default 20 000. The open file limit may admit fewer.
    pub max_clients: u32,
    /// Maximum number of connections in the handshake; exceeding it closes the oldest. Default 256,
    /// capped at a sixteenth of the open file limit.
    pub max_strangers: usize,
    /// If set, connections between hosts use mutual TLS. Default `None`.
    pub credentials: Option<Credentials>,
    /// Whether other local users may do more than read without a certificate. Default false.
    pub admits_other_users: bool,
}

impl Default for TransportConfig {
    fn default() -> Self {
        Self {
            limit: Duration::from_secs(2),
            local_proof: true,
            max_clients: 20_000,
            max_strangers: descriptors::max_handshakes() as usize,
            credentials: None,
            admits_other_users: false,
        }
    }
}

impl TransportConfig {
    /// Idle time after which a connection is closed.
    pub(crate) fn idle_timeout(&self) -> Duration {
        self.limit * 2
    }

    /// Idle time after which a peer's connections are suspect.
    pub(crate) fn suspect_after(&self) -> Duration {
        self.limit / 4
    }
}

/// Maximum number of pidfds that are still watched after their connection closed.
const MAX_LINGERING_PIDFDS: usize = 512;

/// How long a quorum leader on this host is given to act on a death first.
const LEADER_HEAD_START: Duration = Duration::from_millis(5);

/// One process of a peer node, and all connections with it.
#[derive(Debug)]
struct PeerState {
    incarnation: Incarnation,
    /// The open connections by key, and whether each has a pidfd.
    conns: BTreeMap<u64, (Arc<Conn>, bool)>,
    is_announced: bool,
    is_proven_dead: bool,
    /// Frames sent to the peer may not be arriving.
    is_suspect: bool,
    frames_received: Arc<AtomicU64>,
    /// When another process first claimed the peer's identity, and the frame count at that time.
    duplicate_claim: Option<(Instant, u64)>,
}

impl PeerState {
    fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            conns: BTreeMap::new(),
            is_announced: false,
            is_proven_dead: false,
            is_suspect: false,
            frames_received: Arc::default(),
            duplicate_claim: None,
        }
    }

    /// Whether a pidfd would report the peer's death.
    fn has_pidfd(&self) -> bool {
        self.conns.values().any(|(_, has_pidfd)| *has_pidfd)
    }

    fn close(&self) {
        self.conns.values().for_each(|(conn, _)| conn.close());
    }

    /// Called each time another process claims this peer's identity. If no frame has arrived for
    /// `grace` since such a claim, closes this peer's connections: its host may have rebooted while
    /// a firewall silently dropped them.
    fn on_duplicate(&mut self, grace: Duration) {
        let frames_received = self.frames_received.load(Ordering::Relaxed);
        match self.duplicate_claim {
            Some((claimed_at, frames_at_claim)) if frames_at_claim == frames_received => {
                if claimed_at.elapsed() >= grace {
                    self.close();
                }
            }
            _ => self.duplicate_claim = Some((Instant::now(), frames_received)),
        }
    }
}

/// The normal number of connections with a peer: one in each direction.
const CONNS_PER_PEER: usize = 2;

/// The nodes and clients that are connected.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    pub(crate) members: MemberTable,
    peers: BTreeMap<NodeId, PeerState>,
    client_count: u32,
}

/// What all connections of a node share.
#[derive(Debug)]
pub(crate) struct TransportShared {
    pub(crate) identity: NodeIdentity,
    /// The random id that the cluster got when it was founded, once this node knows it.
    pub(crate) founding_id: SetOnce<ClusterId>,
    /// The unix socket, when there is one.
    pub(crate) socket: Option<String>,
    pub(crate) config: TransportConfig,
    pub(crate) refusals: RefusalCounters,
    pub(crate) client_certs: ClientCertificates,
    /// Whether nodes may connect, or only clients.
    pub(crate) accepts_nodes: AtomicBool,
    /// The node has not heard from its cluster yet, so a founding id may exist that it does not know.
    pub(crate) is_starting: AtomicBool,
    /// The node keeps the log, and is in contact with a quorum.
    pub(crate) has_quorum: AtomicBool,
    pub(crate) registry: Mutex<Registry>,
    /// Wakes the diallers when a new peer connects.
    pub(crate) peer_connected: Notify,
    /// Wakes the diallers when a peer becomes suspect.
    suspect_changed: Notify,
    /// Permits for watching a pidfd after its connection closed.
    pub(crate) linger_permits: Semaphore,
    /// The id of the quorum leader if that is another node, otherwise 0.
    leader: AtomicU64,
    leader_changed: Notify,
    events: UnboundedSender<TransportEvent>,
    key_counter: AtomicU64,
    pending_handshakes: Mutex<BTreeMap<u64, Arc<Conn>>>,
}

impl TransportShared {
    pub(crate) fn new(
        identity: NodeIdentity,
        socket: Option<String>,
        config: TransportConfig,
        events: UnboundedSender<TransportEvent>,
    ) -> Self {
        Self {
            identity,
            founding_id: SetOnce::new(),
            socket,
            config,
            refusals: RefusalCounters::default(),
            client_certs: ClientCertificates::default(),
            accepts_nodes: AtomicBool::new(true),
            is_starting: AtomicBool::new(false),
            has_quorum: AtomicBool::new(false),
            registry: Mutex::default(),
            peer_connected: Notify::new(),
            suspect_changed: Notify::new(),
            linger_permits: Semaphore::new(MAX_LINGERING_PIDFDS),
            leader: AtomicU64::new(0),
            leader_changed: Notify::new(),
            events,
            key_counter: AtomicU64::new(1),
            pending_handshakes: Mutex::default(),
        }
    }

    pub(crate) fn next_key(&self) -> u64 {
        self.key_counter.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends an event to the driver. Returns false if the driver has stopped; the calling task then
    /// exits through [`TransportShared::closed`].
    pub(crate) fn emit(&self, event: TransportEvent) -> bool {
        self.events.send(event).is_ok()
    }

    /// Waits until the driver has stopped. Cancel safe.
    pub(crate) async fn closed(&self) {
        self.events.closed().await;
    }

    /// Registers a connection that has not completed the handshake. If there are too many, closes
    /// the oldest: a legitimate peer finishes quickly.
    pub(crate) fn register_pending(self: &Arc<Self>, conn: &Arc<Conn>) -> PendingGuard {
        let key = self.next_key();
        let mut pending = self.pending_handshakes.lock().unwrap_or_else(PoisonError::into_inner);
        pending.insert(key, conn.clone());
        if pending.len() > self.config.max_strangers
            && let Some((_, oldest)) = pending.pop_first()
        {
            let peer_addr = oldest.peer_description();
            oldest.close();
            self.refusals.record(Reason::Crowded, &peer_addr, &"too many pending handshakes");
        }
        drop(pending);
        PendingGuard { shared: self.clone(), key }
    }

    pub(super) fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The response to an admitted peer.
    pub(crate) fn welcome(&self) -> Welcome {
        let welcome = self.identity.welcome(self.socket.as_deref(), self.registry().client_count);
        Welcome { founding: self.founding_id(), ..welcome }
    }

    pub(crate) fn founding_id(&self) -> Option<ClusterId> {
        self.founding_id.get().copied()
    }

    /// Updates the membership from the ledger, and closes the connections of removed nodes.
    pub(crate) fn set_members(&self, members: MemberTable) {
        let mut registry = self.registry();
        for (&id, peer) in &registry.peers {
            if members.is_removed(id) {
                peer.close();
            }
        }
        registry.members = members;
    }

    /// Whether this node holds a pidfd of that node.
    pub(crate) fn can_prove_death(&self, id: NodeId) -> bool {
        self.registry().peers.get(&id).is_some_and(PeerState::has_pidfd)
    }

    /// Records which other node leads the quorum, if any.
    pub(crate) fn set_leader(&self, leader: Option<NodeId>) {
        let leader = leader.map_or(0, NodeId::get);
        if self.leader.swap(leader, Ordering::Relaxed) != leader {
            self.leader_changed.notify_waiters();
        }
    }

    /// Waits briefly if the quorum leader is another node on this host. It sees a third node's
    /// death itself, and any work here would only compete with it for the CPU.
    pub(crate) async fn yield_to_local_leader(&self, dead_node: NodeId) {
        let changed = self.leader_changed.notified();
        let leader = NodeId::new(self.leader.load(Ordering::Relaxed));
        if leader.is_some_and(|leader| leader != dead_node && self.can_prove_death(leader)) {
            let _ = timeout(LEADER_HEAD_START, changed).await;
        }
    }

    /// Whether a node is connected, in either direction.
    pub(crate) fn is_connected(&self, id: NodeId) -> bool {
        self.registry().peers.get(&id).is_some_and(|peer| peer.is_announced)
    }

    /// Marks a peer as suspect: frames sent to it may not be arriving.
    pub(crate) fn mark_suspect(&self, id: NodeId) {
        if let Some(peer) = self.registry().peers.get_mut(&id)
            && !std::mem::replace(&mut peer.is_suspect, true)
        {
            self.suspect_changed.notify_waiters();
        }
    }

    /// Returns and clears the flag set by [`Self::mark_suspect`].
    pub(crate) fn take_suspect(&self, id: NodeId) -> bool {
        let mut registry = self.registry();
        registry.peers.get_mut(&id).is_some_and(|peer| std::mem::take(&mut peer.is_suspect))
    }

    /// Waits until [`Self::mark_suspect`] is called for this node. Cancel safe.
    pub(crate) async fn wait_until_suspect(&self, id: NodeId) {
        loop {
            let notified = self.suspect_changed.notified();
            if self.take_suspect(id) {
                return;
            }
            notified.await;
        }
    }

    /// Whether the connection with this node may be idle without indicating a failure.
    pub(crate) fn may_be_idle(&self, id: NodeId) -> bool {
        self.registry().members.may_be_idle(id, self.identity.id)
    }

    /// Whether the node with this id may have this name.
    pub(crate) fn check_name(&self, id: NodeId, name: &NodeName) -> Result<(), Rejected> {
        self.registry().members.check_name(id, name)
    }

    /// Checks whether a dialling node may be admitted.
    pub(crate) fn check_node(
        &self,
        id: NodeId,
        name: &NodeName,
        directory: u64,
        supported: Versions,
    ) -> Result<(), Rejected> {
        if id == self.identity.id {
            return Err(Rejected::Duplicate { id });
        }
        if !self.accepts_nodes.load(Ordering::Relaxed) {
            return Err(Rejected::NoLog { name: self.identity.name.clone() });
        }
        let registry = self.registry();
        registry.members.check(id, name, directory)?;
        registry.members.check_version(supported)
    }

    /// Registers a connection with a node. Fails if another process with the same node id is
    /// connected, or if the node was removed since it was checked, because nothing would close the
    /// connection later. If the registered process stays idle while a new process keeps retrying,
    /// the new process replaces it.
    pub(crate) fn register_peer(
        self: &Arc<Self>,
        id: NodeId,
        incarnation: Incarnation,
        conn: &Arc<Conn>,
        has_pidfd: bool,
    ) -> Result<PeerGuard, Rejected> {
        let key = self.next_key();
        let mut registry = self.registry();
        if registry.members.is_removed(id) {
            return Err(Rejected::NotMember { id });
        }
        let expects_traffic = !registry.members.may_be_idle(id, self.identity.id);
        let peer = registry.peers.entry(id).or_insert_with(|| PeerState::new(incarnation));
        if peer.incarnation != incarnation {
            if expects_traffic && !peer.has_pidfd() {
                peer.on_duplicate(self.config.limit / 2);
            }
            return Err(Rejected::Duplicate { id });
        }
        peer.conns.insert(key, (conn.clone(), has_pidfd));
        let shared = self.clone();
        let frames_received = peer.frames_received.clone();
        Ok(PeerGuard { shared, id, incarnation, key, frames_received })
    }

    /// Registers a client. Fails if there are too many, or if `has_room` is false: file descriptors are
    /// running out, so the current count is the limit.
    pub(crate) fn register_client(
        self: &Arc<Self>,
        has_room: bool,
    ) -> Result<ClientGuard, Rejected> {
        let mut registry = self.registry();
        let max = if has_room { self.config.max_clients } else { registry.client_count };
        if registry.client_count >= max {
            return Err(Rejected::Full { max });
        }
        registry.client_count += 1;
        drop(registry);
        Ok(ClientGuard { awaits_founding_id: false, shared: self.clone(), key: self.next_key() })
    }
}

/// Keeps a peer connection registered until it is dropped.
#[derive(Debug)]
pub(crate) struct PeerGuard {
    shared: Arc<TransportShared>,
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
    key: u64,
    frames_received: Arc<AtomicU64>,
}

impl PeerGuard {
    pub(crate) fn record_frame(&self) {
        self.frames_received.fetch_add(1, Ordering::Relaxed);
    }

    /// Call after the handshake. Emits `PeerUp` if this is the peer's first connection.
    pub(crate) fn announce(&self) {
        let Self { id, incarnation, .. } = *self;
        let mut registry = self.shared.registry();
        let Some(peer) = registry.peers.get_mut(&id) else { return };
        if !peer.is_announced {
            peer.is_announced = true;
            self.shared.emit(TransportEvent::PeerUp { id, incarnation });
            self.shared.peer_connected.notify_waiters();
        } else if peer.conns.len() > CONNS_PER_PEER {
            // A peer that dials although it is already connected is not receiving this node's
            // frames.
            peer.is_suspect = true;
            self.shared.suspect_changed.notify_waiters();
        }
    }

    /// Reports the peer's death and closes all its connections, including those inherited by a
    /// child.
    pub(crate) async fn report_death(&self, observed_at: WallTime) {
        self.shared.yield_to_local_leader(self.id).await;
        self.shared.emit(TransportEvent::Died { process: self.incarnation, observed: observed_at });
        // Let the driver react before cleaning up.
        yield_now().await;
        if let Some(peer) = self.shared.registry().peers.get_mut(&self.id) {
            debug_assert!(
                peer.incarnation == self.incarnation,
                "a guard pins its process in the table"
            );
            peer.is_proven_dead = true;
            peer.close();
        }
    }
}

impl Drop for PeerGuard {
    fn drop(&mut self) {
        let Self { id, incarnation, key, .. } = *self;
        let mut registry = self.shared.registry();
        let Some(peer) = registry.peers.get_mut(&id) else { return };
        let conn = peer.conns.remove(&key);
        debug_assert!(conn.is_some(), "only its guard unregisters a connection");
        if peer.conns.is_empty() {
            let PeerState { is_announced, is_proven_dead, .. } = *peer;
            registry.peers.remove(&id);
            if is_announced {
                self.shared.emit(TransportEvent::PeerDown {
                    id,
                    incarnation,
                    proven: is_proven_dead,
                });
            }
        }
    }
}

/// Keeps a client connection registered until it is dropped.
#[derive(Debug)]
pub(crate) struct ClientGuard {
    /// The client must be sent the founding id as soon as it is known.
    pub(crate) awaits_founding_id: bool,
    shared: Arc<TransportShared>,
    pub(crate) key: u64,
}

impl Drop for ClientGuard {
    fn drop(&mut self) {
        let mut registry = self.shared.registry();
        debug_assert!(registry.client_count > 0, "every guard was counted");
        registry.client_count = registry.client_count.saturating_sub(1);
    }
}

/// Keeps a connection registered as pending until it is dropped.
#[derive(Debug)]
pub(crate) struct PendingGuard {
    shared: Arc<TransportShared>,
    key: u64,
}

impl PendingGuard {
    /// Unregisters the connection. Returns false if it was already evicted.
    pub(crate) fn finish(self) -> bool {
        self.remove()
    }

    fn remove(&self) -> bool {
        let mut pending =
            self.shared.pending_handshakes.lock().unwrap_or_else(PoisonError::into_inner);
        pending.remove(&self.key).is_some()
    }
}

impl Drop for PendingGuard {
    fn drop(&mut self) {
        self.remove();
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::future::ready;

    use tokio::{
        net::UnixStream,
        sync::mpsc::{UnboundedReceiver, unbounded_channel},
    };

    use super::{
        super::tests::{TEST_TIMEOUT, identity, node_id},
        *,
    };
    use crate::transport::unix::UnixConn;

    pub(crate) fn new_shared() -> (Arc<TransportShared>, UnboundedReceiver<TransportEvent>) {
        let (events, receiver) = unbounded_channel();
        (
            Arc::new(TransportShared::new(
                identity(1, 1),
                None,
                TransportConfig::default(),
                events,
            )),
            receiver,
        )
    }

    pub(crate) fn register_peer(
        shared: &Arc<TransportShared>,
        id: u64,
        has_pidfd: bool,
    ) -> PeerGuard {
        let (stream, _) = UnixStream::pair().unwrap();
        let conn = Arc::new(Conn::Unix(UnixConn::new(stream).unwrap()));
        shared.register_peer(node_id(id), Incarnation::from_random(id), &conn, has_pidfd).unwrap()
    }

    async fn delays_death_report(shared: &TransportShared, dead_node: u64) -> bool {
        tokio::select! {
            biased;
            () = shared.yield_to_local_leader(node_id(dead_node)) => false,
            () = ready(()) => true,
        }
    }

    #[tokio::test]
    async fn death_report_is_delayed_only_for_a_live_local_quorum_leader() {
        let (shared, _receiver) = new_shared();
        let _guards = [
            register_peer(&shared, 2, true),
            register_peer(&shared, 3, true),
            register_peer(&shared, 4, false),
        ];
        assert!(!delays_death_report(&shared, 3).await, "no other node leads");
        shared.set_leader(Some(node_id(2)));
        assert!(delays_death_report(&shared, 3).await);
        assert!(!delays_death_report(&shared, 2).await, "the leader itself died");
        shared.set_leader(Some(node_id(4)));
        assert!(!delays_death_report(&shared, 3).await, "the leader is on another machine");
        // The quorum leader may be stopped, and never act.
        shared.set_leader(Some(node_id(2)));
        let result = timeout(TEST_TIMEOUT, shared.yield_to_local_leader(node_id(3))).await;
        assert!(result.is_ok(), "the wait never ended");
    }

    #[tokio::test]
    async fn delayed_death_is_reported_when_the_quorum_loses_its_leader() {
        let (shared, mut receiver) = new_shared();
        let _leader = register_peer(&shared, 2, true);
        let dead_node = register_peer(&shared, 3, true);
        shared.set_leader(Some(node_id(2)));
        let mut death = std::pin::pin!(dead_node.report_death(WallTime::default()));
        let mut poll_event = async || {
            tokio::select! {
                biased;
                () = &mut death => {},
                () = ready(()) => {},
            }
            receiver.try_recv().is_ok()
        };
        assert!(!poll_event().await);
        shared.set_leader(None);
        assert!(poll_event().await);
    }
}

//! What all connections of a node share, and which nodes and clients are connected.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use rustix::process::{Resource, getrlimit};
use tenure_core::{ClusterId, Incarnation, NodeId, NodeName, WallTime, ledger::Versions};
use tokio::{
    sync::{Notify, Semaphore, SetOnce, mpsc::UnboundedSender},
    task::yield_now,
    time::timeout,
};

use super::{
    admission::{Identity, Roll},
    conn::Conn,
    event::TransportEvent,
    refusals::{Reason, Refusals},
    shown::ClientCertificates,
};
use crate::{
    tls::Credentials,
    wire::{Rejected, Welcome},
};

/// Bounds and deadlines of the transport.
#[derive(Debug, Clone)]
pub struct Settings {
    /// A node that was silent for this long while it should have spoken is taken for gone: the
    /// deadline of a connection attempt, half of `TCP_USER_TIMEOUT`, and half of the silence
    /// after which a node's connection is closed. After a quarter of it another connection is tried
    /// beside the present one. At least ten heartbeats. Default 2 s.
    pub limit: Duration,
    /// Whether processes of one machine hold each other's pidfd, over unix sockets. Default
    /// true.
    pub local_proof: bool,
    /// Most clients at once. Default 20 000, and at most half of the open files allowed.
    pub max_clients: u32,
    /// Most connections at once that have not introduced themselves; one more closes the oldest.
    /// Default 256, and at most an eighth of the open files allowed.
    pub max_strangers: usize,
    /// With them, connections between machines are encrypted, and both ends show a certificate.
    /// Default none.
    pub credentials: Option<Credentials>,
}

impl Default for Settings {
    fn default() -> Self {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::from(u32::MAX));
        let files = u32::try_from(files).unwrap_or(u32::MAX);
        Self {
            limit: Duration::from_secs(2),
            local_proof: true,
            max_clients: (files / 2).clamp(1, 20_000),
            max_strangers: (files / 8).clamp(1, 256) as usize,
            credentials: None,
        }
    }
}

impl Settings {
    /// Silence after which a connection is given up.
    pub(crate) fn silence(&self) -> Duration {
        self.limit * 2
    }

    /// Silence after which it is doubtful that the present connections carry anything.
    pub(crate) fn doubt(&self) -> Duration {
        self.limit / 4
    }
}

/// Most processes whose pidfd is watched after their connection ended.
const LINGERING: usize = 512;

/// A quorum leader on this machine has acted on a death by then.
const LEADER_ACTS: Duration = Duration::from_millis(5);

/// One process of another node, with all connections with it.
#[derive(Debug)]
struct Presence {
    incarnation: Incarnation,
    conns: BTreeMap<u64, (Arc<Conn>, bool)>,
    announced: bool,
    proven: bool,
    /// What is sent to it may not arrive.
    doubted: bool,
    /// Frames that have come from it.
    heard: Arc<AtomicU64>,
    /// When another process came under its identity, and how many frames had come from it by then.
    contested: Option<(Instant, u64)>,
}

impl Presence {
    fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            conns: BTreeMap::new(),
            announced: false,
            proven: false,
            doubted: false,
            heard: Arc::default(),
            contested: None,
        }
    }

    /// Whether the kernel would tell of its death.
    fn is_watched(&self) -> bool {
        self.conns.values().any(|(_, proof)| *proof)
    }

    fn close(&self) {
        self.conns.values().for_each(|(conn, _)| conn.close());
    }

    /// Another process has come under its identity, perhaps not for the first time. If nothing was heard
    /// of this one for so long since then, its connections are closed: a firewall may have forgotten
    /// them while the host was started anew, and nobody would tell of their end.
    fn contest(&mut self, patience: Duration) {
        let heard = self.heard.load(Ordering::Relaxed);
        match self.contested {
            Some((since, before)) if before == heard => {
                if since.elapsed() >= patience {
                    self.close();
                }
            }
            _ => self.contested = Some((Instant::now(), heard)),
        }
    }
}

/// Connections with a node: one that it has dialled, and one that this node has.
const BOTH_WAYS: usize = 2;

/// The nodes and clients that are connected.
#[derive(Debug, Default)]
pub(crate) struct Room {
    pub(crate) roll: Roll,
    peers: BTreeMap<NodeId, Presence>,
    clients: u32,
}

/// What all connections of a node share.
#[derive(Debug)]
pub(crate) struct Hub {
    pub(crate) identity: Identity,
    /// The founding id of the cluster, once this node knows it.
    pub(crate) founding: SetOnce<ClusterId>,
    /// The unix socket, when there is one.
    pub(crate) socket: Option<String>,
    pub(crate) settings: Settings,
    pub(crate) refusals: Refusals,
    pub(crate) shown: ClientCertificates,
    /// Whether nodes may come, or only clients.
    pub(crate) takes_nodes: AtomicBool,
    pub(crate) room: Mutex<Room>,
    /// Wakes the diallers when a node has come that was not here.
    pub(crate) arrivals: Notify,
    /// Wakes the diallers when what one of them sends may not arrive.
    doubts: Notify,
    /// Places for pidfds whose connection ended.
    pub(crate) lingering: Semaphore,
    /// Another node that leads the quorum; 0 for none.
    leader: AtomicU64,
    /// Tells that it is another one now, or none.
    leader_changed: Notify,
    events: UnboundedSender<TransportEvent>,
    keys: AtomicU64,
    strangers: Mutex<BTreeMap<u64, Arc<Conn>>>,
}

impl Hub {
    pub(crate) fn new(
        identity: Identity,
        socket: Option<String>,
        settings: Settings,
        events: UnboundedSender<TransportEvent>,
    ) -> Self {
        Self {
            identity,
            founding: SetOnce::new(),
            socket,
            settings,
            refusals: Refusals::default(),
            shown: ClientCertificates::default(),
            takes_nodes: AtomicBool::new(true),
            room: Mutex::default(),
            arrivals: Notify::new(),
            doubts: Notify::new(),
            lingering: Semaphore::new(LINGERING),
            leader: AtomicU64::new(0),
            leader_changed: Notify::new(),
            events,
            keys: AtomicU64::new(1),
            strangers: Mutex::default(),
        }
    }

    pub(crate) fn next_key(&self) -> u64 {
        self.keys.fetch_add(1, Ordering::Relaxed)
    }

    /// Tells the driver. False when it has gone; then so will this task: see [`Hub::closed`].
    pub(crate) fn tell(&self, event: TransportEvent) -> bool {
        self.events.send(event).is_ok()
    }

    /// Waits until the driver has gone. Cancel safe.
    pub(crate) async fn closed(&self) {
        self.events.closed().await;
    }

    /// Notes a connection that has not introduced itself. When there are too many, the oldest is
    /// closed: an honest one needs its place for a moment only.
    pub(crate) fn let_wait(self: &Arc<Self>, conn: &Arc<Conn>) -> Stranger {
        let key = self.next_key();
        let mut strangers = self.strangers.lock().unwrap_or_else(PoisonError::into_inner);
        strangers.insert(key, conn.clone());
        if strangers.len() > self.settings.max_strangers
            && let Some((_, oldest)) = strangers.pop_first()
        {
            let who = oldest.other_end();
            oldest.close();
            self.refusals.note(Reason::Crowded, &who, &"too many silent connections");
        }
        drop(strangers);
        Stranger { hub: self.clone(), key }
    }

    fn room(&self) -> MutexGuard<'_, Room> {
        self.room.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The answer to an end that may stay.
    pub(crate) fn welcome(&self) -> Welcome {
        let welcome = self.identity.welcome(self.socket.as_deref(), self.room().clients);
        Welcome { founding: self.founding(), ..welcome }
    }

    pub(crate) fn founding(&self) -> Option<ClusterId> {
        self.founding.get().copied()
    }

    /// The members as the ledger shows them now. Connections of removed nodes are closed.
    pub(crate) fn set_roll(&self, roll: Roll) {
        let mut room = self.room();
        for (&id, presence) in &room.peers {
            if roll.removed(id) {
                presence.close();
            }
        }
        room.roll = roll;
    }

    /// Whether this node would see a proof of that node's death.
    pub(crate) fn proves(&self, id: NodeId) -> bool {
        self.room().peers.get(&id).is_some_and(Presence::is_watched)
    }

    /// Another node leads the quorum, or none.
    pub(crate) fn set_leader(&self, leader: Option<NodeId>) {
        let leader = leader.map_or(0, NodeId::get);
        if self.leader.swap(leader, Ordering::Relaxed) != leader {
            self.leader_changed.notify_waiters();
        }
    }

    /// When another node of this machine leads the quorum, it sees the death of a third one for
    /// itself: all that the others do about it now would only take the processor from it.
    pub(crate) async fn let_leader_act(&self, dead: NodeId) {
        let changed = self.leader_changed.notified();
        let leader = NodeId::new(self.leader.load(Ordering::Relaxed));
        if leader.is_some_and(|leader| leader != dead && self.proves(leader)) {
            let _ = timeout(LEADER_ACTS, changed).await;
        }
    }

    /// Whether a node is connected, in whichever direction.
    pub(crate) fn is_here(&self, id: NodeId) -> bool {
        self.room().peers.get(&id).is_some_and(|presence| presence.announced)
    }

    /// What is sent to this node may not arrive.
    pub(crate) fn doubt(&self, id: NodeId) {
        if let Some(presence) = self.room().peers.get_mut(&id)
            && !std::mem::replace(&mut presence.doubted, true)
        {
            self.doubts.notify_waiters();
        }
    }

    /// Whether [`Self::doubt`] was called for this node since this was last asked.
    pub(crate) fn take_doubt(&self, id: NodeId) -> bool {
        let mut room = self.room();
        room.peers.get_mut(&id).is_some_and(|presence| std::mem::take(&mut presence.doubted))
    }

    /// Waits until [`Self::doubt`] is called for this node. Cancel safe.
    pub(crate) async fn doubted(&self, id: NodeId) {
        loop {
            let next = self.doubts.notified();
            if self.take_doubt(id) {
                return;
            }
            next.await;
        }
    }

    /// Whether this node's silence means nothing.
    pub(crate) fn may_be_silent(&self, id: NodeId) -> bool {
        self.room().roll.may_be_silent(id, self.identity.id)
    }

    /// Whether the node with this id may have this name.
    pub(crate) fn check_name(&self, id: NodeId, name: &NodeName) -> Result<(), Rejected> {
        self.room().roll.check_name(id, name)
    }

    /// Whether a node that dials may come in.
    pub(crate) fn check_node(
        &self,
        id: NodeId,
        name: &NodeName,
        directory: u64,
        speaks: Versions,
    ) -> Result<(), Rejected> {
        if id == self.identity.id {
            return Err(Rejected::Duplicate { id });
        }
        if !self.takes_nodes.load(Ordering::Relaxed) {
            return Err(Rejected::NoLog { name: self.identity.name.clone() });
        }
        let room = self.room();
        room.roll.check(id, name, directory)?;
        room.roll.check_version(speaks)
    }

    /// Notes a connection with a node; an error when another process with its id is here, or when
    /// it was removed since it was checked: nobody would close its connection any more. A process that
    /// is not heard while this one tries again and again loses its place to it.
    pub(crate) fn enter(
        self: &Arc<Self>,
        id: NodeId,
        incarnation: Incarnation,
        conn: &Arc<Conn>,
        proof: bool,
    ) -> Result<Present, Rejected> {
        let key = self.next_key();
        let mut room = self.room();
        if room.roll.removed(id) {
            return Err(Rejected::NotMember { id });
        }
        let speaks = !room.roll.may_be_silent(id, self.identity.id);
        let presence = room.peers.entry(id).or_insert_with(|| Presence::new(incarnation));
        if presence.incarnation != incarnation {
            if speaks && !presence.is_watched() {
                presence.contest(self.settings.limit / 2);
            }
            return Err(Rejected::Duplicate { id });
        }
        presence.conns.insert(key, (conn.clone(), proof));
        let (hub, heard) = (self.clone(), presence.heard.clone());
        Ok(Present { hub, id, incarnation, key, heard })
    }

    /// Notes a client; an error when there are too many.
    pub(crate) fn enter_client(self: &Arc<Self>) -> Result<PresentClient, Rejected> {
        let max = self.settings.max_clients;
        let mut room = self.room();
        if room.clients >= max {
            return Err(Rejected::Full { max });
        }
        room.clients += 1;
        drop(room);
        Ok(PresentClient { awaits_founding: false, hub: self.clone(), key: self.next_key() })
    }
}

/// A connection with a node, as long as this value lives.
#[derive(Debug)]
pub(crate) struct Present {
    hub: Arc<Hub>,
    pub(crate) id: NodeId,
    pub(crate) incarnation: Incarnation,
    key: u64,
    heard: Arc<AtomicU64>,
}

impl Present {
    /// A frame has come from it.
    pub(crate) fn heard(&self) {
        self.heard.fetch_add(1, Ordering::Relaxed);
    }

    /// The handshake is over: the driver is told when this is the first connection.
    pub(crate) fn announce(&self) {
        let Self { id, incarnation, .. } = *self;
        let mut room = self.hub.room();
        let Some(presence) = room.peers.get_mut(&id) else { return };
        if !presence.announced {
            presence.announced = true;
            self.hub.tell(TransportEvent::PeerUp { id, incarnation });
            self.hub.arrivals.notify_waiters();
        } else if presence.conns.len() > BOTH_WAYS {
            // A node that dials although its connection is there hears nothing of this one.
            presence.doubted = true;
            self.hub.doubts.notify_waiters();
        }
    }

    /// The process is dead: all its connections end, also those that a child of it holds open.
    pub(crate) async fn died(&self, observed: WallTime) {
        self.hub.let_leader_act(self.id).await;
        self.hub.tell(TransportEvent::Died { process: self.incarnation, observed });
        // The driver acts on it before anything is tidied up.
        yield_now().await;
        if let Some(presence) = self.hub.room().peers.get_mut(&self.id) {
            presence.proven = true;
            presence.close();
        }
    }
}

impl Drop for Present {
    fn drop(&mut self) {
        let Self { id, incarnation, key, .. } = *self;
        let mut room = self.hub.room();
        let Some(presence) = room.peers.get_mut(&id) else { return };
        presence.conns.remove(&key);
        if presence.conns.is_empty() {
            let Presence { announced, proven, .. } = *presence;
            room.peers.remove(&id);
            if announced {
                self.hub.tell(TransportEvent::PeerDown { id, incarnation, proven });
            }
        }
    }
}

/// A client's connection, as long as this value lives.
#[derive(Debug)]
pub(crate) struct PresentClient {
    /// The client must be sent the founding id as soon as it is known.
    pub(crate) awaits_founding: bool,
    hub: Arc<Hub>,
    pub(crate) key: u64,
}

impl Drop for PresentClient {
    fn drop(&mut self) {
        let mut room = self.hub.room();
        room.clients = room.clients.saturating_sub(1);
    }
}

/// A connection that has not introduced itself, as long as this value lives.
#[derive(Debug)]
pub(crate) struct Stranger {
    hub: Arc<Hub>,
    key: u64,
}

impl Stranger {
    /// Ends the wait. False when the connection was closed to make room.
    pub(crate) fn leave(self) -> bool {
        self.remove()
    }

    fn remove(&self) -> bool {
        let mut strangers = self.hub.strangers.lock().unwrap_or_else(PoisonError::into_inner);
        strangers.remove(&self.key).is_some()
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        self.remove();
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use tokio::{
        net::UnixStream,
        sync::mpsc::{UnboundedReceiver, unbounded_channel},
    };

    use super::{
        super::tests::{PATIENCE, identity, node_id},
        *,
    };
    use crate::transport::unix::Unix;

    fn hub() -> (Arc<Hub>, UnboundedReceiver<TransportEvent>) {
        let (events, told) = unbounded_channel();
        (Arc::new(Hub::new(identity(1, 1), None, Settings::default(), events)), told)
    }

    fn enter(hub: &Arc<Hub>, id: u64, proof: bool) -> Present {
        let (one, _) = UnixStream::pair().unwrap();
        let conn = Arc::new(Conn::Unix(Unix::new(one).unwrap()));
        hub.enter(node_id(id), Incarnation::from_random(id), &conn, proof).unwrap()
    }

    async fn waits(hub: &Hub, dead: u64) -> bool {
        tokio::select! {
            biased;
            () = hub.let_leader_act(node_id(dead)) => false,
            () = ready(()) => true,
        }
    }

    #[tokio::test]
    async fn a_death_waits_only_for_a_living_quorum_leader_that_sees_it_too() {
        let (hub, _told) = hub();
        let _present = [enter(&hub, 2, true), enter(&hub, 3, true), enter(&hub, 4, false)];
        assert!(!waits(&hub, 3).await, "no other node leads");
        hub.set_leader(Some(node_id(2)));
        assert!(waits(&hub, 3).await);
        assert!(!waits(&hub, 2).await, "it is the leader's own");
        hub.set_leader(Some(node_id(4)));
        assert!(!waits(&hub, 3).await, "the leader is on another machine");
        // The quorum leader may be stopped, and never act.
        hub.set_leader(Some(node_id(2)));
        let told = timeout(PATIENCE, hub.let_leader_act(node_id(3))).await;
        assert!(told.is_ok(), "it waits for ever");
    }

    #[tokio::test]
    async fn a_death_that_waits_is_told_at_once_when_the_quorum_loses_its_leader() {
        let (hub, mut told) = hub();
        let _leader = enter(&hub, 2, true);
        let dead = enter(&hub, 3, true);
        hub.set_leader(Some(node_id(2)));
        let mut death = std::pin::pin!(dead.died(WallTime::default()));
        let mut news = async || {
            tokio::select! {
                biased;
                () = &mut death => {},
                () = ready(()) => {},
            }
            told.try_recv().is_ok()
        };
        assert!(!news().await);
        hub.set_leader(None);
        assert!(news().await);
    }
}

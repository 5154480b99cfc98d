//! Decides when a client switches nodes, and to which address. Contenders, commands and relays all
//! use this state machine; the shell makes the connections.
//!
//! A client has at most one [`Need`] at a time, and makes [`Attempt`]s until it is met. Two rules
//! space them out:
//!
//! - **Backoff** grows while attempts do not help. It grows far only while the current node has a
//!   quorum and is merely slow: more connections would add to its load. While the node reports that
//!   it has none, the backoff stays short, however long the outage lasts.
//! - **Stagger**: the clients of one node have the same need at the same moment, so each waits for a
//!   random part of a time that grows with their number. A late lease skips that wait
//!   ([`Finder::hurry`]).

mod backoff;
mod list;
#[cfg(test)]
mod tests;

use core::{hash::Hash, time::Duration};
use tenure_core::{ClusterId, Moment};

use backoff::{Backoff, Jitter};
use list::AddressList;

/// First and maximum delay between two rounds over all addresses, while no node is connected.
const RECONNECT_BACKOFF: [Duration; 2] = [Duration::from_millis(20), Duration::from_secs(1)];
/// First and maximum delay between two attempts, while a node is connected.
const MOVE_BACKOFF: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(30)];
/// Maximum delay between two attempts, while the connected node reports that it has no quorum.
const NO_QUORUM_BACKOFF: Duration = Duration::from_millis(500);
/// Roughly the time that a node spends on one new connection.
const CONNECTION_COST: Duration = Duration::from_micros(600);
/// Up to this many clients of one node are not staggered.
const MAX_UNSTAGGERED_CLIENTS: u32 = 8;
/// The stagger is this many times longer while a node is connected. Usually the quorum is electing
/// its leader or is busy, and responds before the wait is over.
const CONNECTED_STAGGER_FACTOR: u32 = 8;

/// The address of a node.
pub trait Address: Clone + Ord + Hash {
    /// Whether the address always refers to this host.
    fn is_local(&self) -> bool;
}

/// Which nodes a client may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientKind {
    /// Any node; the nearest is best.
    Client,
    /// Only nodes that keep the log; different relays prefer different ones.
    Relay,
    /// Only the given node: the client shows that node's view.
    Mirror,
}

/// How far a node is from this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Distance {
    /// On this host, where it can hold this process's pidfd.
    Here,
    /// On this host, in another container.
    Beside,
    /// On another host.
    Elsewhere,
}

/// What a client looks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The cluster behind the given addresses: two clusters would mean two leaders.
    Cluster,
    /// Any node, since none is connected.
    Node,
    /// A node with a quorum: the current one responds late, or does not know who leads.
    Quorum,
    /// A nearer node, a relay's preferred voter, or a given address that has never responded.
    Better,
    /// A new connection to the current node. The attempt sleeps until a certificate of the
    /// connection is about to expire, or has been replaced.
    Certificate,
}

/// State that only the shell knows. The default suits a shell with one cluster and no certificates.
#[derive(Debug, Clone, Copy, Default)]
pub struct FinderContext {
    /// It is not known yet which cluster the given addresses belong to.
    pub cluster_unknown: bool,
    /// One of the given addresses has never responded.
    pub has_silent_address: bool,
    /// If the connection uses certificates: whether it is due to be replaced.
    pub certificate_due: Option<bool>,
}

/// Where to connect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target<A> {
    /// The address.
    pub address: A,
    /// If the address is a name with several hosts: which of them to try first.
    pub rotation: usize,
}

/// One attempt that the shell must start. It cancels the attempt when [`Finder::is_running`] turns
/// false, and otherwise reports its end with [`Finder::finished`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt<A> {
    /// Identifies the attempt.
    pub id: u64,
    /// Its purpose.
    pub need: Need,
    /// Where to connect; none if the attempt only surveys the given addresses.
    pub target: Option<Target<A>>,
    /// A node is connected meanwhile, so the new one must prove that it has a quorum.
    pub needs_quorum: bool,
}

#[derive(Debug)]
enum Connection<A> {
    None,
    /// The in-process node, which is always the best choice.
    InProcess,
    Socket(Link<A>),
}

#[derive(Debug)]
struct Link<A> {
    target: Target<A>,
    distance: Distance,
    /// A response is overdue.
    is_late: bool,
    /// False while the node reports that it does not know who leads.
    has_quorum: bool,
    /// An attempt has been made since the node reported that.
    has_searched: bool,
}

/// The next attempt, or the running one.
#[derive(Debug)]
struct Search {
    need: Need,
    /// End of the stagger.
    not_before: Moment,
    running: Option<u64>,
}

/// Decides where and when one client connects.
///
/// The shell reports what happens, then calls [`Finder::advance`], and calls that again at
/// [`Finder::next_deadline`].
#[derive(Debug)]
pub struct Finder<A> {
    list: AddressList<A>,
    connection: Connection<A>,
    /// The founding id of the client's cluster, once a node has reported one.
    founding: Option<ClusterId>,
    /// Number of clients of the current node, or of the one that was just lost.
    clients: u32,
    attempt_timeout: Duration,
    search: Option<Search>,
    /// The attempt before the running one, which may still find a quorum.
    overtaken: Option<u64>,
    last_attempt: u64,
    /// When the current round over all addresses began.
    round_start: Moment,
    /// The last response, on any connection, was late or is still overdue.
    was_late: bool,
    /// The client follows state that a node without a quorum cannot keep current.
    is_observing: bool,
    /// Counts from the start of a failed round. The other two count from the start of an attempt.
    node_backoff: Backoff,
    quorum_backoff: Backoff,
    better_backoff: Backoff,
    jitter: Jitter,
}

impl<A: Address> Finder<A> {
    /// A client without a connection. With a `preference`, each value orders the addresses
    /// differently. `attempt_timeout` is the shell's timeout for one attempt.
    #[must_use]
    pub fn new(
        kind: ClientKind,
        given: Vec<A>,
        preference: Option<u64>,
        attempt_timeout: Duration,
        seed: u64,
    ) -> Self {
        Self {
            list: AddressList::new(kind, given, preference),
            connection: Connection::None,
            founding: None,
            clients: 0,
            attempt_timeout,
            search: None,
            overtaken: None,
            last_attempt: 0,
            round_start: Moment::default(),
            was_late: false,
            is_observing: false,
            node_backoff: Backoff::new(RECONNECT_BACKOFF),
            quorum_backoff: Backoff::new(MOVE_BACKOFF),
            better_backoff: Backoff::new(MOVE_BACKOFF),
            jitter: Jitter::new(seed),
        }
    }

    /// Which nodes the client may use.
    #[must_use]
    pub fn kind(&self) -> ClientKind {
        self.list.kind
    }

    /// The addresses that the client was given, without duplicates.
    #[must_use]
    pub fn given(&self) -> &[A] {
        self.list.given()
    }

    /// Number of addresses that the client knows.
    #[must_use]
    pub fn addresses(&self) -> usize {
        self.list.len()
    }

    /// Whether a node in another process is connected.
    #[must_use]
    pub fn has_socket(&self) -> bool {
        self.link().is_some()
    }

    fn link(&self) -> Option<&Link<A>> {
        match &self.connection {
            Connection::Socket(link) => Some(link),
            Connection::None | Connection::InProcess => None,
        }
    }

    // The cluster's identity

    /// The founding id of the client's cluster, if known.
    #[must_use]
    pub fn founding(&self) -> Option<ClusterId> {
        self.founding
    }

    /// Records the connected node's founding id. Only the first one is kept.
    pub fn set_founding(&mut self, founding: ClusterId) {
        self.founding.get_or_insert(founding);
    }

    /// Whether the client may use a node that reports this founding id. Clusters founded with the
    /// same peers share their cluster id, so a node that reports none may belong to another one.
    #[must_use]
    pub fn accepts(&self, founding: Option<ClusterId>) -> bool {
        self.founding.is_none() || self.founding == founding
    }

    // Scheduling

    fn need(&self, context: FinderContext) -> Option<Need> {
        let link = match &self.connection {
            Connection::None if context.cluster_unknown => return Some(Need::Cluster),
            Connection::None => return Some(Need::Node),
            Connection::InProcess => return None,
            Connection::Socket(link) => link,
        };
        if link.is_late || (self.is_observing && !link.has_quorum) {
            Some(Need::Quorum)
        } else if context.certificate_due == Some(true) {
            Some(Need::Certificate)
        } else if self.better().is_some() || context.has_silent_address {
            Some(Need::Better)
        } else {
            context.certificate_due.map(|_| Need::Certificate)
        }
    }

    fn better(&self) -> Option<A> {
        self.list.better(self.link()?.distance)
    }

    fn lacks_quorum(&self) -> bool {
        self.link().is_some_and(|link| !link.has_quorum)
    }

    /// How long this client waits before an attempt. No client starts in the first third of the
    /// window: the quorum may need the CPU to elect its leader, or to grant an election.
    fn stagger(&mut self) -> Duration {
        // The limit leaves time to renew leases.
        let others = self.clients.saturating_sub(MAX_UNSTAGGERED_CLIENTS);
        let mut window = (CONNECTION_COST * others).min(self.attempt_timeout / 4);
        if self.link().is_some_and(|link| !link.has_searched) {
            window *= CONNECTED_STAGGER_FACTOR;
        }
        window / 3 + self.jitter.up_to(window * 2 / 3)
    }

    /// When [`Finder::advance`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        let search = self.search.as_ref()?;
        if search.running.is_some() {
            return self.overtakes_at();
        }
        let backoff = match search.need {
            Need::Cluster | Need::Node => &self.node_backoff,
            Need::Quorum => &self.quorum_backoff,
            Need::Better | Need::Certificate => &self.better_backoff,
        };
        Some(search.not_before.max(backoff.until()))
    }

    /// During an outage, an attempt at a dead host must not hold up the next one.
    fn overtakes_at(&self) -> Option<Moment> {
        let seeks_quorum = self.search.as_ref().is_some_and(|search| search.need == Need::Quorum);
        (seeks_quorum && self.lacks_quorum() && self.overtaken.is_none())
            .then(|| self.quorum_backoff.until())
    }

    /// Lets the next attempt run concurrently with the one that is looking for a quorum.
    fn overtake(&mut self) {
        let is_running =
            |search: &mut Search| search.need == Need::Quorum && search.running.is_some();
        if let Some(search) = self.search.take_if(is_running) {
            self.overtaken = search.running;
        }
    }

    /// Updates the need, and returns the attempt that is due, if any.
    pub fn advance(&mut self, context: FinderContext, now: Moment) -> Option<Attempt<A>> {
        if self.lacks_quorum() {
            // All clients of this node together may keep another node about half busy.
            self.quorum_backoff
                .limit(NO_QUORUM_BACKOFF.max(CONNECTION_COST * self.clients * 2), now);
        }
        if self.overtakes_at().is_some_and(|deadline| deadline <= now) {
            self.overtake();
        }
        let need = self.need(context);
        if !matches!(need, Some(Need::Node | Need::Quorum)) {
            self.overtaken = None;
        }
        if need != self.search.as_ref().map(|search| search.need) {
            let not_before = now + self.stagger();
            self.search = need.map(|need| Search { need, not_before, running: None });
        }
        let need = need?;
        self.next_deadline().is_some_and(|deadline| deadline <= now).then(|| self.start(need, now))
    }

    fn start(&mut self, need: Need, now: Moment) -> Attempt<A> {
        if self.list.is_round_start() {
            self.round_start = now;
        }
        let target = match need {
            Need::Cluster => None,
            Need::Node | Need::Quorum => {
                let address = self.list.choose(self.lacks_quorum());
                address.map(|address| self.list.record_attempt(address))
            }
            Need::Better => self.better().map(|address| self.list.record_attempt(address)),
            Need::Certificate => self.link().map(|link| link.target.clone()),
        };
        match need {
            // Only the first attempt after a loss is staggered: the clients are spread from then on.
            Need::Cluster | Need::Node => self.clients = 0,
            Need::Quorum => self.quorum_backoff.wait(now, &mut self.jitter),
            Need::Better | Need::Certificate => self.better_backoff.wait(now, &mut self.jitter),
        }
        if let Connection::Socket(link) = &mut self.connection {
            link.has_searched = !link.has_quorum;
        }
        self.last_attempt += 1;
        let id = self.last_attempt;
        self.search = Some(Search { need, not_before: now, running: Some(id) });
        Attempt { id, need, target, needs_quorum: self.has_socket() }
    }

    // Results of attempts

    /// Whether this attempt is still wanted.
    #[must_use]
    pub fn is_running(&self, id: u64) -> bool {
        self.overtaken == Some(id) || self.search.as_ref().is_some_and(|s| s.running == Some(id))
    }

    /// An attempt has ended. Returns false if a later one had overtaken it; only its success
    /// matters then.
    pub fn finished(&mut self, id: u64) -> bool {
        self.overtaken.take_if(|overtaken| *overtaken == id);
        self.search.take_if(|search| search.running == Some(id)).is_some()
    }

    /// An attempt has failed while no node was connected.
    pub fn failed(&mut self) {
        if self.list.is_round_over() {
            self.node_backoff.wait(self.round_start, &mut self.jitter);
        }
    }

    /// A survey of the given addresses has not settled which cluster they belong to.
    pub fn survey_failed(&mut self, now: Moment) {
        self.node_backoff.wait(now, &mut self.jitter);
    }

    /// A survey has found a node of the client's cluster at this distance.
    pub fn set_distance(&mut self, address: A, distance: Distance) {
        let knew_better = self.better().is_some();
        self.list.record_distance(address, distance);
        if !knew_better && self.better().is_some() {
            self.better_backoff.reset();
        }
    }

    // The connection

    /// The client uses this node from now on. Without a target, it is the node in this process.
    pub fn connected(&mut self, target: Option<Target<A>>, distance: Distance, now: Moment) {
        self.search = None;
        self.overtaken = None;
        self.clients = 0;
        self.connection = target.map_or(Connection::InProcess, |target| {
            self.list.record_connected(target.address.clone(), distance);
            let link =
                Link { target, distance, is_late: false, has_quorum: true, has_searched: false };
            Connection::Socket(link)
        });
        // The better node is usually the one that was just left.
        self.better_backoff.wait(now, &mut self.jitter);
    }

    /// The connection has ended. If the node never sent anything, that counts as a failed attempt:
    /// otherwise the client would reconnect in a tight loop.
    pub fn lost(&mut self, has_responded: bool) {
        self.connection = Connection::None;
        self.list.record_lost();
        self.overtake();
        if has_responded {
            self.list.begin_round();
            self.node_backoff.reset();
        }
        self.failed();
    }

    /// The connected node has this many clients; an older node reports 0.
    pub fn set_clients(&mut self, clients: u32) {
        if clients > 0 {
            self.clients = clients;
        }
    }

    /// The nodes that keep the log are at these addresses.
    pub fn learn(&mut self, voters: Vec<A>) {
        self.list.set_voters(voters);
    }

    /// A response is overdue: other nodes are tried until [`Finder::answered`]. The shell also asks
    /// the connected node whether it has a quorum, for [`Finder::set_has_quorum`].
    pub fn late(&mut self, now: Moment) {
        self.was_late = true;
        let Connection::Socket(link) = &mut self.connection else { return };
        link.is_late = true;
        // A lease cannot wait for an attempt at a dead host to time out. During an outage,
        // `advance` handles this.
        if link.has_quorum && self.quorum_backoff.until() <= now {
            self.overtake();
        }
    }

    /// A quorum has responded through the connected node. Returns whether the response was late;
    /// only then has the need changed.
    pub fn answered(&mut self) -> bool {
        let was_late = core::mem::take(&mut self.was_late);
        let Connection::Socket(link) = &mut self.connection else { return false };
        link.is_late = false;
        link.has_searched = false;
        // An observer waits until the node's view is current again.
        link.has_quorum |= !self.is_observing;
        if !was_late && link.has_quorum {
            // An overloaded quorum does not respond in time. So the next late response is probably
            // a lost packet, and its lease would not survive a long backoff.
            self.quorum_backoff.reset();
            self.list.begin_round();
        }
        was_late
    }

    /// The connected node reports whether it knows who leads. Returns whether that is a change.
    pub fn set_has_quorum(&mut self, has_quorum: bool, now: Moment) -> bool {
        let Connection::Socket(link) = &mut self.connection else { return false };
        if core::mem::replace(&mut link.has_quorum, has_quorum) == has_quorum {
            return false;
        }
        link.has_searched = false;
        if !has_quorum && !link.is_late && self.quorum_backoff.until() <= now {
            // The quorum may only be electing its leader.
            self.quorum_backoff.reset();
            self.quorum_backoff.wait(now, &mut self.jitter);
        }
        true
    }

    /// Whether the client follows elections or records. It then leaves a node that has no quorum
    /// even if no request is waiting there.
    pub fn set_observing(&mut self, is_observing: bool) {
        self.is_observing = is_observing;
    }

    /// Skips the stagger, because a leadership depends on the next node. The backoff still applies,
    /// or the client would reconnect in a tight loop.
    pub fn hurry(&mut self, now: Moment) {
        if let Some(search) = &mut self.search
            && matches!(search.need, Need::Cluster | Need::Node | Need::Quorum)
        {
            search.not_before = now;
        }
    }
}

//! Decides when a client switches nodes, and to which address. Contenders, commands and relays all
//! use this state machine; the I/O layer (the shell) makes the connections.
//!
//! A client has at most one reason to connect ([`Need`]) at a time, and makes [`Attempt`]s until it
//! succeeds. Two rules space the attempts out:
//!
//! - **Backoff** grows with each failed attempt. It becomes long only while the current node has a
//!   quorum and is merely slow: more connections would add to its load. While the node reports that
//!   it has no quorum, the backoff stays short, however long the outage lasts.
//! - **Stagger**: the clients of one node all want to switch at the same moment, so each waits for
//!   a random delay that grows with their number. A client whose lease is at risk skips that delay
//!   ([`Finder::skip_stagger`]).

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
const SWITCH_BACKOFF: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(30)];
/// Maximum delay between two attempts, while the connected node reports that it has no quorum.
const NO_QUORUM_BACKOFF: Duration = Duration::from_millis(500);
/// Roughly the time that a node spends on one new connection.
const CONNECTION_COST: Duration = Duration::from_micros(600);
/// No stagger is applied if a node has at most this number of clients.
const MAX_UNSTAGGERED_CLIENTS: u32 = 8;
/// Multiplies the stagger while a node is connected. Usually the quorum is electing its leader or
/// is busy, and responds before the wait is over.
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
    /// Only the configured node, because the client displays that node's view.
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

/// The reason why a client needs a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Find out which cluster the configured addresses belong to: two clusters would mean two
    /// leaders.
    Cluster,
    /// Any node, since none is connected.
    Node,
    /// A node with a quorum: the current one responds late, or does not know who leads.
    Quorum,
    /// A nearer node, a relay's preferred voter, or a configured address that has never responded.
    Better,
    /// A new connection to the current node. The attempt sleeps until a certificate of the
    /// connection is about to expire, or has been replaced.
    Certificate,
}

/// State that only the shell knows. The default suits a shell with one cluster and no certificates.
#[derive(Debug, Clone, Copy, Default)]
pub struct FinderContext {
    /// It is not known yet which cluster the configured addresses belong to.
    pub cluster_unknown: bool,
    /// One of the configured addresses has never responded.
    pub has_silent_address: bool,
    /// If the connection uses certificates: whether it is due to be replaced.
    pub certificate_due: Option<bool>,
}

/// Where to connect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target<A> {
    /// The address.
    pub address: A,
    /// If the address is a name with several hosts: the index of the host to try first.
    pub rotation: usize,
}

/// One attempt that the shell must start. It cancels the attempt when [`Finder::is_running`] turns
/// false, and otherwise reports its end with [`Finder::finished`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt<A> {
    /// Identifies the attempt.
    pub id: u64,
    /// The reason for the attempt.
    pub need: Need,
    /// Where to connect; `None` if the attempt only probes the configured addresses.
    pub target: Option<Target<A>>,
    /// A node is connected meanwhile, so the new one must prove that it has a quorum.
    pub needs_quorum: bool,
}

#[derive(Debug)]
enum Connection<A> {
    None,
    /// The in-process node, which is the best choice unless it lags behind the quorum.
    InProcess {
        is_lagging: bool,
    },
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
    /// An attempt has been made since the node reported that it has no quorum. Only the first one waits for
    /// the long stagger (`CONNECTED_STAGGER_FACTOR`).
    has_searched: bool,
}

/// The next attempt, or the running one.
#[derive(Debug)]
struct ScheduledAttempt {
    need: Need,
    /// End of the stagger.
    not_before: Moment,
    running_id: Option<u64>,
}

/// Decides where and when one client connects.
///
/// The shell reports what happens, then calls [`Finder::advance`], and calls that again at
/// [`Finder::next_deadline`].
#[derive(Debug)]
pub struct Finder<A> {
    address_list: AddressList<A>,
    connection: Connection<A>,
    /// The random ID that the client's cluster got at bootstrap, once a node has reported it.
    founding_id: Option<ClusterId>,
    /// Number of clients of the current node, or of the one that was just lost.
    client_count: u32,
    attempt_timeout: Duration,
    scheduled: Option<ScheduledAttempt>,
    /// The previous attempt, which keeps running because it may still find a quorum.
    superseded_attempt: Option<u64>,
    last_attempt_id: u64,
    /// When the current round over all addresses began.
    round_started_at: Moment,
    /// A response has been overdue since a quorum last responded. Unlike `Link::is_late`, this survives a
    /// reconnect.
    was_late: bool,
    /// The client follows state that a node without a quorum cannot keep current.
    is_observing: bool,
    /// One backoff for each kind of `Need`. This one, for `Cluster` and `Node`, counts from the start of a
    /// failed round. The other two count from the start of an attempt.
    node_backoff: Backoff,
    quorum_backoff: Backoff,
    better_node_backoff: Backoff,
    jitter: Jitter,
}

impl<A: Address> Finder<A> {
    /// Creates the state of a disconnected client. `preference` seeds the order in which addresses
    /// are tried. `attempt_timeout` is the shell's timeout for one attempt.
    #[must_use]
    pub fn new(
        kind: ClientKind,
        given: Vec<A>,
        preference: Option<u64>,
        attempt_timeout: Duration,
        seed: u64,
    ) -> Self {
        Self {
            address_list: AddressList::new(kind, given, preference),
            connection: Connection::None,
            founding_id: None,
            client_count: 0,
            attempt_timeout,
            scheduled: None,
            superseded_attempt: None,
            last_attempt_id: 0,
            round_started_at: Moment::default(),
            was_late: false,
            is_observing: false,
            node_backoff: Backoff::new(RECONNECT_BACKOFF),
            quorum_backoff: Backoff::new(SWITCH_BACKOFF),
            better_node_backoff: Backoff::new(SWITCH_BACKOFF),
            jitter: Jitter::new(seed),
        }
    }

    /// Which nodes the client may use.
    #[must_use]
    pub fn kind(&self) -> ClientKind {
        self.address_list.kind
    }

    /// The configured addresses, without duplicates.
    #[must_use]
    pub fn given(&self) -> &[A] {
        self.address_list.configured()
    }

    /// Number of addresses that the client knows.
    #[must_use]
    pub fn addresses(&self) -> usize {
        self.address_list.len()
    }

    /// Whether a node in another process is connected.
    #[must_use]
    pub fn has_socket(&self) -> bool {
        self.link().is_some()
    }

    /// Whether any node is connected.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        !matches!(self.connection, Connection::None)
    }

    fn link(&self) -> Option<&Link<A>> {
        match &self.connection {
            Connection::Socket(link) => Some(link),
            Connection::None | Connection::InProcess { .. } => None,
        }
    }

    // The cluster's identity

    /// The founding id of the client's cluster (a random ID chosen at bootstrap), if known.
    #[must_use]
    pub fn founding(&self) -> Option<ClusterId> {
        self.founding_id
    }

    /// Records the connected node's founding id. Only the first one is kept.
    pub fn set_founding(&mut self, founding: ClusterId) {
        self.founding_id.get_or_insert(founding);
    }

    /// Whether the client may use a node that reports this founding id. Clusters founded with the
    /// same peers share their cluster id, so a node that reports none may belong to another one.
    #[must_use]
    pub fn accepts(&self, founding: Option<ClusterId>) -> bool {
        self.founding_id.is_none() || self.founding_id == founding
    }

    // Scheduling

    /// The most urgent reason to connect. `Certificate` appears twice: a certificate that is due comes before a
    /// better node, and one that is not due yet is only waited for if there is nothing else to do.
    fn current_need(&self, context: FinderContext) -> Option<Need> {
        let link = match &self.connection {
            Connection::None if context.cluster_unknown => return Some(Need::Cluster),
            Connection::None => return Some(Need::Node),
            Connection::InProcess { is_lagging } => return is_lagging.then_some(Need::Quorum),
            Connection::Socket(link) => link,
        };
        if link.is_late || (self.is_observing && !link.has_quorum) {
            Some(Need::Quorum)
        } else if context.certificate_due == Some(true) {
            Some(Need::Certificate)
        } else if self.better_address().is_some() || context.has_silent_address {
            Some(Need::Better)
        } else {
            context.certificate_due.map(|_| Need::Certificate)
        }
    }

    fn better_address(&self) -> Option<A> {
        self.address_list.better_address(self.link()?.distance)
    }

    fn lacks_quorum(&self) -> bool {
        matches!(self.connection, Connection::InProcess { is_lagging: true })
            || self.link().is_some_and(|link| !link.has_quorum)
    }

    /// How long this client waits before an attempt. No client starts in the first third of the
    /// window: the quorum may need the CPU to elect its leader, or to grant an election.
    fn stagger(&mut self) -> Duration {
        // The window grows with the number of clients, but is capped to leave time to renew leases.
        let staggered_clients = self.client_count.saturating_sub(MAX_UNSTAGGERED_CLIENTS);
        let mut window = (CONNECTION_COST * staggered_clients).min(self.attempt_timeout / 4);
        if self.link().is_some_and(|link| !link.has_searched) {
            window *= CONNECTED_STAGGER_FACTOR;
        }
        window / 3 + self.jitter.up_to(window * 2 / 3)
    }

    /// When [`Finder::advance`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        let search = self.scheduled.as_ref()?;
        if search.running_id.is_some() {
            return self.supersede_deadline();
        }
        let backoff = match search.need {
            Need::Cluster | Need::Node => &self.node_backoff,
            Need::Quorum => &self.quorum_backoff,
            Need::Better | Need::Certificate => &self.better_node_backoff,
        };
        Some(search.not_before.max(backoff.wait_until()))
    }

    /// When to start the next attempt although the current one is still running. During an outage, an
    /// attempt at a dead host must not hold up the search. At most two run at once.
    fn supersede_deadline(&self) -> Option<Moment> {
        let seeks_quorum =
            self.scheduled.as_ref().is_some_and(|search| search.need == Need::Quorum);
        (seeks_quorum && self.lacks_quorum() && self.superseded_attempt.is_none())
            .then(|| self.quorum_backoff.wait_until())
    }

    /// Lets the next attempt run concurrently with the one that is looking for a quorum.
    fn supersede_attempt(&mut self) {
        let is_running = |search: &mut ScheduledAttempt| {
            search.need == Need::Quorum && search.running_id.is_some()
        };
        if let Some(search) = self.scheduled.take_if(is_running) {
            self.superseded_attempt = search.running_id;
        }
    }

    /// Updates the need, and returns the attempt that is due, if any.
    pub fn advance(&mut self, context: FinderContext, now: Moment) -> Option<Attempt<A>> {
        if self.lacks_quorum() {
            // Retry quickly during an outage. But if each client waits at least twice the time that all
            // their connections cost, they keep another node at most about half busy.
            self.quorum_backoff
                .limit(NO_QUORUM_BACKOFF.max(CONNECTION_COST * self.client_count * 2), now);
        }
        if self.supersede_deadline().is_some_and(|deadline| deadline <= now) {
            self.supersede_attempt();
        }
        let need = self.current_need(context);
        if !matches!(need, Some(Need::Node | Need::Quorum)) {
            self.superseded_attempt = None;
        }
        if need != self.scheduled.as_ref().map(|search| search.need) {
            let not_before = now + self.stagger();
            self.scheduled =
                need.map(|need| ScheduledAttempt { need, not_before, running_id: None });
        }
        let need = need?;
        self.next_deadline().is_some_and(|deadline| deadline <= now).then(|| self.start(need, now))
    }

    fn start(&mut self, need: Need, now: Moment) -> Attempt<A> {
        if self.address_list.is_round_start() {
            self.round_started_at = now;
        }
        let target = match need {
            Need::Cluster => None,
            Need::Node | Need::Quorum => {
                let address = self.address_list.choose(self.lacks_quorum());
                address.map(|address| self.address_list.record_attempt(address))
            }
            Need::Better => {
                self.better_address().map(|address| self.address_list.record_attempt(address))
            }
            Need::Certificate => self.link().map(|link| link.target.clone()),
        };
        match need {
            // Only the first attempt after a loss is staggered: the clients are spread from then on.
            Need::Cluster | Need::Node => self.client_count = 0,
            Need::Quorum => self.quorum_backoff.start_wait(now, &mut self.jitter),
            Need::Better | Need::Certificate => {
                self.better_node_backoff.start_wait(now, &mut self.jitter);
            }
        }
        if let Connection::Socket(link) = &mut self.connection {
            link.has_searched = !link.has_quorum;
        }
        self.last_attempt_id += 1;
        let id = self.last_attempt_id;
        self.scheduled = Some(ScheduledAttempt { need, not_before: now, running_id: Some(id) });
        Attempt { id, need, target, needs_quorum: self.is_connected() }
    }

    // Results of attempts

    /// Whether this attempt is still wanted.
    #[must_use]
    pub fn is_running(&self, id: u64) -> bool {
        self.superseded_attempt == Some(id)
            || self.scheduled.as_ref().is_some_and(|s| s.running_id == Some(id))
    }

    /// Reports that an attempt has ended. Returns false if a later attempt had superseded it; its
    /// failure is then ignored.
    pub fn finished(&mut self, id: u64) -> bool {
        self.superseded_attempt.take_if(|superseded_attempt| *superseded_attempt == id);
        self.scheduled.take_if(|search| search.running_id == Some(id)).is_some()
    }

    /// Reports that an attempt failed while no node was connected.
    pub fn failed(&mut self) {
        if self.address_list.is_round_over() {
            self.node_backoff.start_wait(self.round_started_at, &mut self.jitter);
        }
    }

    /// Reports that probing the configured addresses did not determine their cluster.
    pub fn survey_failed(&mut self, now: Moment) {
        self.node_backoff.start_wait(now, &mut self.jitter);
    }

    /// Records that a probe found a node of the client's cluster at this distance.
    pub fn set_distance(&mut self, address: A, distance: Distance) {
        let knew_better = self.better_address().is_some();
        self.address_list.record_distance(address, distance);
        if !knew_better && self.better_address().is_some() {
            self.better_node_backoff.reset();
        }
    }

    // The connection

    /// Reports a new connection. `target` is `None` for the node in this process.
    pub fn connected(&mut self, target: Option<Target<A>>, distance: Distance, now: Moment) {
        self.scheduled = None;
        self.superseded_attempt = None;
        self.client_count = 0;
        self.connection = target.map_or(Connection::InProcess { is_lagging: false }, |target| {
            self.address_list.record_connected(target.address.clone(), distance);
            let link =
                Link { target, distance, is_late: false, has_quorum: true, has_searched: false };
            Connection::Socket(link)
        });
        // Wait before looking for a better node, which is usually the one that was just left.
        self.better_node_backoff.start_wait(now, &mut self.jitter);
    }

    /// Reports that the connection has ended. If the node never sent anything, the connection
    /// counts as a failed attempt: otherwise the client would reconnect in a tight loop.
    pub fn on_disconnected(&mut self, has_responded: bool) {
        self.connection = Connection::None;
        self.address_list.record_lost();
        self.supersede_attempt();
        if has_responded {
            self.address_list.begin_round();
            self.node_backoff.reset();
        }
        self.failed();
    }

    /// Records the connected node's number of clients; an older node reports 0.
    pub fn set_clients(&mut self, clients: u32) {
        if clients > 0 {
            self.client_count = clients;
        }
    }

    /// Updates the addresses of the nodes that keep the log.
    pub fn set_voters(&mut self, voters: Vec<A>) {
        self.address_list.set_voters(voters);
    }

    /// A response is overdue: other nodes are tried until [`Finder::on_quorum_response`]. The shell also asks
    /// the connected node whether it has a quorum, for [`Finder::set_has_quorum`].
    pub fn on_response_overdue(&mut self, now: Moment) {
        self.was_late = true;
        let Connection::Socket(link) = &mut self.connection else { return };
        link.is_late = true;
        // A lease cannot wait for an attempt at a dead host to time out. During an outage,
        // `advance` handles this.
        if link.has_quorum && self.quorum_backoff.wait_until() <= now {
            self.supersede_attempt();
        }
    }

    /// The in-process node lags behind the quorum: the client moves to a node that does not. A late
    /// response alone is no such reason, because the client shares that node's network and CPU.
    pub fn leave_in_process_node(&mut self) {
        if let Connection::InProcess { is_lagging } = &mut self.connection {
            *is_lagging = true;
        }
    }

    /// A quorum has responded through the connected node. Returns whether the response was late;
    /// only then has the need changed.
    pub fn on_quorum_response(&mut self) -> bool {
        let was_late = core::mem::take(&mut self.was_late);
        let Connection::Socket(link) = &mut self.connection else { return false };
        link.is_late = false;
        link.has_searched = false;
        // An observer waits until the node's view is current again.
        link.has_quorum |= !self.is_observing;
        if !was_late && link.has_quorum {
            // This response came in time, so the quorum is not overloaded. If the next one is late, the
            // cause is probably a lost packet, and the lease would not survive a long backoff.
            self.quorum_backoff.reset();
            self.address_list.begin_round();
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
        if !has_quorum && !link.is_late && self.quorum_backoff.wait_until() <= now {
            // Wait for one short backoff before leaving: the quorum may only be electing its leader.
            self.quorum_backoff.reset();
            self.quorum_backoff.start_wait(now, &mut self.jitter);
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
    pub fn skip_stagger(&mut self, now: Moment) {
        if let Some(search) = &mut self.scheduled
            && matches!(search.need, Need::Cluster | Need::Node | Need::Quorum)
        {
            search.not_before = now;
        }
    }
}

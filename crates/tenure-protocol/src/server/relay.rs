//! The server side of a relay, a node without a log: forwards its clients' requests to a voter, and
//! the voter's updates to its clients.
//!
//! All traffic shares one connection. Renewals are batched into keepalives, with at most one in
//! flight. A keepalive's response also proves that the voter's earlier pushes are current.
//!
//! **Invariant:** a relay makes no decisions about leases. The only thing it reports on its own is
//! the proven death of a process that it serves.

mod cache;
mod local_leaders;
mod renewals;
mod timeouts;
mod unsubscribes;

pub use timeouts::RelayTimeouts;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;
use tenure_core::{
    ElectionName, Incarnation, Moment, SessionId, WallTime,
    candidate::HolderStatus,
    ledger::{Command, Outcome, Role, Versions},
};
use tenure_replica::WriteRequest;

use super::{
    MAX_ELECTIONS_PER_FRAME, authorization,
    client_registry::{ClientRegistry, FrameSink, Urgency},
    subscriptions::Scope,
};
use crate::{
    requests::{PendingRequest, PendingRequests},
    wire::{ClientFrame, ClientRequest, Interest, NodeFrame, Push, Reply},
};
use cache::ElectionCache;
use local_leaders::LocalLeaders;
use renewals::{KeepAlive, Renewal, Renewals};
use unsubscribes::PendingUnsubscribes;

/// Maximum number of forwarded requests: enough for 200 processes with a full campaign window each.
const MAX_PENDING: usize = 16_384;
const TOO_MANY_REQUESTS: &str = "this node has too many requests in progress";
/// The relay cannot tell yet whether the cluster supports a write. It must not refuse it, because
/// another node may have accepted it already.
const VERSION_UNKNOWN: &str = "no voter has reported the cluster version yet";
/// A lease that is renewed more often than this may expire during the random reconnect delay that
/// spreads out the relays of a lost voter.
const SHORT_RENEWAL_INTERVAL: Duration = Duration::from_millis(400);

/// Actions that the I/O layer (the shell) must perform, in order.
#[derive(Debug, PartialEq)]
pub enum RelayEffect {
    /// Send this frame to the connected voter.
    Post(ClientFrame),
    /// The voters' addresses.
    Voters(Vec<String>),
    /// This node's role in the cluster; `None` if it was removed.
    Role(Option<Role>),
    /// True if a keepalive is overdue, false once one is confirmed. A voter without a quorum keeps
    /// its connections open, so the shell must look for another. Also true if no voter is connected
    /// and a short lease is waiting for one.
    Late(bool),
}

/// The client that waits for a response, and when its request arrived.
#[derive(Debug, Clone, Copy)]
struct Requester {
    /// The client and its request number; `None` for the relay's own requests.
    client: Option<(u64, u64)>,
    received_at: Moment,
}

/// What a relay knows of the sessions of one client.
#[derive(Debug, Default)]
struct ClientSessions {
    /// Sessions that the client opened or renewed here, with the time of the last renewal. The
    /// client is up to date on their elections.
    last_renewed: BTreeMap<SessionId, Moment>,
    /// Number of first renewals in flight. The client must receive every update until they
    /// complete.
    first_renewals_pending: u32,
    /// Elections that the client has asked to leave, and has not asked to rejoin.
    leaving_elections: BTreeSet<ElectionName>,
}

/// A node without a log.
///
/// The shell feeds it events from clients and from the voter connection. It then calls
/// [`Relay::flush`] and [`Relay::poll`], and again at [`Relay::next_deadline`].
#[derive(Debug)]
pub struct Relay<O> {
    registry: ClientRegistry<O>,
    clients: BTreeMap<u64, ClientSessions>,
    request_timeout: Duration,
    requests: PendingRequests<Requester>,
    renewals: Renewals,
    unsubscribes: PendingUnsubscribes,
    cache: ElectionCache,
    /// Frame number of the last subscription that was resent on this connection.
    last_resubscribe: Option<u64>,
    leaders: LocalLeaders,
    /// The cluster version, once a voter has reported it.
    version: Option<u16>,
    effects: VecDeque<RelayEffect>,
}

impl<O: FrameSink> Relay<O> {
    /// A relay without clients, which has not reached a voter yet.
    pub fn new(sink: O, timeouts: RelayTimeouts) -> Self {
        Self {
            registry: ClientRegistry::new(sink),
            clients: BTreeMap::new(),
            request_timeout: timeouts.request_timeout,
            requests: PendingRequests::for_relay(),
            renewals: Renewals::new(timeouts.every),
            unsubscribes: PendingUnsubscribes::default(),
            cache: ElectionCache::new(timeouts.limit),
            last_resubscribe: None,
            leaders: LocalLeaders::default(),
            version: None,
            effects: VecDeque::new(),
        }
    }

    /// The sink for frames to clients.
    pub fn sink(&mut self) -> &mut O {
        self.registry.sink()
    }

    /// Takes the next effect. Call until it returns `None`.
    pub fn poll(&mut self) -> Option<RelayEffect> {
        self.effects.pop_front()
    }

    /// Returns the clients and their pending requests, to carry over when this node starts to keep
    /// the log.
    pub fn into_parts(self) -> (ClientRegistry<O>, Vec<(u64, ClientFrame)>) {
        let renewals = self.renewals.into_pending().map(|renewal| {
            let request = ClientRequest::Renew { session: renewal.session };
            (renewal.client, ClientFrame { number: renewal.number, request })
        });
        let pending =
            self.requests.into_pending().filter_map(|PendingRequest { request, owner, .. }| {
                owner.client.map(|(client, number)| (client, ClientFrame { number, request }))
            });
        let pending = pending.chain(renewals).chain(self.unsubscribes.into_deferred());
        (self.registry, pending.collect())
    }

    // Clients

    /// Registers a newly connected process.
    pub fn client_up(&mut self, client: u64, process: Incarnation) {
        self.registry.add(client, process, None);
        self.clients.insert(client, ClientSessions::default());
        self.leaders.add(process, client);
    }

    /// Removes a client whose connection has closed.
    pub fn client_down(&mut self, client: u64, now: Moment) {
        let Some(process) = self.registry.client(client).map(|entry| entry.process) else { return };
        self.leaders.remove(process, client);
        self.clients.remove(&client);
        self.requests.forget(
            |request| request.owner.client.is_some_and(|(requester, _)| requester == client),
            now,
        );
        self.renewals.remove_client(client);
        let unwatched = self.registry.remove(client);
        self.unsubscribe(unwatched);
    }

    /// Whether a death report, which may trigger a failover, is still pending.
    #[must_use]
    pub fn has_pending_death_report(&self) -> bool {
        self.requests
            .iter()
            .any(|(_, request)| matches!(request.request, ClientRequest::Died { .. }))
    }

    /// Reports that this node has proof of a process's death.
    pub fn died(&mut self, process: Incarnation, observed: WallTime, now: Moment) {
        self.forward(None, ClientRequest::Died { process, observed }, now);
    }

    /// Handles a client request.
    pub fn on_request(&mut self, client: u64, frame: ClientFrame, now: Moment) {
        let Some(process) = self.registry.client(client).map(|entry| entry.process) else { return };
        let Some(frame) = self.defer_if_needed(client, frame) else { return };
        let ClientFrame { number, request: message } = frame;
        match message {
            ClientRequest::Ping => self.respond(client, number, Reply::Pong),
            ClientRequest::KeepAlive { .. } | ClientRequest::Died { .. } => {
                let reason = String::from("a relay serves only clients, not other nodes");
                self.respond(client, number, Reply::Denied { why: reason });
            }
            ClientRequest::View { election } if self.cache.can_serve(&election) => {
                let observation = self.cache.observation(&election, now);
                self.respond(client, number, Reply::View(observation));
            }
            ClientRequest::Renew { session } => self.on_renew(client, number, session, now),
            ClientRequest::Write { request, write } => {
                let authorized = authorization::check(Some(process), request.process, &write);
                let authorized =
                    authorized.map_err(|reason| Reply::Denied { why: reason.to_owned() });
                match authorized.and_then(|()| self.on_write(client, &write, now)) {
                    Ok(()) => {
                        self.forward(
                            Some((client, number)),
                            ClientRequest::Write { request, write },
                            now,
                        );
                    }
                    Err(reply) => self.respond(client, number, reply),
                }
            }
            ClientRequest::Subscribe { elections, prefix, interest } => {
                self.on_subscribe(client, number, elections, prefix, interest, now);
            }
            ClientRequest::Unsubscribe { elections, prefix } => {
                let unwatched =
                    self.registry.subscriptions.unwatch(client, &elections, prefix.as_deref());
                self.respond(client, number, Reply::Accepted);
                self.unsubscribe(unwatched);
            }
            message => {
                if message == ClientRequest::Voters {
                    self.registry.subscribe_voters(client, number);
                }
                self.forward(Some((client, number)), message, now);
            }
        }
    }

    /// Updates the client's subscriptions for a write. Returns the reply if the write cannot be
    /// forwarded.
    fn on_write(&mut self, client: u64, write: &WriteRequest, now: Moment) -> Result<(), Reply> {
        let (WriteRequest::Command(command), Some(sessions)) =
            (write, self.clients.get_mut(&client))
        else {
            return Ok(());
        };
        // An older voter could not even decode the command.
        let version = self.version.unwrap_or(Versions::FIRST.min);
        command.check_version(version).map_err(|refusal| match self.version {
            Some(_) => Reply::Outcome(Outcome::Refused(refusal)),
            None => Reply::Unavailable { why: String::from(VERSION_UNKNOWN) },
        })?;
        match command {
            // An etcd lease needs no implicit subscription: its holder watches explicitly.
            _ if command.session().is_some_and(SessionId::is_lease) => {}
            // The voter sends the election's state before it responds.
            Command::Campaign { session, election, .. } => {
                let subscriptions = &mut self.registry.subscriptions;
                let limit_check = subscriptions.check_limits(client, &Scope::of(election));
                limit_check.map_err(|reason| Reply::Denied { why: reason })?;
                subscriptions.contend(client, election.clone(), *session);
                sessions.leaving_elections.remove(election);
            }
            Command::Withdraw { election, .. } | Command::Resign { election, .. } => {
                sessions.leaving_elections.insert(election.clone());
            }
            // A new session has joined no election yet, so it has missed nothing.
            Command::OpenSession { session, .. } => _ = sessions.last_renewed.insert(*session, now),
            _ => {}
        }
        Ok(())
    }

    /// Handles the outcome of a write. A client that left an election is unsubscribed, unless it
    /// has since asked to rejoin: the response to a duplicate request may arrive after that.
    fn on_outcome(&mut self, client: u64, write: &WriteRequest, outcome: &Outcome) {
        if let WriteRequest::Command(
            Command::Withdraw { session, election } | Command::Resign { session, election, .. },
        ) = write
            && *outcome == Outcome::Done
            && self
                .clients
                .get_mut(&client)
                .is_some_and(|sessions| sessions.leaving_elections.remove(election))
        {
            self.registry.subscriptions.withdraw(client, election, *session);
        }
    }

    /// The first renewal is not batched, so that the voter sends the state of all the session's
    /// elections: the client may have moved here from another node.
    fn on_renew(&mut self, client: u64, number: u64, session: SessionId, now: Moment) {
        debug_assert!(self.clients.contains_key(&client), "`on_request` found the client");
        let Some(sessions) = self.clients.get_mut(&client) else { return };
        let previous = sessions.last_renewed.get_mut(&session).map(|at| std::mem::replace(at, now));
        if session.is_lease() || previous.is_some() {
            let interval = previous
                .map(|previous| now.since(previous))
                .filter(|interval| *interval < SHORT_RENEWAL_INTERVAL);
            let late_at = interval.map(|interval| now + interval / 2);
            if let Some(dropped) = self.renewals.add(&Renewal { client, number, session }, late_at)
            {
                self.respond(
                    client,
                    dropped,
                    Reply::Unavailable { why: String::from(TOO_MANY_REQUESTS) },
                );
            }
            return self.send_keepalive_if_due(now);
        }
        sessions.first_renewals_pending += 1;
        self.forward(Some((client, number)), ClientRequest::Renew { session }, now);
    }

    fn on_subscribe(
        &mut self,
        client: u64,
        number: u64,
        elections: Vec<ElectionName>,
        prefix: Option<String>,
        interest: Interest,
        now: Moment,
    ) {
        let scope = Scope { elections: &elections, prefix: prefix.as_deref() };
        if let Err(reason) = self.registry.subscriptions.check_limits(client, &scope) {
            return self.respond(client, number, Reply::Denied { why: reason });
        }
        for election in &elections {
            self.registry.subscriptions.subscribe(client, election.clone(), interest);
        }
        if let Some(prefix) = &prefix {
            self.registry.subscriptions.subscribe_prefix(client, prefix.clone(), interest);
        }
        if self.cache.has_voter() {
            let message = ClientRequest::Subscribe { elections, prefix, interest };
            return self.forward(Some((client, number)), message, now);
        }
        // Without a voter, respond from the cache. `connected` sends the subscription later.
        for election in elections.iter().filter(|_| interest > Interest::Contends) {
            self.registry.publish_to(client, election, &self.cache.view_at(now));
        }
        self.respond(client, number, Reply::Subscribed);
    }

    fn respond(&mut self, client: u64, number: u64, reply: Reply) {
        self.registry.respond(client, number, reply);
    }

    // The voter

    fn forward(&mut self, client: Option<(u64, u64)>, message: ClientRequest, now: Moment) {
        let requester = Requester { client, received_at: now };
        if self.requests.iter().len() >= MAX_PENDING {
            return self.complete(
                requester,
                &message,
                Reply::Unavailable { why: String::from(TOO_MANY_REQUESTS) },
            );
        }
        self.requests.add(message, requester, now);
        self.send_due_requests(now);
    }

    fn send_due_requests(&mut self, now: Moment) {
        while self.cache.has_voter()
            && let Some(frame) = self.requests.next_due(now)
        {
            self.effects.push_back(RelayEffect::Post(frame));
        }
    }

    /// Sends a request to the current voter, without retries. Returns its frame number.
    fn send_once(&mut self, message: ClientRequest) -> u64 {
        let number = self.requests.next_number();
        self.effects.push_back(RelayEffect::Post(ClientFrame { number, request: message }));
        number
    }

    /// Sends the batched renewals, or an empty keepalive if the interval has elapsed.
    fn send_keepalive_if_due(&mut self, now: Moment) {
        if self.cache.has_voter() && self.renewals.are_due(now) {
            let frame = self.renewals.send(self.requests.next_number(), now);
            self.effects.push_back(RelayEffect::Post(frame));
        }
    }

    /// Handles a new voter connection: resubscribes and resends all pending requests.
    pub fn connected(&mut self, now: Moment) {
        let mut by_name = BTreeMap::<Interest, Vec<_>>::new();
        for (election, interest) in self.registry.subscriptions.elections() {
            by_name.entry(interest).or_default().push(election.clone());
        }
        self.unsubscribes.reset();
        self.cache.connected(|election| self.registry.subscriptions.is_observed(election));
        let by_name = by_name.iter().flat_map(|(interest, names)| {
            names.chunks(MAX_ELECTIONS_PER_FRAME).map(|names| (names.to_vec(), None, *interest))
        });
        let prefixes = self.registry.subscriptions.prefixes().into_iter();
        let prefixes: Vec<_> = prefixes
            .map(|(prefix, interest)| (Vec::new(), Some(prefix.to_owned()), interest))
            .collect();
        for (elections, prefix, interest) in by_name.chain(prefixes) {
            let message = ClientRequest::Subscribe { elections, prefix, interest };
            self.last_resubscribe = Some(self.send_once(message));
        }
        self.requests.connected(now);
        self.send_due_requests(now);
        let number = self.requests.next_number();
        self.effects.extend(self.renewals.resend(number, now).map(RelayEffect::Post));
        self.send_keepalive_if_due(now);
    }

    /// Handles the loss of the voter connection.
    pub fn disconnected(&mut self, reason: &str) {
        self.unsubscribes.reset();
        self.cache.disconnected(reason);
    }

    /// Handles a frame from the voter.
    pub fn on_frame(&mut self, frame: NodeFrame, now: Moment) {
        match frame {
            NodeFrame::Push(push) => self.on_push(*push, now),
            NodeFrame::Contests(states) => self.on_election_states(&states),
            NodeFrame::Answer { number, reply } => self.on_response(number, reply, now),
        }
        self.send_keepalive_if_due(now);
    }

    fn on_push(&mut self, push: Push, now: Moment) {
        let election = push.election.clone();
        if let Some(state) = push.seen() {
            self.on_election_states(&[(election.clone(), state)]);
        }
        // Do not cache an unobserved election: the voter may stop sending updates for it.
        if self.registry.subscriptions.is_observed(&election) {
            let push = self.cache.update(push, now);
            self.cache.evict_vacant(|election| self.registry.is_needed(election));
            self.registry.publish(&election, Interest::Observes, Urgency::Now, || Some(push));
        }
    }

    fn on_election_states(&mut self, states: &[(ElectionName, HolderStatus)]) {
        // Only the voter knows which elections these clients' sessions contend in, and it is
        // sending them now.
        let catching_up_clients =
            self.clients.iter().filter(|(_, sessions)| sessions.first_renewals_pending > 0);
        let catching_up_clients: Vec<_> = catching_up_clients.map(|(client, _)| *client).collect();
        for (election, state) in states {
            for client in &catching_up_clients {
                self.registry.subscriptions.subscribe(
                    *client,
                    election.clone(),
                    Interest::Contends,
                );
            }
            // Defer unless a local process leads or led: a thousand processes would wake up
            // needlessly while the next leader needs the CPU.
            let affects_local_leader = self.leaders.update(election, state);
            let urgency = if affects_local_leader { Urgency::Now } else { Urgency::Later };
            self.registry.notify_contenders(election, state, urgency);
        }
    }

    fn on_response(&mut self, number: u64, reply: Reply, now: Moment) {
        if let Some(keepalive) = self.renewals.take_in_flight(number) {
            return self.on_keepalive_response(keepalive, reply, now);
        }
        // The voter has now pushed every election that it knows. Ask by name for the cached ones that it left
        // out.
        if self.last_resubscribe == Some(number) {
            for names in self.cache.take_unconfirmed().chunks(MAX_ELECTIONS_PER_FRAME) {
                let elections = names.to_vec();
                let interest = Interest::Observes;
                self.send_once(ClientRequest::Subscribe { elections, prefix: None, interest });
            }
            return;
        }
        if self.unsubscribes.acknowledge(number) {
            // Resume the deferred requests immediately. An unsubscribe is never sent to an older
            // voter, so no later frame would wake this node.
            return self.process_deferred(now);
        }
        let request = self.requests.complete(number, now);
        self.send_due_requests(now);
        let Some(PendingRequest { request: message, owner, .. }) = request else {
            // The transport requests the voter addresses periodically on its own.
            if let Reply::Voters(addresses) = reply {
                self.registry.update_voters(&addresses);
                self.effects.push_back(RelayEffect::Voters(addresses));
            }
            return;
        };
        if let Reply::Confirmed | Reply::Renewed = reply {
            self.cache.confirm(owner.received_at);
        }
        self.complete(owner, &message, reply);
    }

    fn on_keepalive_response(&mut self, keepalive: KeepAlive, reply: Reply, now: Moment) {
        let KeepAlive { sent_at, renewals, .. } = keepalive;
        let Reply::Alive { gone, role, version, .. } = reply else {
            for Renewal { client, number, .. } in renewals {
                self.respond(client, number, reply.clone());
            }
            return;
        };
        self.effects.push_back(RelayEffect::Late(false));
        self.version = Some(version);
        self.cache.confirm(sent_at);
        self.check_freshness(now);
        for Renewal { client, number, session } in renewals {
            let is_open = !gone.contains(&session);
            self.respond(client, number, if is_open { Reply::Renewed } else { Reply::Gone });
        }
        self.effects.push_back(RelayEffect::Role(role));
    }

    /// Completes a request, with a reply from the voter or from this node.
    fn complete(&mut self, requester: Requester, message: &ClientRequest, reply: Reply) {
        let Some((client, number)) = requester.client else { return };
        if let (ClientRequest::Renew { session }, Some(sessions)) =
            (message, self.clients.get_mut(&client))
        {
            sessions.first_renewals_pending = sessions.first_renewals_pending.saturating_sub(1);
            if reply == Reply::Renewed {
                sessions.last_renewed.insert(*session, requester.received_at);
            }
        }
        if let (ClientRequest::Write { write, .. }, Reply::Outcome(outcome)) = (message, &reply) {
            self.on_outcome(client, write, outcome);
        }
        self.respond(client, number, reply);
    }

    // Time

    /// Sends whatever is due, and times out expired requests.
    pub fn flush(&mut self, now: Moment) {
        self.process_deferred(now);
        self.send_keepalive_if_due(now);
        let are_late = if self.cache.has_voter() {
            self.renewals.are_late(now)
        } else {
            self.renewals.short_lease_overdue(now)
        };
        if are_late {
            self.effects.push_back(RelayEffect::Late(true));
        }
        while let Some((number, _)) = self.oldest_request().filter(|(_, deadline)| *deadline <= now)
            && let Some(PendingRequest { request, owner, .. }) = self.requests.remove(number, now)
        {
            let reason = self.cache.unknown_reason();
            self.complete(owner, &request, Reply::Unavailable { why: reason });
        }
        self.send_due_requests(now);
        self.registry.flush();
        self.check_freshness(now);
        self.registry.drain_backlog(&self.cache.view_at(now), now);
    }

    /// Reports that the frames of the last flush have been written. The delay between batches for
    /// lagging watchers scales with the time that this took.
    pub fn flushed(&mut self, now: Moment) {
        self.registry.on_flushed(now);
    }

    /// The number of the oldest pending request, and when it times out.
    fn oldest_request(&self) -> Option<(u64, Moment)> {
        let oldest_request = self.requests.iter().next();
        oldest_request
            .map(|(number, request)| (number, request.owner.received_at + self.request_timeout))
    }

    /// When [`Relay::flush`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        let keepalive = if self.cache.has_voter() {
            Some(self.renewals.next_deadline())
        } else {
            self.renewals.short_lease_deadline()
        };
        let timeout = self.oldest_request().map(|(_, deadline)| deadline);
        let backlog = self.registry.next_deadline();
        [keepalive, self.cache.next_deadline(), timeout, backlog].into_iter().flatten().min()
    }

    /// Notifies watchers when this node's view becomes current or stale.
    fn check_freshness(&mut self, now: Moment) {
        if self.cache.freshness_changed(now) {
            self.registry.publish_freshness(&self.cache.view_at(now));
        }
    }
}

#[cfg(test)]
mod tests;

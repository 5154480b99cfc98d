//! The server side of a node that keeps the log: passes client requests to its replica, and ledger
//! changes to its clients.

mod reader;
mod records;
mod traces;

use std::collections::{BTreeMap, BTreeSet};

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, NodeId, NodeName, RequestId, SessionId,
    WallTime,
    ledger::{Command, Event, EventKind, Ledger, Outcome, Refusal, Role},
};
use tenure_replica::{Input, Now, ReplicaRequest, ReplicaResponse, WriteRequest};

use super::{
    LocalReplica, authorization,
    client_registry::{ClientRegistry, ElectionViews, FrameSink, MAX_BURST, Urgency},
    subscriptions::Scope,
};
use crate::wire::{
    ClientFrame, ClientRequest, ClusterView, ElectionDetail, Interest, LatencyHistogram, Push,
    RecordsRequest, Reply,
};
use reader::{LedgerReader, contender_state};
use records::LongPolls;
use traces::FailoverTraces;

/// The kind of a request that is pending at the replica.
#[derive(Debug, Clone)]
enum RequestKind {
    Campaign(ElectionName),
    Renewal(SessionId),
    /// A batch of renewals from a relay.
    KeepAlive(Vec<SessionId>),
    Records(Box<RecordsRequest>),
    Other,
}

/// The client-facing part of a voter or learner.
///
/// The I/O layer (the shell) feeds it client events ([`Voter::client_up`], [`Voter::on_request`],
/// [`Voter::client_down`]) and replica output ([`Voter::on_replica_response`],
/// [`Voter::published`]), in order. The shell then calls [`Voter::flush`], and again at
/// [`Voter::next_deadline`].
#[derive(Debug, Clone)]
pub struct Voter<O> {
    registry: ClientRegistry<O>,
    /// The view is stale when the last quorum contact is older than this.
    max_staleness: Duration,
    /// Whether the view was current at the last flush.
    is_fresh: bool,
    /// Since the last flush, watchers may have been sent a view whose freshness differed from `is_fresh`.
    /// The next flush must then update them, even if the freshness has changed back.
    freshness_flapped: bool,
    /// Requests pending at the replica, by client and number, with their arrival times.
    pending: BTreeMap<(u64, u64), (RequestKind, Moment)>,
    /// The clients through which each session is renewed. They contend wherever the session does.
    renewers: BTreeSet<(SessionId, u64)>,
    long_polls: LongPolls,
    traces: FailoverTraces,
    /// How long renewals waited for a quorum.
    renewal_latency: LatencyHistogram,
}

impl<O: FrameSink> Voter<O> {
    /// Creates a voter for these clients. It reports leaders as unknown when the last quorum
    /// contact is older than `max_staleness`.
    pub fn new(registry: ClientRegistry<O>, max_staleness: Duration) -> Self {
        Self {
            registry,
            max_staleness,
            is_fresh: false,
            freshness_flapped: false,
            pending: BTreeMap::new(),
            renewers: BTreeSet::new(),
            long_polls: LongPolls::default(),
            traces: FailoverTraces::default(),
            renewal_latency: LatencyHistogram::default(),
        }
    }

    /// The sink for frames to clients.
    pub fn sink(&mut self) -> &mut O {
        self.registry.sink()
    }

    /// Whether the node's view was current at the last flush.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.is_fresh
    }

    /// Whether a client of this node renews `session`.
    #[must_use]
    pub fn serves(&self, session: SessionId) -> bool {
        !self.renewers_of(session).is_empty()
    }

    /// How long renewals have waited for a quorum.
    #[must_use]
    pub fn renewals(&self) -> &LatencyHistogram {
        &self.renewal_latency
    }

    // Clients

    /// Registers a newly connected process or relay.
    pub fn client_up(&mut self, client: u64, process: Incarnation, relay: Option<NodeId>) {
        self.registry.add(client, process, relay);
    }

    /// Removes a client whose connection has closed.
    pub fn client_down(&mut self, client: u64) {
        self.registry.remove(client);
        self.long_polls.remove_client(client);
        self.renewers.retain(|(_, renewer)| *renewer != client);
        let keys = self.pending.range((client, 0)..=(client, u64::MAX)).map(|(key, _)| *key);
        keys.collect::<Vec<_>>().iter().for_each(|key| _ = self.pending.remove(key));
    }

    /// Handles a client request. Returns whether it gave the replica work, which [`Input::Tick`]
    /// starts. The shell handles [`ClientRequest::Cluster`] itself, with [`Voter::respond_cluster_view`].
    pub fn on_request(
        &mut self,
        replica: &mut dyn LocalReplica,
        client: u64,
        frame: ClientFrame,
        now: Now,
    ) -> bool {
        let ClientFrame { number, request: message } = frame;
        match self.dispatch(replica, (client, number), message, now) {
            Dispatch::ToReplica(request, kind) => {
                self.pending.insert((client, number), (kind, now.moment));
                replica.ask(client, number, request, now);
                return true;
            }
            Dispatch::Respond(reply) => self.registry.respond(client, number, reply),
            Dispatch::Wait => {}
        }
        false
    }

    /// Responds to [`ClientRequest::Cluster`], which needs information that only the shell has.
    pub fn respond_cluster_view(&mut self, client: u64, number: u64, view: ClusterView) {
        self.registry.respond(client, number, Reply::Cluster(Box::new(view)));
    }

    fn dispatch(
        &mut self,
        replica: &mut dyn LocalReplica,
        (client, number): (u64, u64),
        message: ClientRequest,
        now: Now,
    ) -> Dispatch {
        let reader = self.reader(replica, now.moment);
        let confirm = |sessions, kind| Dispatch::ToReplica(ReplicaRequest::Confirm(sessions), kind);
        Dispatch::Respond(match message {
            ClientRequest::Write { request, write } => {
                return self.on_write(reader, client, request, write);
            }
            ClientRequest::Renew { session } => {
                return confirm(vec![session], RequestKind::Renewal(session));
            }
            ClientRequest::KeepAlive { sessions } => {
                return confirm(sessions.clone(), RequestKind::KeepAlive(sessions));
            }
            ClientRequest::Confirm => return confirm(Vec::new(), RequestKind::Other),
            ClientRequest::TransferQuorum { to } => {
                return dispatch_transfer(replica.ledger(), to.as_ref());
            }
            ClientRequest::Records(RecordsRequest::Follow { since, keys }) => {
                self.long_polls.add((client, number), since, keys, now.moment);
                return Dispatch::Wait;
            }
            ClientRequest::Records(query @ RecordsRequest::Find { linearizable: false, .. }) => {
                records::read(replica, &query)
            }
            ClientRequest::Records(query) => {
                return confirm(Vec::new(), RequestKind::Records(query.into()));
            }
            ClientRequest::Died { process, observed } if self.registry.is_relay(client) => {
                replica.handle(Input::Died { process, observed }, now);
                Reply::Accepted
            }
            ClientRequest::Died { .. } => denied("only a node may report a process as dead"),
            ClientRequest::Subscribe { elections, prefix, interest } => {
                self.on_subscribe(reader, client, &elections, prefix, interest)
            }
            ClientRequest::Unsubscribe { elections, prefix } => {
                self.registry.subscriptions.unwatch(client, &elections, prefix.as_deref());
                Reply::Accepted
            }
            ClientRequest::View { election } => Reply::View(reader.observation(&election)),
            ClientRequest::List { prefix, limit: Some(limit), .. } => {
                reader.list_most_important(&prefix, limit)
            }
            ClientRequest::List { prefix, after, limit: None } => {
                reader.list(&prefix, after.as_ref())
            }
            ClientRequest::Jobs(query) => reader.jobs(&query),
            ClientRequest::Detail { election, after } => {
                let traces =
                    if after == 0 { self.traces.for_election(&election) } else { Vec::new() };
                let detail = reader.detail(&election, after);
                Reply::Detail(detail.map(|detail| Box::new(ElectionDetail { traces, ..detail })))
            }
            ClientRequest::Voters => {
                self.registry.subscribe_voters(client, number);
                Reply::Voters(voter_addresses(replica.ledger()))
            }
            ClientRequest::Ping => Reply::Pong,
            ClientRequest::Cluster => denied("this node does not describe its cluster"),
        })
    }

    fn on_write(
        &mut self,
        reader: LedgerReader<'_>,
        client: u64,
        request: RequestId,
        write: WriteRequest,
    ) -> Dispatch {
        let Some(sender) = self.registry.client(client) else { return Dispatch::Wait };
        // A relay has already checked the process id.
        let client_process = sender.relay.is_none().then_some(sender.process);
        if let Err(reason) = authorization::check(client_process, request.process, &write) {
            return Dispatch::Respond(denied(reason));
        }
        let WriteRequest::Command(Command::Campaign { election, .. }) = &write else {
            return Dispatch::ToReplica(ReplicaRequest::Write(request, write), RequestKind::Other);
        };
        if let Err(reason) = self.check_limits(client, &Scope::of(election)) {
            return Dispatch::Respond(Reply::Denied { why: reason });
        }
        // The campaign may have been granted through another node and revoked since, and the ledger
        // would return the cached grant. So notify the client of the current state.
        self.contend(reader, client, election);
        let kind = RequestKind::Campaign(election.clone());
        Dispatch::ToReplica(ReplicaRequest::Write(request, write), kind)
    }

    fn on_subscribe(
        &mut self,
        reader: LedgerReader<'_>,
        client: u64,
        elections: &[ElectionName],
        prefix: Option<String>,
        interest: Interest,
    ) -> Reply {
        if let Err(reason) =
            self.check_limits(client, &Scope { elections, prefix: prefix.as_deref() })
        {
            return Reply::Denied { why: reason };
        }
        self.freshness_flapped |= reader.is_fresh() != self.is_fresh;
        for election in elections {
            if interest == Interest::Contends {
                self.contend(reader, client, election);
            } else {
                self.registry.subscriptions.subscribe(client, election.clone(), interest);
                self.registry.publish_to(client, election, &reader);
            }
        }
        if let Some(prefix) = prefix {
            self.registry.subscriptions.subscribe_prefix(client, prefix.clone(), interest);
            self.registry.publish_prefix(client, &prefix, &reader);
        }
        Reply::Subscribed
    }

    /// A relay subscribes for all the processes behind it, and enforces the limits for each itself.
    fn check_limits(&self, client: u64, scope: &Scope<'_>) -> Result<(), String> {
        if self.registry.is_relay(client) {
            Ok(())
        } else {
            self.registry.subscriptions.check_limits(client, scope)
        }
    }

    /// Subscribes a client as a contender and queues a notification, even if it was subscribed already: a
    /// relay may have the state, but the process behind it does not.
    fn contend(&mut self, reader: LedgerReader<'_>, client: u64, election: &ElectionName) {
        self.registry.subscriptions.subscribe(client, election.clone(), Interest::Contends);
        self.registry.notify(
            client,
            election,
            &contender_state(reader.ledger(), election),
            reader.urgency(),
        );
    }

    /// Like [`Self::contend`], unless the client contends already and so has missed nothing.
    fn ensure_contending(
        &mut self,
        reader: LedgerReader<'_>,
        client: u64,
        election: &ElectionName,
    ) {
        if !self.registry.subscriptions.contends(client, election) {
            self.contend(reader, client, election);
        }
    }

    /// A process may use a new election for each work item, so contender subscriptions are dropped
    /// when the last candidate leaves. Pending notifications are kept.
    fn unsubscribe_if_no_candidates(&mut self, ledger: &Ledger, election: &ElectionName) {
        if ledger.election(election).is_none_or(|election| election.candidates() == 0) {
            self.registry.subscriptions.remove_contenders(election);
        }
    }

    // The replica

    /// Handles the replica's response to a client request.
    pub fn on_replica_response(
        &mut self,
        replica: &dyn LocalReplica,
        (client, number): (u64, u64),
        response: ReplicaResponse,
        now: Moment,
    ) {
        let Some((kind, received_at)) = self.pending.remove(&(client, number)) else { return };
        if matches!(kind, RequestKind::Renewal(_) | RequestKind::KeepAlive(_)) {
            self.renewal_latency.add(now.since(received_at));
        }
        let reader = self.reader(replica, now);
        let ledger = replica.ledger();
        let reply = match (kind, response) {
            (_, ReplicaResponse::Unavailable { why: reason }) => Reply::Unavailable { why: reason },
            (_, ReplicaResponse::Accepted) => Reply::Accepted,
            (RequestKind::Campaign(election), ReplicaResponse::Outcome(outcome)) => {
                match outcome {
                    Outcome::Refused(_) => self.unsubscribe_if_no_candidates(ledger, &election),
                    // The last other candidate may have left while the campaign was in flight.
                    _ => self.ensure_contending(reader, client, &election),
                }
                Reply::Outcome(outcome)
            }
            (_, ReplicaResponse::Outcome(outcome)) => Reply::Outcome(outcome),
            (RequestKind::Renewal(session), ReplicaResponse::Confirmed { gone }) => {
                // A relay sends an unbatched renewal when the process has just moved to that relay.
                if let Some(state) =
                    ledger.session(session).filter(|_| self.registry.is_relay(client))
                {
                    state.elections().for_each(|election| self.contend(reader, client, election));
                }
                self.register_renewer(reader, client, session);
                if gone.contains(&session) { Reply::Gone } else { Reply::Renewed }
            }
            (RequestKind::KeepAlive(sessions), ReplicaResponse::Confirmed { gone }) => {
                sessions
                    .into_iter()
                    .for_each(|session| self.register_renewer(reader, client, session));
                let relay = self.registry.client(client).and_then(|client| client.relay);
                let role = relay.and_then(|id| ledger.members().get(id)).map(|member| member.role);
                let clients = u32::try_from(self.registry.clients().len()).unwrap_or(u32::MAX);
                Reply::Alive { gone, role, version: ledger.version(), clients }
            }
            (RequestKind::Records(query), ReplicaResponse::Confirmed { .. }) => {
                records::read(replica, &query)
            }
            (_, ReplicaResponse::Confirmed { .. }) => Reply::Confirmed,
        };
        self.registry.respond(client, number, reply);
    }

    /// Called before a renewal is acknowledged. A client that moved here from another node must
    /// first be notified of the state of the session's elections. Otherwise this renewal could
    /// extend an evicted leader's deadline beyond the end of the eviction.
    fn register_renewer(&mut self, reader: LedgerReader<'_>, client: u64, id: SessionId) {
        let Some(session) = reader.ledger().session(id) else { return };
        if self.renewers.insert((id, client)) {
            session
                .elections()
                .for_each(|election| self.ensure_contending(reader, client, election));
        }
    }

    fn renewers_of(&self, session: SessionId) -> Vec<u64> {
        let renewers = self.renewers.range((session, 0)..=(session, u64::MAX));
        renewers.map(|(_, client)| *client).collect()
    }

    /// Publishes events that the replica has applied. An empty slice means a snapshot was
    /// installed.
    pub fn published(&mut self, replica: &dyn LocalReplica, events: &[Event], now: Now) {
        let reader = self.reader(replica, now.moment);
        self.freshness_flapped |= reader.is_fresh() != self.is_fresh;
        self.traces.record_applied(events, now.wall);
        if events.is_empty() || events.iter().any(|event| event.kind.is_about_members()) {
            self.registry.update_voters(&voter_addresses(replica.ledger()));
        }
        if events.is_empty() {
            return self.on_snapshot(reader);
        }
        self.notify_contenders(reader, events, now.wall);
        // Pushing thousands of changes at once would make the node miss its heartbeats.
        let urgency = if events.len() > MAX_BURST { Urgency::Later } else { Urgency::Now };
        for (election, events) in by_election(events) {
            let min_interest =
                if affect_leadership(events) { Interest::Observes } else { Interest::Records };
            let push = || Some(Push { events: events.to_vec(), ..reader.push(election)? });
            self.registry.publish(election, min_interest, urgency, push);
        }
    }

    /// Queues notifications for contenders, and sends those of new leaders ahead of all others.
    fn notify_contenders(
        &mut self,
        reader: LedgerReader<'_>,
        events: &[Event],
        wall_time: WallTime,
    ) {
        let ledger = reader.ledger();
        let urgency = reader.urgency();
        for (election, _) in by_election(events).filter(|(_, events)| affect_leadership(events)) {
            self.registry.notify_contenders(election, &contender_state(ledger, election), urgency);
        }
        let mut successors = BTreeSet::new();
        for event in events {
            match &event.kind {
                EventKind::CandidateJoined { election, candidate } => {
                    self.on_candidate_joined(reader, election, candidate);
                }
                EventKind::CandidateLeft { election, .. } => {
                    self.unsubscribe_if_no_candidates(ledger, election);
                }
                EventKind::Elected { election, session, .. }
                    if urgency == Urgency::Now && self.serves(*session) =>
                {
                    successors.extend(self.renewers_of(*session));
                    self.traces.record_notified(election, wall_time);
                }
                EventKind::SessionClosed { session, .. } => {
                    for client in self.renewers_of(*session) {
                        self.renewers.remove(&(*session, client));
                    }
                }
                _ => {}
            }
        }
        for client in successors {
            self.registry.send_notifications(client);
            self.registry.sink().hurry(client);
        }
    }

    /// Subscribes the clients that renew the candidate's session, which may have joined through
    /// another node.
    fn on_candidate_joined(
        &mut self,
        reader: LedgerReader<'_>,
        election: &ElectionName,
        candidate: &CandidateId,
    ) {
        let candidate_entry =
            reader.ledger().election(election).and_then(|entry| entry.candidate_named(candidate));
        for client in
            candidate_entry.map(|entry| self.renewers_of(entry.session)).unwrap_or_default()
        {
            self.ensure_contending(reader, client, election);
        }
    }

    /// Resyncs clients after a snapshot, which may hide changes such as evictions.
    fn on_snapshot(&mut self, reader: LedgerReader<'_>) {
        // The next renewal of each session then subscribes its client again: see `register_renewer`.
        self.renewers.clear();
        for election in self.registry.subscriptions.contended() {
            self.registry.notify_contenders(
                &election,
                &contender_state(reader.ledger(), &election),
                reader.urgency(),
            );
        }
        self.registry.publish_all(&reader);
    }

    /// Records that this node saw a process die. Used only for failover traces.
    pub fn record_death(&mut self, process: Incarnation, at: WallTime) {
        self.traces.record_death(process, at);
    }

    /// Records that this node learned of a quorum leader. Used only for failover traces.
    pub fn record_quorum_leader(&mut self, at: WallTime) {
        self.traces.record_quorum_leader(at);
    }

    // Time

    /// Sends what is due.
    pub fn flush(&mut self, replica: &dyn LocalReplica, now: Moment) {
        let reader = self.reader(replica, now);
        if replica.contact_age(now).is_some() {
            self.traces.record_caught_up(replica.ledger().revision());
        }
        if reader.is_fresh() {
            self.registry.release_notifications();
        }
        self.registry.flush();
        let freshness_changed =
            std::mem::replace(&mut self.is_fresh, reader.is_fresh()) != self.is_fresh;
        if std::mem::take(&mut self.freshness_flapped) || freshness_changed {
            self.registry.publish_freshness(&reader);
        }
        for (client, number, reply) in self.long_polls.take_due(replica, now) {
            self.registry.respond(client, number, reply);
        }
        if !replica.has_unapplied_entries() {
            self.registry.drain_backlog(&reader, now);
        }
    }

    /// Reports that the frames of the last flush have been written. The delay between batches for
    /// lagging watchers scales with the time that this took.
    pub fn flushed(&mut self, now: Moment) {
        self.registry.on_flushed(now);
    }

    /// When [`Voter::flush`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self, replica: &dyn LocalReplica, now: Moment) -> Option<Moment> {
        // The view is still current at exactly `max_staleness`, so wake up a nanosecond later.
        let age = replica.contact_age(now).filter(|_| self.is_fresh);
        let stale_at =
            age.map(|age| now + self.max_staleness.saturating_sub(age) + Duration::from_nanos(1));
        let deadlines = [stale_at, self.long_polls.next_deadline(), self.registry.next_deadline()];
        deadlines.into_iter().flatten().min()
    }

    fn reader<'a>(&self, replica: &'a dyn LocalReplica, now: Moment) -> LedgerReader<'a> {
        LedgerReader::new(replica, self.max_staleness, now)
    }
}

/// How to handle a request.
enum Dispatch {
    ToReplica(ReplicaRequest, RequestKind),
    Respond(Reply),
    Wait,
}

fn denied(reason: &str) -> Reply {
    Reply::Denied { why: reason.to_owned() }
}

fn dispatch_transfer(ledger: &Ledger, to: Option<&NodeName>) -> Dispatch {
    let target = to.map(|name| ledger.members().find(name).map(|(id, _)| id).ok_or(name));
    match target.transpose() {
        Ok(target) => {
            Dispatch::ToReplica(ReplicaRequest::TransferQuorum(target), RequestKind::Other)
        }
        Err(name) => {
            let refusal = Refusal::Member { why: format!("no node is named {name}") };
            Dispatch::Respond(Reply::Outcome(Outcome::Refused(refusal)))
        }
    }
}

/// The addresses of the nodes that keep the log.
fn voter_addresses(ledger: &Ledger) -> Vec<String> {
    let log_members = ledger.members().iter().filter(|(_, member)| member.role != Role::Relay);
    log_members.map(|(_, member)| member.address.clone()).collect()
}

/// Groups consecutive events by election.
fn by_election(events: &[Event]) -> impl Iterator<Item = (&ElectionName, &[Event])> {
    let runs = events.chunk_by(|a, b| a.kind.election() == b.kind.election());
    runs.filter_map(|events| Some((events[0].kind.election()?, events)))
}

/// Whether these events change the leader, or anything the leader must know.
fn affect_leadership(events: &[Event]) -> bool {
    events.iter().any(|event| !event.kind.can_wait())
}

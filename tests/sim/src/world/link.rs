//! A process's connection to a node: the driver around the real [`Finder`], which selects a node,
//! and [`ClientConnection`].

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{ClusterId, RequestId, View};
use tenure_protocol::{
    client_connection::{ClientConnection, SendBufferFull},
    finder::{Address, ClientKind, Distance, Finder, FinderContext, Target},
    wire::{ClientFrame, ClientRequest, NodeFrame, Reply},
};
use tenure_replica::WriteRequest;

use super::{MS, World, embedded::EmbeddedNode, net, process::Role};
use crate::{
    event::{Actor, ActorInput, Event, Packet},
    faults::Kind,
    mutant::Mutant,
};

/// The request number of the driver's own probes.
const PROBE_REQUEST_ID: u64 = u64::MAX;

impl Address for Actor {
    fn is_local(&self) -> bool {
        false
    }
}

/// A connection attempt that the finder has started.
#[derive(Debug)]
struct Attempt {
    target: Target<Actor>,
    needs_quorum: bool,
    /// Set while waiting for the node to confirm that it has a quorum.
    conn: Option<u64>,
}

/// The connection of one process, and its attempts to get another.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) conn: Option<u64>,
    /// The most recent connection.
    pub(crate) last_conn: Option<u64>,
    pub(crate) finder: Finder<Actor>,
    pub(super) embedded: Option<EmbeddedNode>,
    attempts: BTreeMap<u64, Attempt>,
    has_responded: bool,
    /// No attempt succeeds before this true time.
    pub(crate) offline_until: u64,
    /// Until this true time, the connection has no buffer space for subscriptions, which are the
    /// large frames.
    pub(crate) full_until: u64,
    /// Requests already sent, for the mutant that never retries.
    sent_requests: BTreeSet<RequestId>,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            conn: None,
            last_conn: None,
            finder: Finder::new(ClientKind::Client, Vec::new(), None, Duration::ZERO, 0),
            embedded: None,
            attempts: BTreeMap::new(),
            has_responded: false,
            offline_until: 0,
            full_until: 0,
            sent_requests: BTreeSet::new(),
        }
    }
}

impl World {
    /// Gives a starting process the addresses of all nodes and, unless it is a relay, of all
    /// relays.
    pub(crate) fn start_link(&mut self, index: usize) {
        let role = self.processes[index].role;
        let relays = self.relays().filter(|_| role != Role::Relay).map(Actor::Process);
        let seeds = (0..self.nodes.len()).map(Actor::Node).chain(relays).collect();
        let kind = if role == Role::Relay { ClientKind::Relay } else { ClientKind::Client };
        let timeout = Duration::from_nanos(self.setup.idle_timeout_ns());
        let seed = self.rng.draw();
        let mut finder = Finder::new(kind, seeds, Some(seed), timeout, seed);
        finder.set_observing(role == Role::Observer);
        self.processes[index].link.finder = finder;
        self.learn_voters(index);
    }

    /// Stands in for the node's list of voters: added members have no real addresses here.
    pub(crate) fn learn_voters(&mut self, index: usize) {
        let voters = (0..self.nodes.len()).filter(|node| !self.nodes[*node].is_retired);
        let voters = voters.map(Actor::Node).collect();
        self.processes[index].link.finder.set_voters(voters);
    }

    /// Starts and cancels attempts as the finder decides.
    pub(crate) fn advance_finder(&mut self, index: usize) {
        let actor = Actor::Process(index);
        let now = self.moment(index);
        let link = &mut self.processes[index].link;
        let started = link.finder.advance(FinderContext::default(), now);
        let offline_delay = link.offline_until.saturating_sub(self.now);
        let next = link.finder.next_deadline();
        let mut cancelled = Vec::new();
        link.attempts.retain(|id, attempt| {
            let is_running = link.finder.is_running(*id);
            cancelled.extend(attempt.conn.filter(|_| !is_running));
            is_running
        });
        for conn in cancelled {
            self.close(actor, conn, net::CloseMode::Graceful);
        }
        if let Some(started) = started
            && let Some(target) = started.target
        {
            let delay =
                offline_delay + self.round_trip(self.host(actor), self.host(target.address));
            let attempt = Attempt { target, needs_quorum: started.needs_quorum, conn: None };
            self.processes[index].link.attempts.insert(started.id, attempt);
            self.schedule(
                delay,
                Event::deliver(actor, self.generation(actor), ActorInput::Connect(started.id)),
            );
        }
        if let Some(next) = next {
            self.set_timer(actor, self.process_true_time(index, next.max(now)));
        }
    }

    /// Handles connection-level inputs. Returns the input if it is for the application.
    pub(crate) fn handle_link_input(
        &mut self,
        index: usize,
        input: ActorInput,
    ) -> Option<ActorInput> {
        let link = &self.processes[index].link;
        let attempt_on = |conn: &u64| {
            link.attempts.iter().find(|(_, attempt)| attempt.conn == Some(*conn)).map(|(id, _)| *id)
        };
        match &input {
            ActorInput::Connect(id) => self.try_connect(index, *id),
            ActorInput::ConnectTimeout(id) => self.attempt_failed(index, *id),
            ActorInput::Disconnected { conn } if link.conn == Some(*conn) => {
                self.link_down(index, net::CloseMode::Graceful, 0);
            }
            ActorInput::Disconnected { conn } => match attempt_on(conn) {
                Some(id) => self.attempt_failed(index, id),
                None => return Some(input),
            },
            ActorInput::Received { conn, packet: Packet::ToClient(frame) } => {
                match (attempt_on(conn), &**frame) {
                    (Some(id), NodeFrame::Answer { reply: Reply::Confirmed, .. }) => {
                        self.link_up(index, id);
                    }
                    (Some(id), _) => self.attempt_failed(index, id),
                    (None, frame) if link.conn == Some(*conn) => {
                        return self.on_response(index, *conn, frame).then_some(input);
                    }
                    (None, _) => {}
                }
            }
            _ => return Some(input),
        }
        None
    }

    /// Returns whether the frame is for the application.
    fn on_response(&mut self, index: usize, conn: u64, frame: &NodeFrame) -> bool {
        self.processes[index].link.has_responded = true;
        self.pin_founding(index, conn);
        match frame {
            NodeFrame::Answer { number: PROBE_REQUEST_ID, reply } => {
                if let Reply::View(observation) = reply {
                    self.on_view(index, &observation.view);
                }
                return false;
            }
            NodeFrame::Push(push) => self.on_view(index, &push.observation.view),
            _ => {}
        }
        true
    }

    fn on_view(&mut self, index: usize, view: &View) {
        let now = self.moment(index);
        let is_mutant = self.has_mutant(Mutant::OutageTakenForOverload);
        let finder = &mut self.processes[index].link.finder;
        if !is_mutant {
            finder.set_has_quorum(*view != View::Unknown, now);
        } else if *view == View::Unknown {
            finder.on_response_overdue(now);
        }
    }

    fn founding_of(&self, server: Actor) -> Option<ClusterId> {
        match server {
            _ if self.has_mutant(Mutant::FoundingIgnored) => None,
            Actor::Node(index) => {
                Some(self.nodes[index].replica.as_ref()?.ledger().lineage()?.founding)
            }
            Actor::Process(index) => self.processes[index].link.finder.founding(),
        }
    }

    /// Pins the founding id, which identifies the cluster. A node sends it in its handshake, or as
    /// soon as it knows the id.
    fn pin_founding(&mut self, index: usize, conn: u64) {
        let server = self.net.remote_end(conn, Actor::Process(index));
        let server = server.filter(|end| self.generation(end.actor) == end.generation);
        if let Some(founding) = server.and_then(|end| self.founding_of(end.actor)) {
            self.processes[index].link.finder.set_founding(founding);
        }
    }

    /// Completes the handshake of a connection attempt, if the target is reachable.
    fn try_connect(&mut self, index: usize, id: u64) {
        let actor = Actor::Process(index);
        let Some(attempt) = self.processes[index].link.attempts.get(&id) else { return };
        let server_actor = attempt.target.address;
        let needs_quorum = attempt.needs_quorum;
        let [local_host, remote_host] = [actor, server_actor].map(|end| self.host(end));
        let is_unreachable = self.net.is_blocked(local_host, remote_host)
            || self.net.is_blocked(remote_host, local_host)
            || self.net.hosts[remote_host].is_down
            || self.is_paused(server_actor);
        let timeout = Event::deliver(actor, self.generation(actor), ActorInput::ConnectTimeout(id));
        if is_unreachable {
            self.trace
                .line(self.now, || format!("p{index} gets no response from {server_actor:?}"));
            return self.schedule(self.setup.idle_timeout_ns(), timeout);
        }
        if !self.is_up(server_actor)
            || !self.processes[index].link.finder.accepts(self.founding_of(server_actor))
        {
            self.trace.line(self.now, || format!("p{index} cannot use {server_actor:?}"));
            return self.attempt_failed(index, id);
        }
        let conn = self.connect(net::ConnKind::Client, actor, server_actor);
        // Connecting runs both ends, and the finder may have cancelled the attempt meanwhile.
        let Some(attempt) = self.processes[index].link.attempts.get_mut(&id) else {
            return self.close(actor, conn, net::CloseMode::Graceful);
        };
        attempt.conn = Some(conn);
        if needs_quorum {
            self.send_frame_on(
                index,
                conn,
                ClientFrame { number: PROBE_REQUEST_ID, request: ClientRequest::Confirm },
            );
            self.schedule(self.setup.idle_timeout_ns(), timeout);
        } else {
            self.link_up(index, id);
        }
    }

    fn attempt_failed(&mut self, index: usize, id: u64) {
        let finder = &mut self.processes[index].link.finder;
        if finder.finished(id) && !finder.is_connected() {
            finder.failed();
        }
    }

    /// An attempt has succeeded: its connection replaces the current one.
    fn link_up(&mut self, index: usize, id: u64) {
        let attempt = self.processes[index].link.attempts.remove(&id);
        let Some(Attempt { target, conn: Some(conn), .. }) = attempt else { return };
        self.trace.line(self.now, || format!("p{index} reaches {:?}", target.address));
        self.use_connection(index, conn, Some(target));
    }

    pub(super) fn connect_in_process(&mut self, index: usize, node: usize) {
        self.trace.line(self.now, || format!("p{index} uses its embedded node n{}", node + 1));
        let conn = self.connect(net::ConnKind::Client, Actor::Process(index), Actor::Node(node));
        self.use_connection(index, conn, None);
    }

    /// `target` is `None` for an embedded node.
    fn use_connection(&mut self, index: usize, conn: u64, target: Option<Target<Actor>>) {
        self.disconnect(index, net::CloseMode::Graceful);
        self.pin_founding(index, conn);
        self.learn_voters(index);
        let now = self.moment(index);
        let host = self.processes[index].host;
        let is_local = target.as_ref().is_none_or(|target| self.host(target.address) == host);
        let process = &mut self.processes[index];
        let link = &mut process.link;
        let distance = if is_local { Distance::Here } else { Distance::Elsewhere };
        link.finder.connected(target, distance, now);
        link.conn = Some(conn);
        link.last_conn = Some(conn);
        link.has_responded = false;
        if self.rng.permille(self.faults.full_link_rate) {
            self.fault_counts.add(Kind::FullLink);
            link.full_until = link.full_until.max(self.now + self.rng.below(1000 * MS));
        }
        match &mut process.relay {
            Some(relay) => relay.machine.connected(now),
            None => process.client.connected(now),
        }
    }

    fn disconnect(&mut self, index: usize, mode: net::CloseMode) {
        let process = &mut self.processes[index];
        let Some(conn) = process.link.conn.take() else { return };
        match &mut process.relay {
            Some(relay) => relay.machine.disconnected("the connection has ended"),
            None => process.client.disconnected(),
        }
        self.trace.line(self.now, || format!("p{index} loses its connection"));
        self.close(Actor::Process(index), conn, mode);
    }

    /// Closes the connection and delays the next one by at least `delay`.
    pub(crate) fn link_down(&mut self, index: usize, mode: net::CloseMode, delay: u64) {
        if self.processes[index].link.conn.is_some() {
            self.disconnect(index, mode);
            let link = &mut self.processes[index].link;
            link.offline_until = self.now + delay;
            link.finder.on_disconnected(link.has_responded);
            self.advance_finder(index);
        }
    }

    /// A response is overdue. As a fault, the connection sometimes breaks at this very moment.
    pub(crate) fn on_response_overdue(&mut self, index: usize) {
        let now = self.moment(index);
        self.processes[index].link.finder.on_response_overdue(now);
        let election = self.setup.elections[0].clone();
        self.send_frame(
            index,
            ClientFrame { number: PROBE_REQUEST_ID, request: ClientRequest::View { election } },
        );
        if self.processes[index].link.conn.is_some()
            && self.rng.permille(self.faults.late_disconnect_rate)
        {
            self.fault_counts.add(Kind::LeftSlowNode);
            self.link_down(index, net::CloseMode::Graceful, 0);
        }
    }

    /// Sends a frame to the connected node, if there is one.
    pub(crate) fn send_frame(&mut self, index: usize, frame: ClientFrame) {
        if let Some(conn) = self.processes[index].link.conn {
            self.send_frame_on(index, conn, frame);
        }
    }

    fn send_frame_on(&mut self, index: usize, conn: u64, frame: ClientFrame) {
        let never_retries = self.has_mutant(Mutant::NeverRetries);
        let link = &mut self.processes[index].link;
        let latest_revision = self.invariants.latest_revision();
        match &frame.request {
            ClientRequest::Confirm => {
                self.invariants.linearizable_reads.on_request(conn, frame.number, latest_revision);
            }
            ClientRequest::Renew { .. } | ClientRequest::KeepAlive { .. } => {
                self.invariants.confirmed_renewals.on_request(conn, frame.number, latest_revision);
            }
            ClientRequest::Write { request, .. }
                if never_retries && !link.sent_requests.insert(*request) =>
            {
                return;
            }
            _ => {}
        }
        self.transmit(Actor::Process(index), conn, Packet::FromClient(Box::new(frame)));
    }

    /// Sends the process's frames that are due.
    pub(crate) fn send_due(&mut self, index: usize) {
        let now = self.moment(index);
        let only_renewals = self.has_mutant(Mutant::OnlyRenewalsAreLate);
        let client = &mut self.processes[index].client;
        if client.is_late(now) && (client.awaits_renewal() || !only_renewals) {
            self.on_response_overdue(index);
        }
        let is_full = !self.faults_stopped && self.now < self.processes[index].link.full_until;
        let mut client: ClientConnection = std::mem::take(&mut self.processes[index].client);
        client.send(now, |frame| match frame.request {
            ClientRequest::Subscribe { .. } if is_full => Err(SendBufferFull),
            _ => {
                self.send_frame(index, frame);
                Ok(())
            }
        });
        self.processes[index].client = client;
    }

    /// Queues a write request, to be sent after `delay` or on the next connection, whichever comes
    /// first.
    pub(crate) fn submit_write(
        &mut self,
        index: usize,
        request: RequestId,
        write: WriteRequest,
        delay: Duration,
    ) {
        let send_at = self.moment(index) + delay;
        self.invariants.acknowledged.on_request(request);
        self.processes[index].client.submit(request, write, send_at);
    }

    /// Sends a request without retries.
    pub(crate) fn send_once(&mut self, index: usize, request: ClientRequest) {
        let number = self.processes[index].client.number();
        self.send_frame(index, ClientFrame { number, request });
    }
}

//! The event loop that drives a replica and its [`Voter`].
//!
//! Both are pure state machines: the replica runs Raft, and the voter serves clients. Each step feeds
//! them a batch of events, and then carries out their outputs on the disk and the sockets.

mod cluster_check;
mod health;
mod inbox;
mod log_events;
mod peers;
mod rollback_check;
#[cfg(test)]
mod tests;
mod waiting_founder;

use std::collections::BTreeSet;

use tenure_core::{
    Moment, NodeId, SessionId,
    ledger::{Event, Location},
};
use tenure_protocol::{
    rejoin::Decision,
    server::{ClientRegistry, Voter},
};
use tenure_replica::{Config, Input, Output, RaftRole, Replica, StopReason};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::{
    NodeError, Notice, Notifier,
    client_sockets::ClientSockets,
    connections::{Connections, NodeInfo},
    disk::{DiskEvent, DiskThreads},
    health_log::HealthLog,
    identity::{NodeContext, ReplicaState},
    survey::Survey,
    timer::Timer,
};
use crate::{
    clock,
    storage::{self, Identity, MetadataWriter},
    tls::Credentials,
    transport::{LocalNodeEnd, PeerLink, Transport, TransportEvent},
    wire::{ClientFrame, ClientRequest, ClusterView, LatencyHistogram, MemberView},
};
use cluster_check::{PeerReport, bootstrap_delay};
use inbox::Inbox;
use log_events::LogEvent;
use peers::PeerTable;
use waiting_founder::WaitingFounder;

/// Commands from the node's handle.
#[derive(Debug)]
pub(super) enum NodeCommand {
    /// Attach an in-process client.
    Attach(LocalNodeEnd),
    Stop,
}

/// An input of the event loop.
enum DriverEvent {
    Transport(TransportEvent),
    Disk(DiskEvent),
    NodeCommand(NodeCommand),
    PeerReport(PeerReport),
    Decision(Decision),
    Timer,
}

pub(super) struct Driver {
    identity: Identity,
    replica: Replica,
    voter: Voter<ClientSockets>,
    timer: Timer,
    disk: DiskThreads,
    metadata_writer: MetadataWriter,
    disk_events: UnboundedReceiver<DiskEvent>,
    transport: Transport,
    inbox: Inbox,
    peers: PeerTable,
    credentials: Option<Credentials>,
    /// Set while this founder waits for the others to bootstrap the cluster. It may really be a member
    /// that has lost its data, so it keeps asking its peers. While the cluster may already exist, it
    /// drops all peer frames (`is_bootstrap_suspended`), so that it cannot bootstrap a second cluster.
    waiting_founder: Option<WaitingFounder>,
    fsync_times: LatencyHistogram,
    /// The term in which this node was elected, until its first entry commits.
    elected_term: Option<u64>,
    /// The replica has requests that it has not processed yet.
    needs_tick: bool,
    /// The set of connected relays has changed since the replica was last updated.
    relays_changed: bool,
    log_events: Vec<LogEvent>,
    health_log: HealthLog,
    notifier: Notifier,
    address: String,
    /// A stop was requested, and the node is handing over quorum leadership.
    is_stopping: bool,
    /// Set once the loop must exit: `Some(None)` for a clean stop, `Some(Some(_))` for an error.
    stop_reason: Option<Option<StopReason>>,
}

impl Driver {
    pub(super) fn start(
        context: NodeContext,
        state: ReplicaState,
        connections: Connections,
        clients: ClientRegistry<ClientSockets>,
        notifier: Notifier,
    ) -> Result<Self, NodeError> {
        let addresses = context.addresses();
        let NodeContext { config, identity, address, credentials, .. } = context;
        let ReplicaState { storage, restored, initial_ledger, is_founder, known_peers } = state;
        let Connections { transport, events } = connections;
        let founders = storage::load_founders(&config.data_dir, &identity);
        // The founders are saved when the bootstrap completes, so without them it is still pending.
        let is_waiting = is_founder && initial_ledger.is_some() && founders.is_none();
        let survey = Survey::new(&config, credentials.as_ref()).filter(|_| is_waiting);
        let replica_config = Config {
            asks_founders: true,
            founders,
            alone_after: bootstrap_delay(&address),
            heartbeat: config.heartbeat,
            election_timeout: config.election_timeout,
            min_election_timeout: config.election_timeout_least,
            drift: config.drift,
            voters: config.voters,
            keepers: config.voters,
            witness: config.witness,
            replace_after: config.replace_after,
            location: Location { zone: config.zone.clone(), address: Some(address.clone()) },
            ..Config::new(identity.node, identity.directory)
        };
        let seed = getrandom::u64().unwrap_or(identity.directory);
        let mut replica =
            Replica::start(replica_config, restored, initial_ledger, seed, clock::now())
                .map_err(|source| NodeError::Log { directory: config.data_dir.clone(), source })?;
        let timer = Timer::new().map_err(|source| NodeError::Thread { source })?;
        let metadata_writer = storage.metadata_writer();
        let (disk_tx, disk_events) = unbounded_channel();
        let disk = DiskThreads::start(storage, &config.data_dir, disk_tx)
            .map_err(|source| NodeError::Thread { source })?;
        replica.restore_last_available(disk.last_available());
        let mut driver = Self {
            replica,
            voter: Voter::new(clients, config.election_timeout),
            timer,
            disk,
            metadata_writer,
            disk_events,
            transport,
            inbox: Inbox::new(events),
            peers: PeerTable::new(
                identity.node,
                config.dial.clone(),
                known_peers,
                storage::load_address_overrides(&config.data_dir),
            ),
            credentials: credentials.clone(),
            waiting_founder: survey.map(WaitingFounder::new),
            identity,
            fsync_times: LatencyHistogram::default(),
            elected_term: None,
            needs_tick: false,
            relays_changed: false,
            log_events: Vec::new(),
            health_log: HealthLog::default(),
            notifier,
            address,
            is_stopping: false,
            stop_reason: None,
        };
        driver.sync_members();
        driver.discover_peers(addresses, credentials, is_founder);
        driver.process_outputs();
        Ok(driver)
    }

    pub(super) fn info(&self) -> NodeInfo {
        NodeInfo {
            id: self.identity.node,
            cluster: self.identity.cluster,
            address: self.address.clone(),
            socket: self.transport.socket().map(str::to_owned),
            incarnation: self.transport.identity().incarnation,
        }
    }

    /// Resumes the requests that were pending while this node was a relay.
    pub(super) fn resume_requests(&mut self, pending: Vec<(u64, ClientFrame)>) {
        for (client, frame) in pending {
            self.on_request(client, frame);
        }
        self.process_outputs();
    }

    pub(super) async fn run(mut self, control: &mut UnboundedReceiver<NodeCommand>) {
        while self.stop_reason.is_none() {
            let deadline = self.next_deadline();
            if let Err(reason) = self.timer.set(deadline) {
                self.stop_reason = Some(Some(reason.into()));
                break;
            }
            let input = tokio::select! {
                biased;
                // Check commands first: the operator may be stopping the node because it is
                // overloaded.
                command = control.recv(), if !self.is_stopping => DriverEvent::NodeCommand(command.unwrap_or(NodeCommand::Stop)),
                Some(event) = self.disk_events.recv() => DriverEvent::Disk(event),
                Some(event) = self.inbox.next() => DriverEvent::Transport(event),
                // While entries wait to be applied, tick at once. Even an expired timer may take a
                // millisecond to fire, in which a thousand entries could be applied.
                () = tokio::task::yield_now(), if self.replica.has_unapplied_entries() => DriverEvent::Timer,
                () = self.timer.expired() => DriverEvent::Timer,
                Some(report) = self.peers.next_report() => DriverEvent::PeerReport(report),
                Some(decision) = WaitingFounder::next_decision(self.waiting_founder.as_mut()) => DriverEvent::Decision(decision),
            };
            self.step(input);
            if self.inbox.backlog() > 0 {
                // All sockets are read on this thread. Without yielding, a busy loop would leave
                // heartbeats unread and the peers would appear dead.
                tokio::task::yield_now().await;
            }
        }
        let reason = self.stop_reason.flatten();
        if let Some(reason) = &reason {
            tracing::error!(target: "tenure_quorum::stops", %reason, "the node is stopping");
        }
        self.notifier.notify_stopped(reason);
        // Freeing two gigabytes takes seconds, and clients fail over only after this returns.
        self.disk.drop_in_background((self.replica, self.voter));
    }

    /// Handles one event and a batch of queued ones, then processes the outputs.
    fn step(&mut self, input: DriverEvent) {
        self.handle_event(input);
        self.handle_batch();
        self.report_relays(clock::moment());
        self.process_outputs();
        self.redial_silent_peers();
        self.report_health();
    }

    /// The earliest deadline of the replica, its peers and its clients.
    fn next_deadline(&self) -> Moment {
        let now = clock::moment();
        let other_deadlines = [
            self.relay_update_deadline(),
            self.redial_deadline(now),
            self.voter.next_deadline(&self.replica, now),
        ];
        other_deadlines.into_iter().flatten().fold(self.replica.next_deadline(), Moment::min)
    }

    fn handle_event(&mut self, input: DriverEvent) {
        match input {
            DriverEvent::Timer => self.replica.handle(Input::Tick, clock::now()),
            DriverEvent::PeerReport(report) => self.on_peer_report(report),
            DriverEvent::Decision(decision) => self.on_decision(decision),
            DriverEvent::Disk(DiskEvent::Persisted(number, latency)) => {
                tracing::debug!(number, "durable");
                self.fsync_times.add(latency);
                self.replica.handle(Input::Persisted(number), clock::now());
            }
            DriverEvent::Disk(DiskEvent::Encoded(snapshot)) => {
                tracing::debug!(index = snapshot.index, bytes = snapshot.data.len(), "snapshot");
                self.replica.handle(Input::Encoded(snapshot), clock::now());
            }
            DriverEvent::Disk(DiskEvent::Decoded(decoded)) => {
                self.replica.handle(Input::Opened(decoded), clock::now());
            }
            DriverEvent::Disk(DiskEvent::Probing(is_probing)) => {
                self.replica.set_probing_disk(is_probing, clock::moment());
            }
            DriverEvent::Disk(DiskEvent::Failed(error)) => {
                // A log failure also fails any snapshot in progress. Keep the first error.
                self.stop_reason.get_or_insert_with(|| Some(error.to_string().into()));
            }
            DriverEvent::NodeCommand(NodeCommand::Attach(node_end)) => {
                self.transport.attach(node_end);
            }
            DriverEvent::NodeCommand(NodeCommand::Stop) => {
                self.is_stopping = true;
                self.replica.handle(Input::HandOver, clock::now());
            }
            DriverEvent::Transport(event) => self.on_transport(event),
        }
    }

    fn on_transport(&mut self, event: TransportEvent) {
        let now = clock::now();
        match event {
            TransportEvent::PeerUp { id, incarnation } => {
                self.peers.on_connected(id, incarnation);
                self.replica.handle(Input::PeerUp(id), now);
            }
            TransportEvent::PeerAt { id, address } => {
                if let Some(addresses) = self.peers.on_address(id, address) {
                    self.transport.set_peers(addresses);
                }
            }
            // Dropped, so that this node cannot bootstrap a second cluster: see `waiting_founder`.
            TransportEvent::PeerFrame { .. } if self.is_bootstrap_suspended() => {}
            TransportEvent::PeerFrame { link, frame, permit: _permit } => {
                self.replica.handle(Input::Peer { link, frame }, now);
            }
            TransportEvent::PeerDown { id, proven, .. } => {
                if let Some(addresses) = self.peers.on_disconnected(id) {
                    self.transport.set_peers(addresses);
                }
                self.replica.handle(Input::PeerLost { peer: id, proven }, now);
            }
            TransportEvent::Died { process, observed } => {
                self.voter.record_death(process, observed);
                let peer = self.peers.node_of(process);
                if let Some(peer) = peer {
                    self.log_events.push(LogEvent::PeerDied { peer, process });
                    self.peers.connected.remove(&peer);
                    self.replica.handle(Input::PeerLost { peer, proven: true }, now);
                }
                self.replica.handle(Input::Died { process, observed }, now);
            }
            TransportEvent::ClientUp { client, process, member, to } => {
                self.relays_changed |= member.is_some();
                self.voter.client_up(client, process, member.as_ref().map(|relay| relay.id));
                self.voter.sink().add(client, member, to);
            }
            TransportEvent::ClientFrame { client, frame, permit: _permit } => {
                self.on_request(client, frame);
            }
            TransportEvent::ClientDown { client } => {
                self.relays_changed |= self.voter.sink().remove(client);
                self.voter.client_down(client);
            }
            TransportEvent::Rejected { peer, why: reason } => self.on_rejected(peer, &reason),
            TransportEvent::Stranger { address } => self.on_foreign_node(address, false),
        }
    }

    fn on_request(&mut self, client: u64, frame: ClientFrame) {
        if frame.request == ClientRequest::Cluster {
            return self.voter.respond_cluster_view(client, frame.number, self.cluster_view());
        }
        self.needs_tick |= self.voter.on_request(&mut self.replica, client, frame, clock::now());
    }

    fn cluster_view(&self) -> ClusterView {
        let ledger = self.replica.ledger();
        ClusterView {
            cluster: self.identity.cluster,
            node: self.identity.name.clone(),
            pid: std::process::id(),
            software: crate::SOFTWARE.to_owned(),
            members: MemberView::all(ledger.members()),
            status: self.replica.status(clock::moment()),
            revision: ledger.revision(),
            sessions: ledger.sessions().count() as u64,
            elections: ledger.all_elections().len() as u64,
            at: clock::wall_time(),
            refused: self.transport.refusals().counts(),
            certificate: self.transport.certificate(),
            ending_clients: self.transport.expiring_clients(),
            flushes: self.fsync_times.clone(),
            renewals: self.voter.renewals().clone(),
            replaces: self.transport.identity().replaces.clone(),
            founding: self.transport.founding(),
        }
    }

    /// Processes the replica's outputs in order.
    fn process_outputs(&mut self) {
        if self.stop_reason.is_some() {
            // A write may have failed that all later outputs depend on.
            return self.flush_log_events();
        }
        // A steady stream of reads starves the timer and never ticks the replica, which would then
        // miss its heartbeats. So check its deadline here.
        let is_due = self.replica.next_deadline() <= clock::moment();
        if std::mem::take(&mut self.needs_tick) || is_due {
            self.replica.handle(Input::Tick, clock::now());
        }
        // Clients use the random founding id to tell apart clusters that have the same peers. Pass it
        // on once the ledger has it. While the ledger is empty, a client that asks for it must retry.
        if let Some(lineage) = self.replica.ledger().lineage()
            && self.transport.founding().is_none()
        {
            self.metadata_writer.save_founding_id(lineage.founding);
            self.transport.set_founding(lineage.founding);
        }
        self.transport.set_starting(self.replica.ledger().revision().get() == 0);
        self.transport.set_has_quorum(self.voter.is_fresh());
        let mut unflushed = BTreeSet::new();
        let mut flushed_early = false;
        while let Some(output) = self.replica.poll() {
            match output {
                Output::Persist(persist) => {
                    tracing::debug!(number = persist.number, "to disk");
                    self.disk.write(persist);
                }
                Output::Encode(pending_snapshot) => self.disk.encode(pending_snapshot),
                Output::Open(transfer) => self.disk.decode(*transfer),
                Output::Founded(founders) => {
                    self.waiting_founder = None;
                    // The founders are written once per cluster, and must be durable before any
                    // later output.
                    if let Err(error) = self.metadata_writer.write_founders(&founders) {
                        self.stop_reason = Some(Some(error.to_string().into()));
                        break;
                    }
                }
                Output::Send { .. } if self.is_bootstrap_suspended() => {}
                Output::Send { to, frame } => {
                    if let Some(link) = self.transport.link(to) {
                        link.push(&frame);
                        unflushed.insert(to);
                    }
                }
                Output::Reply { client, number, answer: response } => {
                    self.voter.on_replica_response(
                        &self.replica,
                        (client, number),
                        response,
                        clock::moment(),
                    );
                }
                Output::Publish(events) => {
                    // Notify the next leader's node before the local clients. Do so only once, so
                    // that the rest of a burst is still batched.
                    if !flushed_early && let Some(successor) = self.remote_successor(&events) {
                        flushed_early = true;
                        let successor_node = self.peers.node_of(successor.process);
                        let successor_node = successor_node.filter(|node| unflushed.remove(node));
                        self.flush_links(
                            successor_node.into_iter().chain(std::mem::take(&mut unflushed)),
                        );
                    }
                    self.publish(&events);
                }
                Output::Role { role, term, leader } => {
                    self.log_events.push(LogEvent::RoleChanged { role, term, leader });
                    let own_id = self.identity.node;
                    self.transport.set_leader(leader.filter(|leader| *leader != own_id));
                    if leader.is_some() {
                        self.voter.record_quorum_leader(clock::wall_time());
                    }
                    if role == RaftRole::PreCandidate {
                        self.schedule_rollback_check();
                    }
                    self.elected_term = (role == RaftRole::Leader).then_some(term);
                    self.notifier.notify(Notice::Role { role, term, leader });
                }
                Output::HandedOver => self.stop_reason = Some(None),
                Output::Stop { why: reason, outside: true } => self.on_excluded(reason),
                Output::Stop { why: reason, outside: false } => self.stop_with_error(reason, false),
            }
        }
        // Flush to nodes first: there are few, and each notifies its own clients.
        self.flush_links(unflushed);
        self.voter.flush(&self.replica, clock::moment());
        self.voter.sink().flush();
        self.voter.flushed(clock::moment());
        if let Some(term) = self.elected_term.take_if(|_| self.replica.leads_quorum()) {
            let _ = self.notifier.commits.send(term);
        }
        self.flush_log_events();
    }

    fn flush_links(&self, unflushed: impl IntoIterator<Item = NodeId>) {
        let links = unflushed.into_iter().filter_map(|id| self.transport.link(id));
        links.for_each(PeerLink::flush);
    }

    /// The session that these events elect, if it is connected to another node.
    fn remote_successor(&self, events: &[Event]) -> Option<SessionId> {
        let successor = events.iter().find_map(|event| event.kind.successor())?;
        (!self.voter.serves(successor)).then_some(successor)
    }

    fn publish(&mut self, events: &[Event]) {
        for event in events {
            tracing::debug!(revision = event.revision.get(), ?event.kind, "applied");
        }
        // Installing a snapshot publishes no events, but may have changed the members.
        if events.is_empty() || events.iter().any(|event| event.kind.is_about_members()) {
            self.sync_members();
        }
        self.voter.published(&self.replica, events, clock::now());
    }
}

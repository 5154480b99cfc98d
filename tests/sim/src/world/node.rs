//! A node with a log: a real replica and voter, run by a simulated driver that mirrors the real
//! one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenure_core::{
    ElectionName, Incarnation, Moment, NodeId, NodeName, Revision, WallTime,
    ledger::{Ledger, Members, Versions},
};
use tenure_protocol::server::{ClientRegistry, Voter};
use tenure_replica::{Config, Input, Now, PeerFrame, PendingSnapshot, Replica, SnapshotTransfer};

use super::{
    World,
    disk::Disk,
    net::{CloseMode, ConnKind},
    peers::Peer,
    serve::Outbox,
};
use crate::{
    event::{Actor, ActorInput, AppAction, Event, Packet},
    faults::Kind,
    mutant::{self, Mutant},
    world::MS,
};

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) name: NodeName,
    pub(crate) host: usize,
    pub(crate) directory_id: u64,
    pub(crate) founding_ledger: Option<Ledger>,
    /// The peers that a joining node was configured with.
    pub(crate) seed_peers: BTreeSet<NodeId>,
    /// The protocol versions that its binary supports.
    pub(crate) versions: Versions,
    /// The founders of the cluster, once it knows them.
    pub(crate) founders: Option<BTreeMap<NodeId, u64>>,
    /// For a mutant: the number of its first request to the quorum leader.
    pub(crate) first_request: Option<u64>,
    /// For the same mutant: the response to that request.
    pub(crate) first_response: Option<PeerFrame>,
    pub(crate) generation: u32,
    pub(crate) replica: Option<Replica>,
    pub(crate) incarnation: Incarnation,
    pub(crate) disk: Disk,
    pub(crate) paused_until: u64,
    pub(crate) inbox: VecDeque<ActorInput>,
    pub(crate) wakes_at: u64,
    pub(crate) peers: BTreeMap<NodeId, Peer>,
    pub(crate) members: Option<Members>,
    pub(crate) voter: Voter<Outbox>,
    /// The connections of its clients.
    pub(crate) clients: BTreeSet<u64>,
    /// For mutants: the revision up to which a client's notifications for an election are
    /// suppressed.
    pub(crate) muted_until: BTreeMap<(u64, ElectionName), Revision>,
    /// The node was removed or lost its disk, and never restarts.
    pub(crate) is_retired: bool,
    pub(crate) stop_reason: Option<String>,
    /// Consecutive immediate wakeups in which nothing was applied.
    pub(crate) idle_wakeups: u32,
    /// The applied index at the last check.
    pub(crate) applied: u64,
    pub(crate) is_leader: bool,
}

/// The longest time that encoding or decoding a snapshot takes.
pub(super) const MAX_SNAPSHOT_LATENCY: u64 = 1000 * MS;

impl World {
    pub(crate) fn node_moment(&self, index: usize) -> Moment {
        let clock = self.net.hosts[self.nodes[index].host].clock;
        let moment = clock.at(self.now);
        match self.mutant {
            Some(Mutant::FastExpiry) => Moment::from_nanos(moment.as_nanos() / 2 * 3),
            Some(Mutant::WallClockDeadlines) => {
                Moment::from_nanos(clock.wall(self.now).as_micros() * 1000)
            }
            _ => moment,
        }
    }

    fn node_true_time(&self, index: usize, moment: Moment) -> u64 {
        let clock = self.net.hosts[self.nodes[index].host].clock;
        match self.mutant {
            Some(Mutant::FastExpiry) => {
                clock.true_time_of(Moment::from_nanos(moment.as_nanos().div_ceil(3) * 2 + 2))
            }
            Some(Mutant::WallClockDeadlines) => {
                let wall = clock.wall(self.now).as_micros() * 1000;
                self.now + moment.as_nanos().saturating_sub(wall) + 1000
            }
            _ => clock.true_time_of(moment),
        }
    }

    pub(crate) fn node_wall_time(&self, index: usize) -> WallTime {
        self.net.hosts[self.nodes[index].host].clock.wall(self.now)
    }

    pub(crate) fn node_now(&self, index: usize) -> Now {
        Now { moment: self.node_moment(index), wall: self.node_wall_time(index) }
    }

    pub(crate) fn feed_replica(&mut self, index: usize, input: Input) {
        let now = self.node_now(index);
        if let Some(replica) = &mut self.nodes[index].replica {
            replica.handle(input, now);
        }
    }

    pub(crate) fn node_tick(&mut self, index: usize) {
        self.feed_replica(index, Input::Tick);
    }

    pub(crate) fn start_node(&mut self, index: usize) {
        if self.nodes[index].is_retired {
            return;
        }
        self.maybe_upgrade(index);
        let incarnation = self.new_incarnation();
        let mutant_drift = self.has_mutant(Mutant::NoDrift);
        let seed = self.rng.draw();
        let now = self.node_now(index);
        let setup = &self.setup;
        let node = &mut self.nodes[index];
        let drift =
            if mutant_drift { tenure_core::timing::Drift::from_ppm(0) } else { setup.drift() };
        let config = Config {
            heartbeat: setup.heartbeat,
            election_timeout: setup.election_timeout,
            // Some runs use an adaptive election timeout.
            min_election_timeout: (setup.snapshot_every == 100)
                .then_some(setup.election_timeout / 8),
            drift,
            request_timeout: setup.request_timeout,
            snapshot_every: setup.snapshot_every,
            log_tail: setup.log_tail,
            // Some runs apply every large change in chunks.
            changes_at_once: if setup.snapshot_every == 5 { 8 } else { 2048 },
            asks_founders: self.founder_check,
            founders: node.founders.clone(),
            versions: node.versions,
            // Some runs split a snapshot into many chunks.
            piece: if setup.log_tail == 0 { 500 } else { 64 << 10 },
            // Every simulated node keeps the log.
            keepers: usize::MAX,
            ..Config::new(node.id, node.directory_id)
        };
        node.generation += 1;
        node.incarnation = incarnation;
        let mut restored = node.disk.durable.clone();
        self.invariants.on_node_restored(node.id, &restored);
        let removals =
            self.fault_counts.get(Kind::MemberRemoved) + self.fault_counts.get(Kind::DiskLost);
        if self.mutant == Some(Mutant::TwoChangesAtOnce) && removals > 0 {
            mutant::remove_two_voters(node.id, &mut restored);
        }
        let start = match self.mutant {
            Some(Mutant::ForgetsLeaderContact) => now.moment - self.setup.ttl.get() * 2,
            _ => now.moment,
        };
        let start = Now { moment: start, ..now };
        match Replica::start(config, restored, node.founding_ledger.clone(), seed, start) {
            Ok(replica) => node.replica = Some(replica),
            Err(error) => {
                let message = format!("node {} cannot restart: {error}", node.id);
                self.invariants.machine_runs.record(self.now, message);
                return;
            }
        }
        node.wakes_at = u64::MAX;
        (node.is_leader, node.idle_wakeups, node.stop_reason) = (false, 0, None);
        node.voter = Voter::new(ClientRegistry::new(Outbox::default()), setup.election_timeout);
        node.first_request = None;
        node.members = None;
        node.inbox.clear();
        self.trace.line(self.now, || format!("n{} starts", index + 1));
        self.invariants.on_node_started(self.now, &self.nodes[index]);
        self.sync_peers(index);
        self.drive_node(index);
    }

    pub(crate) fn handle_node_input(&mut self, index: usize, input: ActorInput) {
        self.nodes[index].idle_wakeups = 0;
        match input {
            ActorInput::Connected { conn } => self.peer_or_client_up(index, conn),
            ActorInput::Disconnected { conn } => self.peer_or_client_down(index, conn),
            ActorInput::Received { conn, packet } => self.on_node_packet(index, conn, packet),
            ActorInput::Persisted(number) => {
                self.feed_replica(index, Input::Persisted(number));
            }
            ActorInput::Encoded(snapshot) => self.feed_replica(index, Input::Encoded(snapshot)),
            ActorInput::Decoded(opened) => self.feed_replica(index, Input::Opened(opened)),
            ActorInput::Died { process, node, actor } => self.on_death(index, process, node, actor),
            ActorInput::Dial(peer) => self.dial(index, peer),
            ActorInput::AppAction(AppAction::Close) => self.feed_replica(index, Input::HandOver),
            ActorInput::Connect(_) | ActorInput::ConnectTimeout(_) | ActorInput::AppAction(_) => {}
        }
    }

    fn on_node_packet(&mut self, index: usize, conn: u64, packet: Packet) {
        match packet {
            Packet::Peer(mut frame) => {
                let Some(peer) = self.peer_of(index, conn) else { return };
                if self.has_mutant(Mutant::AcceptsStaleResponse) {
                    mutant::renumber_incoming(&mut self.nodes[index], &mut frame);
                }
                self.trace.mix(&[1, self.now, index as u64, frame.from.get(), frame.to.get()]);
                self.feed_replica(index, Input::Peer { link: peer, frame: *frame });
            }
            Packet::FromClient(frame) => self.on_client_request(index, conn, *frame),
            Packet::ToClient(_) | Packet::Eof => {}
        }
    }

    fn on_death(
        &mut self,
        index: usize,
        mut process: Incarnation,
        node: Option<NodeId>,
        dead_actor: Actor,
    ) {
        if let Actor::Process(candidate) = dead_actor
            && self.has_mutant(Mutant::DeathNamesCandidate)
        {
            process = self.processes[candidate].incarnation;
        }
        self.trace.line(self.now, || format!("n{} holds proof that {process} is dead", index + 1));
        if let Some(peer) = node {
            self.feed_replica(index, Input::PeerLost { peer, proven: true });
        }
        let observed_at = self.node_wall_time(index);
        self.feed_replica(index, Input::Died { process, observed: observed_at });
    }

    /// Sets the node's timer to its next deadline.
    pub(crate) fn arm_node_timer(&mut self, index: usize) {
        let Some(replica) = &self.nodes[index].replica else { return };
        let next = replica.next_deadline();
        let applied = replica.position().applied;
        let now = self.node_moment(index);
        let next = self.nodes[index]
            .voter
            .next_deadline(replica, now)
            .map_or(next, |deadline| deadline.min(next));
        // Committed entries are applied in chunks, each of which requests an immediate wakeup.
        let made_progress = std::mem::replace(&mut self.nodes[index].applied, applied) != applied;
        if next <= now && !made_progress {
            self.nodes[index].idle_wakeups += 1;
            if self.nodes[index].idle_wakeups > 100 {
                let message =
                    format!("n{} is busy-looping: 100 immediate wakeups in a row", index + 1);
                self.invariants.machine_runs.record(self.now, message);
            }
        } else {
            self.nodes[index].idle_wakeups = 0;
        }
        let due = self.node_true_time(index, next);
        self.set_timer(Actor::Node(index), due);
    }

    // The disk

    pub(crate) fn persist(&mut self, index: usize, mut batch: tenure_replica::Persist) {
        self.invariants.on_append(self.now, &self.nodes[index], &batch);
        self.check_readable(index, &batch);
        if let Some(mutant) = self.mutant {
            mutant.alter_batch(&mut batch);
        }
        let number = batch.number;
        let node = &self.nodes[index];
        let generation = node.generation;
        let idle = node.disk.is_idle();
        let acks_early =
            self.mutant.is_some_and(|mutant| mutant.acks_write_early(node.id, &batch, idle));
        if self.nodes[index].disk.write(batch) {
            self.flush(index);
        }
        if acks_early {
            let input = ActorInput::Persisted(number);
            self.schedule(0, Event::deliver(Actor::Node(index), generation, input));
        }
    }

    fn flush(&mut self, index: usize) {
        let Some(needs_flush) = self.nodes[index].disk.begin_write() else { return };
        let mut latency = if needs_flush {
            self.faults.flush_us * 1000 / 2 + self.rng.below(self.faults.flush_us * 1000)
        } else {
            1000
        };
        if self.nodes[index].disk.is_slow {
            latency += self.rng.below(1000 * MS);
        }
        latency = latency.max(self.nodes[index].disk.min_latency);
        self.nodes[index].disk.busy_until = self.now + latency;
        let generation = self.nodes[index].generation;
        self.schedule(latency, Event::Flushed { node: index, generation });
    }

    pub(crate) fn on_flushed(&mut self, index: usize, generation: u32) {
        if self.nodes[index].generation != generation || self.nodes[index].replica.is_none() {
            return;
        }
        if self.nodes[index].disk.is_hung {
            return self.schedule(200 * MS, Event::Flushed { node: index, generation });
        }
        let Some(number) = self.nodes[index].disk.finish_write() else { return };
        self.flush(index);
        if !self.has_mutant(Mutant::PersistedEarly) {
            self.deliver(Actor::Node(index), generation, ActorInput::Persisted(number));
        }
    }

    /// Encodes in the background, so the node may have moved on considerably when it completes.
    pub(crate) fn encode_snapshot(&mut self, index: usize, pending_snapshot: PendingSnapshot) {
        let is_slow = self.rng.percent(20);
        let latency = self.rng.below(if is_slow { MAX_SNAPSHOT_LATENCY } else { MS });
        let input = ActorInput::Encoded(pending_snapshot.encode());
        self.schedule(
            latency,
            Event::deliver(Actor::Node(index), self.nodes[index].generation, input),
        );
    }

    pub(crate) fn decode_snapshot(&mut self, index: usize, transfer: SnapshotTransfer) {
        let is_slow = self.rng.percent(20);
        let latency = self.rng.below(if is_slow { MAX_SNAPSHOT_LATENCY } else { MS });
        let input = ActorInput::Decoded(Box::new(transfer.open()));
        self.schedule(
            latency,
            Event::deliver(Actor::Node(index), self.nodes[index].generation, input),
        );
    }

    // Crashes

    /// Ends the node's process. On power loss, peers are not notified.
    pub(crate) fn crash_node(&mut self, index: usize, power_loss: bool) {
        if self.nodes[index].replica.take().is_none() {
            return;
        }
        let write_survives = self.rng.percent(50);
        if self.nodes[index].disk.crash(write_survives) {
            // A partly written batch is truncated at the next start, so to the replica it looks the
            // same as one that was never written.
            let is_torn = !write_survives && self.rng.percent(50);
            let loss_kind = if is_torn { Kind::TornTail } else { Kind::WriteLost };
            self.fault_counts.add(if write_survives { Kind::WriteKept } else { loss_kind });
        }
        self.trace.line(self.now, || format!("n{} dies (power lost: {power_loss})", index + 1));
        let mode = match power_loss {
            true => CloseMode::Silent,
            false if self.rng.percent(50) => CloseMode::Graceful,
            false => CloseMode::Reset,
        };
        self.close_all_conns(Actor::Node(index), mode);
        self.invariants.on_node_stopped(&self.nodes[index]);
        let node = &mut self.nodes[index];
        let id = node.id;
        let process = node.incarnation;
        node.generation += 1;
        node.paused_until = 0;
        node.inbox.clear();
        node.peers.clear();
        node.clients.clear();
        node.muted_until.clear();
        if !power_loss {
            self.report_death(Actor::Node(index), process, Some(id));
        }
    }

    pub(crate) fn close_all_conns(&mut self, actor: Actor, mode: CloseMode) {
        let is_open_end =
            |conn: &super::net::Conn| conn.ends.iter().any(|end| end.actor == actor && end.is_open);
        let conns: Vec<u64> = self
            .net
            .conns
            .iter()
            .filter(|(_, conn)| is_open_end(conn))
            .map(|(id, _)| *id)
            .collect();
        for conn in conns {
            self.close(actor, conn, mode);
        }
    }

    /// Reports a death to the nodes and relays on the same host, which were connected to the
    /// process and so hold its pidfd.
    pub(crate) fn report_death(
        &mut self,
        actor: Actor,
        process: Incarnation,
        node: Option<NodeId>,
    ) {
        let host = self.host(actor);
        let all = (0..self.nodes.len()).map(Actor::Node).chain(self.relays().map(Actor::Process));
        let observers =
            all.filter(|other| *other != actor && self.host(*other) == host && self.is_up(*other));
        let observers: Vec<Actor> = observers.collect();
        if observers.len() > 1 {
            self.fault_counts.add(Kind::DeathWitnessed);
        }
        for observer in observers {
            let mut delay = 20_000 + self.rng.below(MS);
            if self.rng.permille(self.faults.late_death_rate) {
                self.fault_counts.add(Kind::DeathLate);
                delay += self.rng.below(3000 * MS);
            }
            let generation = self.generation(observer);
            let input = || ActorInput::Died { process, node, actor };
            let event = || Event::deliver(observer, generation, input());
            self.schedule(delay, event());
            if self.rng.permille(self.faults.duplicate_death_rate) {
                self.fault_counts.add(Kind::DeathDuplicated);
                let repeat_delay = delay + self.rng.below(2000 * MS);
                self.schedule(repeat_delay, event());
            }
        }
    }

    pub(crate) fn stop_if_requested(&mut self, index: usize) {
        let Some(message) = self.nodes[index].stop_reason.take() else { return };
        let id = self.nodes[index].id;
        self.trace.line(self.now, || format!("n{} stops: {message}", index + 1));
        let removed = self.invariants.was_removed(id);
        if !removed && !self.invariants.expects_fork() {
            self.invariants.machine_runs.record(self.now, format!("node {id} stopped: {message}"));
        }
        self.nodes[index].is_retired = true;
        self.crash_node(index, false);
    }

    pub(crate) fn is_peer_conn(&self, conn: u64) -> bool {
        self.net.conns.get(&conn).is_some_and(|conn| conn.kind == ConnKind::Peers)
    }
}

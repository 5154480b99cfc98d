//! Hosts and the connections between them.
//!
//! A connection is two ordered streams. Like TCP, it never loses, duplicates or reorders data while
//! it is open: a lost packet arrives late, and a cut only stalls. Data is lost only with the
//! connection, and reordered only between an old connection and its successor.

use std::collections::{BTreeMap, VecDeque};

use tenure_world::Clock;

use super::World;
use crate::{
    event::{Actor, ActorInput, Event, Packet},
    faults::Kind,
    world::MS,
};

pub(crate) struct Host {
    pub(crate) clock: Clock,
    /// Powered off: its connection ends vanish without notifying the peers.
    pub(crate) is_down: bool,
    pub(crate) suspended_until: u64,
    /// Total time suspended, which a clock that stops during suspend would miss.
    pub(crate) total_suspended: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnKind {
    Peers,
    Client,
}

#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) actor: Actor,
    pub(crate) generation: u32,
    pub(crate) host: usize,
    pub(crate) is_open: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Direction {
    queue: VecDeque<(u64, u64, Packet)>,
    last_due_at: u64,
    is_arrival_scheduled: bool,
    last_received_at: u64,
}

/// A connection. The first endpoint is the side that dialled.
#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) kind: ConnKind,
    pub(crate) ends: [Endpoint; 2],
    directions: [Direction; 2],
    /// The last packets from a closed endpoint are held in a buffer and delivered later.
    is_delayed: bool,
}

/// How an end is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseMode {
    /// Data already sent is delivered, followed by EOF.
    Graceful,
    /// Data in flight is lost; the peer gets EOF.
    Reset,
    /// The peer is not notified.
    Silent,
}

/// All hosts, cuts and connections.
#[derive(Default)]
pub(crate) struct Net {
    pub(crate) hosts: Vec<Host>,
    pub(crate) conns: BTreeMap<u64, Conn>,
    last_conn_id: u64,
    /// A host in another region, and its extra one-way latency.
    pub(crate) far_host: Option<(usize, u64)>,
    /// Active cuts (network partitions) by id. Each is a list of (from, to) host pairs that are
    /// blocked.
    pub(crate) cuts: BTreeMap<u64, Vec<(usize, usize)>>,
    /// Number of cuts that block each direction.
    blocked: BTreeMap<(usize, usize), u32>,
}

impl Net {
    pub(crate) fn is_blocked(&self, from: usize, to: usize) -> bool {
        from != to && !self.blocked.is_empty() && self.blocked.contains_key(&(from, to))
    }

    pub(crate) fn add_cut(&mut self, number: u64, pairs: Vec<(usize, usize)>) {
        for pair in &pairs {
            *self.blocked.entry(*pair).or_insert(0) += 1;
        }
        self.cuts.insert(number, pairs);
    }

    pub(crate) fn remove_cut(&mut self, number: u64) {
        for pair in self.cuts.remove(&number).unwrap_or_default() {
            if let Some(count) = self.blocked.get_mut(&pair) {
                *count -= 1;
                if *count == 0 {
                    self.blocked.remove(&pair);
                }
            }
        }
    }

    pub(crate) fn remote_end(&self, conn: u64, actor: Actor) -> Option<&Endpoint> {
        let conn = self.conns.get(&conn)?;
        conn.ends.iter().find(|end| end.actor != actor)
    }

    pub(crate) fn side(&self, conn: u64, actor: Actor) -> Option<usize> {
        self.conns.get(&conn)?.ends.iter().position(|end| end.actor == actor)
    }
}

impl World {
    fn latency(&mut self, from: usize, to: usize) -> u64 {
        if from == to {
            return 20_000 + self.rng.below(40_000);
        }
        let base = self.faults.latency_us;
        let jitter = self.faults.jitter_us;
        let mut latency = base * 1000 + self.rng.below(jitter * 1000);
        if let Some((_, distance)) = self.net.far_host.filter(|(host, _)| [from, to].contains(host))
        {
            latency += distance + self.rng.below(distance / 8);
        }
        if self.rng.permille(self.faults.loss_rate) {
            self.fault_counts.add(Kind::Loss);
            latency += 200 * MS;
        }
        if self.rng.permille(self.faults.spike_rate) {
            self.fault_counts.add(Kind::Jitter);
            latency += self.rng.below(1500 * MS);
        }
        latency
    }

    /// A random round-trip time between two hosts.
    pub(crate) fn round_trip(&mut self, from: usize, to: usize) -> u64 {
        self.latency(from, to) + self.latency(to, from)
    }

    pub(crate) fn connect(&mut self, kind: ConnKind, dialer: Actor, listener: Actor) -> u64 {
        self.net.last_conn_id += 1;
        let id = self.net.last_conn_id;
        let end = |actor: Actor| Endpoint {
            actor,
            generation: self.generation(actor),
            host: self.host(actor),
            is_open: true,
        };
        let ends = [end(dialer), end(listener)];
        let direction = || Direction { last_received_at: self.now, ..Direction::default() };
        let conn = Conn { kind, ends, directions: [direction(), direction()], is_delayed: false };
        self.net.conns.insert(id, conn);
        for actor in [listener, dialer] {
            self.deliver(actor, self.generation(actor), ActorInput::Connected { conn: id });
        }
        id
    }

    pub(crate) fn transmit(&mut self, from: Actor, conn: u64, packet: Packet) {
        let Some(side) = self.net.side(conn, from) else { return };
        let Some(state) = self.net.conns.get(&conn) else { return };
        if !state.ends[side].is_open {
            return;
        }
        let from_host = state.ends[side].host;
        let to_host = state.ends[1 - side].host;
        let due_at = self.now + self.latency(from_host, to_host);
        self.enqueue(conn, side, due_at, packet);
    }

    fn enqueue(&mut self, conn: u64, side: usize, due_at: u64, packet: Packet) {
        let now = self.now;
        let Some(state) = self.net.conns.get_mut(&conn) else { return };
        let direction = &mut state.directions[side];
        // Deliver strictly after the previous packet, to keep the order.
        let due_at = due_at.max(direction.last_due_at + 1);
        direction.last_due_at = due_at;
        direction.queue.push_back((now, due_at, packet));
        if !direction.is_arrival_scheduled {
            direction.is_arrival_scheduled = true;
            self.queue.plan(due_at, Event::Arrive { conn, side });
        }
    }

    pub(crate) fn on_arrival(&mut self, conn: u64, side: usize) {
        let now = self.now;
        let Some(state) = self.net.conns.get_mut(&conn) else { return };
        state.directions[side].is_arrival_scheduled = false;
        let Some((_, due_at, _)) = state.directions[side].queue.front() else { return };
        if state.is_delayed {
            return;
        }
        if *due_at > now {
            state.directions[side].is_arrival_scheduled = true;
            self.queue.plan(*due_at, Event::Arrive { conn, side });
            return;
        }
        let from = state.ends[side].host;
        let to = state.ends[1 - side].host;
        if self.net.is_blocked(from, to) || self.net.hosts[to].is_down {
            return;
        }
        let Some(state) = self.net.conns.get_mut(&conn) else { return };
        if !state.ends[1 - side].is_open {
            // The remote end is closed, so its kernel resets the connection.
            state.directions[side].queue.clear();
            if state.ends[side].is_open {
                self.send_eof(conn, 1 - side);
            } else {
                self.net.conns.remove(&conn);
            }
            return;
        }
        let Some((_, _, packet)) = state.directions[side].queue.pop_front() else { return };
        state.directions[side].last_received_at = now;
        let actor = state.ends[1 - side].actor;
        let generation = state.ends[1 - side].generation;
        let input = match packet {
            Packet::Eof => {
                state.ends[1 - side].is_open = false;
                state.directions[1 - side].queue.clear();
                if !state.ends[side].is_open {
                    self.net.conns.remove(&conn);
                }
                ActorInput::Disconnected { conn }
            }
            packet => ActorInput::Received { conn, packet },
        };
        self.schedule_next_arrival(conn, side);
        self.deliver(actor, generation, input);
    }

    fn schedule_next_arrival(&mut self, conn: u64, side: usize) {
        let now = self.now;
        let Some(state) = self.net.conns.get_mut(&conn) else { return };
        let direction = &mut state.directions[side];
        if let Some((_, due_at, _)) = direction.queue.front()
            && !direction.is_arrival_scheduled
        {
            direction.is_arrival_scheduled = true;
            self.queue.plan((*due_at).max(now), Event::Arrive { conn, side });
        }
    }

    fn send_eof(&mut self, conn: u64, side: usize) {
        let Some(state) = self.net.conns.get(&conn) else { return };
        let is_eof = |(_, _, packet): &(u64, u64, Packet)| matches!(packet, Packet::Eof);
        if state.directions[side].queue.back().is_some_and(is_eof) {
            return;
        }
        let from_host = state.ends[side].host;
        let to_host = state.ends[1 - side].host;
        let due_at = self.now + self.latency(from_host, to_host);
        self.enqueue(conn, side, due_at, Packet::Eof);
    }

    /// Closes one endpoint. The closing actor gets no notification.
    pub(crate) fn close(&mut self, actor: Actor, conn: u64, mode: CloseMode) {
        let Some(side) = self.net.side(conn, actor) else { return };
        let Some(state) = self.net.conns.get_mut(&conn) else { return };
        if !state.ends[side].is_open {
            return;
        }
        state.ends[side].is_open = false;
        state.directions[1 - side].queue.clear();
        if !state.ends[1 - side].is_open {
            self.net.conns.remove(&conn);
            return;
        }
        let queued_count = state.directions[side].queue.len();
        if mode != CloseMode::Graceful {
            state.directions[side].queue.clear();
        }
        if mode == CloseMode::Silent {
            return;
        }
        self.send_eof(conn, side);
        if mode == CloseMode::Graceful
            && queued_count > 0
            && !self.faults_stopped
            && self.rng.percent(30)
        {
            self.fault_counts.add(Kind::OldConnectionReadLate);
            if let Some(state) = self.net.conns.get_mut(&conn) {
                state.is_delayed = true;
            }
            let release_at = self.now + self.rng.below(1000 * MS);
            self.queue.plan(release_at, Event::ReleaseDelayedPackets(conn));
        }
    }

    pub(crate) fn release_delayed_packets(&mut self, conn: u64) {
        if let Some(state) = self.net.conns.get_mut(&conn) {
            state.is_delayed = false;
        }
        self.schedule_next_arrival(conn, 0);
        self.schedule_next_arrival(conn, 1);
    }

    /// Resumes delivery on all stalled connections.
    pub(crate) fn resume_delivery(&mut self) {
        let conns: Vec<u64> = self.net.conns.keys().copied().collect();
        for conn in conns {
            for side in [0, 1] {
                self.schedule_next_arrival(conn, side);
            }
        }
    }

    /// Closes connections whose peer has been idle for too long.
    pub(crate) fn check_timeouts(&mut self) {
        let timeout = 2 * self.setup.idle_timeout_ns();
        let mut timed_out = Vec::new();
        let conns: Vec<u64> = self.net.conns.keys().copied().collect();
        for id in conns {
            let Some(state) = self.net.conns.get(&id) else { continue };
            let dialer = &state.ends[0];
            let listener = &state.ends[1];
            let reachable = !self.net.is_blocked(dialer.host, listener.host)
                && !self.net.is_blocked(listener.host, dialer.host);
            let is_active = |end: &Endpoint| end.is_open && !self.is_paused(end.actor);
            let is_healthy =
                reachable && !state.is_delayed && is_active(dialer) && is_active(listener);
            if is_healthy && let Some(state) = self.net.conns.get_mut(&id) {
                // Models keepalive pings in both directions.
                (state.directions[0].last_received_at, state.directions[1].last_received_at) =
                    (self.now, self.now);
            }
            let Some(state) = self.net.conns.get(&id) else { continue };
            for side in [0, 1] {
                let end = &state.ends[side];
                if !end.is_open || self.is_paused(end.actor) {
                    continue;
                }
                let expects_traffic = (state.kind == ConnKind::Peers) == (side == 1);
                let is_silent = expects_traffic
                    && state.directions[1 - side].last_received_at + timeout < self.now;
                let is_stuck = state.directions[side]
                    .queue
                    .front()
                    .is_some_and(|(sent_at, ..)| sent_at + timeout < self.now);
                if is_silent || is_stuck {
                    timed_out.push((id, end.actor, end.generation));
                }
            }
        }
        for (conn, actor, generation) in timed_out {
            self.close(actor, conn, CloseMode::Reset);
            self.deliver(actor, generation, ActorInput::Disconnected { conn });
        }
        self.queue.plan(self.now + self.setup.idle_timeout_ns() / 2, Event::CheckTimeouts);
    }
}

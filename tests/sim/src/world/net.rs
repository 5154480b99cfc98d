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
    pub(crate) down: bool,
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
    pub(crate) open: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Direction {
    queue: VecDeque<(u64, u64, Packet)>,
    last_due: u64,
    armed: bool,
    last_received: u64,
}

/// A connection. The first endpoint is the one that dialled.
#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) kind: ConnKind,
    pub(crate) ends: [Endpoint; 2],
    directions: [Direction; 2],
    /// The last packets from a closed endpoint are held in a buffer and delivered later.
    held: bool,
}

/// How an end is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CloseMode {
    /// Data already sent is delivered, followed by EOF.
    Finish,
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
    next: u64,
    /// Active cuts by id. Each is a list of (from, to) host pairs that are blocked.
    pub(crate) cuts: BTreeMap<u64, Vec<(usize, usize)>>,
    /// Number of cuts that block each direction.
    blocked: BTreeMap<(usize, usize), u32>,
}

impl Net {
    pub(crate) fn blocked(&self, from: usize, to: usize) -> bool {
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
        if self.rng.permille(self.faults.loss) {
            self.counts.add(Kind::Loss);
            latency += 200 * MS;
        }
        if self.rng.permille(self.faults.spikes) {
            self.counts.add(Kind::Jitter);
            latency += self.rng.below(1500 * MS);
        }
        latency
    }

    /// A random round-trip time between two hosts.
    pub(crate) fn round_trip(&mut self, from: usize, to: usize) -> u64 {
        self.latency(from, to) + self.latency(to, from)
    }

    pub(crate) fn connect(&mut self, kind: ConnKind, dialer: Actor, listener: Actor) -> u64 {
        self.net.next += 1;
        let id = self.net.next;
        let end = |actor: Actor| Endpoint {
            actor,
            generation: self.generation(actor),
            host: self.host(actor),
            open: true,
        };
        let ends = [end(dialer), end(listener)];
        let direction = || Direction { last_received: self.now, ..Direction::default() };
        let conn = Conn { kind, ends, directions: [direction(), direction()], held: false };
        self.net.conns.insert(id, conn);
        for actor in [listener, dialer] {
            self.deliver(actor, self.generation(actor), ActorInput::Up { conn: id });
        }
        id
    }

    pub(crate) fn transmit(&mut self, from: Actor, conn: u64, packet: Packet) {
        let Some(side) = self.net.side(conn, from) else { return };
        let Some(state) = self.net.conns.get(&conn) else { return };
        if !state.ends[side].open {
            return;
        }
        let a = state.ends[side].host;
        let b = state.ends[1 - side].host;
        let due = self.now + self.latency(a, b);
        self.enqueue(conn, side, due, packet);
    }

    fn enqueue(&mut self, conn: u64, side: usize, due: u64, packet: Packet) {
        let now = self.now;
        let Some(state) = self.net.conns.get_mut(&conn) else { return };
        let direction = &mut state.directions[side];
        // Deliver strictly after the previous packet, to keep the order.
        let due = due.max(direction.last_due + 1);
        direction.last_due = due;
        direction.queue.push_back((now, due, packet));
        if !direction.armed {
            direction.armed = true;
            self.queue.plan(due, Event::Arrive { conn, side });
        }
    }

    pub(crate) fn arrive(&mut self, conn: u64, side: usize) {
        let now = self.now;
        let Some(state) = self.net.conns.get_mut(&conn) else { return };
        state.directions[side].armed = false;
        let Some((_, due, _)) = state.directions[side].queue.front() else { return };
        if state.held {
            return;
        }
        if *due > now {
            state.directions[side].armed = true;
            self.queue.plan(*due, Event::Arrive { conn, side });
            return;
        }
        let from = state.ends[side].host;
        let to = state.ends[1 - side].host;
        if self.net.blocked(from, to) || self.net.hosts[to].down {
            return;
        }
        let Some(state) = self.net.conns.get_mut(&conn) else { return };
        if !state.ends[1 - side].open {
            // The remote end is closed, so its kernel resets the connection.
            state.directions[side].queue.clear();
            if state.ends[side].open {
                self.send_eof(conn, 1 - side);
            } else {
                self.net.conns.remove(&conn);
            }
            return;
        }
        let Some((_, _, packet)) = state.directions[side].queue.pop_front() else { return };
        state.directions[side].last_received = now;
        let actor = state.ends[1 - side].actor;
        let generation = state.ends[1 - side].generation;
        let input = match packet {
            Packet::End => {
                state.ends[1 - side].open = false;
                state.directions[1 - side].queue.clear();
                if !state.ends[side].open {
                    self.net.conns.remove(&conn);
                }
                ActorInput::Down { conn }
            }
            packet => ActorInput::Received { conn, packet },
        };
        self.rearm(conn, side);
        self.deliver(actor, generation, input);
    }

    fn rearm(&mut self, conn: u64, side: usize) {
        let now = self.now;
        let Some(state) = self.net.conns.get_mut(&conn) else { return };
        let direction = &mut state.directions[side];
        if let Some((_, due, _)) = direction.queue.front()
            && !direction.armed
        {
            direction.armed = true;
            self.queue.plan((*due).max(now), Event::Arrive { conn, side });
        }
    }

    fn send_eof(&mut self, conn: u64, side: usize) {
        let Some(state) = self.net.conns.get(&conn) else { return };
        let ended = |(_, _, packet): &(u64, u64, Packet)| matches!(packet, Packet::End);
        if state.directions[side].queue.back().is_some_and(ended) {
            return;
        }
        let a = state.ends[side].host;
        let b = state.ends[1 - side].host;
        let due = self.now + self.latency(a, b);
        self.enqueue(conn, side, due, Packet::End);
    }

    /// Closes one endpoint. The closing actor gets no notification.
    pub(crate) fn close(&mut self, actor: Actor, conn: u64, mode: CloseMode) {
        let Some(side) = self.net.side(conn, actor) else { return };
        let Some(state) = self.net.conns.get_mut(&conn) else { return };
        if !state.ends[side].open {
            return;
        }
        state.ends[side].open = false;
        state.directions[1 - side].queue.clear();
        if !state.ends[1 - side].open {
            self.net.conns.remove(&conn);
            return;
        }
        let waiting = state.directions[side].queue.len();
        if mode != CloseMode::Finish {
            state.directions[side].queue.clear();
        }
        if mode == CloseMode::Silent {
            return;
        }
        self.send_eof(conn, side);
        if mode == CloseMode::Finish && waiting > 0 && !self.faults_stopped && self.rng.percent(30)
        {
            self.counts.add(Kind::Overtaken);
            if let Some(state) = self.net.conns.get_mut(&conn) {
                state.held = true;
            }
            let later = self.now + self.rng.below(1000 * MS);
            self.queue.plan(later, Event::Release(conn));
        }
    }

    pub(crate) fn release(&mut self, conn: u64) {
        if let Some(state) = self.net.conns.get_mut(&conn) {
            state.held = false;
        }
        self.rearm(conn, 0);
        self.rearm(conn, 1);
    }

    /// Resumes delivery on all stalled connections.
    pub(crate) fn unstall(&mut self) {
        let conns: Vec<u64> = self.net.conns.keys().copied().collect();
        for conn in conns {
            for side in [0, 1] {
                self.rearm(conn, side);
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
            let a = &state.ends[0];
            let b = &state.ends[1];
            let reachable = !self.net.blocked(a.host, b.host) && !self.net.blocked(b.host, a.host);
            let is_active = |end: &Endpoint| end.open && !self.is_paused(end.actor);
            let is_healthy = reachable && !state.held && is_active(a) && is_active(b);
            if is_healthy && let Some(state) = self.net.conns.get_mut(&id) {
                // Models keepalive pings in both directions.
                (state.directions[0].last_received, state.directions[1].last_received) =
                    (self.now, self.now);
            }
            let Some(state) = self.net.conns.get(&id) else { continue };
            for side in [0, 1] {
                let end = &state.ends[side];
                if !end.open || self.is_paused(end.actor) {
                    continue;
                }
                let listens = (state.kind == ConnKind::Peers) == (side == 1);
                let silent =
                    listens && state.directions[1 - side].last_received + timeout < self.now;
                let stuck = state.directions[side]
                    .queue
                    .front()
                    .is_some_and(|(sent, ..)| sent + timeout < self.now);
                if silent || stuck {
                    timed_out.push((id, end.actor, end.generation));
                }
            }
        }
        for (conn, actor, generation) in timed_out {
            self.close(actor, conn, CloseMode::Reset);
            self.deliver(actor, generation, ActorInput::Down { conn });
        }
        self.queue.plan(self.now + self.setup.idle_timeout_ns() / 2, Event::CheckTimeouts);
    }
}

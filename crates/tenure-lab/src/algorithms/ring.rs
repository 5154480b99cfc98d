//! The Chang-Roberts ring algorithm: ids travel around a ring, and only the highest returns to its
//! owner.
//!
//! Source: E. Chang, R. Roberts, "An Improved Algorithm for Decentralized Extrema-Finding in
//! Circular Configurations of Processes", Communications of the ACM 22(5), 1979. Each node sends
//! its id to its neighbour, forwards higher ids and drops lower ones. The node that receives its
//! own id leads, and announces that around the ring.
//!
//! The paper assumes no failures, so the usual extensions are added. Each message is acknowledged,
//! and an unresponsive neighbour is skipped. Elections have round numbers, so that the id of a dead
//! node cannot block the next one. Each node pings its neighbour, and probes the nodes that it
//! skips.

use core::time::Duration;
use std::{collections::VecDeque, sync::Arc};
use tenure_core::Moment;

use crate::port::{Context, Machine, NodeView};

/// An unresponsive neighbour is retried after this long, and then skipped.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_ATTEMPTS: u32 = 2;
/// How often a node pings its neighbour.
const PING_INTERVAL: Duration = Duration::from_millis(250);
/// How often skipped nodes are probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// An election is restarted after this long, plus two `HOP_TIMEOUT` for each node, because its
/// messages must have been lost.
const BASE_ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
const HOP_TIMEOUT: Duration = Duration::from_millis(15);

/// A value that travels around the ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Payload {
    /// The id of a candidate.
    Candidate(usize),
    /// The id of the leader.
    Leader(usize),
}

impl Payload {
    const fn owner(self) -> usize {
        match self {
            Self::Candidate(owner) | Self::Leader(owner) => owner,
        }
    }
}

/// Messages between neighbours.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Message {
    /// A forwarded payload, with its round and the sender's sequence number.
    Forward(u32, Payload, u64),
    /// Acknowledges the `Forward` with this sequence number, and reports the receiver's round.
    Ack(u64, u32),
    /// A liveness probe.
    Ping,
    /// The response to a probe.
    Pong,
}

/// One node.
#[derive(Debug)]
pub(crate) struct Ring {
    me: usize,
    /// The nodes in ring order, and each node's position in the ring.
    order: Arc<(Vec<usize>, Vec<usize>)>,
    /// The distance to the current neighbour. More than one if nodes are being skipped, and the size of the
    /// ring if all are: this node is then its own neighbour.
    distance: usize,
    round: u32,
    /// The highest id that this node sent in this round.
    highest_sent: Option<usize>,
    leader: Option<usize>,
    /// The round in which this node last forwarded the leader announcement.
    announced_round: u32,
    /// Unacknowledged messages, oldest first: sequence number, round and payload.
    unacked: VecDeque<(u64, u32, Payload)>,
    last_seq: u64,
    /// Consecutive timeouts of the current neighbour.
    attempts: u32,
    /// The deadline for the neighbour's response.
    response_deadline: Option<Moment>,
    next_ping: Moment,
    next_probe: Moment,
    election_deadline: Moment,
}

impl Ring {
    /// Creates node `me` of a ring with the given order.
    #[must_use]
    pub(crate) fn new(me: usize, order: Arc<(Vec<usize>, Vec<usize>)>) -> Self {
        Self {
            me,
            order,
            distance: 1,
            round: 0,
            highest_sent: None,
            leader: None,
            announced_round: 0,
            unacked: VecDeque::new(),
            last_seq: 0,
            attempts: 0,
            response_deadline: None,
            next_ping: Moment::default(),
            next_probe: Moment::default(),
            election_deadline: Moment::default(),
        }
    }

    fn node_count(&self) -> usize {
        self.order.0.len()
    }

    fn node_at(&self, distance: usize) -> usize {
        self.order.0[(self.order.1[self.me] + distance) % self.node_count()]
    }

    fn neighbour(&self) -> usize {
        self.node_at(self.distance)
    }

    /// The distance to another node along the ring.
    fn distance_to(&self, other: usize) -> usize {
        (self.order.1[other] + self.node_count() - self.order.1[self.me]) % self.node_count()
    }

    fn election_timeout(&self) -> Duration {
        let nodes = u32::try_from(self.node_count()).unwrap_or(u32::MAX);
        BASE_ELECTION_TIMEOUT + HOP_TIMEOUT * 2 * nodes
    }

    /// Starts a new round.
    fn start_election(&mut self, ctx: &mut Context<Message>) {
        self.enter_round(self.round + 1, ctx.now);
        self.forward_candidate(self.me, ctx);
    }

    fn enter_round(&mut self, round: u32, now: Moment) {
        self.round = round;
        // Try the nearest neighbour again: a round that skips a recovered node would elect a second
        // leader.
        (self.distance, self.attempts) = (1, 0);
        self.highest_sent = None;
        self.unacked.retain(|(_, message_round, _)| *message_round >= round);
        self.election_deadline = now + self.election_timeout();
    }

    /// Forwards a candidate's id, or this node's own if that is higher.
    fn forward_candidate(&mut self, candidate: usize, ctx: &mut Context<Message>) {
        if candidate > self.me && self.leader == Some(self.me) {
            // A higher node will lead, so step down before it can start.
            self.leader = None;
        }
        let candidate = candidate.max(self.me);
        if self.highest_sent.is_none_or(|sent| candidate > sent) {
            self.highest_sent = Some(candidate);
            self.forward(Payload::Candidate(candidate), ctx);
        }
    }

    fn forward(&mut self, payload: Payload, ctx: &mut Context<Message>) {
        // The owner may have recovered. Try it instead of skipping it, or its id would circulate
        // forever.
        let peer_distance = self.distance_to(payload.owner());
        if peer_distance > 0 && peer_distance < self.distance {
            self.distance = peer_distance;
            self.attempts = 0;
        }
        if self.neighbour() == self.me {
            return self.on_returned(payload, ctx);
        }
        self.last_seq += 1;
        self.unacked.push_back((self.last_seq, self.round, payload));
        // The neighbour may have just started, so restart the timeout.
        self.response_deadline = Some(ctx.now + RESPONSE_TIMEOUT);
        ctx.send(self.neighbour(), Message::Forward(self.round, payload, self.last_seq));
    }

    /// A payload has gone around the ring. If it is this node's own candidacy, the node has won.
    fn on_returned(&mut self, payload: Payload, ctx: &mut Context<Message>) {
        // Do not lead if a higher node has joined in the meantime.
        if payload == Payload::Candidate(self.me) && self.highest_sent == Some(self.me) {
            self.leader = Some(self.me);
            if self.neighbour() != self.me {
                self.forward(Payload::Leader(self.me), ctx);
            }
        }
    }

    fn on_forward(&mut self, round: u32, payload: Payload, ctx: &mut Context<Message>) {
        if round < self.round {
            return;
        }
        if round > self.round {
            self.enter_round(round, ctx.now);
        }
        match payload {
            _ if payload.owner() == self.me => self.on_returned(payload, ctx),
            Payload::Candidate(candidate) => self.forward_candidate(candidate, ctx),
            // The announced leader ranks lower, so it does not know of this node.
            Payload::Leader(leader) if leader < self.me => self.start_election(ctx),
            // Superseded by a higher id, which took another path around a skipped node.
            Payload::Leader(leader) if self.highest_sent.is_some_and(|sent| leader < sent) => {}
            Payload::Leader(leader) => {
                let was_known = self.leader.replace(leader) == Some(leader);
                if !was_known || self.announced_round != round {
                    self.announced_round = round;
                    self.forward(payload, ctx);
                }
            }
        }
    }

    /// Skips the unresponsive neighbour. If it was the leader, or its id is in an unacknowledged message, this
    /// starts a new round. Otherwise it resends those messages to the next node.
    fn skip_neighbour(&mut self, ctx: &mut Context<Message>) {
        let failed = self.neighbour();
        self.distance =
            if self.distance >= self.node_count() { self.node_count() } else { self.distance + 1 };
        (self.attempts, self.response_deadline) = (0, None);
        let unacked = std::mem::take(&mut self.unacked);
        if self.leader == Some(failed)
            || unacked.iter().any(|(.., payload)| payload.owner() == failed)
        {
            if self.leader == Some(failed) {
                self.leader = None;
            }
            // Keep skipping the node that just failed.
            let distance = self.distance;
            self.enter_round(self.round + 1, ctx.now);
            self.distance = distance;
            return self.forward_candidate(self.me, ctx);
        }
        for (.., payload) in unacked {
            self.forward(payload, ctx);
        }
        // The new neighbour may be down as well.
        if self.unacked.is_empty() && self.neighbour() != self.me {
            self.ping(ctx);
        }
    }

    fn ping(&mut self, ctx: &mut Context<Message>) {
        self.response_deadline.get_or_insert(ctx.now + RESPONSE_TIMEOUT);
        ctx.send(self.neighbour(), Message::Ping);
    }

    fn on_pong(&mut self, from: usize, ctx: &mut Context<Message>) {
        let peer_distance = self.distance_to(from);
        if peer_distance < self.distance {
            // A skipped node is back. Send it the leader's id, so that it starts an election if it
            // ranks higher.
            (self.distance, self.attempts, self.response_deadline) = (peer_distance, 0, None);
            match self.leader {
                Some(leader) => self.forward(Payload::Leader(leader), ctx),
                None => self.start_election(ctx),
            }
        } else if peer_distance == self.distance && self.unacked.is_empty() {
            (self.attempts, self.response_deadline) = (0, None);
        }
    }
}

impl Machine for Ring {
    type Message = Message;
    const CONNECTED: bool = false;

    fn start(&mut self, ctx: &mut Context<Message>) {
        // Keep the counter, because acknowledgements for the previous process may still arrive.
        let last_seq = self.last_seq;
        *self = Self { last_seq, ..Self::new(self.me, Arc::clone(&self.order)) };
        self.next_ping = ctx.now + PING_INTERVAL;
        self.next_probe = ctx.now + PROBE_INTERVAL;
        self.start_election(ctx);
    }

    fn receive(&mut self, from: usize, message: Message, ctx: &mut Context<Message>) {
        match message {
            Message::Forward(round, payload, seq) => {
                ctx.send(from, Message::Ack(seq, self.round));
                self.on_forward(round, payload, ctx);
            }
            Message::Ack(seq, round) => {
                self.unacked.retain(|(pending, ..)| *pending != seq);
                (self.attempts, self.response_deadline) = (0, None);
                if !self.unacked.is_empty() {
                    self.response_deadline = Some(ctx.now + RESPONSE_TIMEOUT);
                }
                if round > self.round {
                    // The neighbour is in a later round and ignored the message, so join that
                    // round.
                    self.enter_round(round, ctx.now);
                    self.forward_candidate(self.me, ctx);
                }
            }
            Message::Ping => ctx.send(from, Message::Pong),
            Message::Pong => self.on_pong(from, ctx),
        }
    }

    fn wake(&mut self, ctx: &mut Context<Message>) {
        let now = ctx.now;
        if self.response_deadline.is_some_and(|deadline| deadline <= now) {
            self.attempts += 1;
            if self.attempts >= MAX_ATTEMPTS {
                self.skip_neighbour(ctx);
            } else {
                self.response_deadline = Some(now + RESPONSE_TIMEOUT);
                for (seq, round, payload) in &self.unacked {
                    ctx.send(self.neighbour(), Message::Forward(*round, *payload, *seq));
                }
                if self.unacked.is_empty() {
                    ctx.send(self.neighbour(), Message::Ping);
                }
            }
        }
        if self.next_ping <= now {
            self.next_ping = now + PING_INTERVAL;
            if self.unacked.is_empty() && self.neighbour() != self.me {
                self.ping(ctx);
            }
        }
        if self.next_probe <= now {
            self.next_probe = now + PROBE_INTERVAL;
            for distance in 1..self.distance.min(self.node_count()) {
                ctx.send(self.node_at(distance), Message::Ping);
            }
        }
        if self.leader.is_none() && self.election_deadline <= now {
            self.start_election(ctx);
        }
    }

    fn next_deadline(&self) -> Option<Moment> {
        let election_timer = self.leader.is_none().then_some(self.election_deadline);
        [self.response_deadline, election_timer, Some(self.next_ping.min(self.next_probe))]
            .into_iter()
            .flatten()
            .min()
    }

    fn belief(&self, _now: Moment) -> NodeView {
        let leads = self.leader == Some(self.me);
        let label = match self.leader {
            Some(_) if leads => "leads",
            Some(_) => "follows",
            None => "elects",
        };
        NodeView { leader: self.leader, leads, until: None, token: None, stands: label }
    }

    fn name(message: &Message) -> &'static str {
        match message {
            Message::Forward(_, Payload::Candidate(_), _) => "a number",
            Message::Forward(_, Payload::Leader(_), _) => "the leader's number",
            Message::Ack(..) => "taken",
            Message::Ping => "are you there?",
            Message::Pong => "yes",
        }
    }
}

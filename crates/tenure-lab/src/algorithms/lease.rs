//! Leases with fencing tokens, granted by a quorum. This is what `tenure` does.
//!
//! Source: C. Gray, D. Cheriton, "Leases", SOSP 1989. Tokens are the sequencers of M. Burrows, "The
//! Chubby Lock Service", OSDI 2006. This runs the production code: up to five nodes keep the log
//! ([`tenure_replica::Replica`]), and every node contends ([`tenure_core::candidate::Contender`]).
//! The fenced and unfenced variants differ only in the resource.

use core::time::Duration;

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, Token, Value,
    candidate::{Action, Contender, Notice, Phase},
    ledger::Precedence,
    timing::{Drift, Ttl},
};
use tenure_protocol::{
    client_connection::{ClientConnection, ContenderUpdate},
    wire::{ClientRequest, Interest, NodeFrame, Reply},
};
use tenure_replica::WriteRequest;

use super::{
    service::{Message, Service},
    voter::Voter,
};
use crate::port::{Context, Machine, NodeView};

/// Maximum number of nodes that keep the log.
const MAX_VOTERS: usize = 5;
/// Lease TTL.
pub(crate) const TTL: Duration = Duration::from_secs(2);
/// A candidate switches to the next voter after this long without a response.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay before a candidate that was rejected, or has left, campaigns again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// One node: a candidate, and perhaps a voter.
#[derive(Debug)]
pub(crate) struct LeaseNode {
    me: usize,
    voter_count: usize,
    seed: u64,
    incarnation: u64,
    service: Option<Service>,
    process: Incarnation,
    contender: Contender,
    connection: ClientConnection,
    election: ElectionName,
    token: Option<Token>,
    leader: Option<usize>,
    /// The voter that this node is connected to.
    voter_index: usize,
    connection_id: u64,
    /// The number of batches received on the current connection.
    batches_received: u64,
    /// Since when a response has been outstanding.
    awaiting_since: Option<Moment>,
    rejoin_at: Option<Moment>,
    is_leaving: bool,
}

impl LeaseNode {
    /// Creates node `me` of `nodes`.
    #[must_use]
    pub(crate) fn new(me: usize, nodes: usize, seed: u64) -> Self {
        let voter_count = nodes.min(MAX_VOTERS);
        let election =
            ElectionName::new("lab").unwrap_or_else(|_| unreachable!("the name is valid"));
        let voter = (me < voter_count).then(|| Voter::new(me, voter_count, seed));
        Self {
            me,
            voter_count,
            seed,
            incarnation: 0,
            service: voter.map(Service::new),
            process: Incarnation::from_random(0),
            contender: contender(Incarnation::from_random(0)),
            connection: ClientConnection::default(),
            election,
            token: None,
            leader: None,
            voter_index: me % voter_count,
            connection_id: 0,
            batches_received: 0,
            awaiting_since: None,
            rejoin_at: None,
            is_leaving: false,
        }
    }

    fn campaign(&mut self, now: Moment) {
        if let Ok(id) = CandidateId::new(self.me.to_string()) {
            let election = self.election.clone();
            let value = Value::default();
            let precedence = Precedence::default();
            self.contender.campaign(election, id, value, precedence, now);
        }
    }

    // The connection

    fn connect(&mut self, to: usize, ctx: &mut Context<Message>) {
        self.voter_index = to % self.voter_count;
        self.connection_id += 1;
        (self.batches_received, self.awaiting_since) = (0, None);
        self.connection.disconnected();
        self.connection.connected(ctx.now);
        self.send_due(ctx);
    }

    fn send_due(&mut self, ctx: &mut Context<Message>) {
        let connection_id = self.connection_id;
        let process = self.process;
        let now = ctx.now;
        self.connection.send(now, |frame| {
            self.awaiting_since.get_or_insert(now);
            ctx.send(
                self.voter_index,
                Message::Request { connection_id, process, frame: Box::new(frame) },
            );
            Ok(())
        });
    }

    /// Whether a batch is the next one on the current connection. Reconnects if there is a gap.
    fn check_sequence(
        &mut self,
        connection_id: u64,
        batch_seq: u64,
        ctx: &mut Context<Message>,
    ) -> bool {
        if connection_id != self.connection_id {
            return false;
        }
        self.batches_received += 1;
        if batch_seq != self.batches_received {
            // A partition dropped a batch, so the connection is broken.
            self.connect(self.voter_index, ctx);
            return false;
        }
        self.awaiting_since = None;
        true
    }

    fn on_frame(&mut self, frame: NodeFrame, now: Moment) {
        let contender = &mut self.contender;
        match frame {
            NodeFrame::Answer { number, reply } => {
                match self.connection.on_response(number, reply, now) {
                    Some(ContenderUpdate::Outcome(request, _, outcome)) => {
                        contender.on_response(request, &outcome, now);
                    }
                    Some(ContenderUpdate::Renewed(session, renewal)) => {
                        contender.on_renewed(session, renewal, now);
                    }
                    Some(ContenderUpdate::Gone(session)) => contender.on_session_gone(session, now),
                    None => {}
                }
            }
            NodeFrame::Push(push) => {
                self.leader = push
                    .observation
                    .view
                    .leader()
                    .and_then(|leader| leader.id.as_str().parse().ok());
                push.seen().inspect(|seen| contender.on_update(&push.election, seen, now));
            }
            NodeFrame::Contests(contests) => {
                contests
                    .iter()
                    .for_each(|(election, seen)| contender.on_update(election, seen, now));
            }
        }
    }

    // The candidate

    /// Runs the timers, and executes the contender's actions.
    fn drive(&mut self, ctx: &mut Context<Message>) {
        let now = ctx.now;
        // In the lab, only `RESPONSE_TIMEOUT` makes a candidate switch voters, so ignore the
        // result.
        self.connection.is_late(now);
        if self.awaiting_since.is_some_and(|since| since + RESPONSE_TIMEOUT <= now) {
            self.connect(self.voter_index + 1, ctx);
        }
        if self.rejoin_at.is_some_and(|at| at <= now) {
            self.rejoin_at = None;
            self.campaign(now);
        }
        self.contender.tick(now);
        while let Some(action) = self.contender.poll() {
            match action {
                Action::Ask { request, command } => {
                    self.connection.submit(request, WriteRequest::Command(command), now);
                }
                Action::Renew { session, renewal } => self.connection.renew(session, renewal, now),
                Action::Tell(notice) => self.on_notice(&notice, now),
            }
        }
        self.send_due(ctx);
    }

    fn on_notice(&mut self, notice: &Notice, now: Moment) {
        match notice {
            Notice::Elected { token, .. } => self.token = Some(*token),
            Notice::HandoverAsked { .. } | Notice::Lost { .. } => {
                // The leader's work ends at once.
                self.token = None;
                self.contender.on_work_stopped(&self.election, now);
            }
            Notice::Left { .. } | Notice::Refused { .. } if !self.is_leaving => {
                self.rejoin_at = Some(now + RETRY_DELAY);
            }
            Notice::Left { .. } | Notice::Refused { .. } | Notice::Waiting { .. } => {}
        }
    }

    /// The deadline of this node's lease, if it has not passed.
    fn lease_deadline(&self, now: Moment) -> Option<Moment> {
        self.contender.validity().map(|(_, deadline)| deadline).filter(|deadline| *deadline > now)
    }
}

fn contender(process: Incarnation) -> Contender {
    let ttl = Ttl::new(TTL).unwrap_or(Ttl::MAX);
    Contender::new(process, ttl, Drift::default())
}

impl Machine for LeaseNode {
    type Message = Message;
    const CONNECTED: bool = true;

    fn start(&mut self, ctx: &mut Context<Message>) {
        // A restart resets everything but two counters and the voter, which has the disk. The new process gets
        // an id of its own.
        let fresh = Self::new(self.me, self.voter_count, self.seed);
        let incarnation = self.incarnation + 1;
        let connection_id = self.connection_id;
        let service = self.service.take();
        let number = tenure_world::mix64(self.seed ^ (self.me as u64 + 1) << 40 ^ incarnation);
        let process = Incarnation::from_random(number);
        *self = Self {
            incarnation,
            connection_id,
            service,
            process,
            contender: contender(process),
            ..fresh
        };
        self.connection.follow(&self.election, Interest::Observes);
        if let Some(service) = &mut self.service {
            service.start(ctx);
        }
        self.connect(self.me, ctx);
        self.campaign(ctx.now);
        self.drive(ctx);
    }

    fn receive(&mut self, from: usize, message: Message, ctx: &mut Context<Message>) {
        match message {
            Message::Peer(peer) => {
                if let Some(service) = &mut self.service {
                    service.on_peer_message(from, peer, ctx);
                }
                // Peer messages do not concern the candidate.
                return;
            }
            Message::Request { connection_id, process, frame } => {
                if let Some(service) = &mut self.service {
                    service.on_request((from, connection_id, process), *frame, ctx);
                }
                return;
            }
            Message::Frames { connection_id, batch_seq, frames } => {
                if self.check_sequence(connection_id, batch_seq, ctx) {
                    frames.into_iter().for_each(|frame| self.on_frame(frame, ctx.now));
                }
            }
            Message::Closed(connection_id) if connection_id == self.connection_id => {
                self.connect(self.voter_index + 1, ctx);
            }
            Message::Closed(_) => {}
        }
        self.drive(ctx);
    }

    fn wake(&mut self, ctx: &mut Context<Message>) {
        if let Some(service) = &mut self.service {
            service.tick(ctx);
        }
        self.drive(ctx);
    }

    fn leave(&mut self, ctx: &mut Context<Message>) {
        self.is_leaving = true;
        self.token = None;
        self.contender.close();
        self.drive(ctx);
        if let Some(service) = &mut self.service {
            service.voter.handle(tenure_replica::Input::HandOver, ctx);
        }
    }

    fn next_deadline(&self) -> Option<Moment> {
        let service = self.service.as_ref().and_then(Service::next_deadline);
        let response_deadline = self.awaiting_since.map(|since| since + RESPONSE_TIMEOUT);
        let request_deadline = self.connection.next_deadline();
        [
            service,
            response_deadline,
            request_deadline,
            self.rejoin_at,
            self.contender.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn belief(&self, now: Moment) -> NodeView {
        let deadline = self.lease_deadline(now);
        let leads = self.token.is_some() && self.contender.phase(&self.election) == Phase::Leading;
        let leads = leads && deadline.is_some();
        // A node whose lease has expired has been out of contact for a whole TTL, so it does not
        // know the leader.
        let leader = if leads { Some(self.me) } else { self.leader.filter(|_| deadline.is_some()) };
        let leader = leader.filter(|leader| leads || *leader != self.me);
        let label = match (leads, deadline) {
            (true, _) => "leads",
            (false, Some(_)) => "waits",
            (false, None) => "has no lease",
        };
        let token = self.token.filter(|_| leads).map(Token::get);
        NodeView { leader, leads, until: deadline.filter(|_| leads), token, stands: label }
    }

    fn name(message: &Message) -> &'static str {
        match message {
            Message::Peer(peer) => peer.name(),
            Message::Request { frame, .. } => match frame.request {
                ClientRequest::Subscribe { .. } => "connects",
                ClientRequest::Renew { .. } => "renew my lease",
                _ => "request",
            },
            Message::Frames { frames, .. } => match frames.last() {
                Some(NodeFrame::Answer { reply: Reply::Renewed, .. }) => "renewed",
                Some(NodeFrame::Answer { reply: Reply::Outcome(_) | Reply::Gone, .. }) => "answer",
                _ => "show the leader",
            },
            Message::Closed(_) => "not connected",
        }
    }
}

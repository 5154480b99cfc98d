//! Leases from a quorum, with tokens: what `tenure` does.
//!
//! Source: C. Gray, D. Cheriton, "Leases", SOSP 1989; tokens as the sequencers of M. Burrows, "The
//! Chubby Lock Service", OSDI 2006. The code is what ships: up to five nodes keep the log
//! ([`tenure_replica::Replica`]), and each node contends ([`tenure_core::candidate::Contender`]).
//! With and without a fence differ in the resource alone.

use core::time::Duration;

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, Token, Value,
    candidate::{Action, Contender, Notice, Phase},
    ledger::Standing,
    timing::{Drift, Ttl},
};
use tenure_protocol::{
    line::{Line, Verdict},
    wire::{Interest, NodeFrame, Question, Reply},
};
use tenure_replica::Wish;

use super::{
    service::{Message, Service},
    voter::Voter,
};
use crate::port::{Belief, Hands, Machine};

/// Nodes that keep the log.
const VOTERS: usize = 5;
/// Length of the lease.
pub(crate) const TTL: Duration = Duration::from_secs(2);
/// A voter that owes an answer for so long is left for the next one.
const SILENCE: Duration = Duration::from_millis(500);
/// A candidate that was refused, or has left, contends again after this.
const RETRY: Duration = Duration::from_millis(100);

/// One node: a candidate, and perhaps a voter.
#[derive(Debug)]
pub(crate) struct Lease {
    me: usize,
    voters: usize,
    seed: u64,
    lives: u64,
    service: Option<Service>,
    process: Incarnation,
    contender: Contender,
    line: Line,
    election: ElectionName,
    token: Option<Token>,
    leader: Option<usize>,
    /// Which voter it is connected with, and what went over that connection.
    to: usize,
    conn: u64,
    writes: u64,
    /// Since when an answer is owed.
    owed_since: Option<Moment>,
    rejoin_at: Option<Moment>,
    leaving: bool,
}

impl Lease {
    /// A node of so many.
    #[must_use]
    pub(crate) fn new(me: usize, nodes: usize, seed: u64) -> Self {
        let voters = nodes.min(VOTERS);
        // A name of letters and digits.
        let election = ElectionName::new("lab").unwrap_or_else(|_| unreachable!("a good name"));
        let voter = (me < voters).then(|| Voter::new(me, voters, seed));
        Self {
            me,
            voters,
            seed,
            lives: 0,
            service: voter.map(Service::new),
            process: Incarnation::from_random(0),
            contender: contender(Incarnation::from_random(0)),
            line: Line::default(),
            election,
            token: None,
            leader: None,
            to: me % voters,
            conn: 0,
            writes: 0,
            owed_since: None,
            rejoin_at: None,
            leaving: false,
        }
    }

    fn campaign(&mut self, now: Moment) {
        if let Ok(id) = CandidateId::new(self.me.to_string()) {
            let election = self.election.clone();
            let (value, standing) = (Value::default(), Standing::default());
            self.contender.campaign(election, id, value, standing, now);
        }
    }

    // The connection

    fn connect(&mut self, to: usize, hands: &mut Hands<Message>) {
        self.to = to % self.voters;
        self.conn += 1;
        (self.writes, self.owed_since) = (0, None);
        self.line.disconnected();
        self.line.connected(hands.now);
        self.send_due(hands);
    }

    fn send_due(&mut self, hands: &mut Hands<Message>) {
        let (conn, process, now) = (self.conn, self.process, hands.now);
        self.line.send(now, |frame| {
            self.owed_since.get_or_insert(now);
            hands.send(self.to, Message::Ask { conn, process, frame: Box::new(frame) });
            Ok(())
        });
    }

    /// Whether a write is of this connection, and none before it is missing.
    fn is_next(&mut self, conn: u64, write: u64, hands: &mut Hands<Message>) -> bool {
        if conn != self.conn {
            return false;
        }
        self.writes += 1;
        if write != self.writes {
            // The network was cut in between: such a connection is broken.
            self.connect(self.to, hands);
            return false;
        }
        self.owed_since = None;
        true
    }

    fn heard(&mut self, frame: NodeFrame, now: Moment) {
        let contender = &mut self.contender;
        match frame {
            NodeFrame::Answer { number, reply } => match self.line.answered(number, reply, now) {
                Some(Verdict::Outcome(request, _, it)) => contender.answered(request, &it, now),
                Some(Verdict::Renewed(session, renewal)) => {
                    contender.renewed(session, renewal, now);
                }
                Some(Verdict::Gone(session)) => contender.session_gone(session, now),
                None => {}
            },
            NodeFrame::Push(push) => {
                self.leader =
                    push.sighting.view.leader().and_then(|it| it.id.as_str().parse().ok());
                push.seen().inspect(|seen| contender.seen(&push.election, seen, now));
            }
            NodeFrame::Contests(contests) => {
                contests.iter().for_each(|(election, seen)| contender.seen(election, seen, now));
            }
            NodeFrame::Board { .. } => {}
        }
    }

    // The candidate

    /// Does what the contender asks for.
    fn follow(&mut self, hands: &mut Hands<Message>) {
        let now = hands.now;
        // Here only silence makes a candidate leave its voter.
        self.line.is_late(now);
        if self.owed_since.is_some_and(|since| since + SILENCE <= now) {
            self.connect(self.to + 1, hands);
        }
        if self.rejoin_at.is_some_and(|at| at <= now) {
            self.rejoin_at = None;
            self.campaign(now);
        }
        self.contender.tick(now);
        while let Some(action) = self.contender.poll() {
            match action {
                Action::Ask { request, command } => {
                    self.line.ask(request, Wish::Command(command), now);
                }
                Action::Renew { session, renewal } => self.line.renew(session, renewal, now),
                Action::Tell(notice) => self.told(&notice, now),
            }
        }
        self.send_due(hands);
    }

    fn told(&mut self, notice: &Notice, now: Moment) {
        match notice {
            Notice::Elected { token, .. } => self.token = Some(*token),
            Notice::HandoverAsked { .. } | Notice::Lost { .. } => {
                // The leader's work ends at once.
                self.token = None;
                self.contender.stopped(&self.election, now);
            }
            Notice::Left { .. } | Notice::Refused { .. } if !self.leaving => {
                self.rejoin_at = Some(now + RETRY);
            }
            Notice::Left { .. } | Notice::Refused { .. } | Notice::Waiting { .. } => {}
        }
    }

    /// The lease of this node's session, while it lasts.
    fn lease(&self, now: Moment) -> Option<Moment> {
        self.contender.validity().map(|(_, until)| until).filter(|until| *until > now)
    }
}

fn contender(process: Incarnation) -> Contender {
    let ttl = Ttl::new(TTL).unwrap_or(Ttl::MAX);
    Contender::new(process, ttl, Drift::default())
}

impl Machine for Lease {
    type Message = Message;
    const CONNECTED: bool = true;

    fn start(&mut self, hands: &mut Hands<Message>) {
        let fresh = Self::new(self.me, self.voters, self.seed);
        let (lives, conn, service) = (self.lives + 1, self.conn, self.service.take());
        let number = tenure_world::mixed(self.seed ^ (self.me as u64 + 1) << 40 ^ lives);
        let process = Incarnation::from_random(number);
        *self = Self { lives, conn, service, process, contender: contender(process), ..fresh };
        self.line.follow(&self.election, Interest::Observes);
        if let Some(service) = &mut self.service {
            service.start(hands);
        }
        self.connect(self.me, hands);
        self.campaign(hands.now);
        self.follow(hands);
    }

    fn receive(&mut self, from: usize, message: Message, hands: &mut Hands<Message>) {
        match message {
            Message::Peer(peer) => {
                if let Some(service) = &mut self.service {
                    service.hear(from, peer, hands);
                }
                // Nothing in it is for the candidate.
                return;
            }
            Message::Ask { conn, process, frame } => {
                if let Some(service) = &mut self.service {
                    service.asked((from, conn, process), *frame, hands);
                }
                return;
            }
            Message::Frames { conn, write, frames } => {
                if self.is_next(conn, write, hands) {
                    frames.into_iter().for_each(|frame| self.heard(frame, hands.now));
                }
            }
            Message::Closed(conn) if conn == self.conn => self.connect(self.to + 1, hands),
            Message::Closed(_) => {}
        }
        self.follow(hands);
    }

    fn wake(&mut self, hands: &mut Hands<Message>) {
        if let Some(service) = &mut self.service {
            service.tick(hands);
        }
        self.follow(hands);
    }

    fn leave(&mut self, hands: &mut Hands<Message>) {
        self.leaving = true;
        self.token = None;
        self.contender.close();
        self.follow(hands);
        if let Some(service) = &mut self.service {
            service.voter.give(tenure_replica::Input::HandOver, hands);
        }
    }

    fn next_deadline(&self) -> Option<Moment> {
        let service = self.service.as_ref().and_then(Service::next_deadline);
        let owed = self.owed_since.map(|since| since + SILENCE);
        let open = self.line.next_deadline();
        [service, owed, open, self.rejoin_at, self.contender.next_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn belief(&self, now: Moment) -> Belief {
        let until = self.lease(now);
        let leads = self.token.is_some() && self.contender.phase(&self.election) == Phase::Leading;
        let leads = leads && until.is_some();
        // A node whose own lease has run out has heard nothing for as long.
        let leader = if leads { Some(self.me) } else { self.leader.filter(|_| until.is_some()) };
        let leader = leader.filter(|leader| leads || *leader != self.me);
        let stands = match (leads, until) {
            (true, _) => "leads",
            (false, Some(_)) => "waits",
            (false, None) => "has no lease",
        };
        let token = self.token.filter(|_| leads).map(Token::get);
        Belief { leader, leads, until: until.filter(|_| leads), token, stands }
    }

    fn name(message: &Message) -> &'static str {
        match message {
            Message::Peer(peer) => peer.name(),
            Message::Ask { frame, .. } => match frame.question {
                Question::Subscribe { .. } => "connects",
                Question::Renew { .. } => "renew my lease",
                _ => "request",
            },
            Message::Frames { frames, .. } => match frames.last() {
                Some(NodeFrame::Answer { reply: Reply::Renewed, .. }) => "renewed",
                Some(NodeFrame::Answer { reply: Reply::Outcome(_) | Reply::Gone, .. }) => "answer",
                _ => "who leads",
            },
            Message::Closed(_) => "not connected",
        }
    }
}

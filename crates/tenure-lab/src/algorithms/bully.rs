//! The Bully algorithm: the live node with the highest rank leads.
//!
//! Source: H. Garcia-Molina, "Elections in a Distributed Computing System", IEEE Transactions on
//! Computers C-31(1), 1982, section III and appendix: the procedures Election, Check and Timeout,
//! with their messages. It assumes bounded response times and no message loss, so a node that does
//! not respond is dead.
//!
//! A candidate probes all higher-ranked nodes, and yields if one responds. Otherwise it halts all
//! lower-ranked nodes, announces itself as coordinator, and tells them to resume. Each round ends
//! as soon as all responses have arrived.

use core::time::Duration;
use tenure_core::Moment;

use crate::port::{Context, Machine, NodeView};

/// A node that does not respond within this time is considered dead. A round trip takes at most 10
/// ms.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(50);
/// How often the leader checks its followers.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A follower probes the leader after this long without contact.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// A node that yielded or was halted starts a new election after this long.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(300);

/// The kinds of request. Each gets a yes or no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Are you up?
    AreYouUp,
    /// Stop what you are doing: there is an election.
    Halt,
    /// I am the coordinator.
    Coordinator,
    /// Resume normal operation.
    Ready,
    /// Do you still follow me?
    AreYouNormal,
    /// Do you still lead?
    AreYouLeader,
}

/// A request or response. The request id identifies stale responses.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Message {
    /// A request.
    Request(RequestKind, u32),
    /// The response to a request.
    Response(RequestKind, u32, bool),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Waiting for responses from all higher-ranked or all lower-ranked nodes.
    Awaiting(RequestKind),
    /// A higher-ranked node is up.
    Yielded,
    Halted(usize),
    Reorganizing(usize),
    Normal(usize),
}

/// One node.
#[derive(Debug)]
pub(crate) struct Bully {
    me: usize,
    nodes: usize,
    phase: Phase,
    /// The id of the current request.
    request_id: u32,
    /// Number of responses still expected.
    outstanding: usize,
    /// The nodes that halted for this one.
    up: Vec<usize>,
    /// When the current phase times out.
    deadline: Moment,
    /// When this follower probed the leader, if a probe is outstanding.
    probe_sent_at: Option<Moment>,
    last_leader_contact: Moment,
}

impl Bully {
    /// Creates node `me` of `nodes`. A higher index has a higher rank.
    #[must_use]
    pub(crate) fn new(me: usize, nodes: usize) -> Self {
        Self {
            me,
            nodes,
            phase: Phase::Yielded,
            request_id: 0,
            outstanding: 0,
            up: Vec::new(),
            deadline: Moment::default(),
            probe_sent_at: None,
            last_leader_contact: Moment::default(),
        }
    }

    fn broadcast(
        &mut self,
        kind: RequestKind,
        targets: impl Iterator<Item = usize>,
        ctx: &mut Context<Message>,
    ) {
        self.request_id += 1;
        self.outstanding = 0;
        for other in targets {
            self.outstanding += 1;
            ctx.send(other, Message::Request(kind, self.request_id));
        }
        self.phase = Phase::Awaiting(kind);
        self.deadline = ctx.now + RESPONSE_TIMEOUT;
        if self.outstanding == 0 {
            self.finish_round(kind, ctx);
        }
    }

    fn elect(&mut self, ctx: &mut Context<Message>) {
        self.probe_sent_at = None;
        self.broadcast(RequestKind::AreYouUp, self.me + 1..self.nodes, ctx);
    }

    /// Called when all nodes have responded, or on timeout.
    fn finish_round(&mut self, kind: RequestKind, ctx: &mut Context<Message>) {
        let timed_out = self.outstanding > 0;
        match kind {
            RequestKind::AreYouUp => {
                self.up.clear();
                self.broadcast(RequestKind::Halt, 0..self.me, ctx);
            }
            RequestKind::Halt => {
                let up = self.up.clone();
                self.broadcast(RequestKind::Coordinator, up.into_iter(), ctx);
            }
            // A node that responded in the last round has failed. As in the paper, start over.
            RequestKind::Coordinator | RequestKind::Ready if timed_out => self.elect(ctx),
            RequestKind::Coordinator => {
                let up = self.up.clone();
                self.broadcast(RequestKind::Ready, up.into_iter(), ctx);
            }
            RequestKind::Ready => {
                self.phase = Phase::Normal(self.me);
                self.deadline = ctx.now + CHECK_INTERVAL;
            }
            RequestKind::AreYouNormal | RequestKind::AreYouLeader => {}
        }
    }

    fn on_request(&mut self, from: usize, kind: RequestKind, ctx: &mut Context<Message>) -> bool {
        match kind {
            RequestKind::AreYouUp => true,
            RequestKind::Halt => {
                self.phase = Phase::Halted(from);
                self.deadline = ctx.now + ELECTION_TIMEOUT;
                true
            }
            RequestKind::Coordinator if self.phase == Phase::Halted(from) => {
                self.phase = Phase::Reorganizing(from);
                self.deadline = ctx.now + ELECTION_TIMEOUT;
                true
            }
            RequestKind::Ready if self.phase == Phase::Reorganizing(from) => {
                self.phase = Phase::Normal(from);
                self.last_leader_contact = ctx.now;
                self.probe_sent_at = None;
                true
            }
            RequestKind::AreYouNormal if self.phase == Phase::Normal(from) => {
                self.last_leader_contact = ctx.now;
                true
            }
            RequestKind::AreYouLeader => self.phase == Phase::Normal(self.me),
            RequestKind::Coordinator | RequestKind::Ready | RequestKind::AreYouNormal => false,
        }
    }

    fn on_response(
        &mut self,
        from: usize,
        kind: RequestKind,
        accepted: bool,
        ctx: &mut Context<Message>,
    ) {
        match (kind, self.phase) {
            (RequestKind::AreYouUp, Phase::Awaiting(RequestKind::AreYouUp)) => {
                self.phase = Phase::Yielded;
                self.deadline = ctx.now + ELECTION_TIMEOUT;
            }
            (
                RequestKind::Halt | RequestKind::Coordinator | RequestKind::Ready,
                Phase::Awaiting(awaited),
            ) if awaited == kind => {
                if !accepted {
                    // The responder follows another node by now.
                    return self.elect(ctx);
                }
                if kind == RequestKind::Halt {
                    self.up.push(from);
                }
                self.outstanding -= 1;
                if self.outstanding == 0 {
                    self.finish_round(kind, ctx);
                }
            }
            // A node has restarted, or missed the election.
            (RequestKind::AreYouNormal, Phase::Normal(leader))
                if leader == self.me && !accepted =>
            {
                self.elect(ctx);
            }
            (RequestKind::AreYouLeader, Phase::Normal(leader)) if leader == from => {
                self.probe_sent_at = None;
                self.last_leader_contact = ctx.now;
                if !accepted {
                    self.elect(ctx);
                }
            }
            _ => {}
        }
    }
}

impl Machine for Bully {
    type Message = Message;
    const CONNECTED: bool = false;

    fn start(&mut self, ctx: &mut Context<Message>) {
        // Keep the counter, because responses to the previous process may still arrive.
        let request_id = self.request_id;
        *self = Self { request_id, ..Self::new(self.me, self.nodes) };
        self.elect(ctx);
    }

    fn receive(&mut self, from: usize, message: Message, ctx: &mut Context<Message>) {
        match message {
            Message::Request(kind, request_id) => {
                let accepted = self.on_request(from, kind, ctx);
                ctx.send(from, Message::Response(kind, request_id, accepted));
            }
            Message::Response(kind, request_id, accepted) if request_id == self.request_id => {
                self.on_response(from, kind, accepted, ctx);
            }
            Message::Response(..) => {}
        }
    }

    fn wake(&mut self, ctx: &mut Context<Message>) {
        match self.phase {
            Phase::Normal(leader) if leader == self.me => {
                if ctx.now >= self.deadline {
                    self.deadline = ctx.now + CHECK_INTERVAL;
                    self.request_id += 1;
                    for other in (0..self.nodes).filter(|other| *other != self.me) {
                        ctx.send(
                            other,
                            Message::Request(RequestKind::AreYouNormal, self.request_id),
                        );
                    }
                }
            }
            Phase::Normal(leader) => match self.probe_sent_at {
                Some(sent_at) if ctx.now >= sent_at + RESPONSE_TIMEOUT => self.elect(ctx),
                None if ctx.now >= self.last_leader_contact + LEADER_TIMEOUT => {
                    self.probe_sent_at = Some(ctx.now);
                    self.request_id += 1;
                    ctx.send(leader, Message::Request(RequestKind::AreYouLeader, self.request_id));
                }
                _ => {}
            },
            _ if ctx.now < self.deadline => {}
            Phase::Awaiting(kind) => self.finish_round(kind, ctx),
            Phase::Yielded | Phase::Halted(_) | Phase::Reorganizing(_) => self.elect(ctx),
        }
    }

    fn next_deadline(&self) -> Option<Moment> {
        Some(match self.phase {
            Phase::Normal(leader) if leader != self.me => match self.probe_sent_at {
                Some(sent_at) => sent_at + RESPONSE_TIMEOUT,
                None => self.last_leader_contact + LEADER_TIMEOUT,
            },
            _ => self.deadline,
        })
    }

    fn belief(&self, _now: Moment) -> NodeView {
        let leader = match self.phase {
            Phase::Normal(leader) => Some(leader),
            _ => None,
        };
        let label = match self.phase {
            Phase::Awaiting(RequestKind::AreYouUp) => "asks higher",
            Phase::Awaiting(_) => "takes over",
            Phase::Yielded => "yields",
            Phase::Halted(_) | Phase::Reorganizing(_) => "halted",
            Phase::Normal(leader) if leader == self.me => "leads",
            Phase::Normal(_) => "follows",
        };
        let leads = leader == Some(self.me);
        NodeView { leader, leads, until: None, token: None, stands: label }
    }

    fn name(message: &Message) -> &'static str {
        match message {
            Message::Request(RequestKind::AreYouUp, _) => "are you up?",
            Message::Request(RequestKind::Halt, _) => "halt",
            Message::Request(RequestKind::Coordinator, _) => "I lead",
            Message::Request(RequestKind::Ready, _) => "ready",
            Message::Request(RequestKind::AreYouNormal, _) => "do you follow?",
            Message::Request(RequestKind::AreYouLeader, _) => "do you lead?",
            Message::Response(.., true) => "yes",
            Message::Response(.., false) => "no",
        }
    }
}

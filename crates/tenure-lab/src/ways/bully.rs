//! The Bully: of the nodes that answer, the one with the highest rank leads.
//!
//! Source: H. Garcia-Molina, "Elections in a Distributed Computing System", IEEE Transactions on
//! Computers C-31(1), 1982, section III and appendix: the procedures Election, Check and Timeout,
//! with their messages. It assumes that a node which is asked answers within a known time, and that
//! nothing is lost: silence is death.
//!
//! A node that wants to lead asks all that rank higher. If one answers, it leaves the election to
//! that one. If none does, it halts all that rank lower, names itself, and gets everybody ready.
//! Nobody waits out the time for an answer when all have answered.

use core::time::Duration;
use tenure_core::Moment;

use crate::port::{Belief, Hands, Machine};

/// A node that does not answer within this is dead. A round trip takes at most 10 ms.
const ANSWER: Duration = Duration::from_millis(50);
/// The leader asks so often whether all follow it.
const CHECK: Duration = Duration::from_millis(250);
/// A follower that has heard nothing of the leader for so long asks it.
const SILENCE: Duration = Duration::from_millis(500);
/// A node that left the election to another one begins again after this.
const PATIENCE: Duration = Duration::from_millis(300);

/// What is asked; each question has an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Inquiry {
    /// Are you up?
    Up,
    /// Stop what you are doing: there is an election.
    Halt,
    /// I am the coordinator.
    Coordinator,
    /// The work begins.
    Ready,
    /// Do you still follow me?
    Normal,
    /// Do you still lead?
    There,
}

/// A question or an answer; the number tells answers to older questions apart.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Message {
    /// A question.
    Ask(Inquiry, u32),
    /// The answer to a question.
    Answer(Inquiry, u32, bool),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Waits for an answer to a question that went to all higher or all lower ones.
    Asks(Inquiry),
    /// Somebody higher is up.
    Yields,
    Halted(usize),
    Reorganizes(usize),
    Normal(usize),
}

/// One node.
#[derive(Debug)]
pub(crate) struct Bully {
    me: usize,
    nodes: usize,
    phase: Phase,
    /// Of the questions that wait for answers.
    number: u32,
    /// How many nodes the present question went to, less those that answered.
    open: usize,
    /// The nodes that halted for this one.
    up: Vec<usize>,
    /// The present phase ends then, whatever has come.
    limit: Moment,
    /// A follower's question whether the leader is there.
    asked_leader: Option<Moment>,
    heard_leader: Moment,
}

impl Bully {
    /// A node of so many. The higher number ranks higher.
    #[must_use]
    pub(crate) fn new(me: usize, nodes: usize) -> Self {
        Self {
            me,
            nodes,
            phase: Phase::Yields,
            number: 0,
            open: 0,
            up: Vec::new(),
            limit: Moment::default(),
            asked_leader: None,
            heard_leader: Moment::default(),
        }
    }

    fn ask(&mut self, ask: Inquiry, whom: impl Iterator<Item = usize>, hands: &mut Hands<Message>) {
        self.number += 1;
        self.open = 0;
        for other in whom {
            self.open += 1;
            hands.send(other, Message::Ask(ask, self.number));
        }
        self.phase = Phase::Asks(ask);
        self.limit = hands.now + ANSWER;
        if self.open == 0 {
            self.answered_by_all(ask, hands);
        }
    }

    fn elect(&mut self, hands: &mut Hands<Message>) {
        self.asked_leader = None;
        self.ask(Inquiry::Up, self.me + 1..self.nodes, hands);
    }

    /// Everybody answered, or will not any more.
    fn answered_by_all(&mut self, ask: Inquiry, hands: &mut Hands<Message>) {
        let silent = self.open > 0;
        match ask {
            Inquiry::Up => {
                self.up.clear();
                self.ask(Inquiry::Halt, 0..self.me, hands);
            }
            Inquiry::Halt => {
                let up = self.up.clone();
                self.ask(Inquiry::Coordinator, up.into_iter(), hands);
            }
            // One of those that had just answered is gone: the paper begins again.
            Inquiry::Coordinator | Inquiry::Ready if silent => self.elect(hands),
            Inquiry::Coordinator => {
                let up = self.up.clone();
                self.ask(Inquiry::Ready, up.into_iter(), hands);
            }
            Inquiry::Ready => {
                self.phase = Phase::Normal(self.me);
                self.limit = hands.now + CHECK;
            }
            Inquiry::Normal | Inquiry::There => {}
        }
    }

    fn asked(&mut self, from: usize, ask: Inquiry, hands: &mut Hands<Message>) -> bool {
        match ask {
            Inquiry::Up => true,
            Inquiry::Halt => {
                self.phase = Phase::Halted(from);
                self.limit = hands.now + PATIENCE;
                true
            }
            Inquiry::Coordinator if self.phase == Phase::Halted(from) => {
                self.phase = Phase::Reorganizes(from);
                self.limit = hands.now + PATIENCE;
                true
            }
            Inquiry::Ready if self.phase == Phase::Reorganizes(from) => {
                self.phase = Phase::Normal(from);
                self.heard_leader = hands.now;
                self.asked_leader = None;
                true
            }
            Inquiry::Normal if self.phase == Phase::Normal(from) => {
                self.heard_leader = hands.now;
                true
            }
            Inquiry::There => self.phase == Phase::Normal(self.me),
            Inquiry::Coordinator | Inquiry::Ready | Inquiry::Normal => false,
        }
    }

    fn answered(&mut self, from: usize, ask: Inquiry, yes: bool, hands: &mut Hands<Message>) {
        match (ask, self.phase) {
            (Inquiry::Up, Phase::Asks(Inquiry::Up)) => {
                self.phase = Phase::Yields;
                self.limit = hands.now + PATIENCE;
            }
            (Inquiry::Halt | Inquiry::Coordinator | Inquiry::Ready, Phase::Asks(open))
                if open == ask =>
            {
                if !yes {
                    // The node that answers follows another one by now.
                    return self.elect(hands);
                }
                if ask == Inquiry::Halt {
                    self.up.push(from);
                }
                self.open -= 1;
                if self.open == 0 {
                    self.answered_by_all(ask, hands);
                }
            }
            // Somebody is back, or was never reached.
            (Inquiry::Normal, Phase::Normal(leader)) if leader == self.me && !yes => {
                self.elect(hands);
            }
            (Inquiry::There, Phase::Normal(leader)) if leader == from => {
                self.asked_leader = None;
                self.heard_leader = hands.now;
                if !yes {
                    self.elect(hands);
                }
            }
            _ => {}
        }
    }
}

impl Machine for Bully {
    type Message = Message;
    const CONNECTED: bool = false;

    fn start(&mut self, hands: &mut Hands<Message>) {
        // Questions of an older life may still be answered.
        let number = self.number;
        *self = Self { number, ..Self::new(self.me, self.nodes) };
        self.elect(hands);
    }

    fn receive(&mut self, from: usize, message: Message, hands: &mut Hands<Message>) {
        match message {
            Message::Ask(ask, number) => {
                let yes = self.asked(from, ask, hands);
                hands.send(from, Message::Answer(ask, number, yes));
            }
            Message::Answer(ask, number, yes) if number == self.number => {
                self.answered(from, ask, yes, hands);
            }
            Message::Answer(..) => {}
        }
    }

    fn wake(&mut self, hands: &mut Hands<Message>) {
        match self.phase {
            Phase::Normal(leader) if leader == self.me => {
                if hands.now >= self.limit {
                    self.limit = hands.now + CHECK;
                    self.number += 1;
                    for other in (0..self.nodes).filter(|other| *other != self.me) {
                        hands.send(other, Message::Ask(Inquiry::Normal, self.number));
                    }
                }
            }
            Phase::Normal(leader) => match self.asked_leader {
                Some(asked) if hands.now >= asked + ANSWER => self.elect(hands),
                None if hands.now >= self.heard_leader + SILENCE => {
                    self.asked_leader = Some(hands.now);
                    self.number += 1;
                    hands.send(leader, Message::Ask(Inquiry::There, self.number));
                }
                _ => {}
            },
            _ if hands.now < self.limit => {}
            Phase::Asks(ask) => self.answered_by_all(ask, hands),
            Phase::Yields | Phase::Halted(_) | Phase::Reorganizes(_) => self.elect(hands),
        }
    }

    fn next_deadline(&self) -> Option<Moment> {
        Some(match self.phase {
            Phase::Normal(leader) if leader != self.me => match self.asked_leader {
                Some(asked) => asked + ANSWER,
                None => self.heard_leader + SILENCE,
            },
            _ => self.limit,
        })
    }

    fn belief(&self, _now: Moment) -> Belief {
        let leader = match self.phase {
            Phase::Normal(leader) => Some(leader),
            _ => None,
        };
        let stands = match self.phase {
            Phase::Asks(Inquiry::Up) => "asks higher",
            Phase::Asks(_) => "takes over",
            Phase::Yields => "yields",
            Phase::Halted(_) | Phase::Reorganizes(_) => "halted",
            Phase::Normal(leader) if leader == self.me => "leads",
            Phase::Normal(_) => "follows",
        };
        let leads = leader == Some(self.me);
        Belief { leader, leads, until: None, token: None, stands }
    }

    fn name(message: &Message) -> &'static str {
        match message {
            Message::Ask(Inquiry::Up, _) => "are you up?",
            Message::Ask(Inquiry::Halt, _) => "halt",
            Message::Ask(Inquiry::Coordinator, _) => "I lead",
            Message::Ask(Inquiry::Ready, _) => "ready",
            Message::Ask(Inquiry::Normal, _) => "do you follow?",
            Message::Ask(Inquiry::There, _) => "do you lead?",
            Message::Answer(.., true) => "yes",
            Message::Answer(.., false) => "no",
        }
    }
}

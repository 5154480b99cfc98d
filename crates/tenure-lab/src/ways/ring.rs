//! The ring: a number goes round, and the highest one comes back to its owner.
//!
//! Source: E. Chang, R. Roberts, "An Improved Algorithm for Decentralized Extrema-Finding in
//! Circular Configurations of Processes", Communications of the ACM 22(5), 1979. Each node sends
//! its number to its neighbour. A node passes on what is higher than its own number and swallows
//! what is lower. The node that gets its own number back leads, and says so once around.
//!
//! The paper has no failures. What a ring needs to outlive them is added here as is usual: each
//! message is acknowledged, a neighbour that does not answer is skipped, and each election has a
//! round, so that the number of a node that died on the way does not stop the next one. Neighbours
//! ask each other whether they are there; a node that skips another one asks for that one, too.

use core::time::Duration;
use std::{collections::VecDeque, sync::Arc};
use tenure_core::Moment;

use crate::port::{Belief, Hands, Machine};

/// A neighbour that does not answer for so long is asked again, and then skipped.
const ANSWER: Duration = Duration::from_millis(50);
const ATTEMPTS: u32 = 2;
/// Neighbours ask each other so often.
const CHECK: Duration = Duration::from_millis(250);
/// Nodes that are skipped are asked so often whether they are back.
const SEARCH: Duration = Duration::from_secs(1);
/// An election that takes longer has lost its messages: this, and as much for each node as it may
/// take.
const PATIENCE: Duration = Duration::from_secs(1);
const PER_NODE: Duration = Duration::from_millis(15);

/// What goes round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Going {
    /// The number of a node that wants to lead.
    Number(usize),
    /// The number of the leader.
    Leader(usize),
}

impl Going {
    const fn owner(self) -> usize {
        match self {
            Self::Number(owner) | Self::Leader(owner) => owner,
        }
    }
}

/// What neighbours say to each other.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Message {
    /// Passed on, in this round, under a number of the sender's.
    Pass(u32, Going, u64),
    /// The `Pass` with this number arrived. The round is that of the node that took it.
    Taken(u64, u32),
    /// Are you there?
    Ping,
    /// Yes.
    Pong,
}

/// One node.
#[derive(Debug)]
pub(crate) struct Ring {
    me: usize,
    /// The nodes in the order of the ring, and where each of them is.
    order: Arc<(Vec<usize>, Vec<usize>)>,
    /// How many places further the neighbour is: more than one when others are skipped.
    step: usize,
    round: u32,
    /// The highest number that this node sent in this round.
    sent: Option<usize>,
    leader: Option<usize>,
    /// In which round it last said who leads.
    told: u32,
    /// Not acknowledged yet, the oldest first.
    open: VecDeque<(u64, u32, Going)>,
    numbers: u64,
    attempts: u32,
    /// The neighbour must have answered by then.
    answer_by: Option<Moment>,
    check_at: Moment,
    search_at: Moment,
    give_up_at: Moment,
}

impl Ring {
    /// A node of a ring of this order.
    #[must_use]
    pub(crate) fn new(me: usize, order: Arc<(Vec<usize>, Vec<usize>)>) -> Self {
        Self {
            me,
            order,
            step: 1,
            round: 0,
            sent: None,
            leader: None,
            told: 0,
            open: VecDeque::new(),
            numbers: 0,
            attempts: 0,
            answer_by: None,
            check_at: Moment::default(),
            search_at: Moment::default(),
            give_up_at: Moment::default(),
        }
    }

    fn nodes(&self) -> usize {
        self.order.0.len()
    }

    fn after(&self, step: usize) -> usize {
        self.order.0[(self.order.1[self.me] + step) % self.nodes()]
    }

    fn next(&self) -> usize {
        self.after(self.step)
    }

    /// How many places further a node is.
    fn steps_to(&self, other: usize) -> usize {
        (self.order.1[other] + self.nodes() - self.order.1[self.me]) % self.nodes()
    }

    fn patience(&self) -> Duration {
        let nodes = u32::try_from(self.nodes()).unwrap_or(u32::MAX);
        PATIENCE + PER_NODE * 2 * nodes
    }

    /// Begins a round of its own.
    fn elect(&mut self, hands: &mut Hands<Message>) {
        self.enter(self.round + 1, hands.now);
        self.join(self.me, hands);
    }

    fn enter(&mut self, round: u32, now: Moment) {
        self.round = round;
        // Everybody asks the nearest neighbour again: a round that skips a node that is back gives
        // a second leader.
        (self.step, self.attempts) = (1, 0);
        self.sent = None;
        self.open.retain(|(_, old, _)| *old >= round);
        self.give_up_at = now + self.patience();
    }

    /// Passes a number on, or this node's own in its stead.
    fn join(&mut self, number: usize, hands: &mut Hands<Message>) {
        if number > self.me && self.leader == Some(self.me) {
            // A higher node will lead: this one stops before that one can begin.
            self.leader = None;
        }
        let number = number.max(self.me);
        if self.sent.is_none_or(|sent| number > sent) {
            self.sent = Some(number);
            self.pass(Going::Number(number), hands);
        }
    }

    fn pass(&mut self, going: Going, hands: &mut Hands<Message>) {
        // The owner may be back: a node that skips it tries it first, or the number would go round
        // for ever.
        let steps = self.steps_to(going.owner());
        if steps > 0 && steps < self.step {
            self.step = steps;
            self.attempts = 0;
        }
        if self.next() == self.me {
            return self.came_back(going, hands);
        }
        self.numbers += 1;
        self.open.push_back((self.numbers, self.round, going));
        // The neighbour may have started just now: what it did not answer before says nothing.
        self.answer_by = Some(hands.now + ANSWER);
        hands.send(self.next(), Message::Pass(self.round, going, self.numbers));
    }

    fn came_back(&mut self, going: Going, hands: &mut Hands<Message>) {
        // Not when a higher node has joined meanwhile.
        if going == Going::Number(self.me) && self.sent == Some(self.me) {
            self.leader = Some(self.me);
            if self.next() != self.me {
                self.pass(Going::Leader(self.me), hands);
            }
        }
    }

    fn passed(&mut self, round: u32, going: Going, hands: &mut Hands<Message>) {
        if round < self.round {
            return;
        }
        if round > self.round {
            self.enter(round, hands.now);
        }
        match going {
            _ if going.owner() == self.me => self.came_back(going, hands),
            Going::Number(number) => self.join(number, hands),
            // The announced leader ranks lower, so it does not know of this node.
            Going::Leader(leader) if leader < self.me => self.elect(hands),
            // Overtaken by a higher number, which went another way around a node that was skipped.
            Going::Leader(leader) if self.sent.is_some_and(|sent| leader < sent) => {}
            Going::Leader(leader) => {
                let known = self.leader.replace(leader) == Some(leader);
                if !known || self.told != round {
                    self.told = round;
                    self.pass(going, hands);
                }
            }
        }
    }

    /// The neighbour does not answer: it is skipped, and what it did not take goes to the next one.
    fn skip(&mut self, hands: &mut Hands<Message>) {
        let gone = self.next();
        self.step = if self.step >= self.nodes() { self.nodes() } else { self.step + 1 };
        (self.attempts, self.answer_by) = (0, None);
        let open = std::mem::take(&mut self.open);
        if self.leader == Some(gone) || open.iter().any(|(.., going)| going.owner() == gone) {
            if self.leader == Some(gone) {
                self.leader = None;
            }
            // Only this one is surely gone.
            let step = self.step;
            self.enter(self.round + 1, hands.now);
            self.step = step;
            return self.join(self.me, hands);
        }
        for (.., going) in open {
            self.pass(going, hands);
        }
        // Perhaps that one is gone as well.
        if self.open.is_empty() && self.next() != self.me {
            self.ping(hands);
        }
    }

    fn ping(&mut self, hands: &mut Hands<Message>) {
        self.answer_by.get_or_insert(hands.now + ANSWER);
        hands.send(self.next(), Message::Ping);
    }

    fn is_there(&mut self, from: usize, hands: &mut Hands<Message>) {
        let steps = self.steps_to(from);
        if steps < self.step {
            // The sender was skipped. It hears who leads, and says so if it ranks higher.
            (self.step, self.attempts, self.answer_by) = (steps, 0, None);
            match self.leader {
                Some(leader) => self.pass(Going::Leader(leader), hands),
                None => self.elect(hands),
            }
        } else if steps == self.step && self.open.is_empty() {
            (self.attempts, self.answer_by) = (0, None);
        }
    }
}

impl Machine for Ring {
    type Message = Message;
    const CONNECTED: bool = false;

    fn start(&mut self, hands: &mut Hands<Message>) {
        // Acknowledgements of an older life may still come.
        let numbers = self.numbers;
        *self = Self { numbers, ..Self::new(self.me, Arc::clone(&self.order)) };
        self.check_at = hands.now + CHECK;
        self.search_at = hands.now + SEARCH;
        self.elect(hands);
    }

    fn receive(&mut self, from: usize, message: Message, hands: &mut Hands<Message>) {
        match message {
            Message::Pass(round, going, number) => {
                hands.send(from, Message::Taken(number, self.round));
                self.passed(round, going, hands);
            }
            Message::Taken(number, round) => {
                self.open.retain(|(open, ..)| *open != number);
                (self.attempts, self.answer_by) = (0, None);
                if !self.open.is_empty() {
                    self.answer_by = Some(hands.now + ANSWER);
                }
                if round > self.round {
                    // The others are further: what was passed on counted for nothing.
                    self.enter(round, hands.now);
                    self.join(self.me, hands);
                }
            }
            Message::Ping => hands.send(from, Message::Pong),
            Message::Pong => self.is_there(from, hands),
        }
    }

    fn wake(&mut self, hands: &mut Hands<Message>) {
        let now = hands.now;
        if self.answer_by.is_some_and(|by| by <= now) {
            self.attempts += 1;
            if self.attempts >= ATTEMPTS {
                self.skip(hands);
            } else {
                self.answer_by = Some(now + ANSWER);
                for (number, round, going) in &self.open {
                    hands.send(self.next(), Message::Pass(*round, *going, *number));
                }
                if self.open.is_empty() {
                    hands.send(self.next(), Message::Ping);
                }
            }
        }
        if self.check_at <= now {
            self.check_at = now + CHECK;
            if self.open.is_empty() && self.next() != self.me {
                self.ping(hands);
            }
        }
        if self.search_at <= now {
            self.search_at = now + SEARCH;
            for step in 1..self.step.min(self.nodes()) {
                hands.send(self.after(step), Message::Ping);
            }
        }
        if self.leader.is_none() && self.give_up_at <= now {
            self.elect(hands);
        }
    }

    fn next_deadline(&self) -> Option<Moment> {
        let give_up = self.leader.is_none().then_some(self.give_up_at);
        [self.answer_by, give_up, Some(self.check_at.min(self.search_at))]
            .into_iter()
            .flatten()
            .min()
    }

    fn belief(&self, _now: Moment) -> Belief {
        let leads = self.leader == Some(self.me);
        let stands = match self.leader {
            Some(_) if leads => "leads",
            Some(_) => "follows",
            None => "elects",
        };
        Belief { leader: self.leader, leads, until: None, token: None, stands }
    }

    fn name(message: &Message) -> &'static str {
        match message {
            Message::Pass(_, Going::Number(_), _) => "a number",
            Message::Pass(_, Going::Leader(_), _) => "the leader's number",
            Message::Taken(..) => "taken",
            Message::Ping => "are you there?",
            Message::Pong => "yes",
        }
    }
}

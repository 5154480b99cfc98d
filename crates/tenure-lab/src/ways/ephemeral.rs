//! The lowest ephemeral node, as with ZooKeeper.
//!
//! Source: "ZooKeeper Recipes and Solutions", section Leader Election, of ZooKeeper's
//! documentation. Each candidate creates a node that is numbered, and that is gone when its session
//! ends. The lowest number leads; every other candidate watches the one before its own. Here
//! candidates watch the lowest one, too, because they want to know who leads. A candidate that has
//! not heard the ensemble for two thirds of its session takes itself for disconnected and stops, as
//! Curator advises.
//!
//! The ensemble is one more machine that never fails and stays with the larger part of a cut
//! network: what is shown is the recipe, not the replication behind it.

use core::time::Duration;
use std::{collections::BTreeMap, sync::Arc};
use tenure_core::Moment;

use crate::port::{Belief, Hands, Machine};

/// Length of a session.
const SESSION: Duration = Duration::from_secs(2);
/// A client says something at least this often.
const PING: Duration = Duration::from_millis(667);
/// Without an answer for so long a client is disconnected.
const DISCONNECTED: Duration = Duration::from_millis(1333);

/// What clients and the ensemble say to each other.
#[derive(Debug, Clone)]
pub(crate) enum Message {
    /// Opens a session, or takes this one up again.
    Connect(Option<u64>),
    /// The session.
    Connected(u64),
    /// The session is over.
    Expired(u64),
    /// I am here.
    Ping(u64),
    /// So am I.
    Pong(u64),
    /// Creates a numbered node that ends with the session.
    Create(u64),
    /// The number of the node that was created.
    Created(u64, u64),
    /// Which nodes are there?
    Children(u64),
    /// These, each with the candidate that it belongs to.
    These(u64, Arc<BTreeMap<u64, usize>>),
    /// Tell me when this node goes.
    Watch(u64, u64),
    /// The watched node is gone.
    Gone,
    /// Ends the session.
    Close(u64),
}

/// A candidate, or the ensemble.
#[derive(Debug)]
pub(crate) enum Ephemeral {
    /// A candidate.
    Client(Client),
    /// The ensemble.
    Ensemble(Ensemble),
}

/// A candidate.
#[derive(Debug)]
pub(crate) struct Client {
    me: usize,
    ensemble: usize,
    session: Option<u64>,
    number: Option<u64>,
    leader: Option<usize>,
    /// The lowest number when it last looked: its own.
    lowest: bool,
    heard: Moment,
    /// The client has seen that it is disconnected.
    alone: bool,
    ping_at: Moment,
}

/// The ensemble.
#[derive(Debug, Default)]
pub(crate) struct Ensemble {
    sessions: BTreeMap<u64, (usize, Moment)>,
    next_session: u64,
    next_number: u64,
    nodes: Arc<BTreeMap<u64, usize>>,
    owners: BTreeMap<u64, u64>,
    watches: BTreeMap<u64, Vec<usize>>,
    look_at: Moment,
}

impl Ephemeral {
    /// A candidate of so many, or, with the number after the last one, the ensemble.
    #[must_use]
    pub(crate) fn new(me: usize, nodes: usize) -> Self {
        if me == nodes {
            return Self::Ensemble(Ensemble::default());
        }
        Self::Client(Client::new(me, nodes))
    }
}

impl Client {
    const fn new(me: usize, ensemble: usize) -> Self {
        let start = Moment::from_nanos(0);
        Self {
            me,
            ensemble,
            session: None,
            number: None,
            leader: None,
            lowest: false,
            heard: start,
            alone: false,
            ping_at: start,
        }
    }

    fn is_connected(&self, now: Moment) -> bool {
        self.session.is_some() && now < self.heard + DISCONNECTED
    }

    fn receive(&mut self, message: Message, hands: &mut Hands<Message>) {
        let to = self.ensemble;
        match message {
            Message::Connected(session) if self.session == Some(session) => {}
            Message::Connected(session) => {
                self.session = Some(session);
                hands.send(to, Message::Create(session));
            }
            Message::Expired(session) if self.session == Some(session) => {
                *self = Self { heard: hands.now, ..Self::new(self.me, to) };
                hands.send(to, Message::Connect(None));
            }
            Message::Created(session, number) if self.session == Some(session) => {
                self.number = Some(number);
                hands.send(to, Message::Children(session));
            }
            Message::These(session, nodes) if self.session == Some(session) => {
                let Some(number) = self.number else { return };
                self.leader = nodes.first_key_value().map(|(_, owner)| *owner);
                self.lowest = nodes.keys().next() == Some(&number);
                let before = nodes.range(..number).next_back().map(|(before, _)| *before);
                let first = nodes.keys().next().copied().filter(|first| *first < number);
                let both = [before, first.filter(|first| Some(*first) != before)];
                for watched in both.into_iter().flatten() {
                    hands.send(to, Message::Watch(session, watched));
                }
            }
            Message::Gone => {
                if let Some(session) = self.session {
                    hands.send(to, Message::Children(session));
                }
            }
            Message::Pong(session) if self.session == Some(session) => {}
            _ => return,
        }
        (self.heard, self.alone) = (hands.now, false);
    }

    fn wake(&mut self, hands: &mut Hands<Message>) {
        self.alone = !self.is_connected(hands.now);
        if self.ping_at <= hands.now {
            self.ping_at = hands.now + PING;
            let ping = match self.session {
                Some(session) if self.is_connected(hands.now) => Message::Ping(session),
                session => Message::Connect(session),
            };
            hands.send(self.ensemble, ping);
        }
    }

    fn belief(&self, now: Moment) -> Belief {
        let connected = self.is_connected(now);
        let leads = connected && self.lowest;
        let stands = match (connected, leads) {
            (_, true) => "leads",
            (true, false) => "watches",
            (false, false) => "disconnected",
        };
        let leader = self.leader.filter(|_| connected);
        let until = leads.then(|| self.heard + DISCONNECTED);
        Belief { leader, leads, until, token: None, stands }
    }
}

impl Ensemble {
    fn receive(&mut self, from: usize, message: &Message, hands: &mut Hands<Message>) {
        let session = match *message {
            Message::Connect(None) => {
                self.next_session += 1;
                self.next_session
            }
            Message::Connect(Some(session))
            | Message::Ping(session)
            | Message::Create(session)
            | Message::Children(session)
            | Message::Watch(session, _)
            | Message::Close(session) => session,
            _ => return,
        };
        let is_new = matches!(message, Message::Connect(None));
        if !is_new && !self.sessions.contains_key(&session) {
            return hands.send(from, Message::Expired(session));
        }
        self.sessions.insert(session, (from, hands.now + SESSION));
        match *message {
            Message::Create(_) => {
                self.next_number += 1;
                Arc::make_mut(&mut self.nodes).insert(self.next_number, from);
                self.owners.insert(session, self.next_number);
                hands.send(from, Message::Created(session, self.next_number));
            }
            Message::Children(_) => {
                hands.send(from, Message::These(session, Arc::clone(&self.nodes)));
            }
            Message::Watch(_, node) if self.nodes.contains_key(&node) => {
                let watches = self.watches.entry(node).or_default();
                if !watches.contains(&from) {
                    watches.push(from);
                }
            }
            Message::Watch(..) => hands.send(from, Message::Gone),
            Message::Close(_) => self.end(session, hands),
            Message::Ping(_) => hands.send(from, Message::Pong(session)),
            _ => hands.send(from, Message::Connected(session)),
        }
    }

    fn end(&mut self, session: u64, hands: &mut Hands<Message>) {
        self.sessions.remove(&session);
        let Some(node) = self.owners.remove(&session) else { return };
        Arc::make_mut(&mut self.nodes).remove(&node);
        for watcher in self.watches.remove(&node).unwrap_or_default() {
            hands.send(watcher, Message::Gone);
        }
    }

    fn wake(&mut self, hands: &mut Hands<Message>) {
        self.look_at = hands.now + Duration::from_millis(50);
        let over = self.sessions.iter().filter(|(_, (_, until))| *until <= hands.now);
        let over: Vec<u64> = over.map(|(session, _)| *session).collect();
        for session in over {
            self.end(session, hands);
        }
    }
}

impl Machine for Ephemeral {
    type Message = Message;
    const CONNECTED: bool = true;

    fn start(&mut self, hands: &mut Hands<Message>) {
        match self {
            Self::Client(client) => {
                *client = Client::new(client.me, client.ensemble);
                client.ping_at = hands.now + PING;
                hands.send(client.ensemble, Message::Connect(None));
            }
            Self::Ensemble(ensemble) => ensemble.wake(hands),
        }
    }

    fn receive(&mut self, from: usize, message: Message, hands: &mut Hands<Message>) {
        match self {
            Self::Client(client) => client.receive(message, hands),
            Self::Ensemble(ensemble) => ensemble.receive(from, &message, hands),
        }
    }

    fn wake(&mut self, hands: &mut Hands<Message>) {
        match self {
            Self::Client(client) => client.wake(hands),
            Self::Ensemble(ensemble) => ensemble.wake(hands),
        }
    }

    fn leave(&mut self, hands: &mut Hands<Message>) {
        if let Self::Client(client) = self
            && let Some(session) = client.session.take()
        {
            hands.send(client.ensemble, Message::Close(session));
        }
    }

    fn next_deadline(&self) -> Option<Moment> {
        Some(match self {
            Self::Client(client) if !client.alone => {
                // A client also wakes at the moment from which it counts as disconnected.
                client.ping_at.min(client.heard + DISCONNECTED)
            }
            Self::Client(client) => client.ping_at,
            Self::Ensemble(ensemble) => ensemble.look_at,
        })
    }

    fn belief(&self, now: Moment) -> Belief {
        match self {
            Self::Client(client) => client.belief(now),
            Self::Ensemble(_) => Belief::default(),
        }
    }

    fn name(message: &Message) -> &'static str {
        match message {
            Message::Connect(_) => "connects",
            Message::Connected(_) => "a session",
            Message::Expired(_) => "your session is over",
            Message::Ping(_) => "I am here",
            Message::Pong(_) => "heard",
            Message::Create(_) => "a node for me",
            Message::Created(..) => "your number",
            Message::Children(_) => "which nodes are there?",
            Message::These(..) => "these",
            Message::Watch(..) => "tell me when it goes",
            Message::Gone => "it is gone",
            Message::Close(_) => "farewell",
        }
    }
}

//! ZooKeeper's leader election recipe: the lowest ephemeral node leads.
//!
//! Source: "ZooKeeper Recipes and Solutions", section Leader Election, in ZooKeeper's
//! documentation. Each candidate creates a sequential ephemeral node. The lowest one leads, and
//! every other candidate watches its predecessor. Here candidates also watch the lowest node, to
//! know who leads. As Curator advises, a candidate stops leading when it has had no contact with
//! the ensemble for two thirds of its session timeout.
//!
//! The ensemble is modelled as one extra machine that never fails and stays on the larger side of a
//! partition. This shows the recipe, not ZooKeeper's replication.

use core::time::Duration;
use std::{collections::BTreeMap, sync::Arc};
use tenure_core::Moment;

use crate::port::{Context, Machine, NodeView};

const SESSION_TIMEOUT: Duration = Duration::from_secs(2);
/// A third of the session timeout.
const PING_INTERVAL: Duration = Duration::from_millis(667);
/// A client considers itself disconnected after this long without a response.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(1333);

/// Messages between clients and the ensemble. The first number in each is the session id. A *node* here is
/// a ZooKeeper node (znode), which is identified by its sequence number.
#[derive(Debug, Clone)]
pub(crate) enum Message {
    /// Opens a session, or resumes the given one.
    Connect(Option<u64>),
    /// The session is established.
    Connected(u64),
    /// The session has expired.
    Expired(u64),
    /// A heartbeat.
    Ping(u64),
    /// The response to a heartbeat.
    Pong(u64),
    /// Creates a sequential ephemeral node.
    Create(u64),
    /// The sequence number of the created node.
    Created(u64, u64),
    /// Lists the nodes.
    GetChildren(u64),
    /// The nodes, each with its owner.
    ChildList(u64, Arc<BTreeMap<u64, usize>>),
    /// Watches a node for deletion.
    Watch(u64, u64),
    /// The watched node was deleted.
    Deleted,
    /// Ends the session.
    Close(u64),
}

/// A candidate, or the ensemble.
#[derive(Debug)]
pub(crate) enum EphemeralMachine {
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
    sequence: Option<u64>,
    leader: Option<usize>,
    /// Whether this client's node was the lowest in the last listing.
    is_lowest: bool,
    last_contact: Moment,
    /// The client has noticed that it is disconnected.
    disconnected: bool,
    next_ping_at: Moment,
}

/// The ensemble.
#[derive(Debug, Default)]
pub(crate) struct Ensemble {
    /// The client and the expiry of each session.
    sessions: BTreeMap<u64, (usize, Moment)>,
    next_session: u64,
    next_sequence: u64,
    /// The client that owns each sequence number.
    nodes: Arc<BTreeMap<u64, usize>>,
    node_by_session: BTreeMap<u64, u64>,
    watches: BTreeMap<u64, Vec<usize>>,
    next_expiry_check: Moment,
}

impl EphemeralMachine {
    /// Creates candidate `me`, or the ensemble if `me` equals `nodes`.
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
            sequence: None,
            leader: None,
            is_lowest: false,
            last_contact: start,
            disconnected: false,
            next_ping_at: start,
        }
    }

    fn is_connected(&self, now: Moment) -> bool {
        self.session.is_some() && now < self.last_contact + DISCONNECT_TIMEOUT
    }

    fn receive(&mut self, message: Message, ctx: &mut Context<Message>) {
        let ensemble_index = self.ensemble;
        match message {
            Message::Connected(session) if self.session == Some(session) => {}
            Message::Connected(session) => {
                self.session = Some(session);
                ctx.send(ensemble_index, Message::Create(session));
            }
            Message::Expired(session) if self.session == Some(session) => {
                *self = Self { last_contact: ctx.now, ..Self::new(self.me, ensemble_index) };
                ctx.send(ensemble_index, Message::Connect(None));
            }
            Message::Created(session, sequence) if self.session == Some(session) => {
                self.sequence = Some(sequence);
                ctx.send(ensemble_index, Message::GetChildren(session));
            }
            Message::ChildList(session, nodes) if self.session == Some(session) => {
                let Some(sequence) = self.sequence else { return };
                self.leader = nodes.first_key_value().map(|(_, owner)| *owner);
                self.is_lowest = nodes.keys().next() == Some(&sequence);
                let predecessor =
                    nodes.range(..sequence).next_back().map(|(predecessor, _)| *predecessor);
                let lowest = nodes.keys().next().copied().filter(|lowest| *lowest < sequence);
                let to_watch = [predecessor, lowest.filter(|lowest| Some(*lowest) != predecessor)];
                for watched in to_watch.into_iter().flatten() {
                    ctx.send(ensemble_index, Message::Watch(session, watched));
                }
            }
            Message::Deleted => {
                if let Some(session) = self.session {
                    ctx.send(ensemble_index, Message::GetChildren(session));
                }
            }
            Message::Pong(session) if self.session == Some(session) => {}
            _ => return,
        }
        // Every message that was accepted above counts as contact, including those with an empty arm.
        (self.last_contact, self.disconnected) = (ctx.now, false);
    }

    fn wake(&mut self, ctx: &mut Context<Message>) {
        self.disconnected = !self.is_connected(ctx.now);
        if self.next_ping_at <= ctx.now {
            self.next_ping_at = ctx.now + PING_INTERVAL;
            let ping = match self.session {
                Some(session) if self.is_connected(ctx.now) => Message::Ping(session),
                session => Message::Connect(session),
            };
            ctx.send(self.ensemble, ping);
        }
    }

    fn view(&self, now: Moment) -> NodeView {
        let connected = self.is_connected(now);
        let leads = connected && self.is_lowest;
        let label = match (connected, leads) {
            (_, true) => "leads",
            (true, false) => "watches",
            (false, false) => "disconnected",
        };
        let leader = self.leader.filter(|_| connected);
        let expires_at = leads.then(|| self.last_contact + DISCONNECT_TIMEOUT);
        NodeView { leader, leads, until: expires_at, token: None, stands: label }
    }
}

impl Ensemble {
    fn receive(&mut self, from: usize, message: &Message, ctx: &mut Context<Message>) {
        let session = match *message {
            Message::Connect(None) => {
                self.next_session += 1;
                self.next_session
            }
            Message::Connect(Some(session))
            | Message::Ping(session)
            | Message::Create(session)
            | Message::GetChildren(session)
            | Message::Watch(session, _)
            | Message::Close(session) => session,
            _ => return,
        };
        let is_new = matches!(message, Message::Connect(None));
        if !is_new && !self.sessions.contains_key(&session) {
            return ctx.send(from, Message::Expired(session));
        }
        self.sessions.insert(session, (from, ctx.now + SESSION_TIMEOUT));
        match *message {
            Message::Create(_) => {
                self.next_sequence += 1;
                Arc::make_mut(&mut self.nodes).insert(self.next_sequence, from);
                self.node_by_session.insert(session, self.next_sequence);
                ctx.send(from, Message::Created(session, self.next_sequence));
            }
            Message::GetChildren(_) => {
                ctx.send(from, Message::ChildList(session, Arc::clone(&self.nodes)));
            }
            Message::Watch(_, node) if self.nodes.contains_key(&node) => {
                let watches = self.watches.entry(node).or_default();
                if !watches.contains(&from) {
                    watches.push(from);
                }
            }
            Message::Watch(..) => ctx.send(from, Message::Deleted),
            Message::Close(_) => self.close_session(session, ctx),
            Message::Ping(_) => ctx.send(from, Message::Pong(session)),
            _ => ctx.send(from, Message::Connected(session)),
        }
    }

    fn close_session(&mut self, session: u64, ctx: &mut Context<Message>) {
        self.sessions.remove(&session);
        let Some(node) = self.node_by_session.remove(&session) else { return };
        Arc::make_mut(&mut self.nodes).remove(&node);
        for watcher in self.watches.remove(&node).unwrap_or_default() {
            ctx.send(watcher, Message::Deleted);
        }
    }

    fn wake(&mut self, ctx: &mut Context<Message>) {
        self.next_expiry_check = ctx.now + Duration::from_millis(50);
        let expired = self.sessions.iter().filter(|(_, (_, expires_at))| *expires_at <= ctx.now);
        let expired: Vec<u64> = expired.map(|(session, _)| *session).collect();
        for session in expired {
            self.close_session(session, ctx);
        }
    }
}

impl Machine for EphemeralMachine {
    type Message = Message;
    const CONNECTED: bool = true;

    fn start(&mut self, ctx: &mut Context<Message>) {
        match self {
            Self::Client(client) => {
                *client = Client::new(client.me, client.ensemble);
                client.next_ping_at = ctx.now + PING_INTERVAL;
                ctx.send(client.ensemble, Message::Connect(None));
            }
            Self::Ensemble(ensemble) => ensemble.wake(ctx),
        }
    }

    fn receive(&mut self, from: usize, message: Message, ctx: &mut Context<Message>) {
        match self {
            Self::Client(client) => client.receive(message, ctx),
            Self::Ensemble(ensemble) => ensemble.receive(from, &message, ctx),
        }
    }

    fn wake(&mut self, ctx: &mut Context<Message>) {
        match self {
            Self::Client(client) => client.wake(ctx),
            Self::Ensemble(ensemble) => ensemble.wake(ctx),
        }
    }

    fn leave(&mut self, ctx: &mut Context<Message>) {
        if let Self::Client(client) = self
            && let Some(session) = client.session.take()
        {
            ctx.send(client.ensemble, Message::Close(session));
        }
    }

    fn next_deadline(&self) -> Option<Moment> {
        Some(match self {
            Self::Client(client) if !client.disconnected => {
                // Also wake when the disconnect timeout expires.
                client.next_ping_at.min(client.last_contact + DISCONNECT_TIMEOUT)
            }
            Self::Client(client) => client.next_ping_at,
            Self::Ensemble(ensemble) => ensemble.next_expiry_check,
        })
    }

    fn belief(&self, now: Moment) -> NodeView {
        match self {
            Self::Client(client) => client.view(now),
            Self::Ensemble(_) => NodeView::default(),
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
            Message::GetChildren(_) => "which nodes are there?",
            Message::ChildList(..) => "these",
            Message::Watch(..) => "tell me when it goes",
            Message::Deleted => "it is gone",
            Message::Close(_) => "farewell",
        }
    }
}

//! A process's connection to a node: the shell around the [`Finder`] and the [`Line`] that ship.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{ClusterId, RequestId, View};
use tenure_protocol::{
    finder::{Address, ClientKind, Distance, Facts, Finder, Target},
    line::{Full, Line},
    wire::{ClientFrame, NodeFrame, Question, Reply},
};
use tenure_replica::Wish;

use super::{MS, World, net, process::Role};
use crate::{
    event::{Actor, Event, Happening, Item},
    faults::Kind,
    mutant::Mutant,
};

/// The request number of the shell's own probes.
const PROBE: u64 = u64::MAX;

impl Address for Actor {
    fn is_local(&self) -> bool {
        false
    }
}

/// An attempt that the finder has started.
#[derive(Debug)]
struct Attempt {
    target: Target<Actor>,
    needs_quorum: bool,
    /// Set while the node is asked to prove its quorum.
    conn: Option<u64>,
}

/// The connection of one process, and its attempts to get another.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) conn: Option<u64>,
    /// The connection that it had last.
    pub(crate) last: Option<u64>,
    pub(crate) finder: Finder<Actor>,
    attempts: BTreeMap<u64, Attempt>,
    has_responded: bool,
    /// No attempt succeeds before this true time.
    pub(crate) offline_until: u64,
    /// Until this true time the connection has no room for subscriptions, which are the long frames.
    pub(crate) full_until: u64,
    /// The requests that were sent, for the bug that none is sent twice.
    sent: BTreeSet<RequestId>,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            conn: None,
            last: None,
            finder: Finder::new(ClientKind::Client, Vec::new(), None, Duration::ZERO, 0),
            attempts: BTreeMap::new(),
            has_responded: false,
            offline_until: 0,
            full_until: 0,
            sent: BTreeSet::new(),
        }
    }
}

impl World {
    /// Gives a process that starts the addresses of all nodes, and of the relays unless it is one.
    pub(crate) fn start_link(&mut self, at: usize) {
        let role = self.processes[at].role;
        let relays = self.relays().filter(|_| role != Role::Relay).map(Actor::Process);
        let given = (0..self.nodes.len()).map(Actor::Node).chain(relays).collect();
        let kind = if role == Role::Relay { ClientKind::Relay } else { ClientKind::Client };
        let timeout = Duration::from_nanos(self.setup.limit());
        let seed = self.chance.draw();
        let mut finder = Finder::new(kind, given, Some(seed), timeout, seed);
        finder.set_observing(role == Role::Observer);
        self.processes[at].link.finder = finder;
        self.learn_voters(at);
    }

    /// Stands in for the node's list of voters: added members have no real addresses here.
    pub(crate) fn learn_voters(&mut self, at: usize) {
        let voters = (0..self.nodes.len()).filter(|node| !self.nodes[*node].retired);
        let voters = voters.map(Actor::Node).collect();
        self.processes[at].link.finder.learn(voters);
    }

    /// Starts and cancels attempts as the finder decides.
    pub(crate) fn advance_finder(&mut self, at: usize) {
        let me = Actor::Process(at);
        let now = self.moment(at);
        let link = &mut self.processes[at].link;
        let started = link.finder.advance(Facts::default(), now);
        let offline = link.offline_until.saturating_sub(self.now);
        let next = link.finder.next_deadline();
        let mut cancelled = Vec::new();
        link.attempts.retain(|id, attempt| {
            let is_running = link.finder.is_running(*id);
            cancelled.extend(attempt.conn.filter(|_| !is_running));
            is_running
        });
        for conn in cancelled {
            self.close(me, conn, net::Close::Finish);
        }
        if let Some(started) = started
            && let Some(target) = started.target
        {
            let wait = offline + self.round_trip(self.host(me), self.host(target.address));
            let attempt = Attempt { target, needs_quorum: started.needs_quorum, conn: None };
            self.processes[at].link.attempts.insert(started.id, attempt);
            self.after(wait, Event::at(me, self.life(me), Happening::Connect(started.id)));
        }
        if let Some(next) = next {
            self.alarm(me, self.process_when(at, next.max(now)));
        }
    }

    /// Handles what concerns the connection itself. Returns the event if it is for the application.
    pub(crate) fn at_link(&mut self, at: usize, what: Happening) -> Option<Happening> {
        let link = &self.processes[at].link;
        let attempt_on = |conn: &u64| {
            link.attempts.iter().find(|(_, attempt)| attempt.conn == Some(*conn)).map(|(id, _)| *id)
        };
        match &what {
            Happening::Connect(id) => self.try_connect(at, *id),
            Happening::ConnectTimeout(id) => self.attempt_failed(at, *id),
            Happening::Down { conn } if link.conn == Some(*conn) => {
                self.link_down(at, net::Close::Finish, 0);
            }
            Happening::Down { conn } => match attempt_on(conn) {
                Some(id) => self.attempt_failed(at, id),
                None => return Some(what),
            },
            Happening::Heard { conn, item: Item::ToClient(frame) } => {
                match (attempt_on(conn), &**frame) {
                    (Some(id), NodeFrame::Answer { reply: Reply::Confirmed, .. }) => {
                        self.link_up(at, id);
                    }
                    (Some(id), _) => self.attempt_failed(at, id),
                    (None, frame) if link.conn == Some(*conn) => {
                        return self.on_response(at, *conn, frame).then_some(what);
                    }
                    (None, _) => {}
                }
            }
            _ => return Some(what),
        }
        None
    }

    /// Returns whether the frame is for the application.
    fn on_response(&mut self, at: usize, conn: u64, frame: &NodeFrame) -> bool {
        self.processes[at].link.has_responded = true;
        self.pin_founding(at, conn);
        match frame {
            NodeFrame::Answer { number: PROBE, reply } => {
                if let Reply::View(sighting) = reply {
                    self.on_view(at, &sighting.view);
                }
                return false;
            }
            NodeFrame::Push(push) => self.on_view(at, &push.sighting.view),
            _ => {}
        }
        true
    }

    fn on_view(&mut self, at: usize, view: &View) {
        let now = self.moment(at);
        let is_planted = self.mutated(Mutant::OutageTakenForOverload);
        let finder = &mut self.processes[at].link.finder;
        if !is_planted {
            finder.set_has_quorum(*view != View::Unknown, now);
        } else if *view == View::Unknown {
            finder.late(now);
        }
    }

    fn founding_of(&self, server: Actor) -> Option<ClusterId> {
        match server {
            _ if self.mutated(Mutant::FoundingIgnored) => None,
            Actor::Node(at) => Some(self.nodes[at].replica.as_ref()?.ledger().lineage()?.founding),
            Actor::Process(at) => self.processes[at].link.finder.founding(),
        }
    }

    /// A node sends its founding id with the welcome, or as soon as it knows it.
    fn pin_founding(&mut self, at: usize, conn: u64) {
        let server = self.net.other(conn, Actor::Process(at));
        let server = server.filter(|end| self.life(end.who) == end.life);
        if let Some(founding) = server.and_then(|end| self.founding_of(end.who)) {
            self.processes[at].link.finder.set_founding(founding);
        }
    }

    /// The handshake of an attempt would end now.
    fn try_connect(&mut self, at: usize, id: u64) {
        let me = Actor::Process(at);
        let Some(attempt) = self.processes[at].link.attempts.get(&id) else { return };
        let there = attempt.target.address;
        let needs_quorum = attempt.needs_quorum;
        let [mine, theirs] = [me, there].map(|who| self.host(who));
        let is_dark = self.net.blocked(mine, theirs)
            || self.net.blocked(theirs, mine)
            || self.net.hosts[theirs].down
            || self.is_paused(there);
        let timeout = Event::at(me, self.life(me), Happening::ConnectTimeout(id));
        if is_dark {
            self.trace.line(self.now, || format!("p{at} gets no response from {there:?}"));
            return self.after(self.setup.limit(), timeout);
        }
        if !self.is_up(there) || !self.processes[at].link.finder.accepts(self.founding_of(there)) {
            self.trace.line(self.now, || format!("p{at} cannot use {there:?}"));
            return self.attempt_failed(at, id);
        }
        let conn = self.connect(net::Line::Client, me, there);
        // Connecting runs both ends, and the finder may have cancelled the attempt meanwhile.
        let Some(attempt) = self.processes[at].link.attempts.get_mut(&id) else {
            return self.close(me, conn, net::Close::Finish);
        };
        attempt.conn = Some(conn);
        if needs_quorum {
            self.post_on(at, conn, ClientFrame { number: PROBE, question: Question::Confirm });
            self.after(self.setup.limit(), timeout);
        } else {
            self.link_up(at, id);
        }
    }

    fn attempt_failed(&mut self, at: usize, id: u64) {
        let finder = &mut self.processes[at].link.finder;
        if finder.finished(id) && !finder.has_socket() {
            finder.failed();
        }
    }

    /// An attempt has succeeded: its connection replaces the current one.
    fn link_up(&mut self, at: usize, id: u64) {
        let attempt = self.processes[at].link.attempts.remove(&id);
        let Some(Attempt { target, conn: Some(conn), .. }) = attempt else { return };
        self.disconnect(at, net::Close::Finish);
        self.trace.line(self.now, || format!("p{at} reaches {:?}", target.address));
        self.pin_founding(at, conn);
        self.learn_voters(at);
        let now = self.moment(at);
        let is_here = self.host(target.address) == self.processes[at].host;
        let process = &mut self.processes[at];
        let link = &mut process.link;
        let distance = if is_here { Distance::Here } else { Distance::Elsewhere };
        link.finder.connected(Some(target), distance, now);
        link.conn = Some(conn);
        link.last = Some(conn);
        link.has_responded = false;
        if self.chance.permille(self.faults.full_links) {
            self.counts.add(Kind::FullLink);
            link.full_until = link.full_until.max(self.now + self.chance.below(1000 * MS));
        }
        match &mut process.relay {
            Some(relay) => relay.machine.connected(now),
            None => process.line.connected(now),
        }
    }

    fn disconnect(&mut self, at: usize, how: net::Close) {
        let process = &mut self.processes[at];
        let Some(conn) = process.link.conn.take() else { return };
        match &mut process.relay {
            Some(relay) => relay.machine.disconnected("the connection has ended"),
            None => process.line.disconnected(),
        }
        self.trace.line(self.now, || format!("p{at} loses its connection"));
        self.close(Actor::Process(at), conn, how);
    }

    /// The connection ends, and the next one takes at least `wait`.
    pub(crate) fn link_down(&mut self, at: usize, how: net::Close, wait: u64) {
        if self.processes[at].link.conn.is_some() {
            self.disconnect(at, how);
            let link = &mut self.processes[at].link;
            link.offline_until = self.now + wait;
            link.finder.lost(link.has_responded);
            self.advance_finder(at);
        }
    }

    /// A response is overdue. As a fault, the connection sometimes breaks at this very moment.
    pub(crate) fn on_late(&mut self, at: usize) {
        let now = self.moment(at);
        self.processes[at].link.finder.late(now);
        let election = self.setup.elections[0].clone();
        self.post(at, ClientFrame { number: PROBE, question: Question::View { election } });
        if self.processes[at].link.conn.is_some() && self.chance.permille(self.faults.detours) {
            self.counts.add(Kind::Detour);
            self.link_down(at, net::Close::Finish, 0);
        }
    }

    /// Sends a frame to the connected node, if there is one.
    pub(crate) fn post(&mut self, at: usize, frame: ClientFrame) {
        if let Some(conn) = self.processes[at].link.conn {
            self.post_on(at, conn, frame);
        }
    }

    fn post_on(&mut self, at: usize, conn: u64, frame: ClientFrame) {
        let never_repeats = self.mutated(Mutant::NeverRepeats);
        let link = &mut self.processes[at].link;
        let latest = self.law.latest();
        match &frame.question {
            Question::Confirm => self.law.current.asked(conn, frame.number, latest),
            Question::Renew { .. } | Question::KeepAlive { .. } => {
                self.law.renewed.asked(conn, frame.number, latest);
            }
            Question::Wish { request, .. } if never_repeats && !link.sent.insert(*request) => {
                return;
            }
            _ => {}
        }
        self.transmit(Actor::Process(at), conn, Item::FromClient(Box::new(frame)));
    }

    /// Sends what the line of a process has due.
    pub(crate) fn send_due(&mut self, at: usize) {
        let now = self.moment(at);
        let only_renewals = self.mutated(Mutant::OnlyRenewalsAreLate);
        let line = &mut self.processes[at].line;
        if line.is_late(now) && (line.awaits_renewal() || !only_renewals) {
            self.on_late(at);
        }
        let is_full = !self.calm && self.now < self.processes[at].link.full_until;
        let mut line: Line = std::mem::take(&mut self.processes[at].line);
        line.send(now, |frame| match frame.question {
            Question::Subscribe { .. } if is_full => Err(Full),
            _ => {
                self.post(at, frame);
                Ok(())
            }
        });
        self.processes[at].line = line;
    }

    /// A process wishes something after a while, or on its next connection if that comes first.
    pub(crate) fn ask(&mut self, at: usize, request: RequestId, wish: Wish, wait: Duration) {
        let from = self.moment(at) + wait;
        self.law.acknowledged.asked(request);
        self.processes[at].line.ask(request, wish, from);
    }

    /// A question that is not repeated.
    pub(crate) fn ask_once(&mut self, at: usize, question: Question) {
        let number = self.processes[at].line.number();
        self.post(at, ClientFrame { number, question });
    }
}

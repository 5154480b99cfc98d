//! A voter of the quorum that ships: the real [`Replica`], with a disk and connections around it.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use tenure_core::{
    Moment, NodeId, NodeName, WallTime,
    ledger::{Event, Ledger, Members},
};
use tenure_replica::{
    Answer, Config, Input, Now, Output, PeerBody, PeerFrame, Persist, RaftRole, Replica, Restored,
};

use crate::port::Hands;

/// A flush of a disk.
const FLUSH: Duration = Duration::from_micros(500);
/// A voter that has not answered is greeted again.
const GREET: Duration = Duration::from_millis(500);

/// What voters say to each other.
#[derive(Debug, Clone)]
pub(crate) enum Peer {
    /// A connection begins.
    Hello,
    /// The answer to `Hello`: the connection is there.
    Welcome,
    /// A frame of the replica.
    Frame(Box<PeerFrame>),
}

impl Peer {
    /// What the message is called.
    pub(super) fn name(&self) -> &'static str {
        let Self::Frame(frame) = self else { return "connects" };
        match &frame.body {
            PeerBody::Raft(message) => message.name(),
            PeerBody::Ping(_) => "ping",
            PeerBody::Wishes(_) => "wishes",
            PeerBody::Confirm { .. } => "do you still lead?",
            PeerBody::Confirmed { .. } => "I still lead",
            _ => "word between voters",
        }
    }
}

/// What a replica said, for its owner.
#[derive(Debug)]
pub(super) enum Report {
    Answer { client: u64, number: u64, answer: Answer },
    Shows(Vec<Event>),
    Over,
}

#[derive(Debug)]
pub(super) struct Voter {
    me: usize,
    voters: usize,
    seed: u64,
    lives: u64,
    pub(super) replica: Option<Replica>,
    disk: Restored,
    /// Down to this its time-out and its heartbeat follow what it measures. None: both are fixed.
    pub(super) shortest_timeout: Option<Duration>,
    waiting: VecDeque<Persist>,
    writing: Vec<Persist>,
    flushed_at: Option<Moment>,
    met: BTreeSet<usize>,
    greet_at: Moment,
    pub(super) role: RaftRole,
    pub(super) term: u64,
    pub(super) leader: Option<usize>,
    pub(super) said: VecDeque<Report>,
}

fn id(at: usize) -> NodeId {
    // Nodes are numbered from one, so there is a number for each.
    NodeId::new(at as u64 + 1).unwrap_or_else(|| unreachable!("not zero"))
}

fn index(id: NodeId) -> usize {
    usize::try_from(id.get() - 1).unwrap_or(usize::MAX)
}

impl Voter {
    pub(super) fn new(me: usize, voters: usize, seed: u64) -> Self {
        Self {
            me,
            voters,
            seed,
            lives: 0,
            replica: None,
            disk: Restored::default(),
            shortest_timeout: None,
            waiting: VecDeque::new(),
            writing: Vec::new(),
            flushed_at: None,
            met: BTreeSet::new(),
            greet_at: Moment::default(),
            role: RaftRole::Follower,
            term: 0,
            leader: None,
            said: VecDeque::new(),
        }
    }

    pub(super) fn when(now: Moment) -> Now {
        let wall = WallTime::from_micros(1_700_000_000_000_000 + now.as_nanos() / 1000);
        Now { moment: now, wall }
    }

    /// A life begins with what the disk has.
    pub(super) fn start<M: From<Peer>>(&mut self, hands: &mut Hands<M>) {
        let disk = std::mem::take(&mut self.disk);
        let (lives, shortest_timeout) = (self.lives + 1, self.shortest_timeout);
        let fresh = Self::new(self.me, self.voters, self.seed);
        *self = Self { disk, lives, shortest_timeout, ..fresh };
        let names = (1..=self.voters).filter_map(|number| {
            Some((NodeName::new(format!("n{number}")).ok()?, format!("10.0.0.{number}:1")))
        });
        let founding = Ledger::new(Members::founding(names));
        let config = Config {
            voters: self.voters,
            keepers: usize::MAX,
            election_timeout_least: self.shortest_timeout,
            ..Config::new(id(self.me), self.me as u64 + 1)
        };
        let seed = tenure_world::mixed(self.seed ^ (self.me as u64) << 32 ^ lives);
        let now = Self::when(hands.now);
        // What this disk holds was written by a replica, and so it can be read.
        self.replica = Replica::start(config, self.disk.clone(), Some(founding), seed, now).ok();
        self.greet_at = hands.now;
        self.tick(hands);
    }

    pub(super) fn give<M: From<Peer>>(&mut self, input: Input, hands: &mut Hands<M>) {
        let Some(replica) = &mut self.replica else { return };
        replica.handle(input, Self::when(hands.now));
        while let Some(output) = self.replica.as_mut().and_then(Replica::poll) {
            self.carry_out(output, hands);
        }
    }

    fn carry_out<M: From<Peer>>(&mut self, output: Output, hands: &mut Hands<M>) {
        match output {
            Output::Persist(unit) => {
                self.waiting.push_back(unit);
                self.flush(hands.now);
            }
            Output::Encode(draft) => {
                let snapshot = draft.encode();
                self.give(Input::Encoded(snapshot), hands);
            }
            Output::Open(parcel) => self.give(Input::Opened(Box::new(parcel.open())), hands),
            Output::Send { to, frame } => {
                hands.send(index(to), Peer::Frame(Box::new(frame)).into());
            }
            Output::Reply { client, number, answer } => {
                self.said.push_back(Report::Answer { client, number, answer });
            }
            Output::Publish(changes) => self.said.push_back(Report::Shows(changes)),
            Output::Role { role, term, leader } => {
                (self.role, self.term, self.leader) = (role, term, leader.map(index));
            }
            Output::HandedOver | Output::Stop { .. } => self.said.push_back(Report::Over),
            // No founder asks for the others' directories here.
            Output::Founded(_) => {}
        }
    }

    /// One flush at a time; what comes meanwhile goes into the next one together.
    fn flush(&mut self, now: Moment) {
        if self.writing.is_empty() && !self.waiting.is_empty() {
            self.writing.extend(self.waiting.drain(..));
            self.flushed_at = Some(now + FLUSH);
        }
    }

    pub(super) fn hear<M: From<Peer>>(&mut self, from: usize, peer: Peer, hands: &mut Hands<M>) {
        match peer {
            Peer::Hello => {
                if !self.met.insert(from) {
                    // The peer came back: its old connection is gone.
                    self.give(Input::PeerLost { peer: id(from), proven: false }, hands);
                }
                self.give(Input::PeerUp(id(from)), hands);
                hands.send(from, Peer::Welcome.into());
            }
            Peer::Welcome => {
                if self.met.insert(from) {
                    self.give(Input::PeerUp(id(from)), hands);
                }
            }
            Peer::Frame(frame) => self.give(Input::Peer { link: id(from), frame: *frame }, hands),
        }
    }

    pub(super) fn tick<M: From<Peer>>(&mut self, hands: &mut Hands<M>) {
        if self.flushed_at.is_some_and(|at| at <= hands.now) {
            self.flushed_at = None;
            let mut last = None;
            for unit in std::mem::take(&mut self.writing) {
                last = Some(unit.number);
                self.disk.apply(unit);
            }
            self.flush(hands.now);
            if let Some(last) = last {
                self.give(Input::Persisted(last), hands);
            }
        }
        if self.greet_at <= hands.now && self.met.len() + 1 < self.voters {
            self.greet_at = hands.now + GREET;
            for other in 0..self.voters {
                if other != self.me && !self.met.contains(&other) {
                    hands.send(other, Peer::Hello.into());
                }
            }
        }
        self.give(Input::Tick, hands);
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        let replica = self.replica.as_ref()?.next_deadline();
        let greet = (self.met.len() + 1 < self.voters).then_some(self.greet_at);
        [Some(replica), self.flushed_at, greet].into_iter().flatten().min()
    }
}

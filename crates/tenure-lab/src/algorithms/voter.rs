//! A voter: the production [`Replica`], with a simulated disk and connections.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use tenure_core::{
    Moment, NodeId, NodeName, WallTime,
    ledger::{Event, Ledger, Members},
};
use tenure_replica::{
    Config, Input, Now, Output, PeerBody, PeerFrame, Persist, RaftRole, Replica, ReplicaResponse,
    Restored,
};

use crate::port::Context;

const FSYNC_LATENCY: Duration = Duration::from_micros(500);
/// How often to retry connecting to a voter that has not responded.
const HELLO_INTERVAL: Duration = Duration::from_millis(500);

/// Messages between voters.
#[derive(Debug, Clone)]
pub(crate) enum PeerMessage {
    /// Opens a connection.
    Hello,
    /// Accepts the connection.
    Welcome,
    /// A replica frame.
    Frame(Box<PeerFrame>),
}

impl PeerMessage {
    /// The display name of the message.
    pub(super) fn name(&self) -> &'static str {
        let Self::Frame(frame) = self else { return "connects" };
        match &frame.body {
            PeerBody::Raft(message) => message.name(),
            PeerBody::Ping(_) => "ping",
            PeerBody::Writes(_) => "writes",
            PeerBody::Confirm { .. } => "do you still lead?",
            PeerBody::Confirmed { .. } => "I still lead",
            _ => "word between voters",
        }
    }
}

/// A replica output that the voter's owner handles.
#[derive(Debug)]
pub(super) enum ReplicaEvent {
    Response { client: u64, number: u64, response: ReplicaResponse },
    Published(Vec<Event>),
    Stopped,
}

#[derive(Debug)]
pub(super) struct Voter {
    me: usize,
    voter_count: usize,
    seed: u64,
    incarnation: u64,
    pub(super) replica: Option<Replica>,
    disk: Restored,
    /// The lower bound for an adaptive election timeout. With `None`, the timeout and heartbeat are
    /// fixed.
    pub(super) min_election_timeout: Option<Duration>,
    queued_writes: VecDeque<Persist>,
    syncing_writes: Vec<Persist>,
    fsync_done_at: Option<Moment>,
    connected_peers: BTreeSet<usize>,
    next_hello_at: Moment,
    pub(super) role: RaftRole,
    pub(super) term: u64,
    pub(super) leader: Option<usize>,
    pub(super) events: VecDeque<ReplicaEvent>,
}

fn node_id(index: usize) -> NodeId {
    // Node ids start at one.
    NodeId::new(index as u64 + 1).unwrap_or_else(|| unreachable!("not zero"))
}

fn node_index(id: NodeId) -> usize {
    usize::try_from(id.get() - 1).unwrap_or(usize::MAX)
}

impl Voter {
    pub(super) fn new(me: usize, voter_count: usize, seed: u64) -> Self {
        Self {
            me,
            voter_count,
            seed,
            incarnation: 0,
            replica: None,
            disk: Restored::default(),
            min_election_timeout: None,
            queued_writes: VecDeque::new(),
            syncing_writes: Vec::new(),
            fsync_done_at: None,
            connected_peers: BTreeSet::new(),
            next_hello_at: Moment::default(),
            role: RaftRole::Follower,
            term: 0,
            leader: None,
            events: VecDeque::new(),
        }
    }

    pub(super) fn with_wall_time(now: Moment) -> Now {
        let wall_time = WallTime::from_micros(1_700_000_000_000_000 + now.as_nanos() / 1000);
        Now { moment: now, wall: wall_time }
    }

    /// Starts or restarts the replica from the state on disk.
    pub(super) fn start<M: From<PeerMessage>>(&mut self, ctx: &mut Context<M>) {
        let disk = std::mem::take(&mut self.disk);
        let incarnation = self.incarnation + 1;
        let min_election_timeout = self.min_election_timeout;
        let fresh = Self::new(self.me, self.voter_count, self.seed);
        *self = Self { disk, incarnation, min_election_timeout, ..fresh };
        let names = (1..=self.voter_count).filter_map(|number| {
            Some((NodeName::new(format!("n{number}")).ok()?, format!("10.0.0.{number}:1")))
        });
        let initial_ledger = Ledger::new(Members::founding(names));
        let config = Config {
            voters: self.voter_count,
            keepers: usize::MAX,
            min_election_timeout: self.min_election_timeout,
            ..Config::new(node_id(self.me), self.me as u64 + 1)
        };
        let seed = tenure_world::mix64(self.seed ^ (self.me as u64) << 32 ^ incarnation);
        let now = Self::with_wall_time(ctx.now);
        // This cannot fail, because a replica wrote the disk's contents.
        self.replica =
            Replica::start(config, self.disk.clone(), Some(initial_ledger), seed, now).ok();
        self.next_hello_at = ctx.now;
        self.tick(ctx);
    }

    pub(super) fn handle<M: From<PeerMessage>>(&mut self, input: Input, ctx: &mut Context<M>) {
        let Some(replica) = &mut self.replica else { return };
        replica.handle(input, Self::with_wall_time(ctx.now));
        while let Some(output) = self.replica.as_mut().and_then(Replica::poll) {
            self.on_output(output, ctx);
        }
    }

    fn on_output<M: From<PeerMessage>>(&mut self, output: Output, ctx: &mut Context<M>) {
        match output {
            Output::Persist(write) => {
                self.queued_writes.push_back(write);
                self.start_fsync(ctx.now);
            }
            Output::Encode(draft) => {
                let snapshot = draft.encode();
                self.handle(Input::Encoded(snapshot), ctx);
            }
            Output::Open(transfer) => self.handle(Input::Opened(Box::new(transfer.open())), ctx),
            Output::Send { to, frame } => {
                ctx.send(node_index(to), PeerMessage::Frame(Box::new(frame)).into());
            }
            Output::Reply { client, number, answer: response } => {
                self.events.push_back(ReplicaEvent::Response { client, number, response });
            }
            Output::Publish(changes) => self.events.push_back(ReplicaEvent::Published(changes)),
            Output::Role { role, term, leader } => {
                (self.role, self.term, self.leader) = (role, term, leader.map(node_index));
            }
            Output::HandedOver | Output::Stop { .. } => {
                self.events.push_back(ReplicaEvent::Stopped);
            }
            // In the lab, the initial voters do not check each other's data directories.
            Output::Founded(_) => {}
        }
    }

    /// Group commit: one fsync runs at a time, and writes that arrive meanwhile share the next one.
    fn start_fsync(&mut self, now: Moment) {
        if self.syncing_writes.is_empty() && !self.queued_writes.is_empty() {
            self.syncing_writes.extend(self.queued_writes.drain(..));
            self.fsync_done_at = Some(now + FSYNC_LATENCY);
        }
    }

    pub(super) fn on_peer_message<M: From<PeerMessage>>(
        &mut self,
        from: usize,
        message: PeerMessage,
        ctx: &mut Context<M>,
    ) {
        match message {
            PeerMessage::Hello => {
                if !self.connected_peers.insert(from) {
                    // The peer restarted, so its old connection is gone.
                    self.handle(Input::PeerLost { peer: node_id(from), proven: false }, ctx);
                }
                self.handle(Input::PeerUp(node_id(from)), ctx);
                ctx.send(from, PeerMessage::Welcome.into());
            }
            PeerMessage::Welcome => {
                if self.connected_peers.insert(from) {
                    self.handle(Input::PeerUp(node_id(from)), ctx);
                }
            }
            PeerMessage::Frame(frame) => {
                self.handle(Input::Peer { link: node_id(from), frame: *frame }, ctx);
            }
        }
    }

    pub(super) fn tick<M: From<PeerMessage>>(&mut self, ctx: &mut Context<M>) {
        if self.fsync_done_at.is_some_and(|at| at <= ctx.now) {
            self.fsync_done_at = None;
            let mut last_write = None;
            for write in std::mem::take(&mut self.syncing_writes) {
                last_write = Some(write.number);
                self.disk.apply(write);
            }
            self.start_fsync(ctx.now);
            if let Some(last_write) = last_write {
                self.handle(Input::Persisted(last_write), ctx);
            }
        }
        if self.next_hello_at <= ctx.now && self.connected_peers.len() + 1 < self.voter_count {
            self.next_hello_at = ctx.now + HELLO_INTERVAL;
            for peer in 0..self.voter_count {
                if peer != self.me && !self.connected_peers.contains(&peer) {
                    ctx.send(peer, PeerMessage::Hello.into());
                }
            }
        }
        self.handle(Input::Tick, ctx);
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        let replica = self.replica.as_ref()?.next_deadline();
        let hello =
            (self.connected_peers.len() + 1 < self.voter_count).then_some(self.next_hello_at);
        [Some(replica), self.fsync_done_at, hello].into_iter().flatten().min()
    }
}

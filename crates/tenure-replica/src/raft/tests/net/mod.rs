//! A cluster in virtual time: links, disks, clocks and crashes from one seed, with the safety
//! properties checked at every step.

mod disk;
mod events;

use super::super::ready::ReadBarrier;
use super::super::{
    Bootstrap, Consensus, ConsensusConfig, MembershipChange, RaftMessage, RaftState,
};
use crate::log::{Entry, Membership, Persist, Restored};
use crate::mesh::{Mesh, ReachabilityTable};
use crate::status::RaftRole;
use core::time::Duration;
use disk::{State, decode_state, encode_state};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tenure_core::{NodeId, hash::splitmix64};

pub(super) const MS: u64 = 1_000_000;
pub(super) const TICK: u64 = 10 * MS;

pub(super) fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("test ids are not zero")
}

/// Scenario parameters. The defaults match the measurements in the design notes.
#[derive(Clone, Copy, Debug)]
pub(super) struct NetConfig {
    /// Whether frames may be forwarded through a third voter.
    pub(super) relay: bool,
    /// Range of the one-way delay, in nanoseconds.
    pub(super) link_delay: (u64, u64),
    /// Range of the time a write takes, in nanoseconds.
    pub(super) write_latency: (u64, u64),
    pub(super) snapshot_every: u64,
    /// Frames lost out of a thousand.
    pub(super) loss_per_mille: u64,
    pub(super) election_ticks: usize,
}

impl Default for NetConfig {
    fn default() -> Self {
        let link = (MS / 5, MS * 4 / 5);
        let disk = (MS / 10, MS / 2);
        Self {
            relay: false,
            link_delay: link,
            write_latency: disk,
            snapshot_every: u64::MAX,
            loss_per_mille: 0,
            election_ticks: 15,
        }
    }
}

#[derive(Clone, Debug)]
enum Body {
    Raft(RaftMessage),
    Ping(ReachabilityTable),
}

#[derive(Clone, Debug)]
struct Frame {
    from: NodeId,
    to: NodeId,
    relayed: bool,
    body: Body,
}

#[derive(Debug)]
enum Event {
    /// A frame arrives at node `at` over the link from `link`.
    FrameArrives {
        link: NodeId,
        at: NodeId,
        frame: Frame,
    },
    Written {
        node: NodeId,
        incarnation: u32,
    },
    Tick {
        node: NodeId,
        incarnation: u32,
    },
    /// The connection to `peer` ended.
    Eof {
        node: NodeId,
        peer: NodeId,
        proven: bool,
    },
    Campaign {
        node: NodeId,
        incarnation: u32,
        attempts_left: u32,
    },
}

pub(super) struct Node {
    pub(super) consensus: Option<Consensus>,
    pub(super) mesh: Mesh,
    pub(super) disk: Restored,
    pending_writes: VecDeque<Persist>,
    incarnation: u32,
    pub(super) state: State,
    pub(super) applied: u64,
    pub(super) barriers: Vec<ReadBarrier>,
    pub(super) state_changes: Vec<RaftState>,
    pub(super) snapshots_installed: u32,
    frozen_disk: bool,
    snapshot_at: u64,
}

pub(super) struct Net {
    pub(super) now: u64,
    event_seq: u64,
    rng: u64,
    queue: BTreeMap<(u64, u64), Event>,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    /// Directed links that drop all frames.
    pub(super) cut_links: BTreeSet<(NodeId, NodeId)>,
    pub(super) config: NetConfig,
    pub(super) trace: u64,
    /// What was applied at each index, by the first node to do so, and when.
    pub(super) log: BTreeMap<u64, (Entry, u64)>,
    states: BTreeMap<u64, State>,
    leaders: BTreeMap<u64, NodeId>,
    pub(super) relayed_frames: u64,
}

pub(super) fn settings(id: NodeId) -> ConsensusConfig {
    ConsensusConfig { id, heartbeat_ticks: 5, election_ticks: 15, log_tail: 512 }
}

pub(super) fn members(voters: &[u64]) -> Membership {
    Membership { voters: voters.iter().copied().map(id).collect(), learners: Vec::new() }
}

fn mesh(id: NodeId) -> Mesh {
    Mesh::new(id, Duration::from_millis(150), Duration::from_millis(50))
}

impl Net {
    /// Bootstraps a cluster of these voters.
    pub(super) fn new(seed: u64, voters: &[u64], config: NetConfig) -> Self {
        let mut net = Self {
            now: 0,
            event_seq: 0,
            rng: seed,
            queue: BTreeMap::new(),
            nodes: BTreeMap::new(),
            cut_links: BTreeSet::new(),
            config,
            trace: 0xcbf2_9ce4_8422_2325,
            log: BTreeMap::new(),
            states: BTreeMap::new(),
            leaders: BTreeMap::new(),
            relayed_frames: 0,
        };
        for voter in voters {
            let data = encode_state(State::default());
            let bootstrap = Bootstrap { membership: members(voters), data };
            net.start(id(*voter), Restored::default(), Some(bootstrap));
        }
        net
    }

    pub(super) fn random(&mut self, upper_bound: u64) -> u64 {
        splitmix64(&mut self.rng) % upper_bound.max(1)
    }

    fn random_in(&mut self, (low, high): (u64, u64)) -> u64 {
        low + self.random(high - low + 1)
    }

    fn schedule(&mut self, delay: u64, event: Event) {
        self.event_seq += 1;
        self.queue.insert((self.now + delay, self.event_seq), event);
    }

    /// Starts a node from the given disk state.
    pub(super) fn start(&mut self, node: NodeId, disk: Restored, bootstrap: Option<Bootstrap>) {
        let incarnation = self.nodes.get(&node).map_or(0, |old| old.incarnation + 1);
        let seed = self.random(u64::MAX);
        let election_ticks = self.config.election_ticks;
        let settings = ConsensusConfig { election_ticks, ..settings(node) };
        let consensus = Consensus::new(settings, disk.clone(), bootstrap, seed)
            .expect("the stored state is valid");
        let (state, applied) = match &disk.snapshot {
            Some(snapshot) => (decode_state(&snapshot.data), snapshot.index),
            None => (State::default(), consensus.applied()),
        };
        let mut mesh = mesh(node);
        mesh.set_voters(&consensus.membership().voters);
        let started_node = Node {
            consensus: Some(consensus),
            mesh,
            disk,
            pending_writes: VecDeque::new(),
            incarnation,
            state,
            applied,
            barriers: Vec::new(),
            state_changes: Vec::new(),
            snapshots_installed: 0,
            frozen_disk: false,
            snapshot_at: applied,
        };
        self.nodes.insert(node, started_node);
        let phase = self.random(TICK);
        self.schedule(phase, Event::Tick { node, incarnation });
        self.drain(node);
    }

    /// Starts a joining node with an empty disk.
    pub(super) fn join(&mut self, node: u64) {
        self.start(id(node), Restored::default(), None);
    }

    pub(super) fn restart(&mut self, node: u64) {
        let disk = self.nodes[&id(node)].disk.clone();
        self.start(id(node), disk, None);
    }

    /// Kills a node, losing its in-flight writes. With `eof`, the others see their connections
    /// close one link delay later.
    pub(super) fn kill(&mut self, node: NodeId, eof: Option<bool>) {
        let Some(dead) = self.nodes.get_mut(&node) else { return };
        dead.consensus = None;
        dead.pending_writes.clear();
        if let Some(proven) = eof {
            for other in self.others(node) {
                self.eof(other, node, proven);
            }
        }
    }

    pub(super) fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.nodes.keys().copied().filter(|other| *other != node).collect()
    }

    pub(super) fn eof(&mut self, node: NodeId, peer: NodeId, proven: bool) {
        // After every frame that is still in flight on that connection.
        let delay = self.config.link_delay.1 + 1;
        self.schedule(delay, Event::Eof { node, peer, proven });
    }

    pub(super) fn freeze_disk(&mut self, node: NodeId, frozen: bool) {
        let target = self.nodes.get_mut(&node).expect("a known node");
        target.frozen_disk = frozen;
        let incarnation = target.incarnation;
        let waiting = target.pending_writes.len();
        if !frozen {
            for _ in 0..waiting {
                self.schedule(MS, Event::Written { node, incarnation });
            }
        }
    }

    /// Cuts the link between two nodes in both directions.
    pub(super) fn cut_both(&mut self, a: NodeId, b: NodeId) {
        self.cut_links.insert((a, b));
        self.cut_links.insert((b, a));
    }

    pub(super) fn run(&mut self, duration: u64) {
        let end = self.now + duration;
        while let Some(((at, _), _)) = self.queue.first_key_value() {
            if *at > end {
                break;
            }
            self.step();
        }
        self.now = end;
    }

    /// Runs until the condition holds. Returns the time taken, or `None` after `limit`.
    pub(super) fn run_until(&mut self, limit: u64, done: impl Fn(&Net) -> bool) -> Option<u64> {
        let start = self.now;
        while self.now <= start + limit {
            if done(self) {
                return Some(self.now - start);
            }
            self.step();
        }
        None
    }

    pub(super) fn consensus(&mut self, node: NodeId) -> &mut Consensus {
        self.nodes.get_mut(&node).and_then(|n| n.consensus.as_mut()).expect("a live node")
    }

    /// The live node that leads in the highest term.
    pub(super) fn leader(&self) -> Option<NodeId> {
        let state_of = |n: &Node| n.consensus.as_ref().map(Consensus::state);
        let leading = self.nodes.iter().filter_map(|(id, n)| Some((id, state_of(n)?)));
        let leading = leading.filter(|(_, s)| s.role == RaftRole::Leader);
        leading.max_by_key(|(_, s)| s.term).map(|(id, _)| *id)
    }

    /// Runs until there is a leader that has committed an entry of its term.
    pub(super) fn elect(&mut self) -> NodeId {
        let has_leader = |net: &Net| {
            let leader = net.leader().and_then(|id| net.nodes[&id].consensus.as_ref());
            leader.is_some_and(Consensus::committed_in_term)
        };
        self.run_until(20_000 * MS, has_leader).expect("a leader within 20 s");
        self.leader().expect("a leader exists")
    }

    /// Proposes a command at the current leader, if there is one.
    pub(super) fn propose(&mut self, data: &[u8]) -> Option<(u64, u64)> {
        let leader = self.leader()?;
        let outcome = self.consensus(leader).propose(vec![data.to_vec()]).ok();
        self.drain(leader);
        outcome
    }

    pub(super) fn change_membership(&mut self, change: MembershipChange) {
        let leader = self.elect();
        self.run_until(5_000 * MS, |net| {
            let c = net.nodes[&leader].consensus.as_ref();
            !c.is_some_and(Consensus::has_pending_membership)
        });
        let data = rmp_serde::to_vec(&change).expect("encodes");
        let (_, index) = self.consensus(leader).propose_membership(change, data).expect("leads");
        self.drain(leader);
        self.run_until(5_000 * MS, |net| net.log.contains_key(&index)).expect("committed");
    }

    /// Proposes commands until one of them is committed. Returns the time taken.
    pub(super) fn commit(&mut self, limit: u64) -> Option<u64> {
        let start = self.now;
        while self.now < start + limit {
            let next = self.log.last_key_value().map_or(0, |(index, _)| *index);
            let tag = self.now.to_be_bytes();
            self.propose(&tag);
            let is_committed = |net: &Net| {
                net.log.range(next + 1..).any(|(_, (e, _))| {
                    e.data.len() == 8 && e.data.as_slice() >= start.to_be_bytes().as_slice()
                })
            };
            if self.run_until(5 * MS, is_committed).is_some() {
                return Some(self.now - start);
            }
        }
        None
    }

    pub(super) fn live(&self) -> impl Iterator<Item = (&NodeId, &Node)> {
        self.nodes.iter().filter(|(_, n)| n.consensus.is_some())
    }
}

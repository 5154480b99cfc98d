//! The simulated world: true time (the simulator's global clock), hosts, network, disks, processes
//! and faults.
//!
//! These modules, the invariants and the mutants import each other on purpose: a fault may touch
//! any part of the world, and an invariant inspects the nodes' real state. The same goes for
//! `stores/`.

mod application;
mod degraded;
pub(crate) mod disk;
mod embedded;
mod etcd_client;
mod heal;
mod inject;
mod jobs;
mod link;
pub(crate) mod moves;
mod net;
mod node;
mod operator;
mod output;
mod partition;
mod peers;
mod process;
mod records;
mod rejoin;
mod relay;
mod resource;
mod restarts;
mod scenario;
mod serve;
mod setup;
mod shape;
mod stalls;
mod survivor;
mod ttl_changes;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::ElectionName;
use tenure_protocol::rejoin::{EmptyNode, PeerReport};
use tenure_world::{Rng, Schedule};

use crate::{
    event::{Actor, ActorInput, Event},
    faults::{FaultConfig, FaultCounts},
    invariants::{Invariants, Violation},
    mutant::Mutant,
    trace::Trace,
};
use net::Net;
pub(crate) use node::Node;
use process::{Process, Role};
use resource::Resource;
pub use scenario::Scenario;
pub(crate) use setup::{Setup, node_name};

pub(crate) const MS: u64 = 1_000_000;
/// A normal run has tens of thousands of events; one that exceeds this limit is livelocked.
const MAX_EVENTS: u64 = 2_000_000;

/// One cluster with its clients and environment.
pub(crate) struct World {
    pub(crate) rng: Rng,
    pub(crate) now: u64,
    queue: Schedule<Event>,
    pub(crate) setup: Setup,
    pub(crate) faults: FaultConfig,
    pub(crate) fault_counts: FaultCounts,
    /// The faults have stopped.
    pub(crate) faults_stopped: bool,
    /// Actors that do not restart.
    kept_down: BTreeSet<Actor>,
    /// RNG for TTL changes, in runs that have them.
    ttl_rng: Option<Rng>,
    /// RNG for moving tenures to another contender, in runs that do so.
    move_rng: Option<Rng>,
    /// The clients that write records, in the runs that have some.
    records: Option<records::RecordClients>,
    /// RNG for immediate node restarts, in runs that have them.
    restart_rng: Option<Rng>,
    /// RNG for node upgrades, in runs that start with older versions.
    upgrade_rng: Option<Rng>,
    /// State of the disk stalls, in runs that have them.
    stalls: Option<stalls::Stalls>,
    /// Set if the job simulation controls the candidates.
    jobs: Option<jobs::JobPort>,
    /// Whether founders check with each other that the cluster is new.
    founder_check: bool,
    /// Whether a node that loses its disk rejoins by itself, instead of being replaced.
    rejoins: bool,
    /// The report of another cluster's node, which responds at the address of its namesake.
    twin_report: Option<PeerReport>,
    /// The empty node that has last asked to join, with its host.
    joining_node: Option<(usize, Box<EmptyNode>)>,
    pub(crate) net: Net,
    pub(crate) nodes: Vec<Node>,
    pub(crate) processes: Vec<Process>,
    resources: BTreeMap<ElectionName, Resource>,
    pub(crate) invariants: Invariants,
    pub(crate) mutant: Option<Mutant>,
    pub(crate) trace: Trace,
    incarnation_count: u64,
    last_cut_id: u64,
    /// When the holder of an election died.
    vacated_at: BTreeMap<ElectionName, u64>,
    pub(crate) longest_failover: u64,
}

impl World {
    pub(crate) fn generation(&self, actor: Actor) -> u32 {
        match actor {
            Actor::Node(index) => self.nodes[index].generation,
            Actor::Process(index) => self.processes[index].generation,
        }
    }

    pub(crate) fn host(&self, actor: Actor) -> usize {
        match actor {
            Actor::Node(index) => self.nodes[index].host,
            Actor::Process(index) => self.processes[index].host,
        }
    }

    pub(crate) fn is_paused(&self, actor: Actor) -> bool {
        let until = match actor {
            Actor::Node(index) => self.nodes[index].paused_until,
            Actor::Process(index) => self.processes[index].paused_until,
        };
        until.max(self.net.hosts[self.host(actor)].suspended_until) > self.now
    }

    pub(crate) fn is_up(&self, actor: Actor) -> bool {
        match actor {
            Actor::Node(index) => self.nodes[index].replica.is_some(),
            Actor::Process(index) => self.processes[index].is_up,
        }
    }

    pub(crate) fn has_mutant(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    pub(crate) fn schedule(&mut self, delay: u64, event: Event) {
        self.queue.plan(self.now + delay, event);
    }

    /// Runs until true time `end`, or until an invariant is violated.
    pub(crate) fn run_until(&mut self, end: u64) -> Result<(), Violation> {
        while self.step(end)? {}
        Ok(())
    }

    /// Handles the next event. If none is due by `end`, moves true time there and returns false.
    fn step(&mut self, end: u64) -> Result<bool, Violation> {
        let Some((time, event)) = self.queue.next(end) else {
            self.now = end;
            return Ok(false);
        };
        self.now = time;
        self.trace.count_event();
        self.dispatch(event);
        if self.trace.events() > MAX_EVENTS {
            self.invariants
                .machine_runs
                .record(time, format!("still running after {MAX_EVENTS} events"));
        }
        self.invariants.first_violation().map_or(Ok(true), Err)
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Arrive { conn, side } => self.on_arrival(conn, side),
            Event::Deliver { actor, generation, input } => self.deliver(actor, generation, *input),
            Event::Wake { actor, generation } => self.wake(actor, generation),
            Event::Flushed { node, generation } => self.on_flushed(node, generation),
            Event::Resume { actor, generation } => self.resume(actor, generation),
            Event::Write(write) => self.on_resource_write(&write),
            Event::HealCut(cut) => self.heal_cut(cut),
            Event::HealAndReset { cut, nodes } => self.heal_and_reset(cut, nodes),
            Event::Flap(cut) => self.flap(cut),
            Event::Start(actor) => self.start(actor),
            Event::EndSlowDisk(node) => self.nodes[node].disk.is_slow = false,
            Event::ReleaseDelayedPackets(conn) => self.release_delayed_packets(conn),
            Event::CheckTimeouts => self.check_timeouts(),
            Event::InjectFault => self.inject_fault(),
            Event::ChangeTtl => self.change_random_ttl(),
            Event::MoveTenure => self.move_tenure(),
            Event::StepRecordClients => self.step_record_clients(),
            Event::Restart => self.restart_node(),
            Event::Stall => self.stall(),
            Event::Survey { host, node } => self.survey(host, node),
        }
    }

    /// Delivers an input to an actor, or queues it if the actor is paused.
    pub(crate) fn deliver(&mut self, actor: Actor, generation: u32, input: ActorInput) {
        if self.generation(actor) != generation || !self.is_up(actor) {
            return;
        }
        let is_paused = self.is_paused(actor);
        let inbox = match actor {
            Actor::Node(index) => &mut self.nodes[index].inbox,
            Actor::Process(index) => &mut self.processes[index].inbox,
        };
        // Preserve order: also queue behind unread inputs from a pause that has already ended.
        if is_paused || !inbox.is_empty() {
            return inbox.push_back(input);
        }
        match actor {
            Actor::Node(index) => {
                self.handle_node_input(index, input);
                self.drive_node(index);
            }
            Actor::Process(index) => {
                self.handle_process_input(index, input);
                self.drive_process(index);
            }
        }
    }

    /// If the pause is over, handles the queued inputs in batches.
    fn resume(&mut self, actor: Actor, generation: u32) {
        if self.generation(actor) != generation || !self.is_up(actor) || self.is_paused(actor) {
            return;
        }
        self.trace.line(self.now, || format!("{actor:?} resumes"));
        // Randomise whether timers or queued inputs are handled first.
        let timer_first = self.rng.percent(50);
        match actor {
            Actor::Node(index) => {
                let mut inbox = std::mem::take(&mut self.nodes[index].inbox);
                if timer_first {
                    self.node_tick(index);
                    self.drive_node(index);
                }
                while !inbox.is_empty() && self.generation(actor) == generation && self.is_up(actor)
                {
                    for input in inbox.drain(..inbox.len().min(64)) {
                        // An earlier input may have ended the process.
                        if self.generation(actor) == generation && self.is_up(actor) {
                            self.handle_node_input(index, input);
                        }
                    }
                    self.drive_node(index);
                }
                self.node_tick(index);
                self.drive_node(index);
            }
            Actor::Process(index) => {
                let inbox = std::mem::take(&mut self.processes[index].inbox);
                if timer_first {
                    self.drive_process(index);
                }
                for input in inbox {
                    if self.generation(actor) == generation && self.is_up(actor) {
                        self.handle_process_input(index, input);
                        self.drive_process(index);
                    }
                }
                self.drive_process(index);
            }
        }
    }

    fn wake(&mut self, actor: Actor, generation: u32) {
        if self.generation(actor) != generation || !self.is_up(actor) {
            return;
        }
        let wakes_at = match actor {
            Actor::Node(index) => &mut self.nodes[index].wakes_at,
            Actor::Process(index) => &mut self.processes[index].wakes_at,
        };
        if *wakes_at != self.now {
            return;
        }
        *wakes_at = u64::MAX;
        if self.is_paused(actor) {
            return;
        }
        match actor {
            Actor::Node(index) => {
                self.node_tick(index);
                self.drive_node(index);
            }
            Actor::Process(index) => self.drive_process(index),
        }
    }

    /// Sets an actor's timer to true time `due_at`. As a fault, it may fire slightly late.
    pub(crate) fn set_timer(&mut self, actor: Actor, due_at: u64) {
        let mut due_at = due_at.max(self.now + 1);
        let wakes_at = match actor {
            Actor::Node(index) => self.nodes[index].wakes_at,
            Actor::Process(index) => self.processes[index].wakes_at,
        };
        if due_at >= wakes_at {
            return;
        }
        if self.rng.permille(self.faults.late_timer_rate) {
            self.fault_counts.add(crate::faults::Kind::LateTimer);
            due_at += self.rng.below(200 * MS);
        }
        match actor {
            Actor::Node(index) => self.nodes[index].wakes_at = due_at,
            Actor::Process(index) => self.processes[index].wakes_at = due_at,
        }
        let generation = self.generation(actor);
        self.queue.plan(due_at, Event::Wake { actor, generation });
    }

    fn start(&mut self, actor: Actor) {
        if self.is_up(actor) || self.kept_down.contains(&actor) {
            return;
        }
        let host = self.host(actor);
        if self.net.hosts[host].is_down {
            self.net.hosts[host].is_down = false;
            self.resume_delivery();
        }
        match actor {
            Actor::Node(index) => self.start_node(index),
            Actor::Process(index) => self.start_process(index),
        }
    }

    pub(crate) fn new_incarnation(&mut self) -> tenure_core::Incarnation {
        self.incarnation_count += 1;
        tenure_core::Incarnation::from_random(self.incarnation_count << 32)
    }

    fn actors(&self) -> Vec<Actor> {
        let nodes = (0..self.nodes.len()).map(Actor::Node);
        nodes.chain((0..self.processes.len()).map(Actor::Process)).collect()
    }

    pub(crate) fn candidates(&self) -> impl Iterator<Item = usize> {
        (0..self.processes.len()).filter(|index| self.processes[*index].role == Role::Candidate)
    }
}

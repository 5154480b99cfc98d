//! The configuration and initial state of a world.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    ElectionName, NodeId, NodeName,
    ledger::{Ledger, Members, Versions},
    timing::{Drift, Ttl},
};
use tenure_protocol::server::{ClientRegistry, Voter};
use tenure_world::{Clock, Rng, Schedule};

use super::{
    MS, World,
    net::{Host, Net},
    node::Node,
    process::{Process, Role},
    resource::Resource,
    serve::Outbox,
};
use crate::{
    event::{Actor, Event},
    faults::{FaultConfig, FaultCounts},
    invariants::Invariants,
    mutant::Mutant,
    trace::Trace,
};

/// Sizes and settings of one cluster.
#[derive(Debug, Clone)]
pub(crate) struct Setup {
    pub(crate) voters: usize,
    pub(crate) candidates: usize,
    pub(crate) observers: usize,
    pub(crate) relays: usize,
    pub(crate) elections: Vec<ElectionName>,
    pub(crate) ttl: Ttl,
    /// The configured drift bound, in parts per million.
    pub(crate) drift_ppm: u32,
    pub(crate) heartbeat: Duration,
    pub(crate) election_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) snapshot_every: u64,
    pub(crate) log_tail: u64,
    /// Share of processes that run on a node's host, per mille.
    pub(crate) colocation_rate: u32,
    /// All nodes share one host, so there are no cuts between them but there are proofs of death.
    pub(crate) single_host: bool,
    /// Duration of the fault phase.
    pub(crate) fault_duration: u64,
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn election(name: &str) -> ElectionName {
    ElectionName::new(name).expect("a name of letters")
}

pub(crate) fn node_name(number: usize) -> NodeName {
    NodeName::new(format!("n{number}")).expect("a name of letters")
}

impl Setup {
    pub(crate) fn random(rng: &mut Rng) -> Self {
        let heartbeat = Duration::from_millis(rng.pick(&[50, 50, 100]));
        let election_timeout = heartbeat * rng.pick(&[5, 10, 10]);
        let ttl_ms = rng.pick(&[100, 300, 1000, 1000, 3000]);
        let elections = ["x", "y"].into_iter().take(rng.pick(&[1, 2, 2])).map(election).collect();
        let rounds = rng.between(8, 14);
        Self {
            voters: rng.pick(&[1, 3, 3, 3, 3, 5, 5]),
            candidates: rng.pick(&[2, 3, 3, 4]),
            observers: 1,
            relays: rng.pick(&[0, 1, 2, 2]),
            elections,
            ttl: Ttl::try_from(ttl_ms).expect("a ttl in range"),
            drift_ppm: rng.pick(&[1_000, 10_000, 10_000, 100_000]),
            heartbeat,
            election_timeout,
            request_timeout: Duration::from_secs(rng.pick(&[2, 5])),
            snapshot_every: rng.pick(&[1, 5, 20, 100, 4096]),
            log_tail: rng.pick(&[0, 3, 512]),
            colocation_rate: rng.pick(&[0, 500, 1000]),
            single_host: rng.percent(10),
            fault_duration: rounds * (ttl_ms * MS).max(1000 * MS),
        }
    }

    /// A fixed configuration with the given numbers of voters and candidates.
    pub(crate) fn basic(voters: usize, candidates: usize) -> Self {
        Self {
            voters,
            candidates,
            observers: 1,
            relays: 0,
            elections: vec![election("x")],
            ttl: Ttl::try_from(1000).expect("a ttl in range"),
            drift_ppm: 10_000,
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(500),
            request_timeout: Duration::from_secs(5),
            snapshot_every: 4096,
            log_tail: 512,
            colocation_rate: 0,
            single_host: false,
            fault_duration: 0,
        }
    }

    pub(crate) fn drift(&self) -> Drift {
        Drift::from_ppm(self.drift_ppm)
    }

    /// Idle time after which the transport considers the peer gone, in nanoseconds.
    pub(crate) fn idle_timeout_ns(&self) -> u64 {
        nanos(self.election_timeout.max(self.heartbeat * 10))
    }

    pub(crate) fn ttl_ns(&self) -> u64 {
        nanos(self.ttl.get())
    }

    pub(crate) fn election_timeout_ns(&self) -> u64 {
        nanos(self.election_timeout)
    }

    pub(crate) fn heartbeat_ns(&self) -> u64 {
        nanos(self.heartbeat)
    }
}

impl World {
    /// Creates a world that is fully determined by the seed.
    pub(crate) fn new(seed: u64, mutant: Option<Mutant>, keep_trace: bool) -> Self {
        let mut rng = Rng::new(seed);
        let mut setup = Setup::random(&mut rng);
        if mutant == Some(Mutant::SnapshotNotNotified) {
            // This bug needs a follower that catches up by snapshot, which few random setups have.
            setup.voters = setup.voters.max(3);
            setup.snapshot_every = 1;
            setup.log_tail = 0;
            setup.single_host = false;
        }
        let faults = FaultConfig::random(&mut rng);
        let mut world = Self::build(rng, setup, faults, mutant, keep_trace);
        world.schedule_first_fault();
        world.init_ttl_changes(seed);
        world.init_moves(seed);
        world.init_records(seed);
        world.init_restarts(seed);
        world.init_versions(seed);
        world.init_stalls(seed);
        if mutant.is_none() && seed % 13 == 12 {
            let distance = (world.setup.ttl_ns() / 40).min(world.setup.election_timeout_ns() / 8);
            world.net.far_host = Some((world.nodes[0].host, distance));
        }
        world.rejoins = mutant.is_none() && seed % 4 == 2;
        world
    }

    pub(crate) fn schedule_first_fault(&mut self) {
        self.schedule(self.setup.election_timeout_ns(), Event::InjectFault);
    }

    pub(crate) fn build(
        rng: Rng,
        setup: Setup,
        faults: FaultConfig,
        mutant: Option<Mutant>,
        keep_trace: bool,
    ) -> Self {
        let resources = setup.elections.iter().map(|name| (name.clone(), Resource::default()));
        let mut world = Self {
            rng,
            now: 1_000 * MS,
            queue: Schedule::default(),
            resources: resources.collect(),
            invariants: Invariants::new(faults.bad_clocks),
            setup,
            faults,
            fault_counts: FaultCounts::default(),
            faults_stopped: false,
            kept_down: BTreeSet::new(),
            ttl_rng: None,
            move_rng: None,
            records: None,
            restart_rng: None,
            upgrade_rng: None,
            stalls: None,
            jobs: None,
            founder_check: false,
            rejoins: false,
            twin_report: None,
            joining_node: None,
            net: Net::default(),
            nodes: Vec::new(),
            processes: Vec::new(),
            mutant,
            trace: Trace::new(keep_trace),
            incarnation_count: 0,
            last_cut_id: 0,
            vacated_at: BTreeMap::new(),
            longest_failover: 0,
        };
        let founding = Members::founding(
            (1..=world.setup.voters).map(|n| (node_name(n), format!("10.0.0.{n}:1"))),
        );
        for (id, member) in founding.iter() {
            world.add_node(id, member.name.clone(), Some(Ledger::new(founding.clone())));
        }
        let roles = [
            (Role::Candidate, world.setup.candidates),
            (Role::Observer, world.setup.observers),
            (Role::Operator, 1),
            (Role::Relay, world.setup.relays),
        ];
        for (role, count) in roles {
            for _ in 0..count {
                world.add_process(role);
            }
        }
        world.schedule(world.setup.idle_timeout_ns() / 2, Event::CheckTimeouts);
        world
    }

    pub(crate) fn random_rate(&mut self) -> i64 {
        // Favour the extreme rates, leaving a small margin for rounding.
        let max_ppm = i64::from(self.setup.drift_ppm) - 50;
        let random_ppm = i64::try_from(self.rng.below(self.setup.drift_ppm.into())).unwrap_or(0);
        self.rng.pick(&[-max_ppm, max_ppm, 0, random_ppm, -random_ppm])
    }

    pub(crate) fn add_host(&mut self) -> usize {
        let ppm = self.random_rate();
        let offset = self.rng.below(1 << 40);
        let wall_offset = i64::try_from(self.rng.below(1 << 40)).unwrap_or(0);
        let clock = Clock::new(ppm.clamp(-900_000, 900_000), offset, wall_offset);
        self.net.hosts.push(Host { clock, is_down: false, suspended_until: 0, total_suspended: 0 });
        self.net.hosts.len() - 1
    }

    /// Adds a node with an empty disk, normally on a new host. Without a founding ledger, it joins
    /// the cluster.
    pub(crate) fn add_node(&mut self, id: NodeId, name: NodeName, founding: Option<Ledger>) {
        let shares_host = self.setup.single_host && !self.nodes.is_empty();
        let host = if shares_host { self.nodes[0].host } else { self.add_host() };
        let directory = self.rng.draw();
        self.add_node_on_host(id, name, founding, host, directory);
    }

    pub(crate) fn add_node_on_host(
        &mut self,
        id: NodeId,
        name: NodeName,
        founding: Option<Ledger>,
        host: usize,
        directory: u64,
    ) {
        let index = self.nodes.len();
        let known_peers: BTreeSet<NodeId> = self.nodes.iter().map(|node| node.id).collect();
        self.nodes.push(Node::new(id, name, host, directory, founding, known_peers));
        (0..self.processes.len()).for_each(|process| self.learn_voters(process));
        let delay = self.rng.below(100 * MS);
        self.schedule(delay, Event::Start(Actor::Node(index)));
    }

    fn add_process(&mut self, role: Role) {
        let shares_host = self.rng.permille(self.setup.colocation_rate);
        let host = match shares_host {
            true if role == Role::Relay => {
                self.processes[self.rng.index(self.setup.candidates)].host
            }
            true => self.nodes[self.rng.index(self.nodes.len())].host,
            false => self.add_host(),
        };
        let index = self.processes.len();
        self.processes.push(Process::new(index, role, host, self.setup.ttl, self.setup.drift()));
        let delay = self.rng.below(500 * MS);
        self.schedule(delay, Event::Start(Actor::Process(index)));
    }
}

impl Node {
    fn new(
        id: NodeId,
        name: NodeName,
        host: usize,
        directory: u64,
        founding: Option<Ledger>,
        seed_peers: BTreeSet<NodeId>,
    ) -> Self {
        Self {
            id,
            name,
            host,
            directory_id: directory,
            founding_ledger: founding,
            seed_peers,
            versions: Versions::SUPPORTED,
            founders: None,
            first_request: None,
            first_response: None,
            generation: 0,
            replica: None,
            incarnation: tenure_core::Incarnation::from_random(0),
            disk: super::disk::Disk::default(),
            paused_until: 0,
            inbox: std::collections::VecDeque::new(),
            wakes_at: u64::MAX,
            peers: BTreeMap::new(),
            members: None,
            voter: Voter::new(ClientRegistry::new(Outbox::default()), Duration::ZERO),
            clients: BTreeSet::new(),
            muted_until: BTreeMap::new(),
            is_retired: false,
            stop_reason: None,
            idle_wakeups: 0,
            applied: 0,
            is_leader: false,
        }
    }
}

//! Scripted incidents that the random faults cannot produce: they last too long, or break an
//! assumption that the invariants rest on.

use tenure_core::{Revision, ledger::Command};
use tenure_replica::Replica;
use tenure_world::Chance;

use super::{MS, Setup, World, disk::Disk, heal::Ending, process::Role, shape::isolated};
use crate::{
    event::{Actor, Event},
    faults::{Faults, Kind},
    invariants::Violation,
    mutant::Mutant,
};

/// After an outage, every client works again within this time of the quorum's return.
const RESUME_BOUND: u64 = 3000 * MS;
/// Of this many consecutive seeds, the last three run one scenario each.
const SEEDS_PER_SCENARIO: u64 = 40;

/// One kind of incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// All nodes but one are down for up to a minute, and return as a quorum without that one.
    Outage,
    /// A stopped node's disk is reverted to an earlier copy, and the log forks.
    RevertedDisk,
    /// All disks are wiped, and the nodes found a cluster with the same peers.
    Refounding,
}

impl Scenario {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Outage, Self::RevertedDisk, Self::Refounding];

    /// The `nth` seed that runs this scenario.
    #[must_use]
    pub fn seed(self, nth: u64) -> u64 {
        (nth + 1) * SEEDS_PER_SCENARIO - 1 - self as u64
    }

    /// The scenario that a run plays instead of random faults, if any.
    pub(crate) fn of(seed: u64, mutant: Option<Mutant>) -> Option<Self> {
        match mutant {
            Some(Mutant::OnlyRenewalsAreLate | Mutant::OutageTakenForOverload) => {
                Some(Self::Outage)
            }
            Some(Mutant::ChecksumsIgnored) => Some(Self::RevertedDisk),
            Some(Mutant::FoundingIgnored) => Some(Self::Refounding),
            Some(_) => None,
            None => Self::ALL.into_iter().find(|kind| kind.seed(0) == seed % SEEDS_PER_SCENARIO),
        }
    }

    pub(crate) fn world(self, seed: u64, mutant: Option<Mutant>, readable: bool) -> World {
        let mut chance = Chance::new(seed);
        let voters = if self == Self::Outage { chance.pick(&[3, 3, 5]) } else { 3 };
        let setup = Setup {
            relays: chance.pick(&[0, 0, 1]),
            snapshot_every: chance.pick(&[5, 4096]),
            ..Setup::plain(voters, 3)
        };
        World::build(chance, setup, Faults::none(), mutant, readable)
    }
}

impl World {
    pub(crate) fn play(&mut self, scenario: Scenario) -> Result<Ending, Violation> {
        self.recover()?;
        // Checksums and the founding id begin when the cluster raises its version.
        self.wait_for(self.bound(), |world| {
            let is_pinned = |at: usize| world.processes[at].link.finder.founding().is_some();
            let is_ready =
                world.mutated(Mutant::FoundingIgnored) || world.candidates().all(is_pinned);
            (!is_ready).then(|| String::from("a candidate knows no founding id"))
        })?;
        match scenario {
            Scenario::Outage => self.outage(),
            Scenario::RevertedDisk => self.revert_disk(),
            Scenario::Refounding => self.found_again(),
        }
    }

    fn run_for(&mut self, time: u64) -> Result<(), Violation> {
        self.run_until(self.now + time)
    }

    /// Runs until `missing` returns none. Taking longer than `bound` violates liveness.
    fn wait_for(
        &mut self,
        bound: u64,
        missing: impl Fn(&Self) -> Option<String>,
    ) -> Result<Ending, Violation> {
        let start = self.now;
        while let Some(why) = missing(self) {
            if self.now > start + bound {
                self.law.liveness.broken(self.now, format!("after {} ms: {why}", bound / MS));
            }
            self.run_for(10 * MS)?;
        }
        Ok(Ending { recovered_in: self.now - start, bound })
    }

    fn confirmed_leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.replica.as_ref().is_some_and(Replica::leads_quorum))
    }

    fn wait_for_quorum(&mut self) -> Result<usize, Violation> {
        self.wait_for(self.bound(), |world| {
            world.confirmed_leader().is_none().then(|| String::from("there is no quorum leader"))
        })?;
        Ok(self.confirmed_leader().unwrap_or_default())
    }

    fn start_soon(&mut self, who: Actor) {
        let wait = self.chance.below(100 * MS);
        self.after(wait, Event::Start(who));
    }

    fn outage(&mut self) -> Result<Ending, Violation> {
        self.counts.add(Kind::Outage);
        let stranded = self.chance.index(self.nodes.len());
        let mut others: Vec<usize> = (0..self.nodes.len()).filter(|at| *at != stranded).collect();
        for at in others.clone() {
            let power = self.chance.percent(50);
            self.node_dies(at, power);
            self.net.hosts[self.nodes[at].host].down = power;
        }
        // A candidate that starts during the outage has no session, and so no renewal that is late.
        let newcomer = self.chance.index(self.setup.candidates);
        self.process_dies(newcomer, false);
        self.start_soon(Actor::Process(newcomer));
        let length = self.chance.between(3, 60) * 1000 * MS + self.chance.below(1000 * MS);
        self.run_for(length)?;

        let hosts = [stranded].into_iter().chain(others.iter().copied());
        let hosts: Vec<usize> = hosts.map(|at| self.nodes[at].host).collect();
        self.cut(isolated(&hosts));
        // A bare majority returns.
        others.truncate(self.nodes.len() / 2 + 1);
        for at in others {
            self.start_soon(Actor::Node(at));
        }
        self.wait_for_quorum()?;
        self.wait_for(RESUME_BOUND, Self::stranded_client)
    }

    /// A client that does not work through the quorum.
    fn stranded_client(&self) -> Option<String> {
        let Some((election, _, token)) = self.believers().first().copied() else {
            return Some(String::from("nobody leads"));
        };
        let works = |at: usize| {
            let process = &self.processes[at];
            match process.role {
                Role::Candidate => {
                    process.contender.validity().is_some_and(|(_, until)| self.moment(at) < until)
                }
                Role::Observer => process
                    .views
                    .get(election)
                    .is_some_and(|(_, seen, knows)| *knows && *seen == Some(token)),
                Role::Operator | Role::Relay => true,
            }
        };
        let stranded = (0..self.processes.len()).find(|at| !works(*at))?;
        Some(format!("p{stranded} has not found the quorum"))
    }

    /// Appends this many entries to the log.
    fn append_entries(&mut self, count: u64) -> Result<(), Violation> {
        for _ in 0..count {
            let leader = self.wait_for_quorum()?;
            let election = self.setup.elections[0].clone();
            self.wish_as_node(leader, Command::Resume { election });
            self.node_follow(leader);
            self.run_for(20 * MS)?;
        }
        Ok(())
    }

    fn revert_disk(&mut self) -> Result<Ending, Violation> {
        self.counts.add(Kind::DiskReverted);
        if self.chance.percent(50) {
            // Without clients, the second branch may be a mere prefix of the first.
            (0..self.processes.len()).for_each(|at| self.process_dies(at, false));
            self.run_for(2 * self.setup.ttl_ns())?;
        }
        let absent = self.wait_for_quorum()?;
        let reverted = (absent + 1) % 3;
        let ahead = (absent + 2) % 3;
        let copy = self.nodes[reverted].disk.durable.clone();
        self.node_dies(absent, false);
        let lost = self.chance.between(1, 10);
        self.append_entries(lost)?;

        self.node_dies(ahead, false);
        self.node_dies(reverted, false);
        self.trace.line(self.now, || format!("the disk of n{} is reverted", reverted + 1));
        self.nodes[reverted].disk.durable = copy;
        self.law.expect_fork();
        self.start_soon(Actor::Node(reverted));
        self.start_soon(Actor::Node(absent));
        let leader = self.wait_for_quorum()?;
        if self.chance.percent(30) {
            // The second branch gets a term that the first has not had.
            self.node_dies(leader, false);
            self.start_soon(Actor::Node(leader));
            self.wait_for_quorum()?;
        }
        let entries = self.chance.pick(&[0, 0, 3, 20]);
        self.append_entries(entries)?;
        self.start_soon(Actor::Node(ahead));
        self.run_for(2000 * MS)?;

        let ledger = |at: usize| self.nodes[at].replica.as_ref().map(Replica::ledger);
        if ledger(reverted).is_none() || ledger(absent).is_none() {
            self.law.forked(self.now, String::from("a node of the majority has stopped"));
        } else if ledger(ahead).is_some() && ledger(ahead) != ledger(absent) {
            self.law.forked(self.now, format!("n{} goes on with another ledger", ahead + 1));
        }
        self.law.broken().map_or(Ok(Ending { recovered_in: 0, bound: self.bound() }), Err)
    }

    fn found_again(&mut self) -> Result<Ending, Violation> {
        self.counts.add(Kind::Refounded);
        // Tokens of the first cluster are higher than those that the second begins with.
        for at in 0..self.setup.candidates {
            self.process_dies(at, false);
            self.start_soon(Actor::Process(at));
            self.run_for(200 * MS)?;
            self.recover()?;
        }
        for at in 0..self.nodes.len() {
            let power = self.chance.percent(50);
            self.node_dies(at, power);
            self.nodes[at].disk = Disk::default();
            self.nodes[at].directory = self.chance.draw();
            self.start_soon(Actor::Node(at));
        }
        self.trace.line(self.now, || String::from("all disks are wiped"));
        self.law.begin_anew(Revision::default());
        self.wait_for_quorum()?;
        // The invariants hold only if the running clients stay away from the new cluster.
        self.run_for(5 * self.setup.ttl_ns())?;

        // Clients that are started again use it. Their tokens start over, and so do the fences.
        for at in 0..self.processes.len() {
            self.process_dies(at, false);
            self.start_soon(Actor::Process(at));
        }
        self.law.forget_tokens();
        self.resources.values_mut().for_each(|resource| *resource = super::Resource::default());
        self.recover()
    }
}

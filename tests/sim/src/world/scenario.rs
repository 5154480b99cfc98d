//! Scripted incidents that the random faults cannot produce: they last too long, or break an
//! assumption that the invariants rest on.

use tenure_core::{Revision, ledger::Command, timing::Ttl};
use tenure_replica::Replica;
use tenure_world::Rng;

use super::{MS, Setup, World, disk::Disk, heal::RecoveryStats, process::Role, shape::isolated};
use crate::{
    event::{Actor, Event},
    faults::{FaultConfig, Kind},
    invariants::Violation,
    mutant::Mutant,
};

/// After an outage, every client must be served again within this time of the quorum's return.
const RESUME_BOUND: u64 = 3000 * MS;
/// Of this many consecutive seeds, the last few run one scenario each.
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
    /// Nodes lose their disks, and restart with unchanged configuration.
    WipedDisks,
    /// All disks are reverted to before a handover, and the quorum is back before a lease ends.
    ForgottenTenure,
}

impl Scenario {
    /// All scenarios.
    pub const ALL: [Self; 5] = [
        Self::Outage,
        Self::RevertedDisk,
        Self::Refounding,
        Self::WipedDisks,
        Self::ForgottenTenure,
    ];

    /// The `nth` seed that runs this scenario.
    #[must_use]
    pub fn seed(self, nth: u64) -> u64 {
        (nth + 1) * SEEDS_PER_SCENARIO - 1 - self as u64
    }

    /// The scenario that a run plays instead of random faults, if any.
    pub(crate) fn for_run(seed: u64, mutant: Option<Mutant>) -> Option<Self> {
        match mutant {
            Some(Mutant::OnlyRenewalsAreLate | Mutant::OutageTakenForOverload) => {
                Some(Self::Outage)
            }
            Some(Mutant::ChecksumsIgnored) => Some(Self::RevertedDisk),
            Some(Mutant::FoundingIgnored) => Some(Self::Refounding),
            Some(Mutant::JoinsFirstPeer) => Some(Self::WipedDisks),
            Some(Mutant::RollbackIgnored) => Some(Self::ForgottenTenure),
            Some(_) => None,
            None => Self::ALL.into_iter().find(|kind| kind.seed(0) == seed % SEEDS_PER_SCENARIO),
        }
    }

    pub(crate) fn world(self, seed: u64, mutant: Option<Mutant>, keep_trace: bool) -> World {
        let mut rng = Rng::new(seed);
        let voters =
            if matches!(self, Self::Outage | Self::WipedDisks) { rng.pick(&[3, 3, 5]) } else { 3 };
        let mut setup = Setup {
            relays: rng.pick(&[0, 0, 1]),
            snapshot_every: rng.pick(&[5, 4096]),
            ..Setup::basic(voters, 3)
        };
        if self == Self::ForgottenTenure {
            setup.ttl = Ttl::DEFAULT;
        }
        World::build(rng, setup, FaultConfig::none(), mutant, keep_trace)
    }
}

impl World {
    /// Waits for the founding id, which identifies the cluster. It and the checksums exist only
    /// once the cluster has raised its version.
    pub(super) fn wait_for_founding_id(&mut self) -> Result<RecoveryStats, Violation> {
        self.recover()?;
        self.wait_for(self.recovery_bound(), |world| {
            let is_pinned = |index: usize| world.processes[index].link.finder.founding().is_some();
            let is_ready =
                world.has_mutant(Mutant::FoundingIgnored) || world.candidates().all(is_pinned);
            (!is_ready).then(|| String::from("a candidate knows no founding id"))
        })
    }

    pub(crate) fn run_scenario(&mut self, scenario: Scenario) -> Result<RecoveryStats, Violation> {
        self.wait_for_founding_id()?;
        match scenario {
            Scenario::Outage => self.outage(),
            Scenario::RevertedDisk => self.revert_disk(),
            Scenario::Refounding => self.refound_cluster(),
            Scenario::WipedDisks => self.wipe_disks(),
            Scenario::ForgottenTenure => self.forget_tenure(),
        }
    }

    pub(super) fn run_for(&mut self, time: u64) -> Result<(), Violation> {
        self.run_until(self.now + time)
    }

    /// Runs until `unmet_condition` returns `None`. Taking longer than `bound` violates liveness.
    pub(super) fn wait_for(
        &mut self,
        bound: u64,
        unmet_condition: impl Fn(&Self) -> Option<String>,
    ) -> Result<RecoveryStats, Violation> {
        let start = self.now;
        while let Some(message) = unmet_condition(self) {
            if self.now > start + bound {
                self.invariants
                    .liveness
                    .record(self.now, format!("after {} ms: {message}", bound / MS));
            }
            self.run_for(10 * MS)?;
        }
        Ok(RecoveryStats { recovery_ns: self.now - start, bound })
    }

    fn confirmed_leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.replica.as_ref().is_some_and(Replica::leads_quorum))
    }

    fn wait_for_quorum(&mut self) -> Result<usize, Violation> {
        self.wait_for(self.recovery_bound(), |world| {
            world.confirmed_leader().is_none().then(|| String::from("there is no quorum leader"))
        })?;
        Ok(self.confirmed_leader().unwrap_or_default())
    }

    fn start_soon(&mut self, actor: Actor) {
        let delay = self.rng.below(100 * MS);
        self.schedule(delay, Event::Start(actor));
    }

    fn outage(&mut self) -> Result<RecoveryStats, Violation> {
        self.fault_counts.add(Kind::Outage);
        let isolated_node = self.rng.index(self.nodes.len());
        let mut other_nodes: Vec<usize> =
            (0..self.nodes.len()).filter(|index| *index != isolated_node).collect();
        for index in other_nodes.clone() {
            let power_loss = self.rng.percent(50);
            self.crash_node(index, power_loss);
            self.net.hosts[self.nodes[index].host].is_down = power_loss;
        }
        // A candidate that starts during the outage has no session, and so no renewal that is late.
        let restarted_candidate = self.rng.index(self.setup.candidates);
        self.crash_process(restarted_candidate, false);
        self.start_soon(Actor::Process(restarted_candidate));
        let duration = self.rng.between(3, 60) * 1000 * MS + self.rng.below(1000 * MS);
        self.run_for(duration)?;

        let hosts = [isolated_node].into_iter().chain(other_nodes.iter().copied());
        let hosts: Vec<usize> = hosts.map(|index| self.nodes[index].host).collect();
        self.cut(isolated(&hosts));
        // A bare majority returns.
        other_nodes.truncate(self.nodes.len() / 2 + 1);
        for index in other_nodes {
            self.start_soon(Actor::Node(index));
        }
        self.wait_for_quorum()?;
        self.wait_for(RESUME_BOUND, Self::stranded_client)
    }

    /// Describes a client that is not being served by the quorum, if any.
    fn stranded_client(&self) -> Option<String> {
        let Some((election, _, token)) = self.leaders().first().copied() else {
            return Some(String::from("nobody leads"));
        };
        let is_served = |index: usize| {
            let process = &self.processes[index];
            match process.role {
                Role::Candidate => process
                    .contender
                    .validity()
                    .is_some_and(|(_, until)| self.moment(index) < until),
                Role::Observer => process
                    .views
                    .get(election)
                    .is_some_and(|(_, seen, is_known)| *is_known && *seen == Some(token)),
                Role::Operator | Role::Relay => true,
            }
        };
        let stranded = (0..self.processes.len()).find(|index| !is_served(*index))?;
        Some(format!("p{stranded} has not found the quorum"))
    }

    /// Appends this many entries to the log.
    fn append_entries(&mut self, count: u64) -> Result<(), Violation> {
        for _ in 0..count {
            let leader = self.wait_for_quorum()?;
            let election = self.setup.elections[0].clone();
            self.propose_on_node(leader, Command::Resume { election });
            self.drive_node(leader);
            self.run_for(20 * MS)?;
        }
        Ok(())
    }

    fn revert_disk(&mut self) -> Result<RecoveryStats, Violation> {
        self.fault_counts.add(Kind::DiskReverted);
        if self.rng.percent(50) {
            // Without clients, the second branch of the forked log may be a mere prefix of the
            // first.
            (0..self.processes.len()).for_each(|index| self.crash_process(index, false));
            self.run_for(2 * self.setup.ttl_ns())?;
        }
        let absent_node = self.wait_for_quorum()?;
        let reverted_node = (absent_node + 1) % 3;
        let ahead_node = (absent_node + 2) % 3;
        let disk_backup = self.nodes[reverted_node].disk.durable.clone();
        self.crash_node(absent_node, false);
        let lost_entries = self.rng.between(1, 10);
        self.append_entries(lost_entries)?;

        self.crash_node(ahead_node, false);
        self.crash_node(reverted_node, false);
        self.trace.line(self.now, || format!("the disk of n{} is reverted", reverted_node + 1));
        self.nodes[reverted_node].disk.durable = disk_backup;
        self.invariants.expect_fork();
        self.start_soon(Actor::Node(reverted_node));
        self.start_soon(Actor::Node(absent_node));
        let leader = self.wait_for_quorum()?;
        if self.rng.percent(30) {
            // The second branch gets a term that the first has not had.
            self.crash_node(leader, false);
            self.start_soon(Actor::Node(leader));
            self.wait_for_quorum()?;
        }
        let entries = self.rng.pick(&[0, 0, 3, 20]);
        self.append_entries(entries)?;
        self.start_soon(Actor::Node(ahead_node));
        self.run_for(2000 * MS)?;

        let ledger = |index: usize| self.nodes[index].replica.as_ref().map(Replica::ledger);
        if ledger(reverted_node).is_none() || ledger(absent_node).is_none() {
            self.invariants.record_fork_violation(
                self.now,
                String::from("a node of the majority has stopped"),
            );
        } else if ledger(ahead_node).is_some() && ledger(ahead_node) != ledger(absent_node) {
            self.invariants.record_fork_violation(
                self.now,
                format!("n{} keeps running with a diverged ledger", ahead_node + 1),
            );
        }
        self.invariants
            .first_violation()
            .map_or(Ok(RecoveryStats { recovery_ns: 0, bound: self.recovery_bound() }), Err)
    }

    fn forget_tenure(&mut self) -> Result<RecoveryStats, Violation> {
        self.fault_counts.add(Kind::DiskReverted);
        // No candidate resigns by itself from here on.
        self.stop_faults();
        self.run_for(self.setup.ttl_ns())?;
        let election = self.setup.elections[0].clone();
        let leader = self.wait_for_quorum()?;
        let backups: Vec<_> = self.nodes.iter().map(|node| node.disk.durable.clone()).collect();
        let handover = Command::Reserve { election: election.clone(), to: None, if_token: None };
        self.propose_on_node(leader, handover);
        self.drive_node(leader);
        self.run_for(self.setup.ttl_ns())?;

        self.invariants.expect_fork();
        for (index, backup) in backups.into_iter().enumerate() {
            self.crash_node(index, false);
            self.nodes[index].disk.durable = backup;
            self.start_soon(Actor::Node(index));
        }
        self.wait_for_quorum()?;
        self.wait_for(3 * self.setup.ttl_ns(), |world| {
            let tenure =
                world.newest_ledger().and_then(|ledger| ledger.election(&election)?.tenure());
            let granted = tenure.map(|tenure| tenure.token);
            let acting: Vec<_> = world.leaders().iter().map(|leader| Some(leader.2)).collect();
            (acting != [granted]).then(|| format!("{acting:?} act, but the quorum has {granted:?}"))
        })
    }

    fn refound_cluster(&mut self) -> Result<RecoveryStats, Violation> {
        self.fault_counts.add(Kind::Refounded);
        // Tokens of the first cluster are higher than those that the second begins with.
        for index in 0..self.setup.candidates {
            self.crash_process(index, false);
            self.start_soon(Actor::Process(index));
            self.run_for(200 * MS)?;
            self.recover()?;
        }
        for index in 0..self.nodes.len() {
            let power_loss = self.rng.percent(50);
            self.crash_node(index, power_loss);
            self.nodes[index].disk = Disk::default();
            self.nodes[index].directory_id = self.rng.draw();
            self.start_soon(Actor::Node(index));
        }
        self.trace.line(self.now, || String::from("all disks are wiped"));
        self.invariants.reset_for_new_cluster(Revision::default());
        self.wait_for_quorum()?;
        // The invariants hold only if the running clients stay away from the new cluster.
        self.run_for(5 * self.setup.ttl_ns())?;

        // Restarted clients use the new cluster. Their tokens start over, and so do the fences.
        for index in 0..self.processes.len() {
            self.crash_process(index, false);
            self.start_soon(Actor::Process(index));
        }
        self.invariants.reset_tokens();
        self.resources.values_mut().for_each(|resource| *resource = super::Resource::default());
        self.recover()
    }
}

//! In some runs, a disk's fsync takes longer than an election timeout while the log keeps growing.
//! The node of an evicted leader then applies entries so late that its view is always unknown, yet
//! it still renews sessions.
//!
//! Stalls use their own RNG stream, so that other runs are unaffected.

use tenure_core::{ElectionName, Incarnation, RequestId, ledger::Command};
use tenure_replica::{Input, ReplicaRequest, WriteRequest};
use tenure_world::Rng;

use super::{World, process::candidate};
use crate::{
    event::{Actor, Event},
    faults::Kind,
    mutant::Mutant,
};

/// Separates this RNG stream from the others of the same seed.
const RNG_STREAM: u64 = 0x57a1_1ed0_0000_0000;
/// Percentage of runs that have stalls, among those whose TTL is long enough.
const RUN_PERCENT: u32 = 30;

/// Chooses which disk is stalled.
#[derive(Debug)]
pub(crate) struct Stalls {
    rng: Rng,
    /// When to choose the next stalled disk.
    next_stall_at: u64,
}

impl World {
    pub(crate) fn init_stalls(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ RNG_STREAM);
        // A renewal waits for two fsyncs, and the other voters must form a quorum.
        let is_eligible =
            self.setup.ttl_ns() >= 5 * self.setup.election_timeout_ns() && self.setup.voters > 2;
        // This mutant can be caught only in such runs.
        let is_mutant = self.has_mutant(Mutant::RenewsWithoutNotifying);
        if is_eligible && (rng.percent(RUN_PERCENT) || is_mutant) {
            self.stalls = Some(Stalls { rng, next_stall_at: self.now + self.setup.ttl_ns() });
            self.schedule(self.setup.heartbeat_ns(), Event::Stall);
        }
    }

    pub(crate) fn stall(&mut self) {
        let Some(mut stalls) = self.stalls.take().filter(|_| !self.faults_stopped) else { return };
        if stalls.next_stall_at <= self.now {
            let ttl = self.setup.ttl_ns();
            stalls.next_stall_at = self.now + 2 * ttl + stalls.rng.below(ttl);
            let election = stalls.rng.index(self.setup.elections.len());
            let election = self.setup.elections[election].clone();
            let stalled_node = self.stall_disk_and_evict(&election);
            // A client that moves to a faster node hides this mutant.
            if stalled_node.is_some() && self.has_mutant(Mutant::RenewsWithoutNotifying) {
                for process in &mut self.processes {
                    process.link.offline_until = self.now + 2 * ttl;
                }
            }
        }
        self.stalls = Some(stalls);
        self.append_noop();
        self.schedule(self.setup.heartbeat_ns(), Event::Stall);
    }

    /// Evicts an election's leader and stalls the disk of its node. Returns that node, or does
    /// nothing if it is the quorum leader.
    fn stall_disk_and_evict(&mut self, election: &ElectionName) -> Option<usize> {
        let leader = self.leading_node();
        let stalled_node = self.node_of_holder(election).filter(|node| Some(*node) != leader)?;
        for (index, node) in self.nodes.iter_mut().enumerate() {
            node.disk.min_latency =
                if index == stalled_node { self.setup.election_timeout_ns() * 3 / 2 } else { 0 };
        }
        self.fault_counts.add(Kind::StalledDisk);
        self.fault_counts.add(Kind::Evicted);
        let election = election.clone();
        self.submit_as_operator(WriteRequest::Command(Command::Evict {
            election,
            if_token: None,
            ban: None,
        }));
        Some(stalled_node)
    }

    /// Appends a no-op entry to the log.
    pub(super) fn append_noop(&mut self) {
        let index = self.leading_node().filter(|index| !self.is_paused(Actor::Node(*index)));
        let Some(index) = index else { return };
        // No candidate has this name.
        let election = self.setup.elections[0].clone();
        let candidate = candidate(self.setup.candidates);
        let write = WriteRequest::Command(Command::LiftBan { election, candidate });
        // Reuse one request id, so that other clients' cached responses are not evicted.
        let process = Incarnation::from_random(u64::MAX - 1);
        let request = ReplicaRequest::Write(RequestId { process, number: 1 }, write);
        self.feed_replica(index, Input::Asked { client: u64::MAX, number: 0, ask: request });
        self.drive_node(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{faults::FaultConfig, invariants::Violation, world::Setup};
    use tenure_core::timing::Ttl;

    /// Returns how many leaders were evicted on a stalled node.
    fn run_stalled_evictions(mutant: Option<Mutant>) -> Result<u32, Violation> {
        let ttl = Ttl::try_from(3000).expect("a ttl in range");
        let mut evicted = 0;
        for seed in 0..8 {
            let rng = Rng::new(seed);
            let setup = Setup { ttl, ..Setup::basic(3, 3) };
            let mut world = World::build(rng, setup, FaultConfig::none(), mutant, false);
            world.recover()?;
            let election = world.setup.elections[0].clone();
            let old_token = world.leaders().first().map(|(_, _, token)| *token);
            let Some(stalled_node) = world.stall_disk_and_evict(&election) else { continue };
            evicted += 1;
            let end = world.now + 4 * world.setup.ttl_ns();
            // Otherwise the leader would move to a faster node and learn of its eviction there.
            for process in &mut world.processes {
                process.link.offline_until = end;
            }
            while world.now < end {
                world.append_noop();
                world.run_until(world.now + world.setup.heartbeat_ns())?;
            }
            assert!(
                !world.has_quorum_contact(stalled_node),
                "seed {seed}: the disk was fast enough"
            );
            let new_token = world.leaders().first().map(|(_, _, token)| *token);
            assert!(new_token > old_token, "seed {seed}: {new_token:?} after {old_token:?}");
        }
        Ok(evicted)
    }

    #[test]
    fn leader_on_stalled_node_is_notified_of_eviction_before_renewal() {
        let evicted = run_stalled_evictions(None).expect("all invariants hold");
        assert!(evicted > 0);
        let violation = run_stalled_evictions(Some(Mutant::RenewsWithoutNotifying))
            .expect_err("the mutant is caught");
        assert_eq!(violation.invariant, "lease_respected");
    }
}

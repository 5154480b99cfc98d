//! Disks that need longer for a flush than an election timeout, while the log goes on, in some of the
//! runs. The node of an evicted leader applies everything so late then that it never says that it
//! knows; and it renews sessions all the same.
//!
//! What is drawn for it comes from a stream of its own, so that the other runs stay what they were.

use tenure_core::{ElectionName, Incarnation, RequestId, ledger::Command};
use tenure_replica::{Ask, Input, Wish};
use tenure_world::Chance;

use super::{World, process::candidate};
use crate::{
    event::{Actor, Event},
    faults::Kind,
    mutant::Mutant,
};

/// Apart from every other stream of the same seed.
const STREAM: u64 = 0x57a1_1ed0_0000_0000;
/// Share of the runs in which that happens, in percent, where leases outlive such flushes.
const SHARE: u32 = 30;

/// Draws which disk is that slow.
#[derive(Debug)]
pub(crate) struct Stalls {
    chance: Chance,
    /// When the slow disk is drawn anew.
    next: u64,
}

impl World {
    pub(crate) fn begin_stalls(&mut self, seed: u64) {
        let mut chance = Chance::new(seed ^ STREAM);
        // A renewal waits for two flushes; and the others must be a quorum.
        let fits = self.setup.ttl_ns() >= 5 * self.setup.election_ns() && self.setup.voters > 2;
        // Only here can that bug show.
        let planted = self.mutated(Mutant::RenewedUntold);
        if fits && (chance.percent(SHARE) || planted) {
            self.stalls = Some(Stalls { chance, next: self.now + self.setup.ttl_ns() });
            self.after(self.setup.heartbeat_ns(), Event::Stall);
        }
    }

    pub(crate) fn stall(&mut self) {
        let Some(mut stalls) = self.stalls.take().filter(|_| !self.calm) else { return };
        if stalls.next <= self.now {
            let ttl = self.setup.ttl_ns();
            stalls.next = self.now + 2 * ttl + stalls.chance.below(ttl);
            let election = stalls.chance.index(self.setup.elections.len());
            let election = self.setup.elections[election].clone();
            self.evict_behind_stall(&election);
        }
        self.stalls = Some(stalls);
        self.write_on();
        self.after(self.setup.heartbeat_ns(), Event::Stall);
    }

    /// An election's leader is evicted, and from now on the disk of its node is the slow one. Gives
    /// the node, unless that leads the quorum.
    fn evict_behind_stall(&mut self, election: &ElectionName) -> Option<usize> {
        let leader = self.leading_node();
        let slow = self.node_of_holder(election).filter(|node| Some(*node) != leader)?;
        for (at, node) in self.nodes.iter_mut().enumerate() {
            node.disk.least = if at == slow { self.setup.election_ns() * 3 / 2 } else { 0 };
        }
        self.counts.add(Kind::StalledDisk);
        self.counts.add(Kind::Evicted);
        let election = election.clone();
        self.order(Wish::Command(Command::Evict { election, if_token: None, ban: None }));
        Some(slow)
    }

    /// One more entry for the log that changes nothing.
    fn write_on(&mut self) {
        let at = self.leading_node().filter(|at| !self.is_paused(Actor::Node(*at)));
        let Some(at) = at else { return };
        // Nobody by that name ever contends.
        let (election, candidate) =
            (self.setup.elections[0].clone(), candidate(self.setup.candidates));
        let wish = Wish::Command(Command::LiftBan { election, candidate });
        // Always the same request: the answers to others are not forgotten over it.
        let process = Incarnation::from_random(u64::MAX - 1);
        let ask = Ask::Wish(RequestId { process, number: 1 }, wish);
        self.give(at, Input::Asked { client: u64::MAX, number: 0, ask });
        self.node_follow(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{faults::Faults, invariants::Violation, world::Setup};
    use tenure_core::timing::Ttl;

    /// Gives how often a leader was evicted behind such a disk.
    fn evict(mutant: Option<Mutant>) -> Result<u32, Violation> {
        let ttl = Ttl::try_from(3000).expect("a ttl in range");
        let mut evicted = 0;
        for seed in 0..8 {
            let (chance, setup) = (Chance::new(seed), Setup { ttl, ..Setup::plain(3, 3) });
            let mut world = World::build(chance, setup, Faults::none(), mutant, false);
            world.recover()?;
            let election = world.setup.elections[0].clone();
            let led = world.believers().first().map(|(_, _, token)| *token);
            let Some(slow) = world.evict_behind_stall(&election) else { continue };
            evicted += 1;
            let end = world.now + 4 * world.setup.ttl_ns();
            // Otherwise the leader would move to a faster node, and hear of its eviction there.
            for process in &mut world.processes {
                process.link.offline_until = end;
            }
            while world.now < end {
                world.write_on();
                world.run_until(world.now + world.setup.heartbeat_ns())?;
            }
            assert!(!world.knows(slow), "seed {seed}: the disk was fast enough");
            let leads = world.believers().first().map(|(_, _, token)| *token);
            assert!(leads > led, "seed {seed}: {leads:?} after {led:?}");
        }
        Ok(evicted)
    }

    #[test]
    fn a_leader_behind_a_slow_disk_hears_of_its_eviction_before_its_lease_is_renewed() {
        let evicted = evict(None).expect("every promise is kept");
        assert!(evicted > 0);
        let broken = evict(Some(Mutant::RenewedUntold)).expect_err("the bug shows");
        assert_eq!(broken.invariant, "lease_respected");
    }
}

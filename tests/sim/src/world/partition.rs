//! The scenarios of [`crate::partition`].

use tenure_core::ledger::Command;

use super::{
    MS, World,
    shape::{chain, inbound_blocked, isolated, star},
};
use crate::{
    event::Actor,
    invariants::Violation,
    partition::{Partition, PartitionRecovery},
};

/// Longest wait for a commit, in milliseconds.
const COMMIT_TIMEOUT_MS: u64 = 20_000;

impl World {
    pub(crate) fn run_partition(
        &mut self,
        shape: Partition,
    ) -> Result<PartitionRecovery, Violation> {
        self.wait_until_served()?;
        let leader = self.quorum_leader();
        let followers: Vec<usize> =
            (0..self.nodes.len()).filter(|index| *index != leader).collect();
        let hub = followers[self.rng.index(followers.len())];
        let initial_token = self.leaders().first().map(|(_, _, token)| *token);
        if shape == Partition::Constrained5 {
            self.make_node_lag(hub)?;
        }
        let cut_id = self.cut_shape(shape, leader, hub);
        let commit_ms = self.wait_for_commit()?;
        self.run_until(self.now + 3000 * MS)?;
        let tenure_survived = self.leaders().first().map(|(_, _, token)| *token) == initial_token;
        let quorum_leader_changed = self.quorum_leader() != leader;
        self.heal_cut(cut_id);
        let healed_at = self.now;
        self.wait_until_served()?;
        Ok(PartitionRecovery {
            commit_ms,
            quorum_leader_changed,
            tenure_survived,
            recovery_ms: (self.now - healed_at) / MS,
        })
    }

    pub(crate) fn run_far_voter(&mut self) -> Result<u64, Violation> {
        self.wait_until_served()?;
        let far = (self.quorum_leader() + 1 + self.rng.index(2)) % 3;
        self.net.far_host = Some((self.nodes[far].host, 150 * MS));
        // Long enough for the timeouts to adapt.
        self.run_for(30_000 * MS)?;
        let leader = self.quorum_leader();
        self.kept_down.insert(Actor::Node(leader));
        self.crash_node(leader, false);
        self.wait_for_commit()
    }

    /// Returns the milliseconds until the next commit.
    fn wait_for_commit(&mut self) -> Result<u64, Violation> {
        let initial_commit_index = self.invariants.commit_index();
        let start = self.now;
        while self.invariants.commit_index() == initial_commit_index {
            if self.now > start + COMMIT_TIMEOUT_MS * MS {
                let message = format!("nothing was committed within {COMMIT_TIMEOUT_MS} ms");
                self.invariants.liveness.record(self.now, message);
            }
            self.propose_on_all_nodes();
            self.run_until(self.now + 5 * MS)?;
        }
        Ok((self.now - start) / MS)
    }

    fn wait_until_served(&mut self) -> Result<(), Violation> {
        let start = self.now;
        loop {
            self.run_until(self.now + 20 * MS)?;
            match self.unserved_reason() {
                None => return Ok(()),
                Some(message) if self.now > start + self.recovery_bound() => {
                    self.invariants.liveness.record(self.now, message);
                }
                Some(_) => {}
            }
        }
    }

    fn quorum_leader(&self) -> usize {
        let leads = |index: &usize| self.nodes[*index].is_leader;
        let terms = |index: &usize| {
            let replica = self.nodes[*index].replica.as_ref();
            replica.map_or(0, |replica| replica.position().term)
        };
        (0..self.nodes.len()).filter(leads).max_by_key(terms).unwrap_or(0)
    }

    /// Makes this node miss twelve entries.
    fn make_node_lag(&mut self, hub: usize) -> Result<(), Violation> {
        let cut_id = self.cut(isolated(&self.hosts_from(&[hub])));
        for _ in 0..12 {
            self.propose_on_all_nodes();
            self.run_until(self.now + 10 * MS)?;
        }
        self.net.remove_cut(cut_id);
        Ok(())
    }

    /// The hosts of all nodes, starting with those of `first`.
    fn hosts_from(&self, first: &[usize]) -> Vec<usize> {
        let rest = (0..self.nodes.len()).filter(|index| !first.contains(index));
        first.iter().copied().chain(rest).map(|index| self.nodes[index].host).collect()
    }

    fn cut_shape(&mut self, shape: Partition, leader: usize, hub: usize) -> u64 {
        let pairs = match shape {
            Partition::QuorumLoss5 => star(&self.hosts_from(&[hub])),
            Partition::Chained3 => {
                let other = 3 - leader - hub;
                chain(&self.hosts_from(&[leader, other, hub]))
            }
            Partition::Constrained5 => {
                let mut pairs = isolated(&self.hosts_from(&[leader]));
                let rest = self.hosts_from(&[leader, hub]);
                pairs.extend(star(&rest[1..]));
                pairs
            }
            Partition::DeafLeader3 => inbound_blocked(&self.hosts_from(&[leader])),
            Partition::Cloudflare3 => vec![(self.nodes[leader].host, self.nodes[hub].host)],
        };
        self.cut(pairs)
    }

    /// Submits a no-op command to every node, to produce a log entry.
    fn propose_on_all_nodes(&mut self) {
        let election = self.setup.elections[0].clone();
        for index in 0..self.nodes.len() {
            self.propose_on_node(index, Command::CancelReserve { election: election.clone() });
            self.drive_node(index);
        }
    }
}

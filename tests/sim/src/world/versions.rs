//! In some runs, nodes start with mixed versions and are upgraded one by one. In some, founders
//! check with each other that the cluster is new.
//!
//! Both use their own RNG stream, so that other runs are unaffected.

use tenure_core::ledger::Versions;
use tenure_replica::Persist;
use tenure_world::Rng;

use super::World;
use crate::faults::Kind;

/// Separates this RNG stream from the others of the same seed.
const RNG_STREAM: u64 = 0x0e45_1045_0000_0000;
/// Percentage of runs with older versions.
const MIXED_VERSION_PERCENT: u32 = 25;
/// Percentage of runs in which founders check with each other.
const FOUNDER_CHECK_PERCENT: u32 = 25;

impl World {
    pub(crate) fn init_versions(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ RNG_STREAM);
        self.founder_check = rng.percent(FOUNDER_CHECK_PERCENT);
        if rng.percent(MIXED_VERSION_PERCENT) {
            for node in &mut self.nodes {
                if rng.percent(60) {
                    node.versions = Versions::FIRST;
                }
            }
            self.upgrade_rng = Some(rng);
        }
    }

    /// Randomly upgrades a restarting node.
    pub(crate) fn maybe_upgrade(&mut self, index: usize) {
        let Some(rng) = &mut self.upgrade_rng else { return };
        let node = &mut self.nodes[index];
        if node.generation > 0 && node.versions != Versions::SUPPORTED && rng.percent(60) {
            node.versions = Versions::SUPPORTED;
            self.fault_counts.add(Kind::Upgraded);
        }
    }

    /// Checks that the node can decode what it persists. The first encoded byte is the minimum
    /// reader version.
    pub(crate) fn check_readable(&mut self, index: usize, batch: &Persist) {
        let node = &self.nodes[index];
        let max_version = node.versions.max;
        let entries = batch.entries.iter().filter_map(|entry| entry.data.first());
        let snapshot = batch.snapshot.iter().filter_map(|snapshot| snapshot.data.first());
        let required_version = entries.chain(snapshot).copied().max().map_or(0, u16::from);
        if required_version > max_version {
            let message = format!(
                "node {} supports up to version {max_version}, but got {required_version}",
                node.id
            );
            self.invariants.machine_runs.record(self.now, message);
        }
    }
}

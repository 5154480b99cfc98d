//! Named partial partitions, run against full replicas with sessions and leases.

use core::time::Duration;

use tenure_core::timing::Ttl;
use tenure_world::Rng;

use crate::{
    faults::FaultConfig,
    invariants::Violation,
    world::{Setup, World},
};

/// A pattern of cut links. Source: H. Ng, S. Haridi, P. Carbone, "Omni-Paxos: Breaking the Barriers
/// of Partial Connectivity", EuroSys 2023; Cloudflare, "A Byzantine failure in the real world",
/// 2020.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Partition {
    /// Five nodes; every link but those of one hub is cut, and the hub does not lead.
    QuorumLoss5,
    /// Three nodes; the leader and one follower do not reach each other.
    Chained3,
    /// Five nodes; the leader is cut off, the others form a star, and its hub lags behind.
    Constrained5,
    /// Three nodes; the leader can send but not receive.
    DeafLeader3,
    /// Three nodes; the leader does not reach one follower, which reaches it.
    Cloudflare3,
}

/// How a cluster recovered from a lasting partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartitionRecovery {
    /// Time from the cut to the next commit, in milliseconds.
    pub commit_ms: u64,
    /// Whether another node leads the quorum now.
    pub quorum_leader_changed: bool,
    /// Whether the holder of the election kept it.
    pub tenure_survived: bool,
    /// Time from restoring all links until all clients were served, in milliseconds.
    pub recovery_ms: u64,
}

/// Election timeout of these clusters, in milliseconds.
pub const ELECTION_TIMEOUT_MS: u64 = 500;

/// Waits until all clients are served, cuts the links, waits for the next commit, and restores
/// them.
///
/// # Errors
/// If an invariant is violated, or nothing is committed within twenty seconds.
pub fn run_partition(shape: Partition, seed: u64) -> Result<PartitionRecovery, Violation> {
    let voters = match shape {
        Partition::QuorumLoss5 | Partition::Constrained5 => 5,
        Partition::Chained3 | Partition::DeafLeader3 | Partition::Cloudflare3 => 3,
    };
    let rng = Rng::new(seed);
    let mut world = World::build(rng, Setup::basic(voters, 3), FaultConfig::none(), None, false);
    world.run_partition(shape)
}

/// Kills the quorum leader of three voters with default timing, of which another one is 300 ms away.
/// Returns the milliseconds until the next commit.
///
/// # Errors
/// If an invariant is violated.
pub fn run_far_voter(seed: u64) -> Result<u64, Violation> {
    let setup = Setup {
        ttl: Ttl::DEFAULT,
        heartbeat: Duration::from_millis(125),
        // This selects the adaptive election timeout.
        snapshot_every: 100,
        ..Setup::basic(3, 3)
    };
    World::build(Rng::new(seed), setup, FaultConfig::none(), None, false).run_far_voter()
}

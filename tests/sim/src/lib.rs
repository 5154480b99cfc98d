//! A deterministic simulator that searches for split brain. It runs whole clusters of the real
//! replica, ledger, contender and finder on one thread, from one seed, in virtual time. "True time"
//! is the simulator's global clock, which no simulated host can read.
//!
//! - `world`: hosts with drifting clocks, connections, disks, processes and operators;
//! - `faults`: fault kinds, their seeded probabilities, and counters;
//! - `invariants`: one file per invariant, checked against true time;
//! - `mutant`: deliberately injected bugs, each of which must be caught;
//! - `stores`: the contender and the store adapter on modelled lease stores;
//! - `jobs`: the job machine on both, with the people who operate a job;
//! - `families`: instances that share the partitions of one service;
//! - [`run`], [`run_store`], [`run_jobs`] and [`run_family`] run one seed, [`run_seeds`] runs many,
//!   and [`Report`] sums them up;
//! - [`run_scale`]: measures the cost of a healthy cluster with very many sessions.
//!
//! **Invariant:** a run depends only on its seed, never on the host's clock, thread scheduling or
//! hash map order. Two runs of one seed have the same event hash.

mod event;
mod families;
mod faults;
mod invariants;
mod jobs;
mod mutant;
mod parallel;
mod partition;
mod recovery;
mod report;
mod run;
mod scale;
mod stores;
mod trace;
mod world;

pub use families::{FamilyMutant, run_family};
pub use faults::{FaultCounts, Kind};
pub use invariants::Violation;
pub use jobs::{JobMutant, run_jobs};
pub use mutant::Mutant;
pub use parallel::run_seeds;
pub use partition::{
    ELECTION_TIMEOUT_MS, Partition, PartitionRecovery, run_far_voter, run_partition,
};
pub use recovery::{SurvivorRecovery, run_survivor};
pub use report::Report;
pub use run::{RunOutcome, run};
pub use scale::{PhaseStats, ResourceMeter, ScaleConfig, ScaleResult, run_scale};
pub use stores::{Store, StoreMutant, run_store};
pub use world::Scenario;

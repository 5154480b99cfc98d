//! Scenarios that every store must pass. Each is a function that panics on failure.
//!
//! Each scenario takes the store's URL and uses its own elections, so they can share one server.
//! [`check_conformance`] runs a group of them.

mod electors;
mod families;
mod load;
mod network_faults;
mod processes;
mod runs;
mod servers;
mod views;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use crate::{assert_safe, candidate::Candidate};

pub use electors::{
    duplicates_never_lead_together, handover_by_resigning, handover_to_named_candidate,
    many_elections, observers_follow, only_one_of_many_leads, slots_are_taken_once,
    tokens_increase_across_tenures, withdrawing_leaves_the_queue,
};
pub use families::{conflicting_partition_count_waits, partitions_are_balanced};
pub use load::{a_thousand_elections_on_one_session, many_candidates_lead_one_at_a_time};
pub use network_faults::network_faults_cause_no_second_leader;
pub use processes::{
    killed_holder_is_replaced, paused_holder_detects_loss_on_resume,
    proof_of_death_skips_lease_wait, resigns_on_sigterm,
};
pub use runs::{jobs_are_listed_and_forgotten, runs_are_recorded};
pub use servers::{never_two_leaders_during, unresponsive_store_expires_lease};
pub use views::unresponsive_store_has_no_known_leader;

/// Describes the store under test.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// The store's URL.
    pub url: String,
    /// A lease duration that the store supports. Shorter leases make the suite faster.
    pub ttl: Duration,
    /// Whether a paused holder loses its lease. False for kernel locks.
    pub expires: bool,
    /// The lease with fifty elections. Longer than `ttl` if each needs its own write to renew.
    pub bulk_ttl: Duration,
    /// The path of `testkit-candidate`.
    pub program: &'static Path,
}

impl StoreConfig {
    fn candidate(&self, election: &str, id: &str, options: &[&str]) -> Candidate {
        Candidate::start_with(self.program, &self.url, election, id, self.ttl, options)
            .expect("a candidate")
    }
}

/// The scenarios of one test. More groups would make a retry shorter, but each starts its servers.
#[derive(Debug, Clone, Copy)]
pub enum Group {
    /// Electors in the test's own process.
    Electors,
    /// Candidate processes that are killed, stopped and paused.
    Processes,
}

/// Runs one group of scenarios.
///
/// # Panics
/// When the store does not conform.
pub async fn check_conformance(store: &StoreConfig, group: Group) {
    match group {
        Group::Electors => {
            many_elections(&StoreConfig { ttl: store.bulk_ttl, ..store.clone() }).await;
            only_one_of_many_leads(store).await;
            tokens_increase_across_tenures(store).await;
            handover_by_resigning(store).await;
            handover_to_named_candidate(store).await;
            withdrawing_leaves_the_queue(store).await;
            observers_follow(store).await;
            slots_are_taken_once(store).await;
            runs_are_recorded(store).await;
            jobs_are_listed_and_forgotten(store).await;
            duplicates_never_lead_together(store).await;
            partitions_are_balanced(store).await;
            conflicting_partition_count_waits(store).await;
        }
        Group::Processes => {
            killed_holder_is_replaced(store);
            proof_of_death_skips_lease_wait(store);
            resigns_on_sigterm(store);
            paused_holder_detects_loss_on_resume(store);
        }
    }
}

/// Asserts that a lease or grace period of `ttl` is over, less the 1 % that holders allow for drift.
/// Take `since` before the request that began it, so that a stall only makes the time longer.
///
/// # Panics
/// With a safety violation if it is not.
#[track_caller]
pub fn assert_expired(since: Instant, ttl: Duration) {
    let elapsed = since.elapsed();
    assert_safe!(elapsed >= ttl.mul_f64(0.99), "a lease of {ttl:?} ended after {elapsed:?}");
}

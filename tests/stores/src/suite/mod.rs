//! Scenarios that every store must pass. Each is a function that panics on failure.
//!
//! Each scenario takes the store's URL and uses its own elections, so they can share one server.
//! [`check_conformance`] runs all of them.

mod electors;
mod families;
mod load;
mod network_faults;
mod processes;
mod runs;
mod servers;
mod views;

use std::{path::Path, time::Duration};

use crate::stall::{retry_on_stall, retry_on_stall_async};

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
    /// Whether several processes can share the store's elections.
    pub shared: bool,
}

/// Runs each scenario, retrying it if the host stalls.
macro_rules! run_with_stall_retry {
    ($store:expr; $($scenario:ident),+) => {
        $(retry_on_stall_async($store.ttl, |_| {
            let store = $store.clone();
            async move { $scenario(&store).await }
        })
        .await;)+
    };
}

/// Runs the whole suite. `program` is `env!("CARGO_BIN_EXE_testkit-candidate")`.
///
/// # Panics
/// When the store does not conform.
pub async fn check_conformance(store: &StoreConfig, program: &Path) {
    check_conformance_with_bulk_ttl(store, program, store.ttl).await;
}

/// Like [`check_conformance`], for a store that needs one write per election to renew. The scenario
/// with many elections uses the lease `ttl`.
///
/// # Panics
/// When the store does not conform.
pub async fn check_conformance_with_bulk_ttl(store: &StoreConfig, program: &Path, ttl: Duration) {
    let long_lease_store = StoreConfig { ttl, ..store.clone() };
    run_with_stall_retry!(long_lease_store; many_elections);
    run_with_stall_retry!(store;
        only_one_of_many_leads, tokens_increase_across_tenures, handover_by_resigning,
        handover_to_named_candidate, withdrawing_leaves_the_queue, observers_follow,
        slots_are_taken_once, runs_are_recorded, jobs_are_listed_and_forgotten,
        duplicates_never_lead_together, partitions_are_balanced, conflicting_partition_count_waits
    );
    if store.shared {
        retry_on_stall(store.ttl, |attempt| killed_holder_is_replaced(store, program, attempt));
        retry_on_stall(store.ttl, |attempt| {
            proof_of_death_skips_lease_wait(store, program, attempt);
        });
        retry_on_stall(store.ttl, |attempt| resigns_on_sigterm(store, program, attempt));
        retry_on_stall(store.ttl, |attempt| {
            paused_holder_detects_loss_on_resume(store, program, attempt);
        });
    }
}

/// Runs the load scenario in which `candidates` candidates contend for one election. `store.ttl`
/// must be long enough for all of them to start.
///
/// # Panics
/// When the store does not conform.
pub async fn check_many_candidates(store: &StoreConfig, candidates: usize) {
    retry_on_stall_async(store.ttl, |_| {
        let store = store.clone();
        async move { many_candidates_lead_one_at_a_time(&store, candidates).await }
    })
    .await;
}

/// Like [`check_many_candidates`], with one candidate in a thousand elections. The store must grant
/// them all well within `store.ttl`.
///
/// # Panics
/// When the store does not conform.
pub async fn check_thousand_elections(store: &StoreConfig) {
    run_with_stall_retry!(store; a_thousand_elections_on_one_session);
}

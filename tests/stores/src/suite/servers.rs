//! Safety when the store's servers are killed, restarted or frozen.

use std::time::Duration;

use rustix::process::Signal;

use super::StoreConfig;
use crate::candidate::{Candidate, OverlapCheck, monotonic_nanos};

/// Starts a leader and a standby.
fn start_pair(store: &StoreConfig, election: &str, options: &[&str]) -> [Candidate; 2] {
    [("first", "elected"), ("second", "campaigning")].map(|(id, event)| {
        let candidate = store.candidate(election, id, options);
        candidate.wait_for(event);
        candidate
    })
}

/// Outlasts the current lease, and waits until a candidate has led for a full one. Returns its index.
fn wait_for_stable_leader(pair: &[Candidate; 2], ttl: Duration) -> usize {
    std::thread::sleep(ttl * 3 / 2);
    let leader = || pair.iter().position(|candidate| candidate.has_led_for(ttl));
    tenure_test_support::poll(ttl * 50, ttl / 16, leader).expect("a stable leader")
}

/// Runs `inject_fault` while an election is held. Leadership may be kept or lost, but there are
/// never two leaders, tokens never decrease, and the election recovers afterwards.
///
/// # Panics
/// When the check fails.
pub fn never_two_leaders_during(store: &StoreConfig, election: &str, inject_fault: impl FnOnce()) {
    never_two_leaders(start_pair(store, election, &[]), store, inject_fault);
}

/// Like [`never_two_leaders_during`], with candidates that behave as if on another host: their
/// death is only detected by lease expiry, and they reach the store only through its URL.
pub(super) fn never_two_remote_leaders_during(
    store: &StoreConfig,
    election: &str,
    inject_fault: impl FnOnce(),
) {
    never_two_leaders(start_pair(store, election, &["lease-only"]), store, inject_fault);
}

fn never_two_leaders(mut pair: [Candidate; 2], store: &StoreConfig, inject_fault: impl FnOnce()) {
    let _check = OverlapCheck::new(&pair);
    inject_fault();
    let leader = wait_for_stable_leader(&pair, store.ttl);
    // Skip the standby's earlier tenures.
    while pair[1 - leader].try_next().is_some() {}
    pair[leader].kill();
    pair[1 - leader].wait_for("elected");
}

/// If the store is unresponsive for longer than the lease, the holder detects the loss by its own
/// clock. The election recovers afterwards. `signal` sends a signal to all servers.
///
/// # Panics
/// When the check fails.
pub fn unresponsive_store_expires_lease(
    store: &StoreConfig,
    election: &str,
    signal: impl Fn(Signal),
) {
    let pair = start_pair(store, election, &[]);
    let _check = OverlapCheck::new(&pair);
    signal(Signal::STOP);
    let lost = pair[0].wait_for_loss_by(monotonic_nanos() + store.ttl.as_nanos() as u64);
    signal(Signal::CONT);
    assert_eq!(lost.event, "lost:expired");
    wait_for_stable_leader(&pair, store.ttl);
}

//! Safety under network faults: disconnects, truncated requests, delays, and responses lost after
//! the request took effect.

use std::time::Duration;

use super::{StoreConfig, servers::never_two_remote_leaders_during};
use crate::proxy::Proxy;

/// Number of requests hit by each kind of fault before the network recovers.
const FAULTS_PER_KIND: u32 = 3;

/// Both candidates reach the store through `proxy`, which injects every kind of fault. There are
/// never two leaders, tokens never decrease, and the election recovers afterwards.
///
/// # Panics
/// When the check fails, or a fault was not injected.
pub fn network_faults_cause_no_second_leader(store: &StoreConfig, election: &str, proxy: &Proxy) {
    never_two_remote_leaders_during(store, election, || {
        let before = proxy.faults_injected();
        for round in 0..2 {
            proxy.disconnect_all();
            std::thread::sleep(store.ttl / 4);
            // The timing does not matter: renewals keep the requests coming.
            proxy.drop_responses(FAULTS_PER_KIND);
            wait_for_faults(proxy, before + (2 * round + 1) * FAULTS_PER_KIND, store);
            proxy.truncate_requests(FAULTS_PER_KIND);
            wait_for_faults(proxy, before + (2 * round + 2) * FAULTS_PER_KIND, store);
            proxy.set_delay(store.ttl / 16);
            std::thread::sleep(store.ttl);
            proxy.set_delay(Duration::ZERO);
        }
        // A delay longer than the lease: the leader must report that it has lost.
        proxy.set_delay(store.ttl * 2);
        std::thread::sleep(store.ttl * 3);
        proxy.set_delay(Duration::ZERO);
        proxy.disconnect_all();
    });
}

/// Both candidates keep sending requests, so every pending fault is eventually injected.
fn wait_for_faults(proxy: &Proxy, expected: u32, store: &StoreConfig) {
    let started = std::time::Instant::now();
    while proxy.faults_injected() < expected {
        assert!(started.elapsed() < store.ttl * 20, "no more requests reach the store");
        std::thread::sleep(Duration::from_millis(5));
    }
}

//! Leases on a real API server. Starting one costs seconds of CPU time, so each test starts one and
//! runs several scenarios on it.
// Test helpers may unwrap and print, like the tests themselves.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod client_go;
mod external_edits;
mod logins;
mod outages;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use serde_json::Value;
use tenure_testkit::{
    TEST_TIMEOUT,
    candidate::Candidate,
    servers::Kubernetes,
    suite::{StoreConfig, check_conformance_with_bulk_ttl, check_many_candidates},
};

const TTL: Duration = Duration::from_secs(3);

fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_testkit-candidate"))
}

fn store(url: String) -> StoreConfig {
    StoreConfig { url, ttl: TTL, expires: true, shared: true }
}

/// Starts a candidate whose death is only detected by lease expiry, as if it ran in another pod.
fn candidate(url: &str, election: &str, id: &str, ttl: Duration) -> Candidate {
    let candidate =
        Candidate::start_with(program(), url, election, id, ttl, &["lease-only"]).unwrap();
    candidate.wait_for("campaigning");
    candidate
}

fn lease(server: &Kubernetes, name: &str) -> Value {
    server.get(&format!("/apis/coordination.k8s.io/v1/namespaces/default/leases/{name}")).unwrap()
}

fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < TEST_TIMEOUT, "timed out waiting for {description}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Waits for two renewals, and asserts that the leader reported no event.
fn assert_keeps_leading(server: &Kubernetes, name: &str, leader: &Candidate) {
    for _ in 0..2 {
        let before = lease(server, name)["spec"].take();
        wait_until("a renewal", || lease(server, name)["spec"] != before);
    }
    assert_eq!(leader.try_next(), None);
}

#[tokio::test]
async fn kubernetes_conforms() {
    let server = Kubernetes::start().unwrap();
    check_conformance_with_bulk_ttl(&store(server.url()), program(), TTL * 3).await;
    let prefixed_url = server.url().replace("k8s://", "k8s://default/many");
    check_many_candidates(&StoreConfig { ttl: TTL * 3, ..store(prefixed_url) }, 20).await;
    assert_eq!(lease(&server, "many.crowd")["kind"], "Lease");
}

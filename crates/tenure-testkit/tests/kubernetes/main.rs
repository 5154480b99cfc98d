//! Leases on a real API server. Its start takes seconds of a processor, so each test has one and
//! goes through several scenarios.
// Helpers of tests may fail and print like tests.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod client_go;
mod logins;
mod meddling;
mod outages;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use serde_json::Value;
use tenure_testkit::{
    PATIENCE,
    candidate::Candidate,
    servers::Kubernetes,
    suite::{Store, conforms_with_many_at, holds_a_crowd},
};

const TTL: Duration = Duration::from_secs(3);

fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_testkit-candidate"))
}

fn store(url: String) -> Store {
    Store { url, ttl: TTL, expires: true, shared: true }
}

/// A candidate of whose death nothing but its lease tells, as in another pod.
fn candidate(url: &str, election: &str, id: &str, ttl: Duration) -> Candidate {
    let candidate =
        Candidate::start_with(program(), url, election, id, ttl, &["lease-only"]).unwrap();
    candidate.says("campaigning");
    candidate
}

fn lease(server: &Kubernetes, name: &str) -> Value {
    server.get(&format!("/apis/coordination.k8s.io/v1/namespaces/default/leases/{name}")).unwrap()
}

fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < PATIENCE, "never: {what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Waits for two renewals, and sees that the leader has had nothing to say.
fn leads_on(server: &Kubernetes, name: &str, leader: &Candidate) {
    for _ in 0..2 {
        let before = lease(server, name)["spec"].take();
        until("a renewal", || lease(server, name)["spec"] != before);
    }
    assert_eq!(leader.has_said(), None);
}

#[tokio::test]
async fn kubernetes_conforms() {
    let server = Kubernetes::start().unwrap();
    conforms_with_many_at(&store(server.url()), program(), TTL * 3).await;
    let behind_a_prefix = server.url().replace("k8s://", "k8s://default/many");
    holds_a_crowd(&Store { ttl: TTL * 3, ..store(behind_a_prefix) }, 20).await;
    assert_eq!(lease(&server, "many.crowd")["kind"], "Lease");
}

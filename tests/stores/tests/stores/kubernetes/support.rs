//! Helpers of these tests and of `benches/client_go.rs`.

use std::{path::Path, time::Duration};

use serde_json::Value;
pub(crate) use tenure_test_support::wait_until;
use tenure_testkit::{candidate::Candidate, servers::Kubernetes};

use crate::PROGRAM;

pub(crate) const TTL: Duration = Duration::from_secs(3);

/// Starts a candidate whose death is only detected by lease expiry, as if it ran in another pod.
pub(crate) fn candidate(url: &str, election: &str, id: &str, ttl: Duration) -> Candidate {
    let candidate =
        Candidate::start_with(Path::new(PROGRAM), url, election, id, ttl, &["lease-only"]).unwrap();
    candidate.wait_for("campaigning");
    candidate
}

pub(crate) fn lease(server: &Kubernetes, name: &str) -> Value {
    server.get(&format!("/apis/coordination.k8s.io/v1/namespaces/default/leases/{name}")).unwrap()
}

/// Waits for two renewals, and asserts that the leader reported no event.
pub(crate) fn assert_keeps_leading(server: &Kubernetes, name: &str, leader: &Candidate) {
    for _ in 0..2 {
        let before = lease(server, name)["spec"].take();
        wait_until("a renewal", || lease(server, name)["spec"] != before);
    }
    assert_eq!(leader.try_next(), None);
}

//! Leases on a real API server. Starting one costs seconds of CPU time, so each test starts one and
//! runs several scenarios on it.

mod client_go;
mod external_edits;
mod logins;
mod outages;
mod support;

use tenure_testkit::{
    servers::Kubernetes,
    suite::{Group, StoreConfig, check_conformance, many_candidates_lead_one_at_a_time},
};

use crate::store;
use support::{TTL, assert_keeps_leading, candidate, lease, wait_until};

conformance_tests!(kubernetes_conforms);

async fn kubernetes_conforms(group: Group) {
    let server = Kubernetes::start().unwrap();
    check_conformance(&StoreConfig { bulk_ttl: TTL * 3, ..store(server.url(), TTL) }, group).await;
    if matches!(group, Group::Processes) {
        let prefixed_url = server.url().replace("k8s://", "k8s://default/many");
        many_candidates_lead_one_at_a_time(&store(prefixed_url, TTL * 3), 20).await;
        assert_eq!(lease(&server, "many.crowd")["kind"], "Lease");
    }
}

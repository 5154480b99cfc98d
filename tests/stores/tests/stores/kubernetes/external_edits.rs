//! Edits that users and controllers make to a Lease while it is held.

use std::time::Duration;

use serde_json::json;
use tenure::Elector;
use tenure_testkit::{
    TEST_TIMEOUT, assert_safe,
    candidate::{Candidate, OverlapCheck, monotonic_nanos},
    servers::Kubernetes,
};

use super::{TTL, assert_keeps_leading, candidate, lease, wait_until};
use crate::PROGRAM;

/// Returns a leader, its token, and a waiter that has seen it.
fn pair(server: &Kubernetes, name: &str) -> (Candidate, u64, Candidate) {
    let leader = candidate(&server.url(), name, "leader", TTL);
    let token = leader.wait_for("elected").token;
    let (url, options) = (server.url(), ["lease-only", "standby"]);
    let waiter =
        Candidate::start_with(PROGRAM.as_ref(), &url, name, "waiter", TTL, &options).unwrap();
    let _check = OverlapCheck::new([&leader, &waiter]);
    waiter.wait_for("campaigning");
    assert_keeps_leading(server, name, &leader);
    (leader, token, waiter)
}

#[test]
fn external_lease_edits_are_safe() {
    let server = Kubernetes::start().unwrap();
    annotations_neither_end_nor_extend_lease(&server, "noted");
    waiter_waits_out_lease(&server, "deleted", "delete lease NAME");
    let clear = r#"patch lease NAME --type=merge -p {"spec":{"holderIdentity":""}}"#;
    waiter_waits_out_lease(&server, "cleared", clear);
    new_candidate_learns_of_deletion(&server, "told");
    a_replaced_lease_is_restored(&server, "replaced");
    missing_namespace_and_foreign_lease_are_rejected(&server);
}

fn annotations_neither_end_nor_extend_lease(server: &Kubernetes, name: &str) {
    let (mut leader, token, waiter) = pair(server, name);
    let _check = OverlapCheck::new([&leader, &waiter]);
    let annotate = || {
        let args = format!("annotate lease {name} --overwrite seen={}", monotonic_nanos());
        server.kubectl(&args, "").unwrap()
    };
    annotate();
    assert_keeps_leading(server, name, &leader);
    assert!(lease(server, name)["metadata"]["annotations"]["seen"].is_string());
    leader.kill();
    wait_until("a successor", || {
        annotate();
        waiter
            .wait_for_within("elected", TTL / 4)
            .inspect(|event| assert_safe!(event.token > token))
            .is_some()
    });
}

/// The leader is paused, so its lease stays valid locally until it expires, as if it were
/// partitioned.
fn waiter_waits_out_lease(server: &Kubernetes, name: &str, args: &str) {
    let (leader, token, waiter) = pair(server, name);
    leader.signal(rustix::process::Signal::STOP);
    server.kubectl(&args.replace("NAME", name), "").unwrap();
    let next = waiter.wait_for("elected");
    assert_safe!(next.token > token);
    leader.assert_expired_by(next.mono_ns);
}

/// Regression: after `kubectl replace` with an empty Lease, the waiter led at once, and a job's slot
/// ran again.
fn a_replaced_lease_is_restored(server: &Kubernetes, name: &str) {
    let (leader, token, waiter) = pair(server, name);
    let slot = format!("{token} monday");
    let annotated = json!({"metadata": {"annotations": {"tenure/slot": slot}}});
    server
        .kubectl(
            &format!("patch lease {name} --type=merge --patch-file=/dev/stdin"),
            &annotated.to_string(),
        )
        .unwrap();
    assert_keeps_leading(server, name, &leader);
    leader.signal(rustix::process::Signal::STOP);
    let empty =
        format!("{{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {{name: {name}}}}}");
    server.kubectl("replace -f -", &format!("---\n{empty}")).unwrap();
    let next = waiter.wait_for("elected");
    assert_safe!(next.token > token);
    leader.assert_expired_by(next.mono_ns);
    let restored = lease(server, name);
    assert_eq!(restored["kind"], "Lease");
    // If kubectl outlasts the lease, the waiter is elected before the edit.
    assert_eq!(restored["metadata"]["annotations"]["tenure/slot"], slot);
}

fn new_candidate_learns_of_deletion(server: &Kubernetes, name: &str) {
    let (leader, token, mut waiter) = pair(server, name);
    let edited_at = monotonic_nanos();
    server.kubectl(&format!("delete lease {name} --wait=false"), "").unwrap();
    assert_eq!(leader.wait_for("lost").token, token);
    drop(leader);
    wait_until("a new Lease", || lease(server, name)["kind"] == "Lease");
    waiter.kill();
    let next = candidate(&server.url(), name, "newcomer", TTL).wait_for("elected");
    assert_safe!(
        next.token > token && Duration::from_nanos(next.mono_ns - edited_at) >= TTL,
        "{next:?}"
    );
}

#[tokio::main(flavor = "current_thread")]
async fn missing_namespace_and_foreign_lease_are_rejected(server: &Kubernetes) {
    let refusal = async |url: &str, election: &str| {
        let elector = Elector::connect(url).await.unwrap();
        let _campaign = elector.campaign(election, "me").start().unwrap();
        tokio::time::timeout(TEST_TIMEOUT, elector.refusals().next()).await.unwrap().unwrap()
    };
    let nowhere = refusal(&server.url().replace("k8s://", "k8s://nowhere"), "x").await;
    assert!(nowhere.contains("there is no namespace nowhere"), "{nowhere}");
    candidate(&server.url(), "A", "first", TTL).wait_for("elected");
    let taken = refusal(&server.url(), "a-af63fc4c860222ec").await;
    assert!(taken.contains("holds the election A"), "{taken}");
}

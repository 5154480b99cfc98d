//! What people and controllers do to a Lease while it is held.

use std::time::Duration;

use serde_json::json;
use tenure::Elector;
use tenure_testkit::{
    PATIENCE, assert_safe,
    candidate::{Candidate, monotonic_nanos},
    servers::Kubernetes,
    stall::steadily,
};

use crate::{TTL, candidate, leads_on, lease, until};

/// A leader, its token, and a candidate that has had the time to see it.
fn pair(server: &Kubernetes, name: &str) -> (Candidate, u64, Candidate) {
    let leader = candidate(&server.url(), name, "leader", TTL);
    let token = leader.says("elected").token;
    let waiter = candidate(&server.url(), name, "waiter", TTL);
    leads_on(server, name, &leader);
    (leader, token, waiter)
}

#[test]
fn others_meddle_with_a_lease() {
    let server = Kubernetes::start().unwrap();
    steadily(TTL, |attempt| {
        annotations_neither_end_nor_lengthen_it(&server, &format!("noted-{attempt}"));
    });
    steadily(TTL, |attempt| {
        it_is_waited_out(&server, &format!("deleted-{attempt}"), "delete lease NAME");
    });
    let clear = r#"patch lease NAME --type=merge -p {"spec":{"holderIdentity":""}}"#;
    steadily(TTL, |attempt| it_is_waited_out(&server, &format!("cleared-{attempt}"), clear));
    steadily(TTL, |attempt| a_newcomer_is_told_of_a_deletion(&server, &format!("told-{attempt}")));
    steadily(TTL, |attempt| a_replaced_lease_is_restored(&server, &format!("replaced-{attempt}")));
    what_is_not_ours_to_take_is_refused(&server);
}

fn annotations_neither_end_nor_lengthen_it(server: &Kubernetes, name: &str) {
    let (mut leader, token, waiter) = pair(server, name);
    let annotate = || {
        let words = format!("annotate lease {name} --overwrite seen={}", monotonic_nanos());
        server.kubectl(&words, "").unwrap()
    };
    annotate();
    leads_on(server, name, &leader);
    assert!(lease(server, name)["metadata"]["annotations"]["seen"].is_string());
    leader.kill();
    until("a successor", || {
        annotate();
        waiter
            .says_within("elected", TTL / 4)
            .inspect(|it| assert_safe!(it.token > token))
            .is_some()
    });
}

/// The leader is stopped, so it believes in its lease to the end, as one that is cut off does.
fn it_is_waited_out(server: &Kubernetes, name: &str, words: &str) {
    let (leader, token, waiter) = pair(server, name);
    leader.signal(rustix::process::Signal::STOP);
    let meddled = monotonic_nanos();
    server.kubectl(&words.replace("NAME", name), "").unwrap();
    let next = waiter.says("elected");
    assert_safe!(next.token > token);
    // The leader's last renewal may have left a sixth of a lease before it was stopped.
    assert!(
        Duration::from_nanos(next.mono_ns - meddled) >= TTL * 3 / 4,
        "{next:?} after {meddled}"
    );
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
    leads_on(server, name, &leader);
    let stopped = leader.signal(rustix::process::Signal::STOP);
    let empty =
        format!("{{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {{name: {name}}}}}");
    server.kubectl("replace -f -", &format!("---\n{empty}")).unwrap();
    let next = waiter.says("elected");
    assert_safe!(next.token > token);
    let waited = Duration::from_nanos(next.mono_ns - stopped);
    assert_safe!(waited >= TTL * 3 / 4, "the waiter led after {waited:?}");
    assert_eq!(lease(server, name)["metadata"]["annotations"]["tenure/slot"], slot);
}

fn a_newcomer_is_told_of_a_deletion(server: &Kubernetes, name: &str) {
    let (leader, token, mut waiter) = pair(server, name);
    let meddled = monotonic_nanos();
    server.kubectl(&format!("delete lease {name} --wait=false"), "").unwrap();
    assert_eq!(leader.says("lost").token, token);
    drop(leader);
    until("a new Lease", || lease(server, name)["kind"] == "Lease");
    waiter.kill();
    let next = candidate(&server.url(), name, "newcomer", TTL).says("elected");
    assert!(next.token > token && Duration::from_nanos(next.mono_ns - meddled) >= TTL, "{next:?}");
}

#[tokio::main(flavor = "current_thread")]
async fn what_is_not_ours_to_take_is_refused(server: &Kubernetes) {
    let refusal = async |url: &str, election: &str| {
        let elector = Elector::connect(url).await.unwrap();
        let _campaign = elector.campaign(election, "me").start().unwrap();
        tokio::time::timeout(PATIENCE, elector.refusals().next()).await.unwrap().unwrap()
    };
    let nowhere = refusal(&server.url().replace("k8s://", "k8s://nowhere"), "x").await;
    assert!(nowhere.contains("there is no namespace nowhere"), "{nowhere}");
    candidate(&server.url(), "A", "first", TTL).says("elected");
    let taken = refusal(&server.url(), "a-af63fc4c860222ec").await;
    assert!(taken.contains("holds the election A"), "{taken}");
}

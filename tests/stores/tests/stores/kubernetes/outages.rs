//! An API server that is slow, down, overloaded or denying access.

use std::{
    io::Write,
    net::TcpListener,
    process::Stdio,
    time::{Duration, Instant},
};

use serde_json::json;
use tenure::{Elector, View};
use tenure_testkit::{
    TEST_TIMEOUT, assert_safe,
    candidate::OverlapCheck,
    proxy::Proxy,
    servers::Kubernetes,
    suite::{
        network_faults_cause_no_second_leader, unresponsive_store_expires_lease,
        unresponsive_store_has_no_known_leader,
    },
};

use super::{TTL, assert_keeps_leading, candidate, lease, wait_until};
use crate::store;

#[test]
fn network_faults_with_api_server() {
    let server = Kubernetes::start().unwrap();
    let proxied = |name: &str| {
        let proxy = Proxy::start(server.port()).unwrap();
        (
            server
                .write_kubeconfig(name, proxy.port(), &json!({"token": Kubernetes::ADMIN}))
                .unwrap(),
            proxy,
        )
    };
    let (url, proxy) = proxied("bad");
    network_faults_cause_no_second_leader(&store(url, TTL), "bad", &proxy);
    let signal = |signal| server.server.signal(signal);
    unresponsive_store_expires_lease(&store(server.url(), TTL), "silent", signal);
    unresponsive_store_has_no_known_leader(&store(server.url(), TTL), signal);
    // Simulate a load balancer that has silently dropped its connections.
    let (url, proxy) = proxied("dead");
    let leader = candidate(&url, "dead", "leader", TTL);
    leader.wait_for("elected");
    proxy.hold_requests();
    assert_eq!(leader.wait_for_within("lost:expired", TTL * 2), None);
    assert_keeps_leading(&server, "dead", &leader);
}

/// Allows the user `nobody` to run elections, but not to watch.
const ROLE: &str = "
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: elect},
 rules: [{apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create, get, update]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: elect},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: elect}, subjects: [{kind: User, name: nobody}]}";

/// Limits that user to one request at a time.
const THROTTLE: &str = "
{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: narrow},
 spec: {type: Limited, limited: {nominalConcurrencyShares: 0, borrowingLimitPercent: 0, limitResponse: {type: Reject}}}}
---
{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: narrow},
 spec: {matchingPrecedence: 2, priorityLevelConfiguration: {name: narrow}, rules: [{
   subjects: [{kind: User, user: {name: nobody}}],
   resourceRules: [{apiGroups: ['*'], resources: ['*'], verbs: ['*'], namespaces: ['*']}]}]}}";

#[test]
fn survives_forbidden_restart_and_throttling() {
    let mut server = Kubernetes::start().unwrap();
    let url = server
        .write_kubeconfig("nobody", server.port(), &json!({"token": Kubernetes::NOBODY}))
        .unwrap();
    // Longer than a restart takes on a busy machine.
    let leader = candidate(&url, "kept", "leader", TEST_TIMEOUT * 2);
    assert_eq!(leader.wait_for_within("elected", TTL / 3), None, "without a role");
    server.kubectl("create -f -", ROLE).unwrap();
    let token = leader.wait_for("elected").token;
    let waiter = candidate(&url, "kept", "waiter", TTL);
    let _check = OverlapCheck::new([&leader, &waiter]);

    server.restart().unwrap();
    assert_keeps_leading(&server, "kept", &leader);
    assert_eq!(waiter.try_next(), None, "it waits for the leader's ttl, not for its own");
    leader.signal(rustix::process::Signal::TERM);
    assert_safe!(waiter.wait_for("elected").token > token);
    drop(waiter);

    let leader = candidate(&url, "busy", "leader", Duration::from_secs(14));
    leader.wait_for("elected");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // Its requests time out before any Retry-After has passed.
    let lister = runtime.block_on(Elector::builder().timeout(TTL / 3).connect(&url)).unwrap();
    server.kubectl("create -f -", THROTTLE).unwrap();
    // A request with an unfinished body occupies the only concurrency seat.
    let mut seats = Vec::new();
    wait_until("429 for the leader", || {
        let mut seat = server
            .curl(Kubernetes::NOBODY, "/apis/coordination.k8s.io/v1/namespaces/default/leases");
        seat.args(["--http1.1", "-XPOST", "-HContent-Type: application/json", "-T", "-"]);
        let mut seat = seat.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        seat.stdin.as_mut().unwrap().write_all(b"{").unwrap();
        seats.push(seat);
        requests(&server, "PUT", 429) >= 2
    });
    let started = Instant::now();
    for _ in 0..10 {
        runtime.block_on(lister.elections("")).unwrap_err();
    }
    let allowed = started.elapsed().as_secs() + 1;
    for mut seat in seats {
        seat.kill().and_then(|()| seat.wait()).unwrap();
    }
    assert_keeps_leading(&server, "busy", &leader);
    assert!((1..=allowed).contains(&requests(&server, "LIST", 429)), "Retry-After was not obeyed");
}

/// Counts the Lease requests with this verb that received this status code.
fn requests(server: &Kubernetes, verb: &str, code: u16) -> u64 {
    let metrics = server.curl(Kubernetes::ADMIN, "/metrics").output().unwrap().stdout;
    let labels = [
        format!("_total{{code=\"{code}\""),
        format!("verb=\"{verb}\""),
        "resource=\"leases\"".into(),
    ];
    let metrics = String::from_utf8(metrics).unwrap();
    let lines = metrics.lines().filter(|line| line.starts_with("apiserver_request_total"));
    let lines = lines.filter(|line| labels.iter().all(|label| line.contains(label)));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

fn assert_renews_less_often_than_client_go(server: &Kubernetes, ttl: Duration) {
    let leader = candidate(&server.url(), "default", "leader", ttl);
    leader.wait_for("elected");
    // The seconds of `renewTime`, which looks like 2026-01-31T12:00:07.123456Z.
    let renewed_at = || -> f64 {
        lease(server, "default")["spec"]["renewTime"].as_str().unwrap()[17..26].parse().unwrap()
    };
    // Two renewals can appear closer than they were scheduled, so look for one long interval.
    let mut previous = renewed_at();
    wait_until("renewals more than 2 s apart", || {
        let current = renewed_at();
        let interval = (current - std::mem::replace(&mut previous, current)).rem_euclid(60.0);
        interval > 2.0
    });
}

#[test]
fn a_waiter_reads_little_and_a_leader_outlasts_slow_writes() {
    let server = Kubernetes::start().unwrap();
    let ttl = Duration::from_secs(14);
    assert_renews_less_often_than_client_go(&server, ttl);
    let leader = candidate(&server.url(), "watched", "leader", TTL);
    leader.wait_for("elected");
    let waiter = candidate(&server.url(), "watched", "waiter", TTL);
    let _check = OverlapCheck::new([&leader, &waiter]);
    assert_eq!(waiter.wait_for_within("elected", TTL / 3), None);
    let started = Instant::now();
    let before = requests(&server, "GET", 200);
    assert_eq!(waiter.wait_for_within("elected", TTL), None);
    let reads = requests(&server, "GET", 200) - before;
    // A waiter of client-go reads about five times in a lease.
    assert!(reads as f64 <= 5.0 * started.elapsed().div_duration_f64(TTL), "{reads} reads");
    drop((leader, waiter));

    // An admission webhook that never responds delays every write by five seconds.
    let hanging_webhook = TcpListener::bind("127.0.0.1:0").unwrap();
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "hangs"},
        "webhooks": [{
            "name": "hangs.tenure.test",
            "clientConfig": {"url": format!("https://{}", hanging_webhook.local_addr().unwrap())},
            "rules": [{
                "apiGroups": ["coordination.k8s.io"], "apiVersions": ["v1"], "resources": ["leases"],
                "operations": ["UPDATE"],
            }],
            "failurePolicy": "Ignore", "timeoutSeconds": 5, "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }],
    });
    server.kubectl("create -f -", &webhook.to_string()).unwrap();
    let leader = candidate(&server.url(), "slow", "leader", ttl);
    leader.wait_for("elected");
    assert_eq!(leader.wait_for_within("lost:expired", ttl), None);
    hanging_webhook.set_nonblocking(true).unwrap();
    assert!(hanging_webhook.accept().is_ok(), "the webhook was never called");
}

/// Regression: 256 reads shared one timeout, although each is a request of its own. So they never succeeded.
#[test]
fn burst_of_observers_gets_states_from_a_distant_server() {
    let server = Kubernetes::start().unwrap();
    let proxy = Proxy::start(server.port()).unwrap();
    let token = json!({"token": Kubernetes::ADMIN});
    let url = server.write_kubeconfig("distant", proxy.port(), &token).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let elector = Elector::builder().connect(&url).await.unwrap();
        proxy.set_delay(Duration::from_millis(250));
        let mut observers = tokio::task::JoinSet::new();
        for number in 0..300 {
            let elector = elector.clone();
            observers.spawn(async move {
                let mut observer = elector.observe(&format!("n{number}")).await.unwrap();
                while observer.changed().await.unwrap().view != View::Vacant {}
                observer
            });
        }
        let states = tokio::time::timeout(TEST_TIMEOUT, observers.join_all()).await;
        assert!(states.is_ok(), "some observers got no state");
    });
}

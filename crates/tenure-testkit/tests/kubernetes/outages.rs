//! An API server that is far, away, busy, or strict.

use std::{
    io::Write,
    net::TcpListener,
    process::Stdio,
    time::{Duration, Instant},
};

use serde_json::json;
use tenure::Elector;
use tenure_testkit::{
    PATIENCE, assert_safe,
    proxy::Proxy,
    servers::Kubernetes,
    stall::steadily,
    suite::{
        a_bad_line_makes_no_second_leader, a_silent_store_has_no_known_leader,
        silent_store_costs_the_lease,
    },
};

use crate::{TTL, candidate, leads_on, program, store, until};

#[test]
fn a_bad_line_to_an_api_server() {
    let server = Kubernetes::start().unwrap();
    let behind = |name: &str| {
        let proxy = Proxy::before(server.port()).unwrap();
        (server.url_of(name, proxy.port(), &json!({"token": Kubernetes::ADMIN})).unwrap(), proxy)
    };
    steadily(TTL, |attempt| {
        let (url, proxy) = behind("bad");
        a_bad_line_makes_no_second_leader(
            &store(url),
            program(),
            &format!("bad-{attempt}"),
            &proxy,
        );
    });
    steadily(TTL, |attempt| {
        let signal = |signal| server.server.signal(signal);
        silent_store_costs_the_lease(
            &store(server.url()),
            program(),
            &format!("silent-{attempt}"),
            signal,
        );
    });
    a_silent_store_has_no_known_leader(&store(server.url()), |signal| server.server.signal(signal));
    // As when a load balancer has forgotten its connections.
    steadily(TTL, |attempt| {
        let ((url, proxy), name) = (behind("dead"), format!("dead-{attempt}"));
        let leader = candidate(&url, &name, "leader", TTL);
        leader.says("elected");
        proxy.hold_back();
        assert_eq!(leader.says_within("lost:expired", TTL * 2), None);
        leads_on(&server, &name, &leader);
    });
}

/// Lets the user `nobody` elect, without a watch.
const ROLE: &str = "
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: elect},
 rules: [{apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create, get, update]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: elect},
 roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: elect}, subjects: [{kind: User, name: nobody}]}";

/// Leaves that user one request at a time.
const NARROW: &str = "
{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: narrow},
 spec: {type: Limited, limited: {nominalConcurrencyShares: 0, borrowingLimitPercent: 0, limitResponse: {type: Reject}}}}
---
{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: narrow},
 spec: {matchingPrecedence: 2, priorityLevelConfiguration: {name: narrow}, rules: [{
   subjects: [{kind: User, user: {name: nobody}}],
   resourceRules: [{apiGroups: ['*'], resources: ['*'], verbs: ['*'], namespaces: ['*']}]}]}}";

#[test]
fn an_api_server_that_forbids_restarts_and_is_busy() {
    let mut server = Kubernetes::start().unwrap();
    let url =
        server.url_of("nobody", server.port(), &json!({"token": Kubernetes::NOBODY})).unwrap();
    // Longer than a restart takes on a busy machine.
    let leader = candidate(&url, "kept", "leader", PATIENCE * 2);
    assert_eq!(leader.says_within("elected", TTL / 3), None, "without a role");
    server.kubectl("create -f -", ROLE).unwrap();
    let token = leader.says("elected").token;
    let waiter = candidate(&url, "kept", "waiter", TTL);

    server.restart().unwrap();
    leads_on(&server, "kept", &leader);
    assert_eq!(waiter.has_said(), None, "it waits for the leader's ttl, not for its own");
    leader.signal(rustix::process::Signal::TERM);
    assert_safe!(waiter.says("elected").token > token);
    drop(waiter);

    let leader = candidate(&url, "busy", "leader", Duration::from_secs(14));
    leader.says("elected");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // Its requests time out before any Retry-After has passed.
    let lister = runtime.block_on(Elector::builder().timeout(TTL / 3).connect(&url)).unwrap();
    server.kubectl("create -f -", NARROW).unwrap();
    // A request whose body does not end keeps the only seat.
    let mut seats = Vec::new();
    until("429 for the leader", || {
        let mut seat = server
            .curl(Kubernetes::NOBODY, "/apis/coordination.k8s.io/v1/namespaces/default/leases");
        seat.args(["--http1.1", "-XPOST", "-HContent-Type: application/json", "-T", "-"]);
        let mut seat = seat.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        seat.stdin.as_mut().unwrap().write_all(b"{").unwrap();
        seats.push(seat);
        requests(&server, "PUT", 429) >= 2
    });
    let begun = Instant::now();
    for _ in 0..10 {
        runtime.block_on(lister.elections("")).unwrap_err();
    }
    let allowed = begun.elapsed().as_secs() + 1;
    for mut seat in seats {
        seat.kill().and_then(|()| seat.wait()).unwrap();
    }
    leads_on(&server, "busy", &leader);
    assert!((1..=allowed).contains(&requests(&server, "LIST", 429)), "Retry-After was not obeyed");
}

/// How many requests for Leases with this verb the API server has answered with this code.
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

#[test]
fn a_waiter_reads_little_and_a_leader_outlasts_slow_writes() {
    let server = Kubernetes::start().unwrap();
    steadily(TTL, |attempt| {
        let name = format!("watched-{attempt}");
        let leader = candidate(&server.url(), &name, "leader", TTL);
        leader.says("elected");
        let waiter = candidate(&server.url(), &name, "waiter", TTL);
        assert_eq!(waiter.says_within("elected", TTL / 3), None);
        let begun = Instant::now();
        let before = requests(&server, "GET", 200);
        assert_eq!(waiter.says_within("elected", TTL), None);
        let reads = requests(&server, "GET", 200) - before;
        // A waiter of client-go reads about five times in a lease.
        assert!(reads as f64 <= 5.0 * begun.elapsed().div_duration_f64(TTL), "{reads} reads");
    });

    // An admission webhook that never responds delays every write by five seconds.
    let hangs = TcpListener::bind("127.0.0.1:0").unwrap();
    let webhook = json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "hangs"},
        "webhooks": [{
            "name": "hangs.tenure.test",
            "clientConfig": {"url": format!("https://{}", hangs.local_addr().unwrap())},
            "rules": [{
                "apiGroups": ["coordination.k8s.io"], "apiVersions": ["v1"], "resources": ["leases"],
                "operations": ["UPDATE"],
            }],
            "failurePolicy": "Ignore", "timeoutSeconds": 5, "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }],
    });
    server.kubectl("create -f -", &webhook.to_string()).unwrap();
    let ttl = Duration::from_secs(18);
    let leader = candidate(&server.url(), "slow", "leader", ttl);
    leader.says("elected");
    assert_eq!(leader.says_within("lost:expired", ttl), None);
    hangs.set_nonblocking(true).unwrap();
    assert!(hangs.accept().is_ok(), "the webhook was never called");
}

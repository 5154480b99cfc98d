//! An API server that is far, away, busy, or strict.

use std::{
    io::Write,
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::json;
use tenure_testkit::{
    PATIENCE, assert_safe,
    proxy::Proxy,
    servers::Kubernetes,
    stall::steadily,
    suite::{a_bad_line_makes_no_second_leader, silent_store_costs_the_lease},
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
        rejected_writes(server.curl(Kubernetes::ADMIN, "/metrics")) >= 3
    });
    for mut seat in seats {
        seat.kill().and_then(|()| seat.wait()).unwrap();
    }
    leads_on(&server, "busy", &leader);
}

fn rejected_writes(mut metrics: Command) -> u32 {
    let metrics = String::from_utf8(metrics.output().unwrap().stdout).unwrap();
    let is_it = |line: &&str| {
        ["code=\"429\"", "resource=\"leases\"", "verb=\"PUT\""].iter().all(|it| line.contains(it))
    };
    metrics.lines().find(is_it).map_or(0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
}

//! What kubelets, load balancers and monitors ask an etcd, asked at our port.

use std::{collections::BTreeSet, time::Instant};

use serde_json::json;

use crate::{
    support::{
        PATIENCE,
        cluster::Plan,
        etcd::{Etcd, ask, base64, port_of, post},
        web::Web,
    },
    web_runs::number,
};

/// The answer to a request without a body: `GET /health`.
#[track_caller]
fn look(address: &str, first: &str) -> (u16, String) {
    let page = Web::at(address).ask(first, "", "");
    (page.status, page.text)
}

#[test]
fn probes_are_answered_as_by_etcd() {
    let cluster = Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0").start();
    let (ours, etcd) = (port_of(&cluster, "n1"), Etcd::start_later(cluster.path()));
    for first in [
        "GET /health",
        "GET /health?exclude=NOSPACE&serializable=true",
        "GET /livez",
        "GET /livez?verbose",
        "GET /livez?exclude=serializable_read&verbose",
        "GET /livez/serializable_read",
        "GET /livez/linearizable_read",
        "GET /readyz",
        "GET /readyz?exclude=linearizable_read&exclude=what_there_is_not",
        "GET /readyz/serializable_read",
        "GET /readyz/linearizable_read?verbose",
        "POST /health",
        "PUT /readyz",
        "DELETE /version",
    ] {
        assert_eq!(look(&ours, first), look(&etcd.address, first), "{first}");
    }
}

/// A kubelet starts a process again that does not say that it lives, and waits for a second.
#[test]
fn without_a_quorum_nodes_live_and_say_in_time_that_they_are_not_ready() {
    let mut cluster =
        Plan::new(3).without_candidates().with("--voters=3 --etcd=127.0.0.1:0").start();
    cluster.plan_node("n4");
    cluster.start_node("n4");
    cluster.becomes("n4", "member");
    let ports = ["n1", "n4"].map(|name| port_of(&cluster, name));
    for port in &ports {
        assert_eq!(look(port, "GET /readyz"), (200, String::from("ok\n")));
    }
    // The relay has no log, and does not pass on how long a voter waits for its disk.
    for name in ["etcd_server_is_leader", "etcd_disk_wal_fsync_duration_seconds_count"] {
        assert_eq!(number(&Web::at(&ports[1]), name), Some(0.0), "{name}");
    }
    cluster.kill_all(&["n2", "n3"].map(String::from));
    for port in &ports {
        for first in ["GET /livez", "GET /health?serializable=true"] {
            assert_eq!(look(port, first).0, 200, "{first}");
        }
        let (status, health) = look(port, "GET /health");
        assert!(status == 503 && health.starts_with(r#"{"health":"false","#), "{status} {health}");
        let begun = Instant::now();
        let (status, said) = look(port, "GET /readyz");
        let probed = begun.elapsed();
        assert_eq!(status, 503);
        // A quorum that is only slow is not called one without a leader.
        let failed =
            "[+]serializable_read ok\n[-]linearizable_read failed: etcdserver: request timed out\n";
        assert!(said.starts_with(failed), "{said}");
        // Whoever reads waits for the quorum.
        let begun = Instant::now();
        assert_eq!(post(port, "kv/range", &json!({ "key": base64("a") })).0, 503);
        assert!(probed * 2 < begun.elapsed(), "{probed:?}");
    }
    let read = json!({ "request_range": { "key": base64("a"), "serializable": true } });
    ask(&ports[0], "kv/txn", &json!({ "success": [read] }));
    // `etcdctl endpoint status` is what people look at then, and their alerts count on this.
    let begun = Instant::now();
    loop {
        let status = ask(&ports[0], "maintenance/status", &json!({}));
        if status["errors"][0] == "etcdserver: no leader" {
            break;
        }
        assert!(begun.elapsed() < PATIENCE, "{status}");
    }
    assert_eq!(number(&Web::at(&ports[0]), "etcd_server_has_leader"), Some(0.0));
}

/// The names of all numbers.
fn names(numbers: &str) -> BTreeSet<&str> {
    let lines = numbers.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split(['{', ' ']).next()).collect()
}

#[test]
fn alerts_and_pages_for_etcd_find_their_numbers() {
    let cluster = Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0").start();
    let (ours, etcd) = (port_of(&cluster, "n1"), Etcd::start_later(cluster.path()));
    ask(&ours, "kv/put", &json!({ "key": base64("a"), "value": base64(&"v".repeat(1000)) }));
    let [found, known] = [&ours, &etcd.address].map(|address| look(address, "GET /metrics").1);
    let (found, known) = (names(&found), names(&known));
    let unheard: Vec<_> = found.difference(&known).collect();
    assert!(unheard.is_empty(), "etcd has no {unheard:?}");
    let ours = Web::at(&ours);
    for (name, least) in [
        ("etcd_server_has_leader", 1.0),
        ("etcd_server_is_leader", 1.0),
        ("etcd_server_proposals_committed_total", 1.0),
        ("etcd_server_proposals_applied_total", 1.0),
        ("etcd_disk_wal_fsync_duration_seconds_count", 1.0),
        ("etcd_mvcc_db_total_size_in_bytes", 1000.0),
        ("etcd_server_quota_backend_bytes", 1e6),
        ("process_resident_memory_bytes", 1000.0),
    ] {
        let is = number(&ours, name);
        assert!(is >= Some(least), "{name} {is:?}");
    }
}

/// Half a minute after `etcdctl lock NAME COMMAND` came the critical alert that nobody leads NAME.
#[test]
fn a_lock_that_was_released_is_not_counted_as_without_a_leader() {
    let cluster =
        Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0 --http=127.0.0.1:0").start();
    let (port, web) = (port_of(&cluster, "n1"), Web::of(&cluster, "n1"));
    let is_shown = || {
        web.get("/metrics").text.contains(r#"tenure_election_has_leader{election="backup-job"}"#)
    };
    ask(&port, "lease/grant", &json!({ "TTL": 100, "ID": 77 }));
    ask(&port, "lock/lock", &json!({ "name": base64("backup-job"), "lease": 77 }));
    assert!(is_shown(), "{}", web.get("/metrics").text);
    ask(&port, "lease/revoke", &json!({ "ID": 77 }));
    assert!(!is_shown());
}

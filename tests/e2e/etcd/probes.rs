//! The etcd health and metrics endpoints that kubelets, load balancers and monitors use.

use std::{collections::BTreeSet, time::Instant};

use serde_json::json;

use crate::{
    http::runs::metric_value,
    support::{
        POLL_INTERVAL, TIMEOUT,
        cluster::ClusterSpec,
        etcd::{Etcd, base64, etcd_addr, post, post_ok},
        web::HttpClient,
    },
};

/// Sends a request without a body, such as `GET /health`. Returns the status and response body.
#[track_caller]
fn probe(address: &str, request_line: &str) -> (u16, String) {
    let response = HttpClient::at(address).request(request_line, "", "");
    (response.status, response.text)
}

#[test]
fn probe_responses_match_etcd() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    let ours = etcd_addr(&cluster, "n1");
    let etcd = Etcd::start_v3_7(cluster.path());
    for request_line in [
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
        assert_eq!(
            probe(&ours, request_line),
            probe(&etcd.address, request_line),
            "{request_line}"
        );
    }
}

/// A kubelet restarts a process that fails its liveness probe, and its probes time out after 1 s.
#[test]
fn without_quorum_liveness_passes_and_readiness_fails_quickly() {
    let mut cluster =
        ClusterSpec::new(3).without_candidates().with_args("--voters=3 --etcd=127.0.0.1:0").start();
    cluster.add_node("n4");
    cluster.start_node("n4");
    cluster.wait_for_role("n4", "member");
    let addresses = ["n1", "n4"].map(|name| etcd_addr(&cluster, name));
    for address in &addresses {
        assert_eq!(probe(address, "GET /readyz"), (200, String::from("ok\n")));
    }
    // The relay has no log and must not report its voter's fsync latency as its own.
    for name in ["etcd_server_is_leader", "etcd_disk_wal_fsync_duration_seconds_count"] {
        assert_eq!(metric_value(&HttpClient::at(&addresses[1]), name), Some(0.0), "{name}");
    }
    cluster.kill_all(&["n2", "n3"].map(String::from));
    for address in &addresses {
        for request_line in ["GET /livez", "GET /health?serializable=true"] {
            assert_eq!(probe(address, request_line).0, 200, "{request_line}");
        }
        let (status, health) = probe(address, "GET /health");
        assert!(status == 503 && health.starts_with(r#"{"health":"false","#), "{status} {health}");
        let started = Instant::now();
        let (status, body) = probe(address, "GET /readyz");
        let probe_time = started.elapsed();
        assert_eq!(status, 503);
        // A quorum that may only be slow is reported as a timeout, not as "no leader".
        let failed =
            "[+]serializable_read ok\n[-]linearizable_read failed: etcdserver: request timed out\n";
        assert!(body.starts_with(failed), "{body}");
        // A regular read waits for the quorum much longer than a probe does.
        let started = Instant::now();
        assert_eq!(post(address, "kv/range", &json!({ "key": base64("a") })).0, 503);
        assert!(probe_time * 2 < started.elapsed(), "{probe_time:?}");
    }
    let read = json!({ "request_range": { "key": base64("a"), "serializable": true } });
    post_ok(&addresses[0], "kv/txn", &json!({ "success": [read] }));
    // Operators run `etcdctl endpoint status` in this situation, and their alerts depend on this
    // error.
    let started = Instant::now();
    loop {
        let status = post_ok(&addresses[0], "maintenance/status", &json!({}));
        if status["errors"][0] == "etcdserver: no leader" {
            break;
        }
        assert!(started.elapsed() < TIMEOUT, "{status}");
        std::thread::sleep(POLL_INTERVAL);
    }
    assert_eq!(metric_value(&HttpClient::at(&addresses[0]), "etcd_server_has_leader"), Some(0.0));
}

/// Returns the names of all metrics in a scrape.
fn metric_names(metrics: &str) -> BTreeSet<&str> {
    let lines = metrics.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split(['{', ' ']).next()).collect()
}

#[test]
fn exports_metrics_used_by_etcd_alerts_and_dashboards() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    let ours = etcd_addr(&cluster, "n1");
    let etcd = Etcd::start_v3_7(cluster.path());
    post_ok(&ours, "kv/put", &json!({ "key": base64("a"), "value": base64(&"v".repeat(1000)) }));
    let [our_metrics, etcd_metrics] =
        [&ours, &etcd.address].map(|address| probe(address, "GET /metrics").1);
    let our_metrics = metric_names(&our_metrics);
    let etcd_metrics = metric_names(&etcd_metrics);
    let unknown: Vec<_> = our_metrics.difference(&etcd_metrics).collect();
    assert!(unknown.is_empty(), "etcd has no {unknown:?}");
    let ours = HttpClient::at(&ours);
    for (name, min) in [
        ("etcd_server_has_leader", 1.0),
        ("etcd_server_is_leader", 1.0),
        ("etcd_server_proposals_committed_total", 1.0),
        ("etcd_server_proposals_applied_total", 1.0),
        ("etcd_disk_wal_fsync_duration_seconds_count", 1.0),
        ("etcd_mvcc_db_total_size_in_bytes", 1000.0),
        ("etcd_server_quota_backend_bytes", 1e6),
        ("process_resident_memory_bytes", 1000.0),
    ] {
        let value = metric_value(&ours, name);
        assert!(value >= Some(min), "{name} {value:?}");
    }
}

/// Regression: a critical "no leader" alert for NAME fired 30 s after `etcdctl lock NAME COMMAND`.
#[test]
fn released_lock_is_not_reported_as_leaderless() {
    let cluster = ClusterSpec::new(1)
        .without_candidates()
        .with_args("--etcd=127.0.0.1:0 --http=127.0.0.1:0")
        .start();
    let address = etcd_addr(&cluster, "n1");
    let web = HttpClient::of(&cluster, "n1");
    let is_shown = || {
        web.get("/metrics").text.contains(r#"tenure_election_has_leader{election="backup-job"}"#)
    };
    post_ok(&address, "lease/grant", &json!({ "TTL": 100, "ID": 77 }));
    post_ok(&address, "lock/lock", &json!({ "name": base64("backup-job"), "lease": 77 }));
    assert!(is_shown(), "{}", web.get("/metrics").text);
    post_ok(&address, "lease/revoke", &json!({ "ID": 77 }));
    assert!(!is_shown());
}

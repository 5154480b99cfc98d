//! The HTTP port: reads, writes and access control.

use std::{io::Write, net::TcpStream, process::Command, time::Instant};

use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, DEMO, POLL_INTERVAL, TIMEOUT, cluster::ClusterSpec, web::HttpClient,
};

fn cluster(nodes: usize) -> Cluster {
    ClusterSpec::new(nodes).with_args("--http=127.0.0.1:0").start()
}

#[test]
fn cluster_can_be_inspected_and_controlled_over_http() {
    let mut cluster = cluster(3);
    let leader = cluster.leader();
    let first = HttpClient::of(&cluster, &leader.id);
    let other = cluster.other_live_node(&[&leader.id]);
    let other = HttpClient::of(&cluster, &other);

    // HTTP shows what the commands show.
    let started = Instant::now();
    let election = loop {
        let election = other.get("/v1/elections/demo?confirm=1").ok();
        if election["waiting"].as_array().unwrap().len() == 2 {
            break election;
        }
        assert!(started.elapsed() < TIMEOUT, "{election}");
        std::thread::sleep(POLL_INTERVAL);
    };
    assert_eq!(
        (&election["leader"]["id"], &election["view"]),
        (&leader.id.clone().into(), &"led".into())
    );
    assert_eq!(election["leader"]["token"], leader.token);
    assert_eq!(other.get("/v1/elections").ok()["elections"][0]["election"], DEMO);
    assert_eq!(other.get("/v1/elections?prefix=x").ok()["elections"], serde_json::json!([]));
    assert!(other.get("/v1/elections/demo/history").ok()["history"].is_array());
    // Only the quorum leader knows the remaining lease time, so other nodes query it.
    let all = other.get("/v1/elections?from=leader").ok();
    for entry in [&all["elections"][0], &other.get("/v1/elections/demo?from=leader").ok()] {
        assert!(entry["lease_ms"].as_u64().is_some_and(|left| left <= 1100), "{entry}");
    }
    // Alerts must also fire for an election that has no candidates yet.
    let metrics = other.get("/metrics?election=later").text;
    assert!(metrics.contains("tenure_election_has_leader{election=\"later\"} 0\n"), "{metrics}");
    let nodes = other.get("/v1/cluster").ok();
    assert_eq!((&nodes["voters"], &nodes["may_fail"]), (&3.into(), &1.into()), "{nodes}");

    // A load balancer's health check passes only on the leader.
    for path in ["/livez", "/readyz", "/leader", "/leader?election=demo"] {
        assert_eq!(first.get(path).status, 200, "{path}");
    }
    assert_eq!(other.get("/leader").status, 503);
    assert_eq!(other.get(&format!("/leader?election=demo&id={}", leader.id)).status, 200);

    // A reconnecting subscriber receives the events that it missed, without duplicates.
    let mut events = other.subscribe("/v1/events", "");
    assert_eq!(events.next()["event"], "now");
    assert_eq!(first.post("/v1/elections/demo/pause", "{}").ok()["done"], true);
    events.wait("paused", DEMO);
    let last_event_id = events.id.clone();
    drop(events);
    first.post("/v1/elections/demo/resume", "").ok();
    let mut subscriber = first.subscribe("/v1/elections/demo/events", "");
    assert_eq!(subscriber.next()["event"], "now");
    let mut events = other.subscribe("/v1/elections/demo/events", &last_event_id);
    assert_eq!(events.next()["event"], "resumed");
    // Event ids are per process, so another node responds with a resync.
    let mut other_node_events = first.subscribe("/v1/elections/demo/events", &last_event_id);
    assert_eq!(other_node_events.next()["event"], "resync");
    assert_eq!(other_node_events.next()["leader"]["id"], leader.id.as_str());

    // Kill the leader. The subscriber sees its successor.
    cluster.kill(&leader.id);
    let elected = events.wait("elected", DEMO);
    assert_safe!(elected["leader"]["token"].as_u64().unwrap() > leader.token, "{elected}");
    assert_eq!(elected["previous"]["id"], leader.id.as_str());

    // Failover timing: each live node reports when it saw each step.
    let next = cluster.leader_after(leader.token);
    let steps = cluster.tenure("history demo --timing --json").ok().json_lines();
    let failover_steps: Vec<_> = steps.iter().filter(|step| step["token"] == next.token).collect();
    assert_eq!(failover_steps.len(), 2, "{steps:?}");
    for step in &failover_steps {
        let [granted, gap] = ["granted_ms", "gap_ms"].map(|key| step[key].as_f64());
        assert!(granted.is_some() && gap.is_some() && step["reason"] == "died", "{step}");
    }
    assert!(failover_steps.iter().any(|step| step["told_ms"].is_number()), "{failover_steps:?}");
}

#[test]
fn invalid_requests_return_errors_and_change_nothing() {
    let cluster = cluster(1);
    let web = HttpClient::of(&cluster, "n1");
    let json = "Content-Type: application/json\r\n";
    let evict = "POST /v1/elections/demo/evict";
    for (request_line, headers, body, status, code) in [
        (
            evict,
            format!("{json}Host: {}\r\nOrigin: http://evil.example\r\n", web.0),
            "{}",
            403,
            "other_origin",
        ),
        (evict, format!("{json}Host: evil.example\r\n"), "{}", 421, "other_host"),
        (evict, String::new(), "{}", 415, "not_json"),
        (evict, json.to_owned(), "{\"if_token\":", 400, "bad_request"),
        (evict, json.to_owned(), "[]", 400, "bad_request"),
        (evict, json.to_owned(), "{\"iftoken\":1}", 400, "bad_request"),
        (evict, json.to_owned(), "{\"if_token\":1}", 409, "token_changed"),
        ("POST /v1/elections/demo/explode", json.to_owned(), "{}", 404, "no_page"),
        ("GET /v1/elections/demo?x=1", String::new(), "", 400, "bad_request"),
        ("GET /v1/elections/%3Cscript%3E%0A%22", String::new(), "", 400, "bad_request"),
        ("GET /v1/elections/nobody", String::new(), "", 404, "no_election"),
        ("GET /v1/nowhere", String::new(), "", 404, "no_page"),
        ("DELETE /v1/elections/demo", String::new(), "", 405, "method"),
        ("GET /v1/elections/demo/pause", String::new(), "", 405, "method"),
        ("GET /v1/elections/demo/candidates/x", String::new(), "", 405, "method"),
        // A common mistake: an unescaped slash in the election name.
        ("GET /v1/elections/eu/billing", String::new(), "", 404, "no_page"),
        ("DELETE /v1/elections/demo/candidates/x", String::new(), "", 404, "no_candidate"),
        ("PUT /v1/elections/demo/candidates/x?ttl_ms=20", String::new(), "", 400, "bad_request"),
        ("PUT /v1/elections/demo/candidates/n1", String::new(), "", 409, "duplicate"),
    ] {
        let response = web.request(request_line, &headers, body);
        assert_eq!(response.problem(status), code, "{request_line} {headers:?} {body}");
    }
    if rustix::process::geteuid().is_root() {
        let mut curl = Command::new("setpriv");
        curl.args(["--reuid=3001", "--regid=3001", "--clear-groups", "curl", "-s", "--json", "{}"]);
        let output = curl.arg(web.url("/v1/elections/demo/evict")).output().unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        assert!(output.contains("other_user"), "{output}");
    }
    assert!(cluster.history().is_empty(), "the leader must not be evicted");

    // A partial request and many idle connections do not affect other clients.
    let mut partial_request = TcpStream::connect(&web.0).unwrap();
    partial_request.write_all(b"GET /livez HT").unwrap();
    let idle_connections: Vec<_> = (0..300).map(|_| TcpStream::connect(&web.0).unwrap()).collect();
    assert_eq!(web.get("/livez").status, 200);
    drop(idle_connections);
}

/// As with `tenure run --slots`: a process that holds any slot has work to do.
#[test]
fn leader_endpoint_succeeds_if_any_election_is_led() {
    let cluster = ClusterSpec::new(1).with_args("--http=127.0.0.1:0 --campaign=other").start();
    let web = HttpClient::of(&cluster, "n1");
    web.wait_for_status("/leader?election=other", 200);
    web.post("/v1/elections/demo/evict", "{\"ban_ms\":600000}").ok();
    web.wait_for_status("/leader?election=demo", 503);
    let response = web.get("/leader").ok();
    assert_eq!(response["election"], "other", "{response}");
    let metrics = web.get("/metrics").text;
    for (election, leads) in [("demo", 0), ("other", 1)] {
        let line = format!("{{election=\"{election}\",candidate=\"n1\"}} {leads}\n");
        assert!(metrics.contains(&format!("tenure_is_leader{line}")), "{line}{metrics}");
    }
}

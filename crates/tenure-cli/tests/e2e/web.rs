//! The port for HTTP: what it shows, what it changes, and for whom.

use std::{io::Write, net::TcpStream, process::Command, time::Instant};

use crate::support::{Cluster, DEMO, PATIENCE, cluster::Plan, web::Web};

fn cluster(nodes: usize) -> Cluster {
    Plan::new(nodes).with("--http=127.0.0.1:0").start()
}

#[test]
fn a_cluster_is_shown_and_steered_over_http() {
    let mut cluster = cluster(3);
    let leader = cluster.leader();
    let (first, other) = (Web::of(&cluster, &leader.id), cluster.another(&[&leader.id]));
    let other = Web::of(&cluster, &other);

    // HTTP shows what the commands show.
    let begun = Instant::now();
    let election = loop {
        let election = other.get("/v1/elections/demo?confirm=1").ok();
        if election["waiting"].as_array().unwrap().len() == 2 {
            break election;
        }
        assert!(begun.elapsed() < PATIENCE, "{election}");
    };
    assert_eq!(
        (&election["leader"]["id"], &election["view"]),
        (&leader.id.clone().into(), &"led".into())
    );
    assert_eq!(election["leader"]["token"], leader.token);
    assert_eq!(other.get("/v1/elections").ok()["elections"][0]["election"], DEMO);
    assert_eq!(other.get("/v1/elections?prefix=x").ok()["elections"], serde_json::json!([]));
    assert!(other.get("/v1/elections/demo/history").ok()["history"].is_array());
    // How long a lease lasts, only the quorum leader knows: any node asks it.
    let all = other.get("/v1/elections?from=leader").ok();
    for one in [&all["elections"][0], &other.get("/v1/elections/demo?from=leader").ok()] {
        assert!(one["lease_ms"].as_u64().is_some_and(|left| left <= 1100), "{one}");
    }
    // An alert is to come also for an election that nobody contends for yet.
    let numbers = other.get("/metrics?election=later").text;
    assert!(numbers.contains("tenure_election_has_leader{election=\"later\"} 0\n"), "{numbers}");
    let nodes = other.get("/v1/cluster").ok();
    assert_eq!((&nodes["voters"], &nodes["may_fail"]), (&3.into(), &1.into()), "{nodes}");

    // A load balancer finds the leader, and nobody else.
    for path in ["/livez", "/readyz", "/leader", "/leader?election=demo"] {
        assert_eq!(first.get(path).status, 200, "{path}");
    }
    assert_eq!(other.get("/leader").status, 503);
    assert_eq!(other.get(&format!("/leader?election=demo&id={}", leader.id)).status, 200);

    // A reader that comes back hears what it missed, and nothing twice.
    let mut events = other.follow("/v1/events", "");
    assert_eq!(events.next()["event"], "now");
    assert_eq!(first.post("/v1/elections/demo/pause", "{}").ok()["done"], true);
    events.wait("paused", DEMO);
    let last = events.id.clone();
    drop(events);
    first.post("/v1/elections/demo/resume", "").ok();
    let mut watching = first.follow("/v1/elections/demo/events", "");
    assert_eq!(watching.next()["event"], "now");
    let mut events = other.follow("/v1/elections/demo/events", &last);
    assert_eq!(events.next()["event"], "resumed");
    // Another process knows other numbers, and says so.
    let mut elsewhere = first.follow("/v1/elections/demo/events", &last);
    assert_eq!(elsewhere.next()["event"], "resync");
    assert_eq!(elsewhere.next()["leader"]["id"], leader.id.as_str());

    // The leader dies; a reader sees the next one.
    cluster.kill(&leader.id);
    let elected = events.wait("elected", DEMO);
    assert!(elected["leader"]["token"].as_u64() > Some(leader.token), "{elected}");
    assert_eq!(elected["previous"]["id"], leader.id.as_str());

    // Where the time went: each live node says when it saw what.
    let next = cluster.leader_after(leader.token);
    let steps = cluster.tenure("history demo --timing --json").ok().json_lines();
    let own: Vec<_> = steps.iter().filter(|step| step["token"] == next.token).collect();
    assert_eq!(own.len(), 2, "{steps:?}");
    for step in &own {
        let [granted, gap] = ["granted_ms", "gap_ms"].map(|word| step[word].as_f64());
        assert!(granted.is_some() && gap.is_some() && step["reason"] == "died", "{step}");
    }
    assert!(own.iter().any(|step| step["told_ms"].is_number()), "{own:?}");
}

#[test]
fn what_is_wrong_is_said_and_changes_nothing() {
    let cluster = cluster(1);
    let web = Web::of(&cluster, "n1");
    let json = "Content-Type: application/json\r\n";
    let evict = "POST /v1/elections/demo/evict";
    for (first, headers, body, status, code) in [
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
        // People first write a name with a slash like this.
        ("GET /v1/elections/eu/billing", String::new(), "", 404, "no_page"),
        ("DELETE /v1/elections/demo/candidates/x", String::new(), "", 404, "no_candidate"),
        ("PUT /v1/elections/demo/candidates/x?ttl_ms=20", String::new(), "", 400, "bad_request"),
        ("PUT /v1/elections/demo/candidates/n1", String::new(), "", 409, "duplicate"),
    ] {
        let page = web.ask(first, &headers, body);
        assert_eq!(page.problem(status), code, "{first} {headers:?} {body}");
    }
    if rustix::process::geteuid().is_root() {
        let mut curl = Command::new("setpriv");
        curl.args(["--reuid=3001", "--regid=3001", "--clear-groups", "curl", "-s", "--json", "{}"]);
        let said = curl.arg(web.url("/v1/elections/demo/evict")).output().unwrap();
        let said = String::from_utf8(said.stdout).unwrap();
        assert!(said.contains("other_user"), "{said}");
    }
    assert!(cluster.history().is_empty(), "nobody was evicted");

    // Half a request, and many that say nothing, are no trouble for others.
    let mut half = TcpStream::connect(&web.0).unwrap();
    half.write_all(b"GET /livez HT").unwrap();
    let silent: Vec<_> = (0..300).map(|_| TcpStream::connect(&web.0).unwrap()).collect();
    assert_eq!(web.get("/livez").status, 200);
    drop(silent);
}

/// As with `tenure run --slots`: whoever has a slot has work to do, whichever it is.
#[test]
fn a_process_leads_when_it_leads_any_of_its_elections() {
    let cluster = Plan::new(1).with("--http=127.0.0.1:0 --campaign=other").start();
    let web = Web::of(&cluster, "n1");
    web.becomes("/leader?election=other", 200);
    web.post("/v1/elections/demo/evict", "{\"ban_ms\":600000}").ok();
    web.becomes("/leader?election=demo", 503);
    let answer = web.get("/leader").ok();
    assert_eq!(answer["election"], "other", "{answer}");
    let numbers = web.get("/metrics").text;
    for (election, leads) in [("demo", 0), ("other", 1)] {
        let line = format!("{{election=\"{election}\",candidate=\"n1\"}} {leads}\n");
        assert!(numbers.contains(&format!("tenure_is_leader{line}")), "{line}{numbers}");
    }
}

//! `tenure run --http`: the same endpoints on every store, and their authentication.

use std::{net::TcpListener, process::Command, sync::Arc, time::Instant};

use rustix::process::Signal;

use crate::{
    etcd::security::{GENERATE_CERTS_SCRIPT, bash},
    support::{
        POLL_INTERVAL, TIMEOUT,
        cluster::ClusterSpec,
        journal::Journal,
        ports::free_address,
        process::{Process, program},
        web::HttpClient,
        wrapper::{FAST_TIMINGS, SLEEPER},
    },
};

fn run_command(id: &str, url: &str, http: &str) -> Command {
    run_with("", id, url, http)
}

fn run_with(extra_args: &str, id: &str, url: &str, http: &str) -> Command {
    let mut command = program();
    command.args(["run", "jobs", "--events-fd", "1", "--id", id, "--url", url, "--http", http]);
    command.args(FAST_TIMINGS.split_whitespace()).args(extra_args.split_whitespace());
    command.args(["--", "sh", "-c", SLEEPER]);
    command
}

/// Returns the value of one series in `/metrics`.
pub(crate) fn metric_value(web: &HttpClient, name: &str) -> Option<f64> {
    let text = web.get("/metrics").text;
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.map(|value| value.parse().unwrap())
}

#[test]
fn file_store_election_is_served_with_available_fields() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let url = format!("file://{}", dir.path().join("elections").display());
    let log = dir.path().join("log");
    let start = |id: &str| {
        let http = free_address();
        (Process::start(id, run_command(id, &url, &http), &log, &journal), HttpClient::at(&http))
    };
    let wait_for_command = |id: &str| {
        journal.wait(0, "the command", |line| line.node == id && line.text("text") == "runs");
    };
    let (mut first, leader) = start("w1");
    wait_for_command("w1");
    let (mut second, standby) = start("w2");
    journal.wait(0, "a place in the queue", |line| line.node == "w2" && line.event == "standby");

    // The HTTP port connects to the store independently of the campaign.
    leader.wait_for_status("/readyz", 200);
    standby.wait_for_status("/readyz", 200);
    for path in ["/livez", "/leader", "/"] {
        assert_eq!(leader.get(path).status, 200, "{path}");
    }
    assert_eq!(standby.get("/leader").status, 503);
    let all = standby.get("/v1/elections").ok();
    let detail = standby.get("/v1/elections/jobs").ok();
    let mut listed = all["elections"][0].clone();
    listed["age_ms"] = detail["age_ms"].clone();
    // Lists do not have this field.
    listed["last_known_leader"] = detail["last_known_leader"].clone();
    assert_eq!(listed, detail);
    assert_eq!(
        (&detail["leader"]["id"], &detail["candidates"]),
        (&"w1".into(), &().into()),
        "{detail}"
    );
    let leader_metric =
        |id: &str| format!("tenure_is_leader{{election=\"jobs\",candidate=\"{id}\"}}");
    assert_eq!(metric_value(&leader, &leader_metric("w1")), Some(1.0));
    assert_eq!(metric_value(&standby, &leader_metric("w2")), Some(0.0));
    assert_eq!(metric_value(&standby, "tenure_store_up"), Some(1.0));
    assert_eq!(metric_value(&standby, "tenure_node_up"), None, "a wrapper is not a node");
    let started = Instant::now();
    while metric_value(&leader, "tenure_renewal_seconds_count") < Some(1.0) {
        assert!(started.elapsed() < TIMEOUT, "its lease is renewed");
        std::thread::sleep(POLL_INTERVAL);
    }
    let changes = "tenure_leader_changes_total{election=\"jobs\",reason=\"unknown\"}";
    assert_eq!(metric_value(&standby, changes), Some(0.0));
    // A file lock would be released when the wrapper exits, not when the client's work stops.
    let put = "PUT /v1/elections/other/candidates/x";
    for request in ["GET /v1/cluster", "GET /v1/operators", "GET /v1/elections/jobs/history", put] {
        assert_eq!(standby.request(request, "", "").problem(501), "only_leases", "{request}");
    }

    let mut events = standby.subscribe("/v1/events", "");
    assert_eq!(events.next()["leader"]["id"], "w1");
    first.request_stop(Signal::TERM);
    first.exit_code();
    while events.next()["leader"]["id"] != "w2" {}
    assert_eq!(metric_value(&standby, changes), Some(1.0), "the file store records no end reason");
    wait_for_command("w2");
    assert_eq!(standby.get("/leader").status, 200);
    second.request_stop(Signal::TERM);
    second.exit_code();
}

/// Each slot is a separate election. Regression: only the base name was looked up.
#[test]
fn leader_of_any_slot_reports_leadership() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let url = format!("file://{}", dir.path().join("elections").display());
    let http = free_address();
    let command = run_with("--slots 2", "w1", &url, &http);
    let mut leader = Process::start("w1", command, &dir.path().join("log"), &journal);
    let elected = journal.wait(0, "a leader", |line| line.event == "elected");
    let web = HttpClient::at(&http);
    web.wait_for_status("/readyz", 200);
    for slot in ["jobs/0", "jobs/1"] {
        let leader_metric = format!("tenure_is_leader{{election=\"{slot}\",candidate=\"w1\"}}");
        let is_led = elected.text("election") == slot;
        assert_eq!(metric_value(&web, &leader_metric), Some(f64::from(u8::from(is_led))), "{slot}");
    }
    assert_eq!(web.get("/leader").status, 200);
    leader.request_stop(Signal::TERM);
    leader.exit_code();
}

#[test]
fn unreachable_store_passes_liveness_and_fails_readiness() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    // This store accepts connections but never responds.
    let unresponsive_store = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", unresponsive_store.local_addr().unwrap());
    let http = free_address();
    let log = dir.path().join("log");
    let mut standby = Process::start("w1", run_command("w1", &url, &http), &log, &journal);
    let web = HttpClient::at(&http);
    while std::net::TcpStream::connect(&http).is_err() {
        assert!(standby.is_running(), "{}", standby.stderr());
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    let statuses = ["/livez", "/readyz", "/leader", "/v1/elections", "/v1/events", "/metrics"];
    let statuses = statuses.map(|path| web.get(path).status);
    assert_eq!(statuses, [200, 503, 503, 503, 503, 200]);
    let leader_metric = "tenure_is_leader{election=\"jobs\",candidate=\"w1\"}";
    assert_eq!(
        (metric_value(&web, leader_metric), metric_value(&web, "tenure_store_up")),
        (Some(0.0), Some(0.0))
    );
    standby.request_stop(Signal::TERM);
    standby.wait();
}

#[test]
fn tls_port_accepts_certificate_or_token() {
    let dir = tempfile::tempdir().unwrap();
    let (succeeded, output) = bash(dir.path(), GENERATE_CERTS_SCRIPT);
    assert!(succeeded, "{output}");
    std::fs::write(dir.path().join("token"), "\u{feff}0123456789abcdef\r\n").unwrap();
    let dir_path = dir.path().display();
    let flags = format!(
        "--http=127.0.0.1:0 --http-certs={dir_path}/port --http-token-file={dir_path}/token"
    );
    let cluster = ClusterSpec::new(1).without_candidates().with_args(&flags).start();
    let started = cluster.journal.wait(0, "its address", |line| line.event == "node_started");
    let url = started.text("http");
    assert!(url.starts_with("https://"), "{url}");
    let fetch = |args: &str, path: &str| {
        let curl = format!("curl -s -w '%{{http_code}}' --cacert ca.crt {args} {url}{path}");
        let (_, output) = bash(dir.path(), &curl);
        output
    };
    for (args, expected) in [
        ("--cert client.crt --key client.key", "200"),
        ("-H 'Authorization: Bearer 0123456789abcdef'", "200"),
        ("-u tenure:0123456789abcdef", "200"),
        ("-u tenure:0123456789abcdeF", "401"),
        // A local client needs no credentials.
        ("", "200"),
    ] {
        let output = fetch(args, "v1/elections");
        assert!(output.ends_with(expected), "{args}: {output}");
    }
    // A client that uses plain HTTP gets an explanation.
    let plain = HttpClient::at(&url.replace("https", "http")).get("/");
    assert!(plain.problem(400) == "bad_request" && plain.text.contains("https://"), "{plain:?}");
}

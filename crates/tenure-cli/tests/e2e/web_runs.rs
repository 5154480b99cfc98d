//! `tenure run --http`: the same pages wherever the election is, and for whom.

use std::{net::TcpListener, process::Command, sync::Arc, time::Instant};

use rustix::process::Signal;

use crate::{
    etcd_security::{CERTIFICATES, bash},
    support::{
        PATIENCE,
        cluster::Plan,
        journal::Journal,
        ports::free_address,
        process::{Process, program},
        web::Web,
        wrapper::{FAST, MEEK},
    },
};

fn run(id: &str, url: &str, http: &str) -> Command {
    run_with("", id, url, http)
}

fn run_with(more: &str, id: &str, url: &str, http: &str) -> Command {
    let mut command = program();
    command.args(["run", "jobs", "--events-fd", "1", "--id", id, "--url", url, "--http", http]);
    command.args(FAST.split_whitespace()).args(more.split_whitespace());
    command.args(["--", "sh", "-c", MEEK]);
    command
}

/// A number of `/metrics`.
pub(crate) fn number(web: &Web, name: &str) -> Option<f64> {
    let text = web.get("/metrics").text;
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.map(|value| value.parse().unwrap())
}

#[test]
fn an_election_in_files_is_shown_as_far_as_files_tell() {
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
    let url = format!("file://{}", dir.path().join("elections").display());
    let log = dir.path().join("log");
    let start = |id: &str| {
        let http = free_address();
        (Process::start(id, run(id, &url, &http), &log, &journal), Web::at(&http))
    };
    let runs = |id: &str| {
        journal.wait(0, "the command", |line| line.node == id && line.text("text") == "runs");
    };
    let (mut first, leads) = start("w1");
    runs("w1");
    let (mut second, waits) = start("w2");
    journal.wait(0, "a place in the queue", |line| line.node == "w2" && line.event == "standby");

    // The way to the store is looked for beside the election.
    leads.becomes("/readyz", 200);
    waits.becomes("/readyz", 200);
    for path in ["/livez", "/leader", "/"] {
        assert_eq!(leads.get(path).status, 200, "{path}");
    }
    assert_eq!(waits.get("/leader").status, 503);
    let (all, one) = (waits.get("/v1/elections").ok(), waits.get("/v1/elections/jobs").ok());
    let mut listed = all["elections"][0].clone();
    listed["age_ms"] = one["age_ms"].clone();
    assert_eq!(listed, one);
    assert_eq!((&one["leader"]["id"], &one["candidates"]), (&"w1".into(), &().into()), "{one}");
    let own = |id: &str| format!("tenure_is_leader{{election=\"jobs\",candidate=\"{id}\"}}");
    assert_eq!(number(&leads, &own("w1")), Some(1.0));
    assert_eq!(number(&waits, &own("w2")), Some(0.0));
    assert_eq!(number(&waits, "tenure_store_up"), Some(1.0));
    assert_eq!(number(&waits, "tenure_node_up"), None, "it is no node");
    let begun = Instant::now();
    while number(&leads, "tenure_renewal_seconds_count") < Some(1.0) {
        assert!(begun.elapsed() < PATIENCE, "its lease is renewed");
    }
    let changes = "tenure_leader_changes_total{election=\"jobs\",reason=\"unknown\"}";
    assert_eq!(number(&waits, changes), Some(0.0));
    // The kernel would end such a tenure with the wrapper, and not with the client's work.
    let put = "PUT /v1/elections/other/candidates/x";
    for question in ["GET /v1/cluster", "GET /v1/operators", "GET /v1/elections/jobs/history", put]
    {
        assert_eq!(waits.ask(question, "", "").problem(501), "only_leases", "{question}");
    }

    let mut events = waits.follow("/v1/events", "");
    assert_eq!(events.next()["leader"]["id"], "w1");
    first.ask_to_stop(Signal::TERM);
    first.exit_code();
    while events.next()["leader"]["id"] != "w2" {}
    assert_eq!(number(&waits, changes), Some(1.0), "files do not tell why it ended");
    runs("w2");
    assert_eq!(waits.get("/leader").status, 200);
    second.ask_to_stop(Signal::TERM);
    second.exit_code();
}

/// Each slot is an election of its own, and only that of their common name was looked for.
#[test]
fn whoever_leads_one_of_several_slots_says_so() {
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
    let url = format!("file://{}", dir.path().join("elections").display());
    let http = free_address();
    let command = run_with("--slots 2", "w1", &url, &http);
    let mut leads = Process::start("w1", command, &dir.path().join("log"), &journal);
    let elected = journal.wait(0, "a leader", |line| line.event == "elected");
    let web = Web::at(&http);
    web.becomes("/readyz", 200);
    for slot in ["jobs/0", "jobs/1"] {
        let own = format!("tenure_is_leader{{election=\"{slot}\",candidate=\"w1\"}}");
        let is_led = elected.text("election") == slot;
        assert_eq!(number(&web, &own), Some(f64::from(u8::from(is_led))), "{slot}");
    }
    assert_eq!(web.get("/leader").status, 200);
    leads.ask_to_stop(Signal::TERM);
    leads.exit_code();
}

#[test]
fn who_cannot_reach_its_store_is_alive_and_not_ready() {
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
    // This store takes connections and never says anything.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (url, http) = (format!("redis://{}", silent.local_addr().unwrap()), free_address());
    let log = dir.path().join("log");
    let mut waits = Process::start("w1", run("w1", &url, &http), &log, &journal);
    let web = Web::at(&http);
    while std::net::TcpStream::connect(&http).is_err() {
        assert!(waits.is_running(), "{}", waits.stderr());
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    let statuses = ["/livez", "/readyz", "/leader", "/v1/elections", "/v1/events", "/metrics"];
    let statuses = statuses.map(|path| web.get(path).status);
    assert_eq!(statuses, [200, 503, 503, 503, 503, 200]);
    let own = "tenure_is_leader{election=\"jobs\",candidate=\"w1\"}";
    assert_eq!((number(&web, own), number(&web, "tenure_store_up")), (Some(0.0), Some(0.0)));
    waits.ask_to_stop(Signal::TERM);
    waits.wait();
}

#[test]
fn a_certificate_or_a_token_opens_an_encrypted_port() {
    let dir = tempfile::tempdir().unwrap();
    let (made, said) = bash(dir.path(), CERTIFICATES);
    assert!(made, "{said}");
    std::fs::write(dir.path().join("token"), "\u{feff}0123456789abcdef\r\n").unwrap();
    let place = dir.path().display();
    let flags =
        format!("--http=127.0.0.1:0 --http-certs={place}/port --http-token-file={place}/token");
    let cluster = Plan::new(1).without_candidates().with(&flags).start();
    let started = cluster.journal.wait(0, "its address", |line| line.event == "node_started");
    let url = started.text("http");
    assert!(url.starts_with("https://"), "{url}");
    let ask = |words: &str, path: &str| {
        let curl = format!("curl -s -w '%{{http_code}}' --cacert ca.crt {words} {url}{path}");
        let (_, said) = bash(dir.path(), &curl);
        said
    };
    for (words, expected) in [
        ("--cert client.crt --key client.key", "200"),
        ("-H 'Authorization: Bearer 0123456789abcdef'", "200"),
        ("-u tenure:0123456789abcdef", "200"),
        ("-u tenure:0123456789abcdeF", "401"),
        // From this machine.
        ("", "200"),
    ] {
        let said = ask(words, "v1/elections");
        assert!(said.ends_with(expected), "{words}: {said}");
    }
    // A client that forgets to encrypt is told.
    let plain = Web::at(&url.replace("https", "http")).get("/");
    assert!(plain.problem(400) == "bad_request" && plain.text.contains("https://"), "{plain:?}");
}

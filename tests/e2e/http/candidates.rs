//! Candidates that campaign over HTTP with only `curl`.

use std::{io::Read, path::Path, process::Command, sync::Arc, thread::sleep, time::Duration};

use serde_json::Value;
use tenure_testkit::assert_safe;

use crate::support::{
    cluster::ClusterSpec,
    journal::{Entry, Journal, now},
    process::Process,
    prometheus::poll_until,
    tenure,
    web::HttpClient,
};

/// Starts a candidate whose connection is held by `curl`.
fn curl(web: &HttpClient, id: &str, query: &str, dir: &Path, journal: &Arc<Journal>) -> Process {
    let mut command = Command::new("curl");
    let path = format!("/v1/elections/jobs/candidates/{id}?{query}");
    command.args(["-sN", "-X", "PUT"]).arg(web.url(&path));
    Process::start(id, command, &dir.join("curl.log"), journal)
}

fn wait(journal: &Journal, id: &str, event: &str) -> Entry {
    journal.wait(0, &format!("{event} of {id}"), |line| line.node == id && line.event == event)
}

/// Returns the latest lease deadline sent to candidate `id`, on the journal's clock.
fn last_reported_deadline(journal: &Journal, id: &str) -> u64 {
    let suspended_ns = tenure_quorum::clock::moment().as_nanos().saturating_sub(now());
    let lines = journal.lines().into_iter().filter(|line| line.node == id);
    let deadlines = lines.filter_map(|line| line.body["until_uptime"].as_f64());
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let nanos = (deadlines.fold(0.0, f64::max) * 1e9) as u64;
    nanos.saturating_sub(suspended_ns)
}

#[test]
fn curl_leader_is_replaced_only_after_its_work_has_stopped() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--http=127.0.0.1:0").start();
    let web = HttpClient::of(&cluster, "n1");
    let journal = Arc::new(Journal::default());
    let start = |id, query| curl(&web, id, query, cluster.path(), &journal);
    let mut events = web.subscribe("/v1/elections/jobs/events", "");
    let candidates_path = "/v1/elections/jobs/candidates";

    // The first candidate declares that its work ends with its process, whose exit is detected
    // immediately.
    let mut first = start("a", "ends=process&value=%3Cb%3E%22x%22");
    assert_eq!(events.wait("elected", "jobs")["leader"]["value"], "<b>\"x\"");
    wait(&journal, "a", "elected");
    let mut second = start("b", "ttl_ms=1500");
    assert_eq!(wait(&journal, "b", "contends").number("position"), 1);
    let killed_at = first.kill();
    let elected = wait(&journal, "b", "elected");
    let failover_ms = (elected.mono_ns - killed_at) / 1_000_000;
    println!("taken over after {failover_ms} ms");
    assert!(failover_ms < 1000, "failover must not wait for the 5 s lease: {failover_ms} ms");

    // The second did not declare that, so its work may rely on the lease until it expires.
    let third = start("c", "checks=true");
    wait(&journal, "c", "contends");
    second.kill();
    let deadline = last_reported_deadline(&journal, "b");
    let elected = wait(&journal, "c", "elected");
    assert_safe!(elected.mono_ns >= deadline, "{} ns too early", deadline - elected.mono_ns);

    // A client can compute the deadline on its own clock, counting from when it sent the request.
    let check = |id: &str| web.post(&format!("{candidates_path}/{id}/check"), "").ok();
    let checked_at = now();
    let lease = check("c");
    let valid_ms = lease["valid_ms"].as_u64().unwrap();
    assert!((1..5000).contains(&valid_ms) && lease["token"] == elected.body["token"], "{lease}");

    // An evicted leader may rely on its last reported deadline, unless it confirms that it has
    // stopped.
    let fourth = start("d", "");
    wait(&journal, "d", "contends");
    assert_eq!(check("d")["leads"], false);
    let evicted_at = now();
    web.post("/v1/elections/jobs/evict", "{}").ok();
    wait(&journal, "c", "lost");
    assert_eq!(check("c")["leads"], false);
    assert_eq!(
        web.request(&format!("DELETE {candidates_path}/c?token=1"), "", "").problem(409),
        "token_changed"
    );
    let is_successor = |line: &Entry| line.node == "d" && line.event == "elected";
    let has_successor = journal.lines().iter().any(is_successor);
    assert_safe!(!has_successor || now() >= checked_at + valid_ms * 1_000_000, "two leaders");
    assert!(!has_successor);
    let token = lease["token"].as_u64().unwrap();
    web.request(&format!("DELETE {candidates_path}/c?token={token}"), "", "").ok();
    let elected = wait(&journal, "d", "elected");
    assert!(
        elected.mono_ns - evicted_at < valid_ms * 1_000_000,
        "the successor waited for a released lease to expire"
    );
    wait(&journal, "c", "left");

    let token = elected.number("token");
    web.request(&format!("DELETE {candidates_path}/d?token={token}"), "", "").ok();
    wait(&journal, "d", "left");
    assert_eq!(web.get("/v1/elections/jobs").ok()["leader"], Value::Null);
    for mut process in [third, fourth] {
        assert_eq!(process.exit_code(), 0);
    }
}

/// Regression: a reconnect was rejected as a duplicate id until the quorum had processed the
/// departure. A real duplicate is still rejected.
#[test]
fn disconnected_standby_can_reconnect_immediately() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--http=127.0.0.1:0").start();
    let web = HttpClient::of(&cluster, "n1");
    let journal = Arc::new(Journal::default());
    let _leader = curl(&web, "a", "", cluster.path(), &journal);
    wait(&journal, "a", "elected");
    let request = "PUT /v1/elections/jobs/candidates/b";
    for _ in 0..20 {
        let mut standby = web.send(request, "", "");
        let mut head = [0; 12];
        standby.read_exact(&mut head).unwrap();
        assert_eq!(head, *b"HTTP/1.0 200");
        assert_eq!(web.request(request, "", "").problem(409), "duplicate");
    }
}

#[test]
fn slow_quorum_does_not_drop_candidate() {
    let mut cluster =
        ClusterSpec::new(3).without_candidates().with_args("--http=127.0.0.1:0").start();
    let web = HttpClient::of(&cluster, "n1");
    let journal = Arc::new(Journal::default());
    let contact_age = || web.get("/v1/cluster").ok()["contact_age_ms"].as_u64();
    poll_until("contact with a quorum", contact_age);
    for name in ["n2", "n3"] {
        cluster.pause(name);
    }
    let _client = curl(&web, "a", "checks=true&ttl_ms=1000", cluster.path(), &journal);
    // The campaign is pending, and the quorum does not respond for longer than its TTL.
    let campaign_metric = "tenure_is_leader{election=\"jobs\",candidate=\"a\"} 0";
    poll_until("a candidate", || web.get("/metrics").text.contains(campaign_metric).then_some(()));
    let before = contact_age().unwrap_or_default();
    poll_until("a second of silence", || (contact_age()? > before + 1100).then_some(()));
    for name in ["n2", "n3"] {
        cluster.resume(name);
    }
    wait(&journal, "a", "elected");
    let lease = web.post("/v1/elections/jobs/candidates/a/check", "").ok();
    assert_eq!(lease["leads"], true, "{lease}");
}

/// Regression: the port kept renewing for a client that had reported a crash and could never work
/// again.
#[test]
fn client_that_lingers_after_its_crash_report_is_withdrawn() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--http=127.0.0.1:0").start();
    let web = HttpClient::of(&cluster, "n1");
    let check = |id: &str, query: &str| {
        web.post(&format!("/v1/elections/jobs/candidates/{id}/check{query}"), "")
    };
    for query in ["checks=true&service=true", "checks=true&resumable=true", "service=true"] {
        let journal = Arc::new(Journal::default());
        let start = |id, query: &str| {
            let client = curl(&web, id, query, cluster.path(), &journal);
            wait(&journal, id, "contends");
            client
        };
        let _leader = start("a", &format!("{query}&ttl_ms=3000"));
        wait(&journal, "a", "elected");
        // A standby's report changes nothing: it is still told of its election, and can release.
        let _standby = start("b", "");
        check("b", "?crashed=true").ok();

        let checked_at = now();
        let valid_ms = check("a", "").ok()["valid_ms"].as_u64().unwrap();
        assert_eq!(check("a", "?crashed=true").ok()["leads"], false);
        let elected = poll_until("a successor", || {
            // Neither a heartbeat nor another report postpones the withdrawal.
            for repeated in ["", "?crashed=true"] {
                assert_ne!(check("a", repeated).json()["leads"], true, "{query}");
            }
            journal.lines().into_iter().find(|line| line.node == "b" && line.event == "elected")
        });
        assert_safe!(elected.mono_ns >= checked_at + valid_ms * 1_000_000, "two leaders: {query}");
        let release =
            format!("DELETE /v1/elections/jobs/candidates/b?token={}", elected.number("token"));
        web.request(&release, "", "").ok();
        wait(&journal, "b", "left");
    }
}

/// Regression: a client that had been promised no time was withdrawn as soon as it reported a crash,
/// so its release got 404.
#[test]
fn client_may_still_release_after_its_crash_report() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--http=127.0.0.1:0").start();
    let web = HttpClient::of(&cluster, "n1");
    let path = "/v1/elections/jobs/candidates";
    for query in ["checks=true&service=true", "checks=true&resumable=true", "service=true"] {
        let journal = Arc::new(Journal::default());
        let start = |id| curl(&web, id, &format!("{query}&ttl_ms=60000"), cluster.path(), &journal);
        let _leader = start("a");
        let token = wait(&journal, "a", "elected").number("token");
        let _standby = start("b");
        wait(&journal, "b", "contends");

        for (id, release) in [("b", String::new()), ("a", format!("?token={token}"))] {
            web.post(&format!("{path}/{id}/check?crashed=true"), "").ok();
            // An immediate withdrawal would be over by then.
            sleep(Duration::from_millis(300));
            web.request(&format!("DELETE {path}/{id}{release}"), "", "").ok();
            wait(&journal, id, "left");
        }
    }
}

/// The missing checks of such a client must not hide its crash.
#[test]
fn crash_report_is_recorded_if_its_client_then_falls_silent() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--http=127.0.0.1:0").start();
    let web = HttpClient::of(&cluster, "n1");
    let journal = Arc::new(Journal::default());
    let query = "checks=true&resumable=true&service=true&ttl_ms=3000";
    let _leader = curl(&web, "a", query, cluster.path(), &journal);
    wait(&journal, "a", "elected");
    let check = "/v1/elections/jobs/candidates/a/check";
    assert_eq!(web.post(check, "").ok()["leads"], true);
    web.post(&format!("{check}?crashed=true"), "").ok();
    poll_until("the recorded crash", || {
        let status = tenure("status jobs --json").url(&cluster.url()).run().json();
        status["work"]["last_failure"]["id"].eq("a").then_some(())
    });
}

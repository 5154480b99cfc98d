//! Leading with `curl` alone.

use std::{io::Read, path::Path, process::Command, sync::Arc};

use serde_json::Value;

use crate::support::{
    cluster::Plan,
    journal::{Journal, Line, now},
    process::Process,
    prometheus::until,
    web::Web,
};

/// A candidate whose connection is `curl`'s.
fn curl(web: &Web, id: &str, how: &str, dir: &Path, heard: &Arc<Journal>) -> Process {
    let mut command = Command::new("curl");
    let path = format!("/v1/elections/jobs/candidates/{id}?{how}");
    command.args(["-sN", "-X", "PUT"]).arg(web.url(&path));
    Process::start(id, command, &dir.join("curl.log"), heard)
}

fn wait(heard: &Journal, id: &str, event: &str) -> Line {
    heard.wait(0, &format!("{event} of {id}"), |line| line.node == id && line.event == event)
}

/// The latest moment that a candidate was told it may believe in, by the clock of all events.
fn told(heard: &Journal, id: &str) -> u64 {
    let asleep = tenure_quorum::clock::moment().as_nanos().saturating_sub(now());
    let lines = heard.lines().into_iter().filter(|line| line.node == id);
    let until = lines.filter_map(|line| line.body["until_uptime"].as_f64());
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let nanos = (until.fold(0.0, f64::max) * 1e9) as u64;
    nanos.saturating_sub(asleep)
}

#[test]
fn who_leads_by_curl_is_followed_when_its_work_has_stopped_and_not_before() {
    let cluster = Plan::new(1).without_candidates().with("--http=127.0.0.1:0").start();
    let (web, heard) = (Web::of(&cluster, "n1"), Arc::new(Journal::default()));
    let start = |id, how| curl(&web, id, how, cluster.path(), &heard);
    let mut events = web.follow("/v1/elections/jobs/events", "");
    let own = "/v1/elections/jobs/candidates";

    // The first candidate says that its work ends with its process: that end is seen at once.
    let mut first = start("a", "ends=process&value=%3Cb%3E%22x%22");
    assert_eq!(events.wait("elected", "jobs")["leader"]["value"], "<b>\"x\"");
    wait(&heard, "a", "elected");
    let mut second = start("b", "ttl_ms=1500");
    assert_eq!(wait(&heard, "b", "contends").number("position"), 1);
    let killed = first.kill();
    let elected = wait(&heard, "b", "elected");
    let took = (elected.mono_ns - killed) / 1_000_000;
    println!("taken over after {took} ms");
    assert!(took < 1000, "a lease of 5 s did not run out: {took} ms");

    // The second did not say so: whatever works for it may believe to the end of its lease.
    let third = start("c", "checks=true");
    wait(&heard, "c", "contends");
    second.kill();
    let until = told(&heard, "b");
    let elected = wait(&heard, "c", "elected");
    assert!(elected.mono_ns >= until, "{} ns too early", until - elected.mono_ns);

    // A client can count with its own clock, from its question on.
    let check = |id: &str| web.post(&format!("{own}/{id}/check"), "").ok();
    let lease = check("c");
    let valid = lease["valid_ms"].as_u64().unwrap();
    assert!((1..5000).contains(&valid) && lease["token"] == elected.body["token"], "{lease}");

    // An evicted leader may believe in what it was told, unless it says that it has stopped.
    let fourth = start("d", "");
    wait(&heard, "d", "contends");
    assert_eq!(check("d")["leads"], false);
    let asked = now();
    web.post("/v1/elections/jobs/evict", "{}").ok();
    wait(&heard, "c", "lost");
    assert_eq!(check("c")["leads"], false);
    assert_eq!(web.ask(&format!("DELETE {own}/c?token=1"), "", "").problem(409), "token_changed");
    assert!(heard.lines().iter().all(|line| !(line.node == "d" && line.event == "elected")));
    let token = lease["token"].as_u64().unwrap();
    web.ask(&format!("DELETE {own}/c?token={token}"), "", "").ok();
    let elected = wait(&heard, "d", "elected");
    assert!(elected.mono_ns - asked < valid * 1_000_000, "it waited for a lease that was given up");
    wait(&heard, "c", "left");

    let token = elected.number("token");
    web.ask(&format!("DELETE {own}/d?token={token}"), "", "").ok();
    wait(&heard, "d", "left");
    assert_eq!(web.get("/v1/elections/jobs").ok()["leader"], Value::Null);
    for mut process in [third, fourth] {
        assert_eq!(process.exit_code(), 0);
    }
}

/// Until the quorum knew that it had left, it was told that somebody has its id. So is who comes while
/// it is there.
#[test]
fn who_is_cut_off_while_it_waits_may_come_back_at_once() {
    let cluster = Plan::new(1).without_candidates().with("--http=127.0.0.1:0").start();
    let (web, heard) = (Web::of(&cluster, "n1"), Arc::new(Journal::default()));
    let _leader = curl(&web, "a", "", cluster.path(), &heard);
    wait(&heard, "a", "elected");
    let request = "PUT /v1/elections/jobs/candidates/b";
    for _ in 0..20 {
        let mut waits = web.send(request, "", "");
        let mut head = [0; 12];
        waits.read_exact(&mut head).unwrap();
        assert_eq!(head, *b"HTTP/1.0 200");
        assert_eq!(web.ask(request, "", "").problem(409), "duplicate");
    }
}

#[test]
fn a_quorum_that_answers_late_costs_nobody_a_candidacy() {
    let mut cluster = Plan::new(3).without_candidates().with("--http=127.0.0.1:0").start();
    let (web, heard) = (Web::of(&cluster, "n1"), Arc::new(Journal::default()));
    let silence = || web.get("/v1/cluster").ok()["contact_age_ms"].as_u64();
    until("word of a quorum", silence);
    for name in ["n2", "n3"] {
        cluster.pause(name);
    }
    let _client = curl(&web, "a", "checks=true&ttl_ms=1000", cluster.path(), &heard);
    // The candidacy is asked for, and no quorum answers for longer than its lease.
    let contends = "tenure_is_leader{election=\"jobs\",candidate=\"a\"} 0";
    until("a candidate", || web.get("/metrics").text.contains(contends).then_some(()));
    let before = silence().unwrap_or_default();
    until("a second of silence", || (silence()? > before + 1100).then_some(()));
    for name in ["n2", "n3"] {
        cluster.go_on(name);
    }
    wait(&heard, "a", "elected");
    let lease = web.post("/v1/elections/jobs/candidates/a/check", "").ok();
    assert_eq!(lease["leads"], true, "{lease}");
}

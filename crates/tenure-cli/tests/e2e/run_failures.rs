//! Work that stops while the lease is healthy: a standby takes over, and the views say what happened.

use std::{
    net::TcpListener,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use serde_json::Value;
use tenure_testkit::servers::Redis;

use crate::support::{
    Candidate, DEMO, PATIENCE,
    cluster::Plan,
    exclusivity,
    gate::Permit,
    journal::{Journal, Line},
    ports::free_address,
    tenure,
    web::Web,
    wrapper::{MEEK, Witness, Wrapper, make_executable},
};

const TIMES: &str = "--ttl 4s --stop-timeout 300ms --kill-margin 150ms";

/// One way in which the work stops on the first instance.
struct Failure {
    name: &'static str,
    /// Flags of both instances, and of the broken one alone.
    flags: &'static str,
    own_flags: &'static str,
    script: &'static str,
    /// The event with which the broken instance gives way, and its reason.
    event: (&'static str, &'static str),
    /// How often the broken instance may start its command before that. With the default backoff,
    /// that bounds the time.
    max_starts: usize,
}

const CRASH_LOOP: Failure = Failure {
    name: "exits-at-once",
    flags: "--forever",
    own_flags: "",
    script: "exit 1",
    event: ("stepping_aside", "crash_loop"),
    max_starts: 3,
};

const FAILURES: [Failure; 6] = [
    CRASH_LOOP,
    Failure { name: "exits-later", script: "sleep 1", ..CRASH_LOOP },
    Failure { name: "cannot-be-executed", script: "exec /dev/null", ..CRASH_LOOP },
    Failure {
        name: "fails-its-check",
        own_flags: "--check false --check-interval 1s",
        script: "exec sleep 1000",
        event: ("demoting", "check_failed"),
        max_starts: 1,
        ..CRASH_LOOP
    },
    Failure {
        name: "hook-refuses",
        own_flags: "--on-promote false",
        event: ("stepping_aside", "promote_failed"),
        max_starts: 0,
        ..CRASH_LOOP
    },
    Failure {
        name: "hangs",
        flags: "--once-per v1 --attempts 2 --backoff 20s..20s",
        own_flags: "--time-limit 1s",
        script: "trap '' TERM; sleep 1000",
        event: ("stepping_aside", "time_limit"),
        max_starts: 1,
    },
];

fn standby_takes_over(url: &str, failure: &Failure) {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let witness = Witness::new(dir.path());
    let start = |id, own_flags, script| {
        let flags = format!("--url {url} {TIMES} {} {own_flags}", failure.flags);
        Wrapper::spawn(dir.path(), &journal, id, failure.name, &flags, &witness.script(script))
    };
    let mut broken = start("broken", failure.own_flags, failure.script);
    broken.says("elected");
    let healthy = start("healthy", "", MEEK);
    healthy.command_says("runs");

    let events = broken.events();
    let starts =
        |events: &[Line]| events.iter().filter(|line| line.event == "child_started").count();
    let gave_way =
        events.iter().position(|line| (line.event.as_str(), line.text("reason")) == failure.event);
    let gave_way = gave_way.unwrap_or_else(|| panic!("{}: {events:#?}", failure.name));
    assert_eq!(starts(&events[..gave_way]), failure.max_starts, "{}", failure.name);
    assert!(broken.process.is_running(), "{}: {}", failure.name, broken.process.stderr());
    witness.saw_no_overlap();
}

fn standby_takes_over_after_every_failure(url: &str) {
    std::thread::scope(|scope| {
        for failure in &FAILURES {
            scope.spawn(move || standby_takes_over(url, failure));
        }
    });
}

#[test]
fn standby_takes_over_on_nodes() {
    let cluster = Plan::new(1).without_candidates().start();
    standby_takes_over_after_every_failure(&cluster.url());
}

#[test]
fn standby_takes_over_on_files() {
    let _permit = Permit::take();
    let dir = tempfile::tempdir().unwrap();
    standby_takes_over_after_every_failure(&file_url(dir.path()));
}

#[test]
fn standby_takes_over_on_redis() {
    let _permit = Permit::take();
    let dir = tempfile::tempdir().unwrap();
    let redis = Redis::start(dir.path(), &["save", ""]).unwrap();
    standby_takes_over_after_every_failure(&redis.url_for(Duration::from_secs(4)));
}

fn file_url(dir: &Path) -> String {
    format!("file://{}", dir.join("elections").display())
}

#[track_caller]
fn eventually(what: &str, check: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !check() {
        assert!(Instant::now() < deadline, "never: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn load_balancer_gets_503_between_restarts() {
    let cluster = Plan::new(1).without_candidates().start();
    let [listen, http] = [free_address(), free_address()];
    let crash = cluster.path().join("crash");
    let flags = format!("{TIMES} --forever --backoff 1m..1m --listen {listen} --http {http}");
    let script =
        format!("echo runs; until [ -e {} ]; do sleep 0.05; done; exit 3", crash.display());
    let service = Wrapper::with(&cluster, "w1", &flags, &script);
    service.command_says("runs");
    let ports = [Web(listen), Web(http)];
    ports.iter().for_each(|port| port.becomes("/leader", 200));

    std::fs::write(&crash, "").unwrap();
    service.says("restarts");
    ports.iter().for_each(|port| port.becomes("/leader", 503));
    let own = ports[0].get("/v1/self").ok();
    assert_eq!(own["role"], "leader");
    let work = serde_json::json!({ "state": "restarting", "restarts": 1, "last_exit_code": 3 });
    assert_eq!(own["work"], work);
    eventually("the nodes show the restart", || {
        let status: Value = cluster.tenure(&format!("status {DEMO} --json")).ok().json();
        status["work"]["state"] == "restarting" && status["work"]["exit_code"] == 3
    });
}

/// The drain takes three leases, and longer than `tenure resign` used to wait.
#[test]
fn hand_over_waits_for_a_drain_that_is_longer_than_the_lease() {
    let cluster = Plan::new(1).without_candidates().start();
    let witness = Witness::new(cluster.path());
    let flags = format!("{TIMES} --forever --drain-timeout 1m");
    let script =
        "trap 'sleep 12; echo drained; exit' TERM; echo runs; while :; do sleep 0.05; done";
    let first = Wrapper::with(&cluster, "w1", &flags, &witness.script(script));
    first.command_says("runs");
    let second = Wrapper::with(&cluster, "w2", &flags, &witness.script(MEEK));
    second.says("standby");
    cluster.tenure(&format!("resign {DEMO}")).ok();
    first.command_says("drained");
    second.command_says("runs");
    witness.saw_one_at_a_time(2);
}

#[test]
fn service_resigns_when_its_http_check_hangs_and_retries_while_nobody_leads() {
    let dir = tempfile::tempdir().unwrap();
    // The kernel accepts connections, and nobody responds.
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let flags = format!(
        "--url {} {TIMES} --forever --backoff 1s..1s --check-interval 1s --check-fail 1 \
         --ready-check tcp://{address} --check http://{address}/healthz",
        file_url(dir.path()),
        address = hung.local_addr().unwrap(),
    );
    let journal = Arc::<Journal>::default();
    let service = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &flags, MEEK);
    service.says("check_failed");
    let resigned = service.says("resigned").number("token");
    journal.wait(0, "a second tenure", |line| {
        line.event == "elected" && line.number("token") > resigned
    });
}

#[test]
fn campaign_contends_only_while_its_neighbour_is_healthy() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let url = file_url(dir.path());
    let address = free_address();
    let check = format!("--check tcp://{address} --check-interval 200ms");
    let sidecar = Candidate::start("sidecar", &url, &check, dir.path(), &journal);
    assert!(sidecar.says("check_failed").text("reason").contains("refused"));
    tenure(&format!("leader {DEMO}")).url(&url).run().expect(1);

    let neighbour = TcpListener::bind(&address).unwrap();
    sidecar.says("elected");
    let other = Candidate::start("other", &url, "", dir.path(), &journal);
    other.says("waiting");
    drop(neighbour);
    sidecar.says("resigned");
    other.says("elected");
    exclusivity::check(&journal);
}

#[test]
fn shell_operator_in_a_check_or_hook_is_refused() {
    for flag in ["--check", "--ready-check", "--on-promote"] {
        let refused = tenure(&format!("run demo {flag}")).arg("echo ill | grep -q fine");
        let refused = refused.arg("--").arg("true").run().expect(125);
        assert!(
            refused.err.contains("shell operator") && refused.err.contains("sh -c"),
            "{refused:?}"
        );
    }
}

#[test]
fn kill_is_reported_only_if_something_was_alive() {
    let dir = tempfile::tempdir().unwrap();
    let hook = dir.path().join("hook");
    for (script, is_killed) in [("true", false), ("sleep 1000 &", true)] {
        std::fs::write(&hook, format!("#!/bin/sh\n{script}\n")).unwrap();
        make_executable(&hook);
        let line = format!("run demo --events-fd 1 --on-demote {} -- true", hook.display());
        let done = tenure(&line).url(&file_url(dir.path())).ok();
        assert_eq!(done.out.contains("child_killed"), is_killed, "{done:?}");
    }
}

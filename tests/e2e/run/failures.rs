//! The workload fails while the lease is healthy: a standby takes over, and the views show why.

use std::{net::TcpListener, path::Path, sync::Arc, time::Duration};

use serde_json::Value;
use tenure_test_support::wait_until;
use tenure_testkit::servers::Redis;

use crate::support::{
    Candidate, DEMO,
    cluster::ClusterSpec,
    exclusivity, finally,
    journal::{Entry, Journal},
    ports::free_address,
    tenure,
    web::HttpClient,
    wrapper::{OverlapDetector, SLEEPER, Wrapper, make_executable},
};

const TIMING_FLAGS: &str = "--ttl 4s --stop-timeout 300ms --kill-margin 150ms";

/// A failure mode of the workload on the first instance.
struct Failure {
    name: &'static str,
    /// Flags for both instances. `broken_flags` applies only to the broken one.
    flags: &'static str,
    broken_flags: &'static str,
    script: &'static str,
    /// The event and reason with which the broken instance steps down.
    event: (&'static str, &'static str),
    /// How many times the broken instance starts its command before it steps down. With the default
    /// backoff, this count also bounds the failover time.
    max_starts: usize,
}

const CRASH_LOOP: Failure = Failure {
    name: "exits-at-once",
    flags: "--forever",
    broken_flags: "",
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
        broken_flags: "--check false --check-interval 1s",
        script: "exec sleep 1000",
        event: ("stepping_aside", "check_failed"),
        max_starts: 1,
        ..CRASH_LOOP
    },
    Failure {
        name: "hook-refuses",
        broken_flags: "--on-promote false",
        event: ("stepping_aside", "promote_failed"),
        max_starts: 0,
        ..CRASH_LOOP
    },
    Failure {
        name: "hangs",
        flags: "--once-per v1 --attempts 2 --backoff 20s..20s",
        broken_flags: "--time-limit 1s --drain-timeout 300ms",
        script: "trap '' TERM; sleep 1000",
        event: ("stepping_aside", "time_limit"),
        max_starts: 1,
    },
];

fn standby_takes_over(url: &str, failure: &Failure) {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let detector = OverlapDetector::new(dir.path());
    let start = |id, broken_flags, script| {
        let flags = format!("--url {url} {TIMING_FLAGS} {} {broken_flags}", failure.flags);
        Wrapper::spawn(dir.path(), &journal, id, failure.name, &flags, &detector.script(script))
    };
    let mut broken = start("broken", failure.broken_flags, failure.script);
    broken.wait_for("elected");
    let healthy = start("healthy", "", SLEEPER);
    healthy.wait_for_output("runs");

    let events = broken.events();
    let starts =
        |events: &[Entry]| events.iter().filter(|line| line.event == "child_started").count();
    let stepped_down =
        events.iter().position(|line| (line.event.as_str(), line.text("reason")) == failure.event);
    let stepped_down = stepped_down.unwrap_or_else(|| panic!("{}: {events:#?}", failure.name));
    assert_eq!(starts(&events[..stepped_down]), failure.max_starts, "{}", failure.name);
    assert!(broken.process.is_running(), "{}: {}", failure.name, broken.process.stderr());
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
    let cluster = ClusterSpec::new(1).without_candidates().start();
    standby_takes_over_after_every_failure(&cluster.url());
}

#[test]
fn standby_takes_over_on_files() {
    let dir = tempfile::tempdir().unwrap();
    standby_takes_over_after_every_failure(&file_url(dir.path()));
}

#[test]
fn standby_takes_over_on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let redis = Redis::start(dir.path(), &["save", ""]).unwrap();
    standby_takes_over_after_every_failure(&redis.url_for(Duration::from_secs(4)));
}

fn file_url(dir: &Path) -> String {
    format!("file://{}", dir.join("elections").display())
}

#[test]
fn three_instances_hang_in_turn_and_then_one_works_and_two_wait() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let detector = OverlapDetector::new(cluster.path());
    let marker = |id: &str| cluster.path().join(format!("{id}.up"));
    let instances = [("w1", "elected"), ("w2", "standby"), ("w3", "standby")].map(|(id, event)| {
        let up = marker(id).display().to_string();
        let check = cluster.path().join(format!("{id}.check"));
        std::fs::write(&check, format!("#!/bin/sh\ntest -e {up} && touch {up}.seen\n")).unwrap();
        make_executable(&check);
        let flags = format!(
            "--ttl 20s --forever --check {} --check-interval 1s --check-fail 2 --check-start-period 1h",
            check.display()
        );
        // Without the start period, the check would fail before the command is up.
        let script = format!("sleep {}; touch {up}; {SLEEPER}", if id == "w2" { 3 } else { 0 });
        let instance = Wrapper::with_args(&cluster, id, &flags, &detector.script(&script));
        instance.wait_for(event);
        (id, instance)
    });
    for (id, instance) in &instances {
        wait_until("the check passes", || marker(id).with_extension("up.seen").exists());
        std::fs::remove_file(marker(id)).unwrap();
        assert_eq!(instance.wait_for("stepping_aside").text("reason"), "check_failed");
    }
    wait_until("one works and two wait", || {
        let status = cluster.tenure(&format!("status {DEMO} --json")).run().json();
        status["work"]["state"] == "running" && status["waiting"][1].is_object()
    });
    let check = cluster.tenure(&format!("check {DEMO}")).run().expect(1);
    assert!(
        check.out.contains("repeated failures, last failure: health check failed on w3"),
        "{check:?}"
    );
}

#[test]
fn broken_instance_returns_without_its_priority_and_stays_visible() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let [healthy_port, broken_port] = [free_address(), free_address()];
    let flags = format!("--ttl 20s --forever --http {healthy_port}");
    let healthy = Wrapper::with_args(&cluster, "healthy", &flags, SLEEPER);
    healthy.wait_for_output("runs");
    let flags = format!("--ttl 20s --forever --priority 9 --preempt --http {broken_port}");
    let _broken = Wrapper::with_args(&cluster, "broken", &flags, "exit 3");
    wait_until("the broken instance is an ordinary standby", || {
        let status = cluster.tenure(&format!("status {DEMO} --json")).run().json();
        let standby = &status["waiting"][0];
        standby["id"] == "broken" && standby["priority"] == 0
    });
    let check = cluster.tenure(&format!("check {DEMO}")).run().expect(1);
    assert!(check.out.contains("exited with code 3 on broken"), "{check:?}");
    for port in [healthy_port, broken_port].map(HttpClient) {
        let series = format!("tenure_service_failing{{election=\"{DEMO}\"}} 1");
        wait_until("the metric is set", || port.get("/metrics").text.contains(&series));
    }
}

#[test]
fn first_restart_is_immediate_unless_backoff_is_given() {
    for (flag, pause_ms) in [("", 0), ("--backoff 1s..30s", 1000)] {
        let dir = tempfile::tempdir().unwrap();
        let flags = format!("--url {} --forever {flag}", file_url(dir.path()));
        let service =
            Wrapper::spawn(dir.path(), &Arc::default(), "w1", DEMO, &flags, "sleep 1; exit 1");
        assert_eq!(service.wait_for("restarts").number("pause_ms"), pause_ms);
    }
}

#[test]
fn lease_that_ends_just_before_exec_counts_as_lost() {
    // The deadline is one nanosecond after boot.
    let launch = format!("__launch -1 {} 1 - - 0 - /bin/true true", std::process::id());
    tenure(&launch).run().expect(120).assert_error(&["too late"]);
}

#[test]
fn load_balancer_gets_503_between_restarts() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let [listen, http] = [free_address(), free_address()];
    let crash = cluster.path().join("crash");
    let flags =
        format!("{TIMING_FLAGS} --forever --backoff 1m..1m --listen {listen} --http {http}");
    let script =
        format!("echo runs; until [ -e {} ]; do sleep 0.05; done; exit 3", crash.display());
    let service = Wrapper::with_args(&cluster, "w1", &flags, &script);
    service.wait_for_output("runs");
    let clients = [HttpClient(listen), HttpClient(http)];
    clients.iter().for_each(|port| port.wait_for_status("/leader", 200));

    std::fs::write(&crash, "").unwrap();
    service.wait_for("restarts");
    clients.iter().for_each(|port| port.wait_for_status("/leader", 503));
    let self_status = clients[0].get("/v1/self").ok();
    assert_eq!(self_status["role"], "leader");
    let work = serde_json::json!({ "state": "restarting", "restarts": 1, "last_exit_code": 3 });
    assert_eq!(self_status["work"], work);
    wait_until("the nodes show the restart", || {
        let status: Value = cluster.tenure(&format!("status {DEMO} --json")).ok().json();
        status["work"]["state"] == "restarting" && status["work"]["exit_code"] == 3
    });
}

/// The drain takes three leases, and longer than `tenure resign` used to wait.
#[test]
fn handover_waits_for_drain_longer_than_lease() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let detector = OverlapDetector::new(cluster.path());
    let flags = format!("{TIMING_FLAGS} --forever --drain-timeout 1m");
    let script =
        "trap 'sleep 12; echo drained; exit' TERM; echo runs; while :; do sleep 0.05; done";
    let first = Wrapper::with_args(&cluster, "w1", &flags, &detector.script(script));
    first.wait_for_output("runs");
    let second = Wrapper::with_args(&cluster, "w2", &flags, &detector.script(SLEEPER));
    second.wait_for("standby");
    cluster.tenure(&format!("resign {DEMO}")).ok();
    first.wait_for_output("drained");
    second.wait_for_output("runs");
    detector.assert_sequential(2);
}

#[test]
fn service_resigns_when_http_check_hangs_and_retries_while_vacant() {
    let dir = tempfile::tempdir().unwrap();
    // The kernel accepts connections, but nothing responds.
    let hung_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let flags = format!(
        "--url {} {TIMING_FLAGS} --forever --backoff 1s..1s --check-interval 1s --check-fail 1 \
         --ready-check tcp://{address} --check http://{address}/healthz",
        file_url(dir.path()),
        address = hung_server.local_addr().unwrap(),
    );
    let journal = Arc::<Journal>::default();
    let service = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &flags, SLEEPER);
    service.wait_for("check_failed");
    let resigned_token = service.wait_for("resigned").number("token");
    journal.wait(0, "a second tenure", |line| {
        line.event == "elected" && line.number("token") > resigned_token
    });
}

#[test]
fn failing_ready_check_url_gives_its_reason_once_without_the_query() {
    let dir = tempfile::tempdir().unwrap();
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let flags = format!(
        "--url {} --check-interval 1s --ready-check http://{}/up?token=hunter2",
        file_url(dir.path()),
        server.local_addr().unwrap()
    );
    let service = Wrapper::spawn(dir.path(), &Arc::default(), "w1", DEMO, &flags, SLEEPER);
    // The third check starts after the second has ended.
    server.incoming().take(3).for_each(drop);
    let log = service.process.stderr();
    assert!(log.matches("/up: ").count() == 1 && !log.contains("hunter2"), "{log}");
}

#[test]
fn sidecar_campaigns_only_while_its_health_check_passes() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let _check = finally(|| exclusivity::check(&journal));
    let url = file_url(dir.path());
    let address = free_address();
    let check = format!("--check tcp://{address} --check-interval 200ms");
    let sidecar = Candidate::start("sidecar", &url, &check, dir.path(), &journal);
    assert!(sidecar.wait_for("check_failed").text("reason").contains("refused"));
    tenure(&format!("leader {DEMO}")).url(&url).run().expect(1);

    let checked_service = TcpListener::bind(&address).unwrap();
    sidecar.wait_for("elected");
    let other = Candidate::start("other", &url, "", dir.path(), &journal);
    other.wait_for("waiting");
    drop(checked_service);
    sidecar.wait_for("resigned");
    other.wait_for("elected");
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
        let result = tenure(&line).url(&file_url(dir.path())).ok();
        assert_eq!(result.out.contains("child_killed"), is_killed, "{result:?}");
    }
}

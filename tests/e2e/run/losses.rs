//! `tenure run`: leadership that ends before the command does.

use rustix::process::Signal;
use tenure_test_support::wait_until;

use crate::support::{
    DEMO,
    cluster::ClusterSpec,
    process::PidFd,
    wrapper::{IGNORES_TERM, OverlapDetector, SLEEPER, Wrapper, write_hanging_check},
};

#[test]
fn store_outage_stops_command_before_lease_expiry() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    let detector = OverlapDetector::new(cluster.path());
    for (id, script, code) in [("w1", SLEEPER, 120), ("w2", IGNORES_TERM, 121)] {
        let mut wrapper = Wrapper::start(&cluster, id, "", &detector.script(script));
        wrapper.wait_for_output("runs");
        cluster.kill("n1");
        assert_eq!(wrapper.process.exit_code(), code);
        detector.assert_all_exited();
        let risk = wrapper.wait_for("at_risk");
        assert!(risk.number("remaining_ms") > 0, "{risk:?}");
        let alarm = wrapper.events().into_iter().find(|line| line.event == "safety_alarm");
        assert!(alarm.is_none(), "{alarm:?}");
        cluster.start_node("n1");
        cluster.raft_leader();
    }
    detector.assert_sequential(2);
}

/// Regression: after Ctrl-C, the wrapper printed nothing until it exited.
#[test]
fn standby_stopping_without_quorum_reports_what_it_waits_for() {
    let mut cluster = ClusterSpec::new(2).without_candidates().start();
    let first = Wrapper::with_args(&cluster, "w1", "--ttl 20s", SLEEPER);
    first.wait_for_output("runs");
    let mut second = Wrapper::with_args(&cluster, "w2", "--ttl 20s", SLEEPER);
    second.wait_for("standby");
    cluster.kill("n2");
    second.process.request_stop(Signal::TERM);
    second.wait_for("unanswered");
    assert_eq!(second.process.exit_code(), 143);
}

#[test]
fn evicted_leader_stops_before_successor_starts() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let detector = OverlapDetector::new(cluster.path());
    let mut first = Wrapper::start(&cluster, "w1", "", &detector.script(SLEEPER));
    first.wait_for_output("runs");
    let second = Wrapper::start(&cluster, "w2", "--on-lost standby", &detector.script(SLEEPER));
    second.wait_for("standby");
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    second.wait_for_output("runs");
    assert_eq!(first.wait_for("lost").text("reason"), "evicted");
    assert_eq!(first.process.exit_code(), 120);
    detector.assert_sequential(2);
    second.process.request_stop(Signal::TERM);
}

/// Regression: without `--stop-timeout` the command had 1.5 s to stop, but the successor led after
/// 1 s.
#[test]
fn an_evicted_leader_that_does_not_stop_is_killed_before_the_next_one_leads() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let detector = OverlapDetector::new(cluster.path());
    let start = |id: &str, script: &str| {
        Wrapper::with_args(&cluster, id, "--ttl 1s", &detector.script(script))
    };
    let mut first = start("w1", IGNORES_TERM);
    first.wait_for_output("runs");
    let second = start("w2", SLEEPER);
    second.wait_for("standby");
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    second.wait_for_output("runs");
    assert_eq!(first.process.exit_code(), 121);
    detector.assert_sequential(2);
    second.process.request_stop(Signal::TERM);
}

#[test]
fn handover_waits_for_command_and_keeps_old_leader_queued() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let detector = OverlapDetector::new(cluster.path());
    let standby = "--on-lost standby";
    let start = |id: &str| Wrapper::start(&cluster, id, standby, &detector.script(SLEEPER));
    let first = start("w1");
    first.wait_for_output("runs");
    let second = start("w2");
    second.wait_for("standby");
    cluster.tenure(&format!("transfer {DEMO} --to w2")).ok();
    // Without this wait, the second command could be stopped before it has recorded its token.
    second.wait_for_output("runs");
    assert_eq!(first.wait_for("demoting").text("reason"), "handover");
    let from = cluster.journal.position();
    cluster.tenure(&format!("transfer {DEMO} --to w1")).ok();
    first.wait_from(from, "child_started");
    cluster.journal.wait_until("third start", |_| {
        let tokens = std::fs::read_to_string(cluster.path().join("tokens")).ok()?;
        (tokens.lines().count() == 3).then_some(())
    });
    detector.assert_sequential(3);
    first.process.request_stop(Signal::TERM);
    second.process.request_stop(Signal::TERM);
}

#[test]
fn unhealthy_leader_resigns_and_campaigns_only_when_ready() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let detector = OverlapDetector::new(cluster.path());
    let health_marker = cluster.path().join("well");
    std::fs::write(&health_marker, "").unwrap();
    let check = cluster.path().join("check");
    std::fs::write(&check, format!("#!/bin/sh\nexec test -e {}\n", health_marker.display()))
        .unwrap();
    crate::support::wrapper::make_executable(&check);
    let extra_args = "--on-lost standby --check-interval 300ms --check-fail 2 --check";
    let extra_args = format!("{extra_args} {0} --ready-check {0}", check.display());
    let first = Wrapper::start(&cluster, "w1", &extra_args, &detector.script(SLEEPER));
    first.wait_for_output("runs");
    let second = Wrapper::start(&cluster, "w2", "", &detector.script(SLEEPER));
    second.wait_for("standby");
    std::fs::remove_file(&health_marker).unwrap();
    second.wait_for_output("runs");
    assert_eq!(first.wait_for("demoting").text("reason"), "check_failed");
    let from = cluster.journal.position();
    let status = cluster.tenure(&format!("status {DEMO} --json")).ok().json();
    assert_eq!(status["waiting"], serde_json::json!([]), "the unhealthy instance is campaigning");
    std::fs::write(&health_marker, "").unwrap();
    first.wait_from(from, "campaigning");
    second.process.request_stop(Signal::TERM);
    first.wait_from(from, "child_started");
    first.process.request_stop(Signal::TERM);
}

/// Regression: the check was stopped together with the command, and that counted as a failure.
#[test]
fn aborted_check_does_not_prevent_next_campaign() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let (check, started_file) = write_hanging_check(cluster.path());
    let extra_args =
        format!("--on-lost standby --check-interval 2s --check-fail 1 --check {check}");
    let script =
        format!("until test -e {started_file}; do sleep 0.02; done; echo checked; exec sleep 1000");
    let first = Wrapper::start(&cluster, "w1", &extra_args, &script);
    first.wait_for_output("checked");
    let from = cluster.journal.position();
    cluster.tenure(&format!("evict {DEMO} --yes")).ok();
    first.wait_from(from, "campaigning");
    first.process.request_stop(Signal::TERM);
}

#[test]
fn a_command_that_fails_is_restarted_with_the_same_token() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let count = cluster.path().join("count");
    let script =
        format!("echo x >>{0}; test $(wc -l <{0}) -ge 3 && echo enough; exit 5", count.display());
    let extra_args = "--on-exit restart --backoff 10ms..20ms --max-restarts 2";
    let mut wrapper = Wrapper::start(&cluster, "w1", extra_args, &script);
    wrapper.wait_for_output("enough");
    assert_eq!(wrapper.process.exit_code(), 5);
    let starts: Vec<_> = wrapper
        .events()
        .into_iter()
        .filter(|line| line.event == "child_started")
        .map(|line| line.number("token"))
        .collect();
    assert_eq!(starts.len(), 3);
    assert!(starts.iter().all(|token| *token == starts[0]), "{starts:?}");
}

#[test]
fn delay_beyond_the_kill_margin_is_reported() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let wrapper = Wrapper::with_args(&cluster, "w1", "--ttl 16s", SLEEPER);
    wrapper.wait_for_output("runs");
    let supervisor = PidFd::new(wrapper.supervisor_pid());
    // The supervisor wakes up every second. A pause counts only if it begins during that wait.
    wait_until("a warning", || {
        supervisor.signal(Signal::STOP);
        std::thread::sleep(std::time::Duration::from_millis(1500));
        supervisor.signal(Signal::CONT);
        wrapper.process.stderr().contains("exceeds --kill-margin 250ms")
    });
}

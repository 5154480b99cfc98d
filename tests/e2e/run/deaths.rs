//! `tenure run`: two commands never run at once, whichever process is killed or stopped. The
//! wrapper consists of the front process, which the user starts, and its child, the supervisor,
//! which holds the lease.

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, DEMO, FailoverTimes, POLL_INTERVAL,
    cluster::ClusterSpec,
    ports::free_address,
    process::PidFd,
    skip_test,
    wrapper::{
        FAST_TIMINGS, IGNORES_TERM, OverlapDetector, SLEEPER, Wrapper, make_executable,
        write_hanging_check,
    },
};

fn setup() -> (Cluster, OverlapDetector) {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let detector = OverlapDetector::new(cluster.path());
    (cluster, detector)
}

#[test]
fn killed_wrapper_leaves_no_process_and_hands_over_immediately() {
    let (cluster, detector) = setup();
    let mut failover_times = FailoverTimes::new(cluster.ttl());
    let mut first = Wrapper::start(&cluster, "w0", "", &detector.script(IGNORES_TERM));
    first.wait_for_output("runs");
    for round in 1..=3 {
        let second =
            Wrapper::start(&cluster, &format!("w{round}"), "", &detector.script(IGNORES_TERM));
        second.wait_for("standby");
        let killed_at = first.process.kill();
        failover_times.record(killed_at, second.wait_for("child_started").mono_ns);
        second.wait_for_output("runs");
        first = second;
    }
    // Leadership was released once the process tree had died, without waiting for lease expiry.
    failover_times.assert_fast();
    first.process.kill();
    detector.wait_all_exited();
    detector.assert_sequential(4);
    let history = cluster.history();
    assert!(history.iter().all(|past| past["reason"] == "resigned"), "{history:?}");
}

#[test]
fn killed_supervisor_leaves_no_process() {
    let (cluster, detector) = setup();
    let mut first = Wrapper::start(&cluster, "w1", "", &detector.script(IGNORES_TERM));
    first.wait_for_output("runs");
    let supervisor = PidFd::new(first.supervisor_pid());
    cluster.journal.record_action("w1", first.process.pid(), "killed");
    supervisor.signal(Signal::KILL);
    supervisor.wait_for_exit();
    assert_eq!(first.process.exit_code(), 121);
    detector.assert_all_exited();
    let stderr = first.process.stderr();
    crate::support::command::assert_error(&stderr, &["supervisor was killed by signal 9"]);
}

/// Regression: the killed front process had exited but the supervisor had not, so a restart found
/// its ports and data directory in use and gave up.
#[test]
fn killed_wrapper_can_restart_while_old_supervisor_exits() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = std::sync::Arc::default();
    let detector = OverlapDetector::new(dir.path());
    // The hook keeps the supervisor alive until the test releases it.
    let [hook, end] = ["hook", "end"].map(|name| dir.path().join(name));
    let text = format!("#!/bin/sh\nuntil test -e {}; do sleep 0.02; done\n", end.display());
    std::fs::write(&hook, text).unwrap();
    make_executable(&hook);
    let [peer, etcd, http, listen] = [(); 4].map(|()| free_address());
    let args = format!(
        "--on-demote {} --peers a={peer} --node-id a --etcd {etcd} --http {http} --listen {listen}",
        hook.display()
    );
    let start =
        || Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &args, &detector.script(SLEEPER));
    let first = start();
    first.wait_for_output("runs");
    first.process.send_kill();
    let mut second = start();
    while !second.process.stderr().contains("is in use, waiting") {
        assert!(second.process.is_running(), "{}", second.process.stderr());
        std::thread::sleep(POLL_INTERVAL);
    }
    std::fs::write(&end, "").unwrap();
    second.wait_for_output("runs");
    detector.assert_sequential(2);
    second.process.request_stop(Signal::TERM);
    assert_eq!(second.process.exit_code(), 143);
}

/// Regression, found by a benchmark: three wrappers with embedded nodes were killed and restarted,
/// and gave up because their previous sessions had not expired yet.
#[test]
fn restarted_service_waits_for_its_previous_lease() {
    let (cluster, detector) = setup();
    let mut first = Wrapper::start(&cluster, "w1", "", &detector.script(SLEEPER));
    first.wait_for_output("runs");
    let supervisor = PidFd::new(first.supervisor_pid());
    supervisor.signal(Signal::STOP);
    first.process.kill();
    supervisor.signal(Signal::KILL);
    supervisor.wait_for_exit();
    detector.wait_all_exited();
    let restarted = Wrapper::start(&cluster, "w1", "", &detector.script(SLEEPER));
    restarted.wait_for_output("runs");
    detector.assert_sequential(2);
    // A different process with the same id is still rejected.
    let mut other = Wrapper::start(&cluster, "w1", "", &detector.script(SLEEPER));
    assert_eq!(other.process.exit_code(), 125);
    crate::support::command::assert_error(&other.process.stderr(), &["w1", "--id"]);
    detector.assert_sequential(2);
}

/// Regression: the kernel killed only the direct child, which for a script is the shell and not the
/// worker.
#[test]
fn descendants_die_when_front_and_supervisor_are_killed() {
    let (cluster, detector) = setup();
    let script = "sh -c 'echo runs; while :; do sleep 0.05; done'; echo done";
    let mut first = Wrapper::start(&cluster, "w1", "", &detector.script(script));
    first.wait_for_output("runs");
    let second = Wrapper::start(&cluster, "w2", "", &detector.script(SLEEPER));
    second.wait_for("standby");
    let supervisor = PidFd::new(first.supervisor_pid());
    // Stop both first, so that neither can react to the other's death.
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::STOP);
    supervisor.signal(Signal::KILL);
    first.process.kill();
    second.wait_for_output("runs");
    detector.assert_sequential(2);
    second.process.request_stop(Signal::TERM);
}

#[test]
fn command_is_killed_before_lease_expiry_when_supervisor_is_stopped() {
    let (cluster, detector) = setup();
    let mut first = Wrapper::start(&cluster, "w1", "", &detector.script(IGNORES_TERM));
    first.wait_for_output("runs");
    let second = Wrapper::start(&cluster, "w2", "", &detector.script(SLEEPER));
    second.wait_for("standby");
    let supervisor = PidFd::new(first.supervisor_pid());
    cluster.journal.record_action("w1", first.process.pid(), "killed");
    supervisor.signal(Signal::STOP);
    second.wait_for_output("runs");
    assert_eq!(cluster.history().pop().unwrap()["reason"], "expired");
    detector.assert_sequential(2);
    // The kernel has killed the supervisor: on resuming, it could only have found that its deadline
    // had passed.
    supervisor.wait_for_exit();
    assert_eq!(first.process.exit_code(), 121);
    assert!(
        first.process.stderr().contains("supervisor is unresponsive"),
        "{}",
        first.process.stderr()
    );
    second.process.request_stop(Signal::TERM);
}

#[test]
fn command_is_killed_before_lease_expiry_when_whole_wrapper_is_stopped() {
    let (cluster, detector) = setup();
    let ignores_signals =
        "trap '' TERM INT HUP; sh -c 'echo runs; while :; do sleep 0.05; done'; exit";
    let mut first = Wrapper::start(&cluster, "w1", "", &detector.script(ignores_signals));
    first.wait_for_output("runs");
    let second = Wrapper::start(&cluster, "w2", "", &detector.script(SLEEPER));
    second.wait_for("standby");
    cluster.journal.record_action("w1", first.process.pid(), "killed");
    let supervisor = PidFd::new(first.supervisor_pid());
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::STOP);
    second.wait_for_output("runs");
    supervisor.wait_for_exit();
    detector.assert_sequential(2);
    first.process.signal(Signal::CONT);
    assert_eq!(first.process.exit_code(), 121);
    second.process.request_stop(Signal::TERM);
}

/// Killing the command disarms the kill timer that covers a fully stopped wrapper. Regression: only
/// the next renewal rearmed it.
#[test]
fn kill_timer_is_rearmed_for_restarted_command() {
    let (cluster, _) = setup();
    let script = format!(
        "if test -e {0}; then echo again; exec sleep 1000; fi; touch {0}\n\
         setsid sh -c 'trap \"\" TERM; while :; do sleep 0.05; done' & sleep 0.1; exit 3",
        cluster.path().join("once").display()
    );
    // The front process must resume within the margin, or it reports that the lease was outlived.
    let args =
        "--ttl 8s --stop-timeout 300ms --kill-margin 2s --on-exit restart --backoff 1ms..1ms";
    let mut first = Wrapper::with_args(&cluster, "w1", args, &script);
    first.wait_for_output("again");
    let supervisor = PidFd::new(first.supervisor_pid());
    cluster.journal.record_action("w1", first.process.pid(), "killed");
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::STOP);
    supervisor.wait_for_exit();
    first.process.signal(Signal::CONT);
    assert_eq!(first.process.exit_code(), 121);
}

/// Regression: the front process reported that everything was killed in time while a grandchild
/// kept writing.
#[test]
fn wrapper_resumed_after_lease_expiry_reports_surviving_process() {
    let (cluster, _) = setup();
    let script = "setsid sh -c 'echo runs; exec sleep 1000'; echo never";
    let mut first = Wrapper::start(&cluster, "w1", "", script);
    first.wait_for_output("runs");
    let second = Wrapper::start(&cluster, "w2", "", SLEEPER);
    second.wait_for("standby");
    cluster.journal.record_action("w1", first.process.pid(), "killed");
    let supervisor = PidFd::new(first.supervisor_pid());
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::STOP);
    second.wait_for_output("runs");
    supervisor.wait_for_exit();
    first.process.signal(Signal::CONT);
    assert_eq!(first.process.exit_code(), 122);
    let stderr = first.process.stderr();
    crate::support::command::assert_error(&stderr, &["outlived the lease", "fence"]);
    second.process.request_stop(Signal::TERM);
}

/// Regression: `fg` a few minutes after Ctrl-Z killed a healthy command, because the front process
/// used the deadline that it had received before it was stopped.
#[test]
fn stopped_front_process_keeps_leadership_and_command() {
    let (cluster, detector) = setup();
    let script = "trap 'echo well' HUP; echo runs; while :; do sleep 0.02; done";
    let mut first = Wrapper::start(&cluster, "w1", "", &detector.script(script));
    let token = first.wait_for("child_started").number("token");
    first.wait_for_output("runs");
    first.process.signal(Signal::STOP);
    // The second wrapper waits for three TTLs, so it would be elected if the lease expired.
    let second = cluster.tenure(&format!("run demo --wait 3s {FAST_TIMINGS} -- echo ran")).run();
    second.assert_excluded_by(&first.wait_for("child_started")).expect(124);
    let response = cluster.tenure("leader demo --json").ok().json();
    assert_eq!(response["leader"]["token"], token);
    first.process.signal(Signal::CONT);
    first.process.signal(Signal::HUP);
    first.wait_for_output("well");
    first.process.request_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 143);
    detector.assert_sequential(1);
}

/// Regression: the wrapper exited despite `--forever`. A suspended host resumed without its
/// service, and a quorum of wrappers lost a voter with each such stall.
#[test]
fn forever_campaigns_again_after_freeze_longer_than_lease() {
    let (cluster, detector) = setup();
    let mut first = Wrapper::start(&cluster, "w1", "--forever", &detector.script(SLEEPER));
    let token = first.wait_for("child_started").number("token");
    first.wait_for_output("runs");
    let supervisor = PidFd::new(first.supervisor_pid());
    let from = cluster.journal.position();
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::STOP);
    supervisor.wait_for_exit();
    first.process.signal(Signal::CONT);
    let lost = first.wait_from(from, "lost");
    assert_eq!((lost.number("token"), lost.text("reason")), (token, "stalled"));
    assert_safe!(first.wait_from(from, "child_started").number("token") > token);
    cluster.journal.wait(from, "the command again", |line| line.text("text") == "runs");
    detector.assert_sequential(2);
    first.process.request_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 143);
}

#[test]
fn command_ignoring_sigterm_is_killed_before_resigning() {
    let (cluster, detector) = setup();
    let mut first = Wrapper::start(&cluster, "w1", "", &detector.script(IGNORES_TERM));
    first.wait_for_output("runs");
    let second = Wrapper::start(&cluster, "w2", "", &detector.script(SLEEPER));
    second.wait_for("standby");
    first.process.request_stop(Signal::TERM);
    second.wait_for_output("runs");
    assert_eq!(first.process.exit_code(), 137);
    first.wait_for("child_killed");
    detector.assert_sequential(2);
    second.process.request_stop(Signal::INT);
}

/// Regression: a stopped command could not handle the stop signal and was killed without cleaning
/// up.
#[test]
fn stopped_command_is_resumed_to_handle_stop_signal() {
    let (cluster, detector) = setup();
    for extra_args in ["", "--foreground"] {
        for signal in [Signal::TERM, Signal::INT] {
            let args = format!("--ttl 30s --stop-timeout 10s {extra_args}");
            let mut first = Wrapper::with_args(&cluster, "w1", &args, &detector.script(SLEEPER));
            let child = u32::try_from(first.wait_for("child_started").number("child")).unwrap();
            first.wait_for_output("runs");
            PidFd::new(child).signal(Signal::STOP);
            first.process.request_stop(signal);
            let ended_by = first.wait_for("child_exited").number("signal");
            assert_eq!(Ok(ended_by), u64::try_from(signal.as_raw()), "{extra_args}");
            first.process.exit_code();
            detector.assert_all_exited();
        }
    }
}

#[test]
fn orphans_are_killed_before_resigning() {
    let (cluster, detector) = setup();
    let daemon = "echo runs\n(setsid sh -c 'trap \"\" TERM; while :; do sleep 0.05; done' &) &\n\
                  sleep 0.1; exit 3";
    let mut first = Wrapper::start(&cluster, "w1", "", &detector.script(daemon));
    first.wait_for("elected");
    let second = Wrapper::start(&cluster, "w2", "", &detector.script(SLEEPER));
    assert_eq!(first.process.exit_code(), 3);
    second.wait_for_output("runs");
    detector.assert_sequential(2);
    second.process.request_stop(Signal::TERM);
}

/// Regression: a running check received the stop signal instead of the orphans.
#[test]
fn orphans_get_stop_signal_while_a_check_runs() {
    let (cluster, detector) = setup();
    let (check, started_file) = write_hanging_check(cluster.path());
    let script = format!(
        "setsid sh -c 'trap \"echo well; exit\" TERM; while :; do sleep 0.02; done' &\n\
         until test -e {started_file}; do sleep 0.02; done; exit 3"
    );
    let extra_args = format!("--check-interval 500ms --check {check}");
    let mut first = Wrapper::start(&cluster, "w1", &extra_args, &detector.script(&script));
    first.wait_for_output("well");
    assert_eq!(first.process.exit_code(), 3);
    detector.assert_all_exited();
}

/// Regression: the wrapper held the lock during its backoff before the next campaign.
#[test]
fn wrapper_releases_lock_during_backoff() {
    let dir = tempfile::tempdir().unwrap();
    let journal = std::sync::Arc::default();
    let start = |id: &str, extra_args: &str| {
        let args =
            format!("--url file://{}/elections {FAST_TIMINGS} {extra_args}", dir.path().display());
        Wrapper::spawn(dir.path(), &journal, id, "demo", &args, SLEEPER)
    };
    let mut first = start("w1", "--forever --backoff 60s..60s");
    first.wait_for_output("runs");
    let second = start("w2", "");
    second.wait_for("standby");
    PidFd::new(first.supervisor_pid()).signal(Signal::KILL);
    second.wait_for_output("runs");
    first.process.request_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 143);
    second.process.request_stop(Signal::TERM);
}

#[test]
fn second_sigterm_skips_stop_timeout() {
    let (cluster, detector) = setup();
    let script = "trap 'echo asked' TERM; echo runs; while :; do sleep 0.02; done";
    let script = detector.script(script);
    let mut first = Wrapper::with_args(&cluster, "w1", "--ttl 60s --stop-timeout 30s", &script);
    first.wait_for_output("runs");
    first.process.request_stop(Signal::TERM);
    first.wait_for_output("asked");
    // Signals in quick succession count as one request.
    while first.process.is_running() {
        first.process.request_stop(Signal::TERM);
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    // This fails if the wrapper waits for the 30 s stop timeout.
    assert_eq!(first.process.exit_code(), 137);
    detector.assert_all_exited();
}

#[test]
fn cgroup_kill_ends_all_descendants() {
    if !can_create_cgroup() {
        return skip_test("no cgroup v2 in which this process may create child groups");
    }
    let (cluster, detector) = setup();
    let mut first = Wrapper::start(&cluster, "w1", "--cgroup", &detector.script(IGNORES_TERM));
    let started = first.wait_for("child_started");
    first.wait_for_output("runs");
    let child = started.number("child");
    let groups = std::fs::read_to_string(format!("/proc/{child}/cgroup")).unwrap();
    let own_cgroup = groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap();
    assert!(own_cgroup.contains(&format!("tenure-{}", first.supervisor_pid())), "{groups}");
    first.process.request_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 137);
    detector.assert_all_exited();
}

/// Returns whether this process may create a child cgroup. Many containers do not allow it.
fn can_create_cgroup() -> bool {
    let read = |file| std::fs::read_to_string(file).unwrap_or_default();
    let mounts = read("/proc/self/mountinfo");
    let groups = read("/proc/self/cgroup");
    let mount = mounts.lines().find(|line| line.contains(" - cgroup2 "));
    let mount = mount.and_then(|line| line.split(' ').nth(4));
    let own_cgroup = groups.lines().find_map(|line| line.strip_prefix("0::"));
    let Some((mount, own_cgroup)) = mount.zip(own_cgroup) else { return false };
    let group = format!("{mount}{own_cgroup}/tenure-test-{}", std::process::id());
    std::fs::create_dir(&group).and_then(|()| std::fs::remove_dir(&group)).is_ok()
}

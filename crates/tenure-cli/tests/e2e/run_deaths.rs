//! `tenure run`: whatever is killed or stopped, two commands never run at once.

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, DEMO, Pace, cannot,
    cluster::Plan,
    gate::Permit,
    ports::free_address,
    process::Other,
    wrapper::{FAST, MEEK, STUBBORN, Witness, Wrapper, endless_check, make_executable},
};

fn field() -> (Cluster, Witness) {
    let cluster = Plan::new(1).without_candidates().start();
    let witness = Witness::new(cluster.path());
    (cluster, witness)
}

#[test]
fn a_killed_wrapper_leaves_nothing_and_hands_over_at_once() {
    let (cluster, witness) = field();
    let mut pace = Pace::of(cluster.ttl());
    let mut first = Wrapper::start(&cluster, "w0", "", &witness.script(STUBBORN));
    first.command_says("runs");
    for round in 1..=3 {
        let second = Wrapper::start(&cluster, &format!("w{round}"), "", &witness.script(STUBBORN));
        second.says("standby");
        let killed = first.process.kill();
        pace.add(killed, second.says("child_started").mono_ns);
        second.command_says("runs");
        first = second;
    }
    // Leadership was given up after the death of the tree, without waiting for the lease.
    pace.judge();
    first.process.kill();
    witness.nothing_stays();
    witness.saw_one_at_a_time(4);
    let history = cluster.history();
    assert!(history.iter().all(|past| past["reason"] == "resigned"), "{history:?}");
}

#[test]
fn a_killed_supervisor_takes_everything_with_it() {
    let (cluster, witness) = field();
    let mut first = Wrapper::start(&cluster, "w1", "", &witness.script(STUBBORN));
    first.command_says("runs");
    let supervisor = Other::new(first.supervisor());
    cluster.journal.note("w1", first.process.pid(), "killed");
    supervisor.signal(Signal::KILL);
    supervisor.ends();
    assert_eq!(first.process.exit_code(), 121);
    witness.nothing_is_left();
    let said = first.process.stderr();
    crate::support::command::explains(&said, &["supervisor was killed by signal 9"]);
}

/// The process that people kill had ended, and the one that holds the lease had not: the next start
/// found its ports and its directory in use, and gave up.
#[test]
fn a_killed_wrapper_can_be_started_again_while_its_supervisor_ends() {
    let _permit = Permit::take();
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let (journal, witness) = (std::sync::Arc::default(), Witness::new(dir.path()));
    // The supervisor does not end before the test lets it.
    let [hook, end] = ["hook", "end"].map(|name| dir.path().join(name));
    let text = format!("#!/bin/sh\nuntil test -e {}; do sleep 0.02; done\n", end.display());
    std::fs::write(&hook, text).unwrap();
    make_executable(&hook);
    let [peer, etcd, http, listen] = [(); 4].map(|()| free_address());
    let words = format!(
        "--on-demote {} --peers a={peer} --node-id a --etcd {etcd} --http {http} --listen {listen}",
        hook.display()
    );
    let start = || Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &words, &witness.script(MEEK));
    let first = start();
    first.command_says("runs");
    first.process.strike();
    let mut second = start();
    while !second.process.stderr().contains("is in use, perhaps by a process that is ending") {
        assert!(second.process.is_running(), "{}", second.process.stderr());
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    std::fs::write(&end, "").unwrap();
    second.command_says("runs");
    witness.saw_one_at_a_time(2);
    second.process.ask_to_stop(Signal::TERM);
    assert_eq!(second.process.exit_code(), 143);
}

/// A bench found it: three wrappers that were a quorum of their own were killed and started again,
/// and gave up, because their sessions of before had not run out.
#[test]
fn a_service_that_is_started_again_waits_for_its_own_lease() {
    let (cluster, witness) = field();
    let mut first = Wrapper::start(&cluster, "w1", "", &witness.script(MEEK));
    first.command_says("runs");
    let supervisor = Other::new(first.supervisor());
    supervisor.signal(Signal::STOP);
    first.process.kill();
    supervisor.signal(Signal::KILL);
    supervisor.ends();
    witness.nothing_stays();
    let again = Wrapper::start(&cluster, "w1", "", &witness.script(MEEK));
    again.command_says("runs");
    witness.saw_one_at_a_time(2);
    // Somebody else under the same id is told so all the same.
    let mut other = Wrapper::start(&cluster, "w1", "", &witness.script(MEEK));
    assert_eq!(other.process.exit_code(), 125);
    crate::support::command::explains(&other.process.stderr(), &["w1", "--id"]);
    witness.saw_one_at_a_time(2);
}

/// The kernel ended only the command itself: in a script, the shell and not the worker.
#[test]
fn what_a_command_has_started_dies_with_both_wrappers() {
    let (cluster, witness) = field();
    let script = "sh -c 'echo runs; while :; do sleep 0.05; done'; echo done";
    let mut first = Wrapper::start(&cluster, "w1", "", &witness.script(script));
    first.command_says("runs");
    let second = Wrapper::start(&cluster, "w2", "", &witness.script(MEEK));
    second.says("standby");
    let supervisor = Other::new(first.supervisor());
    // Neither has time to do anything about the death of the other.
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::STOP);
    supervisor.signal(Signal::KILL);
    first.process.kill();
    second.command_says("runs");
    witness.saw_one_at_a_time(2);
    second.process.ask_to_stop(Signal::TERM);
}

#[test]
fn a_stopped_supervisor_loses_its_command_before_its_lease() {
    let (cluster, witness) = field();
    let mut first = Wrapper::start(&cluster, "w1", "", &witness.script(STUBBORN));
    first.command_says("runs");
    let second = Wrapper::start(&cluster, "w2", "", &witness.script(MEEK));
    second.says("standby");
    let supervisor = Other::new(first.supervisor());
    cluster.journal.note("w1", first.process.pid(), "killed");
    supervisor.signal(Signal::STOP);
    second.command_says("runs");
    assert_eq!(cluster.history().pop().unwrap()["reason"], "expired");
    witness.saw_one_at_a_time(2);
    // The kernel has ended it: it could only have found out that it is late.
    supervisor.ends();
    assert_eq!(first.process.exit_code(), 121);
    assert!(first.process.stderr().contains("did not act in time"), "{}", first.process.stderr());
    second.process.ask_to_stop(Signal::TERM);
}

#[test]
fn a_wrapper_of_which_nothing_runs_loses_its_command_before_its_lease() {
    let (cluster, witness) = field();
    let stubborn = "trap '' TERM INT HUP; sh -c 'echo runs; while :; do sleep 0.05; done'; exit";
    let mut first = Wrapper::start(&cluster, "w1", "", &witness.script(stubborn));
    first.command_says("runs");
    let second = Wrapper::start(&cluster, "w2", "", &witness.script(MEEK));
    second.says("standby");
    cluster.journal.note("w1", first.process.pid(), "killed");
    let supervisor = Other::new(first.supervisor());
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::STOP);
    second.command_says("runs");
    supervisor.ends();
    witness.saw_one_at_a_time(2);
    first.process.signal(Signal::CONT);
    assert_eq!(first.process.exit_code(), 121);
    second.process.ask_to_stop(Signal::TERM);
}

/// A kill puts out the timer that ends a wrapper of which nothing runs, and only the next renewal
/// lit it again.
#[test]
fn what_comes_after_a_kill_dies_before_the_lease_is_over_too() {
    let (cluster, _) = field();
    let script = format!(
        "if test -e {0}; then echo again; exec sleep 1000; fi; touch {0}\n\
         setsid sh -c 'trap \"\" TERM; while :; do sleep 0.05; done' & sleep 0.1; exit 3",
        cluster.path().join("once").display()
    );
    let words = "--ttl 4s --stop-timeout 300ms --on-exit restart --backoff 1ms..1ms";
    let mut first = Wrapper::with(&cluster, "w1", words, &script);
    first.command_says("again");
    let supervisor = Other::new(first.supervisor());
    cluster.journal.note("w1", first.process.pid(), "killed");
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::STOP);
    supervisor.ends();
    first.process.signal(Signal::CONT);
    assert_eq!(first.process.exit_code(), 121);
}

/// Regression: the front claimed that all had been killed in time, while a grandchild wrote on.
#[test]
fn whoever_wakes_up_too_late_says_so() {
    let (cluster, _) = field();
    let script = "setsid sh -c 'echo runs; exec sleep 1000'; echo never";
    let mut first = Wrapper::start(&cluster, "w1", "", script);
    first.command_says("runs");
    let second = Wrapper::start(&cluster, "w2", "", MEEK);
    second.says("standby");
    cluster.journal.note("w1", first.process.pid(), "killed");
    let supervisor = Other::new(first.supervisor());
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::STOP);
    second.command_says("runs");
    supervisor.ends();
    first.process.signal(Signal::CONT);
    assert_eq!(first.process.exit_code(), 122);
    let said = first.process.stderr();
    crate::support::command::explains(&said, &["still alive when the lease was over", "fence"]);
    second.process.ask_to_stop(Signal::TERM);
}

/// After ctrl-Z and a few minutes, `fg` killed a healthy command: the front went by what it had
/// been told before it slept.
#[test]
fn a_stopped_wrapper_stays_the_leader_and_wakes_up_to_a_living_command() {
    let (cluster, witness) = field();
    let script = "trap 'echo well' HUP; echo runs; while :; do sleep 0.02; done";
    let mut first = Wrapper::start(&cluster, "w1", "", &witness.script(script));
    let token = first.says("child_started").number("token");
    first.command_says("runs");
    first.process.signal(Signal::STOP);
    // The second wrapper would lead as soon as the lease were over, and waits three times as long.
    let second = crate::support::tenure("run demo --wait 3s --ttl 1s --stop-timeout 300ms")
        .url(&cluster.url())
        .arg("--kill-margin=150ms")
        .arg("--")
        .arg("true")
        .run();
    second.expect(124);
    let led = cluster.tenure("leader demo --json").ok().json();
    assert_eq!(led["leader"]["token"], token);
    first.process.signal(Signal::CONT);
    first.process.signal(Signal::HUP);
    first.command_says("well");
    first.process.ask_to_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 143);
    witness.saw_one_at_a_time(1);
}

/// Regression: the wrapper ended for good, although it was to go on for ever: a suspended machine
/// came back without its service, and a quorum of wrappers lost a vote with each such stall.
#[test]
fn a_freeze_that_outlasts_the_lease_is_a_loss_and_not_the_end() {
    let (cluster, witness) = field();
    let mut first = Wrapper::start(&cluster, "w1", "--forever", &witness.script(MEEK));
    let token = first.says("child_started").number("token");
    first.command_says("runs");
    let supervisor = Other::new(first.supervisor());
    let from = cluster.journal.mark();
    first.process.signal(Signal::STOP);
    supervisor.signal(Signal::STOP);
    supervisor.ends();
    first.process.signal(Signal::CONT);
    let lost = first.says_from(from, "lost");
    assert_eq!((lost.number("token"), lost.text("reason")), (token, "stalled"));
    assert_safe!(first.says_from(from, "child_started").number("token") > token);
    cluster.journal.wait(from, "the command again", |line| line.text("text") == "runs");
    witness.saw_one_at_a_time(2);
    first.process.ask_to_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 143);
}

#[test]
fn what_does_not_stop_is_killed_before_leadership_goes() {
    let (cluster, witness) = field();
    let mut first = Wrapper::start(&cluster, "w1", "", &witness.script(STUBBORN));
    first.command_says("runs");
    let second = Wrapper::start(&cluster, "w2", "", &witness.script(MEEK));
    second.says("standby");
    first.process.ask_to_stop(Signal::TERM);
    second.command_says("runs");
    assert_eq!(first.process.exit_code(), 137);
    first.says("child_killed");
    witness.saw_one_at_a_time(2);
    second.process.ask_to_stop(Signal::INT);
}

/// Regression: the request reached a command that stood still, which was then killed without its clean-up.
#[test]
fn a_stopped_command_goes_on_to_end_by_the_request() {
    let (cluster, witness) = field();
    for more in ["", "--foreground"] {
        for signal in [Signal::TERM, Signal::INT] {
            let words = format!("--ttl 30s --stop-timeout 10s {more}");
            let mut first = Wrapper::with(&cluster, "w1", &words, &witness.script(MEEK));
            let child = u32::try_from(first.says("child_started").number("child")).unwrap();
            first.command_says("runs");
            Other::new(child).signal(Signal::STOP);
            first.process.ask_to_stop(signal);
            let ended_by = first.says("child_exited").number("signal");
            assert_eq!(Ok(ended_by), u64::try_from(signal.as_raw()), "{more}");
            first.process.exit_code();
            witness.nothing_is_left();
        }
    }
}

#[test]
fn what_a_command_leaves_behind_ends_before_leadership_does() {
    let (cluster, witness) = field();
    let daemon = "echo runs\n(setsid sh -c 'trap \"\" TERM; while :; do sleep 0.05; done' &) &\n\
                  sleep 0.1; exit 3";
    let mut first = Wrapper::start(&cluster, "w1", "", &witness.script(daemon));
    first.says("elected");
    let second = Wrapper::start(&cluster, "w2", "", &witness.script(MEEK));
    assert_eq!(first.process.exit_code(), 3);
    second.command_says("runs");
    witness.saw_one_at_a_time(2);
    second.process.ask_to_stop(Signal::TERM);
}

/// A check that ran at that moment was asked in their place.
#[test]
fn what_a_command_leaves_behind_is_asked_to_stop_also_beside_a_check() {
    let (cluster, witness) = field();
    let (check, begun) = endless_check(cluster.path());
    let script = format!(
        "setsid sh -c 'trap \"echo well; exit\" TERM; while :; do sleep 0.02; done' &\n\
         until test -e {begun}; do sleep 0.02; done; exit 3"
    );
    let more = format!("--check-interval 500ms --check {check}");
    let mut first = Wrapper::start(&cluster, "w1", &more, &witness.script(&script));
    first.command_says("well");
    assert_eq!(first.process.exit_code(), 3);
    witness.nothing_is_left();
}

/// Regression: the wrapper kept the lock for as long as it paused before it contended again.
#[test]
fn a_wrapper_that_rests_after_a_loss_keeps_nobody_waiting() {
    let dir = tempfile::tempdir().unwrap();
    let journal = std::sync::Arc::default();
    let start = |id: &str, more: &str| {
        let words = format!("--url file://{}/elections {FAST} {more}", dir.path().display());
        Wrapper::spawn(dir.path(), &journal, id, "demo", &words, MEEK)
    };
    let mut first = start("w1", "--forever --backoff 60s..60s");
    first.command_says("runs");
    let second = start("w2", "");
    second.says("standby");
    Other::new(first.supervisor()).signal(Signal::KILL);
    second.command_says("runs");
    first.process.ask_to_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 143);
    second.process.ask_to_stop(Signal::TERM);
}

#[test]
fn whoever_asks_twice_does_not_wait() {
    let (cluster, witness) = field();
    let script = "trap 'echo asked' TERM; echo runs; while :; do sleep 0.02; done";
    let script = witness.script(script);
    let mut first = Wrapper::with(&cluster, "w1", "--ttl 60s --stop-timeout 30s", &script);
    first.command_says("runs");
    first.process.ask_to_stop(Signal::TERM);
    first.command_says("asked");
    // What comes at once is taken for the same request.
    while first.process.is_running() {
        first.process.ask_to_stop(Signal::TERM);
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    // A wrapper that waits for thirty seconds would make this fail.
    assert_eq!(first.process.exit_code(), 137);
    witness.nothing_is_left();
}

#[test]
fn in_a_control_group_everything_dies_by_one_write() {
    if !control_groups_work() {
        return cannot("no control group of version 2 is there in which it may make others");
    }
    let (cluster, witness) = field();
    let mut first = Wrapper::start(&cluster, "w1", "--cgroup", &witness.script(STUBBORN));
    let answer = first.says("child_started");
    first.command_says("runs");
    let child = answer.number("child");
    let groups = std::fs::read_to_string(format!("/proc/{child}/cgroup")).unwrap();
    let own = groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap();
    assert!(own.contains(&format!("tenure-{}", first.supervisor())), "{groups}");
    first.process.ask_to_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 137);
    witness.nothing_is_left();
}

/// Whether this process may make a group below its own: many containers have none.
fn control_groups_work() -> bool {
    let read = |file| std::fs::read_to_string(file).unwrap_or_default();
    let (mounts, groups) = (read("/proc/self/mountinfo"), read("/proc/self/cgroup"));
    let mount = mounts.lines().find(|line| line.contains(" - cgroup2 "));
    let mount = mount.and_then(|line| line.split(' ').nth(4));
    let own = groups.lines().find_map(|line| line.strip_prefix("0::"));
    let Some((mount, own)) = mount.zip(own) else { return false };
    let group = format!("{mount}{own}/tenure-test-{}", std::process::id());
    std::fs::create_dir(&group).and_then(|()| std::fs::remove_dir(&group)).is_ok()
}

//! `tenure run --partitions`: many elections, distributed across the running instances.

mod ready;

use std::{fs, path::Path, sync::Arc, time::Duration};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    DEMO,
    cluster::ClusterSpec,
    finally,
    journal::Journal,
    ports::free_address,
    process::{PidFd, children, program, program_at},
    prometheus::poll_until,
    web::HttpClient,
    wrapper::{FAST_TIMINGS, IGNORES_TERM, OverlapDetector, SLEEPER, Wrapper, make_executable},
};

const PARTITIONS: usize = 4;

/// One overlap detector per partition, and the directory that contains their files.
struct PartitionDetectors(Vec<OverlapDetector>, std::path::PathBuf);

impl PartitionDetectors {
    fn new(dir: &Path) -> Self {
        let partition_dir = |partition: usize| dir.join(format!("p{partition}"));
        let detector = |partition: usize| {
            fs::create_dir(partition_dir(partition)).unwrap();
            OverlapDetector::new(&partition_dir(partition))
        };
        Self((0..PARTITIONS).map(detector).collect(), dir.to_owned())
    }

    fn script(&self, rest: &str) -> String {
        OverlapDetector::new(&self.1.join("p$TENURE_PARTITION")).script(rest)
    }

    /// Asserts that no partition ran two commands at once, and that the total number of starts is
    /// `starts`.
    #[track_caller]
    fn assert_sequential(&self, starts: usize) {
        let mut total_starts = 0;
        for detector in &self.0 {
            let own_starts = detector.tokens().len();
            detector.assert_sequential(own_starts);
            total_starts += own_starts;
        }
        assert_eq!(total_starts, starts);
    }
}

#[track_caller]
fn wait_for_starts(journal: &Journal, wrapper: &Wrapper, commands: usize) {
    let pid = wrapper.process.pid();
    let description = format!("{commands} commands of {}", wrapper.process.name);
    journal.wait_until(&description, |lines| {
        let own_starts = lines.iter().filter(|line| line.pid == pid && line.text("text") == "runs");
        (own_starts.count() == commands).then_some(())
    });
}

#[test]
fn partitions_rebalance_as_instances_join_and_leave() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let detectors = PartitionDetectors::new(dir.path());
    let start = |id: &str, script: &str| {
        let args = format!("{FAST_TIMINGS} --partitions {PARTITIONS} --settle 200ms");
        Wrapper::spawn(dir.path(), &journal, id, DEMO, &args, &detectors.script(script))
    };
    let mut first = start("w1", IGNORES_TERM);
    wait_for_starts(&journal, &first, 4);
    let mut second = start("w2", SLEEPER);
    wait_for_starts(&journal, &second, 2);
    second.process.request_stop(Signal::TERM);
    assert_eq!(second.process.exit_code(), 0, "{}", second.process.stderr());
    wait_for_starts(&journal, &first, 6);
    // No descendant survives, not even one that ignores signals.
    first.process.kill();
    detectors.0.iter().for_each(OverlapDetector::wait_all_exited);
    let third = start("w3", SLEEPER);
    wait_for_starts(&journal, &third, 4);
    detectors.assert_sequential(12);
    third.process.request_stop(Signal::TERM);
}

// Regression: the log said that it would take `--forever` to contend again.
#[test]
fn evicted_partition_restarts_without_forever() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let mut instance = Wrapper::with_args(&cluster, "w1", "--partitions 1 --settle 200ms", SLEEPER);
    wait_for_starts(&cluster.journal, &instance, 1);
    cluster.tenure(&format!("evict {DEMO}/0 --yes")).run().expect(0);
    wait_for_starts(&cluster.journal, &instance, 2);
    instance.process.request_stop(Signal::TERM);
    instance.process.exit_code();
    let log = instance.process.stderr();
    assert!(log.contains("leadership was lost") && !log.contains("--forever"), "{log}");
}

#[test]
fn max_partitions_is_respected() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let start = |id: &str, extra_args: &str| {
        let args = format!("{FAST_TIMINGS} --partitions {PARTITIONS} --settle 100ms {extra_args}");
        Wrapper::spawn(dir.path(), &journal, id, DEMO, &args, SLEEPER)
    };
    let first = start("w1", "--max-partitions 1");
    wait_for_starts(&journal, &first, 1);
    let second = start("w2", "");
    wait_for_starts(&journal, &second, PARTITIONS - 1);
    let own_starts = first.events().iter().filter(|line| line.text("text") == "runs").count();
    assert_eq!(own_starts, 1, "--max-partitions 1 was exceeded");
    for wrapper in [&first, &second] {
        wrapper.process.request_stop(Signal::TERM);
    }
}

/// Regression: `check` was critical during each handover.
#[test]
fn check_waits_for_a_partition_that_is_moving() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let [hook, in_sync] = ["hook", "in-sync"].map(|name| cluster.path().join(name));
    let text = format!("#!/bin/sh\ntest $TENURE_PARTITION = 0 -o -e {}\n", in_sync.display());
    fs::write(&hook, text).unwrap();
    make_executable(&hook);
    let (url, hook) = (cluster.url(), hook.display());
    let args = format!("--url {url} --partitions 2 --check-interval 500ms --eligible-check {hook}");
    let instance = Wrapper::spawn(cluster.path(), &cluster.journal, "w", DEMO, &args, SLEEPER);
    instance.wait_for_output("runs");
    let start = |what| {
        let check = crate::support::tenure(&format!("check {what}")).url(&url);
        std::thread::spawn(|| check.run().code.unwrap())
    };
    assert_eq!([DEMO, "--all"].map(start).map(|check| check.join().unwrap()), [2, 2]);
    let checks = [DEMO, "--all"].map(start);
    std::thread::sleep(Duration::from_millis(500));
    fs::write(in_sync, "").unwrap();
    assert_eq!(checks.map(|check| check.join().unwrap()), [0, 0]);
}

/// Regression: the instance kept its share forever, so those partitions did no work.
#[test]
fn failing_instance_loses_its_share_until_needed() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let start = |id: &str, script: &str| {
        let args = format!("{FAST_TIMINGS} --partitions {PARTITIONS}");
        Wrapper::spawn(dir.path(), &journal, id, DEMO, &args, script)
    };
    let fixed_marker = dir.path().join("mended");
    // Regression: an exit with 0 counted as work. Each partition alternates between 0 and 1.
    let exit = format!(
        "cd {}; mkdir $TENURE_PARTITION || ! rmdir $TENURE_PARTITION; exit",
        dir.path().display()
    );
    let script =
        format!("echo tries; test -e {} || {{ {exit}; }}; {SLEEPER}", fixed_marker.display());
    let broken = start("w1", &script);
    broken.wait_for_output("tries");
    let mut healthy = start("w2", SLEEPER);
    wait_for_starts(&journal, &healthy, PARTITIONS);
    fs::write(&fixed_marker, "").unwrap();
    healthy.process.kill();
    wait_for_starts(&journal, &broken, PARTITIONS);
    broken.process.request_stop(Signal::TERM);
}

/// Regression: the partition stayed on the instance, because its other partition worked.
#[test]
fn partition_that_fails_on_one_instance_moves() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let start = |id: &str, script: &str| {
        let args = format!("{FAST_TIMINGS} --forever --partitions {PARTITIONS}");
        Wrapper::spawn(dir.path(), &journal, id, DEMO, &args, script)
    };
    // The first partition that starts on w2 is broken there.
    let broken = dir.path().join("broken").display().to_string();
    let is_broken = format!("[ \"$(readlink {broken})\" = $TENURE_PARTITION ]");
    let healthy = start("w1", &format!("{is_broken} && echo rescued; {SLEEPER}"));
    wait_for_starts(&journal, &healthy, PARTITIONS);
    let script =
        format!("ln -s $TENURE_PARTITION {broken}; {is_broken} && echo fails && exit 1; {SLEEPER}");
    let _failing = start("w2", &script);
    healthy.wait_for_output("rescued");
}

/// Regression: there were only as many seats as partitions, so the spare had none.
#[test]
fn spare_replaces_a_broken_instance() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let args = format!("{FAST_TIMINGS} --forever --partitions 1 --settle 1h");
    let broken = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &args, "echo fails; exit 1");
    broken.wait_for_output("fails");
    Wrapper::spawn(dir.path(), &journal, "w2", DEMO, &args, SLEEPER).wait_for_output("runs");
}

/// The same work item may belong to partition 1 of 2 and to partition 2 of 3.
#[test]
fn instance_with_different_partition_count_waits_and_reports_why() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let _check = finally(|| assert_safe!(journal.count_output("two counts") == 0));
    let start = |id: &str, partitions: usize| {
        let args = format!("{FAST_TIMINGS} --partitions {partitions} --settle 200ms");
        // Commands share a lock on their own count, and take turns to test the other count's lock.
        let (path, other) = (dir.path().display(), if partitions == 2 { 3 } else { 2 });
        let lock = format!("cd {path}; exec 9>count{partitions}; flock -s 9");
        let test = format!("flock turn flock -n -E 9 count{other} true");
        let script = format!("{lock}; {test}; [ $? != 9 ] || echo two counts; {SLEEPER}");
        Wrapper::spawn(dir.path(), &journal, id, DEMO, &args, &script)
    };
    let mut old = start("old", 2);
    wait_for_starts(&journal, &old, 2);
    let mut new = start("new", 3);
    let reason = new.wait_for("refused").text("reason").to_owned();
    assert!(reason.contains("old uses 2 partitions") && reason.contains("with 3"), "{reason}");
    // Instances with the old count may still join while others with that count are running.
    let second = start("second", 2);
    wait_for_starts(&journal, &second, 1);
    old.process.request_stop(Signal::TERM);
    assert_eq!(old.process.exit_code(), 0);
    wait_for_starts(&journal, &second, 2);
    assert!(new.events().iter().all(|line| line.text("text") != "runs"));
    second.process.request_stop(Signal::TERM);
    wait_for_starts(&journal, &new, 3);
    new.process.request_stop(Signal::TERM);
    assert_eq!(new.process.exit_code(), 0);
    assert!(new.process.stderr().contains(&reason), "{}", new.process.stderr());
}

/// Regression: the death of an instance freed the count while its commands were still stopping.
#[test]
fn new_count_waits_for_the_commands_of_a_killed_instance() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let start = |id: &str, partitions: usize, script: &str| {
        let args = format!("--ttl 60s --drain-timeout 60s --partitions {partitions} --settle 0s");
        Wrapper::with_args(&cluster, id, &args, script)
    };
    // Only a partition that the new count does not have is slow to stop.
    let script = format!("test $TENURE_PARTITION = 2 && trap '' TERM; {SLEEPER}");
    let old = start("old", 3, &script);
    wait_for_starts(&cluster.journal, &old, 3);
    let status = cluster.tenure(&format!("status {DEMO}")).ok().out;
    assert!(
        status.contains("3 of 3 partitions have a leader") && status.contains("/2   led by old"),
        "{status}"
    );
    let slow = cluster
        .journal
        .wait(0, "partition 2", |line| line.is("child_started", &format!("{DEMO}/2")));
    let slow = PidFd::new(u32::try_from(slow.number("child")).unwrap());
    old.process.send_kill();
    let new = start("new", 2, SLEEPER);
    while !new.process.stderr().contains(&format!("old releases {DEMO}/2")) {
        let has_started = new.events().iter().any(|line| line.text("text") == "runs");
        assert_safe!(!(has_started && slow.is_running()), "two counts work at once");
        assert!(slow.is_running(), "{}", new.process.stderr());
        std::thread::sleep(Duration::from_millis(20));
    }
    cluster.tenure(&format!("leader {DEMO}/count")).run().expect(1);
    slow.signal(Signal::KILL);
    wait_for_starts(&cluster.journal, &new, 2);
    new.process.request_stop(Signal::TERM);
}

/// Regression: a partition that was won again started although another count had taken over.
#[test]
fn partition_does_not_start_under_another_count() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let old = Wrapper::start(&cluster, "old", "--partitions 1 --forever", SLEEPER);
    wait_for_starts(&cluster.journal, &old, 1);
    // The instance loses the count, and cannot tell its partition's process.
    old.process.signal(Signal::STOP);
    let args = format!("--url {} --ttl 10m --value 2", cluster.url());
    let count = format!("{DEMO}/count");
    let new = Wrapper::spawn(cluster.path(), &cluster.journal, "new", &count, &args, SLEEPER);
    new.wait_for_output("runs");
    let token = new.wait_for("elected").number("token");
    cluster.tenure(&format!("evict {DEMO}/0 --yes")).run();
    // Wait until it has given up a later tenure.
    let history = || cluster.tenure(&format!("status {DEMO}/0 --json")).run().json();
    while history()["history"].as_array().unwrap().len() < 3 {
        let mut starts =
            cluster.journal.lines().into_iter().filter(|it| it.is("child_started", "demo/0"));
        assert_safe!(starts.all(|start| start.number("token") < token), "two counts work at once");
        assert_eq!(old.events().iter().filter(|line| line.text("text") == "runs").count(), 1);
        std::thread::sleep(Duration::from_millis(100));
    }
    new.process.request_stop(Signal::TERM);
    old.process.signal(Signal::CONT);
    wait_for_starts(&cluster.journal, &old, 2);
    old.process.request_stop(Signal::TERM);
}

/// Prints the name of each signal, and exits after a stop signal.
const PRINTS_SIGNALS: &str = r#"ulimit -c 0
    for s in HUP USR1 USR2 WINCH; do trap "echo $s $TENURE_PARTITION" $s; done
    for s in INT QUIT TERM; do trap "echo $s $TENURE_PARTITION; exit" $s; done
    echo runs; while :; do sleep 0.1; done"#;

/// Regression: a reload ended the instance, and every stop reached the commands as SIGTERM.
#[test]
fn signals_reach_every_command() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let args =
        format!("--url {} --ttl 60s --partitions 2 --settle 0s --stop-signal INT", cluster.url());
    let start = |id: &str, env_args: &[&str]| {
        let mut env = program_at(Path::new("env"));
        env.arg("--default-signal").args(env_args).arg(program().get_program());
        Wrapper::with_program(
            env,
            cluster.path(),
            &cluster.journal,
            id,
            DEMO,
            &args,
            PRINTS_SIGNALS,
        )
    };
    let assert_forwarded = |wrapper: &Wrapper, signal: Signal, name: &str| {
        wrapper.process.signal(signal);
        (0..2).for_each(|partition| wrapper.wait_for_output(&format!("{name} {partition}")));
    };
    let mut first = start("w1", &[]);
    wait_for_starts(&cluster.journal, &first, 2);
    for (signal, name) in [
        (Signal::HUP, "HUP"),
        (Signal::USR1, "USR1"),
        (Signal::USR2, "USR2"),
        (Signal::WINCH, "WINCH"),
    ] {
        assert_forwarded(&first, signal, name);
    }
    // No command was restarted.
    wait_for_starts(&cluster.journal, &first, 2);

    let mut under_nohup = start("w2", &["--ignore-signal=HUP"]);
    cluster.journal.wait(0, "--stop-signal", |line| line.text("text").starts_with("INT "));
    first.process.request_stop(Signal::TERM);
    assert_eq!(first.process.exit_code(), 0);
    wait_for_starts(&cluster.journal, &under_nohup, 2);
    under_nohup.process.signal(Signal::HUP);
    assert_forwarded(&under_nohup, Signal::QUIT, "QUIT");
    assert_eq!(under_nohup.process.exit_code(), 0);
    assert!(under_nohup.events().iter().all(|line| !line.text("text").starts_with("HUP")));
}

/// Regression: the commands stopped immediately, but the partitions had no leader until the dead
/// instance's lease expired.
#[test]
fn partitions_of_killed_instance_move_immediately() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let start = |id: &str| {
        let args = "--ttl 30s --settle 100ms --partitions 4";
        let args = format!("--url {} {args}", cluster.url());
        Wrapper::spawn(cluster.path(), &cluster.journal, id, "shared", &args, SLEEPER)
    };
    let mut first = start("w1");
    wait_for_starts(&cluster.journal, &first, 4);
    let second = start("w2");
    wait_for_starts(&cluster.journal, &second, 2);
    first.process.kill();
    // This times out if the successor has to wait for lease expiry.
    wait_for_starts(&cluster.journal, &second, 4);
    second.process.request_stop(Signal::TERM);
}

/// A service manager signals all processes of a group at once. So does `timeout`, twice.
#[test]
fn partition_commands_stop_gracefully_when_whole_group_is_signalled() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let script = "trap 'sleep 0.5; echo graceful; exit 0' TERM; echo runs\n\
                  while :; do sleep 0.02; done";
    let args = format!("--ttl 20s --stop-timeout 10s --partitions {PARTITIONS} --settle 200ms");
    let mut first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &args, script);
    wait_for_starts(&journal, &first, PARTITIONS);
    let holders: Vec<_> = children(first.process.pid()).into_iter().map(PidFd::new).collect();
    assert_eq!(holders.len(), PARTITIONS);
    first.process.request_stop(Signal::TERM);
    first.process.signal(Signal::INT);
    holders.iter().for_each(|holder| holder.signal(Signal::TERM));
    first.process.exit_code();
    let graceful_exits =
        journal.lines().iter().filter(|line| line.text("text") == "graceful").count();
    assert_eq!(graceful_exits, PARTITIONS, "{}", first.process.stderr());
}

/// Regression: the instance exited with 0 while commands were still being killed.
#[test]
fn second_signal_exits_only_after_all_commands_are_dead() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let detectors = PartitionDetectors::new(dir.path());
    let args = format!("--ttl 60s --stop-timeout 30s --partitions {PARTITIONS} --settle 200ms");
    let script = detectors.script(IGNORES_TERM);
    let mut first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &args, &script);
    wait_for_starts(&journal, &first, PARTITIONS);
    let started = journal.wait(0, "a command", |line| line.event == "child_started");
    let supervisor = PidFd::new(u32::try_from(started.number("warden")).unwrap());
    let holder = PidFd::new(started.pid);
    // The supervisor kills nothing until it is resumed.
    supervisor.signal(Signal::STOP);
    while holder.is_running() {
        first.process.request_stop(Signal::INT);
        std::thread::sleep(Duration::from_millis(20));
    }
    let resumer = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(300));
        supervisor.signal(Signal::CONT);
    });
    first.process.exit_code();
    detectors.0.iter().for_each(OverlapDetector::assert_all_exited);
    resumer.join().unwrap();
}

#[test]
fn invalid_partition_flags_are_rejected() {
    let refused = |args: &str, expected: &str| {
        let mut command = program();
        command.args(["run", DEMO]).args(args.split_whitespace()).args(["--", "true"]);
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && text.contains(expected), "{args}: {text}");
    };
    refused("--partitions 0", "1..=4096");
    refused("--partitions 3 --slots 2", "--slots");
    refused("--weight 2", "--partitions");
    refused("--partitions 2 --peers a=127.0.0.1:1,b=127.0.0.1:2 --node-id a", "--peers");
}

#[test]
fn probes_report_the_partitions_and_an_outage() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    let start = |id: &str, weight: u8| {
        let [listen, http, probes] = [(); 3].map(|()| free_address());
        let args = format!(
            "--partitions 2 --settle 0s --forever --weight {weight} --listen {listen} --http {http} \
             --http-probes {probes}"
        );
        let instance = Wrapper::with_args(&cluster, id, &args, SLEEPER);
        for address in [&listen, &http, &probes] {
            poll_until("an open port", || std::net::TcpStream::connect(address).ok());
        }
        (instance, [listen, http, probes].map(|address| HttpClient::at(&address)))
    };
    let (leader, ports) = start("a", 1);
    wait_for_starts(&cluster.journal, &leader, 2);
    // Regression: each holder waited for the ports of its own instance.
    assert!(!leader.process.stderr().contains("resource is in use"));
    let (_idle, idle_ports) = start("b", 0);
    for (port, idle_port) in ports.iter().zip(&idle_ports) {
        port.wait_for_status("/leader", 200);
        port.wait_for_status("/readyz", 200);
        idle_port.wait_for_status("/readyz", 200);
        assert_eq!(idle_port.get("/leader").status, 503);
    }
    let led = || ports[0].get("/v1/self").ok()["partitions"].clone();
    poll_until("both partitions", || (led() == serde_json::json!([0, 1])).then_some(()));
    for (port, id, value) in [(&ports[1], "a", 1), (&idle_ports[1], "b", 0)] {
        let metrics = port.get("/metrics").text;
        let line = format!("tenure_is_leader{{election=\"{DEMO}/1\",candidate=\"{id}\"}} {value}");
        assert!(metrics.contains(&line), "{metrics}");
    }
    cluster.pause("n1");
    for port in &ports {
        port.wait_for_status("/readyz", 503);
        port.wait_for_status("/leader", 503);
        assert_eq!(port.get("/livez").status, 200);
    }
}

#[test]
fn later_form_of_a_service_waits_until_the_other_has_stopped() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let files = format!("file://{}/elections", cluster.path().display());
    let postgres = tenure_testkit::servers::Postgres::start(&[]).unwrap();
    for (url, store) in [(cluster.url(), "nodes"), (files, "files"), (postgres.url(), "postgres")] {
        for (old_flags, new_flags) in [("", "--partitions 2"), ("--partitions 2", "")] {
            let name = format!("{store}{}", old_flags.len());
            let start = |id: &str, flags: &str| {
                let (id, args) = (format!("{name}-{id}"), format!("--forever --url {url} {flags}"));
                Wrapper::spawn(cluster.path(), &cluster.journal, &id, &name, &args, SLEEPER)
            };
            let commands = |flags: &str| if flags.is_empty() { 1 } else { 2 };
            let mut old = start("old", old_flags);
            wait_for_starts(&cluster.journal, &old, commands(old_flags));
            let new = start("new", new_flags);
            poll_until("the wait", || new.process.stderr().contains("have stopped").then_some(()));
            std::thread::sleep(Duration::from_secs(2));
            let has_started = cluster
                .journal
                .lines()
                .into_iter()
                .any(|line| line.event == "child_started" && line.node == new.process.name);
            tenure_testkit::assert_safe!(!has_started, "both forms of {name} work");
            old.process.request_stop(Signal::TERM);
            old.process.wait();
            wait_for_starts(&cluster.journal, &new, commands(new_flags));
        }
    }
}

/// Regression: hundreds of commands had to be killed within the margin for one.
#[test]
fn many_partitions_widen_the_kill_margin_but_do_not_stop_sooner() {
    let times = |flags: &str| {
        let line = format!("run orders --forever --dry-run --json {flags} -- true");
        let budget = crate::support::tenure(&line).url("tenure://127.0.0.1:1").ok().json();
        ["soft_stop_ms", "hard_kill_ms"].map(|key| budget[key].as_u64().unwrap())
    };
    let (few, many) = (times("--partitions 4"), times("--partitions 4096"));
    assert!(many[0] == few[0] && many[1] < few[1], "{few:?} {many:?}");
    assert_eq!(times("--partitions 4096 --max-partitions 4"), few);
}

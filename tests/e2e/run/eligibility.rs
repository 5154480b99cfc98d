//! `--eligible-check`: only an instance that is in sync may lead.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustix::process::Signal;
use tenure_test_support::wait_until;
use tenure_testkit::servers::Redis;

use crate::support::{
    DEMO,
    cluster::ClusterSpec,
    journal::{Entry, Journal},
    tenure,
    wrapper::{SLEEPER, Wrapper, make_executable},
};

/// Instances whose check passes while a file named after them and their partition exists.
struct Replicas {
    dir: PathBuf,
    journal: Arc<Journal>,
    args: String,
}

impl Replicas {
    fn new(dir: &Path, args: &str) -> Self {
        let replicas = Self {
            dir: dir.to_owned(),
            journal: Arc::default(),
            args: format!("--eligible-check {}/check {args}", dir.display()),
        };
        replicas.write_script("check", "test -e $TENURE_ID$TENURE_PARTITION.in-sync");
        replicas
    }

    fn write_script(&self, name: &str, body: &str) -> String {
        let path = self.dir.join(name);
        fs::write(&path, format!("#!/bin/sh\ncd {}\n{body}\n", self.dir.display())).unwrap();
        make_executable(&path);
        path.display().to_string()
    }

    fn set_in_sync(&self, name: &str, is_in_sync: bool) {
        let path = self.dir.join(format!("{name}.in-sync"));
        if is_in_sync { fs::write(path, "") } else { fs::remove_file(path) }.unwrap();
    }

    fn start(&self, id: &str, args: &str, script: &str) -> Wrapper {
        Wrapper::spawn(&self.dir, &self.journal, id, DEMO, &format!("{} {args}", self.args), script)
    }

    fn start_in_sync(&self, id: &str, args: &str, first_event: &str) -> Wrapper {
        self.set_in_sync(id, true);
        let wrapper = self.start(id, args, SLEEPER);
        wrapper.wait_for(first_event);
        wrapper
    }
}

fn count(wrapper: &Wrapper, event: &str) -> usize {
    wrapper.events().iter().filter(|line| line.event == event).count()
}

fn stale_standby_is_passed_over(dir: &Path, url_flag: &str) {
    let replicas = Replicas::new(dir, &format!("--forever {url_flag}"));
    let mut leader = replicas.start_in_sync("a", "--check-interval 500ms", "child_started");
    // Only the check after the grant can tell that this one has fallen behind.
    let unaware = replicas.start_in_sync("b", "--check-interval 1h --on-promote false", "standby");
    let aware = replicas.start_in_sync("c", "--check-interval 500ms", "standby");
    ["a", "b", "c"].into_iter().for_each(|id| replicas.set_in_sync(id, false));
    assert!(aware.wait_for("refused").text("reason").contains("--eligible-check failed"));
    assert_eq!(count(&leader, "demoting"), 0, "the check never stops a leader");
    leader.process.request_stop(Signal::TERM);
    leader.process.wait();
    assert!(unaware.wait_for("refused").text("reason").contains("releasing leadership"));
    replicas.set_in_sync("c", true);
    aware.wait_for("child_started");
    for event in ["elected", "hook_ended", "stepping_aside"] {
        assert_eq!(count(&unaware, event), 0, "{event}");
    }
    for wrapper in [&unaware, &aware] {
        wrapper.process.request_stop(Signal::TERM);
    }
}

#[test]
fn stale_standby_is_passed_over_on_nodes_redis_and_files() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    stale_standby_is_passed_over(cluster.path(), &format!("--url {}", cluster.url()));
    let status = tenure(&format!("status {DEMO}")).url(&cluster.url()).run();
    assert!(!status.out.contains("fail"), "{status:?}");
    let dir = tempfile::tempdir().unwrap();
    let redis = Redis::start(dir.path(), &["save", ""]).unwrap();
    stale_standby_is_passed_over(dir.path(), &format!("--url {}?longest=5s", redis.url()));
    stale_standby_is_passed_over(tempfile::tempdir().unwrap().path(), "");
}

#[test]
fn check_that_hangs_after_the_grant_takes_no_slot() {
    let dir = tempfile::tempdir().unwrap();
    let replicas = Replicas::new(dir.path(), "--once-per v1 --check-interval 1s");
    let hangs_the_second_time = "
        if [ $TENURE_ID = b ]; then exit 0; fi
        if [ -e has-run ]; then exec sleep 600; fi
        touch has-run";
    replicas.write_script("check", hangs_the_second_time);
    let mut hung = replicas.start("a", "", SLEEPER);
    assert!(hung.wait_for("refused").text("reason").contains("releasing leadership"));
    let mut healthy = replicas.start("b", "", "echo attempt $TENURE_ATTEMPT");
    healthy.wait_for_output("attempt 1");
    assert_eq!(healthy.process.exit_code(), 0);
    hung.process.request_stop(Signal::TERM);
    hung.process.wait();
    assert_eq!(count(&hung, "child_started"), 0);
}

#[test]
fn returning_to_the_queue_needs_no_ready_check_and_stops_no_hook() {
    let dir = tempfile::tempdir().unwrap();
    let replicas = Replicas::new(dir.path(), "--forever --check-interval 500ms");
    let leader = replicas.start_in_sync("a", "", "child_started");
    let ready = replicas.write_script("ready", "test -e a.in-sync");
    let resyncs_once = "
        if [ -e has-run ]; then exit 0; fi
        touch has-run
        rm a.in-sync b.in-sync
        until [ -e go ]; do sleep 0.1; done
        touch b.in-sync";
    let hook = replicas.write_script("resync", resyncs_once);
    let args = format!("--ready-check {ready} --on-standby {hook} --hook-timeout 60s");
    let standby = replicas.start_in_sync("b", &args, "refused");
    leader.process.request_stop(Signal::TERM);
    fs::write(dir.path().join("go"), "").unwrap();
    standby.wait_for("child_started");
    standby.process.request_stop(Signal::TERM);
}

/// Regression: a primary that had come back empty was restarted, and emptied its replicas.
#[test]
fn command_is_restarted_only_while_eligible() {
    let dir = tempfile::tempdir().unwrap();
    let replicas = Replicas::new(dir.path(), "--forever --check-interval 1h");
    replicas.set_in_sync("a", true);
    // The command crashes once while in sync, and then again after it has fallen behind.
    let script = format!(
        "cd {}
        if [ ! -e has-run ]; then touch has-run; exit 1; fi
        until [ -e go ]; do sleep 0.1; done
        rm a.in-sync
        exit 1",
        dir.path().display()
    );
    let leader = replicas.start("a", "--on-demote true", &script);
    leader.wait_for("child_started");
    let standby = replicas.start_in_sync("b", "", "standby");
    fs::write(dir.path().join("go"), "").unwrap();
    standby.wait_for("child_started");
    assert!(leader.wait_for("refused").text("reason").contains("releasing leadership"));
    assert_eq!(leader.wait_for("hook_ended").text("hook"), "demote");
    assert_eq!(count(&leader, "child_started"), 2);
    [leader, standby].iter().for_each(|it| _ = it.process.request_stop(Signal::TERM));
}

/// Regression: under the system's cron, one more instance waited after each tick.
#[test]
fn ineligible_instance_exits_once_its_slot_is_done() {
    let dir = tempfile::tempdir().unwrap();
    let replicas = Replicas::new(dir.path(), "--once-per v1 --check-interval 1s");
    let mut stale = replicas.start("a", "", SLEEPER);
    stale.wait_for("refused");
    replicas.set_in_sync("b", true);
    assert_eq!(replicas.start("b", "", "true").process.exit_code(), 0);
    assert_eq!((stale.process.exit_code(), count(&stale, "child_started")), (0, 0));
}

#[test]
fn transfer_fails_if_its_target_passes_the_election_on() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let replicas = Replicas::new(cluster.path(), &format!("--forever --url {}", cluster.url()));
    let output_of = |args: &str| tenure(args).url(&cluster.url()).run();
    let leader = replicas.start_in_sync("a", "", "child_started");
    let stale = replicas.start_in_sync("b", "--check-interval 1h", "standby");
    replicas.set_in_sync("b", false);
    wait_until("the service's report", || {
        output_of(&format!("status {DEMO} --json")).out.contains("running")
    });
    let transfer = output_of(&format!("transfer {DEMO} --to b"));
    assert!(transfer.code != Some(0) && transfer.err.contains("did not start"), "{transfer:?}");

    [leader, stale].iter().for_each(|it| _ = it.process.request_stop(Signal::TERM));
}

/// Regression: each pass stopped the leader, and the check after the grant then failed.
#[test]
fn flapping_check_preempts_only_once() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let args = format!("--forever --check-interval 500ms --url {}", cluster.url());
    let replicas = Replicas::new(cluster.path(), &args);
    let fails_every_second_time = "
        if [ $TENURE_ID = a ]; then exit 0; fi
        if [ -e passed ]; then rm passed; exit 1; fi
        touch passed";
    replicas.write_script("check", fails_every_second_time);
    let leader = replicas.start("a", "", SLEEPER);
    leader.wait_for("child_started");
    let flapping = replicas.start("b", "--priority 1 --preempt", SLEEPER);
    wait_until("relapses", || count(&flapping, "refused") >= 6);
    assert!(count(&leader, "handover_asked") <= 1);
    [leader, flapping].iter().for_each(|it| _ = it.process.request_stop(Signal::TERM));
}

/// The instance whose command has started last, for each partition.
fn owners(lines: &[Entry]) -> BTreeMap<u32, String> {
    let start = |line: &Entry| {
        Some((line.text("text").strip_prefix("leads ")?.parse().ok()?, line.node.clone()))
    };
    lines.iter().filter_map(start).collect()
}

const PRINTS_PARTITION: &str = "echo leads $TENURE_PARTITION; exec sleep 600";

#[test]
fn each_partition_runs_where_it_has_a_copy() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let args = format!("--forever --partitions 12 --check-interval 3s --url {}", cluster.url());
    let replicas = Replicas::new(cluster.path(), &args);
    let ids = ["a", "b", "c"];
    let has_copy = |id: &str, partition: u32| ids[partition as usize % 3] != id;
    for (id, partition) in ids.into_iter().flat_map(|id| (0..12).map(move |it| (id, it))) {
        if has_copy(id, partition) {
            replicas.set_in_sync(&format!("{id}{partition}"), true);
        }
    }
    let mut workers = ids.map(|id| replicas.start(id, "", PRINTS_PARTITION));
    let wait_for_shares = |expected: [usize; 3]| {
        replicas.journal.wait_until(&format!("shares of {expected:?}"), |lines| {
            let owners = owners(lines);
            let share = |id: &str| owners.values().filter(|owner| *owner == id).count();
            (ids.map(share) == expected).then_some(())
        });
    };
    wait_for_shares([4, 4, 4]);
    assert_eq!(
        workers[0].wait_for("ineligible").body["partitions"],
        serde_json::json!([0, 3, 6, 9])
    );
    workers[0].process.kill();
    wait_for_shares([0, 6, 6]);
    for line in replicas.journal.lines() {
        assert!(owners(&[line]).iter().all(|(partition, id)| has_copy(id, *partition)));
    }
    workers[1..].iter().for_each(|worker| _ = worker.process.request_stop(Signal::TERM));
}

#[test]
fn spare_instance_leads_a_partition_that_only_it_can() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}/elections", dir.path().display());
    let replicas = Replicas::new(dir.path(), &format!("--forever --partitions 2 --url {url}"));
    let start = |id: &str, partition: u32| {
        replicas.set_in_sync(&format!("{id}{partition}"), true);
        replicas.start(id, "", PRINTS_PARTITION)
    };
    let seated = [start("a", 0), start("b", 0)];
    for seat in 0..2 {
        wait_until("a seat", || {
            tenure(&format!("leader {DEMO}/seat/{seat}")).url(&url).run().code == Some(0)
        });
    }
    let spare = start("c", 1);
    spare.wait_for_output("leads 1");
    seated.iter().chain([&spare]).for_each(|it| _ = it.process.request_stop(Signal::TERM));
}

#[test]
fn checks_of_many_partitions_are_bounded() {
    let dir = tempfile::tempdir().unwrap();
    let args = "--forever --partitions 40 --check-interval 30s --ttl 30s";
    let replicas = Replicas::new(dir.path(), args);
    fs::create_dir(dir.path().join("running")).unwrap();
    let counts_running_checks =
        "touch running/$$; ls running | wc -l >>counts; sleep 0.3; rm running/$$";
    replicas.write_script("check", counts_running_checks);
    let worker = replicas.start("a", "", PRINTS_PARTITION);
    replicas.journal.wait_until("40 commands", |lines| (owners(lines).len() == 40).then_some(()));
    let counts = fs::read_to_string(dir.path().join("counts")).unwrap();
    let counts: Vec<u32> = counts.lines().map(|count| count.trim().parse().unwrap()).collect();
    assert!(counts.len() >= 80 && counts.iter().all(|count| *count <= 16), "{counts:?}");
    worker.process.request_stop(Signal::TERM);
}

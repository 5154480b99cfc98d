//! Which processes a replica starts, and when.

use std::os::unix::fs::PermissionsExt;

use tenure_testkit::{proxy::Proxy, servers::Etcd};

use super::*;

#[test]
fn replicas_keep_processes_only_for_the_jobs_that_they_run() {
    const JOBS: usize = 12;
    let site = Site::new(None, "", "");
    let _check = finally(|| assert_safe!(site.lines("overlaps").is_empty(), "runs overlap"));
    let lock = "exec 9>>$1.held; flock -n -E 9 9; [ $? != 9 ] || echo $1 >>overlaps";
    site.write("job", &format!("{lock}; echo $1 >>ran; {WAIT_FOR_GATE}"));
    let entry = |n| format!("# tenure: j{n}\n@every 5s sh job {n}\n");
    site.write("crontab", &(0..JOBS).map(entry).collect::<String>());
    let replicas = ["a", "b", "c"].map(|name| site.start(name));
    site.wait_for_lines("ran", JOBS);
    wait_for_log(&replicas[0], "reason=\"previous run is still");
    let starts = || replicas.iter().map(|replica| children(replica.pid()).len()).sum::<usize>();
    poll_until("the losers exit", || (starts() == JOBS).then_some(()));
    assert_eq!(site.lines("ran").len(), JOBS);
    site.write("gate", "");
    site.wait_for_lines("ran", 2 * JOBS);
}

/// Regression: ties went by the order in the file, so the last entries never ran.
#[test]
fn overloaded_replica_runs_every_job_in_turn() {
    const JOBS: usize = 60;
    let site = Site::new(None, "", "");
    let entry = |n| format!("# tenure: j{n}\n@every 1s echo {n} >>ran\n");
    site.write("crontab", &(0..JOBS).map(entry).collect::<String>());
    let replica = site.start("a");
    for count in 1..=JOBS {
        poll_until("another job", || {
            (BTreeSet::from_iter(site.lines("ran")).len() >= count).then_some(())
        });
    }
    stop(replica);
}

/// Regression: after `--wait`, a new replica ignored the tick.
#[test]
fn replica_that_starts_late_makes_the_attempt_that_is_left() {
    let flags = "--attempts 2 --wait 2s --drain-timeout 1s --backoff 100ms";
    let site = Site::new(None, flags, &format!("@every 12s {LOG_TICK}; {WAIT_FOR_GATE}"));
    let old = site.start("old");
    site.wait_for_lines("ticks", 1);
    sleep(Duration::from_secs(1));
    stop(old);
    let _new = site.start("new");
    site.wait_for_lines("ticks", 2);
    assert_eq!(site.lines("ticks")[0], site.lines("ticks")[1]);
}

/// Regression: the shell started, and so used up the tick.
#[test]
fn missing_script_is_recorded_and_leaves_the_tick_to_another_replica() {
    let broken = Site::new(None, "", "@every 10s ./report --all >>log 2>&1");
    let healthy = Site::new(Some(broken.url.clone()), "", "@every 10s ./report");
    healthy.write("report", &format!("#!/bin/sh\n{LOG_TICK}\n"));
    fs::set_permissions(healthy.dir.path().join("report"), PermissionsExt::from_mode(0o755))
        .unwrap();
    let _broken = broken.start("a");
    poll_until("the failure", || broken.tenure("jobs").run().out.contains("127").then_some(()));
    let tick = broken.job()["runs"][0]["slot"].take();
    let _healthy = healthy.start("b");
    healthy.wait_for_lines("ticks", 1);
    assert_eq!(healthy.lines("ticks")[0], tick);
}

#[test]
fn paused_job_has_no_process_until_it_is_resumed() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let site = Site::new(Some(cluster.url()), "", &format!("@every 2s {LOG_TICK}"));
    let replica = site.start("a");
    site.wait_for_next_tick();
    let _ = site.tenure("pause job").ok();
    wait_for_log(&replica, "reason=\"the election is paused");
    poll_until("no process", || children(replica.pid()).is_empty().then_some(()));
    let _ = site.tenure("resume job").ok();
    site.wait_for_next_tick();
}

/// Regression: each tick was a new process, which knew no address.
#[test]
fn ticks_run_while_the_name_of_the_store_does_not_resolve() {
    if !Command::new("unshare").args(["-Urm", "true"]).status().is_ok_and(|s| s.success()) {
        return skip_test("unshare -Urm fails");
    }
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let url = cluster.url();
    let (address, port) = url.trim_start_matches("tenure://").rsplit_once(':').unwrap();
    let site = Site::new(None, "", &format!("@every 2s {LOG_TICK}"));
    site.write("hosts", &format!("{address} store.test\n"));
    site.write("nsswitch.conf", "passwd: files\nhosts: files\n");
    let script =
        "for f in hosts nsswitch.conf; do mount --bind $f /etc/$f; done; exec \"$0\" \"$@\"";
    let mut command = program_at(Path::new("unshare"));
    command.args(["-Urm", "sh", "-ec", script, env!("CARGO_BIN_EXE_tenure"), "cron", "crontab"]);
    command.args(["--url", &format!("tenure://store.test:{port}")]).current_dir(site.dir.path());
    let replica = Process::start("a", command, &site.dir.path().join("a"), &Arc::default());
    site.wait_for_next_tick();
    site.write("hosts", "");
    wait_for_log(&replica, "DNS lookup of store.test");
    site.wait_for_next_tick();
    site.wait_for_next_tick();
}

/// Regression: the start was cancelled while it took the slot, and the job was recorded as failed.
#[test]
fn start_that_is_taking_its_slot_outlasts_a_stop() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = Etcd::start(dir.path(), 1).unwrap();
    let proxy = Proxy::start(etcd.port()).unwrap();
    let entry = format!("@every 15s {LOG_TICK}");
    let site = Site::new(Some(proxy.url(&etcd.url(), etcd.port())), "--drain-timeout 1m", &entry);
    let replica = site.start("a");
    proxy.set_delay(Duration::from_millis(150));
    let mut etcdctl = Command::new("etcdctl");
    etcdctl.args(["get", "--prefix", "", &format!("--endpoints=127.0.0.1:{}", etcd.port())]);
    // The slot record names the shell, and is written several round trips before that starts.
    poll_until("the slot", || {
        String::from_utf8_lossy(&etcdctl.output().unwrap().stdout).contains("/bin/sh").then_some(())
    });
    stop(replica);
    assert_eq!(site.lines("ticks").len(), 1, "{:#?}", site.lines("a"));
}

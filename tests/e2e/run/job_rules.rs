//! The record of a job stays true through outages, signals, broken deployments and manual runs.

use std::{fs, sync::Arc, thread::sleep, time::Duration};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::records::{file_url, job, runs};
use crate::support::{
    cluster::ClusterSpec,
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

const PRINT_SLOT: &str = "echo $TENURE_SLOT";

fn summary(url: &str) -> Value {
    tenure("jobs job --json").url(url).ok().json()
}

/// Regression: the result was dropped after 2 s, so the run counted as lost and was repeated.
#[test]
fn success_during_an_outage_is_recorded() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    let url = cluster.url();
    let gate = cluster.path().join("gate");
    let flags = format!("--url {url} --once-per v1 --attempts 2 --ttl 60s");
    let script = format!("until [ -e {} ]; do sleep 0.1; done", gate.display());
    let mut first = Wrapper::spawn(cluster.path(), &cluster.journal, "w1", "job", &flags, &script);
    first.wait_for("child_started");
    cluster.kill("n1");
    fs::write(gate, "").unwrap();
    first.wait_for("child_exited");
    sleep(Duration::from_secs(7));
    cluster.start_node("n1");
    assert_eq!(first.process.exit_code(), 0);
    assert_eq!(runs(&url), json!([["v1", 1, "succeeded", 0]]));
}

#[test]
fn result_that_cannot_be_recorded_is_reported_when_quiet() {
    let dir = tempfile::tempdir().unwrap();
    let url = file_url(dir.path());
    let script = format!("cd {}/elections; rm job.runs; mkdir job.runs", dir.path().display());
    let result = job(&url, "--once-per v1 -q", &script).expect(0);
    assert!(
        result.err.contains("could not record") && result.err.contains("succeeded"),
        "{result:?}"
    );
    job(&url, "--once-per v1 --attempts 2", PRINT_SLOT).assert_not_run().expect(0);
}

#[test]
fn advised_rerun_repeats_the_failed_slot_and_nothing_else() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    for url in [cluster.url(), file_url(cluster.path())] {
        let failed = job(&url, "--once-per v2 --expect-every 1h -q", "exit 3").expect(3);
        let advice = failed.err.trim().rsplit_once(" add ").unwrap().1.trim_end_matches('"');
        let next =
            |flags: &str| job(&url, &format!("--once-per v3 --attempts 2 {flags}"), PRINT_SLOT);
        assert_eq!(next("--rerun v1").expect(0).out, "v1\n");
        assert_eq!(summary(&url)["state"], "failed");
        assert_eq!(next(advice).expect(0).out, "v2\n");
        next("--rerun").expect(125).assert_error(&["no failed slot", "v2"]);
        next("--rerun v4").expect(125).assert_error(&["future"]);
        assert_eq!(summary(&url)["expect_every_ms"], 3_600_000);
        assert_eq!(next("--expect-every never").expect(0).out, "v3\n");
        assert_eq!(summary(&url)["expect_every_ms"], Value::Null);

        job(&url, "", "exit 4").expect(4);
        tenure("lock job -- true").url(&url).ok();
        assert_eq!(summary(&url)["last_run"]["exit_code"], 4);
    }
}

#[test]
fn missing_script_is_a_failed_run_that_can_be_rerun() {
    let dir = tempfile::tempdir().unwrap();
    let url = file_url(dir.path());
    tenure("run job --once-per v1 --attempts 3 -- ./missing").url(&url).run().expect(127);
    assert_eq!(runs(&url), json!([["v1", 1, "failed", 127]]));
    assert_eq!(job(&url, "--once-per v2 --rerun", PRINT_SLOT).expect(0).out, "v1\n");
}

#[test]
fn interrupted_job_fails_although_its_command_exits_with_zero() {
    let dir = tempfile::tempdir().unwrap();
    let url = file_url(dir.path());
    let flags = format!("--url {url} --once-per v1");
    let script = "trap 'exit 0' TERM; echo runs; while :; do sleep 0.1; done";
    let mut wrapper = Wrapper::spawn(dir.path(), &Arc::default(), "w1", "job", &flags, script);
    wrapper.wait_for_output("runs");
    wrapper.process.request_stop(Signal::TERM);
    assert_eq!(wrapper.process.exit_code(), 143);
    assert_eq!(summary(&url)["last_run"]["reason"], "interrupted");
}

#[test]
fn handover_advises_no_rerun_while_an_attempt_is_left_and_backoff_holds_for_others() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let url = cluster.url();
    let flags = format!("--url {url} --once-per v1 --attempts 2 --backoff 1h..1h");
    let start = |id| Wrapper::spawn(cluster.path(), &cluster.journal, id, "job", &flags, SLEEPER);
    let mut first = start("w1");
    first.wait_for_output("runs");
    let second = start("w2");
    second.wait_for("standby");
    cluster.tenure("resign job").run();
    assert_eq!(first.process.exit_code(), 120);
    assert!(!first.process.stderr().contains("--rerun"), "{}", first.process.stderr());
    second.wait_for("attempt_delayed");
    assert_eq!(job(&url, &format!("{flags} --wait 1m"), PRINT_SLOT).expect(119).out, "");
    assert_eq!(runs(&url), json!([["v1", 1, "failed", null]]));
}

#[test]
fn killed_background_work_is_reported_when_quiet_and_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let url = file_url(dir.path());
    let result = job(&url, "--once-per v1 -q --stop-children", "sleep 1000 &").expect(0);
    assert!(result.err.contains("--wait-children"), "{result:?}");
    assert_eq!(summary(&url)["last_run"]["reason"], "leftovers_killed");
}

/// Regression: the uploads were killed, and the run counted as a success.
#[test]
fn job_or_lock_waits_for_background_work_but_not_for_a_daemon() {
    let upload = "sleep 1; echo uploaded";
    for (line, script, has_uploaded) in [
        ("run job --once-per v1", format!("({upload}) &"), true),
        ("lock job", format!("nohup sh -c '{upload}' &"), true),
        ("run job --time-limit 1m", format!("timeout 60 sh -c '{upload}' | cat &"), true),
        ("run job --once-per v1", format!("exec > >({upload})"), true),
        ("lock job", format!("setsid sleep 1000 & ({upload}) &"), true),
        ("lock job --wait-children", format!("setsid sh -c '{upload}' &"), true),
        ("lock job", "(sleep 1; exec setsid sleep 1000) &".into(), false),
        ("lock job --on-promote ./hook", "true".into(), false),
        ("lock job --stop-children", "sleep 1000 &".into(), false),
        ("run service", "sleep 1000 &".into(), false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let hook = dir.path().join("hook");
        fs::write(&hook, "#!/bin/sh\nsleep 1000 &\n").unwrap();
        crate::support::wrapper::make_executable(&hook);
        let line = line.replace("./hook", hook.to_str().unwrap());
        let command = tenure(&format!("{line} -- bash -c")).arg(&script);
        let result = command.url(&file_url(dir.path())).ok();
        assert_eq!(result.out.contains("uploaded"), has_uploaded, "{line}: {script}: {result:?}");
    }
}

#[test]
fn wait_for_background_work_is_logged_and_ends_at_the_time_limit() {
    let dir = tempfile::tempdir().unwrap();
    let log = job(&file_url(dir.path()), "--time-limit 4s", "sleep 1000 &").expect(118).err;
    assert!(log.contains("--stop-children") && log.contains("processes=\"sleep ("), "{log}");
}

/// Regression: the signal killed the background work, and the run counted as a success.
#[test]
fn signal_for_the_command_spares_its_background_work() {
    let dir = tempfile::tempdir().unwrap();
    let (flags, gate) =
        (format!("--url {} --once-per v1", file_url(dir.path())), dir.path().join("gate"));
    let script = format!("(until [ -e {} ]; do sleep 0.1; done; echo uploaded) &", gate.display());
    let mut run = Wrapper::spawn(dir.path(), &Arc::default(), "a", "job", &flags, &script);
    tenure_test_support::wait_until("the wait", || {
        run.process.stderr().contains("--stop-children")
    });
    run.process.signal(Signal::HUP);
    sleep(Duration::from_secs(1));
    fs::write(gate, "").unwrap();
    run.wait_for_output("uploaded");
    assert_eq!(run.process.exit_code(), 0);
}

#[test]
fn misleading_slots_are_refused_or_reported() {
    let dir = tempfile::tempdir().unwrap();
    let url = file_url(dir.path());
    job(&url, "--once-per fortnightly", "echo ran").expect(125).assert_not_run();
    job(&url, "--at-most-every 1h", "false").expect(1);
    job(&url, "--at-most-every 1h", "echo ran").expect(119).assert_not_run();
}

/// Regression: a daily job ran once in each zone.
#[test]
fn machine_in_another_zone_is_refused_until_the_zone_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let run = |zone, period| {
        let command = tenure(&format!("run job --once-per {period} -- echo ran"));
        command.url(&file_url(dir.path())).env("TZ", zone).run()
    };
    // An old run leaves today's slot free in every zone.
    let two_days_ago = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(48);
    let earlier = format!("1d --rerun {}", two_days_ago.strftime("%F"));
    run("UTC", earlier.as_str()).expect(0);
    run("Asia/Tokyo", "1d").expect(125).assert_error(&["time zone", "1d@Europe/Berlin"]);
    assert_eq!(run("Asia/Tokyo", "1d@Asia/Tokyo").expect(0).out, "ran\n");
    run("Asia/Tokyo", "1d").expect(0).assert_not_run();
}

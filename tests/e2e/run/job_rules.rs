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
    let result = job(&url, "--once-per v1 -q", "sleep 1000 &").expect(0);
    assert!(result.err.contains("--wait-children"), "{result:?}");
    assert_eq!(summary(&url)["last_run"]["reason"], "leftovers_killed");
}

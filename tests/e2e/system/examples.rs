//! Runs the shipped examples unmodified.

use std::{path::Path, process::Command};
use tenure_testkit::assert_safe;

#[test]
fn paused_leader_example_shows_no_stale_writes() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let script = root.join("examples/paused-leader/run.sh");
    let mut bash = Command::new("bash");
    let output = bash.arg(script).env("TENURE", env!("CARGO_BIN_EXE_tenure")).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    for scenario in ["wrapper-paused", "host-paused", "wrapper-killed"] {
        let row = stdout.lines().find(|line| line.starts_with(scenario)).expect("a row");
        let lines = row.split_whitespace().zip(row.split_whitespace().skip(1));
        let counts: Vec<u32> = lines
            .filter(|(_, word)| word.starts_with("lines"))
            .map(|(count, _)| count.parse().unwrap())
            .collect();
        let [etcdctl, ours] = counts[..] else { panic!("two tools in {row:?}") };
        assert_safe!(ours == 0, "a former leader kept writing: {stdout}");
        assert!(etcdctl > 0, "the example shows nothing: {stdout}");
    }
}

/// Runs real Patroni with two PostgreSQL servers through the common failure scenarios.
#[test]
fn patroni_works_without_etcd() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut bash = Command::new("bash");
    bash.arg(root.join("examples/patroni/run.sh")).env("TENURE", env!("CARGO_BIN_EXE_tenure"));
    let output = bash.env("PORT", "19300").output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    // Not a safety check: Patroni replicates asynchronously, so a stall can lose a row.
    assert!(stdout.contains("nothing was lost"), "{stdout}");
}

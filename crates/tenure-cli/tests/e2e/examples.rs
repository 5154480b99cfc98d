//! The examples run as they are given to users.

use std::{path::Path, process::Command};
use tenure_testkit::assert_safe;

#[test]
fn the_story_of_the_paused_leader() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let script = root.join("examples/paused-leader/run.sh");
    let mut bash = Command::new("bash");
    let output = bash.arg(script).env("TENURE", env!("CARGO_BIN_EXE_tenure")).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    for story in ["wrapper-paused", "host-paused", "wrapper-killed"] {
        let row = said.lines().find(|line| line.starts_with(story)).expect("a row");
        let lines = row.split_whitespace().zip(row.split_whitespace().skip(1));
        let counts: Vec<u32> = lines
            .filter(|(_, word)| word.starts_with("lines"))
            .map(|(count, _)| count.parse().unwrap())
            .collect();
        let [etcdctl, ours] = counts[..] else { panic!("two tools in {row:?}") };
        assert!(etcdctl > 0, "the example shows nothing: {said}");
        assert_safe!(ours == 0, "a former leader went on writing: {said}");
    }
}

/// A real Patroni with two real PostgreSQL servers, through everything that its users fear.
#[test]
fn patroni_works_without_etcd() {
    patroni(&[("PORT", "19300")]);
}

/// Patroni's story with a real etcd, so that the story is known to be etcd's.
#[test]
fn patroni_works_the_same_with_etcd() {
    patroni(&[("PORT", "19400"), ("ETCD", "etcd")]);
}

/// Patroni's story with etcd 3.7, which `cargo xtask test` fetches.
#[test]
fn patroni_works_the_same_with_a_later_etcd() {
    let etcd = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/servers/etcd-3.7.2");
    patroni(&[("PORT", "19500"), ("ETCD", etcd)]);
}

fn patroni(settings: &[(&str, &str)]) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut bash = Command::new("bash");
    bash.arg(root.join("examples/patroni/run.sh")).env("TENURE", env!("CARGO_BIN_EXE_tenure"));
    let output = bash.envs(settings.iter().copied()).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    assert!(said.contains("nothing was lost"), "{said}");
}

//! A command that is interrupted ends, also while its store is silent.

use std::{net::TcpListener, sync::Arc};

use rustix::process::Signal;

use crate::support::{
    DEMO,
    cluster::Plan,
    journal::Journal,
    process::{Process, program},
    wrapper::{MEEK, Wrapper},
};

/// Longer than any test waits: what ends, ends for the signal.
const TIMEOUT: &str = "1h";

#[test]
fn a_command_ends_at_once_although_its_store_says_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("tenure://{}", silent.local_addr().unwrap());
    for words in [
        "run demo",
        "run demo --slots 3",
        "run demo --partitions 3",
        "campaign demo",
        "leader demo",
        "leader demo --wait",
        "watch demo",
        "ls",
    ] {
        let mut command = program();
        command.args(words.split(' ')).args(["--timeout", TIMEOUT, "--url", &url]);
        if words.starts_with("run") {
            command.args(["--", "true"]);
        }
        let journal = Arc::<Journal>::default();
        let mut process = Process::start(words, command, &dir.path().join("log"), &journal);
        // Once the program connects, it is at work.
        let connection = silent.accept().unwrap();
        process.signal(Signal::INT);
        assert_eq!(process.exit_code(), 130, "{words}: {}", process.stderr());
        drop(connection);
    }
}

/// Regression: the leader handed over minutes later, and nobody knew why.
#[test]
fn a_request_that_stays_in_force_is_said_to() {
    let cluster = Plan::new(1).without_candidates().start();
    let start = |id: &str, script: &str| {
        Wrapper::with(&cluster, id, "--ttl 60s --stop-timeout 30s", script)
    };
    let first = start("w1", "trap '' TERM; echo runs; while :; do sleep 0.02; done");
    first.command_says("runs");
    let second = start("w2", MEEK);
    second.says("standby");
    let mut command = program();
    command.args(["resign", DEMO, "--timeout", TIMEOUT, "--url", &cluster.url()]);
    let log = cluster.path().join("resign.log");
    let mut resign = Process::start("resign", command, &log, &cluster.journal);
    first.says("handover_asked");
    resign.signal(Signal::INT);
    assert_eq!(resign.exit_code(), 130);
    assert!(resign.stderr().contains("may still hand over"), "{}", resign.stderr());
}

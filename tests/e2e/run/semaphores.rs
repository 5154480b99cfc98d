//! `--slots N -n` with callers that start at the same time.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Stdio},
};

use tenure_testkit::{assert_safe, servers::Redis};

use crate::support::{cluster::ClusterSpec, process::program, tenure};

const SLOTS: usize = 4;

/// Returns the callers whose command runs. Each holds its slot until its stdin is closed.
fn call_together(url: &str, callers: usize) -> Vec<Child> {
    let args = format!("lock gpu --slots {SLOTS} -n -q --timeout 30s --url {url} -- sh -c");
    let start = |_| {
        let mut command = program();
        command.args(args.split(' ')).arg("echo runs; exec cat");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
    };
    let mut callers: Vec<_> = (0..callers).map(start).collect();
    callers.retain_mut(|caller| {
        let runs = BufReader::new(caller.stdout.as_mut().unwrap()).lines().next().is_some();
        if !runs {
            assert_eq!(caller.wait().unwrap().code(), Some(124));
        }
        runs
    });
    callers
}

/// Regression: callers were refused while the first of them briefly led every slot.
fn assert_every_slot_is_used(url: &str) {
    let rounds = std::env::var("SEMAPHORE_ROUNDS").map_or(2, |rounds| rounds.parse().unwrap());
    for callers in [SLOTS, 2 * SLOTS].repeat(rounds) {
        let mut holders = call_together(url, callers);
        let status = tenure("status gpu --json").url(url).run();
        // Those that succeed have run until now, and so at the same time.
        let codes: Vec<_> = holders.iter_mut().map(|holder| holder.wait().unwrap()).collect();
        let concurrent = codes.iter().filter(|code| code.success()).count();
        assert_safe!(concurrent <= SLOTS, "{concurrent} commands ran at once");
        assert_eq!(concurrent, SLOTS, "of {callers} callers: {codes:?}");
        assert_eq!(status.expect(0).json()["holders"].as_array().unwrap().len(), SLOTS);
        // Regression: holders stayed queued for the other slots, and won them while exiting.
        tenure("status gpu").url(url).run().expect(1);
    }
}

#[test]
fn every_slot_is_used_on_nodes() {
    let cluster = ClusterSpec::new(3).without_candidates().start();
    assert_every_slot_is_used(&cluster.url());

    // A lone caller wins every slot, and gives back three without a report.
    cluster.tenure("lock gpu --slots 4 -- true").ok();
    for slot in 0..SLOTS {
        cluster.tenure(&format!("check gpu/{slot}")).ok();
    }

    // A name that is also an election of its own keeps its exit code.
    cluster.tenure("lock gpu -- true").ok();
    let mut holders = call_together(&cluster.url(), SLOTS);
    let status = cluster.tenure("status gpu").run().expect(1).out;
    assert!(status.contains("4 holders") && status.contains("gpu/3   led by"), "{status}");
    assert!(holders.iter_mut().all(|holder| holder.wait().unwrap().success()));
}

#[test]
fn every_slot_is_used_on_files() {
    let dir = tempfile::tempdir().unwrap();
    assert_every_slot_is_used(&format!("file://{}/elections", dir.path().display()));
}

/// The first callers arrive while a new Redis server elects nobody.
#[test]
fn every_slot_is_used_on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let redis = Redis::start(dir.path(), &["save", ""]).unwrap();
    assert_every_slot_is_used(&redis.url());
}

//! `cargo xtask bench client-go SCENARIO...`: Tenure and client-go on one Lease, for minutes.
// The modules below belong to the tests, and only some of their helpers are used here.
#![allow(dead_code, unused_imports, clippy::unwrap_used, clippy::print_stdout)]

#[path = "../tests/stores/kubernetes/client_go.rs"]
mod client_go;
#[path = "../tests/stores/kubernetes/support.rs"]
mod support;

use std::{
    path::PathBuf,
    process::{Command, ExitCode},
    time::{Duration, Instant},
};

use tenure_testkit::servers::{Kubernetes, others};

use client_go::{Fault, MixedElection, SECOND, longer_ttl_does_not_contend};
use support::{TTL, assert_keeps_leading};

const PROGRAM: &str = env!("CARGO_BIN_EXE_testkit-candidate");

fn main() -> ExitCode {
    tenure_testkit::run_scenarios(&[
        ("failover", failover_beside_client_go),
        ("soak", ten_minutes_beside_client_go),
        ("old-version", beside_client_go_before_1_27),
    ])
}

fn ten_minutes_beside_client_go() {
    let server = &Kubernetes::start().unwrap();
    let client_go = &others::client_go().unwrap();
    let started = Instant::now();
    MixedElection { server, client_go, lease: "mixed", ttl: TTL }
        .run_mixed(|_| started.elapsed() > SECOND * 600);
}

fn beside_client_go_before_1_27() {
    let client_go = &PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("client-go-1.26");
    let mut go = Command::new("go");
    go.args([
        "build",
        "-buildvcs=false",
        "-modfile=old.mod",
        "-gcflags=k8s.io/...=-N -l -dwarf=false",
        "-o",
    ]);
    go.arg(client_go)
        .env("CGO_ENABLED", "0")
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/client-go"));
    assert!(go.status().unwrap().success());
    let server = &Kubernetes::start().unwrap();
    MixedElection { server, client_go, lease: "mixed", ttl: TTL }.run_mixed(|round| round > 40);
    longer_ttl_does_not_contend(&MixedElection { server, client_go, lease: "long", ttl: TTL });
}

/// Measures a leader and a waiter of the same kind, with that kind's defaults. All combinations run
/// in parallel.
fn failover_beside_client_go() {
    let server = &Kubernetes::start().unwrap();
    let client_go = &others::client_go().unwrap();
    let measure = |is_ours: bool, fault: Fault| {
        let lease = &format!("{is_ours}-{fault:?}").to_lowercase();
        let election = MixedElection { server, client_go, lease, ttl: SECOND * 14 };
        let mut leader = election.join(is_ours, fault);
        leader.candidate.wait_for("elected");
        let mut gaps = Vec::from_iter((0..11).map(|round| {
            let next = election.join(is_ours, fault);
            std::thread::sleep(SECOND * 2 + SECOND * round * 2 / 11);
            let ended = leader.inject_fault();
            let gap = next.candidate.wait_for("elected").mono_ns - ended;
            leader = next;
            Duration::from_nanos(gap)
        }));
        gaps.sort();
        println!("ours: {is_ours}, {fault:?}: {:?}, median {:?}, {:?}", gaps[0], gaps[5], gaps[10]);
    };
    std::thread::scope(|scope| {
        for (is_ours, fault) in [true, false]
            .into_iter()
            .flat_map(|uses_tenure| [(uses_tenure, Fault::Released), (uses_tenure, Fault::Killed)])
        {
            scope.spawn(move || measure(is_ours, fault));
        }
    });
}

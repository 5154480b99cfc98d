//! Adaptive leases (`--ttl SHORTEST..LONGEST`) and adaptive Raft election timeouts
//! (`--election-timeout SHORTEST..LONGEST`).

use std::time::{Duration, Instant};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{Cluster, DEMO, POLL_INTERVAL, TIMEOUT, cluster::ClusterSpec, tenure};

const UPPER_BOUND_MS: u64 = 2000;

#[test]
fn lease_shrinks_when_stable_and_grows_after_a_stall() {
    let cluster = ClusterSpec::new(3).without_candidates().start();
    let names = cluster.names();
    let lease = || cluster.tenure(&format!("leader {DEMO} --json")).ok().json()["leader"].take();
    let first = cluster.candidate("c1", &names, "--ttl 1s..2s");
    let token = first.wait_for("elected").number("token");
    assert_eq!(lease()["ttl_ms"], UPPER_BOUND_MS, "a new lease starts at the maximum");

    let shorter_ttl = first.wait_for("retimed").number("ttl_ms");
    assert!((1000..UPPER_BOUND_MS).contains(&shorter_ttl), "{shorter_ttl}");
    // The quorum keeps reporting the longer lease until nothing depends on it any more.
    let deadline = Instant::now() + TIMEOUT;
    while lease()["ttl_ms"] == UPPER_BOUND_MS {
        assert!(Instant::now() < deadline, "the quorum never granted the shorter lease");
        std::thread::sleep(POLL_INTERVAL);
    }
    assert_eq!(lease()["token"], token, "the tenure must not be interrupted");

    // Pause the leader for longer than its lease.
    first.process.signal(Signal::STOP);
    let deadline = Instant::now() + TIMEOUT;
    while cluster.tenure(&format!("leader {DEMO}")).run().code == Some(0) {
        assert!(Instant::now() < deadline, "the paused leader's lease never expired");
        std::thread::sleep(POLL_INTERVAL);
    }
    let resume_position = cluster.journal.position();
    first.process.signal(Signal::CONT);
    assert_eq!(first.wait_from(resume_position, "lost").number("token"), token);
    assert_safe!(first.wait_from(resume_position, "elected").number("token") > token);
    let longer_ttl = lease()["ttl_ms"].as_u64().unwrap();
    assert!(
        longer_ttl > shorter_ttl && longer_ttl <= UPPER_BOUND_MS,
        "{shorter_ttl} ms, then {longer_ttl} ms"
    );
}

#[test]
fn stores_with_fixed_leases_reject_a_ttl_range() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let call = tenure(&format!("campaign {DEMO} --ttl 1s..5s")).url(&url);
    call.run().expect(2).assert_error(&["only a fixed ttl", "tenure://"]);
}

#[test]
fn election_timeout_adapts_to_measured_latency() {
    const UPPER_BOUND_MS: f64 = 2000.0;
    let spec = ClusterSpec::new(3).without_candidates().with_ttl(Duration::from_secs(6));
    let mut cluster = spec.with_args("--election-timeout=50ms..2s").start();
    let names = cluster.names();
    let status = |cluster: &Cluster, name: &str| {
        cluster.tenure_at(name, "cluster status --json").ok().json()
    };
    let timeout_ms = |cluster: &Cluster, name: &str| {
        status(cluster, name)["election_timeout_ms"].as_f64().unwrap()
    };

    // A node waits between once and twice its timeout, and a split vote costs a second round.
    // The timeout halves every 16 to 32 heartbeats, so this takes up to 35 s.
    let deadline = Instant::now() + 3 * TIMEOUT;
    while names.iter().any(|name| timeout_ms(&cluster, name) >= UPPER_BOUND_MS / 4.0) {
        assert!(Instant::now() < deadline, "the timeouts did not shrink on a healthy network");
        std::thread::sleep(Duration::from_millis(200));
    }
    let leader = cluster.raft_leader();
    let heartbeat = status(&cluster, &leader)["heartbeat_ms"].as_f64().unwrap();
    let min_timeout =
        names.iter().map(|name| timeout_ms(&cluster, name)).fold(UPPER_BOUND_MS, f64::min);
    assert!(
        heartbeat < min_timeout,
        "a heartbeat every {heartbeat} ms, but the minimum timeout is {min_timeout} ms"
    );

    // With a fixed maximum timeout, the election would only start after two seconds.
    let from = cluster.journal.position();
    let paused_at = cluster.pause(&leader);
    let next = cluster.journal.wait(from, "another quorum leader", |line| {
        line.event == "role" && line.text("role") == "leader" && line.node != leader
    });
    let failover_time = Duration::from_nanos(next.mono_ns - paused_at);
    assert!(failover_time < Duration::from_secs(2), "the quorum failover took {failover_time:?}");
    cluster.resume(&leader);
}

//! Repeated Sentinel failovers while an election is held.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use tenure_testkit::{TEST_TIMEOUT, servers::Sentinels, suite::never_two_leaders_during};

use super::store;

const TTL: u64 = 800;

/// The number of failovers. Set `TENURE_REDIS_ROUNDS` to run more than the gate's default.
fn rounds() -> usize {
    std::env::var("TENURE_REDIS_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(3)
}

/// After this many rounds, safety is checked and a new election starts.
const ROUNDS_PER_ELECTION: usize = 10;

/// Waits until a holder renews the election on this server.
fn wait_until_held(group: &Sentinels, index: usize, election: &str) {
    let key = format!("{{tenure}}:lease:{election}");
    let lease = |command: &str| {
        let reply = group.servers[index].cli(&[command, &key]);
        reply.unwrap_or_default()
    };
    let remaining = || lease("PTTL").parse::<i64>().unwrap_or(-1);
    let started = Instant::now();
    let mut last = i64::MAX;
    // The remaining ttl only grows on a grant or a renewal.
    loop {
        let current = remaining();
        if current > last && last > 0 {
            return;
        }
        last = current;
        assert!(started.elapsed() < TEST_TIMEOUT, "nobody holds the election on the new primary");
        std::thread::sleep(Duration::from_millis(TTL / 16));
    }
}

/// Two out of three rounds kill the primary. The third freezes it and resumes it after the
/// promotion, so that it keeps granting leases until a sentinel demotes it.
#[test]
fn primaries_fail_one_after_the_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Sentinels::start(dir.path()).expect("Redis under Sentinel");
    let store = store(&group.url(), TTL);
    let rounds = rounds();
    let started = Instant::now();
    for first in (1..=rounds).step_by(ROUNDS_PER_ELECTION) {
        let last = rounds.min(first + ROUNDS_PER_ELECTION - 1);
        let election = format!("failover-{first}");
        never_two_leaders_during(&store, &election, || {
            for round in first..=last {
                fail_over(&mut group, round, &election);
            }
        });
        eprintln!("{last} of {rounds} failovers after {:?}", started.elapsed());
    }
}

fn fail_over(group: &mut Sentinels, round: usize, election: &str) {
    let old = group.primary().expect("a primary");
    wait_until_held(group, old, election);
    match round % 3 {
        0 => group.servers[old].signal(Signal::STOP),
        _ => group.servers[old].kill(),
    }
    let new = group.wait_for_switch(old).unwrap_or_else(|error| panic!("no failover: {error}"));
    if round.is_multiple_of(3) {
        group.servers[old].signal(Signal::CONT);
    }
    wait_until_held(group, new, election);
    group.servers[old].kill();
    group.restart_as_replica(old).unwrap_or_else(|error| panic!("no replica: {error}"));
}

//! Redis, alone and under Sentinel.

mod addresses;
mod backend;
mod cluster;
mod errors;
mod failover;
mod longest;
mod partition;
mod restarts;
mod steady;
mod versions;

use std::{path::Path, time::Duration};

use tenure_testkit::suite::{Store, a_silent_store_has_no_known_leader, conforms};
use tenure_testkit::{servers::Redis, servers::Sentinels};

const CANDIDATE: &str = env!("CARGO_BIN_EXE_testkit-candidate");

/// Kept in memory only.
const FLEETING: [&str; 4] = ["save", "", "appendonly", "no"];
/// Every write is on the disk before it is answered.
const LASTING: [&str; 6] = ["save", "", "appendonly", "yes", "appendfsync", "always"];

/// Nobody there has longer leases than these.
fn store(url: &str, ttl: u64) -> Store {
    let url = format!("{url}?longest={ttl}ms");
    Store { url, ttl: Duration::from_millis(ttl), expires: true, shared: true }
}

fn program() -> &'static Path {
    Path::new(CANDIDATE)
}

#[tokio::test]
async fn a_redis_conforms() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &FLEETING).expect("Redis");
    conforms(&store(&redis.url(), 600), program()).await;
}

#[tokio::test]
async fn redis_under_sentinel_conforms() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Sentinels::start(dir.path()).expect("Redis under Sentinel");
    conforms(&store(&group.url(), 800), program()).await;
}

#[test]
fn a_frozen_redis_has_no_known_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &FLEETING).expect("Redis");
    a_silent_store_has_no_known_leader(&store(&redis.url(), 1000), |signal| redis.signal(signal));
}

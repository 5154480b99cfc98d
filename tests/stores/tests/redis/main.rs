//! Redis, standalone and under Sentinel.

mod addresses;
mod backend;
mod cluster;
mod errors;
mod failover;
mod max_ttl;
mod partition;
mod restarts;
mod steady;
mod versions;

use std::{path::Path, time::Duration};

use tenure_testkit::suite::{
    StoreConfig, check_conformance, unresponsive_store_has_no_known_leader,
};
use tenure_testkit::{servers::Redis, servers::Sentinels};

const CANDIDATE: &str = env!("CARGO_BIN_EXE_testkit-candidate");

/// No persistence.
const IN_MEMORY: [&str; 4] = ["save", "", "appendonly", "no"];
/// Every write is fsynced before it is acknowledged.
const DURABLE: [&str; 6] = ["save", "", "appendonly", "yes", "appendfsync", "always"];

/// A store whose maximum lease is `ttl` milliseconds.
fn store(url: &str, ttl: u64) -> StoreConfig {
    let url = format!("{url}?longest={ttl}ms");
    StoreConfig { url, ttl: Duration::from_millis(ttl), expires: true, shared: true }
}

fn program() -> &'static Path {
    Path::new(CANDIDATE)
}

#[tokio::test]
async fn a_redis_conforms() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &IN_MEMORY).expect("Redis");
    check_conformance(&store(&redis.url(), 600), program()).await;
}

#[tokio::test]
async fn redis_under_sentinel_conforms() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Sentinels::start(dir.path()).expect("Redis under Sentinel");
    check_conformance(&store(&group.url(), 800), program()).await;
}

#[test]
fn a_frozen_redis_has_no_known_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &IN_MEMORY).expect("Redis");
    unresponsive_store_has_no_known_leader(&store(&redis.url(), 1000), |signal| {
        redis.signal(signal);
    });
}

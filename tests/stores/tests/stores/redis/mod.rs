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

use std::{sync::mpsc::RecvTimeoutError, time::Duration};

use tenure_testkit::{
    servers::{Redis, Sentinels, redis_cli},
    suite::{Group, StoreConfig, check_conformance, unresponsive_store_has_no_known_leader},
};

/// No persistence.
const IN_MEMORY: [&str; 4] = ["save", "", "appendonly", "no"];
/// Every write is fsynced before it is acknowledged.
const DURABLE: [&str; 6] = ["save", "", "appendonly", "yes", "appendfsync", "always"];

/// A store whose maximum lease is `ttl` milliseconds.
fn store(url: &str, ttl: u64) -> StoreConfig {
    let url = format!("{url}?longest={ttl}ms");
    crate::store(url, Duration::from_millis(ttl))
}

conformance_tests!(
    a_redis_conforms,
    redis_that_keeps_evicting_conforms,
    redis_under_sentinel_conforms
);

async fn a_redis_conforms(group: Group) {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &IN_MEMORY).expect("Redis");
    check_conformance(&store(&redis.url(), 600), group).await;
}

async fn redis_that_keeps_evicting_conforms(group: Group) {
    let dir = tempfile::tempdir().expect("a directory");
    let options = [IN_MEMORY, ["maxmemory", "6mb", "maxmemory-policy", "volatile-lru"]].concat();
    let redis = Redis::start(dir.path(), &options).expect("Redis");
    let (port, (running, stopped)) = (redis.port(), std::sync::mpsc::channel::<()>());
    // Each value exceeds the limit, so Redis evicts the older keys and then the value itself.
    let cache = std::thread::spawn(move || {
        let fill =
            "redis.call('SETRANGE', 'cache', 6300000, 'x') redis.call('EXPIRE', 'cache', 60)";
        while stopped.recv_timeout(Duration::from_millis(500)) == Err(RecvTimeoutError::Timeout) {
            redis_cli(port, &[], &["EVAL", fill, "0"]).expect("an answer");
        }
    });
    check_conformance(&store(&redis.url(), 1500), group).await;
    drop(running);
    cache.join().expect("the cache's writer");
    assert!(!redis.cli(&["INFO", "stats"]).expect("an answer").contains("evicted_keys:0"));
}

async fn redis_under_sentinel_conforms(group: Group) {
    let dir = tempfile::tempdir().expect("a directory");
    let sentinels = Sentinels::start(dir.path()).expect("Redis under Sentinel");
    check_conformance(&store(&sentinels.url(), 800), group).await;
}

#[test]
fn a_frozen_redis_has_no_known_leader() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &IN_MEMORY).expect("Redis");
    unresponsive_store_has_no_known_leader(&store(&redis.url(), 1000), |signal| {
        redis.signal(signal);
    });
}

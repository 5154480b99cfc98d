//! Stress tests for the stores: network faults, lost responses, and many concurrent candidates.

mod late_requests;
mod turns;
mod withdrawals;

use std::{path::Path, time::Duration};

use tenure_testkit::{
    proxy::Proxy,
    servers::{Etcd, Postgres, Redis, ZooKeeper},
    suite::{
        StoreConfig, a_thousand_elections_on_one_session, many_candidates_lead_one_at_a_time,
        network_faults_cause_no_second_leader,
    },
};

use crate::store;

/// Number of concurrent candidates in one election.
const CANDIDATES: usize = 200;
/// Long enough for the latency that a proxy and a busy disk add.
const TTL: Duration = Duration::from_secs(2);
/// Long enough for two hundred sessions to start on two cores.
const CROWD_TTL: Duration = Duration::from_secs(4);

fn check_network_faults(url: &str, port: u16) {
    let proxy = Proxy::start(port).expect("a proxy");
    let store = store(proxy.url(url, port), TTL);
    network_faults_cause_no_second_leader(&store, "bad-line", &proxy);
}

fn redis(dir: &Path) -> Redis {
    Redis::start(dir, &["save", "", "appendonly", "no"]).expect("Redis")
}

/// Allows two hundred candidates to start at once, each with a second connection for its probe.
fn postgres() -> Postgres {
    Postgres::start(&["max_connections=600"]).expect("PostgreSQL")
}

#[test]
fn network_faults_with_redis() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = redis(dir.path());
    check_network_faults(&redis.url_for(TTL), redis.port());
}

#[test]
fn network_faults_with_etcd() {
    let dir = tempfile::tempdir().expect("a directory");
    let etcd = Etcd::start(dir.path(), 1).expect("etcd");
    check_network_faults(&etcd.url(), etcd.port());
}

#[test]
fn network_faults_with_zookeeper() {
    let dir = tempfile::tempdir().expect("a directory");
    let zookeeper = ZooKeeper::start(dir.path(), 1).expect("ZooKeeper");
    check_network_faults(&zookeeper.url(), zookeeper.port());
}

#[test]
fn network_faults_with_postgres() {
    let postgres = postgres();
    check_network_faults(&postgres.url(), postgres.port());
}

#[tokio::test]
async fn a_crowd_at_redis() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = redis(dir.path());
    let url = redis.url_for(CROWD_TTL);
    many_candidates_lead_one_at_a_time(&store(url.clone(), CROWD_TTL), CANDIDATES).await;
    a_thousand_elections_on_one_session(&store(url, CROWD_TTL)).await;
}

#[tokio::test]
async fn a_crowd_at_etcd() {
    let dir = tempfile::tempdir().expect("a directory");
    let etcd = Etcd::start(dir.path(), 1).expect("etcd");
    many_candidates_lead_one_at_a_time(&store(etcd.url(), CROWD_TTL), CANDIDATES).await;
    a_thousand_elections_on_one_session(&store(etcd.url(), CROWD_TTL)).await;
}

#[tokio::test]
async fn a_crowd_at_zookeeper() {
    let dir = tempfile::tempdir().expect("a directory");
    let zookeeper = ZooKeeper::start(dir.path(), 1).expect("ZooKeeper");
    many_candidates_lead_one_at_a_time(&store(zookeeper.url(), CROWD_TTL), CANDIDATES).await;
    a_thousand_elections_on_one_session(&store(zookeeper.url(), CROWD_TTL)).await;
}

#[tokio::test]
async fn a_crowd_at_postgres() {
    let postgres = postgres();
    many_candidates_lead_one_at_a_time(&store(postgres.url(), CROWD_TTL), CANDIDATES).await;
    a_thousand_elections_on_one_session(&store(postgres.url(), CROWD_TTL)).await;
}

#[tokio::test]
async fn a_crowd_in_a_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}", dir.path().display());
    // Each candidate needs an inotify instance, and Linux allows 128 per user
    // (fs.inotify.max_user_instances).
    let store = StoreConfig { expires: false, ..store(url, CROWD_TTL) };
    many_candidates_lead_one_at_a_time(&store, CANDIDATES / 4).await;
    a_thousand_elections_on_one_session(&store).await;
}

#[tokio::test]
async fn a_crowd_in_this_process() {
    let store = store(String::from("mem://crowd"), CROWD_TTL);
    many_candidates_lead_one_at_a_time(&store, CANDIDATES).await;
    a_thousand_elections_on_one_session(&store).await;
}

//! Compatibility with the data that the first release wrote to other stores: tokens continue from
//! the last one, and completed slots do not run again. `released/record.sh` recorded the fixtures.

use std::{fs, path::Path, process::Command, time::Duration};

use tenure::{Elector, Taken, Token};
use tenure_testkit::{
    TEST_TIMEOUT, assert_safe,
    servers::{Etcd, Postgres, Redis, ZooKeeper},
};

const FIXTURE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released/e6d43ea");
/// The slot of `nightly` that was already taken.
const COMPLETED_SLOT: &str = "2026-12-17";

fn unpack(name: &str, to: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--no-same-owner", "--file"]);
    let status = tar.arg(Path::new(FIXTURE_DIR).join(name)).arg("--directory").arg(to).status();
    assert!(status.expect("tar").success(), "{name}");
}

/// The last token that the released version granted in this store.
fn last_recorded_token(store: &str) -> u64 {
    let tokens = fs::read_to_string(Path::new(FIXTURE_DIR).join("tokens")).expect("tokens");
    let token = tokens.lines().find_map(|line| line.strip_prefix(store)?.trim().parse().ok());
    token.unwrap_or_else(|| panic!("no token of {store} in {tokens:?}"))
}

async fn assert_elections_continue(store: &str, url: &str) {
    let builder = Elector::builder().ttl(Duration::from_secs(1));
    let elector = builder.connect(url).await.unwrap_or_else(|error| panic!("{url}: {error}"));
    let lead = async |election: &str| {
        let mut campaign = elector.campaign(election, "new").start().expect("a campaign");
        let elected = tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await;
        let leadership = elected.expect("a leader in time").expect("a leader");
        (campaign, leadership)
    };
    let (_billing, leadership) = lead("billing").await;
    let last = last_recorded_token(store);
    assert_safe!(leadership.token() > Token::new(last), "{:?} after {last}", leadership.token());
    let (_nightly, leadership) = lead("nightly").await;
    match leadership.take(COMPLETED_SLOT).await.expect("an answer") {
        Taken::Before(slot) => assert_eq!(slot.name.as_str(), COMPLETED_SLOT),
        Taken::Ours => panic!("a completed slot was taken again"),
    }
    elector.close();
}

#[tokio::test]
async fn continues_from_released_file_data() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack("file.tar.gz", dir.path());
    assert_elections_continue(
        "file",
        &format!("file://{}", dir.path().join("elections").display()),
    )
    .await;
}

#[tokio::test]
async fn continues_from_released_redis_data() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::copy(format!("{FIXTURE_DIR}/redis.rdb"), dir.path().join("dump.rdb")).expect("a copy");
    let redis = Redis::start(dir.path(), &["save", ""]).expect("Redis");
    assert_elections_continue("redis", &redis.url_for(Duration::from_secs(1))).await;
}

#[tokio::test]
async fn continues_from_released_etcd_data() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack("etcd.tar.gz", dir.path());
    let etcd = Etcd::start(dir.path(), 1).expect("etcd");
    assert_elections_continue("etcd", &etcd.url()).await;
}

#[tokio::test]
async fn continues_from_released_zookeeper_data() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack("zookeeper.tar.gz", dir.path());
    let zookeeper = ZooKeeper::start(dir.path(), 1).expect("ZooKeeper");
    assert_elections_continue("zookeeper", &zookeeper.url()).await;
}

#[tokio::test]
async fn continues_from_released_postgres_data() {
    let postgres = Postgres::start(&[]).expect("PostgreSQL");
    let dump = fs::read_to_string(format!("{FIXTURE_DIR}/postgres.sql")).expect("a dump");
    postgres.sql(&dump).expect("restored");
    assert_elections_continue("postgres", &postgres.url()).await;
}

//! What the first release left behind in other stores is understood: tokens go on from the last
//! one, and work that was done is not done again. `released/record.sh` recorded it.

use std::{fs, path::Path, process::Command, time::Duration};

use tenure::{Elector, Taken, Token};
use tenure_testkit::{
    PATIENCE, assert_safe,
    servers::{Etcd, Postgres, Redis, ZooKeeper},
};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released/e6d43ea");
/// The work of `nightly` that was done.
const DONE: &str = "2026-12-17";

fn unpack(name: &str, to: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--no-same-owner", "--file"]);
    let done = tar.arg(Path::new(RECORDED).join(name)).arg("--directory").arg(to).status();
    assert!(done.expect("tar").success(), "{name}");
}

/// The last token that the released program gave in this store.
fn recorded(store: &str) -> u64 {
    let tokens = fs::read_to_string(Path::new(RECORDED).join("tokens")).expect("tokens");
    let token = tokens.lines().find_map(|line| line.strip_prefix(store)?.trim().parse().ok());
    token.unwrap_or_else(|| panic!("no token of {store} in {tokens:?}"))
}

async fn goes_on(store: &str, url: &str) {
    let builder = Elector::builder().ttl(Duration::from_secs(1));
    let elector = builder.connect(url).await.unwrap_or_else(|error| panic!("{url}: {error}"));
    let lead = async |election: &str| {
        let mut campaign = elector.campaign(election, "new").start().expect("a campaign");
        let elected = tokio::time::timeout(PATIENCE, campaign.elected()).await;
        let leadership = elected.expect("a leader in time").expect("a leader");
        (campaign, leadership)
    };
    let (_billing, leadership) = lead("billing").await;
    let last = recorded(store);
    assert_safe!(leadership.token() > Token::new(last), "{:?} after {last}", leadership.token());
    let (_nightly, leadership) = lead("nightly").await;
    match leadership.take(DONE).await.expect("an answer") {
        Taken::Before(slot) => assert_eq!(slot.name.as_str(), DONE),
        Taken::Ours => panic!("what was done is done again"),
    }
    elector.close();
}

#[tokio::test]
async fn elections_in_released_files_go_on() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack("file.tar.gz", dir.path());
    goes_on("file", &format!("file://{}", dir.path().join("elections").display())).await;
}

#[tokio::test]
async fn elections_in_a_released_redis_go_on() {
    let dir = tempfile::tempdir().expect("a directory");
    fs::copy(format!("{RECORDED}/redis.rdb"), dir.path().join("dump.rdb")).expect("a copy");
    let redis = Redis::start(dir.path(), &["save", ""]).expect("Redis");
    goes_on("redis", &redis.url_for(Duration::from_secs(1))).await;
}

#[tokio::test]
async fn elections_in_a_released_etcd_go_on() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack("etcd.tar.gz", dir.path());
    let etcd = Etcd::start(dir.path(), 1).expect("etcd");
    goes_on("etcd", &etcd.url()).await;
}

#[tokio::test]
async fn elections_in_a_released_zookeeper_go_on() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack("zookeeper.tar.gz", dir.path());
    let zookeeper = ZooKeeper::start(dir.path(), 1).expect("ZooKeeper");
    goes_on("zookeeper", &zookeeper.url()).await;
}

#[tokio::test]
async fn elections_in_a_released_postgres_go_on() {
    let postgres = Postgres::start(&[]).expect("PostgreSQL");
    let dump = fs::read_to_string(format!("{RECORDED}/postgres.sql")).expect("a dump");
    postgres.sql(&dump).expect("restored");
    goes_on("postgres", &postgres.url()).await;
}

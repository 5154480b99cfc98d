//! Common forms of Redis URLs, with the special characters that generated passwords contain.

use std::time::Duration;

use tenure::Elector;
use tenure_testkit::{
    TEST_TIMEOUT,
    servers::{Redis, Sentinels},
};

use super::IN_MEMORY;

const TTL: Duration = Duration::from_millis(800);

async fn assert_can_lead(url: &str) {
    let elector = Elector::builder().ttl(TTL).connect(url).await;
    let elector = elector.unwrap_or_else(|error| panic!("{url}: {error}"));
    let mut campaign = elector.campaign("e", "c").start().expect("a campaign");
    let elected = tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await;
    elected.expect("in time").expect("a grant").resign();
}

#[tokio::test]
async fn all_url_forms_reach_same_redis() {
    for password in ["Qxv/W7zk", "Qxv#W7zk+a==", "Qxv?W7zk", "Qxv@W7zk"] {
        let dir = tempfile::tempdir().expect("a directory");
        let socket = dir.path().join("redis.sock").display().to_string();
        let options = [&IN_MEMORY[..], &["requirepass", password, "unixsocket", &socket]].concat();
        let redis = Redis::start(dir.path(), &options).expect("Redis");
        let address = format!("127.0.0.1:{}", redis.port());
        for url in [
            format!("redis://:{password}@{address}/0?longest=800ms"),
            format!("redis://default:{password}@{address}?db=1&longest=800ms"),
            format!("redis://{password}@{address}?longest=800ms"),
            format!("valkey://default:{password}@{address}/0?longest=800ms"),
            format!(" \"redis://:{password}@{address}?longest=800ms\"\r\n"),
            format!("unix://:{password}@{socket}?longest=800ms"),
            format!("redis+unix://:{password}@{socket}?longest=800ms"),
        ] {
            assert_can_lead(&url).await;
        }
        let wrong = Elector::connect(&format!("redis://:{password}x@{address}")).await;
        let wrong = wrong.expect_err("a wrong password").to_string();
        assert!(!wrong.contains("Qxv") && !wrong.contains("W7zk"), "{wrong}");
    }
    // A URL with a user name, for a server that needs no password.
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &IN_MEMORY).expect("Redis");
    assert_can_lead(&format!("redis://joe@127.0.0.1:{}?longest=800ms", redis.port())).await;
}

/// As container images configure it, the sentinels share the servers' password. These sentinels
/// also deny `SENTINEL MYID`.
#[tokio::test]
async fn sentinels_with_a_password() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Sentinels::start_with_password(dir.path(), "sesame").expect("Redis under Sentinel");
    let url = group.url();
    let hosts = url.trim_start_matches("redis+sentinel://").trim_end_matches("/mymaster");
    assert_can_lead(&format!("redis+sentinel://:sesame@{hosts}/mymaster?longest=800ms")).await;
    assert_can_lead(&format!(
        "redis-sentinel://:sesame@{hosts}/0?sentinel_password=sesame&longest=800ms#mymaster"
    ))
    .await;
    for wrong in [
        format!("redis+sentinel://:other@{hosts}/mymaster"),
        format!("redis+sentinel://:sesame@{hosts}/mymaster?sentinel_password=other"),
        url.clone(),
    ] {
        let refused = Elector::connect(&wrong).await.expect_err("a wrong password");
        assert!(!refused.is_retryable(), "{refused}");
        assert!(refused.to_string().contains("password"), "{refused}");
        assert!(!refused.to_string().contains("other"), "{refused}");
    }
}

#[tokio::test]
async fn custom_client_reaches_same_election_as_url() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join("redis.sock").display().to_string();
    let options = [&IN_MEMORY[..], &["requirepass", "Qxv", "unixsocket", &socket]].concat();
    let redis = Redis::start(dir.path(), &options).expect("Redis");
    let url = format!("redis://:Qxv@127.0.0.1:{}/3", redis.port());
    let connect_with = |url: &str, settings: &'static str| {
        let client = tenure_redis::Client::open(url).expect("a client");
        Elector::builder().ttl(TTL * 4).connect_redis(client, settings)
    };
    let settings = "prefix=own&longest=4s";
    let other = Elector::connect(&format!("{url}?prefix=own")).await.expect("an observer");
    for url in [url.clone(), format!("redis+unix://{socket}?db=3&pass=Qxv")] {
        let elector = connect_with(&url, settings).await.expect("an elector");
        let mut campaign = elector.campaign("e", "c").start().expect("a campaign");
        let elected = tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await;
        let leadership = elected.expect("in time").expect("a grant");
        let seen = other.leader("e").await.expect("an answer");
        assert_eq!(seen.view.leader().map(|leader| leader.token), Some(leadership.token()));
    }
    connect_with(&url, "").await.expect("no settings");
    for (url, settings) in [(url.replace("Qxv", "Qxw"), ""), (url, "require=one-holder")] {
        let refused = connect_with(&url, settings).await.expect_err("a refusal").to_string();
        assert!(!refused.contains("Qx"), "{refused}");
    }
}

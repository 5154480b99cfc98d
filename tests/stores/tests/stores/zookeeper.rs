//! ZooKeeper: the conformance suite on one and three servers, and failures of servers, sessions,
//! znodes and authentication.

mod restarts;
mod setups;

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use tenure::{Elector, Error};
use tenure_core::{
    ElectionName,
    backend::{AcquireRequest, Backend, Change, ConnectMode, StoreError},
};
use tenure_testkit::{
    TEST_TIMEOUT, assert_safe,
    proxy::Proxy,
    servers::{ZooKeeper, free_port},
    suite::{
        Group, assert_expired, check_conformance, never_two_leaders_during,
        unresponsive_store_expires_lease, unresponsive_store_has_no_known_leader,
    },
};
use zookeeper_client::Client;

use crate::{acquire_request, candidate, connect_options, foreign_server, store, wait_for_change};

const TTL: Duration = Duration::from_secs(1);

fn start(dir: &Path, servers: usize) -> ZooKeeper {
    ZooKeeper::start(dir, servers).unwrap_or_else(|error| panic!("{error}"))
}

async fn backend(url: &str, ttl: Duration) -> Arc<dyn Backend> {
    let connect = connect_options(url, 0x1234_5678_9abc_def0, ttl, Duration::from_secs(5));
    tenure_zookeeper::connect(&connect, ConnectMode::Normal)
        .await
        .unwrap_or_else(|error| panic!("{error}"))
}

async fn connect_error(url: &str) -> String {
    match Elector::builder().ttl(TTL).timeout(TTL * 2).connect(url).await {
        Err(Error::Store(error)) => error.to_string(),
        other => panic!("{url}: {other:?}"),
    }
}

async fn client(zookeeper: &ZooKeeper) -> Client {
    Client::connect(&zookeeper.hosts()).await.expect("a client")
}

conformance_tests!(one_server_conforms, three_servers_conform);

async fn one_server_conforms(group: Group) {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    // The client library reconnects, with backoff, after being idle for a quarter of the session
    // timeout. So a 450 ms JVM pause can lose a one-second lease.
    check_conformance(&store(zookeeper.url(), TTL * 2), group).await;
}

/// Regression: reading many elections took a round trip for each, and timed out on a slow server.
#[tokio::test]
async fn many_elections_are_read_in_a_few_round_trips() {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    let ttl = TTL * 4;
    let holder = Elector::builder().ttl(ttl).connect(&zookeeper.url()).await.unwrap();
    let mut held = Vec::new();
    for number in 0..50 {
        let mut campaign = holder.campaign(&format!("e{number}"), "c").start().unwrap();
        held.push((campaign.elected().await.unwrap(), campaign));
    }
    let proxy = Proxy::start(zookeeper.port()).unwrap();
    let url = proxy.url(&zookeeper.url(), zookeeper.port());
    let reader = Elector::builder().ttl(ttl).connect(&url).await.unwrap();
    // Fifty round trips then take longer than the timeout of 3.6 s.
    proxy.set_delay(Duration::from_millis(40));
    assert_eq!(reader.elections("e").await.unwrap().len(), 50);
}

async fn three_servers_conform(group: Group) {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 3);
    check_conformance(&store(zookeeper.url(), TTL * 2), group).await;
}

#[test]
fn server_restart_causes_no_second_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut zookeeper = start(dir.path(), 1);
    let store = store(zookeeper.url(), TTL * 3);
    never_two_leaders_during(&store, "restarted", || {
        zookeeper.kill(0);
        zookeeper.restart(0).unwrap();
    });
}

#[test]
fn killing_ensemble_leader_causes_no_second_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut zookeeper = start(dir.path(), 3);
    let store = store(zookeeper.url(), TTL * 3);
    for round in 0..2 {
        let mut killed = 0;
        never_two_leaders_during(&store, &format!("leader-{round}"), || {
            killed = zookeeper.leader().expect("the ensemble has a leader");
            zookeeper.kill(killed);
        });
        zookeeper.restart(killed).unwrap();
    }
}

#[test]
fn unresponsive_server_expires_lease() {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    let signal = |signal| zookeeper.signal(signal);
    unresponsive_store_expires_lease(&store(zookeeper.url(), TTL), "silent", signal);
    unresponsive_store_has_no_known_leader(&store(zookeeper.url(), TTL), signal);
}

/// Regression: expiry of the read-only session counted as a rejection. That is fatal while
/// connecting, for a job that takes its slot, and for a command that does not wait.
#[tokio::test]
async fn expired_read_session_is_retryable() {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    let backend = backend(&zookeeper.url(), TTL).await;
    let look = || backend.look(vec![ElectionName::new("e").unwrap()]);
    zookeeper.signal(Signal::STOP);
    // The client library abandons the session after 7/5 of its timeout.
    let paused = Instant::now();
    while paused.elapsed() < TTL * 2 {
        let error = look().await.unwrap_err();
        assert!(matches!(error, StoreError::Unavailable { .. }), "{error:?}");
    }
    zookeeper.signal(Signal::CONT);
    while let Err(error) = look().await {
        assert!(paused.elapsed() < TEST_TIMEOUT, "{error}");
    }
}

#[tokio::test]
async fn deleting_znode_ends_tenure() {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    let store = store(zookeeper.url(), TTL * 2);
    let holder = candidate(&store.url, "deleted/x", "c", store.ttl);
    let elected = holder.wait_for("elected");
    let client = client(&zookeeper).await;
    let parent = "/tenure/elections/deleted!x";
    for child in client.list_children(parent).await.unwrap() {
        client.delete(&format!("{parent}/{child}"), None).await.unwrap();
    }
    let lost = holder.wait_for("lost");
    assert_eq!((lost.event.as_str(), lost.token), ("lost:ended", elected.token));
    let reelected = holder.wait_for("elected");
    assert_safe!(reelected.token > elected.token);
}

#[tokio::test]
async fn tokens_increase_when_election_is_recreated() {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    let backend = backend(&zookeeper.url(), TTL * 4).await;
    let request = acquire_request(1, "anew", TTL * 4);
    backend.open(request.session, request.ttl).await.unwrap();
    let mut last = None;
    for _ in 0..3 {
        let state = backend.acquire(request.clone()).await.unwrap();
        let token = state.token_of(request.session);
        assert_safe!(token > last, "{token:?} after {last:?}");
        last = token;
        backend.withdraw(request.session, request.election.clone()).await.unwrap();
        // Delete the parent, as ZooKeeper does with a container that has been empty for a while.
        // The candidates' sequence numbers restart.
        client(&zookeeper).await.delete("/tenure/elections/anew", None).await.unwrap();
        let looked = backend.look(vec![request.election.clone()]).await.unwrap();
        assert_eq!(looked[0].holder, None);
    }
}

#[tokio::test]
async fn observer_sees_each_change_and_waiter_watches_predecessor() {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    let watching = backend(&zookeeper.url(), TTL * 4).await;
    let contending = backend(&zookeeper.url(), TTL * 4).await;
    let one = acquire_request(1, "heard", TTL * 4);
    let two = acquire_request(2, "heard", TTL * 4);
    let three = acquire_request(3, "heard", TTL * 4);
    let changed = Change::Elections(vec![one.election.clone()]);
    let look = async || watching.look(vec![one.election.clone()]).await.unwrap().remove(0);
    watching.follow(one.election.clone());
    contending.follow(one.election.clone());
    assert_eq!(look().await.holder, None);
    let opened_at = Instant::now();
    for request in [&one, &two, &three] {
        contending.open(request.session, request.ttl).await.unwrap();
    }
    let position = async |request: &AcquireRequest| {
        let state = contending.acquire(request.clone()).await.unwrap();
        if state.token_of(request.session).is_some() {
            assert_expired(opened_at, TTL * 4);
        }
        state.position
    };
    // Creates the election's znode, then its first candidate's.
    contending.acquire(one.clone()).await.unwrap();
    wait_for_change(&*watching, "a first candidate", &changed).await;
    let led = look().await;
    assert!(led.token_of(one.session).is_some(), "{led:?}");
    assert_eq!(position(&two).await, 1);
    assert_eq!(position(&three).await, 2);
    // The middle candidate leaves, which notifies only the last one.
    contending.withdraw(two.session, two.election.clone()).await.unwrap();
    wait_for_change(&*contending, "the one before it", &changed).await;
    assert_eq!(position(&three).await, 1);
    contending.withdraw(one.session, one.election.clone()).await.unwrap();
    wait_for_change(&*contending, "the leader's end", &changed).await;
    let next = contending.acquire(three.clone()).await.unwrap();
    assert!(next.token_of(three.session).is_some(), "{next:?}");
    wait_for_change(&*watching, "the leader's end", &changed).await;
    let led = look().await;
    assert!(led.token_of(three.session).is_some(), "{led:?}");
    assert!(led.revision >= next.revision);
}

/// Regression: the candidacy of a lost session was never forgotten, and a candidate does not watch
/// the leader.
#[tokio::test]
async fn next_leader_is_reported_after_session_loss() {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    let lost = backend(&zookeeper.url(), TTL).await;
    let next = backend(&zookeeper.url(), TTL * 4).await;
    let one = acquire_request(1, "lost", TTL);
    let two = acquire_request(2, "lost", TTL * 4);
    lost.follow(one.election.clone());
    lost.open(one.session, one.ttl).await.unwrap();
    assert!(lost.acquire(one.clone()).await.unwrap().token_of(one.session).is_some());
    // The session is neither renewed nor closed.
    wait_for_change(&*lost, "the end of its session", &Change::Gone(one.session)).await;
    let look = async || lost.look(vec![one.election.clone()]).await.unwrap().remove(0);
    while look().await.holder.is_some() {}
    next.open(two.session, two.ttl).await.unwrap();
    next.acquire(two.clone()).await.unwrap();
    wait_for_change(&*lost, "the next leader", &Change::Elections(vec![one.election.clone()]))
        .await;
    assert!(look().await.token_of(two.session).is_some());
}

/// Regression: a session was renewed with a write, as if the server were still standalone. A write
/// does not prove that a follower has reported the session to its leader.
#[tokio::test]
async fn renewal_waits_for_follower_report_after_ensemble_grows() {
    let dir = tempfile::tempdir().unwrap();
    let mut zookeeper = start(dir.path(), 1);
    let backend = backend(&zookeeper.url(), TTL * 4).await;
    zookeeper.add_server().unwrap();
    let one = acquire_request(1, "grown", TTL * 4);
    backend.open(one.session, one.ttl).await.unwrap();
    let started = Instant::now();
    assert_eq!(backend.renew(one.session, Vec::new()).await, Ok(Vec::new()));
    // Half a tick of 200 ms.
    assert_safe!(started.elapsed() >= TTL / 10, "renewed after {:?}", started.elapsed());
}

#[tokio::test]
async fn auth_failures_are_diagnosed() {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    let hosts = zookeeper.hosts();
    let url = format!("zk://worker:word%401@{hosts}/jobs");
    let elector = Elector::builder().ttl(TTL).connect(&url).await;
    let elector = elector.unwrap_or_else(|error| panic!("{error}"));
    assert!(!format!("{elector:?}").contains("word@1"), "its password is shown");
    let mut campaign = elector.campaign("e", "c").start().unwrap();
    let leadership = campaign.elected().await.unwrap();
    for other in ["worker:wrong@", "guest:word%401@", ""] {
        let message = connect_error(&format!("zk://{other}{hosts}/jobs")).await;
        assert!(message.contains("check the user and the password"), "{other}: {message}");
    }
    assert!(leadership.check().is_ok());
}

#[tokio::test]
async fn unreachable_foreign_or_quorumless_server_is_diagnosed() {
    let port = free_port().unwrap();
    let down = connect_error(&format!("zk://127.0.0.1:{port}")).await;
    assert!(down.contains("refused") && down.contains("is it running"), "{down}");

    let port = foreign_server(b"-ERR unknown command\r\n", 64);
    let other = connect_error(&format!("zk://127.0.0.1:{port}")).await;
    assert!(other.contains("is not ZooKeeper"), "{other}");

    let dir = tempfile::tempdir().unwrap();
    let mut zookeeper = start(dir.path(), 3);
    zookeeper.kill(0);
    zookeeper.kill(1);
    // The last server stops serving once it notices the lost quorum.
    let url = zookeeper.url();
    let message = loop {
        let connected = Elector::builder().ttl(TTL).timeout(TTL * 2).connect(&url);
        match connected.await {
            Err(Error::Store(error)) => break error.to_string(),
            Err(error) => panic!("{error}"),
            Ok(_) => {}
        }
    };
    assert!(message.contains("quorum"), "{message}");
}

#[tokio::test]
async fn ttl_outside_session_limits_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    match Elector::builder().ttl(TTL / 10).connect(&zookeeper.url()).await {
        Err(Error::TtlTooShort { shortest, .. }) => assert!(shortest > TTL / 10),
        other => panic!("{other:?}"),
    }
    let long = Elector::builder().ttl(TTL * 60).connect(&zookeeper.url()).await;
    let message = long.map(|_| ()).unwrap_err().to_string();
    assert!(message.contains("maxSessionTimeout"), "{message}");
}

//! Servers that come back with other limits, or without their data.

use std::time::{Duration, Instant};

use tenure_core::backend::StoreError;
use tenure_testkit::{
    TEST_TIMEOUT, assert_safe,
    proxy::{Direction, Proxy},
    servers::ZooKeeper,
};
use tokio::time::{sleep, timeout};

use super::{TTL, backend, start};
use crate::acquire_request;

const LONG_SESSIONS: &str = "maxSessionTimeout=600000";
const SHORT_SESSIONS: &str = "maxSessionTimeout=1000";

async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let polling = async {
        while !condition() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TEST_TIMEOUT, polling).await.expect(description);
}

/// Regression: the server shortened the session when its client reconnected, and ended it within the lease.
#[tokio::test]
async fn session_outlasts_its_lease_after_the_limit_is_lowered() {
    lower_the_limit_and_cut_off_the_holder(true).await;
}

/// The holder cannot learn the new timeout, so it is too late to check it after the reconnect.
#[tokio::test]
async fn session_outlasts_its_lease_if_the_response_to_the_reconnect_is_lost() {
    lower_the_limit_and_cut_off_the_holder(false).await;
}

async fn lower_the_limit_and_cut_off_the_holder(sees_responses: bool) {
    let dir = tempfile::tempdir().unwrap();
    let mut zookeeper = ZooKeeper::start_with(dir.path(), 1, LONG_SESSIONS).unwrap();
    let proxy = Proxy::start(zookeeper.port()).unwrap();
    let ttl = TTL * 600;
    let holder = backend(&proxy.url(&zookeeper.url(), zookeeper.port()), ttl).await;
    let held = acquire_request(1, "e", ttl);
    holder.open(held.session, held.ttl).await.unwrap();
    assert!(holder.acquire(held.clone()).await.unwrap().token_of(held.session).is_some());

    // The reconnect waits in the proxy until the server is back.
    let connections = proxy.connection_count();
    proxy.cut_connections(connections..u32::MAX);
    zookeeper.restart_with(0, SHORT_SESSIONS).unwrap();
    wait_until("a reconnect", || proxy.connection_count() > connections + 1).await;
    proxy.heal(Direction::Up);
    if sees_responses {
        proxy.heal(Direction::Down);
    }
    sleep(TTL / 2).await;
    proxy.blackhole();

    sleep(TTL * 2).await;
    let reader = backend(&zookeeper.url(), TTL).await;
    let state = reader.look(vec![held.election.clone()]).await.unwrap().remove(0);
    assert_safe!(state.token_of(held.session).is_some(), "the election is free within the lease");
}

/// Behind a load balancer, the server whose limit was probed need not be the one that resumes the session.
#[tokio::test]
async fn session_ends_if_a_server_shortens_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut zookeeper = ZooKeeper::start_with(dir.path(), 2, LONG_SESSIONS).unwrap();
    zookeeper.restart_with(1, "maxSessionTimeout=4000").unwrap();
    let balancer = Proxy::start(zookeeper.port()).unwrap();
    let ttl = TTL * 6;
    let holder = backend(&format!("zk://127.0.0.1:{}?tick=200ms", balancer.port()), ttl).await;
    let held = acquire_request(1, "e", ttl);
    holder.open(held.session, held.ttl).await.unwrap();

    // Cut the session's connection, and delay the one that replaces it. The probe after that passes.
    let connections = balancer.connection_count();
    balancer.cut_connections(connections - 1..connections + 1);
    wait_until("a reconnect", || balancer.connection_count() > connections).await;
    sleep(TTL / 5).await;
    balancer.fail_over_to(zookeeper.port_of(1));
    balancer.release_held();
    balancer.heal(Direction::Up);
    balancer.heal(Direction::Down);

    let ended = async {
        loop {
            match holder.renew(held.session, Vec::new()).await {
                Err(StoreError::NoSession { .. }) => return,
                result => assert_safe!(result.is_err(), "a shortened session was renewed"),
            }
        }
    };
    timeout(TEST_TIMEOUT, ended).await.expect("the end of the session");
}

/// Regression: nobody created the parent nodes again, so no session could be opened.
#[tokio::test]
async fn emptied_server_elects_again_after_the_last_leaders_lease() {
    // A process that starts after the loss creates the parent nodes, which must not hide the loss.
    for has_newcomer in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut zookeeper = start(dir.path(), 1);
        let leader = backend(&zookeeper.url(), TTL * 4).await;
        let standby = backend(&zookeeper.url(), TTL * 2).await;
        let (held, waiting) = (acquire_request(1, "e", TTL * 4), acquire_request(2, "e", TTL * 2));
        for (backend, request) in [(&leader, &held), (&standby, &waiting)] {
            backend.open(request.session, request.ttl).await.unwrap();
            backend.acquire(request.clone()).await.unwrap();
        }
        zookeeper.erase(0).unwrap();
        zookeeper.restart(0).unwrap();
        if has_newcomer {
            backend(&zookeeper.url(), TTL * 2).await;
        }

        let restarted_at = Instant::now();
        let elected = async {
            for session in 3.. {
                let request = acquire_request(session, "e", TTL * 2);
                if standby.open(request.session, request.ttl).await.is_ok()
                    && let Ok(state) = standby.acquire(request.clone()).await
                    && state.token_of(request.session).is_some()
                {
                    return;
                }
                let _ = standby.close(request.session).await;
                sleep(TTL / 10).await;
            }
        };
        timeout(TEST_TIMEOUT, elected).await.expect("a new leader");
        let waited = restarted_at.elapsed();
        assert_safe!(
            waited >= held.ttl.get(),
            "elected after {waited:?}; newcomer: {has_newcomer}"
        );
    }
}

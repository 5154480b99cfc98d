//! A withdrawal releases a grant that the candidate never learned of, but does not end its later
//! tenures.

use std::{sync::Arc, time::Instant};

use tenure_core::backend::{AcquireRequest, Backend, ConnectMode, HeldLease};
use tenure_testkit::{
    TEST_TIMEOUT,
    proxy::Proxy,
    servers::{Etcd, ZooKeeper},
    suite::assert_expired,
};

use super::{TTL, postgres, redis};
use crate::{connect_options, first_request};

/// Drives a backend directly, with no background retries or renewals.
pub(super) struct Contender {
    pub(super) backend: Arc<dyn Backend>,
    pub(super) request: AcquireRequest,
}

impl Contender {
    pub(super) async fn connect_to(url: &str, process: u64) -> Self {
        let connect = connect_options(url, process, TTL, TTL);
        let backend = match connect.url.scheme() {
            "redis" => tenure_redis::connect(&connect).await,
            "postgres" => tenure_postgres::connect(&connect, ConnectMode::Normal).await,
            "etcd" => tenure_etcd::connect(&connect).await,
            _ => tenure_zookeeper::connect(&connect, ConnectMode::Normal).await,
        };
        let backend = backend.unwrap_or_else(|error| panic!("{url}: {error}"));
        let request = first_request(&connect, "withdrawn");
        backend.open(request.session, request.ttl).await.expect("a session");
        Self { backend, request }
    }

    pub(super) async fn acquire_until_elected(&self) -> HeldLease {
        let elected = async {
            loop {
                let state = self.backend.acquire(self.request.clone()).await.ok();
                let AcquireRequest { session, election, ttl, .. } = self.request.clone();
                if let Some(token) = state.and_then(|state| state.token_of(session)) {
                    return HeldLease { session, election, token, ttl };
                }
                tokio::time::sleep(TTL / 64).await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, elected).await.expect("the election stays vacant")
    }

    /// Retries the withdrawal until it is acknowledged.
    pub(super) async fn withdraw(&self) {
        let acknowledged = async {
            let AcquireRequest { session, election, .. } = &self.request;
            while self.backend.withdraw(*session, election.clone()).await.is_err() {
                tokio::time::sleep(TTL / 64).await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, acknowledged).await.expect("an answer");
    }
}

/// Regression: an acquire request won but its response was lost, and nobody else could lead until that lease
/// expired.
async fn check_withdrawal_releases_grant(url: &str) {
    let contender = Contender::connect_to(url, 1).await;
    contender.acquire_until_elected().await;
    contender.withdraw().await;
    let state = contender.backend.look(vec![contender.request.election.clone()]).await;
    assert_eq!(state.expect("an answer")[0].holder, None, "{url}");
}

/// Regression: an unacknowledged withdrawal was retried, and the session then won again. The
/// delayed first withdrawal ended the new tenure, so there were two leaders until the next renewal.
async fn check_late_withdrawal_spares_later_tenure(url: &str, port: u16) {
    let proxy = Proxy::start(port).expect("a proxy");
    let contender = Contender::connect_to(&proxy.url(url, port), 2).await;
    contender.acquire_until_elected().await;
    proxy.hold_requests();
    contender.withdraw().await;
    let mut renewed_at = Instant::now();
    let lease = contender.acquire_until_elected().await;
    proxy.release_held();
    for _ in 0..8 {
        tokio::time::sleep(TTL / 8).await;
        let sent_at = Instant::now();
        let lapsed = contender.backend.renew(lease.session, vec![lease.clone()]).await;
        if !lapsed.expect("an answer").is_empty() {
            assert_expired(renewed_at, TTL);
            panic!("the lease expired");
        }
        renewed_at = sent_at;
    }
}

#[tokio::test]
async fn withdrawal_with_redis() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = redis(dir.path());
    check_withdrawal_releases_grant(&redis.url_for(TTL)).await;
    check_late_withdrawal_spares_later_tenure(&redis.url_for(TTL), redis.port()).await;
}

#[tokio::test]
async fn withdrawal_with_postgres() {
    let postgres = postgres();
    check_withdrawal_releases_grant(&postgres.url()).await;
    // A notification to the departed client would close its connection before the late request
    // arrives.
    let url = format!("{}&listen=no", postgres.url());
    check_late_withdrawal_spares_later_tenure(&url, postgres.port()).await;
}

/// No late-withdrawal check here: each candidacy has its own key in etcd, and its own znode in
/// ZooKeeper.
#[tokio::test]
async fn withdrawal_with_etcd() {
    let dir = tempfile::tempdir().expect("a directory");
    let etcd = Etcd::start(dir.path(), 1).expect("etcd");
    check_withdrawal_releases_grant(&etcd.url()).await;
}

#[tokio::test]
async fn withdrawal_with_zookeeper() {
    let dir = tempfile::tempdir().expect("a directory");
    let zookeeper = ZooKeeper::start(dir.path(), 1).expect("ZooKeeper");
    check_withdrawal_releases_grant(&zookeeper.url()).await;
}

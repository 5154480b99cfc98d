//! Redis loses its data, including a lease much longer than those of the remaining candidates.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tenure_core::{
    Token,
    backend::{Backend, Connect, ConnectError, StoreError},
};
use tenure_testkit::{TEST_TIMEOUT, assert_safe, servers::Redis};

use super::IN_MEMORY;
use crate::{connect_options, first_request};

const LONG: Duration = Duration::from_secs(2);
const SHORT: Duration = Duration::from_millis(300);

fn connect(url: &str, process: u64, ttl: Duration) -> Connect {
    connect_options(url, process, ttl, TEST_TIMEOUT)
}

async fn acquire_request(
    backend: &Arc<dyn Backend>,
    connect: &Connect,
) -> Result<(Option<Token>, Option<Duration>), StoreError> {
    let request = first_request(connect, "e");
    let session = request.session;
    let state = backend.acquire(request).await?;
    Ok((state.token_of(session), state.again))
}

async fn elected(url: &str, process: u64, ttl: Duration) -> (Arc<dyn Backend>, Token) {
    let connect = connect(url, process, ttl);
    let backend = tenure_redis::connect(&connect).await.expect("Redis");
    loop {
        match acquire_request(&backend, &connect).await.expect("an answer") {
            (Some(token), _) => return (backend, token),
            (None, retry_after) => {
                tokio::time::sleep(retry_after.expect("when to ask again")).await;
            }
        }
    }
}

/// The holder of the long lease is partitioned, so its lease stays valid locally until it expires.
#[tokio::test]
async fn no_grant_until_lost_lease_would_have_expired() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &IN_MEMORY).expect("Redis");
    let url = redis.url_for(LONG);
    let (_cut_off, token) = elected(&url, 1, LONG).await;
    let granted = Instant::now();
    redis.cli(&["FLUSHALL"]).expect("an answer");
    let (_, next) = elected(&url, 2, SHORT).await;
    assert_safe!(next > token);
    assert_safe!(granted.elapsed() >= LONG, "two leaders: {:?} of {LONG:?}", granted.elapsed());
}

#[tokio::test]
async fn ttl_above_maximum_is_rejected() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &IN_MEMORY).expect("Redis");
    // Without `longest=` in the URL, the maximum is 10 s.
    for (url, ttl) in [(redis.url(), Duration::from_secs(11)), (redis.url_for(SHORT), LONG)] {
        let connect = connect(&url, 1, ttl);
        match tenure_redis::connect(&connect).await {
            Err(ConnectError::Unusable { why, .. }) => {
                let advice = format!("longest={}ms", ttl.as_millis());
                assert!(why.contains(&advice), "{why}");
            }
            other => panic!("{other:?}"),
        }
        // A read-only elector has no lease.
        let read_only = Connect { only_looks: true, ..connect };
        assert!(tenure_redis::connect(&read_only).await.is_ok());
    }
    // All candidates must agree on the maximum. The leader is not affected.
    let (_holder, _) = elected(&redis.url_for(LONG), 1, SHORT).await;
    let other = connect(&redis.url_for(SHORT), 2, SHORT);
    let backend = tenure_redis::connect(&other).await.expect("Redis");
    let refused = acquire_request(&backend, &other).await.expect_err("a mismatched maximum ttl");
    assert!(refused.to_string().contains("maximum lease of 2s"), "{refused}");
}

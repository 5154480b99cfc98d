//! Redis loses its data, and with it a lease that is much longer than those of the candidates that
//! are left.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tenure_core::{
    CandidateId, ElectionName, Incarnation, SessionId, Token, Value,
    backend::{Backend, Bid, Connect, ConnectError, StoreError},
    timing::Ttl,
};
use tenure_testkit::{PATIENCE, assert_safe, servers::Redis};

use crate::FLEETING;

const LONG: Duration = Duration::from_secs(2);
const SHORT: Duration = Duration::from_millis(300);

fn connect(url: &str, process: u64, ttl: Duration) -> Connect {
    let (process, ttl) = (Incarnation::from_random(process), Ttl::new(ttl).expect("a ttl"));
    Connect { url: url.into(), process, ttl, timeout: PATIENCE, only_looks: false }
}

async fn bid(
    backend: &Arc<dyn Backend>,
    connect: &Connect,
) -> Result<(Option<Token>, Option<Duration>), StoreError> {
    let session = SessionId { process: connect.process, number: 1 };
    let bid = Bid {
        session,
        election: ElectionName::new("e").expect("a name"),
        candidate: CandidateId::new("c").expect("an id"),
        value: Value::default(),
        ttl: connect.ttl,
    };
    let holding = backend.acquire(bid).await?;
    Ok((holding.token_of(session), holding.again))
}

async fn elected(url: &str, process: u64, ttl: Duration) -> (Arc<dyn Backend>, Token) {
    let connect = connect(url, process, ttl);
    let backend = tenure_redis::connect(&connect).await.expect("Redis");
    loop {
        match bid(&backend, &connect).await.expect("an answer") {
            (Some(token), _) => return (backend, token),
            (None, again) => tokio::time::sleep(again.expect("when to ask again")).await,
        }
    }
}

/// The holder of the long lease is cut off, so it hears of nothing and believes in it until its
/// end.
#[tokio::test]
async fn nobody_leads_beside_a_lease_that_was_forgotten() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &FLEETING).expect("Redis");
    let url = redis.url_for(LONG);
    let (_cut_off, token) = elected(&url, 1, LONG).await;
    let granted = Instant::now();
    redis.ask(&["FLUSHALL"]).expect("an answer");
    let (_, next) = elected(&url, 2, SHORT).await;
    assert_safe!(next > token);
    assert_safe!(granted.elapsed() >= LONG, "two leaders: {:?} of {LONG:?}", granted.elapsed());
}

#[tokio::test]
async fn leases_that_nobody_would_wait_for_are_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &FLEETING).expect("Redis");
    // Without a word in the URL the longest is 10 s.
    for (url, ttl) in [(redis.url(), Duration::from_secs(11)), (redis.url_for(SHORT), LONG)] {
        let connect = connect(&url, 1, ttl);
        match tenure_redis::connect(&connect).await {
            Err(ConnectError::Unusable { why, .. }) => {
                let advice = format!("longest={}ms", ttl.as_millis());
                assert!(why.contains(&advice), "{why}");
            }
            other => panic!("{other:?}"),
        }
        // An elector that only looks has no lease.
        let looks = Connect { only_looks: true, ..connect };
        assert!(tenure_redis::connect(&looks).await.is_ok());
    }
    // All candidates must expect the same; the leader goes on.
    let (_holder, _) = elected(&redis.url_for(LONG), 1, SHORT).await;
    let other = connect(&redis.url_for(SHORT), 2, SHORT);
    let backend = tenure_redis::connect(&other).await.expect("Redis");
    let refused = bid(&backend, &other).await.expect_err("a place beside longer leases");
    assert!(refused.to_string().contains("last up to 2s"), "{refused}");
}

//! An elector has one connection, and a second one only while a renewal or a release needs it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tenure::{Elector, internal::ElectorBuilderExt};
use tenure_core::{
    CandidateId, ElectionName, Incarnation, SessionId, Value,
    backend::{AcquireRequest, Backend, Connect, ConnectMode, HeldLease, RecordKind},
    timing::Ttl,
};
use tenure_test_support::with_timeout;
use tenure_testkit::{assert_safe, proxy::Proxy, servers::Postgres};
use tokio::time::{sleep, timeout};

const TTL: Duration = Duration::from_secs(8);
/// How often a standby with a long lease asks, unless it is notified.
const POLL_INTERVAL: Duration = Duration::from_millis(7500);
const ACTIVITY: &str = "FROM pg_stat_activity WHERE application_name = 'tenure'";

/// A prepared transaction keeps its locks without a connection.
fn server() -> Postgres {
    Postgres::start(&["max_prepared_transactions=1"]).expect("PostgreSQL")
}

/// The URL of a role that may only have this many connections.
fn limited_url(server: &Postgres, limit: u32) -> String {
    let role = format!("CREATE ROLE app LOGIN CONNECTION LIMIT {limit}");
    server.sql(&format!("{role}; GRANT ALL ON SCHEMA public TO app")).expect("a role");
    server.url().replace("postgres@", "app@")
}

/// Waits until `count` of Tenure's connections meet the condition.
async fn wait_for_connections(server: &Postgres, count: u32, condition: &str) {
    let query = format!("SELECT count(*) {ACTIVITY} AND {condition}");
    with_timeout(async {
        while server.sql(&query).expect("a count") != count.to_string() {
            sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
}

/// Acquires an election with a backend, which renews nothing by itself.
pub(super) async fn acquire(url: &str, election: &str) -> (Arc<dyn Backend>, HeldLease) {
    let process = Incarnation::from_random(1);
    let ttl = Ttl::new(TTL).expect("a ttl");
    let connect = Connect { url: url.into(), process, ttl, timeout: TTL, only_looks: false };
    let backend =
        tenure_postgres::connect(&connect, ConnectMode::Normal).await.expect("a database");
    let session = SessionId { process, number: 1 };
    let election = ElectionName::new(election).expect("a name");
    let candidate = CandidateId::new("a").expect("an id");
    let request = AcquireRequest {
        session,
        election: election.clone(),
        candidate,
        value: Value::default(),
        ttl,
    };
    let token =
        backend.acquire(request).await.expect("a grant").token_of(session).expect("a token");
    (backend, HeldLease { session, election, token, ttl })
}

async fn renews(backend: &dyn Backend, lease: &HeldLease) -> bool {
    backend.renew(lease.session, vec![lease.clone()]).await == Ok(Vec::new())
}

/// Locks the slots table, and starts three writes that wait for it.
async fn block_writes(
    server: &Postgres,
    backend: &Arc<dyn Backend>,
    lease: &HeldLease,
    mode: &str,
) {
    let lock = format!("BEGIN; LOCK tenure_lease_slots IN {mode} MODE; PREPARE TRANSACTION 'lock'");
    server.sql(&lock).expect("a lock");
    for _ in 0..3 {
        let (backend, election) = (Arc::clone(backend), lease.election.clone());
        tokio::spawn(async move {
            backend.swap_record(RecordKind::Runs, election, None, Some("r".into())).await
        });
    }
    wait_for_connections(server, 1, "wait_event_type = 'Lock'").await;
}

#[tokio::test]
async fn second_connection_exists_only_while_a_statement_blocks_renewals() {
    let server = server();
    let (backend, lease) = acquire(&server.url(), "e").await;
    let read = || backend.read_record(RecordKind::Runs, lease.election.clone());
    assert!(tokio::join!(read(), read(), renews(&*backend, &lease)).2);
    assert_eq!(server.sql(&format!("SELECT count(*) {ACTIVITY}")).expect("a count"), "1");
    block_writes(&server, &backend, &lease, "SHARE").await;
    assert_eq!(timeout(TTL / 6, renews(&*backend, &lease)).await, Ok(true));
    wait_for_connections(&server, 2, "true").await;
    server.sql("ROLLBACK PREPARED 'lock'").expect("an unlock");
    wait_for_connections(&server, 1, "true").await;
}

#[tokio::test]
async fn blocked_statements_time_out_once_the_server_is_full() {
    let server = server();
    let (backend, lease) = acquire(&limited_url(&server, 2), "e").await;
    server.sql("ALTER ROLE app CONNECTION LIMIT 1").expect("a limit");
    wait_for_connections(&server, 1, "true").await;
    block_writes(&server, &backend, &lease, "SHARE").await;
    for _ in 0..3 {
        assert_eq!(timeout(TTL * 3 / 8, renews(&*backend, &lease)).await, Ok(true));
    }
}

#[tokio::test]
async fn last_free_connection_is_enough_to_lead() {
    let server = server();
    let url = limited_url(&server, 1);
    let error = Elector::connect(&format!("{url}&require=push")).await.expect_err("no probe");
    assert!(error.is_retryable(), "{error}");
    wait_for_connections(&server, 0, "true").await;
    let (backend, lease) = acquire(&url, "e").await;
    assert!(!backend.capabilities().pushed.is_certain());
    block_writes(&server, &backend, &lease, "ACCESS EXCLUSIVE").await;
    assert_eq!(timeout(TTL * 3 / 8, renews(&*backend, &lease)).await, Ok(true));
}

/// Regression: the release waited for the dead connection, and the process exited first.
#[tokio::test]
async fn release_survives_a_silently_dropped_connection() {
    let server = server();
    let proxy = Proxy::start(server.port()).expect("a proxy");
    let (backend, lease) = acquire(&proxy.url(&server.url(), server.port()), "e").await;
    proxy.hold_requests();
    assert_eq!(timeout(TTL / 4, backend.release(lease, None)).await, Ok(Ok(true)));
}

#[tokio::test]
async fn idle_connection_sends_heartbeats() {
    let server = server();
    let _reader =
        Elector::builder().only_looks(true).connect(&server.url()).await.expect("a reader");
    wait_for_connections(&server, 1, "query_start > backend_start + interval '4 s'").await;
}

/// The prepared transaction stands for a later renewal, on the other connection.
#[tokio::test]
async fn overtaken_renewal_does_not_shorten_the_lease() {
    let server = server();
    let (backend, lease) = acquire(&server.url(), "e").await;
    server
        .sql("BEGIN; UPDATE tenure_lease SET value = ''; PREPARE TRANSACTION 'r'")
        .expect("a lock");
    let (is_renewed, promised) = tokio::join!(renews(&*backend, &lease), async {
        wait_for_connections(&server, 1, "wait_event_type = 'Lock'").await;
        let promised = server.sql(&format!("SELECT now() + interval '{TTL:?}'")).expect("a time");
        server.sql("COMMIT PREPARED 'r'").expect("a commit");
        promised
    });
    assert!(is_renewed);
    let lasts = server.sql(&format!("SELECT expires_at >= '{promised}' FROM tenure_lease"));
    assert_safe!(lasts.expect("a row") == "t");
}

/// Regression: the server reports success for such a commit, with a warning.
#[tokio::test]
async fn cancelled_wait_for_a_standby_renews_nothing() {
    let server = server();
    let (backend, lease) = acquire(&server.url(), "e").await;
    server.sql("ALTER SYSTEM SET synchronous_standby_names = 'absent'").expect("a setting");
    server.sql("SELECT pg_reload_conf()").expect("a reload");
    let cancel = async {
        wait_for_connections(&server, 1, "wait_event = 'SyncRep'").await;
        server.sql(&format!("SELECT pg_cancel_backend(pid) {ACTIVITY}")).expect("a signal");
    };
    tokio::pin!(cancel);
    // Renewals succeed until the setting takes effect.
    loop {
        let mut renewal = std::pin::pin!(renews(&*backend, &lease));
        tokio::select! {
            biased;
            is_renewed = &mut renewal => assert!(is_renewed),
            () = &mut cancel => {
                assert_safe!(!renewal.await, "no standby has this renewal");
                return;
            }
        }
    }
}

/// Regression: the retry of a grant counted as an extension, which the grace period had prevented.
#[tokio::test]
async fn grant_is_not_confirmed_during_the_grace_period() {
    let server = server();
    let (backend, HeldLease { session, election, ttl, .. }) = acquire(&server.url(), "e").await;
    server.sql("UPDATE tenure_lease_line SET lineage = 'former primary'").expect("a failover");
    let candidate = CandidateId::new("a").expect("an id");
    let request = AcquireRequest { session, election, candidate, value: Value::default(), ttl };
    let state = backend.acquire(request).await;
    assert_safe!(!state.is_ok_and(|state| state.token_of(session).is_some()));
}

#[tokio::test]
async fn fifty_electors_share_a_pool_that_closes_when_idle() {
    let server = server();
    let url = limited_url(&server, 8);
    let mut candidates = Vec::new();
    for index in 0..50 {
        let builder = Elector::builder().ttl(TTL * (50 + index)).share_connections();
        let elector = builder.connect(&url).await.expect("an elector");
        // Both candidates of an election have the same connection.
        let campaign = elector.campaign(&format!("e{}", index % 28), &format!("c{index}")).start();
        let mut campaign = campaign.expect("a campaign");
        let leadership =
            if index < 28 { Some(with_timeout(campaign.elected()).await) } else { None };
        candidates.push((leadership, campaign, elector));
    }
    // The pool reconnects, and outlives the electors that opened it.
    server.sql(&format!("SELECT pg_terminate_backend(pid, 5000) {ACTIVITY}")).expect("a signal");
    wait_for_connections(&server, 4, "backend_start < now() - interval '1 s'").await;
    let mut standbys = candidates.split_off(28).into_iter();
    let mut waited = Duration::ZERO;
    for (leadership, campaign, elector) in candidates {
        drop(leadership);
        campaign.withdraw(TTL).await;
        elector.close();
        let Some((_, mut campaign, _elector)) = standbys.next() else { continue };
        let released_at = Instant::now();
        drop(with_timeout(campaign.elected()).await.expect("leadership"));
        waited += released_at.elapsed();
        // Without notifications, each of the 22 standbys would wait for its next poll.
        assert!(waited < POLL_INTERVAL * 2, "the standbys have waited for {waited:?}");
    }
    // The pool keeps its connections for 60 to 75 s.
    sleep(Duration::from_secs(30)).await;
    wait_for_connections(&server, 0, "true").await;
}

#[tokio::test]
async fn locked_row_costs_only_its_own_lease_in_a_pool() {
    let server = server();
    let mut leaders = Vec::new();
    for index in 0..9 {
        let builder = Elector::builder().ttl(TTL / 2).share_connections();
        let elector = builder.connect(&server.url()).await.expect("an elector");
        let mut campaign = elector.campaign(&format!("e{index}"), "a").start().expect("a campaign");
        leaders.push((campaign.elected().await.expect("leadership"), campaign, elector));
    }
    let lock = "SELECT FROM tenure_lease WHERE election IN ('e0', 'e4') FOR UPDATE";
    server.sql(&format!("BEGIN; {lock}; PREPARE TRANSACTION 'lock'")).expect("a lock");
    sleep(TTL * 3 / 2).await;
    let lost: Vec<_> = (0..9).filter(|index| leaders[*index].0.check().is_err()).collect();
    assert_eq!(lost, [0, 4]);
}

/// Regression: the statement returned the row of its snapshot, which still named this session.
#[tokio::test]
async fn repeated_request_confirms_no_grant_that_a_rival_has_taken() {
    let server = server();
    let (backend, HeldLease { session, election, ttl, .. }) = acquire(&server.url(), "web").await;
    let rival = "UPDATE tenure_lease SET process = 2, token = token + 1, revision = revision + 1";
    server.sql(&format!("BEGIN; {rival}; PREPARE TRANSACTION 'rival'")).expect("a rival");
    let (candidate, value) = (CandidateId::new("a").expect("an id"), Value::default());
    let request = backend.acquire(AcquireRequest { session, election, candidate, value, ttl });
    let (result, ()) = tokio::join!(request, async {
        wait_for_connections(&server, 1, "wait_event_type = 'Lock'").await;
        server.sql("COMMIT PREPARED 'rival'").expect("a commit");
    });
    assert_safe!(!result.is_ok_and(|state| state.token_of(session).is_some()), "two leaders");
}

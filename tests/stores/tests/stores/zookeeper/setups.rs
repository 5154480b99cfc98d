//! Servers whose settings or data are not the defaults.

use tenure::{Elector, Error};
use tenure_testkit::{assert_safe, assert_safe_eq, proxy::Proxy, servers::ZooKeeper};

use super::{TTL, backend, client, connect_error, start};
use crate::acquire_request;

/// Regression: ZooKeeper gives all nodes the same number once the counter is at its limit. They were then
/// taken in the order of the server's hash table, so a newcomer could be first while another one led.
#[tokio::test]
async fn queue_keeps_its_order_at_the_sequence_limit() {
    let dir = tempfile::tempdir().unwrap();
    ZooKeeper::write_snapshot(dir.path(), "/tenure/elections/busy", i32::MAX - 2).unwrap();
    let zookeeper = ZooKeeper::start_with(dir.path(), 1, "maxSessionTimeout=600000").unwrap();
    let backend = backend(&zookeeper.url(), TTL * 600).await;
    // The names fall, so that their order is not that of the queue either.
    let requests: Vec<_> = (1..10).rev().map(|n| acquire_request(n, "busy", TTL * 600)).collect();
    for request in &requests {
        backend.open(request.session, request.ttl).await.unwrap();
        backend.acquire(request.clone()).await.unwrap();
    }
    let names = client(&zookeeper).await.list_children("/tenure/elections/busy").await.unwrap();
    assert_eq!(names.iter().filter(|name| name.ends_with("2147483647")).count(), 7, "{names:?}");

    let mut last_token = None;
    for (turn, first) in requests.iter().enumerate() {
        let seen = backend.look(vec![first.election.clone()]).await.unwrap().remove(0);
        let token = seen.token_of(first.session);
        assert_safe!(token > last_token, "{seen:?} after {last_token:?}");
        last_token = token;
        for request in &requests[turn..] {
            let state = backend.acquire(request.clone()).await.unwrap();
            assert_safe_eq!(state.token_of(first.session), token, "{state:?}");
        }
        backend.withdraw(first.session, first.election.clone()).await.unwrap();
    }
}

/// Regression: every ancestor of the path was read. Since 3.8.4 and 3.9.2 that needs access to them, which
/// a user of a shared ensemble does not have. Older servers do not check, so this counts the requests.
#[tokio::test]
async fn ancestors_of_an_existing_path_are_not_read() {
    let dir = tempfile::tempdir().unwrap();
    let zookeeper = start(dir.path(), 1);
    let proxy = Proxy::start(zookeeper.port()).unwrap();
    let url = proxy.url(&zookeeper.url(), zookeeper.port());
    let round_trips = async |depth: usize| {
        let path = format!("/{depth}").repeat(depth);
        backend(&format!("{}{path}", zookeeper.url()), TTL * 4).await;
        let [_, before] = proxy.connections_and_round_trips();
        backend(&format!("{url}{path}"), TTL * 4).await;
        proxy.connections_and_round_trips()[1] - before
    };
    let (shallow, deep) = (round_trips(1).await, round_trips(30).await);
    assert!(deep < shallow * 2, "{deep} round trips, against {shallow}");
}

#[tokio::test]
async fn ensemble_settings_that_prevent_elections_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "maxSessionTimeout=180000\nlocalSessionsEnabled=true";
    let zookeeper = ZooKeeper::start_with(dir.path(), 2, settings).unwrap();
    // The query, the ttl and the timeout in seconds, and what the error says.
    for (query, ttl, timeout, advice) in [
        ("", 8, 20, "?tick="),
        ("?tick=9000ms", 8, 20, "use a ttl above 10 s"),
        ("?tick=9000ms", 20, 8, "use a timeout above 10 s"),
        ("?tick=9000ms", 8, 8, "use a ttl and a timeout above 10 s"),
        ("?tick=200ms", 20, 20, "localSessionsUpgradingEnabled"),
    ] {
        let url = format!("{}{query}", zookeeper.url());
        let connected =
            Elector::builder().ttl(TTL * ttl).timeout(TTL * timeout).connect(&url).await;
        let Err(error @ Error::Store(_)) = connected else { panic!("{url}: {connected:?}") };
        assert!(error.to_string().contains(advice) && !error.is_retryable(), "{url}: {error}");
    }
}

#[tokio::test]
async fn server_that_requires_sasl_is_diagnosed() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "sessionRequireClientSASLAuth=true\n\
                    authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
    let zookeeper = ZooKeeper::start_with(dir.path(), 1, settings).unwrap();
    for login in ["", "worker:pass@"] {
        let message = connect_error(&format!("zk://{login}{}", zookeeper.hosts())).await;
        assert!(message.contains("SASL"), "{message}");
    }
}

/// Regression: the error was only a timeout.
#[tokio::test]
async fn session_above_the_connection_limit_names_it() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "maxClientCnxns=4\nmaxSessionTimeout=600000";
    let zookeeper = ZooKeeper::start_with(dir.path(), 1, settings).unwrap();
    let backend = backend(&zookeeper.url(), TTL * 20).await;
    for session in 1..10 {
        let request = acquire_request(session, "e", TTL * 20);
        if let Err(error) = backend.open(request.session, request.ttl).await {
            return assert!(error.to_string().contains("maxClientCnxns"), "{error}");
        }
    }
    panic!("the server has no limit");
}

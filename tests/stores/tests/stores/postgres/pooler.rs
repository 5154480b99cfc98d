//! A transaction pooler between us and the server: PgBouncer from Debian's packages.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use tenure::{Elector, Error};
use tenure_core::backend::ConnectMode;
use tenure_core::timing::Ttl;
use tenure_test_support::with_timeout;
use tenure_testkit::{
    servers::PgBouncer,
    suite::{
        self, killed_holder_is_replaced, only_one_of_many_leads, tokens_increase_across_tenures,
    },
};

use super::{TTL, server};
use crate::{connect_options, store};

#[tokio::test]
async fn transaction_pooler_supports_elections_but_not_notifications() {
    let server = server();
    let settings = ["pool_mode = transaction", "default_pool_size = 3"];
    let pooler = PgBouncer::start(&server, &settings).expect("PgBouncer");
    let url = pooler.url();
    let elector = Elector::builder().ttl(TTL).connect(&url).await;
    let elector = elector.unwrap_or_else(|error| panic!("{error}"));
    let pushed = elector.capabilities().pushed.to_string();
    assert!(pushed.contains("pooler"), "{pushed}");
    elector.close();
    let refused = Elector::builder().connect(&format!("{url}&require=push")).await;
    let Err(Error::Store(error)) = refused else { panic!("{refused:?}") };
    assert!(error.to_string().contains("pooler"), "{error}");

    // Regression: PgBouncer reports these with the SQLSTATE of an outage, so jobs waited.
    for url in [
        url.replace("secret", "wrong"),
        url.replace("/postgres?", "/typo?"),
        format!("{url}&options=-cgeqo%3Doff"),
    ] {
        let error = Elector::connect(&url).await.expect_err(&url);
        assert!(!error.is_retryable(), "{error}");
    }

    let store = store(url, TTL);
    only_one_of_many_leads(&store).await;
    tokens_increase_across_tenures(&store).await;
    suite::many_elections(&store).await;
    killed_holder_is_replaced(&store);
    // No state may be left on the connections that the pooler shares with other clients.
    let leftover_locks = server.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'");
    assert_eq!(leftover_locks.expect("a count"), "0");
}

/// With `listen=no`, not even a `LISTEN` is left on the connections.
#[tokio::test]
async fn listen_no_is_reported_in_capabilities() {
    let server = server();
    let url = format!("{}&listen=no", server.url());
    let elector = Elector::builder().ttl(TTL).timeout(Duration::from_secs(5)).connect(&url).await;
    let elector = elector.unwrap_or_else(|error| panic!("{error}"));
    assert!(elector.capabilities().pushed.to_string().contains("listen=no"));
    let listening = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'LISTEN%'";
    assert_eq!(server.sql(listening).expect("a count"), "0");
}

/// Regression: `listen=no` was taken for a pooler, so partitions did not warn of a full server.
#[tokio::test]
async fn free_connections_are_counted_only_without_a_pooler() {
    let server = server();
    let pooler = PgBouncer::start(&server, &["pool_mode = transaction"]).expect("PgBouncer");
    for (url, is_counted) in [(server.url(), true), (pooler.url(), false)] {
        let timeout = Duration::from_secs(5);
        let connect = connect_options(&format!("{url}&listen=no"), 1, Ttl::DEFAULT.get(), timeout);
        let backend =
            tenure_postgres::connect(&connect, ConnectMode::Normal).await.expect("a database");
        let free = backend
            .diagnostics()
            .expect("a PostgreSQL store")
            .free_connections()
            .await
            .expect("a response");
        assert_eq!(free.is_some(), is_counted, "{url}");
    }
}

/// Regression: each reconnection made four attempts. PgBouncer does not read from a client that
/// waits for a server, so it kept them all after we had closed them.
#[tokio::test]
async fn hung_server_leaves_one_client_in_the_pooler_for_each_timeout() {
    const TIMEOUT: Duration = Duration::from_secs(5);
    let server = server();
    let settings = ["pool_mode = transaction", "default_pool_size = 1", "stats_users = postgres"];
    let pooler = PgBouncer::start(&server, &settings).expect("PgBouncer");
    let clients = || {
        let console = pooler.url().replace("/postgres?", "/pgbouncer?");
        let output = Command::new("psql").args(["-XAt", &console, "-c", "SHOW CLIENTS"]).output();
        let table = String::from_utf8(output.expect("psql").stdout).expect("text");
        table.lines().filter(|line| line.contains("|postgres|postgres|")).count()
    };
    let elector = Elector::builder().timeout(TIMEOUT).connect(&pooler.url()).await;
    let elector = elector.expect("an elector");
    let mut campaign = elector.campaign("e", "a").start().expect("a campaign");
    let leadership = campaign.elected().await.expect("leadership");

    let frozen_at = Instant::now();
    server.freeze();
    tokio::time::sleep(Duration::from_secs(14)).await;
    let (count, timeouts) = (clients(), frozen_at.elapsed().as_secs() / TIMEOUT.as_secs() + 1);
    server.thaw();
    // The main connection and the spare one, and a statement that was already waiting.
    assert!((1..=2 * timeouts + 1).contains(&(count as u64)), "{count} clients");
    drop(leadership);
    drop(with_timeout(campaign.elected()).await.expect("leadership"));
}

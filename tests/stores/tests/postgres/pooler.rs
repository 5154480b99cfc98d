//! A transaction pooler between us and the server: PgBouncer from Debian's packages.

use std::{path::Path, time::Duration};

use tenure::{Elector, Error};
use tenure_testkit::{
    servers::PgBouncer,
    suite::{
        self, StoreConfig, killed_holder_is_replaced, only_one_of_many_leads,
        tokens_increase_across_tenures,
    },
};

use super::{TTL, server};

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

    let store = StoreConfig { url, ttl: TTL, expires: true, shared: true };
    only_one_of_many_leads(&store).await;
    tokens_increase_across_tenures(&store).await;
    suite::many_elections(&store).await;
    killed_holder_is_replaced(&store, Path::new(env!("CARGO_BIN_EXE_testkit-candidate")), 1);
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

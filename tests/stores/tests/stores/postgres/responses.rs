//! Every response reaches its own caller, and one of the wrong shape is only an error.

use std::{sync::Arc, time::Duration};

use tenure_core::{
    ElectionName, Token, Value,
    backend::{Backend, ConnectMode, Slot, StoreError},
};
use tenure_test_support::with_timeout;
use tenure_testkit::{
    TEST_TIMEOUT,
    proxy::Proxy,
    servers::{PgBouncer, PoolClient, Postgres, SHARED_POOL_SETTINGS, SlowErrors},
};
use tokio::time::sleep;

use super::server;
use crate::{connect_options, first_request};

/// A request times out after half of this.
const SHORT_TTL: Duration = Duration::from_millis(500);
/// Long enough for the pooler to act on what a client has done.
const POOLER_DELAY: Duration = Duration::from_millis(60);

/// The pool mode, and the SQL that makes every write to `TABLE` fail.
const ERRORS: [(&str, &str); 4] = [
    // A conflict, which is retried.
    ("statement", "CREATE TRIGGER t BEFORE INSERT ON TABLE EXECUTE FUNCTION fail('40001')"),
    ("statement", "CREATE TRIGGER t BEFORE INSERT ON TABLE EXECUTE FUNCTION fail('P0001')"),
    // An error before the statement runs.
    ("statement", "ALTER TABLE TABLE RENAME ttl_ms TO other"),
    // An error of the `COMMIT`.
    (
        "transaction",
        "CREATE CONSTRAINT TRIGGER t AFTER INSERT ON TABLE INITIALLY DEFERRED \
         FOR EACH ROW EXECUTE FUNCTION fail('P0001')",
    ),
];

/// How Tenure leaves the statement that follows the error.
#[derive(Debug, Clone, Copy)]
enum Ending {
    Cancel,
    Timeout,
    /// To the pooler, the end of a process is a socket that closes.
    Exit,
}

async fn connect(url: &str, ttl: Duration) -> Arc<dyn Backend> {
    let connect = connect_options(url, 1, ttl, TEST_TIMEOUT);
    tenure_postgres::connect(&connect, ConnectMode::Normal).await.expect("a database")
}

/// Regression: the next statement was sent between an error and its `ReadyForQuery`. If the connection
/// closed then, PgBouncer gave the server connection to another client, with that statement's response.
#[tokio::test]
async fn application_in_the_same_pool_gets_only_its_own_responses() {
    let server = server();
    let function = "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql \
                    AS $$ BEGIN RAISE 'injected' USING ERRCODE = TG_ARGV[0]; END $$";
    server.sql(function).expect("a function");
    let mut crossed = Vec::new();
    for (index, (mode, error)) in ERRORS.into_iter().enumerate() {
        for ending in [Ending::Cancel, Ending::Timeout, Ending::Exit] {
            let table = format!("lease_{index}_{ending:?}").to_lowercase();
            let response = response_after_error(&server, mode, &table, error, ending).await;
            crossed.extend(response.map(|it| format!("{mode}, {error}, {ending:?}: {it:.80}")));
        }
    }
    assert!(crossed.is_empty(), "{crossed:#?}");
}

/// Returns the application's response, if it is not its own.
async fn response_after_error(
    server: &Postgres,
    mode: &str,
    table: &str,
    error: &str,
    ending: Ending,
) -> Option<String> {
    let slow_errors = SlowErrors::start(server.port()).expect("a proxy");
    let mode = format!("pool_mode = {mode}");
    let settings = [&SHARED_POOL_SETTINGS[..], &[&mode, "default_pool_size = 1"]].concat();
    let pooler = PgBouncer::start_for_port(slow_errors.port(), &settings).expect("PgBouncer");
    let network = Proxy::start(pooler.port()).expect("a proxy");
    let url = format!("{}&listen=no&table={table}", network.url(&pooler.url(), pooler.port()));
    let ttl = if matches!(ending, Ending::Timeout) { SHORT_TTL } else { TEST_TIMEOUT };
    let backend = connect(&url, ttl).await;
    let mut application = PoolClient::connect(pooler.port(), TEST_TIMEOUT).expect("a login");

    let (before, after) = error.rsplit_once("TABLE").expect("a placeholder");
    server.sql(&format!("{before}{table}{after}")).expect("a fault");
    slow_errors.set_stalling(true);
    let writer = Arc::clone(&backend);
    let writes = tokio::spawn(async move {
        let (controls, name) = (writer.controls().expect("controls"), election());
        loop {
            controls.set_paused(name.clone(), true).await.expect_err("the injected error");
        }
    });
    with_timeout(async {
        while slow_errors.stall_count() == 0 {
            sleep(POOLER_DELAY / 10).await;
        }
    })
    .await;
    application.send(1).expect("a query");
    sleep(POOLER_DELAY).await;
    match ending {
        Ending::Cancel => writes.abort(),
        Ending::Timeout => sleep(SHORT_TTL / 2).await,
        Ending::Exit => network.disconnect_all(),
    }
    sleep(POOLER_DELAY).await;
    slow_errors.set_stalling(false);
    let response = tokio::task::spawn_blocking(move || application.foreign_response()).await;
    writes.abort();
    response.expect("a thread").expect("a response")
}

fn election() -> ElectionName {
    ElectionName::new("e").expect("a name")
}

/// In a statement pool, a denial ends the connection, and a new one must not fail in the same way.
#[tokio::test]
async fn statement_pool_works_without_access_to_the_statistics() {
    let server = server();
    let setup = "CREATE ROLE app; GRANT ALL ON SCHEMA public TO app; \
                 REVOKE EXECUTE ON FUNCTION pg_stat_get_activity FROM PUBLIC; \
                 ALTER ROLE postgres SET role = app";
    server.sql(setup).expect("a role");
    let pooler = PgBouncer::start(&server, &["pool_mode = statement"]).expect("PgBouncer");
    let connect = connect_options(&pooler.url(), 1, TEST_TIMEOUT, TEST_TIMEOUT);
    let backend = tenure_postgres::connect(&connect, ConnectMode::Normal).await;
    let request = first_request(&connect, "e");
    let state = backend.expect("a database").acquire(request.clone()).await;
    assert!(state.expect("a response").is_held_for(&request));
}

/// Regression: a missing column, another type or a NULL aborted the process.
#[tokio::test]
async fn row_of_the_wrong_shape_is_an_error_that_closes_the_connection() {
    let server = server();
    let network = Proxy::start(server.port()).expect("a proxy");
    let url = format!("{}&listen=no", network.url(&server.url(), server.port()));
    let backend = connect(&url, TEST_TIMEOUT).await;
    let request = first_request(&connect_options(&url, 1, TEST_TIMEOUT * 10, TEST_TIMEOUT), "e");
    backend.acquire(request).await.expect("a grant");
    let name = Value::new("s").expect("a value");
    backend.take(Slot { election: election(), name, token: Token::new(1) }).await.expect("a slot");
    let damage = "ALTER TABLE tenure_lease ALTER token DROP NOT NULL; \
                  UPDATE tenure_lease SET token = NULL; \
                  ALTER TABLE tenure_lease_slots ALTER token TYPE numeric";
    server.sql(damage).expect("other columns");

    let controls = backend.controls().expect("controls");
    for read in ["look", "marks", "slot"] {
        let error = match read {
            "look" => backend.look(vec![election()]).await.err(),
            "marks" => controls.marks(vec![election()]).await.err(),
            _ => backend.slot(election()).await.err(),
        };
        let is_reported =
            matches!(&error, Some(StoreError::Unavailable { why }) if why.contains("token"));
        assert!(is_reported, "{read}: {error:?}");
        with_timeout(async {
            while network.open_connections() > 0 {
                sleep(POOLER_DELAY).await;
            }
        })
        .await;
    }
    assert_eq!(backend.list(String::new()).await.expect("a new connection"), [election()]);
}

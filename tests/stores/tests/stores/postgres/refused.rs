//! Unusable configurations are rejected immediately, with the cause and a fix.

use std::time::Duration;

use tenure::{ConnectError, Elector, Error, ErrorKind, SlotOutcome, work::ForgetOutcome};
use tenure_testkit::servers::Postgres;

use super::{TTL, server};
use crate::foreign_server;

async fn connect_error(url: &str) -> (bool, String) {
    // No case waits for the timeout, and an unoptimised SCRAM exchange is slow on a busy machine.
    let builder = Elector::builder().ttl(TTL).timeout(Duration::from_secs(30));
    match builder.connect(url).await {
        Err(Error::Store(error)) => {
            (matches!(error, ConnectError::Unavailable { .. }), error.to_string())
        }
        other => panic!("{url}: {other:?}"),
    }
}

fn assert_error(failure: &(bool, String), is_retryable: bool, fragments: &[&str]) {
    for fragment in fragments {
        assert!(failure.1.contains(fragment), "{fragment:?} is missing in: {}", failure.1);
    }
    assert_eq!(failure.0, is_retryable, "{}", failure.1);
}

#[tokio::test]
async fn missing_or_foreign_tables_are_rejected() {
    let server = server();
    let failure = connect_error(&format!("{}&migrate=no&table=none", server.url())).await;
    assert_error(
        &failure,
        false,
        &["public.none", "migrate=no", "CREATE TABLE IF NOT EXISTS public.none"],
    );
    // Whoever runs the script owns the tables, so it must include a grant.
    assert_error(
        &failure,
        false,
        &["public.none, public.none_line, public.none_slots TO \"postgres\";"],
    );
    server.sql("CREATE TABLE jobs (id integer)").expect("a table");
    let failure = connect_error(&format!("{}&table=jobs", server.url())).await;
    assert_error(
        &failure,
        false,
        &["public.jobs", "not a Tenure table", "no column election", "table=NAME"],
    );
    assert_eq!(
        server.sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'").expect("tables"),
        "1",
        "something was made"
    );
}

#[tokio::test]
async fn printed_sql_is_sufficient() {
    let server = server();
    let url = format!("{}&table=printed", server.url());
    let script = tenure_postgres::migrations(&url).expect("a script");
    // Run it twice: the script is idempotent.
    for _ in 0..2 {
        server.sql(&script).expect("tables");
    }
    server.sql("CREATE ROLE app LOGIN").expect("a role");
    let app = url.replace("postgres@", "app@");
    let grant = "GRANT SELECT, INSERT, UPDATE ON public.printed, public.printed_line, \
                 public.printed_slots TO \"app\"";
    // The grant is also suggested if the user cannot even read the tables.
    assert_error(&connect_error(&format!("{app}&migrate=no")).await, false, &[grant]);
    server.sql("GRANT SELECT ON printed, printed_line TO app").expect("a grant");
    assert_error(&connect_error(&format!("{app}&migrate=no")).await, false, &[grant]);
    server.sql("GRANT INSERT, UPDATE ON printed, printed_line TO app").expect("a grant");
    let elector = Elector::builder().ttl(TTL).connect(&format!("{app}&migrate=no")).await;
    let elector = elector.unwrap_or_else(|error| panic!("{error}"));
    let mut campaign = elector.campaign("demo", "a").start().expect("a campaign");
    let leadership = campaign.elected().await.expect("leadership of one who is not the owner");
    // Grants that predate the slots table are enough to lead.
    let refused =
        leadership.take("monday").await.expect_err("a slot without the right").to_string();
    assert!(refused.contains(grant), "{refused}");
    assert!(matches!(elector.jobs("").await.as_deref(), Ok([(_, Err(_))])), "ls needs a listing");
    server.sql(grant).expect("a grant");
    assert_eq!(leadership.take("monday").await.expect("a slot"), SlotOutcome::Ours);
    // They also suffice to forget a job. This listing takes two pages.
    server
        .sql("INSERT INTO printed_slots SELECT n || '!runs', '', 0 FROM generate_series(1, 1002) n")
        .expect("records");
    assert_eq!(elector.forget_job("7").await.expect("a removal"), ForgetOutcome::Forgotten);
    assert_eq!(elector.jobs("").await.expect("a listing").len(), 1001);
}

/// Regression: a lock timeout was a refusal, which is not retried.
#[tokio::test]
async fn locked_slots_table_and_stopped_server_are_retryable() {
    let mut server = Postgres::start(&["max_prepared_transactions=1"]).expect("PostgreSQL");
    let elector = Elector::builder().ttl(TTL).connect(&server.url()).await.expect("an elector");
    server.sql("BEGIN; LOCK tenure_lease_slots; PREPARE TRANSACTION 'lock'").expect("a lock");
    let locked = elector.slot("job").await.expect_err("a slot");
    server.stop();
    for error in [locked, elector.slot("job").await.expect_err("a slot")] {
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    }
}

#[tokio::test]
async fn authentication_failures_are_diagnosed() {
    let server = Postgres::start(&[]).expect("a server");
    server.sql("CREATE ROLE guarded LOGIN PASSWORD 'right'").expect("a role");
    let file = server.sql("SHOW hba_file").expect("a file");
    let rules = "host all guarded 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n";
    std::fs::write(file, rules).expect("rules");
    server.sql("SELECT pg_reload_conf()").expect("a reload");
    let url = server.url().replace("postgres@", "guarded:wrong@");
    let failure = connect_error(&url).await;
    assert_error(&failure, false, &["password authentication failed", "28P01", "PGPASSWORD"]);
    assert!(!failure.1.contains("wrong"), "the password is leaked: {}", failure.1);
    // Regression: a missing password was treated as a timeout, and the client retried forever.
    let failure = connect_error(&server.url().replace("postgres@", "guarded@")).await;
    assert_error(&failure, false, &["requires a password", "PGPASSWORD"]);
    // Read the password from a file, as psql does.
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("pgpass");
    std::fs::write(&file, "*:*:*:guarded:right\n").expect("a file");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(&file, mode).expect("its mode");
    let url = format!("{}&passfile={}", server.url(), file.display());
    let url = url.replace("postgres@", "guarded@");
    // The user can log in, but cannot create tables.
    assert_error(&connect_error(&url).await, false, &["permission denied"]);
    let failure = connect_error(&server.url().replace("/postgres?", "/nowhere?")).await;
    assert_error(&failure, false, &["nowhere", "create the database"]);
}

#[tokio::test]
async fn standby_and_non_postgres_servers_are_diagnosed() {
    let server = server();
    let standby = server.standby().unwrap_or_else(|error| panic!("{error}"));
    // In a switchover, all servers are standbys or read-only for a while.
    assert_error(&connect_error(&standby.url()).await, true, &["recovery", "primary", "a,b"]);
    // If both hosts are listed, the primary is found.
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", standby.port(), server.port());
    let both = format!("postgres://postgres@{hosts}/postgres?sslmode=disable");
    let elector = Elector::builder().ttl(TTL).connect(&both).await;
    elector.unwrap_or_else(|error| panic!("{error}")).close();

    server.sql("ALTER SYSTEM SET default_transaction_read_only = on").expect("a setting");
    server.sql("SELECT pg_reload_conf()").expect("a reload");
    while server.sql("SHOW default_transaction_read_only").expect("a setting") != "on" {}
    assert_error(&connect_error(&both).await, true, &["read-only"]);

    // A server has no socket while it restarts.
    assert_error(&connect_error("postgres:///d?port=1").await, true, &["names no host", "socket"]);
    let gone = format!(
        "postgres://u@127.0.0.1:{}/d",
        tenure_testkit::servers::free_port().expect("a port")
    );
    assert_error(&connect_error(&gone).await, true, &["refused"]);
    let port = foreign_server(b"HTTP/1.1 400 Bad Request\r\n\r\n", 1024);
    let url = format!("postgres://u@127.0.0.1:{port}/d?sslmode=disable");
    assert_error(&connect_error(&url).await, false, &["not PostgreSQL", "host and port"]);
}

#[tokio::test]
async fn invalid_urls_are_rejected() {
    for (url, fragments) in [
        ("postgres://u@h/d?sslmode=maybe", vec!["sslmode", "verify-full"]),
        ("postgres://u@h/d?table=a;b", vec!["is invalid", "lowercase letters"]),
        ("postgres://u@h/d?colour=red", vec!["colour"]),
    ] {
        assert_error(&connect_error(url).await, false, &fragments);
    }
}

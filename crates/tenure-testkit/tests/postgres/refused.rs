//! What cannot be used is refused at once, with what is wrong and what to do.

use std::{
    io::{Read, Write},
    net::TcpListener,
    time::Duration,
};

use tenure::{ConnectError, Elector, Error, Taken};
use tenure_testkit::servers::Postgres;

use super::{TTL, server};

async fn why(url: &str) -> (bool, String) {
    let builder = Elector::builder().ttl(TTL).timeout(Duration::from_secs(3));
    match builder.connect(url).await {
        Err(Error::Store(error)) => {
            (matches!(error, ConnectError::Unavailable { .. }), error.to_string())
        }
        other => panic!("{url}: {other:?}"),
    }
}

fn says(said: &(bool, String), retry: bool, words: &[&str]) {
    for word in words {
        assert!(said.1.contains(word), "{word:?} is missing in: {}", said.1);
    }
    assert_eq!(said.0, retry, "{}", said.1);
}

#[tokio::test]
async fn tables_that_are_missing_or_somebody_elses() {
    let server = server();
    let said = why(&format!("{}&migrate=no&table=none", server.url())).await;
    says(&said, false, &["public.none", "migrate=no", "CREATE TABLE IF NOT EXISTS public.none"]);
    // Whoever runs it owns the tables then.
    says(&said, false, &["public.none, public.none_line, public.none_slots TO \"postgres\";"]);
    server.sql("CREATE TABLE jobs (id integer)").expect("a table");
    let said = why(&format!("{}&table=jobs", server.url())).await;
    says(&said, false, &["public.jobs", "not one of Tenure", "no column election", "table=NAME"]);
    assert_eq!(
        server.sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'").expect("tables"),
        "1",
        "something was made"
    );
    let said = why(&format!("{}&schema=nowhere", server.url())).await;
    says(&said, false, &["nowhere", "schema=NAME"]);
}

#[tokio::test]
async fn the_printed_sql_is_what_it_takes() {
    let server = server();
    let url = format!("{}&table=printed", server.url());
    let script = tenure_postgres::migrations(&url).expect("a script");
    // Twice: it changes nothing that is there.
    for _ in 0..2 {
        server.sql(&script).expect("tables");
    }
    server.sql("CREATE ROLE app LOGIN").expect("a role");
    let app = url.replace("postgres@", "app@");
    let grant = "GRANT SELECT, INSERT, UPDATE ON public.printed, public.printed_line, \
                 public.printed_slots TO \"app\"";
    // Also when it may not even read them.
    says(&why(&format!("{app}&migrate=no")).await, false, &[grant]);
    server.sql("GRANT SELECT ON printed, printed_line TO app").expect("a grant");
    says(&why(&format!("{app}&migrate=no")).await, false, &[grant]);
    server.sql("GRANT INSERT, UPDATE ON printed, printed_line TO app").expect("a grant");
    let elector = Elector::builder().ttl(TTL).connect(&format!("{app}&migrate=no")).await;
    let elector = elector.unwrap_or_else(|error| panic!("{error}"));
    let mut campaign = elector.campaign("demo", "a").start().expect("a campaign");
    let leadership = campaign.elected().await.expect("leadership of one who is not the owner");
    // Rights from before there was a table for slots are enough to lead.
    let refused =
        leadership.take("monday").await.expect_err("a slot without the right").to_string();
    let grant = "GRANT SELECT, INSERT, UPDATE ON public.printed_slots TO";
    assert!(refused.contains(grant), "{refused}");
    server.sql(&format!("{grant} app")).expect("a grant");
    assert_eq!(leadership.take("monday").await.expect("a slot"), Taken::Ours);
}

/// What Aurora says as it is set up, by a function in its place.
#[tokio::test]
async fn a_server_that_does_not_tell_its_history() {
    let server = server();
    // The server does not look up its own functions by name: in the place of one stands another
    // one.
    server
        .sql("ALTER FUNCTION pg_catalog.pg_current_wal_lsn() RENAME TO pg_hidden_wal_lsn")
        .expect("another name");
    server
        .sql(
            "CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn \
             LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'wal_level must be set to ''logical''' \
             USING ERRCODE = '55000'; END $$",
        )
        .expect("a function");
    says(&why(&server.url()).await, false, &["wal_level", "rds.logical_replication"]);
}

#[tokio::test]
async fn users_that_are_not_let_in() {
    let server = Postgres::start(&[]).expect("a server");
    server.sql("CREATE ROLE guarded LOGIN PASSWORD 'right'").expect("a role");
    let file = server.sql("SHOW hba_file").expect("a file");
    let rules = "host all guarded 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n";
    std::fs::write(file, rules).expect("rules");
    server.sql("SELECT pg_reload_conf()").expect("a reload");
    let url = server.url().replace("postgres@", "guarded:wrong@");
    let said = why(&url).await;
    says(&said, false, &["password authentication failed", "28P01", "PGPASSWORD"]);
    assert!(!said.1.contains("wrong"), "the password is told: {}", said.1);
    // Regression: a missing password was taken for silence, and the client waited without an end.
    let said = why(&server.url().replace("postgres@", "guarded@")).await;
    says(&said, false, &["wants a password", "PGPASSWORD"]);
    // From a file, as psql has it.
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("pgpass");
    std::fs::write(&file, "*:*:*:guarded:right\n").expect("a file");
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
    std::fs::set_permissions(&file, mode).expect("its mode");
    let url = format!("{}&passfile={}", server.url(), file.display());
    let url = url.replace("postgres@", "guarded@");
    // The user is let in, and may not make tables.
    says(&why(&url).await, false, &["permission denied"]);
    let said = why(&server.url().replace("/postgres?", "/nowhere?")).await;
    says(&said, false, &["nowhere", "make the database"]);
}

#[tokio::test]
async fn a_standby_and_a_server_that_is_none() {
    let server = server();
    let standby = server.standby().unwrap_or_else(|error| panic!("{error}"));
    // In a switchover, all servers are standbys or read-only for a while.
    says(&why(&standby.url()).await, true, &["recovery", "primary", "a,b"]);
    // Named together, the primary is found.
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", standby.port(), server.port());
    let both = format!("postgres://postgres@{hosts}/postgres?sslmode=disable");
    let elector = Elector::builder().ttl(TTL).connect(&both).await;
    elector.unwrap_or_else(|error| panic!("{error}")).close();

    server.sql("ALTER SYSTEM SET default_transaction_read_only = on").expect("a setting");
    server.sql("SELECT pg_reload_conf()").expect("a reload");
    while server.sql("SHOW default_transaction_read_only").expect("a setting") != "on" {}
    says(&why(&both).await, true, &["read-only"]);

    // A server has no socket while it restarts.
    says(&why("postgres:///d?port=1").await, true, &["names no host", "socket"]);
    let gone = format!(
        "postgres://u@127.0.0.1:{}/d",
        tenure_testkit::servers::free_port().expect("a port")
    );
    says(&why(&gone).await, true, &["refused"]);
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = other.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for stream in other.incoming().flatten() {
            let mut stream = stream;
            // Read first: closing with words unread resets the connection, and the answer may
            // be lost with it.
            let _ = stream.read(&mut [0; 1024]);
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    let url = format!("postgres://u@127.0.0.1:{port}/d?sslmode=disable");
    says(&why(&url).await, false, &["not PostgreSQL", "host and port"]);
}

#[tokio::test]
async fn urls_that_make_no_sense() {
    for (url, words) in [
        ("postgres://u@h/d?sslmode=maybe", vec!["sslmode", "verify-full"]),
        ("postgres://u@h/d?table=a;b", vec!["is no name", "small letters"]),
        ("postgres://u@h/d?colour=red", vec!["colour"]),
    ] {
        says(&why(url).await, false, &words);
    }
}

//! Elections on PostgreSQL from Debian's packages, including server failures.

mod claims;
mod clock;
mod connections;
mod forms;
mod outage;
mod own_store;
mod pooler;
mod refused;
mod responses;

use std::time::Duration;

use tenure::Elector;
use tenure_testkit::{
    assert_safe,
    servers::Postgres,
    suite::{Group, check_conformance},
};

use crate::{candidate, store};

/// An fsync can take half a second on a busy host.
const TTL: Duration = Duration::from_millis(1500);

fn server() -> Postgres {
    Postgres::start(&[]).unwrap_or_else(|error| panic!("{error}"))
}

async fn connected(url: &str) -> Elector {
    let elector = Elector::builder().ttl(TTL).connect(url).await;
    elector.unwrap_or_else(|error| panic!("{error}"))
}

conformance_tests!(a_database_conforms);

async fn a_database_conforms(group: Group) {
    let server = server();
    let url = server.url();
    let store = store(url, TTL);
    check_conformance(&store, group).await;
    let rows = server.sql("SELECT count(*) FROM tenure_lease").expect("rows");
    assert_ne!(rows, "0", "rows are never deleted");
}

#[tokio::test]
async fn concurrent_connects_create_tables_once() {
    let server = server();
    for table in ["first", "second", "third"] {
        let url = format!("{}&table={table}", server.url());
        let tasks: Vec<_> = (0..16).map(|_| tokio::spawn(connect_owned(url.clone()))).collect();
        for task in tasks {
            let elector = task.await.expect("a starter");
            assert!(elector.capabilities().pushed.is_certain(), "{:?}", elector.capabilities());
        }
    }
    let tables = "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'";
    assert_eq!(server.sql(tables).expect("a count"), "9");
}

async fn connect_owned(url: String) -> Elector {
    connected(&url).await
}

#[tokio::test]
async fn lease_is_durable_with_synchronous_commit_off() {
    let server = server();
    server.sql("ALTER SYSTEM SET synchronous_commit = off").expect("a setting");
    server.sql("SELECT pg_reload_conf()").expect("a reload");
    let holder = candidate(&server.url(), "durable", "a", TTL * 4);
    let token = holder.wait_for("elected").token;
    // An immediate crash loses anything that is not on disk yet.
    let mut server = server;
    server.crash();
    drop(holder);
    server.restart().expect("a server");
    let stored = server.sql("SELECT token FROM tenure_lease WHERE election = 'durable'");
    let is_lost = match &stored {
        Ok(stored) => stored.parse().unwrap_or(0) < token,
        Err(error) => error.to_string().contains("does not exist"),
    };
    assert_safe!(!is_lost, "the grant of token {token} was lost: {stored:?}");
    assert_eq!(stored.expect("a row"), token.to_string());
}

#[tokio::test]
async fn renewals_send_no_notifications() {
    let server = server();
    let elector = connected(&server.url()).await;
    let mut campaign = elector.campaign("quiet", "a").start().expect("a campaign");
    let expires = "SELECT expires_at FROM tenure_lease WHERE election = 'quiet'";
    let leadership = campaign.elected().await.expect("leadership");
    let mut renewed = 0;
    let mut last = server.sql(expires).expect("a row");
    let notifications = count_notifications(&server, || {
        while renewed < 8 {
            let now = server.sql(expires).expect("a row");
            renewed += usize::from(now != last);
            last = now;
        }
    });
    assert!(notifications <= 1, "{notifications} notifications in {renewed} renewals");
    assert!(leadership.check().is_ok());
    // Control: this listener does receive real notifications.
    let notifications = count_notifications(&server, || {
        drop(leadership);
        while !server.sql(&format!("{expires} AND expires_at > 'epoch'")).expect("a row").is_empty()
        {
        }
    });
    assert_eq!(notifications, 1, "a resignation sends one notification");
}

/// Counts the notifications that psql receives while `work` runs.
fn count_notifications(server: &Postgres, work: impl FnOnce()) -> usize {
    use std::io::Write;
    use std::process::Stdio;
    let mut psql =
        server.psql().stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("psql");
    let mut input = psql.stdin.take().expect("an input");
    input.write_all(b"LISTEN \"public.tenure_lease\";\n").expect("a listener");
    input.flush().expect("a listener");
    let listens = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'psql' \
                   AND state = 'idle' AND query LIKE 'LISTEN%'";
    while server.sql(listens).expect("a count") != "1" {}
    work();
    // psql only checks for notifications after a statement. A notification follows shortly after
    // its change.
    input.write_all(b"SELECT pg_sleep(0.3);\n").expect("a listener");
    drop(input);
    let output = psql.wait_with_output().expect("an end");
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    output.lines().filter(|line| line.contains("Asynchronous notification")).count()
}

//! What locks and jobs cost PostgreSQL, in counts that do not depend on speed.

use std::{fs, path::Path, time::Duration};

use tenure::{Elector, internal::ElectorBuilderExt};
use tenure_test_support::with_timeout;
use tenure_testkit::servers::Postgres;

use super::services::start;
use crate::support::{tenure, wrapper::SLEEPER};

fn server(settings: &[&str]) -> Postgres {
    let server =
        Postgres::start(&[&["log_connections=on", "log_statement=all"], settings].concat())
            .unwrap();
    tenure("lock tables -- true").url(&server.url()).ok();
    server
}

fn log(server: &Postgres) -> String {
    let data_dir = server.sql("SHOW data_directory").unwrap();
    fs::read_to_string(Path::new(&data_dir).with_file_name("log")).unwrap()
}

/// Asserts limits on Tenure's new connections and statements since the log had this length.
#[track_caller]
fn assert_cost(server: &Postgres, from: usize, connections: usize, statements: usize) {
    let log = &log(server)[from..];
    let counts = ["application_name=tenure", "LOG:  execute"].map(|text| log.matches(text).count());
    let lines = Vec::from_iter(log.lines().filter(|line| line.contains("LOG:  execute")));
    assert!(
        counts[0] <= connections && (1..=statements).contains(&counts[1]),
        "{counts:?}: {lines:#?}"
    );
}

#[test]
fn uncontended_lock_and_job_need_one_connection() {
    let server = server(&[]);
    for (args, statements) in [("lock a -- true", 10), ("run b --once-per v1 -- true", 20)] {
        let from = log(&server).len();
        tenure(args).url(&server.url()).ok();
        assert_cost(&server, from, 1, statements);
    }
}

#[test]
fn job_listens_once_it_has_to_wait() {
    let (dir, server) = (tempfile::tempdir().unwrap(), server(&[]));
    let leader = start(&format!("{}&listen=no", server.url()), dir.path(), "a", "", SLEEPER);
    leader.wait_for_output("runs");
    assert!(!log(&server).contains("LISTEN"));
    let rival = tenure("lock a --wait 3s -- echo ran").url(&server.url()).run();
    rival.assert_excluded_by(&leader.wait_for("child_started")).expect(124);
    assert!(log(&server).contains("LISTEN"));
}

/// As the agent takes a lock.
async fn lock(server: &Postgres, name: &str, duration: Duration) {
    let elector = Elector::builder().share_connections().connect(&server.url()).await.unwrap();
    let mut campaign = elector.campaign(name, "a").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    tokio::time::sleep(duration).await;
    drop(leadership);
    campaign.withdraw(Duration::from_secs(10)).await;
    drop(elector);
    tokio::time::sleep(Duration::from_millis(100)).await;
}

#[tokio::test]
async fn locks_of_an_agent_reuse_its_connection() {
    let server = server(&[]);
    lock(&server, "first", Duration::ZERO).await;
    let from = log(&server).len();
    for index in 0..40 {
        lock(&server, &format!("customer/{index}"), Duration::ZERO).await;
    }
    // If an elector is slow to close, the next one gets the pool's second connection, and probes.
    assert_cost(&server, from, 2, 40 * 9);
}

/// Without autovacuum, nothing makes the server plan again.
#[tokio::test]
async fn plans_for_a_few_rows_read_few_of_many() {
    let server = server(&[
        "autovacuum=off",
        "shared_preload_libraries=pg_stat_statements",
        "pg_stat_statements.track_planning=on",
    ]);
    server
        .sql("CREATE EXTENSION pg_stat_statements; ANALYZE tenure_lease, tenure_lease_line")
        .unwrap();
    let work = async || {
        for index in 0..6 {
            lock(&server, &format!("z{index}"), Duration::from_millis(600)).await;
        }
    };
    work().await;
    let rows = "INSERT INTO tenure_lease SELECT n, 1, 1, n, 1, '', '', 0, 'epoch', 'epoch' FROM generate_series(1, 100000) n";
    server.sql(&format!("{rows}; SELECT pg_stat_statements_reset()")).unwrap();
    work().await;
    let frequent = |condition| {
        server.sql(&format!("SELECT calls, plans, shared_blks_hit, left(query, 120) FROM pg_stat_statements WHERE query ~ '^/.*frequent' AND calls >= 5 AND {condition}")).unwrap()
    };
    assert!(frequent("true").contains("$2 ttl in ms"));
    assert_eq!(
        frequent("(plans >= calls OR (shared_blks_hit + shared_blks_read) / calls > 100)"),
        ""
    );
}

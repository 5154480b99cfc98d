//! Commands by a user who may do little in a PostgreSQL.

use std::sync::Arc;

use tenure_testkit::servers::Postgres;

use crate::support::{
    command::explains,
    journal::Journal,
    process::{Process, program},
    tenure,
    wrapper::{MEEK, Wrapper},
};

/// A database, and the URL of a user who may do nothing there yet.
fn database() -> (Postgres, String) {
    let server = Postgres::start(&[]).unwrap();
    server.sql("CREATE ROLE app LOGIN").unwrap();
    let url = server.url().replace("postgres@", "app@");
    (server, url)
}

/// Regression: `tenure run` said that the slot may be recorded all the same; and later that it is
/// not, when the instance had recorded it itself, in a tenure before.
#[test]
fn a_slot_that_could_not_be_recorded_is_free_unless_it_was_before() {
    let (server, url) = database();
    tenure("run other -- true").url(&server.url()).ok();
    let lead = "GRANT SELECT, INSERT, UPDATE ON tenure_lease, tenure_lease_line TO app";
    server.sql(lead).unwrap();
    let job = || {
        let job = tenure("run job --once-per v1 -- sh -c").url(&url);
        job.arg("echo $TENURE_SLOT").run()
    };
    let refused = job().expect(123);
    refused.explains(&["permission denied", "GRANT", "nothing was recorded"]);
    assert!(!refused.err.contains("not known whether"), "{refused:?}");
    server.sql("GRANT SELECT, INSERT, UPDATE ON tenure_lease_slots TO app").unwrap();
    assert_eq!(job().expect(0).out, "v1\n");

    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
    let words = format!("--once-per v2 --on-lost standby --delay 60s --url {url}");
    let mut waits = Wrapper::spawn(dir.path(), &journal, "w1", "job", &words, MEEK);
    waits.says("elected");
    server.sql("REVOKE INSERT ON tenure_lease_slots FROM app").unwrap();
    server.sql("UPDATE tenure_lease SET expires_at = 'epoch' WHERE election = 'job'").unwrap();
    assert_eq!(waits.process.exit_code(), 123);
    explains(&waits.process.stderr(), &["permission denied", "may be recorded all the same"]);
}

/// Each of these commands made the tables, and failed without the right to do so.
#[test]
fn who_only_looks_makes_nothing_and_waits_for_the_first_candidate() {
    let (server, url) = database();
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
    assert_eq!(tenure("ls --json").url(&url).ok().json(), serde_json::json!([]));
    tenure("leader demo").url(&url).run().expect(1);
    let typo = tenure("ls").url(&format!("{url}&schema=nowhere")).run().expect(5);
    typo.explains(&["no schema nowhere", "schema=NAME"]);
    let grant = "GRANT SELECT ON public.tenure_lease, public.tenure_lease_line TO \"app\"";
    let by_hand = tenure("ls").url(&format!("{url}&migrate=no")).run().expect(5);
    by_hand.explains(&["migrate=no", "CREATE TABLE IF NOT EXISTS", grant]);

    let mut watch = program();
    watch.args(["watch", "demo", "--json"]).env("TENURE_URL", &url);
    let _watch = Process::start("watch", watch, &dir.path().join("watch.log"), &journal);
    journal.wait(0, "vacancy", |line| line.event == "now" && line.text("view") == "vacant");
    let tables = "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'";
    assert_eq!(server.sql(tables).unwrap(), "0");

    server.sql("ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app").unwrap();
    let words = format!("--url {}", server.url());
    let _leader = Wrapper::spawn(dir.path(), &journal, "w1", "demo", &words, MEEK);
    journal.wait(0, "leader", |line| line.node == "watch" && line.event == "elected");
    server.sql("ALTER ROLE app SET default_transaction_read_only = on").unwrap();
    tenure("leader demo").url(&url).ok();

    server.sql("REVOKE SELECT ON tenure_lease FROM app").unwrap();
    tenure("ls").url(&url).run().expect(5).explains(&["may not read", grant]);
    // The leader leads on: that nobody does would be wrong.
    server.sql(&format!("{grant}; DROP TABLE tenure_lease_line")).unwrap();
    tenure("leader demo").url(&url).run().expect(3).explains(&["tenure_lease_line"]);
}

//! Commands run by a PostgreSQL role with few privileges or connections.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    process::Command,
    sync::Arc,
};

use tenure_testkit::servers::{Postgres, Server, free_port};

use crate::support::{
    TIMEOUT,
    command::assert_error,
    journal::Journal,
    process::{Process, program},
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

/// Starts a database. Returns it with the URL of a role that has no privileges yet.
pub(super) fn database() -> (Postgres, String) {
    let server = Postgres::start(&[]).unwrap();
    server.sql("CREATE ROLE app LOGIN").unwrap();
    let url = server.url().replace("postgres@", "app@");
    (server, url)
}

/// Regression: `tenure run` reported that the slot might have been recorded when it was not. Later
/// it reported the opposite, although the instance had recorded the slot in an earlier tenure.
#[test]
fn slot_that_failed_to_record_is_free_unless_recorded_earlier() {
    let (server, url) = database();
    tenure("run other -- true").url(&server.url()).ok();
    let grant = "GRANT SELECT, INSERT, UPDATE ON tenure_lease, tenure_lease_line TO app";
    server.sql(grant).unwrap();
    let job = || {
        let job = tenure("run job --once-per v1 -- sh -c").url(&url);
        job.arg("echo $TENURE_SLOT").run()
    };
    let refused = job().expect(123);
    refused.assert_error(&["permission denied", "GRANT", "nothing was recorded"]);
    assert!(!refused.err.contains("not known whether"), "{refused:?}");
    server.sql("GRANT SELECT, INSERT, UPDATE ON tenure_lease_slots TO app").unwrap();
    assert_eq!(job().expect(0).out, "v1\n");

    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let args = format!("--once-per v2 --on-lost standby --delay 60s --url {url}");
    let mut wrapper = Wrapper::spawn(dir.path(), &journal, "w1", "job", &args, SLEEPER);
    wrapper.wait_for("elected");
    server.sql("REVOKE INSERT ON tenure_lease_slots FROM app").unwrap();
    server.sql("UPDATE tenure_lease SET expires_at = 'epoch' WHERE election = 'job'").unwrap();
    assert_eq!(wrapper.process.exit_code(), 123);
    assert_error(
        &wrapper.process.stderr(),
        &["permission denied", "may have been recorded anyway"],
    );
}

/// Regression: these commands tried to create the tables, and failed without that privilege.
#[test]
fn read_only_commands_create_no_tables_and_wait_for_the_first_candidate() {
    let (server, url) = database();
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    assert_eq!(tenure("ls --json").url(&url).ok().json(), serde_json::json!([]));
    tenure("leader demo").url(&url).run().expect(1);
    let typo = tenure("ls").url(&format!("{url}&schema=nowhere")).run().expect(5);
    typo.assert_error(&["no schema nowhere", "schema=NAME"]);
    let grant = "GRANT SELECT ON public.tenure_lease, public.tenure_lease_line, \
                 public.tenure_lease_slots TO \"app\"";
    let no_migrate = tenure("ls").url(&format!("{url}&migrate=no")).run().expect(5);
    no_migrate.assert_error(&["migrate=no", "CREATE TABLE IF NOT EXISTS", grant]);

    let mut watch = program();
    watch.args(["watch", "demo", "--json"]).env("TENURE_URL", &url);
    let _watch = Process::start("watch", watch, &dir.path().join("watch.log"), &journal);
    journal.wait(0, "vacancy", |line| line.event == "now" && line.text("view") == "vacant");
    let tables = "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'";
    assert_eq!(server.sql(tables).unwrap(), "0");

    server.sql("ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app").unwrap();
    let args = format!("--url {}", server.url());
    let _leader = Wrapper::spawn(dir.path(), &journal, "w1", "demo", &args, SLEEPER);
    journal.wait(0, "leader", |line| line.node == "watch" && line.event == "elected");
    server.sql("ALTER ROLE app SET default_transaction_read_only = on").unwrap();
    tenure("leader demo").url(&url).ok();

    server.sql("REVOKE SELECT ON tenure_lease FROM app").unwrap();
    tenure("ls").url(&url).run().expect(5).assert_error(&["may not read", grant]);
    // The leader is still leading, so reporting a vacancy would be wrong.
    server.sql(&format!("{grant}; DROP TABLE tenure_lease_line")).unwrap();
    tenure("leader demo").url(&url).run().expect(3).assert_error(&["tenure_lease_line"]);
}

#[test]
fn variables_meant_for_the_command_are_ignored_or_named() {
    let server = Postgres::start(&[]).unwrap();
    let url = server.url().replace("sslmode=disable", "listen=no");
    let run = |url: &str, name, value| tenure("run job -- true").url(url).env(name, value).run();
    run(&url, "PGSSLCERT", "/nonexistent/postgresql.crt").expect(0);
    for (variable, value, parameter) in [
        ("PGOPTIONS", "-c default_transaction_read_only=on", "options="),
        ("PGSSLMODE", "require", "sslmode="),
    ] {
        run(&url, variable, value).expect(125).assert_error(&[variable, parameter]);
        run(&format!("{url}&{parameter}"), variable, value).expect(0);
    }
}

/// Regression: each candidate took two connections, and nothing warned before the server was full.
#[test]
fn agent_shares_connections_and_commands_warn_above_half_of_them() {
    let server = Postgres::start(&["max_connections=10"]).unwrap();
    let warns = |args| tenure(args).url(&server.url()).run().err.contains("over half");
    assert!(!warns("run job -- true"));
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port().unwrap());
    let mut agent = program();
    agent.args(["agent", "--http", &format!("127.0.0.1:{port}"), "--url", &server.url()]);
    let mut agent = Server::start(&mut agent, "tenure", &dir.path().join("log")).unwrap();
    let probe = ["-sf", "--noproxy", "*", &format!("http://127.0.0.1:{port}/readyz")];
    agent
        .wait_until(|| Command::new("curl").args(probe).output().unwrap().status.success())
        .unwrap();
    let lead = |index| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let path = format!("/v1/elections/e{index}/candidates/a");
        write!(stream, "PUT {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n\r\n").unwrap();
        assert!(BufReader::new(&stream).lines().any(|line| line.unwrap().contains("\"elected\"")));
        stream
    };
    let _streams: Vec<_> = (0..20).map(lead).collect();
    assert!(warns("run job -- true") && warns("doctor"));
}

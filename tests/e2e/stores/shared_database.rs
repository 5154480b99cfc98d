//! Tenure on an application's PostgreSQL: it leaves the application's sessions alone, and does not
//! depend on the application's settings.

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    process::{Command, Stdio},
    sync::Arc,
};

use rustix::process::Signal;
use tenure_test_support::wait_until;
use tenure_testkit::{
    assert_safe,
    proxy::Proxy,
    servers::{PgBouncer, Postgres, Server},
};

use super::services::{start_agent, wait_for_store_up, wait_for_verdict};
use crate::support::{
    journal::Journal,
    process::{Process, program},
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

/// Creating the tables loads PL/pgSQL, which adds its default settings to the list.
const SETTINGS_HASH: &str = "(SELECT md5(string_agg(name || setting, ',' ORDER BY name)) FROM pg_settings WHERE name !~ '^plpgsql')";

/// Runs a statement on `count` connections of the application at once. Returns each one's output.
fn query_concurrently(url: &str, statement: &str, count: usize) -> Vec<String> {
    let start = |_| {
        let mut psql = Command::new("psql");
        psql.args(["-XAtq", "-c", statement, url]).env("PGAPPNAME", "app");
        psql.stdout(Stdio::piped()).spawn().unwrap()
    };
    let children: Vec<_> = (0..count).map(start).collect();
    let outputs = children.into_iter().map(|child| child.wait_with_output().unwrap());
    outputs
        .inspect(|output| assert!(output.status.success(), "{output:?}"))
        .map(|output| String::from_utf8(output.stdout).unwrap().trim().to_owned())
        .collect()
}

/// A rolling deploy of a service and of partitions, with every reading command in between.
fn deploy_and_read(url: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (dir, journal) = (dir.path(), Arc::<Journal>::default());
    let deploy = |id: &str| {
        [("web", ""), ("orders", "--partitions 2")].map(|(name, args)| {
            let args = format!("--forever {args} --url {url}");
            Wrapper::spawn(dir, &journal, &format!("{name}-{id}"), name, &args, SLEEPER)
        })
    };
    let stop = |mut instance: Wrapper| {
        instance.process.request_stop(Signal::TERM);
        instance.process.wait();
    };
    let old = deploy("old");
    old[0].wait_for("elected");
    let mut watch = program();
    watch.args(["watch", "web", "--json", "--url", url]);
    let _watch = Process::start("watch", watch, &dir.join("watch.log"), &journal);
    let (_agent, web) = start_agent(url, dir);
    wait_for_store_up(&web, 1);
    let new = deploy("new");
    new[0].wait_for("standby");
    old.into_iter().for_each(stop);
    journal.wait(0, "the successor", |line| {
        line.node == "watch" && line.body["leader"]["id"] == "web-new"
    });
    wait_for_verdict(url, "orders", "OK", "2 of 2");
    tenure("run report --once-per v1 -- true").url(url).ok();
    for command in ["leader web", "status web", "check web", "ls --all", "jobs", "jobs report"] {
        tenure(command).url(url).ok();
    }
    assert_eq!(super::doctor::warnings(url), "");
    new.into_iter().for_each(stop);
}

/// Each query of the application fails unless its session has the original settings.
fn assert_application_is_unaffected(server: &Postgres, url: &str) {
    let dir = tempfile::tempdir().unwrap();
    let settings = query_concurrently(url, &format!("SELECT {SETTINGS_HASH}"), 1).remove(0);
    let check = format!("1 / ({SETTINGS_HASH} = '{settings}')::integer");
    fs::write(dir.path().join("app.sql"), format!("SELECT {check}, pg_sleep(0.01);")).unwrap();
    let mut pgbench = Command::new("pgbench");
    pgbench.args("-n -f app.sql -c 3 -R 100 -T 1000 -P 1".split(' ')).arg(url);
    pgbench.current_dir(&dir).env("PGAPPNAME", "app");
    let log = dir.path().join("app.log");
    let mut application = Server::start(&mut pgbench, "postgresql", &log).unwrap();
    application.wait_until(|| fs::read_to_string(&log).unwrap().contains("tps")).unwrap();
    for parameters in ["&listen=no", ""] {
        deploy_and_read(&format!("{url}{parameters}"));
        let log = fs::read_to_string(&log).unwrap();
        assert!(!log.contains("error"), "with {parameters:?}: {log}");
    }
    application.stop();

    let sessions = "SELECT pid FROM pg_stat_activity \
                    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
    let statement = format!("SELECT pg_backend_pid() FROM pg_sleep(0.5) WHERE {check} = 1");
    let mut checked = BTreeSet::new();
    loop {
        let pids = server.sql(sessions).unwrap();
        if pids.lines().all(|pid| checked.contains(pid)) {
            break;
        }
        checked.extend(query_concurrently(url, &statement, pids.lines().count()));
    }
}

#[test]
fn application_is_unaffected_without_a_pooler() {
    let server = Postgres::start(&[]).unwrap();
    assert_application_is_unaffected(&server, &server.url());
}

/// Regression: `statement_timeout` stayed on the pool's connections, and cancelled queries.
#[test]
fn application_is_unaffected_in_a_transaction_pool() {
    let server = Postgres::start(&[]).unwrap();
    let settings = ["pool_mode = transaction", "default_pool_size = 4", "server_round_robin = 1"];
    let pooler = PgBouncer::start(&server, &settings).unwrap();
    assert_application_is_unaffected(&server, &pooler.url());
}

/// Without its reset query, the pooler hides nothing that a client leaves behind.
#[test]
fn application_is_unaffected_in_a_session_pool() {
    let server = Postgres::start(&[]).unwrap();
    let settings = ["pool_mode = session", "default_pool_size = 50", "server_reset_query ="];
    let pooler = PgBouncer::start(&server, &settings).unwrap();
    assert_application_is_unaffected(&server, &pooler.url());
}

fn server_log(server: &Postgres) -> String {
    let data_dir = PathBuf::from(server.sql("SHOW data_directory").unwrap());
    fs::read_to_string(data_dir.with_file_name("log")).unwrap()
}

/// Only a connection that sends one transaction at a time asks the server to check for its client.
fn has_pipelining_connection(log: &str) -> bool {
    log.lines().any(|line| line.contains("SET LOCAL") && !line.contains("client_connection_check"))
}

/// Regression: each connection left a `LISTEN` in the pool, and then waited 5 s for a notification.
#[test]
fn one_shot_readers_and_pooled_candidates_never_listen() {
    let server = Postgres::start(&["log_statement=all"]).unwrap();
    for order in ["server_round_robin = 0", "server_round_robin = 1"] {
        let pooler = PgBouncer::start(&server, &["pool_mode = transaction", order]).unwrap();
        query_concurrently(&pooler.url(), "SELECT pg_sleep(0.5)", 2);
        tenure("run report --once-per v1 -- true").url(&pooler.url()).ok();
    }
    for command in ["leader web", "status report", "check web", "ls --all", "jobs"] {
        tenure(command).url(&server.url()).run();
    }
    assert!(!server_log(&server).contains("LISTEN"));
    tenure("ls").url(&format!("{}&require=push", server.url())).ok();
    assert!(server_log(&server).contains("LISTEN"));
}

/// Regression: the first connection's proof also counted for one that reached a pooler.
#[test]
fn reconnection_through_a_pooler_neither_listens_nor_pipelines() {
    let server = Postgres::start(&["log_statement=all"]).unwrap();
    let pooler = PgBouncer::start(&server, &["pool_mode = transaction"]).unwrap();
    let proxy = Proxy::start(server.port()).unwrap();
    let url = pooler.url().replace('@', &format!("@127.0.0.1:{},", proxy.port()));
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
    let args = format!("--forever --url {url}");
    let leader = Wrapper::spawn(dir.path(), &journal, "w1", "web", &args, SLEEPER);
    leader.wait_for("child_started");
    let start = server_log(&server).len();
    proxy.truncate_requests(u32::MAX);
    proxy.disconnect_all();
    // Each connection begins by asking what kind of server it has reached.
    let pooled_log = || {
        let log = server_log(&server);
        log[start..].split_once("AS full_pages").unwrap_or_default().1.to_owned()
    };
    wait_until("renewals", || pooled_log().matches("AS hold").count() >= 2);
    let log = pooled_log();
    assert!(!log.contains("LISTEN") && !has_pipelining_connection(&log), "{log}");
}

/// Regression: when Tenure exited, the responses to its pipelined statements went to the session's
/// next client.
#[test]
fn session_pool_delivers_notifications_but_gets_no_pipeline() {
    let server = Postgres::start(&["log_statement=all"]).unwrap();
    // With this default, the pooler has no name to set.
    for name in ["DEFAULT", "tenure"] {
        server.sql(&format!("ALTER ROLE postgres SET application_name = {name}")).unwrap();
        let pooler = PgBouncer::start(&server, &["pool_mode = session"]).unwrap();
        // The second run gets the first one's sessions.
        for _ in 0..2 {
            tenure("run web -- true").url(&pooler.url()).ok();
        }
    }
    let log = server_log(&server);
    assert!(log.contains("LISTEN") && !has_pipelining_connection(&log), "{log}");
    tenure("run web -- true").url(&server.url()).ok();
    assert!(has_pipelining_connection(&server_log(&server)));
}

/// Regression: a statement waited for the lock while it was parsed, even after Tenure had given up
/// on its connection. Each retry added a server process, until the server was full.
#[test]
fn locked_tables_keep_no_server_process() {
    let server = Postgres::start(&["max_prepared_transactions=1"]).unwrap();
    let poolers = ["pool_mode = transaction", "pool_mode = session"]
        .map(|mode| PgBouncer::start(&server, &[mode]).unwrap());
    let unpooled = [format!("{}&listen=no", server.url()), server.url()];
    let waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    for url in poolers.iter().map(PgBouncer::url).chain(unpooled) {
        let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
        let args = format!("--forever --url {url}");
        let mut leader = Wrapper::spawn(dir.path(), &journal, "w1", "web", &args, SLEEPER);
        leader.wait_for("child_started");
        let tables = "tenure_lease, tenure_lease_line, tenure_lease_slots";
        server.sql(&format!("BEGIN; LOCK {tables}; PREPARE TRANSACTION 'lock'")).unwrap();
        wait_until("a blocked statement", || !server.sql(waiting).unwrap().is_empty());
        // This one blocks while it connects.
        assert_ne!(tenure("status web --timeout 1s").url(&url).run().code, Some(0));
        leader.process.request_stop(Signal::TERM);
        leader.process.wait();
        wait_until(&format!("no waiter from {url}"), || server.sql(waiting).unwrap().is_empty());
        server.sql("ROLLBACK PREPARED 'lock'").unwrap();
    }
}

#[test]
fn statement_pool_works_although_it_rejects_transactions() {
    let server = Postgres::start(&[]).unwrap();
    let pooler = PgBouncer::start(&server, &["pool_mode = statement"]).unwrap();
    for command in ["run report --once-per v1 -- true", "jobs report"] {
        tenure(command).url(&pooler.url()).ok();
    }
}

/// Regression: each removal left a row, and a service's record is removed whenever it finishes.
#[test]
fn new_records_reuse_the_rows_of_removed_ones() {
    let server = Postgres::start(&[]).unwrap();
    tenure("lock tables -- true").url(&server.url()).ok();
    let grant = "GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO app";
    server.sql(&format!("CREATE ROLE app LOGIN; {grant}")).unwrap();
    let url = server.url().replace("postgres@", "app@");
    for (slot, name) in ["a", "a", "b", "a"].into_iter().enumerate() {
        tenure(&format!("run {name} --once-per v{slot} -- true")).url(&url).ok();
        let job = tenure(&format!("jobs {name} --json")).url(&url).ok().json();
        assert_eq!(job["runs"].as_array().unwrap().len(), 1, "{job}");
        tenure(&format!("forget {name} --yes")).url(&url).ok();
    }
    let records = "SELECT count(*) FROM tenure_lease_slots WHERE election LIKE '%!%'";
    assert_eq!(server.sql(records).unwrap(), "1");
}

#[test]
fn quoted_identifiers_work_and_a_trigger_against_ddl_is_named() {
    let server = Postgres::start(&["quote_all_identifiers=on"]).unwrap();
    tenure("run web -- true").url(&server.url()).ok();
    let trigger = "CREATE FUNCTION reject() RETURNS event_trigger LANGUAGE plpgsql \
                   AS $$ BEGIN RAISE 'no DDL here'; END $$; \
                   CREATE EVENT TRIGGER reject ON ddl_command_start EXECUTE FUNCTION reject()";
    server.sql(trigger).unwrap();
    let url = format!("{}&table=other", server.url());
    let refused = tenure("run web --no-wait -- true").url(&url).run();
    assert!(refused.err.contains("no DDL here"), "{refused:?}");
    assert!(refused.err.contains("CREATE TABLE"), "{refused:?}");
}

/// Regression: the setting withheld the only sign that a commit had not reached a standby.
#[test]
fn cancelled_commit_does_not_count_when_warnings_are_off() {
    for parameters in ["", "&listen=no"] {
        let server = Postgres::start(&["client_min_messages=error"]).unwrap();
        let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
        let args = format!("--forever --ttl 3s --url {}{parameters}", server.url());
        let leader = Wrapper::spawn(dir.path(), &journal, "w1", "web", &args, SLEEPER);
        leader.wait_for("child_started");
        server.sql("ALTER SYSTEM SET synchronous_standby_names = 'absent'").unwrap();
        server.sql("SELECT pg_reload_conf()").unwrap();
        let cancel =
            "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        wait_until("a waiting commit", || !server.sql(cancel).unwrap().is_empty());
        let position = journal.position();
        wait_until("the command to stop", || {
            server.sql(cancel).unwrap();
            leader.events().iter().any(|line| line.event == "child_exited")
        });
        let elected = journal.lines()[position..].iter().any(|line| line.event == "elected");
        assert_safe!(!elected, "no standby has this grant");
    }
}

/// Test suites install such a function to travel in time.
#[test]
fn clock_in_the_search_path_expires_no_lease() {
    let server = Postgres::start(&[]).unwrap();
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
    let args = format!("--ttl 10m --url {}", server.url());
    let leader = Wrapper::spawn(dir.path(), &journal, "w1", "web", &args, SLEEPER);
    leader.wait_for("elected");
    let function = "CREATE FUNCTION public.clock_timestamp() RETURNS timestamptz LANGUAGE sql \
                    AS $$ SELECT now() + interval '1 day' $$";
    server.sql(function).unwrap();
    server.sql("ALTER DATABASE postgres SET search_path = public, pg_catalog").unwrap();
    let rival = tenure("run web --no-wait -- echo ran").url(&server.url()).run();
    assert_safe!(rival.out.is_empty(), "{rival:?}");
    assert!(rival.err.contains("w1"), "{rival:?}");
}

//! Readers follow a new primary, and a store that elects nobody says why.

use std::{sync::Arc, time::Instant};

use rustix::process::Signal;
use tenure_test_support::wait_until;
use tenure_testkit::{
    assert_safe,
    servers::{Postgres, Redis, Sentinels},
};

use super::services::{start, start_agent, wait_for_store_up};
use crate::support::{
    journal::Journal,
    process::{Process, program},
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

fn configure(server: &Postgres, name: &str, value: &str) {
    server.sql(&format!("ALTER SYSTEM SET {name} = '{value}'")).unwrap();
    server.sql("SELECT pg_reload_conf()").unwrap();
    wait_until(name, || server.sql(&format!("SHOW {name}")).unwrap() == value);
}

/// Regression: readers stayed on the read-only server, and reported that nobody led. The leader's
/// lease outlasts the switchover, so any vacancy is false. Readers go by the default lease.
#[test]
fn readers_follow_a_postgres_switchover() {
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
    let old = Postgres::start(&[]).unwrap();
    let new = old.standby().unwrap();
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", old.port(), new.port());
    let (dir, url) = (dir.path(), &format!("postgres://postgres@{hosts}/postgres"));
    let args = format!("--forever --ttl 120s --url {url}");
    let start = |id| Wrapper::spawn(dir, &journal, id, "web", &args, SLEEPER);
    let leader = start("first");
    leader.wait_for("elected");
    let mut watch = program();
    watch.args(["watch", "web", "--json", "--url", url]);
    let _watch = Process::start("watch", watch, &dir.join("watch.log"), &journal);
    let (agent, web) = start_agent(url, dir);
    let wait_for_view = |from, view: &str, id: Option<&str>| {
        journal.wait(from, &format!("{view} {id:?}"), |line| {
            line.node == "watch"
                && line.text("view") == view
                && line.body["leader"]["id"].as_str() == id
        });
    };
    let wait_for_agent = |expected: &str| {
        wait_until(expected, || {
            let (election, metrics) = (web.get("/v1/elections/web").text, web.get("/metrics").text);
            assert!(!election.contains("vacant"), "{election}");
            assert!(!metrics.contains("has_leader{election=\"web\"} 0"), "{metrics}");
            election.contains(expected)
        });
    };
    wait_for_view(0, "led", Some("first"));
    wait_for_agent("first");

    wait_until("replication", || new.sql("TABLE tenure_lease").is_ok_and(|row| !row.is_empty()));
    configure(&old, "default_transaction_read_only", "on");
    wait_for_view(0, "unknown", None);
    wait_for_agent("unknown");
    wait_for_store_up(&web, 0);
    tenure("leader web").url(url).run().expect(3);
    let position = journal.position();
    new.sql("SELECT pg_promote()").unwrap();
    wait_for_view(position, "led", Some("first"));
    wait_for_agent("first");
    wait_for_store_up(&web, 1);
    let lines = journal.lines();
    assert!(!lines.iter().any(|line| line.node == "watch" && line.text("view") == "vacant"));

    // Only the new primary knows of this.
    leader.process.request_stop(Signal::TERM);
    wait_for_view(position, "vacant", None);
    wait_until("the vacancy", || web.get("/v1/elections/web").text.contains("vacant"));

    let successor = start("second");
    wait_until("the cause", || successor.process.stderr().contains("PostgreSQL was promoted"));
    let log = agent.stderr();
    assert!(log.contains("read-only") && !log.contains("grace period"), "{log}");
}

#[test]
fn readers_leave_a_demoted_redis() {
    let dir = tempfile::tempdir().unwrap();
    let redis = Sentinels::start(dir.path()).unwrap();
    let url = format!("{}?longest=3s", redis.url());
    let journal = Arc::<Journal>::default();
    let mut watch = program();
    watch.args(["watch", "web", "--json", "--url", &url]);
    let _watch = Process::start("watch", watch, &dir.path().join("watch.log"), &journal);
    journal.wait(0, "a vacancy", |line| line.text("view") == "vacant");
    // It keeps its clients and its data, but never reaches its new primary.
    redis.servers[0].cli(&["CONFIG", "SET", "masterauth", "wrong"]).unwrap();
    redis.servers[0]
        .cli(&["REPLICAOF", "127.0.0.1", &redis.servers[1].port().to_string()])
        .unwrap();
    journal.wait(0, "an unknown leader", |line| line.text("view") == "unknown");
    redis.wait_for_switch(0).unwrap();
    let args = format!("--forever --ttl 3s --url {url}");
    let _leader = Wrapper::spawn(dir.path(), &journal, "w1", "web", &args, SLEEPER);
    journal.wait(0, "the leader", |line| line.node == "watch" && line.body["leader"]["id"] == "w1");
}

/// Regression: any replica counted as the synchronous one, and a read-only role as an outage.
#[test]
fn missing_synchronous_standby_is_named() {
    let server = Postgres::start(&["synchronous_commit=local"]).unwrap();
    tenure("lock tables -- true").url(&server.url()).ok();
    let role = "CREATE ROLE monitor LOGIN; GRANT SELECT ON ALL TABLES IN SCHEMA public TO monitor; \
                ALTER ROLE monitor SET default_transaction_read_only = on";
    server.sql(role).unwrap();
    let standby = server.standby().unwrap();
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let agents = [("postgres@", &dirs[0]), ("monitor@", &dirs[1])]
        .map(|(user, dir)| start_agent(&server.url().replace("postgres@", user), dir.path()));
    for (names, is_up) in [
        ("", true),
        ("absent", false),
        ("absent, \"WalReceiver\"", true),
        ("ANY 2 (walreceiver, absent)", false),
        ("any 1 (absent, walreceiver)", true),
        ("2 (*)", false),
        ("*", true),
    ] {
        configure(&server, "synchronous_standby_names", names);
        if is_up {
            // A commit that already waits is released only by the standby's next status message.
            let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
            wait_until("earlier commits", || server.sql(waiting).unwrap() == "0");
        }
        agents.iter().for_each(|(_, web)| wait_for_store_up(web, is_up.into()));
        let doctor = tenure("doctor").url(&server.url()).run();
        if is_up {
            // A busy machine gets a warning.
            assert!(matches!(doctor.code, Some(0 | 1)), "{doctor:?}");
        } else {
            doctor.expect(3).assert_error(&["cannot commit", "synchronous standby", names]);
        }
    }
    for (agent, _) in &agents {
        assert!(agent.stderr().contains("synchronous_standby_names = 'absent'"));
    }

    // The primary still lists a standby that hangs.
    standby.freeze();
    let args = format!("--forever --url {}", server.url());
    let service = Wrapper::spawn(dirs[0].path(), &Arc::default(), "w1", "web", &args, SLEEPER);
    wait_for_store_up(&agents[0].1, 0);
    wait_until("the cause", || service.process.stderr().contains("PostgreSQL cannot commit"));
    standby.thaw();
    wait_for_store_up(&agents[0].1, 1);
}

/// Regression: Neon does not list its synchronous standby, and was reported as down for ever.
#[test]
fn unlisted_synchronous_standby_is_no_outage_until_it_is_lost() {
    let server = Postgres::start(&["synchronous_commit=local", "allow_system_table_mods=on"]);
    let server = server.unwrap();
    tenure("lock tables -- true").url(&server.url()).ok();
    let role = "CREATE ROLE monitor LOGIN; GRANT SELECT ON ALL TABLES IN SCHEMA public TO monitor";
    server.sql(role).unwrap();
    let mut standby = server.standby().unwrap();
    let view = server.sql("SELECT rtrim(pg_get_viewdef('pg_stat_replication'), ';')").unwrap();
    let replace = "CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication AS";
    server.sql(&format!("{replace} {view} WHERE false")).unwrap();
    // A reader cannot test a commit, but knows Neon's name.
    for (name, user) in [("walproposer", "monitor@"), ("unlisted", "postgres@")] {
        let source = format!("host=127.0.0.1 port={} user=postgres", server.port());
        configure(&standby, "primary_conninfo", &format!("{source} application_name={name}"));
        configure(&server, "synchronous_standby_names", name);
        server.sql("SET synchronous_commit = on; UPDATE tenure_lease SET value = ''").unwrap();
        let dir = tempfile::tempdir().unwrap();
        let (_agent, web) = start_agent(&server.url().replace("postgres@", user), dir.path());
        wait_for_store_up(&web, 1);
    }
    let doctor = || tenure("doctor").url(&server.url()).run();
    wait_until("a healthy store", || matches!(doctor().code, Some(0 | 1)));

    standby.stop();
    for _ in 0..2 {
        doctor().expect(3).assert_error(&["cannot commit", "unlisted"]);
    }
    let waiting = server.sql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    assert!(waiting.unwrap().lines().count() <= 1, "test commits pile up");
}

/// Regression: the log of `tenure cron` blamed the load.
#[test]
fn cause_of_a_redis_grace_period_is_logged() {
    let dir = tempfile::tempdir().unwrap();
    let mut redis = Redis::start(dir.path(), &["appendonly", "yes"]).unwrap();
    let url = format!("{}?longest=4s", redis.url());
    let log = || tenure("run job --ttl 3s -- true").url(&url).ok().err;
    assert_eq!(log().matches("is new, or has lost its data").count(), 1);
    assert!(!log().contains("waiting for the grace period"));
    let assert_waits = |lost_at: Instant, cause: &str| {
        let log = log();
        assert_safe!(lost_at.elapsed().as_secs() >= 3, "a lease was not outlasted: {log}");
        assert!(log.contains(cause), "{log}");
    };
    let stopped_at = Instant::now();
    redis.stop();
    redis.restart().unwrap();
    assert_waits(stopped_at, "was restarted");
    let flushed_at = Instant::now();
    redis.cli(&["FLUSHALL"]).unwrap();
    assert_waits(flushed_at, "has lost its data");
}

#[test]
fn status_names_the_grace_period() {
    let dir = tempfile::tempdir().unwrap();
    let is_named = |url: &str| tenure("status web").url(url).run().out.contains("grace period");
    let redis = Redis::start(dir.path(), &[]).unwrap();
    let url = format!("{}?longest=10m", redis.url());
    assert!(!is_named(&url), "only a candidate starts it");
    let _waiting = start(&url, dir.path(), "web", "", SLEEPER);
    wait_until("the grace period", || is_named(&redis.url()));

    let server = Postgres::start(&[]).unwrap();
    tenure("lock web -- true").url(&server.url()).ok();
    assert!(!is_named(&server.url()));
    server.sql("UPDATE tenure_lease_line SET lineage = 'former', longest_ms = 600000").unwrap();
    let _waiting = start(&server.url(), dir.path(), "web", "", SLEEPER);
    wait_until("the grace period", || is_named(&server.url()));
}

//! Temporary and permanent server outages, and broken connections.

use std::time::Duration;

use tenure_testkit::{
    assert_safe,
    candidate::{OverlapCheck, monotonic_nanos},
    suite::unresponsive_store_has_no_known_leader,
};

use super::{TTL, candidate, connected, server};
use crate::store;

/// Waits until the lease has been renewed after `since` on the server's clock.
fn renewed_since(server: &tenure_testkit::servers::Postgres, election: &str, since: &str) {
    let renewed = format!(
        "SELECT count(*) FROM tenure_lease WHERE election = '{election}' \
         AND expires_at - ttl_ms * interval '1 millisecond' > '{since}'"
    );
    let started = std::time::Instant::now();
    while server.sql(&renewed).expect("an answer") != "1" {
        assert!(started.elapsed() < tenure_testkit::TEST_TIMEOUT, "{election} is not renewed");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[tokio::test]
async fn leadership_survives_server_crash() {
    let mut server = server();
    let ttl = Duration::from_secs(8);
    let mut holder = candidate(&server.url(), "crash", "a", ttl);
    let token = holder.wait_for("elected").token;
    let waiting = candidate(&server.url(), "crash", "b", ttl);
    let _check = OverlapCheck::new([&holder, &waiting]);
    waiting.wait_for("campaigning");
    for _ in 0..2 {
        server.crash();
        server.restart().expect("a server");
        let now = server.sql("SELECT clock_timestamp()").expect("a time");
        renewed_since(&server, "crash", &now);
        assert_eq!(holder.try_next(), None, "the holder gave up");
    }
    // The resignation must be delivered over the new connections.
    let signalled = holder.signal(rustix::process::Signal::TERM);
    let elected = waiting.wait_for("elected");
    assert_safe!(elected.token > token);
    let elapsed = Duration::from_nanos(elected.mono_ns.saturating_sub(signalled));
    assert!(elapsed < ttl / 4, "the handover took {elapsed:?} of {ttl:?}");
    holder.kill();
}

#[tokio::test]
async fn server_frozen_past_ttl_ends_lease() {
    let server = server();
    let holder = candidate(&server.url(), "frozen", "a", TTL);
    let token = holder.wait_for("elected").token;
    let waiting = candidate(&server.url(), "frozen", "b", TTL);
    let _check = OverlapCheck::new([&holder, &waiting]);
    waiting.wait_for("campaigning");
    server.freeze();
    let lost = holder.wait_for_loss_by(monotonic_nanos() + TTL.as_nanos() as u64);
    assert_eq!(lost.token, token);
    assert_eq!(waiting.try_next(), None, "nobody can grant anything");
    std::thread::sleep(TTL);
    server.thaw();
    // Either candidate may win, but the old tenure cannot resume.
    let started = std::time::Instant::now();
    let elected = loop {
        match holder.try_next().or_else(|| waiting.try_next()) {
            Some(line) if line.event == "elected" => break line,
            _ => assert!(started.elapsed() < tenure_testkit::TEST_TIMEOUT, "nobody leads any more"),
        }
        std::thread::sleep(Duration::from_millis(2));
    };
    assert_safe!(elected.token > token, "token {} after {token}", elected.token);
    assert!(elected.mono_ns > lost.mono_ns);
}

/// The old primary hangs without refusing connections, and its standby has been promoted.
#[tokio::test]
async fn frozen_host_does_not_block_next_host() {
    let old = server();
    let elector = connected(&old.url()).await;
    elector.close();
    let new = old.standby().unwrap_or_else(|error| panic!("{error}"));
    new.sql("SELECT pg_promote()").expect("a promotion");
    old.freeze();
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", old.port(), new.port());
    let url = format!("postgres://postgres@{hosts}/postgres?sslmode=disable");
    let started = std::time::Instant::now();
    let elector = connected(&url).await;
    assert!(started.elapsed() < TTL, "it took {:?} of {TTL:?}", started.elapsed());
    let mut campaign = elector.campaign("e", "a").start().expect("a campaign");
    let elected = tokio::time::timeout(tenure_testkit::TEST_TIMEOUT, campaign.elected()).await;
    drop(elected.expect("in time").expect("leadership"));
}

/// Concurrent transactions cause serialization failures, which are retried.
#[tokio::test]
async fn leadership_survives_serializable_isolation() {
    let setting = "default_transaction_isolation=serializable";
    let server = tenure_testkit::servers::Postgres::start(&[setting]);
    let server = server.unwrap_or_else(|error| panic!("{error}"));
    let tasks: Vec<_> = (0..12)
        .map(|index| {
            let url = server.url();
            tokio::spawn(async move {
                let elector = connected(&url).await;
                let own = elector.campaign(&format!("own/{index}"), "a").start();
                let shared = elector.campaign("shared", &format!("c{index}")).start();
                let mut own = own.expect("a campaign");
                let leadership = own.elected().await.expect("leadership");
                (elector, own, shared.expect("a campaign"), leadership)
            })
        })
        .collect();
    let mut all = Vec::new();
    for task in tasks {
        all.push(task.await.expect("a starter"));
    }
    tokio::time::sleep(TTL * 4).await;
    for (_, _, _, leadership) in &all {
        assert!(leadership.check().is_ok(), "{:?}", leadership.check());
    }
}

#[tokio::test]
async fn leadership_survives_terminated_connections() {
    let server = server();
    let holder = candidate(&server.url(), "cut", "a", TTL * 2);
    let token = holder.wait_for("elected").token;
    let waiting = candidate(&server.url(), "cut", "b", TTL * 2);
    let _check = OverlapCheck::new([&holder, &waiting]);
    waiting.wait_for("campaigning");
    for _ in 0..4 {
        let cut = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
                   WHERE application_name = 'tenure'";
        assert_ne!(server.sql(cut).expect("a count"), "0");
        let now = server.sql("SELECT clock_timestamp()").expect("a time");
        renewed_since(&server, "cut", &now);
    }
    assert_eq!(holder.try_next(), None, "the holder gave up");
    holder.signal(rustix::process::Signal::TERM);
    assert_safe!(waiting.wait_for("elected").token > token);
}

/// Another transaction's lock on the table must neither extend the holder's lease locally nor block
/// the holder forever.
#[tokio::test]
async fn locked_table_expires_lease_then_recovers() {
    let server = server();
    let holder = candidate(&server.url(), "locked", "a", TTL);
    let token = holder.wait_for("elected").token;
    let seconds = (TTL * 2).as_secs_f32();
    server
        .sql(&format!("BEGIN; LOCK TABLE tenure_lease; SELECT pg_sleep({seconds}); COMMIT"))
        .expect("a lock");
    assert_eq!(holder.wait_for_loss_by(monotonic_nanos()).event, "lost:expired");
    assert_safe!(holder.wait_for("elected").token > token);
}

#[tokio::test]
async fn a_named_successor_goes_first() {
    let server = server();
    let mut electors = Vec::new();
    for _ in 0..3 {
        electors.push(connected(&server.url()).await);
    }
    let start = |index: usize, election: &str| {
        let campaign = electors[index].campaign(election, ["one", "two", "three"][index]).start();
        campaign.unwrap_or_else(|error| panic!("{error}"))
    };
    let name = |name: &str| tenure::CandidateId::new(name).expect("a name");
    let mut one = start(0, "named");
    let leadership = one.elected().await.expect("leadership");
    let mut two = start(1, "named");
    let mut three = start(2, "named");
    let outcome = tokio::time::timeout(TTL / 3, async {
        tokio::select! { _ = two.elected() => (), _ = three.elected() => () }
    });
    assert_safe!(outcome.await.is_err() || leadership.check().is_err(), "two leaders");
    let started = std::time::Instant::now();
    leadership.transfer(name("three"));
    let next = three.elected().await.expect("leadership");
    assert!(started.elapsed() < TTL / 2, "it took {:?} of {TTL:?}", started.elapsed());
    // After a handover, the former leader remains a candidate unless it withdraws.
    one.withdraw(tenure_testkit::TEST_TIMEOUT).await;
    next.resign();
    two.elected().await.expect("leadership").resign();

    // The election is reserved for an absent successor for half a lease.
    let mut one = start(0, "absent");
    let leadership = one.elected().await.expect("leadership");
    let mut two = start(1, "absent");
    let outcome = tokio::time::timeout(TTL / 4, two.elected()).await;
    assert_safe!(outcome.is_err() || leadership.check().is_err(), "two leaders");
    let started = std::time::Instant::now();
    leadership.transfer(name("nobody"));
    let is_released = "SELECT expires_at = 'epoch' FROM tenure_lease WHERE election = 'absent'";
    while server.sql(is_released).expect("a row") != "t" {}
    one.withdraw(tenure_testkit::TEST_TIMEOUT).await;
    two.elected().await.expect("leadership").resign();
    assert!(started.elapsed() > TTL / 4, "nobody waited for the successor");
    assert!(started.elapsed() < TTL * 2, "it took {:?} of {TTL:?}", started.elapsed());
}

/// Regression: with `local`, a primary without its synchronous standby went on renewing.
#[test]
fn old_primary_cannot_renew_with_any_synchronous_commit() {
    let old = server();
    let new = old.standby().expect("a standby");
    old.sql("ALTER SYSTEM SET synchronous_standby_names = '*'").expect("a setting");
    old.sql("SELECT pg_reload_conf()").expect("a reload");
    let leaders = ["off", "local", "remote_write", "on", "remote_apply"].map(|setting| {
        let url = format!("{}&options=-c%20synchronous_commit%3D{setting}", old.url());
        let leader = candidate(&url, setting, setting, TTL * 2);
        leader.wait_for("elected");
        leader
    });
    new.sql("SELECT pg_promote()").expect("a promotion");
    let deadline = monotonic_nanos() + (TTL * 2).as_nanos() as u64;
    for leader in leaders {
        leader.wait_for_loss_by(deadline);
    }
}

#[test]
fn a_frozen_server_has_no_known_leader() {
    let server = server();
    let store = store(server.url(), TTL);
    unresponsive_store_has_no_known_leader(&store, |signal| {
        if signal == rustix::process::Signal::STOP { server.freeze() } else { server.thaw() }
    });
}

/// Mimics Aurora's default configuration with a stub function.
#[test]
fn failover_is_noticed_without_a_timeline() {
    let server = server();
    // The server does not look up its built-in functions by name, so one can be replaced safely.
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
    candidate(&server.url(), "other", "a", TTL * 2).wait_for("elected");
    let new = server.standby().expect("a standby");
    new.sql("SELECT pg_promote()").expect("a promotion");
    let holder = candidate(&server.url(), "web", "a", TTL * 2);
    holder.wait_for("elected");
    server.freeze();
    let elected = candidate(&new.url(), "web", "b", TTL * 2).wait_for("elected");
    holder.wait_for_loss_by(elected.mono_ns);
}

/// Only a failover that was undone may start a second grace period.
#[tokio::test]
async fn late_arrival_from_the_former_primary_does_not_restart_the_grace_period() {
    let mut old = server();
    let new = old.standby().expect("a standby");
    let url = new.url().replace('@', &format!("@127.0.0.1:{},", old.port()));
    let (first, lease) = super::connections::acquire(&url, "first").await;
    let (second, _) = super::connections::acquire(&url, "second").await;
    old.stop();
    new.sql("SELECT pg_promote()").expect("a promotion");
    let mut ends = Vec::new();
    for backend in [first, second] {
        let request = crate::acquire_request(1, "web", lease.ttl.get());
        backend.acquire(request).await.expect("a response");
        ends.push(new.sql("SELECT quiet_until FROM tenure_lease_line").expect("a row"));
    }
    assert!(ends[0] == ends[1] && !ends[0].starts_with("19"), "{ends:?}");
}

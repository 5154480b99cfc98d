//! On PostgreSQL and Redis, a long lease delays only the takeover from a lost machine.

use std::{fs, path::Path, process::Command, sync::Arc, thread::sleep, time::Duration};

use rustix::process::Signal;
use tenure_test_support::{wait_until, with_timeout};
use tenure_testkit::{
    proxy::Proxy,
    servers::{PgBouncer, Postgres},
};

use crate::support::{
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

/// Longer than any wait for a release with the default lease.
const OUTAGE: Duration = Duration::from_secs(8);

fn start(dir: &Path, id: &str, election: &str, url: &str, script: &str) -> Wrapper {
    Wrapper::spawn(dir, &Arc::default(), id, election, &format!("--ttl 1h --url {url}"), script)
}

/// Regression: these took a tenth, a half and a fifth of the lease.
#[test]
fn eviction_polling_and_the_warning_are_quick() {
    let (dir, server) = (tempfile::tempdir().unwrap(), Postgres::start(&[]).unwrap());
    let url = &format!("{}&listen=no", server.url());
    let first = start(dir.path(), "first", "web", url, SLEEPER);
    first.wait_for_output("runs");
    let second = start(dir.path(), "second", "web", url, SLEEPER);
    wait_until("the standby", || second.process.stderr().contains("waiting for leadership"));
    tenure("evict web --yes").url(url).ok();
    second.wait_for_output("runs");
    server.freeze();
    second.wait_for("renew_failed");
}

#[test]
fn release_in_an_outage_is_retried_until_a_signal() {
    let (dir, mut server) = (tempfile::tempdir().unwrap(), Postgres::start(&[]).unwrap());
    let (url, end) = (&server.url(), dir.path().join("end"));
    let script = format!("echo runs; until test -e {}; do sleep 0.1; done", end.display());
    let [mut retrying, mut interrupted, mut deployed] =
        [("a", &*script), ("b", &script), ("c", SLEEPER)].map(|(name, script)| {
            let wrapper = start(dir.path(), name, name, url, script);
            wrapper.wait_for_output("runs");
            wrapper
        });
    server.stop();
    fs::write(end, "").unwrap();
    sleep(OUTAGE);
    for wrapper in [&mut interrupted, &mut deployed] {
        assert!(wrapper.process.is_running());
        wrapper.process.request_stop(Signal::TERM);
        wrapper.process.wait();
    }
    server.restart().unwrap();
    assert_eq!(retrying.process.exit_code(), 0);
    tenure("lock a --no-wait -- true").url(url).ok();
}

/// The agent closes an elector after each lock.
#[tokio::test]
async fn closed_elector_releases_after_the_outage() {
    let mut server = Postgres::start(&[]).unwrap();
    let builder = tenure::Elector::builder().ttl(Duration::from_secs(3600));
    let elector = builder.connect(&server.url()).await.unwrap();
    let mut campaign = elector.campaign("lock", "a").start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    server.stop();
    drop((leadership, campaign, elector));
    tokio::time::sleep(OUTAGE).await;
    server.restart().unwrap();
    tenure("lock lock --wait 20s -- true").url(&server.url()).ok();
}

/// Regression: a request was given up after 7.5 s, whatever the timeout. With a longer limit, the
/// renewals queued up until each one timed out.
#[test]
fn explicit_timeout_keeps_a_leader_behind_a_slow_pool() {
    let (dir, server) = (tempfile::tempdir().unwrap(), Postgres::start(&[]).unwrap());
    let pooler =
        PgBouncer::start(&server, &["pool_mode = transaction", "default_pool_size = 1"]).unwrap();
    let args = format!("--ttl 60s --timeout 30s --url {}", pooler.url());
    let mut service = Wrapper::spawn(dir.path(), &Arc::default(), "a", "web", &args, SLEEPER);
    service.wait_for_output("runs");
    let application =
        Command::new("psql").arg(pooler.url()).args(["-cSELECT pg_sleep(9)"; 12]).output().unwrap();
    assert!(application.status.success(), "{application:?}");
    assert!(service.process.is_running(), "{}", service.process.stderr());
}

/// The command must stop after 12 s without a renewal, which is before the connection times out.
#[test]
fn explicit_timeout_keeps_a_leader_whose_connections_hang() {
    let (dir, server) = (tempfile::tempdir().unwrap(), Postgres::start(&[]).unwrap());
    let link = Proxy::start(server.port()).unwrap();
    let url = link.url(&server.url(), server.port());
    let args = format!("--ttl 40s --timeout 20s --stop-timeout 27s --url {url}");
    let service = Wrapper::spawn(dir.path(), &Arc::default(), "a", "web", &args, SLEEPER);
    service.wait_for_output("runs");
    // The statements of its start must be over, because a renewal bypasses those anyway.
    sleep(Duration::from_secs(2));
    link.hold_requests();
    // By now the renewals use the spare connection.
    sleep(Duration::from_secs(3));
    link.hold_requests();
    sleep(Duration::from_secs(15));
    let log = service.process.stderr();
    assert!(!log.contains("stopping command"), "{log}");
}

//! A caller that gives up its wait for a lock does so in time, learns why, and holds nothing.
//!
//! No test reads a stopwatch. Timeouts and leases are so long instead that only the wait can end a call.

use std::time::Duration;

use rustix::process::Signal;
use tenure::{Elector, Error, Obstacle};
use tenure_test_support::wait_until;
use tenure_testkit::{
    proxy::Proxy,
    servers::{Postgres, Redis},
};
use tokio::{task::JoinSet, time::timeout};

use super::{Agent, Client, TTL};
use crate::support::{process::program, tenure};

const WAIT_ENDED: &str = "the wait ended before the store answered";
const HOUR: Duration = Duration::from_secs(3600);

/// More callers than reach the store, so that some wait for their id, and some in the election's queue.
fn start_callers(agent: &Agent, wait_ms: u32) -> Vec<Client> {
    let query = format!("wait_ms={wait_ms}&timeout_ms=3600000");
    Vec::from_iter(
        (0..12)
            .map(|number| Client::send(&agent.web, "stock", &format!("c{}", number % 6), &query)),
    )
}

#[track_caller]
fn assert_refused(callers: Vec<Client>, is_outage: bool, reason: &str) {
    for caller in callers {
        let problem = caller.elected().err().unwrap();
        assert_eq!(problem["code"] == "no_quorum", is_outage, "{problem}");
        assert!(problem.to_string().contains(reason), "{problem}");
    }
}

/// Regression: a full store looked like a busy lock, and a hanging one kept its callers for many seconds.
#[test]
fn agent_names_the_true_reason() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    let url = &server.url_for(TTL);
    let agent = Agent::start(url);
    let hold = || Client::send(&agent.web, "stock", "holder", "wait_ms=20000").elected().unwrap();

    let holder = hold();
    assert_refused(start_callers(&agent, 1500), false, "another candidate leads");
    tenure("pause stock").url(url).ok();
    holder.release();
    wait_until("a vacancy", || tenure("leader stock").url(url).run().out.is_empty());
    assert_refused(start_callers(&agent, 1500), false, "the election is paused");
    assert_refused(
        vec![Client::send(&agent.web, "stock", "job", "slot=1")],
        false,
        "the election is paused",
    );
    tenure("resume stock").url(url).ok();

    let (holder, callers) = (hold(), start_callers(&agent, 4000));
    wait_until("a waiter", || tenure("status stock").url(url).ok().out.contains("c0"));
    server.cli(&["CONFIG", "SET", "maxmemory", "1000"]).unwrap();
    holder.release();
    assert_refused(callers, true, "maxmemory");
    assert_refused(start_callers(&agent, 1500), true, "maxmemory");
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]).unwrap();

    server.signal(Signal::STOP);
    assert_refused(start_callers(&agent, 200), true, WAIT_ENDED);
    server.signal(Signal::CONT);
}

#[tokio::test(flavor = "multi_thread")]
async fn grace_period_and_outage_are_not_reported_as_busy() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    let url = &server.url_for(HOUR);
    let elector = Elector::builder().ttl(HOUR).timeout(HOUR).connect(url).await.unwrap();
    let obstacle = async |name| {
        let work = |_| async { Ok(()) };
        match elector.candidate(name, "a").lock(Duration::from_millis(500), work).await {
            Err(Error::LockUnavailable { obstacle, .. }) => obstacle,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(obstacle("stock").await, Obstacle::GracePeriod);
    tenure("lock stock -w 2s -- true")
        .url(url)
        .run()
        .expect(123)
        .assert_error(&["in its grace period"]);

    server.signal(Signal::STOP);
    assert_eq!(obstacle("other").await, Obstacle::NoResponse);
    let result = tenure("lock stock -w 200ms --timeout 1h -- true").url(url).run().expect(123);
    server.signal(Signal::CONT);
    result.assert_error(&[WAIT_ENDED, "--wait"]);
    assert!(!result.err.contains("URL") && !result.err.contains("--url"), "{}", result.err);
}

/// Regression: `--wait` shortened the time to connect, and the error blamed the store.
#[test]
fn short_wait_gets_a_free_lock() {
    let server = Postgres::start(&[]).unwrap();
    tenure("lock first -- true").url(&server.url()).ok();
    let proxy = Proxy::start(server.port()).unwrap();
    proxy.set_delay(Duration::from_millis(5));
    wait_until("a run", || {
        let result = tenure("lock stock -w 10ms -- true")
            .url(&proxy.url(&server.url(), server.port()))
            .run();
        assert!(result.code == Some(0) || result.err.contains(WAIT_ENDED), "{}", result.err);
        result.code == Some(0)
    });
}

/// The store grants the lock only after the command has exited.
#[test]
fn command_that_has_given_up_releases_a_late_grant() {
    let server = Postgres::start(&[]).unwrap();
    let url = &server.url();
    tenure("lock first -- true").url(url).ok();
    let proxy = Proxy::start(server.port()).unwrap();
    proxy.hold_request_with("impatient");
    let command = tenure("lock stock --id impatient --ttl 1h -w 2s -- true")
        .url(&proxy.url(url, server.port()));
    command.run().expect(123);
    proxy.release_held();
    let grants = "SELECT count(*) FROM tenure_lease WHERE election = 'stock' AND revision > 0";
    wait_until("the late grant", || server.sql(grants).unwrap() == "1");
    tenure("lock stock -w 20s -- true").url(url).ok();
}

#[test]
fn only_a_command_under_the_same_lock_is_warned_about_nesting() {
    let server = Postgres::start(&[]).unwrap();
    let (url, inner) = (&server.url(), program().get_program().to_str().unwrap().to_owned());
    for (arguments, code, is_warned) in
        [("deploy -w 2s", 124, true), ("deploy -n", 124, false), ("other -w 20s", 0, false)]
    {
        let result = tenure(&format!("lock deploy -- {inner} lock {arguments} -- true"))
            .url(url)
            .run()
            .expect(code);
        assert_eq!(result.err.contains("locks are not reentrant"), is_warned, "{}", result.err);
    }
}

/// Many futures are dropped just as their turn comes. One that kept its grant would block the lock for an hour.
#[tokio::test(flavor = "multi_thread")]
async fn dropped_futures_hold_nothing() {
    let server = Postgres::start(&[]).unwrap();
    let mut electors = Vec::new();
    for _ in 0..4 {
        electors.push(Elector::builder().ttl(HOUR).connect(&server.url()).await.unwrap());
    }
    let lock = async |elector: Elector, number: u64| {
        let work = |_| async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            Ok::<_, Error>(())
        };
        elector.candidate("stock", &format!("c{number}")).lock(HOUR, work).await.unwrap();
    };
    let mut callers = JoinSet::new();
    for (number, elector) in (0..20).zip(electors.iter().cloned().cycle()) {
        callers.spawn(async move {
            for round in 0..60 {
                let deadline = Duration::from_millis((number * 37 + round * 11) % 60);
                let _ = timeout(deadline, lock(elector.clone(), number)).await;
            }
            timeout(Duration::from_secs(40), lock(elector, number)).await.unwrap();
        });
    }
    callers.join_all().await;
}

//! `tenure run` on Redis with Sentinel.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use tenure_test_support::wait_until;
use tenure_testkit::{
    assert_safe,
    proxy::Proxy,
    servers::{Redis, Sentinels, Server, free_port, start_sentinel},
};

use crate::support::{
    DEMO,
    journal::Journal,
    process::program,
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

/// Regression: the new primary reported a new leader's lease as expired. The command was killed
/// immediately, but the instance still raised the safety alarm and exited.
#[test]
fn failover_that_loses_new_lease_raises_no_alarm_and_instance_leads_again() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let mut redis = Sentinels::start(dir.path()).unwrap();
    let args = format!("--url {}?longest=6s --ttl 6s --forever --kill-margin 1s", redis.url());
    let start = |id| Wrapper::spawn(dir.path(), &journal, id, DEMO, &args, SLEEPER);
    let first = start("w1");
    first.wait_for("elected");
    let second = start("w2");
    second.wait_for("standby");

    // Break replication, so that the replica misses the next grant.
    redis.servers[1].cli(&["CONFIG", "SET", "masterauth", "wrong"]).unwrap();
    redis.servers[1].cli(&["CLIENT", "KILL", "TYPE", "master"]).unwrap();
    first.process.request_stop(Signal::TERM);
    second.wait_for_output("runs");
    let token = second.wait_for("elected").number("token");
    let journal_pos = journal.position();
    redis.servers[0].kill();
    redis.wait_for_switch(0).unwrap();

    assert_safe!(second.wait_from(journal_pos, "elected").number("token") > token);
    let events = second.events();
    assert!(events.iter().all(|line| line.event != "safety_alarm"), "{events:?}");
}

/// Starts a primary, and a sentinel that knows no other. Returns the sentinel's address too.
fn start_lone_sentinel(dir: &Path, config: &str) -> (Redis, Server, String) {
    let redis = Redis::start(dir, &["save", ""]).unwrap();
    let config = format!("sentinel monitor m 127.0.0.1 {} 1\n{config}", redis.port());
    let (port, sentinel) = start_sentinel(&dir.join("sentinel"), &config).unwrap();
    (redis, sentinel, format!("127.0.0.1:{port}"))
}

fn assert_refused(url: &str, expected: &str) {
    let output = program().args(["ls", "--url", url]).output().unwrap();
    assert!(!output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
}

/// Regression: a sentinel that was cut off and reset counted as a majority, which gave two leaders.
#[test]
fn one_sentinel_of_three_is_no_majority() {
    let dir = tempfile::tempdir().unwrap();
    let (_redis, _sentinel, address) = start_lone_sentinel(dir.path(), "");
    let others = [(); 2].map(|()| format!("127.0.0.1:{}", free_port().unwrap())).join(",");
    assert_refused(&format!("redis+sentinel://{address},{others}/m"), "no majority of the 3");
}

/// Regression: a denied query counted as no response, and a denied subscription was not reported.
#[test]
fn missing_sentinel_permissions_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let base = "on >pw +@connection +sentinel|myid +sentinel|sentinels";
    let query = "+sentinel|get-master-addr-by-name";
    let users = format!("user no-query {base}\nuser no-subscribe {base} {query}\n");
    let (_redis, _sentinel, address) = start_lone_sentinel(dir.path(), &users);
    let url = format!("redis+sentinel://{address}/m?sentinel_password=pw&sentinel_user");
    assert_refused(&format!("{url}=no-query"), query);
    let args = format!("--forever --url {url}=no-subscribe");
    let service = Wrapper::spawn(dir.path(), &Arc::default(), "a", DEMO, &args, SLEEPER);
    wait_until("a warning", || service.process.stderr().contains("+subscribe"));
}

/// Regression: a former primary that Sentinel promoted before it had demoted it granted at once. Such
/// a server sees nothing but the command.
#[test]
fn only_a_promotion_restarts_the_grace_period() {
    const GRACE_PERIOD: Duration = Duration::from_secs(2);
    let dir = tempfile::tempdir().unwrap();
    let (redis, _sentinel, address) = start_lone_sentinel(dir.path(), "");
    let cli = |command: &str| redis.cli(&Vec::from_iter(command.split(' '))).unwrap();
    let page = include_str!("../../../docs/stores/redis.md");
    assert_eq!(cli(page.split('`').find(|it| it.starts_with("ACL SETUSER")).unwrap()), "OK");
    let url = format!("redis+sentinel://tenure:password@{address}/m?longest=2s");
    let lock = || tenure("lock web --ttl 2s -- true").url(&url).ok();
    let grace_start = || cli("HGET {tenure}:server since");
    lock();
    for (commands, is_promotion) in [
        (&["SLAVEOF NO ONE"][..], true),
        (&["PING"], false),
        (&["CONFIG RESETSTAT"], false),
        (&["REPLICAOF NO ONE"], true),
        // As in the data of 0.1.9.
        (&["HDEL {tenure}:server promotions"], false),
        (&["CONFIG RESETSTAT", "SLAVEOF NO ONE"], true),
    ] {
        let (before, started) = (grace_start(), Instant::now());
        commands.iter().for_each(|command| _ = cli(command));
        lock();
        assert_safe!(!is_promotion || started.elapsed() >= GRACE_PERIOD, "{commands:?}");
        assert_eq!(grace_start() != before, is_promotion, "{commands:?}");
    }
}

/// Regression: each connection waited for the silent sentinel's timeout, which is 45 s here.
#[test]
fn silent_sentinel_delays_nothing_and_doctor_names_it() {
    let dir = tempfile::tempdir().unwrap();
    let redis = Sentinels::start(dir.path()).unwrap();
    let first = redis.ports().next().unwrap();
    let proxy = Proxy::start(first).unwrap();
    let url = proxy.url(&redis.url(), first);
    let doctor = || tenure("doctor").url(&url).run().out;
    assert!(!doctor().contains("no response"));
    proxy.blackhole();
    assert!(doctor().contains(&format!("no response from 127.0.0.1:{}\n", proxy.port())));
    let args = format!("--url {url}?longest=1m --ttl 1m --timeout 1m");
    Wrapper::spawn(dir.path(), &Arc::default(), "a", DEMO, &args, SLEEPER).wait_for("standby");
}

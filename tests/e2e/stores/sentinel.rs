//! `tenure run` on Redis with Sentinel.

use std::{fs, path::Path, process::Command, sync::Arc};

use rustix::process::Signal;
use tenure_test_support::wait_until;
use tenure_testkit::{
    assert_safe,
    servers::{Redis, Sentinels, Server, free_port},
};

use crate::support::{
    DEMO,
    journal::Journal,
    process::program,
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
    let (port, primary) = (free_port().unwrap(), redis.port());
    let file = dir.join("sentinel.conf");
    let config =
        format!("port {port}\nbind 127.0.0.1\nsentinel monitor m 127.0.0.1 {primary} 1\n{config}");
    fs::write(&file, config).unwrap();
    let log = dir.join("sentinel.log");
    let mut sentinel =
        Server::start(Command::new("redis-sentinel").arg(file), "redis-sentinel", &log).unwrap();
    sentinel.wait_for_port(port).unwrap();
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

//! `tenure run` at a Redis under Sentinel.

use std::sync::Arc;

use rustix::process::Signal;
use tenure_testkit::{assert_safe, servers::Sentinels};

use crate::support::{
    DEMO,
    journal::Journal,
    wrapper::{MEEK, Wrapper},
};

/// The new primary told a fresh leader that its lease had ended. Its command was dead at once, and the instance
/// still raised the alarm and ended for good.
#[test]
fn a_failover_that_loses_a_fresh_lease_is_no_alarm_and_the_instance_leads_again() {
    let (dir, journal) = (tempfile::tempdir().unwrap(), Arc::<Journal>::default());
    let mut redis = Sentinels::start(dir.path()).unwrap();
    let words = format!("--url {}?longest=6s --ttl 6s --forever --kill-margin 1s", redis.url());
    let start = |id| Wrapper::spawn(dir.path(), &journal, id, DEMO, &words, MEEK);
    let first = start("w1");
    first.says("elected");
    let second = start("w2");
    second.says("standby");

    // The replica does not hear of the next grant.
    redis.servers[1].ask(&["CONFIG", "SET", "masterauth", "wrong"]).unwrap();
    redis.servers[1].ask(&["CLIENT", "KILL", "TYPE", "master"]).unwrap();
    first.process.ask_to_stop(Signal::TERM);
    second.command_says("runs");
    let (token, mark) = (second.says("elected").number("token"), journal.mark());
    redis.servers[0].kill();
    redis.wait_for_switch(0).unwrap();

    assert_safe!(second.says_from(mark, "elected").number("token") > token);
    let events = second.events();
    assert!(events.iter().all(|line| line.event != "safety_alarm"), "{events:?}");
}

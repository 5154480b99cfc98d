//! Streams of one election: they hear of each leader, and share one subscription.

use std::{thread::sleep, time::Duration};

use rustix::process::Signal;
use serde_json::Value;
use tenure_test_support::wait_until;
use tenure_testkit::{
    proxy::Proxy,
    servers::{Postgres, Redis},
};

use super::{Agent, CONNECTIONS, Client, TTL, leaders, number, pooler, stopped};
use crate::support::web::{EventStream, HttpClient};

/// Returns a stream after its first event, and that event.
fn observe(web: &HttpClient, election: &str) -> (EventStream, Value) {
    let mut events = web.subscribe(&format!("/v1/elections/{election}/events"), "");
    let first = events.next();
    (events, first)
}

fn lead(web: &HttpClient, id: &str) -> Client {
    Client::send(web, "web", id, "wait_ms=20000").elected().unwrap()
}

fn assert_observers_follow_each_leader(agent: &Agent) {
    let (mut events, first) = observe(&agent.web, "web");
    assert_eq!(first["view"], "vacant");
    for id in ["a", "b", "c"] {
        let leader = lead(&agent.web, id);
        // Without notifications, the subscription may not know this leader yet.
        assert_eq!(agent.web.get("/v1/elections/web").ok()["leader"]["id"], id);
        let (mut newcomer, first) = observe(&agent.web, "web");
        assert_eq!(first["leader"]["id"], id);
        leader.release();
        // Regression: no poll had seen so brief a leader, so the newcomer never heard of its end.
        assert_eq!(newcomer.next()["view"], "vacant");
        assert_eq!(events.next()["leader"]["token"], leader.token);
        assert_eq!(events.next()["view"], "vacant");
    }

    let last_id = events.id.clone();
    drop(events);
    let _leader = lead(&agent.web, "d");
    let missed = agent.web.subscribe("/v1/elections/web/events", &last_id).next();
    assert_eq!(missed["leader"]["id"], "d", "a client that reconnects needs no resync: {missed}");
}

#[test]
fn behind_a_pooler() {
    let server = Postgres::start(&[]).unwrap();
    let pooler = pooler(&server);
    assert_observers_follow_each_leader(&Agent::start(&pooler.url()));
}

/// Regression: the agent listed the whole store every two seconds, so observers missed brief leaders.
#[test]
fn on_redis_they_share_a_subscription_and_list_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    let agent = Agent::start(&server.url_for(TTL));
    server.cli(&["CONFIG", "RESETSTAT"]).unwrap();
    assert_observers_follow_each_leader(&agent);
    assert!(!server.cli(&["INFO", "commandstats"]).unwrap().contains("cmdstat_scan"));

    let channels = || server.cli(&["PUBSUB", "CHANNELS", "*typo"]).unwrap().trim().to_owned();
    let mut all = agent.web.subscribe("/v1/events", "");
    let streams = [(); 3].map(|()| observe(&agent.web, "typo"));
    wait_until("a subscription", || !channels().is_empty());
    let subscribers = server.cli(&["PUBSUB", "NUMSUB", &channels()]).unwrap();
    assert_eq!(subscribers.lines().last(), Some("1"));
    drop(streams);
    wait_until("the end of the subscription", || channels().is_empty());

    let _last = leaders(&agent.web, "last", 1);
    for event in std::iter::repeat_with(|| all.next()).take_while(|it| it["election"] != "last0") {
        assert_ne!(event["election"], "typo");
    }
}

#[test]
fn they_hear_of_an_outage_and_of_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    let agent = Agent::start(&server.url_for(TTL));
    let (mut early, _) = observe(&agent.web, "web");
    server.signal(Signal::STOP);
    assert_eq!(early.next()["event"], "quorum_lost");
    let mut late = ["web", "other"].map(|election| {
        let (events, first) = observe(&agent.web, election);
        assert_eq!(first["view"], "unknown");
        events
    });
    server.signal(Signal::CONT);
    for events in late.iter_mut().chain([&mut early]) {
        while events.next()["view"] != "vacant" {}
    }
}

/// Regression: a subscription is silent while the leader stays, so it was last seen when it was elected.
#[test]
fn last_known_leader_was_seen_until_the_outage() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    let agent = Agent::start(&server.url_for(TTL));
    let _leader = lead(&agent.web, "a");
    let (mut events, first) = observe(&agent.web, "web");
    sleep(Duration::from_secs(1));
    agent.web.get("/v1/elections/web").ok();
    server.signal(Signal::STOP);
    events.wait("quorum_lost", "web");
    let last = agent.web.get("/v1/elections/web").ok()["last_known_leader"].take();
    let second = |time: &Value| time.as_str().unwrap()[.."2030-01-31T09:00:00".len()].to_owned();
    assert!(second(&last["seen"]) > second(&first["at"]), "{last} {first}");
    server.signal(Signal::CONT);
}

#[test]
fn a_thousand_stop_no_leader_and_take_no_connections() {
    let server = Postgres::start(&[]).unwrap();
    let agent = Agent::start(&server.url());
    let tenants = leaders(&agent.web, "tenant", 20);
    // Half of them share an election, and the others have one each.
    let mut followers = Vec::from_iter((0..500).map(|_| observe(&agent.web, "web").0));
    let _others = Vec::from_iter((0..500).map(|it| observe(&agent.web, &format!("other{it}"))));
    let leader = lead(&agent.web, "a");
    for events in &mut followers {
        assert_eq!(events.next()["leader"]["token"], leader.token);
    }
    assert!(number(&server, CONNECTIONS) <= 8);
    assert_eq!(stopped(&tenants), [0; 0]);
}

/// Regression: each election was read by a request of its own. Those queued for longer than a lease, so every
/// state was outdated on arrival and was read again, for ever.
#[test]
fn a_thousand_that_come_at_once_catch_up_with_a_distant_pooler() {
    let server = Postgres::start(&[]).unwrap();
    let pooler = pooler(&server);
    let proxy = Proxy::start(pooler.port()).unwrap();
    let agent = Agent::start(&proxy.url(&pooler.url(), pooler.port()));
    proxy.set_delay(Duration::from_millis(2));
    let subscribe = |it| agent.web.subscribe(&format!("/v1/elections/name{it}/events"), "");
    for mut events in Vec::from_iter((0..1000).map(subscribe)) {
        while events.next()["view"] != "vacant" {}
    }
    for _ in 0..3 {
        assert_eq!(agent.web.get("/v1/elections/other").ok()["view"], "vacant");
        sleep(TTL / 2);
    }
}

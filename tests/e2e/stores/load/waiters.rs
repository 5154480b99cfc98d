//! Waiters for a lock take turns, and are not told "busy" during an outage.

use std::{
    sync::Arc,
    thread::{scope, sleep},
    time::{Duration, Instant},
};

use rustix::process::Signal;
use tenure_core::backend::Announcement;
use tenure_test_support::wait_until;
use tenure_testkit::{
    proxy::Proxy,
    servers::{Postgres, Redis},
};

use super::{Agent, Client, TTL, pooler};
use crate::support::{
    process::{PidFd, Process, children, program},
    tenure,
    web::HttpClient,
};

fn wait_for_stock(web: &HttpClient, id: &str, wait_ms: u32) -> Client {
    Client::send(web, "stock", id, &format!("wait_ms={wait_ms}&timeout_ms=3000"))
}

/// The rival's next caller is always ready, and nearer to the store than the waiter.
fn assert_waiter_goes_before_a_busy_rival(url: &str, port: u16) {
    let proxy = Proxy::start(port).unwrap();
    proxy.set_delay(Duration::from_millis(10));
    let (near, far) = (Agent::start(url), Agent::start(&proxy.url(url, port)));
    let mut turns = 0;
    for _ in 0..8 {
        let holder = wait_for_stock(&near.web, "rival", 20_000).elected().unwrap();
        let waiters = [
            wait_for_stock(&far.web, "waiter", 20_000),
            wait_for_stock(&near.web, "rival", 20_000),
        ];
        wait_until("a standby", || tenure("status stock").url(url).ok().out.contains("waiter"));
        holder.release();
        let [waiter, rival] = scope(|scope| {
            let take =
                |client: Client| scope.spawn(|| client.elected().inspect(Client::release).unwrap());
            waiters.map(take).map(|thread| thread.join().unwrap().token.as_u64())
        });
        turns += u32::from(waiter < rival);
    }
    // A stalled machine can make the waiter miss its reservation.
    assert!(turns >= 5, "{turns} turns");
}

#[test]
fn turns_behind_a_pooler() {
    let server = Postgres::start(&[]).unwrap();
    let pooler = pooler(&server);
    assert_waiter_goes_before_a_busy_rival(&pooler.url(), pooler.port());
}

/// Regression: callers with a time limit passed the lock among themselves, between the polls of all others.
#[test]
fn eager_waiter_gives_way_while_a_command_waits_behind_a_pooler() {
    let server = Postgres::start(&[]).unwrap();
    let pooler = pooler(&server);
    let url = &pooler.url();
    let [one, other] = [(); 2].map(|()| Agent::start(url));
    let holder = wait_for_stock(&one.web, "holder", 20_000).elected().unwrap();
    let waiter = wait_for_stock(&other.web, "waiter", 60_000);
    // Who wins is a matter of chance, but the announcement's lifetime shows how the waiter polls.
    let has_lifetime = |ms| {
        server.sql("SELECT ttl_ms FROM tenure_lease WHERE candidate = 'waiter'").unwrap() == ms
    };
    wait_until("an eager waiter", || has_lifetime("3000"));
    scope(|scope| {
        scope.spawn(|| tenure("lock stock --ttl 5s --wait 25s -- true").url(url).ok());
        wait_until("a waiter that gives way", || holder.leads() && has_lifetime("5500"));
        holder.release();
        waiter.elected().unwrap().release();
    });
}

/// The agent's caller releases a lock and asks again at once, while a standby that cannot react is listed.
fn assert_lock_stays_free_for_a_slow_standby(url: &str) {
    let agent = Agent::start(url);
    let holder = wait_for_stock(&agent.web, "program", 20_000).elected().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut command = program();
    command.args(["lock", "stock", "--ttl", "5s", "--id", "command", "--url", url, "--", "true"]);
    let mut command = Process::start("lock", command, &dir.path().join("log"), &Arc::default());
    wait_until("a standby", || {
        holder.leads() && tenure("status stock").url(url).ok().out.contains("command")
    });
    // The child is the one that contends.
    let contender = PidFd::new(children(command.pid())[0]);
    contender.signal(Signal::STOP);
    sleep(2 * Announcement::TURN);
    let released_at = Instant::now();
    holder.release();
    let holder = wait_for_stock(&agent.web, "program", 20_000).elected().unwrap();
    assert!(released_at.elapsed() >= Announcement::TURN, "{:?}", released_at.elapsed());
    assert!(command.is_running());
    holder.release();
    contender.signal(Signal::CONT);
    assert_eq!(command.exit_code(), 0);
}

/// Regression: a program in a loop took its lock again within milliseconds, and starved `tenure lock`.
#[test]
fn busy_lock_stays_free_for_a_command_behind_a_pooler() {
    let server = Postgres::start(&[]).unwrap();
    assert_lock_stays_free_for_a_slow_standby(&pooler(&server).url());
}

#[test]
fn busy_lock_stays_free_for_a_command_on_redis_without_channels() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    server.cli(&["ACL", "SETUSER", "default", "resetchannels"]).unwrap();
    assert_lock_stays_free_for_a_slow_standby(&server.url_for(TTL));
}

#[test]
fn turns_on_redis() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    assert_waiter_goes_before_a_busy_rival(&server.url_for(TTL), server.port());
}

#[test]
fn each_caller_needs_one_request_and_no_thread() {
    let server = Postgres::start(&[]).unwrap();
    let agent = Agent::start(&server.url());
    let holder = wait_for_stock(&agent.web, "c0", 20_000).elected().unwrap();
    let callers = Vec::from_iter(
        (0..60).map(|number| wait_for_stock(&agent.web, &format!("c{}", number % 30), 60_000)),
    );
    for (id, code) in [("c0", "duplicate"), ("other", "not_elected")] {
        assert_eq!(wait_for_stock(&agent.web, id, 1000).elected().err().unwrap()["code"], code);
    }
    wait_until("few threads", || agent.threads() <= 20);
    holder.release();
    scope(|scope| {
        for caller in callers {
            scope.spawn(|| caller.elected().unwrap().release());
        }
    });
}

#[test]
fn outage_is_not_reported_as_busy() {
    let server = Postgres::start(&[]).unwrap();
    let [agent, other] = [(); 2].map(|()| Agent::start(&server.url()));
    let _holder = wait_for_stock(&other.web, "holder", 20_000).elected().unwrap();
    let mut callers = Vec::from_iter(
        (0..12).map(|number| wait_for_stock(&agent.web, &format!("c{}", number % 6), 6000)),
    );
    sleep(Duration::from_secs(2));
    server.freeze();
    callers.extend(
        (0..10).map(|_| Client::send(&agent.web, "free", "a", "wait_ms=0&timeout_ms=3000")),
    );
    let codes =
        Vec::from_iter(callers.into_iter().map(|it| it.elected().err().unwrap()["code"].take()));
    server.thaw();
    assert!(codes.iter().all(|code| code == "no_quorum"), "{codes:?}");
}

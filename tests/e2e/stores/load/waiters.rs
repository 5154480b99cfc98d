//! Waiters for a lock take turns, and are not told "busy" during an outage.

use std::{
    fs,
    path::Path,
    sync::Arc,
    thread::{scope, sleep},
    time::Duration,
};

use serde_json::json;
use tenure_test_support::wait_until;
use tenure_testkit::{
    proxy::Proxy,
    servers::{Postgres, Redis},
};

use super::{Agent, Client, TTL, pooler};
use crate::support::{
    process::{Process, program},
    tenure,
    web::{HttpClient, read_head},
};

fn wait_for_stock(web: &HttpClient, id: &str, wait_ms: u32) -> Client {
    Client::send(web, "stock", id, &format!("wait_ms={wait_ms}&timeout_ms=3000"))
}

/// The rival's next caller is always ready, and nearer to the store than the waiter.
fn assert_waiter_goes_before_a_busy_rival(url: &str, port: u16) {
    let proxy = Proxy::start(port).unwrap();
    proxy.set_delay(Duration::from_millis(10));
    let (near, far) = (Agent::start(url), Agent::start(&proxy.url(url, port)));
    for _ in 0..4 {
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
        assert!(waiter < rival);
    }
}

#[test]
fn turns_behind_a_pooler() {
    let server = Postgres::start(&[]).unwrap();
    let pooler = pooler(&server);
    assert_waiter_goes_before_a_busy_rival(&pooler.url(), pooler.port());
}

/// Starts `tenure lock` with this id, and returns once it is listed. Its command appends the id to `order`.
fn start_waiter(url: &str, id: &str, dir: &Path) -> Process {
    let mut command = program();
    let script = format!("echo {id} >>order");
    command.args([
        "lock", "stock", "--ttl", "5s", "--id", id, "--url", url, "--", "sh", "-c", &script,
    ]);
    command.current_dir(dir);
    let process = Process::start(id, command, &dir.join(format!("{id}.log")), &Arc::default());
    wait_until(id, || tenure("status stock").url(url).ok().out.contains(id));
    process
}

/// Regression: commands ran in any order, and a program in a loop starved them.
fn assert_every_kind_of_waiter_keeps_its_turn(url: &str) {
    let (agent, dir) = (Agent::start(url), tempfile::tempdir().unwrap());
    let holder = Client::send(&agent.web, "stock", "holder", "wait_ms=20000").elected().unwrap();
    let start_program = |id: &str, query| {
        let client = Client::send(&agent.web, "stock", id, query);
        wait_until(id, || tenure("status stock").url(url).ok().out.contains(id));
        client
    };
    let first = start_waiter(url, "command-1", dir.path());
    let unlimited = start_program("program-1", "lock=true");
    let second = start_waiter(url, "command-2", dir.path());
    let limited = start_program("program-2", "wait_ms=60000");
    let third = start_waiter(url, "command-3", dir.path());
    let order = || fs::read_to_string(dir.path().join("order")).unwrap_or_default();
    holder.release();
    for (program, ran_before) in [(unlimited, "command-1\n"), (limited, "command-1\ncommand-2\n")] {
        let program = program.elected().unwrap();
        assert_eq!(order(), ran_before);
        program.release();
    }
    assert_eq!([first, second, third].map(|mut it| it.exit_code()), [0; 3]);
}

#[test]
fn order_behind_a_pooler() {
    let server = Postgres::start(&[]).unwrap();
    assert_every_kind_of_waiter_keeps_its_turn(&pooler(&server).url());
}

#[test]
fn order_on_redis_without_channels() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    server.cli(&["ACL", "SETUSER", "default", "resetchannels"]).unwrap();
    assert_every_kind_of_waiter_keeps_its_turn(&server.url_for(TTL));
}

/// Regression: a lock that was kept for another waiter, or paused, was blamed on a grace period.
#[test]
fn command_that_gives_up_names_the_true_reason() {
    let server = Postgres::start(&[]).unwrap();
    let url = &server.url();
    tenure("lock stock -- true").url(url).ok();
    let keep_for_other_waiter = || {
        let place = "INSERT INTO tenure_lease (election, revision, token, process, session, candidate, value, \
             ttl_ms, since, expires_at) VALUES ('stock!standby64', 0, 0, 1, 1, 'other', '', 3000, now(), \
             now() + '4 s') ON CONFLICT (election) DO UPDATE SET expires_at = EXCLUDED.expires_at";
        server.sql(place).unwrap();
    };
    let busy = (124, "the lock is kept for another waiter");
    for (is_paused, command, (code, reason)) in [
        (false, "lock stock -n", busy),
        (false, "lock stock -w 700ms", busy),
        (true, "lock stock -n", (123, "paused")),
        (true, "lock stock -w 700ms", (123, "paused")),
        (true, "run stock -w 700ms", (123, "paused")),
    ] {
        tenure(if is_paused { "pause stock" } else { "resume stock" }).url(url).ok();
        keep_for_other_waiter();
        let result = tenure(&format!("{command} -- true")).url(url).run().expect(code);
        assert!(result.err.lines().last().unwrap().contains(reason), "{command}: {}", result.err);
    }
    tenure("resume stock").url(url).ok();
    keep_for_other_waiter();
    // A service races.
    tenure("run stock -w 2s -- true").url(url).ok();
}

/// Regression: a thread without a limit on its wait was refused as a duplicate of the others.
#[test]
fn lock_without_a_limit_waits_for_its_id_on_a_live_stream() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &[]).unwrap();
    let agent = Agent::start(&server.url_for(TTL));
    let holder = wait_for_stock(&agent.web, "a", 20_000).elected().unwrap();
    let [leaver, mut waiter] = [(); 2].map(|()| {
        let mut client = Client::send(
            &agent.web,
            "stock",
            "a",
            "lock=true&checks=true&grant=true&timeout_ms=3600000",
        );
        read_head(&mut client.stream).unwrap();
        assert_eq!(client.wait_for("waits"), json!({ "event": "waits" }));
        client
    });
    drop(leaver);
    assert!(holder.leads());
    holder.release();
    let contends = waiter.wait_for("contends");
    assert_eq!(contends["id"], "a");
    assert!(contends["valid_ms"].is_null(), "its client may be closing the connection: {contends}");
    assert!(waiter.wait_for("elected")["token"].as_u64() > holder.token.as_u64());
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

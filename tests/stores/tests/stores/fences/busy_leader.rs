//! A former leader writes without pause on several connections. Its successor must be admitted when
//! the writes in progress end, and no old write may follow.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use tenure::{Token, fence};
use tenure_testkit::assert_safe_eq;

use super::{Redis, database};

const CONNECTIONS: u32 = 4;
const WRITE_TIME: Duration = Duration::from_millis(200);
/// The former leader stops after this time, so that a starved successor fails the test.
const TIMEOUT: Duration = Duration::from_secs(30);

/// `write` appends its token to a log if the fence admits it, and `read_log` returns those digits.
fn check_takeover(write: impl Fn(u64) -> bool + Sync, read_log: impl Fn() -> String) {
    assert!(write(1));
    let started_at = Instant::now();
    let writes = AtomicUsize::new(0);
    let write_until_rejected = || {
        while started_at.elapsed() < TIMEOUT && write(1) {
            writes.fetch_add(1, SeqCst);
        }
    };
    let admitted = thread::scope(|scope| {
        for _ in 0..CONNECTIONS {
            scope.spawn(write_until_rejected);
            // Stagger the writes, so that one is always in progress.
            thread::sleep(WRITE_TIME / CONNECTIONS);
        }
        while writes.load(SeqCst) < 4 {
            assert!(started_at.elapsed() < TIMEOUT, "the former leader does not write");
            thread::sleep(Duration::from_millis(5));
        }
        let successors = [(); 2].map(|()| scope.spawn(|| write(2)));
        successors.into_iter().map(|thread| usize::from(thread.join().unwrap())).sum::<usize>()
    });
    let log = read_log();
    assert_safe_eq!(log.trim_start_matches('1'), "2".repeat(admitted));
    assert!(admitted == 2 && started_at.elapsed() < TIMEOUT, "the successor was kept out");
}

#[test]
fn postgres_admits_the_successor() {
    let dir = tempfile::tempdir().unwrap();
    let server = database(dir.path());
    server.sql(fence::POSTGRES).unwrap();
    server.sql("CREATE TABLE log (id serial, token text)").unwrap();
    let write = |token| {
        let result = server.sql(&format!(
            "SELECT tenure_admit('log', {token}); SELECT pg_sleep({}); \
             INSERT INTO log (token) VALUES ({token})",
            WRITE_TIME.as_secs_f64()
        ));
        result.inspect_err(|error| assert!(error.to_string().contains("stale"), "{error}")).is_ok()
    };
    check_takeover(write, || {
        server.sql("SELECT string_agg(token, '' ORDER BY id) FROM log").unwrap()
    });
}

#[test]
fn redis_admits_the_successor() {
    let dir = tempfile::tempdir().unwrap();
    let redis = Redis::start(dir.path(), &["save", ""]).unwrap();
    let write = |token: u64| {
        let token = token.to_string();
        let command = ["EVAL", fence::REDIS, "2", "mark", "log", &token, "APPEND", "log", &token];
        !redis.cli(&command).unwrap().contains("FENCED")
    };
    check_takeover(write, || redis.cli(&["GET", "log"]).unwrap());
}

/// For a gate whose `enter` returns a guard.
fn check_gate<Pass>(enter: impl Fn(Token) -> Option<Pass> + Sync) {
    let log = Mutex::new(String::new());
    let write = |token| {
        let Some(_pass) = enter(Token::new(token)) else { return false };
        thread::sleep(WRITE_TIME);
        log.lock().expect("a lock").push_str(&token.to_string());
        true
    };
    check_takeover(write, || log.lock().expect("a lock").clone());
}

#[test]
fn file_gate_admits_the_successor() {
    let dir = tempfile::tempdir().unwrap();
    let gate = fence::FileGate::open(dir.path().join("fence")).unwrap().lock_timeout(TIMEOUT);
    check_gate(|token| gate.enter(token).ok());
}

#[test]
fn memory_gate_admits_the_successor() {
    let gate = fence::Gate::default();
    check_gate(|token| gate.enter(token).ok());
}

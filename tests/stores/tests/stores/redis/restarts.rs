//! A standalone Redis fails while an election is held.

use tenure_testkit::{
    servers::Redis,
    suite::{never_two_leaders_during, unresponsive_store_expires_lease},
};

use super::{DURABLE, IN_MEMORY, store};

/// The maximum lease in these tests, in milliseconds.
const TTL: u64 = 800;

fn check_with_fault(options: &[&str], inject_fault: impl FnOnce(&mut Redis)) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut redis = Redis::start(dir.path(), options).expect("Redis");
    let store = store(&redis.url(), TTL);
    never_two_leaders_during(&store, "troubled", || inject_fault(&mut redis));
}

#[test]
fn killed_and_restarted_with_its_data() {
    check_with_fault(&DURABLE, |redis| {
        redis.kill();
        redis.restart().expect("Redis again");
    });
}

#[test]
fn killed_and_restarted_without_its_data() {
    check_with_fault(&IN_MEMORY, |redis| {
        redis.kill();
        redis.restart().expect("Redis again");
    });
}

/// The snapshot predates the election, so all grants are lost.
#[test]
fn killed_and_restarted_with_old_data() {
    let dir = tempfile::tempdir().expect("a directory");
    let options = ["save", "3600 100000", "appendonly", "no"];
    let mut redis = Redis::start(dir.path(), &options).expect("Redis");
    redis.cli(&["SET", "something", "old"]).expect("a write");
    redis.cli(&["SAVE"]).expect("a snapshot");
    let store = store(&redis.url(), TTL);
    never_two_leaders_during(&store, "troubled", || {
        redis.kill();
        redis.restart().expect("Redis again");
        assert_eq!(redis.cli(&["GET", "something"]).expect("an answer"), "old");
    });
}

#[test]
fn stopped_cleanly_and_restarted() {
    check_with_fault(&DURABLE, |redis| {
        redis.stop();
        redis.restart().expect("Redis again");
    });
}

#[test]
fn restarted_repeatedly() {
    check_with_fault(&IN_MEMORY, |redis| {
        for _ in 0..5 {
            redis.kill();
            redis.restart().expect("Redis again");
            std::thread::sleep(std::time::Duration::from_millis(TTL / 3));
        }
    });
}

#[test]
fn flushall_causes_no_second_leader() {
    check_with_fault(&IN_MEMORY, |redis| {
        assert_eq!(redis.cli(&["FLUSHALL"]).expect("an answer"), "OK");
    });
}

#[test]
fn unresponsive_for_longer_than_the_lease() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &IN_MEMORY).expect("Redis");
    let store = store(&redis.url(), TTL);
    unresponsive_store_expires_lease(&store, "silent", |signal| redis.signal(signal));
}

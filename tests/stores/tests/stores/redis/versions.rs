//! Other Redis versions, and Valkey.

use tenure_testkit::{
    servers::{Redis, others},
    suite::{never_two_leaders_during, slots_are_taken_once},
};

use super::{DURABLE, store};

#[test]
fn other_versions_and_valkey_support_elections() {
    for (name, server) in others::redis().unwrap_or_else(|error| panic!("{error}")) {
        eprintln!("{name}");
        let dir = tempfile::tempdir().expect("a directory");
        let mut redis = Redis::start_program(&server, dir.path(), &DURABLE).expect(name);
        let store = store(&redis.url(), 600);
        never_two_leaders_during(&store, "restarted", || {
            redis.kill();
            redis.restart().expect(name);
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        runtime.block_on(slots_are_taken_once(&store));
    }
}

//! Helpers for the tests of every crate. Unlike the testkit, they depend on no part of Tenure.

pub mod ports;
pub mod proxy;
pub mod safety;

use std::{
    fs,
    panic::Location,
    path::Path,
    thread,
    time::{Duration, Instant},
};

pub use self::ports::{free_address, free_port, free_ports};

/// Long enough for a stalled machine: only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Awaits `future`.
///
/// # Panics
/// After a minute, with the location of the call.
#[track_caller]
pub fn with_timeout<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    let caller = Location::caller();
    async move {
        let result = tokio::time::timeout(TIMEOUT, future).await;
        result.unwrap_or_else(|_| panic!("timed out after {TIMEOUT:?} at {caller}"))
    }
}

/// Calls `check` every `interval` until it returns a value, for programs that emit no events.
/// Returns `None` after `timeout`.
pub fn poll<T>(
    timeout: Duration,
    interval: Duration,
    mut check: impl FnMut() -> Option<T>,
) -> Option<T> {
    let deadline = Instant::now() + timeout;
    loop {
        let found = check();
        if found.is_some() || Instant::now() >= deadline {
            return found;
        }
        thread::sleep(interval);
    }
}

/// Like [`poll`], for a condition.
///
/// # Panics
/// After a minute, with the location of the call.
#[track_caller]
pub fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let found = poll(TIMEOUT, Duration::from_millis(100), || condition().then_some(()));
    assert!(found.is_some(), "timed out waiting for {description}");
}

/// Records that this host lacks a prerequisite of the test, for `cargo xtask test` to list. Plain
/// `cargo test` would report such a test as passed, so it must not run there.
///
/// # Panics
/// If the record cannot be written.
pub fn skip_test(reason: &str) {
    let test = thread::current().name().unwrap_or("a test").replace("::", ".");
    println!("not done, because {reason}: {test}");
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tmp/not-done");
    let written = fs::create_dir_all(&dir).and_then(|()| fs::write(dir.join(test), reason));
    written.expect("the target directory is writable");
}

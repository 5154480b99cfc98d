//! Shared test helpers: they start real processes, collect their events and check invariants.

pub(crate) mod browser;
pub(crate) mod candidate;
pub(crate) mod cluster;
pub(crate) mod command;
pub(crate) mod dev;
pub(crate) mod etcd;
pub(crate) mod exclusivity;
pub(crate) mod failover_times;
mod founding;
pub(crate) mod hosts;
pub(crate) mod journal;
pub(crate) mod lan;
pub(crate) mod links;
pub(crate) mod process;
pub(crate) mod prometheus;
pub(crate) mod resource;
pub(crate) mod schema;
pub(crate) mod web;
pub(crate) mod wrapper;

pub(crate) use candidate::Candidate;
pub(crate) use cluster::{Cluster, Leader};
pub(crate) use command::tenure;
pub(crate) use failover_times::FailoverTimes;
pub(crate) use tenure_test_support::{ports, skip_test};

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The election name for scenarios that need only one.
pub(crate) const DEMO: &str = "demo";
/// How long a test waits for an expected event. Passing tests need only a fraction of it, even
/// under load.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(25);
/// The pause in a loop that polls a server. Without it, the loop would take a whole processor.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Calls `check` until it returns a value, or until [`TIMEOUT`]. A slow check, such as one that
/// starts a process, is repeated less often.
pub(crate) fn poll<T>(mut check: impl FnMut() -> Option<T>) -> Option<T> {
    tenure_test_support::poll(TIMEOUT, Duration::from_millis(20), || {
        let started = Instant::now();
        let found = check();
        if found.is_none() {
            thread::sleep((3 * started.elapsed()).min(Duration::from_millis(150)));
        }
        found
    })
}

/// Runs `check` when the result is dropped, even if the test is already failing. A violation often
/// makes a wait time out first, and a retry would forgive that.
#[must_use]
pub(crate) fn finally<F: FnMut()>(check: F) -> Finally<F> {
    Finally(check)
}

/// See [`finally`].
pub(crate) struct Finally<F: FnMut()>(F);

impl<F: FnMut()> Drop for Finally<F> {
    fn drop(&mut self) {
        if thread::panicking() {
            // A second panic prints its message, but would abort the process if it left `drop`.
            let _ = catch_unwind(AssertUnwindSafe(&mut self.0));
        } else {
            (self.0)();
        }
    }
}

/// Raises the soft limit on open files to the hard limit.
pub(crate) fn raise_nofile_limit() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
}

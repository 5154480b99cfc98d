//! Shared test helpers: they start real processes, collect their events and check invariants.

pub(crate) mod browser;
pub(crate) mod candidate;
pub(crate) mod cluster;
pub(crate) mod cluster_limit;
pub(crate) mod command;
pub(crate) mod dev;
pub(crate) mod etcd;
pub(crate) mod exclusivity;
pub(crate) mod failover_times;
mod founding;
pub(crate) mod hosts;
pub(crate) mod journal;
pub(crate) mod lan;
pub(crate) mod process;
pub(crate) mod prometheus;
pub(crate) mod proxy;
pub(crate) mod resource;
pub(crate) mod schema;
pub(crate) mod web;
pub(crate) mod wrapper;

pub(crate) use candidate::Candidate;
pub(crate) use cluster::{Cluster, Leader};
pub(crate) use command::tenure;
pub(crate) use failover_times::FailoverTimes;
pub(crate) use tenure_test_support::{ports, skip_test};

use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The election name for scenarios that need only one.
pub(crate) const DEMO: &str = "demo";
/// How long a test waits for an expected event. Passing tests need only a fraction of it, even
/// under load.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(25);

/// Raises the soft limit on open files to the hard limit.
pub(crate) fn raise_nofile_limit() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
}

//! What all scenarios share: real processes, what they say, and what must hold of it.

pub(crate) mod browser;
pub(crate) mod candidate;
pub(crate) mod cluster;
pub(crate) mod command;
pub(crate) mod dev;
pub(crate) mod etcd;
pub(crate) mod exclusivity;
mod founding;
pub(crate) mod gate;
pub(crate) mod hosts;
pub(crate) mod journal;
pub(crate) mod lan;
pub(crate) mod pace;
pub(crate) mod ports;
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
pub(crate) use pace::Pace;

use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The election of all scenarios that need only one.
pub(crate) const DEMO: &str = "demo";
/// How long a test waits for what must happen. A correct program needs a small part of it, also
/// on a busy machine; only a wrong one needs it all.
pub(crate) const PATIENCE: Duration = Duration::from_secs(25);

/// Lets this test have as many connections as its user may.
pub(crate) fn allow_many_connections() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
}

/// Says that a test was not done because this machine cannot do what it needs. `cargo xtask test`
/// counts these at its end.
pub(crate) fn cannot(why: &str) {
    let test = std::thread::current().name().unwrap_or("a test").replace("::", ".");
    println!("not done, because {why}: {test}");
    let dir = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("not-done");
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join(test), why).unwrap();
}

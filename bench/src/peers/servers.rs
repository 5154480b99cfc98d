//! The stores under test. Each has three servers, except Redis, which has one.

use std::io;
use std::path::Path;

use rustix::process::Pid;
use tenure_testkit::servers::{Etcd, Redis, ZooKeeper};

use crate::nodes::Nodes;

/// The stores, in the order of a round.
pub(super) const STORES: [&str; 5] = ["tenure", TENURE_TCP, "etcd", "zookeeper", "redis"];

/// Tenure, with watchers that connect over TCP as if they were remote.
pub(super) const TENURE_TCP: &str = "tenure-tcp";

/// A store's servers, killed on drop.
pub(super) enum Servers {
    Ours(Nodes),
    Etcd(Etcd),
    ZooKeeper(ZooKeeper),
    Redis(Redis),
}

impl Servers {
    /// Starts the servers of one of [`STORES`]. `tenure` is the program whose nodes are measured.
    pub(super) fn start(store: &str, tenure: &Path, dir: &Path) -> io::Result<Self> {
        let dir = dir.join(format!("peers-{store}"));
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir)?;
        Ok(match store {
            "tenure" | TENURE_TCP => Self::Ours(Nodes::start(tenure, &dir, false)?),
            "etcd" => Self::Etcd(Etcd::start(&dir, 3)?),
            "zookeeper" => Self::ZooKeeper(ZooKeeper::start_for_benchmark(&dir, 3)?),
            _ => Self::Redis(Redis::start(&dir, &["save", "", "appendonly", "no"])?),
        })
    }

    pub(super) fn url(&self) -> String {
        match self {
            Self::Ours(nodes) => nodes.url(),
            Self::Etcd(etcd) => etcd.url(),
            Self::ZooKeeper(zookeeper) => zookeeper.url(),
            Self::Redis(redis) => redis.url(),
        }
    }

    pub(super) fn pids(&self) -> Vec<Pid> {
        match self {
            Self::Ours(nodes) => nodes.pids(),
            Self::Etcd(etcd) => etcd.pids(),
            Self::ZooKeeper(zookeeper) => zookeeper.pids(),
            Self::Redis(redis) => redis.pid().into_iter().collect(),
        }
    }
}

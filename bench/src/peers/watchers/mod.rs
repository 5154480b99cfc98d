//! For each store: its watchers, and a client that triggers leader changes.

pub(super) mod etcd;
pub(super) mod ours;
pub(super) mod redis;
pub(super) mod zookeeper;

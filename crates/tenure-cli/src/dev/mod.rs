//! `tenure dev`: a local cluster of real processes, and its supervisor.
//!
//! The supervisor starts the nodes from its main thread, because the kernel kills a node when the
//! thread that started it exits. It reads their events into a [`model`], displays that model, and
//! serves requests from other terminals on a unix socket in the cluster directory.

mod child;
mod cluster_dir;
pub(crate) mod control;
mod heights;
mod input;
mod joins;
pub(crate) mod messages;
mod model;
mod note;
mod overload;
mod pending;
mod printer;
mod requests;
mod screen;
mod shutdown;
mod supervisor;
mod view;

use std::path::PathBuf;

use tenure_command::{error::CliResult, global::GlobalArgs, output::Output, web::HttpArgs};
use tenure_core::{ElectionName, timing::Ttl};

/// The election that all nodes contend for by default.
pub(crate) const DEFAULT_ELECTION: &str = "demo";
/// Default number of nodes in a new cluster.
pub(crate) const DEFAULT_NODES: u16 = 5;
/// Default for `--voters`, which also limits the founding nodes.
pub(crate) const DEFAULT_VOTERS: u8 = 5;
/// Clusters of at least this many nodes count as large.
pub(crate) const LARGE_CLUSTER_NODES: u16 = 50;
/// Passes a node the priority of its candidate. Only `tenure dev` sets it.
pub(crate) const PRIORITY_VAR: &str = "TENURE_DEV_PRIORITY";

/// Options of `tenure dev`.
#[derive(Debug, Clone)]
pub(crate) struct DevConfig {
    /// The directory of the cluster.
    pub(crate) dir: PathBuf,
    /// Number of nodes. Defaults to the previous count, or five.
    pub(crate) nodes: Option<u16>,
    /// Maximum number of voters.
    pub(crate) voters: u8,
    /// Number of zones. Defaults to the previous value, or none.
    pub(crate) zones: Option<u8>,
    /// Lease TTL of all nodes. Defaults to the previous value, or 1 s. Most nodes of a large
    /// cluster get up to 15 s, because all share one host's CPUs.
    pub(crate) ttl: Option<Ttl>,
    /// The election. Defaults to the previous one, or `demo`.
    pub(crate) election: Option<ElectionName>,
    /// The HTTP listener. Without an address it uses the default port, or any free one.
    pub(crate) web: HttpArgs,
    /// The etcd port of the first node. Each further node uses the next port.
    pub(crate) etcd: Option<u16>,
}

/// Runs a local cluster until it is stopped.
pub(crate) async fn run(config: DevConfig, global: &GlobalArgs, output: Output) -> CliResult {
    supervisor::run(config, global, output).await
}

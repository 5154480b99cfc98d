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

use clap::Args;
use tenure_command::{args, error::CliResult, global::GlobalArgs, output::Output, web::HttpArgs};
use tenure_core::{ElectionName, timing::Ttl};

/// The election that all nodes contend for by default.
pub(crate) const DEFAULT_ELECTION: &str = "demo";
/// Default number of nodes in a new cluster.
pub(crate) const DEFAULT_NODES: u16 = 5;
/// Default for `--voters`, which also limits the founding nodes.
const DEFAULT_VOTERS: u8 = 5;
/// Clusters of at least this many nodes count as large.
pub(crate) const LARGE_CLUSTER_NODES: u16 = 50;
/// Passes a node the priority of its candidate. Only `tenure dev` sets it.
pub(crate) const PRIORITY_VAR: &str = "TENURE_DEV_PRIORITY";

/// Options of `tenure dev`.
#[derive(Debug, Clone, Args)]
pub(crate) struct DevConfig {
    /// The directory of the cluster, from the global `--dir`.
    #[arg(skip)]
    pub(crate) dir: PathBuf,
    /// Number of nodes; the first five vote [default: 5, or as in the last run]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=2000))]
    pub(crate) nodes: Option<u16>,
    /// Maximum number of voters [default: 5]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) voters: Option<u8>,
    /// Spread the nodes over this many zones: z1, z2 and so on [default: none, or as in the last
    /// run]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=26))]
    pub(crate) zones: Option<u8>,
    /// Length of every node's lease [default: 1s; from 50 nodes on, 2500ms for those that lead
    /// first and up to 15s for the others; or as in the last run]
    #[arg(long, value_name = "DUR", value_parser = args::ttl)]
    pub(crate) ttl: Option<Ttl>,
    /// The election that all nodes contend for [default: demo, or as in the last run]
    #[arg(long, value_name = "NAME")]
    pub(crate) election: Option<ElectionName>,
    #[command(flatten)]
    pub(crate) web: HttpArgs,
    /// Serve the etcd API: n1 on this loopback port, n2 on the next, and so on
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=63000))]
    pub(crate) etcd: Option<u16>,
}

impl DevConfig {
    fn voters(&self) -> u8 {
        self.voters.unwrap_or(DEFAULT_VOTERS)
    }
}

/// Runs a local cluster until it is stopped.
pub(crate) async fn run(config: DevConfig, global: &GlobalArgs, output: Output) -> CliResult {
    supervisor::run(config, global, output).await
}

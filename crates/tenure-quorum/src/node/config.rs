//! Node configuration.

use std::{collections::BTreeMap, path::PathBuf};

use core::time::Duration;
use tenure_core::{Incarnation, NodeName, Zone, timing::Drift};

use crate::tls::Files;

/// How a node with a new data directory finds its cluster. An existing directory already identifies
/// its cluster, and the start mode is then only checked against the directory.
#[derive(Debug, Clone)]
pub enum Start {
    /// Found a cluster with these nodes, including this one. All must have the same list. If
    /// most of them already run a cluster that lists this node, rejoin it under a new id.
    Found {
        /// Names and addresses.
        peers: Vec<(NodeName, String)>,
        /// Distinguishes clusters with the same peer list.
        cluster: Option<String>,
    },
    /// Join a running cluster.
    Join {
        /// Addresses of nodes.
        contacts: Vec<String>,
    },
}

/// Node configuration.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The node's name, unique in the cluster.
    pub name: NodeName,
    /// Where the node keeps its log.
    pub data_dir: PathBuf,
    /// The listen address, `host:port`. Port 0 picks a free port.
    pub listen: String,
    /// The address for other nodes to dial, if it differs.
    pub advertise: Option<String>,
    /// How the node finds its cluster.
    pub start: Start,
    /// Bootstrap a new founder alone, because the others are permanently gone and will rejoin.
    /// Refused while one of them still has the cluster's log. Tokens continue above any issued
    /// before.
    pub founders_missing: bool,
    /// The quorum leader's heartbeat interval.
    pub heartbeat: Duration,
    /// A node starts a Raft election after one to two election timeouts without a heartbeat. After
    /// one election timeout without a quorum, it reports leaders as unknown.
    pub election_timeout: Duration,
    /// Lower bound for the adaptive election timeout; the heartbeat scales with it. `None` keeps
    /// both fixed.
    pub election_timeout_least: Option<Duration>,
    /// Bound on clock rates; the same on all nodes.
    pub drift: Drift,
    /// The target number of voters. Caught-up learners are promoted until it is reached.
    pub voters: usize,
    /// The node votes, and leads the quorum only while no other voter can.
    pub witness: bool,
    /// A voter that is unresponsive for this long is replaced, if another node is available.
    pub replace_after: Option<Duration>,
    /// The node's failure domain. Voters are spread over zones.
    pub zone: Option<Zone>,
    /// Overrides for the advertised addresses of other nodes, for example to use a tunnel.
    pub dial: BTreeMap<NodeName, String>,
    /// Whether to detect the death of local processes by pidfd.
    pub local_proof: bool,
    /// Enables mutual TLS between hosts. The certificate must name this node.
    pub certificates: Option<Files>,
    /// Whether every local user may contend and operate at a node without certificates. By default
    /// only root and the node's own user may, and the others may read.
    pub admits_other_users: bool,
    /// The process incarnation, if this is not the first node in the process. Default: a new one.
    pub process: Option<Incarnation>,
    /// Runs first on the node's thread, for example to enable real-time scheduling. The log writer,
    /// name lookup and disk allocation threads inherit its effect.
    pub on_thread_start: Option<fn() -> std::io::Result<()>>,
}

impl NodeConfig {
    /// The defaults for a node.
    #[must_use]
    pub fn new(name: NodeName, data_dir: PathBuf, listen: String, start: Start) -> Self {
        Self {
            name,
            data_dir,
            listen,
            advertise: None,
            start,
            founders_missing: false,
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(500),
            election_timeout_least: None,
            drift: Drift::default(),
            voters: 5,
            witness: false,
            replace_after: Some(Duration::from_secs(30)),
            zone: None,
            dial: BTreeMap::new(),
            local_proof: true,
            certificates: None,
            admits_other_users: false,
            process: None,
            on_thread_start: None,
        }
    }
}

//! The local cluster of `tenure dev`: its directory and its cluster file.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tenure_core::{ElectionName, NodeName};

use crate::{
    cluster::{Cluster, LocalNode},
    dirs,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
};

/// The file in a dev directory that lists the nodes.
pub(crate) const CLUSTER_FILE: &str = "cluster.json";

/// An entry of the initial peer list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    /// The node.
    pub node: NodeName,
    /// The node's address.
    pub addr: String,
}

/// The persisted state of a `tenure dev` cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterFile {
    /// Schema version of the file.
    pub v: u32,
    /// Names the cluster, so that no two local clusters mix.
    pub cluster: String,
    /// The pid of `tenure dev`, if it is running.
    pub pid: Option<u32>,
    /// The election that all nodes contend for.
    pub election: String,
    /// Length of leases, in milliseconds.
    pub ttl_ms: u64,
    /// The number of zones, or 0 if the nodes have none.
    #[serde(default)]
    pub zones: u8,
    /// The initial peer list. Removing a node does not change it.
    pub founders: Vec<Founder>,
    /// Number of the next node. Names are never reused.
    pub next: u32,
    /// The nodes.
    pub nodes: Vec<LocalNode>,
}

impl ClusterFile {
    /// Reads the file of a dev directory; none when there is no such file.
    pub fn read(dir: &Path) -> CliResult<Option<Self>> {
        let path = dir.join(CLUSTER_FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                let message = format!("cannot read {}", path.display());
                return Err(Failure::io(message, &error, "use another directory with --dir"));
            }
        };
        serde_json::from_str(&text).map(Some).map_err(|error| {
            Failure::new(
                Exit::Internal,
                format!("cannot parse {}", path.display()),
                error,
                "restore the file, or start afresh in another directory: tenure dev --dir DIR",
            )
        })
    }

    /// Replaces the file atomically.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let path = dir.join(CLUSTER_FILE);
        let temp_path = dir.join(format!("{CLUSTER_FILE}.new"));
        fs::write(&temp_path, serde_json::to_string_pretty(self)? + "\n")?;
        fs::rename(temp_path, path)
    }
}

/// The running local cluster. `None` if the directory never had one.
pub(super) fn cluster(global: &GlobalArgs) -> CliResult<Option<Cluster>> {
    let dir = dev_dir(global);
    let Some(mut file) = ClusterFile::read(&dir)? else { return Ok(None) };
    for node in &mut file.nodes {
        node.pid = node.pid.filter(|pid| is_running(*pid));
    }
    let live_nodes: Vec<_> = file.nodes.iter().filter(|node| node.pid.is_some()).collect();
    if live_nodes.is_empty() {
        return Err(Failure::new(
            Exit::Unavailable,
            format!("the local cluster in {} is not running", dir.display()),
            "none of its nodes is running",
            format!("start it again: tenure dev{}", dir_hint(global)),
        ));
    }
    let endpoints = live_nodes.into_iter().flat_map(LocalNode::endpoints).collect();
    Ok(Some(Cluster { nodes: file.nodes, ..Cluster::new(endpoints, None) }))
}

/// Whether a node of the local cluster is alive. Contacts none.
pub(super) fn has_live_node(global: &GlobalArgs) -> bool {
    let file = ClusterFile::read(&dev_dir(global)).ok().flatten();
    file.is_some_and(|file| file.nodes.iter().filter_map(|node| node.pid).any(is_running))
}

/// Whether this is the local cluster's election, even if the cluster is stopped.
pub(super) fn is_dev_election(election: &ElectionName, global: &GlobalArgs) -> bool {
    let file = ClusterFile::read(&dev_dir(global)).ok().flatten();
    file.is_some_and(|file| file.election == election.as_str())
}

/// Whether the process is alive. After `tenure dev` is killed, its file still lists the dead nodes.
fn is_running(pid: u32) -> bool {
    // The state follows the command name, which is in parentheses and may contain anything.
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat.rsplit_once(')').and_then(|(_, rest)| rest.trim_start().chars().next());
    // A zombie has exited but has not been reaped yet.
    state.is_some_and(|state| !matches!(state, 'Z' | 'X'))
}

/// Returns the `--dir` flag as the user gave it, for use in suggested commands.
pub fn dir_hint(global: &GlobalArgs) -> String {
    global.dir.as_ref().map(|dir| format!(" --dir {}", dir.display())).unwrap_or_default()
}

/// Arguments after `tenure dev` that mark advice as a command for one specific cluster.
const DEV_ARGS: [&str; 12] = [
    "status", "add", "remove", "kill", "pause", "resume", "restart", "resign", "transfer", "down",
    "--ttl", "(or",
];

/// Inserts the [hint](dir_hint) into the `tenure dev` commands in `advice`.
pub fn insert_dir_hint(advice: &str, hint: &str) -> String {
    let mut pieces = advice.split("tenure dev ");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        // "tenure dev" may also be used as a name, or already have a --dir.
        let hint = if DEV_ARGS.iter().any(|word| piece.starts_with(word)) { hint } else { "" };
        text.push_str(&format!("tenure dev{hint} {piece}"));
    }
    text
}

/// The directory of the selected local cluster.
pub fn dev_dir(global: &GlobalArgs) -> PathBuf {
    global.dir.clone().unwrap_or_else(dirs::default_dev_dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_includes_dir_hint() {
        for (advice, expected) in [
            ("tenure dev status", "tenure dev --dir three status"),
            (
                "see tenure dev down, then tenure dev --ttl 5s",
                "see tenure dev --dir three down, then tenure dev --dir three --ttl 5s",
            ),
            ("another one: tenure dev --dir DIR", "another one: tenure dev --dir DIR"),
            ("look at the terminal of tenure dev", "look at the terminal of tenure dev"),
        ] {
            assert_eq!(insert_dir_hint(advice, " --dir three"), expected);
            assert_eq!(insert_dir_hint(advice, ""), advice);
        }
    }

    #[test]
    fn zombie_is_not_running() {
        assert!(is_running(std::process::id()));
        assert!(!is_running(u32::MAX));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        while is_running(child.id()) {
            std::thread::yield_now();
        }
        child.wait().unwrap();
    }

    #[test]
    fn cluster_file_round_trips_and_may_be_missing() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ClusterFile::read(dir.path()).unwrap(), None);
        let file = ClusterFile {
            v: 1,
            cluster: "dev-1".into(),
            pid: Some(7),
            election: "demo".into(),
            ttl_ms: 1000,
            zones: 3,
            founders: Vec::new(),
            next: 2,
            nodes: vec![LocalNode {
                node: NodeName::new("n1").unwrap(),
                pid: None,
                addr: "127.0.0.1:7401".into(),
                socket: None,
            }],
        };
        file.write(dir.path()).unwrap();
        assert_eq!(ClusterFile::read(dir.path()).unwrap(), Some(file));
        fs::write(dir.path().join(CLUSTER_FILE), "{").unwrap();
        assert_eq!(ClusterFile::read(dir.path()).unwrap_err().exit, Exit::Internal);
    }
}

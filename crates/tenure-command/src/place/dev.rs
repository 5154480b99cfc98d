//! The local cluster of `tenure dev`: its directory, and the file there that says where its nodes are.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tenure_core::{ElectionName, NodeName};

use crate::{
    cluster::{Cluster, LocalNode},
    dirs,
    error::{Exit, Failure, Outcome},
    global::Global,
};

/// Name of the file in a dev directory that says where the nodes are.
pub(crate) const CLUSTER_FILE: &str = "cluster.json";

/// A name and an address that all founding nodes were given.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    /// The node.
    pub node: NodeName,
    /// The node's address.
    pub addr: String,
}

/// A local cluster as `tenure dev` writes it down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterFile {
    /// Version of the shape of this file.
    pub v: u32,
    /// Names the cluster, so that no two local clusters mix.
    pub cluster: String,
    /// The process of `tenure dev`, while it runs.
    pub pid: Option<u32>,
    /// The election that all nodes contend for.
    pub election: String,
    /// Length of leases, in milliseconds.
    pub ttl_ms: u64,
    /// Over how many zones the nodes are spread; 0 when they say none.
    #[serde(default)]
    pub zones: u8,
    /// Who founded the cluster; the list stays, also when one of them was removed.
    pub founders: Vec<Founder>,
    /// Number of the next node: names are never used again.
    pub next: u32,
    /// The nodes.
    pub nodes: Vec<LocalNode>,
}

impl ClusterFile {
    /// Reads the file of a dev directory; none when there is no such file.
    pub fn read(dir: &Path) -> Outcome<Option<Self>> {
        let path = dir.join(CLUSTER_FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                let what = format!("cannot read {}", path.display());
                return Err(Failure::io(what, &error, "give another directory with --dir"));
            }
        };
        serde_json::from_str(&text).map(Some).map_err(|error| {
            Failure::new(
                Exit::Tool,
                format!("{} cannot be understood", path.display()),
                error,
                "restore the file, or start afresh in another directory: tenure dev --dir DIR",
            )
        })
    }

    /// Writes the file so that a reader sees the old one or the new one, never half of one.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let path = dir.join(CLUSTER_FILE);
        let draft = dir.join(format!("{CLUSTER_FILE}.new"));
        fs::write(&draft, serde_json::to_string_pretty(self)? + "\n")?;
        fs::rename(draft, path)
    }
}

/// The nodes that run there; none when the directory has never had a cluster.
pub(super) fn cluster(global: &Global) -> Outcome<Option<Cluster>> {
    let dir = dev_dir(global);
    let Some(mut file) = ClusterFile::read(&dir)? else { return Ok(None) };
    for node in &mut file.nodes {
        node.pid = node.pid.filter(|pid| runs(*pid));
    }
    let live: Vec<_> = file.nodes.iter().filter(|node| node.pid.is_some()).collect();
    if live.is_empty() {
        return Err(Failure::new(
            Exit::Unavailable,
            format!("the local cluster in {} is not running", dir.display()),
            "none of its nodes has a process",
            format!("start it again: tenure dev{}", dir_hint(global)),
        ));
    }
    let endpoints = live.into_iter().flat_map(LocalNode::endpoints).collect();
    Ok(Some(Cluster { nodes: file.nodes, ..Cluster::at(endpoints, None) }))
}

/// Whether the nodes of the local cluster contend for this election, if they run.
pub(super) fn has_as_its_own(election: &ElectionName, global: &Global) -> bool {
    let file = ClusterFile::read(&dev_dir(global)).ok().flatten();
    file.is_some_and(|file| file.election == election.as_str())
}

/// Whether there is such a process. When `tenure dev` was killed, its file still names the nodes
/// that ended with it.
fn runs(pid: u32) -> bool {
    // The state follows the name, which is in brackets and may hold anything.
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat.rsplit_once(')').and_then(|(_, rest)| rest.trim_start().chars().next());
    // A zombie is a process that has ended and was not looked at by its parent yet.
    state.is_some_and(|state| !matches!(state, 'Z' | 'X'))
}

/// `--dir` as it was given, to repeat it in advice.
pub fn dir_hint(global: &Global) -> String {
    global.dir.as_ref().map(|dir| format!(" --dir {}", dir.display())).unwrap_or_default()
}

/// What may follow `tenure dev` in advice that speaks to the cluster of one directory.
const OF_DEV: [&str; 12] = [
    "status", "add", "remove", "kill", "pause", "resume", "restart", "resign", "transfer", "down",
    "--ttl", "(or",
];

/// Advice whose commands mean the local cluster of this [hint](dir_hint).
pub fn in_dir(advice: &str, hint: &str) -> String {
    let mut pieces = advice.split("tenure dev ");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        // "tenure dev" may also be the name of the program, or name a directory itself.
        let hint = if OF_DEV.iter().any(|word| piece.starts_with(word)) { hint } else { "" };
        text.push_str(&format!("tenure dev{hint} {piece}"));
    }
    text
}

/// The directory of the local cluster that the command line means.
pub fn dev_dir(global: &Global) -> PathBuf {
    global.dir.clone().unwrap_or_else(dirs::default_dev_dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_speaks_to_the_cluster_that_was_asked() {
        for (advice, expected) in [
            ("tenure dev status", "tenure dev --dir three status"),
            (
                "see tenure dev down, then tenure dev --ttl 5s",
                "see tenure dev --dir three down, then tenure dev --dir three --ttl 5s",
            ),
            ("another one: tenure dev --dir DIR", "another one: tenure dev --dir DIR"),
            ("look at the terminal of tenure dev", "look at the terminal of tenure dev"),
        ] {
            assert_eq!(in_dir(advice, " --dir three"), expected);
            assert_eq!(in_dir(advice, ""), advice);
        }
    }

    #[test]
    fn a_zombie_does_not_run() {
        assert!(runs(std::process::id()));
        assert!(!runs(u32::MAX));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        while runs(child.id()) {
            std::thread::yield_now();
        }
        child.wait().unwrap();
    }

    #[test]
    fn the_cluster_file_survives_a_round_trip_and_its_absence_is_no_error() {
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
        assert_eq!(ClusterFile::read(dir.path()).unwrap_err().exit, Exit::Tool);
    }
}

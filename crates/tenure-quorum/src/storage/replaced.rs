//! `recovered.json`: the clusters that this directory's cluster has replaced.

use std::{collections::BTreeMap, fs, io, path::Path};

use serde::{Deserialize, Serialize};
use tenure_core::ClusterId;

use super::{
    error::StorageError,
    node_dir::{NodeDir, write_json},
};

pub(super) const RECOVERED_FILE: &str = "recovered.json";

/// The contents of `recovered.json`.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct RecoveryFile {
    /// Cluster ids, formatted as in messages.
    pub(super) replaces: Vec<String>,
    /// Clusters whose creation was started in this directory, with the index of their first
    /// snapshot. The cluster id is written before the state, so this detects an interrupted
    /// creation.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) begins: BTreeMap<String, u64>,
}

impl RecoveryFile {
    /// Treats an unreadable file as empty.
    pub(super) fn parse(bytes: io::Result<Vec<u8>>) -> Self {
        let read = || serde_json::from_slice(&bytes.ok()?).ok();
        read().unwrap_or_default()
    }
}

/// The clusters that this directory's cluster replaced.
#[must_use]
pub fn replaced_clusters(path: &Path) -> Vec<ClusterId> {
    let ids = RecoveryFile::parse(fs::read(path.join(RECOVERED_FILE))).replaces;
    ids.iter().filter_map(|id| u64::from_str_radix(id, 16).ok()).map(ClusterId::new).collect()
}

/// Records which clusters the node's cluster replaced. Overwrites any file left by a node whose
/// initialisation failed.
pub(super) fn write_replaced_clusters(
    node_dir: &NodeDir,
    replaces: &[ClusterId],
) -> Result<(), StorageError> {
    let exists = node_dir.list()?.iter().any(|name| name == RECOVERED_FILE);
    if replaces.is_empty() && !exists {
        return Ok(());
    }
    let replaces = replaces.iter().map(ToString::to_string).collect();
    write_json(node_dir, RECOVERED_FILE, &RecoveryFile { replaces, ..RecoveryFile::default() })
}

//! The peers with which a node founds its cluster. The log stays empty until all of them have
//! connected, so a founder that restarts before then finds them in this file.

use std::{collections::BTreeMap, fs, path::Path};

use serde::{Deserialize, Serialize};
use tenure_core::NodeName;

use super::{
    SEGMENT_BYTES,
    data_dir::{DataDir, check_unused, create_log_and_identity},
    error::StorageError,
    node_dir::{Identity, NodeDir, write_json},
    replaced::write_replaced_clusters,
};

pub(super) const PEERS_FILE: &str = "peers.json";

/// The cluster configuration that a founder was given at its first start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingPeers {
    /// The founding nodes, including this one, and their addresses.
    pub peers: BTreeMap<NodeName, String>,
    /// Distinguishes clusters with the same peer list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
}

impl FoundingPeers {
    /// Loads the saved peers. Returns `None` if the node is not a founder, was created by an older
    /// version, or the file is unreadable; the command line can supply them instead.
    #[must_use]
    pub fn load(directory: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(directory.join(PEERS_FILE)).ok()?).ok()
    }
}

impl DataDir {
    /// Initialises the directory for a node that founds a cluster with these peers. Safe to retry
    /// after a crash.
    ///
    /// # Errors
    /// [`StorageError`] if the directory already has an identity or cannot be written.
    pub fn found(
        &mut self,
        identity: Identity,
        peers: &FoundingPeers,
    ) -> Result<&Identity, StorageError> {
        self.initialize(identity, |node_dir| init_founder(node_dir, peers))
    }

    /// Removes the directory's identity. Only for a founder that has not reached the others yet,
    /// and so has not voted or acknowledged anything.
    ///
    /// # Errors
    /// [`StorageError`] if the directory has been used, or a file cannot be removed.
    pub fn forget_founding(&mut self) -> Result<(), StorageError> {
        self.remove_identity()
    }
}

/// Writes the identity last, because a node that has an identity may be started without `--peers`.
pub(super) fn init_founder(node_dir: &NodeDir, peers: &FoundingPeers) -> Result<(), StorageError> {
    check_unused(node_dir)?;
    write_json(node_dir, PEERS_FILE, peers)?;
    write_replaced_clusters(node_dir, &[])?;
    create_log_and_identity(node_dir, SEGMENT_BYTES)
}

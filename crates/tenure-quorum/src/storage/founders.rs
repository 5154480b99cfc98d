//! The data directory ids of the cluster's founding nodes, and its founding id.

use std::{collections::BTreeMap, fs, path::Path};

use serde::{Deserialize, Serialize};
use tenure_core::{ClusterId, NodeId};

use super::{
    Storage,
    data_dir::DataDir,
    error::StorageError,
    node_dir::{Identity, NodeDir, write_json},
};

const FOUNDERS_FILE: &str = "founders.json";
const FOUNDING_FILE: &str = "founding.json";

/// The founding id is in the log too, but a node needs it before it has replayed any. The other
/// fields identify a file that a recovery or an earlier node has left.
#[derive(Serialize, Deserialize)]
struct FoundingFile {
    cluster: ClusterId,
    directory: u64,
    founding: ClusterId,
}

impl DataDir {
    /// The founding id of the node's cluster, if it was saved.
    pub(crate) fn founding_id(&self) -> Option<ClusterId> {
        let bytes = fs::read(self.path().join(FOUNDING_FILE)).ok()?;
        let FoundingFile { cluster, directory, founding } = serde_json::from_slice(&bytes).ok()?;
        let identity = self.identity()?;
        (identity.cluster == cluster && identity.directory == directory).then_some(founding)
    }

    pub(crate) fn save_founding_id(&self, founding: ClusterId) {
        if let Ok(node_dir) = self.node_dir() {
            MetadataWriter(node_dir).save_founding_id(founding);
        }
    }
}

/// Loads the founders' directory ids, if this node has contacted them before. Returns `None`, so
/// that the node asks again, if the file is unreadable or was left by a previous node in this
/// directory.
#[must_use]
pub fn load_founders(path: &Path, identity: &Identity) -> Option<BTreeMap<NodeId, u64>> {
    let stored: BTreeMap<NodeId, String> =
        serde_json::from_slice(&fs::read(path.join(FOUNDERS_FILE)).ok()?).ok()?;
    let parse = |(id, text): (NodeId, String)| Some((id, u64::from_str_radix(&text, 16).ok()?));
    let founders: BTreeMap<_, _> = stored.into_iter().map(parse).collect::<Option<_>>()?;
    (founders.get(&identity.node) == Some(&identity.directory)).then_some(founders)
}

/// Writes the metadata files that a node keeps next to its log.
#[derive(Clone)]
pub(crate) struct MetadataWriter(pub(super) NodeDir);

impl Storage {
    pub(crate) fn metadata_writer(&self) -> MetadataWriter {
        MetadataWriter(self.dir.clone())
    }
}

impl MetadataWriter {
    /// After a failure, the node learns the id again at its next start.
    pub(crate) fn save_founding_id(&self, founding: ClusterId) {
        let Identity { cluster, directory, .. } = self.0.identity;
        let file = FoundingFile { cluster, directory, founding };
        if let Err(error) = write_json(&self.0, FOUNDING_FILE, &file) {
            tracing::warn!(%error, "failed to persist the founding id");
        }
    }

    /// Returns once the file is durable.
    pub(crate) fn write_founders(
        &self,
        founders: &BTreeMap<NodeId, u64>,
    ) -> Result<(), StorageError> {
        let to_hex = |(id, directory): (&NodeId, &u64)| (*id, format!("{directory:016x}"));
        let founders: BTreeMap<_, _> = founders.iter().map(to_hex).collect();
        write_json(&self.0, FOUNDERS_FILE, &founders)
    }
}

//! A node's directory and identity: the context that the storage modules need for I/O and for error
//! messages.

use std::{io, path::PathBuf, sync::Arc};

use serde::Serialize;
use tenure_core::{ClusterId, NodeId, NodeName};

use super::{
    disk::{Disk, TEMP_SUFFIX, write_atomic},
    error::StorageError,
};

/// Name of the file that identifies the directory's node.
pub(super) const IDENTITY_FILE: &str = "identity.json";
/// Exists only on a relay. Holds the addresses of the nodes that keep the log.
pub(super) const VOTERS_FILE: &str = "voters.json";
pub(super) const LOG_PREFIX: &str = "log-";
pub(super) const SNAPSHOT_PREFIX: &str = "snapshot-";

/// The node that owns a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node's id in the cluster.
    pub node: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// A random id chosen when the directory was created. A different directory id under the same
    /// node id means that the node lost its state and must not vote.
    pub directory: u64,
}

#[derive(Clone)]
pub(super) struct NodeDir {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
    pub(super) identity: Identity,
}

impl NodeDir {
    /// Returns a closure that adds the operation and path to an I/O error.
    pub(super) fn io_error(
        &self,
        action: &'static str,
        file: &str,
    ) -> impl FnOnce(io::Error) -> StorageError {
        let path = self.path.join(file);
        move |cause| StorageError::io(action, path, cause)
    }

    /// The error for damage that an interrupted write cannot explain.
    pub(super) fn corrupt(
        &self,
        file: &str,
        offset: usize,
        reason: impl Into<String>,
    ) -> StorageError {
        StorageError::Corrupt {
            file: self.path.join(file),
            offset: offset as u64,
            reason: reason.into(),
            node: self.identity.name.clone(),
        }
    }

    pub(super) fn list(&self) -> Result<Vec<String>, StorageError> {
        self.disk.list().map_err(self.io_error("list", ""))
    }

    pub(super) fn read(&self, file: &str) -> Result<Vec<u8>, StorageError> {
        self.disk.read(file).map_err(self.io_error("read", file))
    }

    /// Like [`Self::read`], but replaces the contents of a buffer.
    pub(super) fn read_into(&self, file: &str, bytes: &mut Vec<u8>) -> Result<(), StorageError> {
        self.disk.read_into(file, bytes).map_err(self.io_error("read", file))
    }

    pub(super) fn remove(&self, file: &str) -> Result<(), StorageError> {
        self.disk.remove(file).map_err(self.io_error("remove", file))
    }
}

/// Name of a numbered file: `log-00000000000000000007`.
pub(super) fn numbered_name(prefix: &str, number: u64) -> String {
    format!("{prefix}{number:020}")
}

/// The inverse of [`numbered_name`].
pub(super) fn parse_file_number(prefix: &str, name: &str) -> Option<u64> {
    let number = name.strip_prefix(prefix)?.parse().ok()?;
    (numbered_name(prefix, number) == name).then_some(number)
}

/// Whether this is a temporary file left by a crash.
pub(super) fn is_unfinished(name: &str) -> bool {
    name.strip_suffix(TEMP_SUFFIX).is_some_and(|name| {
        parse_file_number(LOG_PREFIX, name).is_some()
            || parse_file_number(SNAPSHOT_PREFIX, name).is_some()
            || name == IDENTITY_FILE
    })
}

/// Atomically writes a human-readable JSON file.
pub(super) fn write_json(
    node_dir: &NodeDir,
    file: &str,
    content: &impl Serialize,
) -> Result<(), StorageError> {
    let mut bytes = serde_json::to_vec_pretty(content)
        .map_err(|error| StorageError::Impossible { reason: error.to_string() })?;
    bytes.push(b'\n');
    write_atomic(&*node_dir.disk, file, &bytes).map_err(node_dir.io_error("write", file))
}

/// Removes the file that marks the node as a relay.
pub(super) fn remove_voters_file(node_dir: &NodeDir) -> Result<(), StorageError> {
    match node_dir.disk.remove(VOTERS_FILE) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(node_dir.io_error("remove", VOTERS_FILE)(error))
        }
        _ => node_dir.disk.sync().map_err(node_dir.io_error("flush", "")),
    }
}

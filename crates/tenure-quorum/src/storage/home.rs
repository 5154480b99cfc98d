//! Where the files are and to which node they belong: what every part needs to do its work and to
//! explain a failure.

use std::{io, path::PathBuf, sync::Arc};

use tenure_core::{ClusterId, NodeId, NodeName};

use super::{
    disk::{Disk, TEMPORARY},
    error::StorageError,
};

/// Name of the file that says to which node the directory belongs.
pub(super) const IDENTITY: &str = "identity.json";
/// Beginning of the names of the log's files.
pub(super) const LOG: &str = "log-";
/// Beginning of the names of snapshots.
pub(super) const SNAPSHOT: &str = "snapshot-";

/// The node whose memory a data directory is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node's number in it.
    pub node: NodeId,
    /// The node's name.
    pub name: NodeName,
    /// Drawn at random when the directory was made. Another one under the same node id means
    /// that the node forgot what it promised, and must not vote.
    pub directory: u64,
}

/// The directory of one node.
#[derive(Clone)]
pub(super) struct Home {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
    pub(super) identity: Identity,
}

impl Home {
    /// The explanation for a refusal of the operating system.
    pub(super) fn failed(
        &self,
        action: &'static str,
        file: &str,
    ) -> impl FnOnce(io::Error) -> StorageError {
        let path = self.path.join(file);
        move |cause| StorageError::io(action, path, cause)
    }

    /// The explanation for content that no interrupted write leaves behind.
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
        self.disk.list().map_err(self.failed("list", ""))
    }

    pub(super) fn read(&self, file: &str) -> Result<Vec<u8>, StorageError> {
        self.disk.read(file).map_err(self.failed("read", file))
    }

    /// Like [`Self::read`], but into a buffer, in place of what that holds.
    pub(super) fn read_into(&self, file: &str, bytes: &mut Vec<u8>) -> Result<(), StorageError> {
        self.disk.read_into(file, bytes).map_err(self.failed("read", file))
    }

    pub(super) fn remove(&self, file: &str) -> Result<(), StorageError> {
        self.disk.remove(file).map_err(self.failed("remove", file))
    }
}

/// Name of a numbered file: `log-00000000000000000007`.
pub(super) fn numbered(prefix: &str, number: u64) -> String {
    format!("{prefix}{number:020}")
}

/// The number in the name of a file, when the name is one that [`numbered`] makes.
pub(super) fn number_of(prefix: &str, name: &str) -> Option<u64> {
    let number = name.strip_prefix(prefix)?.parse().ok()?;
    (numbered(prefix, number) == name).then_some(number)
}

/// Whether a file was still being made when the node went down.
pub(super) fn is_unfinished(name: &str) -> bool {
    name.strip_suffix(TEMPORARY).is_some_and(|name| {
        number_of(LOG, name).is_some() || number_of(SNAPSHOT, name).is_some() || name == IDENTITY
    })
}

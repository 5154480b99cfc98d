//! The data directory of a relay: its identity and the voters' addresses.

use std::io;

use super::{
    SEGMENT_BYTES,
    data_dir::{DataDir, has_log_data},
    error::StorageError,
    node_dir::{Identity, NodeDir, VOTERS_FILE, remove_voters_file, write_json},
    wal::Wal,
};

impl DataDir {
    /// Initialises the directory for a relay, which keeps no log. Safe to retry after a crash.
    ///
    /// # Errors
    /// [`StorageError`] if the directory already has an identity or cannot be written.
    pub fn create_relay(
        &mut self,
        identity: Identity,
        voters: &[String],
    ) -> Result<&Identity, StorageError> {
        self.join(identity, &[], Some(voters))
    }

    /// The voter addresses saved by a relay; `None` if this node keeps a log.
    ///
    /// # Errors
    /// [`StorageError`] when the file cannot be read.
    pub fn voters(&self) -> Result<Option<Vec<String>>, StorageError> {
        if self.identity().is_none() {
            return Ok(None);
        }
        let node_dir = self.node_dir()?;
        let bytes = match node_dir.disk.read(VOTERS_FILE) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(node_dir.io_error("read", VOTERS_FILE)(error)),
        };
        // An unreadable file is harmless: the addresses from the command line still apply.
        Ok(Some(serde_json::from_slice(&bytes).unwrap_or_default()))
    }

    /// Saves the addresses of the nodes that keep the log.
    ///
    /// # Errors
    /// [`StorageError`] when the file cannot be written.
    pub fn save_voters(&self, voters: &[String]) -> Result<(), StorageError> {
        write_json(&self.node_dir()?, VOTERS_FILE, &voters)
    }

    /// Creates the log when a relay is promoted. Safe to retry after a crash.
    ///
    /// # Errors
    /// [`StorageError`] when it cannot be written.
    pub fn begin_log(&self) -> Result<(), StorageError> {
        begin_log(&self.node_dir()?)
    }
}

pub(super) fn begin_log(node_dir: &NodeDir) -> Result<(), StorageError> {
    // An existing log may lack its initial batch.
    if !has_log_data(node_dir)? {
        Wal::create(node_dir, SEGMENT_BYTES)?;
    }
    remove_voters_file(node_dir)
}

#[cfg(test)]
mod tests {
    use tenure_core::{ClusterId, NodeId, NodeName};

    use super::*;
    use crate::storage::Storage;

    fn identity() -> Identity {
        Identity {
            cluster: ClusterId::new(1),
            node: NodeId::new(9).unwrap(),
            name: NodeName::new("n9").unwrap(),
            directory: 7,
        }
    }

    #[test]
    fn promoted_relay_keeps_its_identity_and_creates_a_log() {
        let dir = tempfile::tempdir().unwrap();
        let voters = [String::from("127.0.0.1:1")];
        DataDir::open(dir.path(), None).unwrap().create_relay(identity(), &voters).unwrap();
        let relay = DataDir::open(dir.path(), None).unwrap();
        assert_eq!(relay.voters().unwrap().unwrap(), voters);
        relay.save_voters(&[]).unwrap();
        assert_eq!(relay.voters().unwrap(), Some(Vec::new()));
        // Simulate a crash after creating the log but before removing the voter list, then retry.
        Wal::create(&relay.node_dir().unwrap(), SEGMENT_BYTES).unwrap();
        assert_eq!(relay.voters().unwrap(), Some(Vec::new()));
        relay.begin_log().unwrap();
        assert_eq!(relay.voters().unwrap(), None);
        assert_eq!(relay.identity(), Some(&identity()));
        Storage::open(&relay).unwrap();
    }
}

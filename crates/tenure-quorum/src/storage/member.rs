//! The directory of a relay: its identity, and where it finds the others.

use std::io;

use super::{
    SEGMENT_BYTES,
    data_dir::{DataDir, has_history, write_json},
    error::StorageError,
    home::{Home, Identity},
    wal::Wal,
};

/// This file is there when the node keeps no log. It holds the addresses of the nodes that do.
pub(super) const VOTERS: &str = "voters.json";

impl DataDir {
    /// Makes the directory the memory of a node that keeps no log. After a crash in between it
    /// can be called again.
    ///
    /// # Errors
    /// [`StorageError`] when the directory already is somebody's memory, or cannot be written.
    pub fn create_member(
        &mut self,
        identity: Identity,
        voters: &[String],
    ) -> Result<&Identity, StorageError> {
        self.join(identity, &[], Some(voters))
    }

    /// Where a node that keeps no log finds those that do; none when this node keeps one.
    ///
    /// # Errors
    /// [`StorageError`] when the file cannot be read.
    pub fn voters(&self) -> Result<Option<Vec<String>>, StorageError> {
        if self.identity().is_none() {
            return Ok(None);
        }
        let home = self.home()?;
        let bytes = match home.disk.read(VOTERS) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(home.failed("read", VOTERS)(error)),
        };
        // What cannot be read is no loss: the contacts of the command line remain.
        Ok(Some(serde_json::from_slice(&bytes).unwrap_or_default()))
    }

    /// Remembers the addresses of the nodes that keep the log.
    ///
    /// # Errors
    /// [`StorageError`] when the file cannot be written.
    pub fn remember_voters(&self, voters: &[String]) -> Result<(), StorageError> {
        write_json(&self.home()?, VOTERS, &voters)
    }

    /// Makes the directory ready for a log. After a crash in between it can be called again.
    ///
    /// # Errors
    /// [`StorageError`] when it cannot be written.
    pub fn begin_log(&self) -> Result<(), StorageError> {
        begin_log(&self.home()?)
    }
}

pub(super) fn begin_log(home: &Home) -> Result<(), StorageError> {
    // A log that is there may lack the batch that every log starts with.
    if !has_history(home)? {
        Wal::create(home, SEGMENT_BYTES)?;
    }
    forget_voters(home)
}

/// From here on the node of this directory is no relay.
pub(super) fn forget_voters(home: &Home) -> Result<(), StorageError> {
    match home.disk.remove(VOTERS) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(home.failed("remove", VOTERS)(error))
        }
        _ => home.disk.sync().map_err(home.failed("flush", "")),
    }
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
    fn a_member_that_is_enrolled_keeps_its_identity_and_begins_a_log() {
        let dir = tempfile::tempdir().unwrap();
        let voters = [String::from("127.0.0.1:1")];
        DataDir::open(dir.path(), None).unwrap().create_member(identity(), &voters).unwrap();
        let member = DataDir::open(dir.path(), None).unwrap();
        assert_eq!(member.voters().unwrap().unwrap(), voters);
        member.remember_voters(&[]).unwrap();
        assert_eq!(member.voters().unwrap(), Some(Vec::new()));
        // Killed after the log was made and before the old sign was removed: again.
        Wal::create(&member.home().unwrap(), SEGMENT_BYTES).unwrap();
        assert_eq!(member.voters().unwrap(), Some(Vec::new()));
        member.begin_log().unwrap();
        assert_eq!(member.voters().unwrap(), None);
        assert_eq!(member.identity(), Some(&identity()));
        Storage::open(&member).unwrap();
    }
}

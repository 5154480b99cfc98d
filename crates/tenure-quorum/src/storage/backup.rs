//! What a node remembers, in one file that can be kept elsewhere.
//!
//! `TnrB`, the checksum of all that follows as u32, little-endian, then a [`Backup`] in our own
//! encoding, whose first byte is its version.

use std::{fs, io, io::Write, os::unix::fs::OpenOptionsExt, path::Path};

use serde::{Deserialize, Serialize};
use tenure_core::{ClusterId, NodeName, WallTime};
use tenure_replica::{DecodeError, Snapshot};

const MAGIC: &[u8; 4] = b"TnrB";

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node whose memory it was.
    pub node: NodeName,
    /// When the backup was made.
    pub at: WallTime,
    /// All that the node knew.
    pub state: Snapshot,
    /// The clusters that this one took the place of.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<ClusterId>,
}

/// Why a file is no backup. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The operating system refused.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Something else.
    #[error("it is not a backup that `tenure cluster backup` made")]
    Foreign,
    /// Cut off, or changed.
    #[error("it is damaged, or ends too early: its content does not match its checksum")]
    Damaged,
    /// As a rule, of a newer program.
    #[error(transparent)]
    Unreadable(#[from] DecodeError),
}

impl Backup {
    /// Writes the file, for its owner only, as a whole or not at all, in place of an older one. What a link leads
    /// to is written, and a pipe or device takes the content: nothing but a file is replaced.
    ///
    /// # Errors
    /// When the operating system refuses; an older file is then still there.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let body = tenure_replica::encode(self);
        let crc = crc32fast::hash(&body).to_le_bytes();
        if fs::metadata(path).is_ok_and(|about| !about.is_file() && !about.is_dir()) {
            let mut there = fs::File::options().write(true).open(path)?;
            return [&MAGIC[..], &crc, &body].iter().try_for_each(|part| there.write_all(part));
        }
        let path = &fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let mut draft = path.as_os_str().to_owned();
        draft.push(".tmp");
        let write = || {
            let options = &mut fs::File::options();
            let file = options.write(true).create(true).truncate(true).mode(0o600).open(&draft);
            let mut file = file?;
            for part in [&MAGIC[..], &crc, &body] {
                file.write_all(part)?;
            }
            file.sync_all()?;
            fs::rename(&draft, path)?;
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            fs::File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
        };
        write().inspect_err(|_| {
            let _ = fs::remove_file(&draft);
        })
    }

    /// Reads such a file.
    ///
    /// # Errors
    /// [`BackupError`] when it is none.
    pub fn read(path: &Path) -> Result<Self, BackupError> {
        let bytes = fs::read(path)?;
        let rest = bytes.strip_prefix(MAGIC).ok_or_else(|| match MAGIC.starts_with(&bytes) {
            true => BackupError::Damaged,
            false => BackupError::Foreign,
        })?;
        let (crc, body) = rest.split_first_chunk::<4>().ok_or(BackupError::Damaged)?;
        if *crc != crc32fast::hash(body).to_le_bytes() {
            return Err(BackupError::Damaged);
        }
        Ok(tenure_replica::decode(body)?)
    }
}

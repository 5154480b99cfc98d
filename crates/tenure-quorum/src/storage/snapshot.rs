//! The snapshot file: the checksummed state up to an index. It is written before the log refers to
//! it.

use std::{
    borrow::Cow,
    fmt, io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use serde::{Deserialize, Serialize};
use tenure_replica::Snapshot;

use super::{
    Storage,
    disk::TEMP_SUFFIX,
    error::StorageError,
    node_dir::{NodeDir, SNAPSHOT_PREFIX, numbered_name, parse_file_number},
    record::SnapshotId,
};

const MAGIC: &[u8; 4] = b"TnrS";
/// Magic, then u64 length and u32 checksum of what follows, little-endian, then u32 checksum
/// of these 16 bytes.
const HEADER_LEN: usize = 20;

/// The content of the file. A new version of the format is a new variant.
#[derive(Serialize, Deserialize)]
enum SnapshotFile<'a> {
    V1(Cow<'a, Snapshot>),
}

fn encode(snapshot: &Snapshot) -> Result<Vec<u8>, StorageError> {
    let mut bytes = vec![0; HEADER_LEN];
    rmp_serde::encode::write_named(&mut bytes, &SnapshotFile::V1(Cow::Borrowed(snapshot)))
        .map_err(|error| StorageError::Impossible { reason: error.to_string() })?;
    let length = (bytes.len() - HEADER_LEN) as u64;
    let crc = crc32fast::hash(&bytes[HEADER_LEN..]);
    bytes[0..4].copy_from_slice(MAGIC);
    bytes[4..12].copy_from_slice(&length.to_le_bytes());
    bytes[12..16].copy_from_slice(&crc.to_le_bytes());
    let crc = crc32fast::hash(&bytes[..16]);
    bytes[16..20].copy_from_slice(&crc.to_le_bytes());
    Ok(bytes)
}

/// Bytes written per fsync. This bounds how long an fsync of the log can be delayed.
const CHUNK_SIZE: usize = 4 << 20;

/// Writes snapshots concurrently with the log. A large snapshot takes seconds, and clients would
/// lose their leases if the log had to wait for it.
#[derive(Clone)]
pub(crate) struct SnapshotWriter {
    dir: NodeDir,
    /// The last snapshot that became durable. Locked during each disk operation.
    last_written: Arc<Mutex<Option<SnapshotId>>>,
    /// Set when another storage may be about to take over the directory. Not under the lock,
    /// because between two chunks the writer would reacquire it before a waiting thread wakes up.
    is_closed: Arc<AtomicBool>,
}

impl fmt::Debug for SnapshotWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotWriter").field("path", &self.dir.path).finish_non_exhaustive()
    }
}

impl SnapshotWriter {
    pub(super) fn new(dir: &NodeDir) -> Self {
        Self { dir: dir.clone(), last_written: Arc::default(), is_closed: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Option<SnapshotId>> {
        self.last_written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a disk operation under the lock, unless the writer is closed.
    fn run_if_open<T>(&self, operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let _guard = self.lock();
        if self.is_closed.load(Ordering::Acquire) {
            Err(io::Error::other("the directory is closed"))
        } else {
            operation()
        }
    }

    /// Writes a snapshot durably under its final name. It takes effect once the log refers to it.
    pub(crate) fn write(&self, snapshot: &Snapshot) -> Result<(), StorageError> {
        let name = numbered_name(SNAPSHOT_PREFIX, snapshot.index);
        let bytes = encode(snapshot)?;
        let disk = &self.dir.disk;
        let temp_name = format!("{name}{TEMP_SUFFIX}");
        let steps = || {
            let file = self.run_if_open(|| disk.create(&temp_name))?;
            for (offset, chunk) in (0..).step_by(CHUNK_SIZE).zip(bytes.chunks(CHUNK_SIZE)) {
                self.run_if_open(|| file.write(offset, chunk).and_then(|()| file.sync()))?;
            }
            self.run_if_open(|| disk.rename(&temp_name, &name).and_then(|()| disk.sync()))
        };
        if let Err(error) = steps() {
            let _ = self.run_if_open(|| disk.remove(&temp_name));
            return Err(self.dir.io_error("write", &name)(error));
        }
        *self.lock() = Some(SnapshotId::of(snapshot));
        Ok(())
    }

    /// Stops all writing. A write in progress is aborted after the current chunk.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    /// Whether this snapshot is durable on disk. Only [`Storage`] calls this, and only [`Storage`]
    /// removes snapshots.
    pub(super) fn is_durable(&self, id: SnapshotId) -> Result<bool, StorageError> {
        // Do not wait for the lock: a snapshot that is still being written cannot be the requested
        // snapshot.
        let was_written =
            self.last_written.try_lock().is_ok_and(|was_written| *was_written == Some(id));
        Ok(was_written && self.dir.list()?.contains(&numbered_name(SNAPSHOT_PREFIX, id.index)))
    }
}

impl Storage {
    /// The writer for snapshots that this node takes.
    pub(crate) fn snapshot_writer(&self) -> SnapshotWriter {
        self.local_snapshots.clone()
    }

    /// The writer for received snapshots. Close it at shutdown to abort a write in progress.
    pub(crate) fn received_snapshot_writer(&self) -> SnapshotWriter {
        self.received_snapshots.clone()
    }
}

impl Drop for Storage {
    /// Stops the snapshot writer before the directory is unlocked.
    fn drop(&mut self) {
        self.local_snapshots.close();
        // Taking the lock waits for the operation in progress.
        drop(self.local_snapshots.lock());
    }
}

/// Reads the snapshot that the log refers to.
pub(super) fn read(dir: &NodeDir, id: SnapshotId) -> Result<Snapshot, StorageError> {
    let name = numbered_name(SNAPSHOT_PREFIX, id.index);
    if !dir.list()?.contains(&name) {
        return Err(dir.corrupt(&name, 0, "the log refers to it, but it is missing"));
    }
    let bytes = dir.read(&name)?;
    let body =
        verified_body(&bytes).map_err(|(offset, reason)| dir.corrupt(&name, offset, reason))?;
    let SnapshotFile::V1(snapshot) = tenure_replica::decode_bare(body).map_err(|error| {
        let file = dir.path.join(&name);
        let reason = error.to_string();
        StorageError::Newer { file, reason }
    })?;
    let snapshot = snapshot.into_owned();
    if SnapshotId::of(&snapshot) != id {
        return Err(dir.corrupt(
            &name,
            HEADER_LEN,
            "it is not the snapshot that the log refers to",
        ));
    }
    Ok(snapshot)
}

/// Verifies the header and checksums, and returns the body.
fn verified_body(bytes: &[u8]) -> Result<&[u8], (usize, String)> {
    let damaged = |offset, reason: &str| (offset, reason.to_owned());
    let Some((header, body)) = bytes.split_first_chunk::<HEADER_LEN>() else {
        return Err(damaged(bytes.len(), "the file ends inside the header"));
    };
    let (fields, crc) = header.split_at(16);
    if &fields[..4] != MAGIC || crc != crc32fast::hash(fields).to_le_bytes() {
        return Err(damaged(0, "the header does not match its checksum"));
    }
    if fields[4..12] != (body.len() as u64).to_le_bytes() {
        return Err(damaged(4, "the file is longer or shorter than its header says"));
    }
    if fields[12..16] != crc32fast::hash(body).to_le_bytes() {
        return Err(damaged(HEADER_LEN, "the content does not match its checksum"));
    }
    Ok(body)
}

/// Removes all snapshots except `current`: older ones, and any that the log does not refer to because
/// the node crashed first.
pub(super) fn remove_others(
    dir: &NodeDir,
    current: Option<SnapshotId>,
) -> Result<(), StorageError> {
    for name in dir.list()? {
        let index = parse_file_number(SNAPSHOT_PREFIX, &name);
        if index.is_some() && index != current.map(|id| id.index) {
            dir.remove(&name)?;
        }
    }
    Ok(())
}

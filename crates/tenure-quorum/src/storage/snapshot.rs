//! The snapshot file: the whole state up to an index, checksummed, written before the log
//! mentions it.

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
    disk::TEMPORARY,
    error::StorageError,
    home::{Home, SNAPSHOT, number_of, numbered},
    record::SnapshotId,
};

const MAGIC: &[u8; 4] = b"TnrS";
/// Magic, then u64 length and u32 checksum of what follows, little-endian, then u32 checksum
/// of these 16 bytes.
const HEADER: usize = 20;

/// The content of the file. A new version of the format is a new variant.
#[derive(Serialize, Deserialize)]
enum SnapshotFile<'a> {
    V1(Cow<'a, Snapshot>),
}

fn encoded(snapshot: &Snapshot) -> Result<Vec<u8>, StorageError> {
    let mut bytes = vec![0; HEADER];
    rmp_serde::encode::write_named(&mut bytes, &SnapshotFile::V1(Cow::Borrowed(snapshot)))
        .map_err(|error| StorageError::Impossible { reason: error.to_string() })?;
    let (length, crc) = ((bytes.len() - HEADER) as u64, crc32fast::hash(&bytes[HEADER..]));
    bytes[0..4].copy_from_slice(MAGIC);
    bytes[4..12].copy_from_slice(&length.to_le_bytes());
    bytes[12..16].copy_from_slice(&crc.to_le_bytes());
    let crc = crc32fast::hash(&bytes[..16]);
    bytes[16..20].copy_from_slice(&crc.to_le_bytes());
    Ok(bytes)
}

/// The flushes of the log wait behind so many bytes at most.
const PART: usize = 4 << 20;

/// Writes snapshots while the log goes on: a large one takes seconds, and clients that wait for the
/// log would lose their leases meanwhile.
#[derive(Clone)]
pub(crate) struct SnapshotBook {
    home: Home,
    /// The last one that became durable. Locked during each step in the directory.
    written: Arc<Mutex<Option<SnapshotId>>>,
    /// The directory may be another storage's by now, or soon. Not behind the lock: between two parts
    /// the writer takes that again before a thread that waits for it is awake.
    closed: Arc<AtomicBool>,
}

impl fmt::Debug for SnapshotBook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotBook").field("path", &self.home.path).finish_non_exhaustive()
    }
}

impl SnapshotBook {
    pub(super) fn new(home: &Home) -> Self {
        Self { home: home.clone(), written: Arc::default(), closed: Arc::default() }
    }

    fn written(&self) -> MutexGuard<'_, Option<SnapshotId>> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does something in the directory, unless that is closed.
    fn step<T>(&self, step: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let _written = self.written();
        match self.closed.load(Ordering::Acquire) {
            true => Err(io::Error::other("the directory is closed")),
            false => step(),
        }
    }

    /// Makes a snapshot durable under its name. It counts when the log mentions it.
    pub(crate) fn write(&self, snapshot: &Snapshot) -> Result<(), StorageError> {
        let (name, bytes) = (numbered(SNAPSHOT, snapshot.index), encoded(snapshot)?);
        let (disk, temporary) = (&self.home.disk, format!("{name}{TEMPORARY}"));
        let steps = || {
            let file = self.step(|| disk.create(&temporary))?;
            for (at, part) in (0..).step_by(PART).zip(bytes.chunks(PART)) {
                self.step(|| file.write(at, part).and_then(|()| file.sync()))?;
            }
            self.step(|| disk.rename(&temporary, &name).and_then(|()| disk.sync()))
        };
        if let Err(error) = steps() {
            let _ = self.step(|| disk.remove(&temporary));
            return Err(self.home.failed("write", &name)(error));
        }
        *self.written() = Some(SnapshotId::of(snapshot));
        Ok(())
    }

    /// From now on nothing is written. What is being written ends after the part under way.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
    }

    /// Whether a snapshot is there and durable. For the storage, which alone removes any.
    pub(super) fn has(&self, id: SnapshotId) -> Result<bool, StorageError> {
        // A snapshot that is being written just now is another one, and is not waited for.
        let written = self.written.try_lock().is_ok_and(|written| *written == Some(id));
        Ok(written && self.home.list()?.contains(&numbered(SNAPSHOT, id.index)))
    }
}

impl Storage {
    /// For snapshots of this node's own.
    pub(crate) fn snapshot_book(&self) -> SnapshotBook {
        self.beside.clone()
    }

    /// For the end of the node: a snapshot that has come is not written any further once this is closed.
    pub(crate) fn received_book(&self) -> SnapshotBook {
        self.received.clone()
    }
}

impl Drop for Storage {
    /// Nobody writes to the directory once it is unlocked.
    fn drop(&mut self) {
        self.beside.close();
        // The step under way is over when this is free.
        drop(self.beside.written());
    }
}

/// Reads the snapshot that the log mentions.
pub(super) fn read(home: &Home, id: SnapshotId) -> Result<Snapshot, StorageError> {
    let name = numbered(SNAPSHOT, id.index);
    if !home.list()?.contains(&name) {
        return Err(home.corrupt(&name, 0, "the log mentions it, and it is gone"));
    }
    let bytes = home.read(&name)?;
    let body = body(&bytes).map_err(|(at, reason)| home.corrupt(&name, at, reason))?;
    let SnapshotFile::V1(snapshot) = tenure_replica::decode_bare(body).map_err(|error| {
        let (file, reason) = (home.path.join(&name), error.to_string());
        StorageError::Newer { file, reason }
    })?;
    let snapshot = snapshot.into_owned();
    if SnapshotId::of(&snapshot) != id {
        return Err(home.corrupt(&name, HEADER, "it is another snapshot than the log mentions"));
    }
    Ok(snapshot)
}

/// What is behind the header, when it is whole.
fn body(bytes: &[u8]) -> Result<&[u8], (usize, String)> {
    let damaged = |at, reason: &str| (at, reason.to_owned());
    let Some((header, body)) = bytes.split_first_chunk::<HEADER>() else {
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
        return Err(damaged(HEADER, "the content does not match its checksum"));
    }
    Ok(body)
}

/// Removes all snapshots but one: older ones, and one that was written when the node went
/// down before the log could mention it.
pub(super) fn remove_others(home: &Home, kept: Option<SnapshotId>) -> Result<(), StorageError> {
    for name in home.list()? {
        let index = number_of(SNAPSHOT, &name);
        if index.is_some() && index != kept.map(|id| id.index) {
            home.remove(&name)?;
        }
    }
    Ok(())
}

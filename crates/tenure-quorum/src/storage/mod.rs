//! A node's persistent state: its identity, vote, log and latest snapshot.
//!
//! ```text
//! lock                            held while a process uses the directory; contains its pid
//! identity.json                   the node that owns this directory
//! address.json                    the node's listen and advertised addresses
//! peers.json, founders.json       the founding nodes, and their data directory ids
//! founding.json                   the cluster's founding id
//! recovered.json, moved.json      after `tenure cluster recover`: clusters replaced, nodes moved
//! restoring.json                  stands in for identity.json while a backup is being restored
//! log-00000000000000000007        a log segment: 256 KiB, zero-filled, written from the front
//! snapshot-00000000000000004711   the state up to an index
//! ```
//!
//! **Guarantees.** Once [`Storage::persist`] returns `Ok`, the batch survives `kill -9` and power
//! loss. If the call did not return, the batch is either complete or absent. Damage that an
//! interrupted write cannot explain stops the node with an error that names the file, the offset
//! and the fix. It is never repaired by guessing.
//!
//! **Design.** Each batch is one checksummed frame and one fsync, and is written only after the
//! previous one is durable, so only the last batch can be torn. Segments are zero-filled, so a torn
//! frame has whole sectors of zeros. A frame is truncated only if it has such sectors and no valid
//! frame follows (the rule of etcd's WAL, made exact by counting the sectors that are legitimately
//! zero). A snapshot is durable under its final name before the log refers to it. Each segment
//! starts with the state of all older segments except their entries, so those can be deleted once
//! their entries are compacted.
//!
//! **Limits.** This module cannot detect a disk that acknowledges an fsync and then drops the data,
//! or that loses the newest batches without a trace. Only the other nodes' copies protect against
//! that.

mod addresses;
mod backup;
mod data_dir;
mod disk;
mod error;
mod file_lock;
mod founders;
mod frame;
mod log_state;
mod node_dir;
mod peers;
mod record;
mod recovery;
mod relay;
mod replaced;
mod replay;
mod snapshot;
#[cfg(test)]
mod tests;
mod wal;

use std::{borrow::Cow, fmt, sync::Arc};

use tenure_replica::{HardState, Persist, Restored};

use data_dir::{FIRST_FORMAT, read_format, write_identity};
use log_state::LogState;
use node_dir::NodeDir;
use record::{Record, SnapshotId};
use replay::Replay;
use wal::Wal;

pub use addresses::Addresses;
pub use backup::{Backup, BackupError};
pub use data_dir::{DataDir, ExpectedIdentity, is_in_use};
pub use error::StorageError;
pub use file_lock::UnlockOnDrop;
pub(crate) use founders::MetadataWriter;
pub use founders::load_founders;
pub use node_dir::Identity;
pub use peers::FoundingPeers;
pub use recovery::{AddressChange, identity, inspect, load_address_overrides};
pub use replaced::replaced_clusters;
pub(crate) use snapshot::SnapshotWriter;

/// Size of a log segment; a larger batch grows its segment. Kept small because segments are read
/// whole, and memory that was touched once stays in an idle node's RSS.
const SEGMENT_BYTES: u64 = 256 << 10;

/// The vote, log and snapshot of one node. All calls block on disk I/O, so use a dedicated thread.
pub struct Storage {
    dir: NodeDir,
    wal: Wal,
    log_state: LogState,
    /// A hard state that has not been written yet because only its commit index changed.
    deferred_hard_state: Option<HardState>,
    has_failed: bool,
    /// Writes the snapshots that this node takes.
    local_snapshots: SnapshotWriter,
    /// Writes the snapshots received from other nodes. The two writers never block each other.
    received_snapshots: SnapshotWriter,
    /// The highest format version of any data in the directory.
    format: u64,
    /// Declared last, so that the background thread of `wal` exits before the directory is
    /// unlocked.
    _lock: Option<Arc<UnlockOnDrop>>,
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Storage").field("path", &self.dir.path).finish_non_exhaustive()
    }
}

impl Storage {
    /// Loads the node's persistent state and opens the log for writing. The returned state is
    /// durable. The tail of the log is truncated if and only if it is a batch torn by an
    /// interrupted write.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if acknowledged data may be lost,
    /// [`StorageError::NoIdentity`] before [`DataDir::create_identity`],
    /// [`StorageError::Unfinished`] when [`DataDir::start_new_cluster`] was interrupted, and others when
    /// the disk cannot be used.
    pub fn open(directory: &DataDir) -> Result<(Self, Restored), StorageError> {
        let (mut storage, restored) = Self::open_in(directory.node_dir()?, SEGMENT_BYTES)?;
        recovery::check_recovery_complete(&storage.dir, &restored)?;
        storage._lock = Some(directory.lock());
        Ok((storage, restored))
    }

    fn open_in(dir: NodeDir, segment_bytes: u64) -> Result<(Self, Restored), StorageError> {
        let replay = Replay::read(&dir)?;
        let log_state = replay.log_state.clone();
        let snapshot = log_state.snapshot.map(|id| snapshot::read(&dir, id)).transpose()?;
        for name in dir.list()?.iter().filter(|name| node_dir::is_unfinished(name)) {
            dir.remove(name)?;
        }
        let (wal, entries) = replay.repair(&dir, segment_bytes)?;
        snapshot::remove_others(&dir, log_state.snapshot)?;
        let restored = Restored { hard_state: log_state.hard_state, snapshot, entries };
        let format = read_format(&*dir.disk).unwrap_or(FIRST_FORMAT);
        let storage = Self {
            local_snapshots: SnapshotWriter::new(&dir),
            received_snapshots: SnapshotWriter::new(&dir),
            dir,
            wal,
            log_state,
            deferred_hard_state: None,
            has_failed: false,
            format,
            _lock: None,
        };
        Ok((storage, restored))
    }

    /// Persists a batch atomically, with one fsync of the log. A batch that only changes the commit
    /// index and need not be durable is deferred until the next one: written without an fsync, it
    /// could be torn while a later batch is intact.
    ///
    /// # Errors
    /// Every [`StorageError`] is fatal: the node must stop without acknowledging this batch, and
    /// all further calls fail with [`StorageError::Stopped`]. In particular, a failed fsync is
    /// never retried.
    pub fn persist(&mut self, batch: &[Persist]) -> Result<(), StorageError> {
        if self.has_failed {
            return Err(StorageError::Stopped);
        }
        let result = self.write(batch);
        self.has_failed = result.is_err();
        result
    }

    /// Writes in an order that survives a crash at any point: the format and any snapshot file first, then
    /// the log batch that refers to them, and only then the removal of what that batch makes obsolete.
    fn write(&mut self, batch: &[Persist]) -> Result<(), StorageError> {
        if batch.iter().all(|write| self.is_commit_only(write)) {
            self.deferred_hard_state =
                batch.iter().rev().find_map(|write| write.hard_state).or(self.deferred_hard_state);
            return Ok(());
        }
        // `build_records` changes the log state. A new segment must start with the state before this batch.
        let previous_head =
            self.log_state.head(self.dir.identity.directory, self.wal.next_segment());
        let records =
            self.build_records(batch).map_err(|reason| StorageError::Impossible { reason })?;
        if records.is_empty() {
            return Ok(());
        }
        self.raise_format(batch)?;
        for snapshot in batch.iter().filter_map(|write| write.snapshot.as_ref()) {
            // Never rewrite the current snapshot: the file would change before the log records it.
            let id = SnapshotId::of(snapshot);
            if previous_head.snapshot != Some(id) && !self.local_snapshots.is_durable(id)? {
                self.received_snapshots.write(snapshot)?;
            }
        }
        self.wal.append(previous_head, records)?;
        self.deferred_hard_state = None;
        if previous_head.snapshot != self.log_state.snapshot {
            snapshot::remove_others(&self.dir, self.log_state.snapshot)?;
        }
        if previous_head.compacted != self.log_state.compacted_index {
            self.wal.remove_before(self.log_state.compacted_index)?;
        }
        Ok(())
    }

    /// Records a newer format in the identity file before data of that format is written. The first
    /// byte of encoded data is its version.
    fn raise_format(&mut self, batch: &[Persist]) -> Result<(), StorageError> {
        let entries = batch.iter().flat_map(|write| &write.entries);
        let entries = entries.filter_map(|entry| entry.data.first());
        let snapshots = batch.iter().filter_map(|write| write.snapshot.as_ref()?.data.first());
        let format = entries.chain(snapshots).max().map_or(0, |version| u64::from(*version));
        if format > self.format {
            // A directory that is still being initialised has no identity file yet.
            if read_format(&*self.dir.disk).is_some() {
                write_identity(&self.dir, format)?;
            }
            self.format = format;
        }
        Ok(())
    }

    fn is_commit_only(&self, write: &Persist) -> bool {
        let Persist { number: _, hard_state, snapshot, entries, compact_to, must_sync } = write;
        let current = &self.log_state.hard_state;
        !must_sync
            && snapshot.is_none()
            && entries.is_empty()
            && compact_to.is_none()
            && hard_state.is_none_or(|new| (new.term, new.vote) == (current.term, current.vote))
    }

    /// Builds the records of a batch and applies them to the log state. Only the last hard state is
    /// kept.
    fn build_records<'a>(&mut self, batch: &'a [Persist]) -> Result<Vec<Record<'a>>, String> {
        let mut records = Vec::new();
        for write in batch {
            let first_new = records.len();
            // Two steps, each applied before the next is built: the snapshot, then the entries and the
            // compaction, which are checked against the log as the snapshot has left it.
            if let Some(snapshot) = &write.snapshot {
                let id = SnapshotId::of(snapshot);
                records
                    .push(Record::Snapshot { id, replaces_log: self.log_state.is_replaced_by(id) });
            }
            for record in &records[first_new..] {
                self.log_state.apply(record)?;
            }
            let first_new = records.len();
            if !write.entries.is_empty() {
                records.push(Record::Entries(Cow::Borrowed(&write.entries)));
            }
            if let Some(up_to_index) =
                write.compact_to.filter(|&up_to_index| up_to_index > self.log_state.compacted_index)
            {
                records.push(Record::Compacted(up_to_index));
            }
            for record in &records[first_new..] {
                self.log_state.apply(record)?;
            }
        }
        let latest_hard_state = batch.iter().rev().find_map(|write| write.hard_state);
        if let Some(hard_state) = latest_hard_state.or(self.deferred_hard_state) {
            records.push(Record::HardState(hard_state));
            self.log_state.hard_state = hard_state;
        }
        Ok(records)
    }
}

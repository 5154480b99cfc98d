//! The write-ahead log: numbered, zero-filled segments that are written from the front. Each batch
//! is fsynced before the next is written.
//!
//! A segment is zeroed and fsynced before use, so a batch changes neither its length nor its block
//! mapping, and the fsync needs no file system journal commit.

use std::{io, sync::Arc};

use super::{
    disk::{BackgroundJob, Disk, DiskFile, Job, write_atomic_with},
    error::StorageError,
    frame,
    log_state::LogState,
    node_dir::{LOG_PREFIX, NodeDir, numbered_name},
    record::{Head, Record},
};

/// The log, open for writing.
pub(super) struct Wal {
    dir: NodeDir,
    /// Size of a segment; a larger batch grows its segment.
    segment_bytes: u64,
    active: ActiveSegment,
    next: NextSegment,
    /// Sequence number of the last batch written.
    sequence: u64,
    /// The older segments, oldest first.
    sealed: Vec<SealedSegment>,
    frame: Vec<u8>,
}

/// The segment being written.
pub(super) struct ActiveSegment {
    pub(super) number: u64,
    pub(super) file: Box<dyn DiskFile>,
    /// Bytes used.
    pub(super) tail: u64,
    /// Highest entry index in the segment, or zero if it has none.
    pub(super) max_index: u64,
}

/// A full segment, kept only for its entries.
pub(super) struct SealedSegment {
    pub(super) number: u64,
    /// Highest entry index in the segment, or zero if it has none.
    pub(super) max_index: u64,
}

/// The segment after the active one.
pub(super) enum NextSegment {
    Missing,
    Prepared(BackgroundJob),
}

impl Wal {
    /// Creates the log of a new node: one segment whose first batch holds an empty head record.
    pub(super) fn create(dir: &NodeDir, segment_bytes: u64) -> Result<(), StorageError> {
        let number = 1;
        let name = numbered_name(LOG_PREFIX, number);
        preallocate(&*dir.disk, number, segment_bytes).map_err(dir.io_error("create", &name))?;
        let head = LogState::default().head(dir.identity.directory, number);
        let mut bytes = Vec::new();
        frame::encode(&mut bytes, 1, vec![Record::Head(head)])
            .map_err(|reason| StorageError::Impossible { reason })?;
        let file = dir.disk.open(&name).map_err(dir.io_error("open", &name))?;
        file.write(0, &bytes).map_err(dir.io_error("write", &name))?;
        file.sync().map_err(dir.io_error("flush", &name))
    }

    /// Resumes writing where an earlier run stopped.
    pub(super) fn resume(
        dir: NodeDir,
        segment_bytes: u64,
        sequence: u64,
        sealed: Vec<SealedSegment>,
        active: ActiveSegment,
        next: NextSegment,
    ) -> Self {
        Self { dir, segment_bytes, active, next, sequence, sealed, frame: Vec::new() }
    }

    pub(super) fn next_segment(&self) -> u64 {
        self.active.number + 1
    }

    /// Writes and fsyncs one batch. `head` is the log's state before the batch, and is written if
    /// the batch starts a new segment.
    ///
    /// # Errors
    /// [`StorageError`]. The batch is then either durable or absent, and nothing more may be
    /// written.
    pub(super) fn append(
        &mut self,
        head: Head,
        records: Vec<Record<'_>>,
    ) -> Result<(), StorageError> {
        let sequence = self.sequence + 1;
        let max_index = max_entry_index(&records);
        let invalid_batch = |reason| StorageError::Impossible { reason };
        frame::encode(&mut self.frame, sequence, records.clone()).map_err(invalid_batch)?;
        if self.active.tail + self.frame.len() as u64 > self.segment_bytes {
            self.roll_over()?;
            // The batch is now the first of a segment, so encode it again with the head record in front.
            let records = [vec![Record::Head(head)], records].concat();
            frame::encode(&mut self.frame, sequence, records).map_err(invalid_batch)?;
        }
        let name = numbered_name(LOG_PREFIX, self.active.number);
        let file = &self.active.file;
        debug_assert!(
            self.active.tail.is_multiple_of(frame::SECTOR_SIZE as u64),
            "a batch never shares a sector with an acknowledged batch"
        );
        file.write(self.active.tail, &self.frame).map_err(self.dir.io_error("write", &name))?;
        file.sync().map_err(self.dir.io_error("flush", &name))?;
        self.sequence = sequence;
        self.active.tail += self.frame.len() as u64;
        self.active.max_index = self.active.max_index.max(max_index);
        self.preallocate_next();
        Ok(())
    }

    /// Preallocates the next segment before the active one is full, because zeroing and fsyncing a
    /// whole segment takes far longer than a batch.
    fn preallocate_next(&mut self) {
        if self.active.tail < self.segment_bytes / 2
            || matches!(self.next, NextSegment::Prepared(_))
        {
            return;
        }
        let disk = Arc::clone(&self.dir.disk);
        let number = self.next_segment();
        let bytes = self.segment_bytes;
        let job: Job = Box::new(move || preallocate(&*disk, number, bytes));
        self.next = NextSegment::Prepared(self.dir.disk.spawn(job));
    }

    fn roll_over(&mut self) -> Result<(), StorageError> {
        let number = self.next_segment();
        let name = numbered_name(LOG_PREFIX, number);
        let prepared = match std::mem::replace(&mut self.next, NextSegment::Missing) {
            NextSegment::Missing => None,
            NextSegment::Prepared(job) => Some(job.join()),
        };
        match prepared {
            Some(Ok(())) => Ok(()),
            Some(Err(error)) if !is_transient(&error) => Err(error),
            None | Some(Err(_)) => preallocate(&*self.dir.disk, number, self.segment_bytes),
        }
        .map_err(self.dir.io_error("create", &name))?;
        let file = self.dir.disk.open(&name).map_err(self.dir.io_error("open", &name))?;
        let active = ActiveSegment { number, file, tail: 0, max_index: 0 };
        let full_segment = std::mem::replace(&mut self.active, active);
        self.sealed
            .push(SealedSegment { number: full_segment.number, max_index: full_segment.max_index });
        Ok(())
    }

    /// Removes the leading segments that hold no entry after `compacted_index`. The removal need not be
    /// durable: a segment that reappears is either before a gap or redundant.
    pub(super) fn remove_before(&mut self, compacted_index: u64) -> Result<(), StorageError> {
        let first_retained =
            self.sealed.iter().position(|sealed| sealed.max_index > compacted_index);
        for sealed in self.sealed.drain(..first_retained.unwrap_or(self.sealed.len())) {
            self.dir.remove(&numbered_name(LOG_PREFIX, sealed.number))?;
        }
        Ok(())
    }
}

/// Bytes of zeros per write.
const ZERO_CHUNK_SIZE: usize = 32 << 10;

/// Creates a zero-filled segment, which is complete and durable before it gets its final name.
fn preallocate(disk: &dyn Disk, number: u64, bytes: u64) -> io::Result<()> {
    let zeros = vec![0; ZERO_CHUNK_SIZE];
    write_atomic_with(disk, &numbered_name(LOG_PREFIX, number), |file| {
        (0..bytes).step_by(ZERO_CHUNK_SIZE).try_for_each(|offset| {
            let remaining = usize::try_from(bytes - offset).unwrap_or(ZERO_CHUNK_SIZE);
            file.write(offset, &zeros[..remaining.min(ZERO_CHUNK_SIZE)])
        })
    })
}

/// Whether a failed preallocation is worth retrying. It ran in the background when the active segment was
/// half full, so space or memory may have been freed since. A failed fsync is never retried.
fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind::{OutOfMemory, QuotaExceeded, StorageFull, WouldBlock};
    matches!(error.kind(), StorageFull | QuotaExceeded | WouldBlock | OutOfMemory)
}

pub(super) fn max_entry_index(records: &[Record<'_>]) -> u64 {
    let last_index = |record: &Record<'_>| match record {
        Record::Entries(entries) => entries.last().map(|entry| entry.index),
        _ => None,
    };
    records.iter().filter_map(last_index).max().unwrap_or(0)
}

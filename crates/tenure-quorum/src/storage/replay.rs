//! Replays the log at startup, and decides whether its tail may be truncated.

use std::collections::BTreeMap;

use tenure_replica::{Entry, MAX_INDEX_OR_TERM};

use super::{
    disk::BackgroundJob,
    error::StorageError,
    frame::{self, FrameStatus},
    log_state::LogState,
    node_dir::{LOG_PREFIX, NodeDir, numbered_name, parse_file_number},
    record::Record,
    wal::{ActiveSegment, NextSegment, SealedSegment, Wal, max_entry_index},
};

/// The result of reading all segments. `sequence` is the number of the last batch, or 0 if none was read.
#[derive(Default)]
pub(super) struct Replay {
    pub(super) log_state: LogState,
    entries: BTreeMap<u64, Entry>,
    sequence: u64,
    /// The segments with at least one batch, oldest first.
    segments: Vec<SealedSegment>,
    /// Segments before a gap in the numbering, left by an interrupted removal.
    stale_segments: Vec<u64>,
    /// The offset and bytes of the last batch in the last non-empty segment.
    last_batch: (usize, Vec<u8>),
    torn_tail: Option<TornTail>,
    /// Number of the newest segment, even if it is empty.
    newest_segment: u64,
}

struct TornTail {
    segment: u64,
    offset: usize,
    reason: &'static str,
    /// Size of the segment file.
    length: usize,
}

impl Replay {
    /// Reads all segments without modifying them.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] for anything that an interrupted write does not explain.
    pub(super) fn read(node_dir: &NodeDir) -> Result<Self, StorageError> {
        let mut replay = Self::default();
        let numbers = replay.find_segments(node_dir)?;
        // Reuse one buffer: a second allocation would stay in the process's RSS.
        let mut bytes = Vec::new();
        for &number in &numbers {
            let name = numbered_name(LOG_PREFIX, number);
            node_dir.read_into(&name, &mut bytes)?;
            if let Some(torn_tail) = &replay.torn_tail
                && bytes.iter().any(|&byte| byte != 0)
            {
                let reason = format!("{}, yet {name} continues after it", torn_tail.reason);
                return Err(node_dir.corrupt(
                    &numbered_name(LOG_PREFIX, torn_tail.segment),
                    torn_tail.offset,
                    reason,
                ));
            }
            replay.read_segment(node_dir, number, &bytes)?;
            replay.newest_segment = number;
        }
        let first_file = numbered_name(LOG_PREFIX, numbers.first().copied().unwrap_or(1));
        if replay.sequence == 0 {
            return Err(node_dir.corrupt(
                &first_file,
                0,
                "the batch that every log starts with is gone",
            ));
        }
        let state = &replay.log_state;
        if state.base_index > state.compacted_index {
            let first_missing = state.compacted_index + 1;
            let last_missing = state.base_index;
            let reason = format!(
                "entries {first_missing} to {last_missing} were in an earlier file that is missing"
            );
            return Err(node_dir.corrupt(&first_file, 0, reason));
        }
        Ok(replay)
    }

    /// Returns the newest run of consecutive segment numbers. Segments before a gap were being
    /// removed when the node stopped; reading the entries verifies that they are not needed.
    fn find_segments(&mut self, node_dir: &NodeDir) -> Result<Vec<u64>, StorageError> {
        let names = node_dir.list()?;
        let mut numbers: Vec<u64> =
            names.iter().filter_map(|n| parse_file_number(LOG_PREFIX, n)).collect();
        numbers.sort_unstable();
        let gap = numbers.windows(2).rposition(|pair| pair[0] + 1 != pair[1]);
        let newest_run = numbers.split_off(gap.map_or(0, |position| position + 1));
        self.stale_segments = numbers;
        Ok(newest_run)
    }

    fn read_segment(
        &mut self,
        node_dir: &NodeDir,
        number: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        let name = numbered_name(LOG_PREFIX, number);
        let mut offset = 0;
        loop {
            match frame::read(bytes, offset) {
                FrameStatus::End => return Ok(()),
                FrameStatus::Damaged(reason) => return Err(node_dir.corrupt(&name, offset, reason)),
                FrameStatus::Torn(reason) => {
                    let length = bytes.len();
                    self.torn_tail = Some(TornTail { segment: number, offset, reason, length });
                    return Ok(());
                }
                FrameStatus::Batch { sequence, payload, end } => {
                    let newer_format_error =
                        |reason| StorageError::Newer { file: node_dir.path.join(&name), reason };
                    let records = frame::decode(payload).map_err(newer_format_error)?;
                    self.read_batch(node_dir, (number, offset), sequence, records)
                        .map_err(|reason| node_dir.corrupt(&name, offset, reason))?;
                    self.last_batch.0 = offset;
                    bytes[offset..end].clone_into(&mut self.last_batch.1);
                    offset = end;
                }
            }
        }
    }

    fn read_batch(
        &mut self,
        node_dir: &NodeDir,
        (segment, offset): (u64, usize),
        sequence: u64,
        mut records: Vec<Record<'static>>,
    ) -> Result<(), String> {
        if records.iter().map(Record::max_index).fold(sequence, u64::max) > MAX_INDEX_OR_TERM {
            return Err("an index or the batch's number is out of range".to_owned());
        }
        if self.sequence != 0 && sequence != self.sequence + 1 {
            return Err(format!("batch {sequence} follows batch {}", self.sequence));
        }
        if offset == 0 {
            self.start_segment(node_dir, segment, &records)?;
            records.remove(0);
        }
        if let Some(current) = self.segments.last_mut() {
            current.max_index = current.max_index.max(max_entry_index(&records));
        }
        for record in records {
            self.log_state.apply(&record)?;
            match record {
                Record::Entries(entries) => {
                    // Overwrite existing entries from the first new index on.
                    let first = entries.first().map_or(u64::MAX, |entry| entry.index);
                    self.entries.split_off(&first);
                    self.entries.extend(entries.into_owned().into_iter().map(|e| (e.index, e)));
                }
                Record::Snapshot { replaces_log: true, .. } => self.entries.clear(),
                Record::Compacted(to) => self.entries = self.entries.split_off(&(to + 1)),
                Record::Head(_) | Record::Snapshot { .. } | Record::HardState(_) => {}
            }
        }
        self.sequence = sequence;
        Ok(())
    }

    /// Validates a segment's head record. The oldest segment's head becomes the initial state.
    fn start_segment(
        &mut self,
        node_dir: &NodeDir,
        segment: u64,
        records: &[Record<'_>],
    ) -> Result<(), String> {
        let Some(Record::Head(head)) = records.first() else {
            return Err("the file does not start with a head record".to_owned());
        };
        if head.directory != node_dir.identity.directory {
            return Err("the file was written in another data directory".to_owned());
        }
        if head.segment != segment {
            return Err(format!(
                "the file was written as {}",
                numbered_name(LOG_PREFIX, head.segment)
            ));
        }
        if self.segments.is_empty() {
            self.log_state = LogState::from_head(head);
        } else if self.log_state.head(head.directory, segment) != *head {
            return Err("the file does not continue where the previous one ends".to_owned());
        }
        self.segments.push(SealedSegment { number: segment, max_index: 0 });
        Ok(())
    }

    /// Returns the result without repairing anything, for read-only use.
    pub(super) fn into_parts(self) -> (LogState, Vec<Entry>) {
        (self.log_state, self.entries.into_values().collect())
    }

    /// Repairs the segments, so that the replayed state is durable and the next start reads exactly
    /// the same.
    pub(super) fn repair(
        mut self,
        node_dir: &NodeDir,
        segment_bytes: u64,
    ) -> Result<(Wal, Vec<Entry>), StorageError> {
        debug_assert!(!self.segments.is_empty(), "`read` rejects a log without a batch");
        let last_segment = self.segments.pop().unwrap_or(SealedSegment { number: 1, max_index: 0 });
        self.rewrite_last_batch(node_dir, last_segment.number)?;
        self.truncate_torn_tail(node_dir)?;
        node_dir.disk.sync().map_err(node_dir.io_error("flush", ""))?;
        for &number in &self.stale_segments {
            node_dir.remove(&numbered_name(LOG_PREFIX, number))?;
        }
        let name = numbered_name(LOG_PREFIX, last_segment.number);
        let active = ActiveSegment {
            number: last_segment.number,
            file: node_dir.disk.open(&name).map_err(node_dir.io_error("open", &name))?,
            tail: (self.last_batch.0 + self.last_batch.1.len()) as u64,
            max_index: last_segment.max_index,
        };
        let next = if self.newest_segment > last_segment.number {
            NextSegment::Prepared(BackgroundJob::finished(Ok(())))
        } else {
            NextSegment::Missing
        };
        let sealed = std::mem::take(&mut self.segments);
        let mut wal =
            Wal::resume(node_dir.clone(), segment_bytes, self.sequence, sealed, active, next);
        wal.remove_before(self.log_state.compacted_index)?;
        Ok((wal, self.entries.into_values().collect()))
    }

    /// Rewrites and fsyncs the last batch, which may exist only in the page cache: after a kill
    /// before the fsync, or after a failed fsync, when the kernel keeps the pages but marks them
    /// clean.
    fn rewrite_last_batch(&self, node_dir: &NodeDir, segment: u64) -> Result<(), StorageError> {
        let name = numbered_name(LOG_PREFIX, segment);
        let (offset, batch) = &self.last_batch;
        let file = node_dir.disk.open(&name).map_err(node_dir.io_error("open", &name))?;
        file.write(*offset as u64, batch).map_err(node_dir.io_error("write", &name))?;
        file.sync().map_err(node_dir.io_error("flush", &name))
    }

    /// Zeroes the remains of an unacknowledged batch, so that they cannot be mistaken for part of a
    /// later one. A crash here leaves the batch torn, and the same repair runs again.
    fn truncate_torn_tail(&self, node_dir: &NodeDir) -> Result<(), StorageError> {
        let Some(torn_tail) = &self.torn_tail else { return Ok(()) };
        let name = numbered_name(LOG_PREFIX, torn_tail.segment);
        tracing::warn!(
            file = %node_dir.path.join(&name).display(),
            offset = torn_tail.offset,
            reason = torn_tail.reason,
            "truncated an incomplete, unacknowledged batch at the end of the log"
        );
        let zeros =
            vec![0; torn_tail.length.next_multiple_of(frame::SECTOR_SIZE) - torn_tail.offset];
        let file = node_dir.disk.open(&name).map_err(node_dir.io_error("open", &name))?;
        file.write(torn_tail.offset as u64, &zeros).map_err(node_dir.io_error("write", &name))?;
        file.sync().map_err(node_dir.io_error("flush", &name))
    }
}

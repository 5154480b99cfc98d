//! The library's `Storage`: an in-memory copy of the log on disk.
//!
//! Entries are added when their write is issued, not when it completes. The library requires that,
//! and tracks the persisted index separately.

use super::ConsensusError;
use super::check;
use super::convert;
use crate::log::Restored;
use ::raft::eraftpb::{self, ConfState};
use ::raft::{GetEntriesContext, RaftState, Storage, StorageError};
use protobuf::Message as _;
use std::cell::Cell;
use std::collections::VecDeque;

/// Maximum size of the entries kept before a snapshot, unless that is small relative to the state.
/// One entry can be a megabyte.
const MAX_TAIL_BYTES: usize = 8 << 20;

pub(super) struct LogStore {
    /// Read once, when the library starts.
    hard_state: eraftpb::HardState,
    /// The latest snapshot. Index 0 means none: the node has not joined yet.
    snapshot: eraftpb::Snapshot,
    /// Index and term of the entry before the first retained one. Never beyond the snapshot, so a
    /// follower that needs older entries can always be sent the snapshot.
    base: (u64, u64),
    entries: VecDeque<eraftpb::Entry>,
    /// Bytes of the entries that the snapshot does not cover.
    bytes_since_snapshot: usize,
    /// The library needs a newer snapshot, for example for a node that is not in this one's
    /// membership.
    snapshot_requested: Cell<bool>,
}

impl LogStore {
    /// Validates and loads the persisted state.
    pub(super) fn restore(restored: Restored) -> Result<Self, ConsensusError> {
        let Restored { hard_state, snapshot, mut entries } = restored;
        let corrupt = |problem| ConsensusError::Corrupt { problem };
        let (snapshot, snapshot_id) = match snapshot {
            Some(snapshot) => {
                check::check_snapshot(&snapshot).map_err(corrupt)?;
                let snapshot_id = (snapshot.index, snapshot.term);
                (convert::snapshot_to_raft(snapshot), snapshot_id)
            }
            None if entries.is_empty() => (eraftpb::Snapshot::default(), (0, 0)),
            None => return Err(corrupt("there are entries but no snapshot before them")),
        };
        // A snapshot from the leader replaces a log that does not contain its index and term. If
        // that log is still on disk, discard it: its last term could be older than what this node
        // has acknowledged since.
        if entries.last().is_some_and(|last| last.index <= snapshot_id.0)
            || entries.iter().any(|e| e.index == snapshot_id.0 && e.term != snapshot_id.1)
        {
            entries.clear();
        }
        let base = match entries.first() {
            Some(first) if first.index <= snapshot_id.0 => {
                // The first entry's term is known, that of the entry before it is not.
                let first = entries.remove(0);
                (first.index, first.term)
            }
            _ => snapshot_id,
        };
        check::check_contiguous(&entries, base.0, base.1).map_err(corrupt)?;
        let last = entries.last().map_or(base, |last| (last.index, last.term));
        if hard_state.term < last.1 {
            return Err(corrupt("the log has a later term than the hard state"));
        }
        if hard_state.commit > last.0 {
            return Err(ConsensusError::LogLost { committed: hard_state.commit, last: last.0 });
        }
        let mut hard_state = convert::hard_state_to_raft(hard_state);
        hard_state.commit = hard_state.commit.max(snapshot_id.0);
        let mut store = Self {
            hard_state,
            snapshot,
            base,
            entries: entries.into_iter().map(convert::entry_to_raft).collect(),
            bytes_since_snapshot: 0,
            snapshot_requested: Cell::new(false),
        };
        store.count_bytes();
        Ok(store)
    }

    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshot.get_metadata().index
    }

    pub(super) fn last_entry_index(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    pub(super) fn bytes_since_snapshot(&self) -> usize {
        self.bytes_since_snapshot
    }

    pub(super) fn wants_snapshot(&self) -> bool {
        self.snapshot_requested.get()
    }

    /// Appends entries, first truncating any that they overlap.
    pub(super) fn append(&mut self, entries: &[eraftpb::Entry]) {
        let Some(first) = entries.first() else { return };
        let keep = usize::try_from(first.index - self.base.0 - 1).unwrap_or(usize::MAX);
        debug_assert!(keep <= self.entries.len(), "the library appends without a gap");
        for dropped in self.entries.drain(keep.min(self.entries.len())..) {
            if dropped.index > self.snapshot.get_metadata().index {
                self.bytes_since_snapshot -= entry_size(&dropped);
            }
        }
        self.bytes_since_snapshot += entries.iter().map(entry_size).sum::<usize>();
        self.entries.extend(entries.iter().cloned());
    }

    /// Replaces the log with a snapshot from the leader. The snapshot conflicts with the log or is
    /// ahead of it; otherwise the library would only have advanced the commit index.
    pub(super) fn install(&mut self, snapshot: eraftpb::Snapshot) {
        self.base = (snapshot.get_metadata().index, snapshot.get_metadata().term);
        self.entries.clear();
        self.snapshot = snapshot;
        self.bytes_since_snapshot = 0;
        self.snapshot_requested.set(false);
    }

    /// Returns the index up to which the log can be compacted, keeping a tail that ends at `index`. The tail
    /// has `entries` entries, or more while their total size is within `bytes`. It has fewer if they would
    /// exceed both `bytes` and `MAX_TAIL_BYTES`.
    pub(super) fn compaction_index(&self, index: u64, entries: u64, bytes: usize) -> u64 {
        let max_bytes = bytes.max(MAX_TAIL_BYTES);
        let mut compact_to = index;
        let mut tail_bytes = 0;
        while compact_to > self.base.0 {
            tail_bytes += self.entries.get(self.position(compact_to)).map_or(0, entry_size);
            let is_long_enough = index - compact_to >= entries && tail_bytes > bytes;
            if is_long_enough || tail_bytes > max_bytes {
                break;
            }
            compact_to -= 1;
        }
        compact_to
    }

    /// Stores a local snapshot of an applied index and drops entries up to `compact_to`.
    pub(super) fn compact(&mut self, snapshot: eraftpb::Snapshot, compact_to: u64) {
        self.snapshot = snapshot;
        self.snapshot_requested.set(false);
        while self.base.0 < compact_to {
            let Some(first) = self.entries.pop_front() else { break };
            self.base = (first.index, first.term);
        }
        self.count_bytes();
    }

    fn count_bytes(&mut self) {
        let snapshot_index = self.snapshot_index();
        self.bytes_since_snapshot =
            self.entries.iter().filter(|e| e.index > snapshot_index).map(entry_size).sum();
    }

    fn position(&self, index: u64) -> usize {
        usize::try_from(index - self.base.0 - 1).unwrap_or(usize::MAX)
    }
}

fn entry_size(entry: &eraftpb::Entry) -> usize {
    entry.data.len() + entry.context.len()
}

impl Storage for LogStore {
    fn initial_state(&self) -> ::raft::Result<RaftState> {
        let conf: ConfState = self.snapshot.get_metadata().get_conf_state().clone();
        Ok(RaftState::new(self.hard_state.clone(), conf))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> ::raft::Result<Vec<eraftpb::Entry>> {
        if low <= self.base.0 {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last_entry_index() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let range = self.position(low)..self.position(high);
        // A follower may be ten thousand entries behind, so clone only those that fit in one
        // message.
        let max_bytes = max_size.into().unwrap_or(u64::MAX);
        let mut bytes = 0;
        let fits = |entry: &&eraftpb::Entry| {
            let is_first = bytes == 0;
            bytes += u64::from(entry.compute_size());
            is_first || bytes <= max_bytes
        };
        Ok(self.entries.range(range).take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> ::raft::Result<u64> {
        if index == self.base.0 {
            return Ok(self.base.1);
        }
        if index < self.base.0 {
            return Err(StorageError::Compacted.into());
        }
        match self.entries.get(self.position(index)) {
            Some(entry) => Ok(entry.term),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> ::raft::Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> ::raft::Result<u64> {
        Ok(self.last_entry_index())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> ::raft::Result<eraftpb::Snapshot> {
        let meta = self.snapshot.get_metadata();
        let conf = meta.get_conf_state();
        // A node rejects a snapshot whose membership does not include it, so a node that was added
        // after our latest snapshot needs a newer one.
        let includes_recipient =
            conf.get_voters().contains(&to) || conf.get_learners().contains(&to);
        if meta.index < request_index || !includes_recipient {
            self.snapshot_requested.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(self.snapshot.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_covers_both_entry_count_and_byte_size() {
        let mut store = LogStore::restore(Restored::default()).expect("an empty disk");
        let entry = |index| eraftpb::Entry {
            index,
            term: 1,
            data: vec![0; 10].into(),
            ..eraftpb::Entry::default()
        };
        let entries: Vec<_> = (1..=100).map(entry).collect();
        store.append(&entries);
        assert_eq!(store.compaction_index(90, 20, 0), 70);
        assert_eq!(store.compaction_index(90, 20, 209), 70);
        assert_eq!(store.compaction_index(90, 20, 210), 69);
        assert_eq!(store.compaction_index(90, 20, 350), 55);
        assert_eq!(store.compaction_index(90, 20, 1 << 20), 0);
        assert_eq!(store.compaction_index(90, 200, 0), 0);
        let mut snapshot = eraftpb::Snapshot::default();
        snapshot.mut_metadata().index = 90;
        store.compact(snapshot, 70);
        assert_eq!(
            (store.compaction_index(95, 20, 350), store.compaction_index(95, 40, 0)),
            (70, 70)
        );
        assert_eq!(store.first_index(), Ok(71));
    }

    /// Regression: 8192 entries were kept regardless of size, and a node ran out of memory when one
    /// key was overwritten repeatedly.
    #[test]
    fn tail_of_large_entries_is_capped_in_bytes() {
        let mut store = LogStore::restore(Restored::default()).expect("an empty disk");
        let data = bytes::Bytes::from(vec![0; MAX_TAIL_BYTES / 8]);
        let entry = |index| eraftpb::Entry {
            index,
            term: 1,
            data: data.clone(),
            ..eraftpb::Entry::default()
        };
        store.append(&(1..=100).map(entry).collect::<Vec<_>>());
        assert_eq!(store.compaction_index(90, 50, 0), 82);
        // A large state raises the cap.
        assert_eq!(store.compaction_index(90, 50, 2 * MAX_TAIL_BYTES), 74);
        assert_eq!(store.compaction_index(90, 50, 100 * MAX_TAIL_BYTES), 0);
    }
}

//! The log of recent record changes, for watchers.

use alloc::{collections::VecDeque, vec::Vec};
use serde::{Deserialize, Serialize};

use super::{Blob, KeyRange, Record};
use crate::Revision;

/// One record that was written or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The ledger revision of the change.
    #[serde(deserialize_with = "crate::number::bounded_revision")]
    pub revision: Revision,
    /// The record's key.
    pub key: Blob,
    /// The record after the change. `None` if it was deleted.
    pub record: Option<Record>,
    /// The record before the change; none when there was none.
    pub before: Option<Record>,
}

impl Change {
    /// The approximate size in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let length =
            |record: &Option<Record>| record.as_ref().map_or(0, |record| record.value.len());
        96 + self.key.len() + length(&self.record) + length(&self.before)
    }

    /// An upper bound on the encoded size, including both records' field names and numbers.
    #[must_use]
    pub fn max_bytes(&self) -> usize {
        self.bytes() + 176
    }
}

/// The position from which to read changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeCursor {
    /// From this revision on.
    Revision(Revision),
    /// From this sequence number on, as returned by an earlier response.
    Number(u64),
}

/// A batch of changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeBatch {
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// The sequence number at which to continue.
    pub next: u64,
}

/// Some requested changes were compacted. The watcher must read the records again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compacted {
    /// The first revision whose changes are all available.
    pub first: Revision,
}

/// The latest changes, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ChangeLog {
    list: VecDeque<Change>,
    /// The number of compacted (dropped) changes, which is the sequence number of the first change
    /// in `list`.
    #[serde(deserialize_with = "crate::number::bounded_counter")]
    forgotten: u64,
    /// The last compacted revision.
    #[serde(deserialize_with = "crate::number::bounded_revision")]
    forgotten_until: Revision,
    #[serde(deserialize_with = "crate::number::bounded_counter")]
    bytes: u64,
}

impl ChangeLog {
    /// Maximum number of retained changes.
    pub(super) const MAX_CHANGES: usize = 10_000;
    /// Maximum total size of retained changes.
    const MAX_BYTES: u64 = 16 << 20;
    /// The target size of one response.
    const BATCH_BYTES: usize = 1 << 20;

    pub(super) fn push(&mut self, change: Change) {
        self.bytes += change.bytes() as u64;
        self.list.push_back(change);
    }

    /// Drops the oldest revisions, whole, until the limits are met. Never drops the latest
    /// revision.
    pub(super) fn compact(&mut self) {
        let latest = self.latest_revision();
        while self.list.len() > Self::MAX_CHANGES || self.bytes > Self::MAX_BYTES {
            let Some(oldest) = self.list.front().map(|change| change.revision) else { return };
            if oldest == latest {
                return;
            }
            while self.list.front().is_some_and(|change| change.revision == oldest)
                && let Some(change) = self.list.pop_front()
            {
                self.bytes = self.bytes.saturating_sub(change.bytes() as u64);
                self.forgotten += 1;
            }
            self.forgotten_until = oldest;
        }
    }

    pub(super) fn latest_revision(&self) -> Revision {
        self.list.back().map_or(self.forgotten_until, |change| change.revision)
    }

    /// The sequence number of the next change.
    pub(super) fn next_sequence(&self) -> u64 {
        self.forgotten + self.list.len() as u64
    }

    /// Returns the changes of these keys, in as many whole revisions as fit into one response. If a
    /// single revision exceeds `max_bytes` bytes, returns part of that revision and `true`; the
    /// rest follows from [`ChangeBatch::next`].
    pub(super) fn since(
        &self,
        since: ChangeCursor,
        keys: Option<&KeyRange>,
        max_bytes: usize,
    ) -> Result<(ChangeBatch, bool), Compacted> {
        let index = match since {
            ChangeCursor::Revision(revision) if revision <= self.forgotten_until => None,
            ChangeCursor::Revision(revision) => {
                Some(self.list.partition_point(|change| change.revision < revision))
            }
            ChangeCursor::Number(number) => {
                number.checked_sub(self.forgotten).and_then(|index| usize::try_from(index).ok())
            }
        };
        let Some(index) = index else {
            return Err(Compacted { first: self.forgotten_until.next() });
        };
        let first_sequence = self.forgotten + index as u64;
        let mut changes = Vec::<Change>::new();
        let mut bytes = 0;
        // The index and sequence number at which the last revision in the batch starts.
        let mut revision_start = (0, first_sequence);
        for (sequence, change) in (first_sequence..).zip(self.list.iter().skip(index)) {
            if keys.is_some_and(|keys| !keys.contains(&change.key)) {
                continue;
            }
            if changes.last().is_none_or(|last| last.revision != change.revision) {
                if bytes >= Self::BATCH_BYTES {
                    return Ok((ChangeBatch { changes, next: sequence }, false));
                }
                revision_start = (changes.len(), sequence);
            }
            bytes += change.max_bytes();
            if bytes > max_bytes && !changes.is_empty() {
                let (earlier_count, next) = revision_start;
                if earlier_count == 0 {
                    return Ok((ChangeBatch { changes, next: sequence }, true));
                }
                changes.truncate(earlier_count);
                return Ok((ChangeBatch { changes, next }, false));
            }
            changes.push(change.clone());
        }
        Ok((ChangeBatch { changes, next: first_sequence.max(self.next_sequence()) }, false))
    }
}

//! What changed lately, for followers of records.

use alloc::{collections::VecDeque, vec::Vec};
use serde::{Deserialize, Serialize};

use super::{Blob, Keys, Record};
use crate::Revision;

/// One record that was written or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The change of the ledger that it was part of.
    pub revision: Revision,
    /// The record's key.
    pub key: Blob,
    /// The record from then on; none when it was deleted.
    pub record: Option<Record>,
    /// The record before the change; none when there was none.
    pub before: Option<Record>,
}

impl Change {
    /// How long the change is, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let length = |record: &Option<Record>| record.as_ref().map_or(0, |it| it.value.len());
        96 + self.key.len() + length(&self.record) + length(&self.before)
    }

    /// How long it can be in a message, in bytes: with the names and numbers of both records.
    #[must_use]
    pub fn most_bytes(&self) -> usize {
        self.bytes() + 176
    }
}

/// From where on changes are wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Since {
    /// From this revision on.
    Revision(Revision),
    /// From the change with this number on, which an earlier answer gave.
    Number(u64),
}

/// What changed from some moment on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// The number of the first that is not among them.
    pub next: u64,
}

/// Some of the changes asked for were forgotten: the follower must read the records again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forgotten {
    /// From this revision on, no change is forgotten.
    pub first: Revision,
}

/// The latest changes, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Changes {
    list: VecDeque<Change>,
    /// How many were forgotten, which is the number of the first in the list.
    forgotten: u64,
    /// The last revision of which a change was forgotten.
    forgotten_until: Revision,
    bytes: u64,
}

impl Changes {
    /// Most changes that are kept.
    pub(super) const MOST: usize = 10_000;
    /// Most bytes in them.
    const BYTES: u64 = 16 << 20;
    /// About as many bytes go into one answer.
    const ANSWER: usize = 1 << 20;

    pub(super) fn push(&mut self, change: Change) {
        self.bytes += change.bytes() as u64;
        self.list.push_back(change);
    }

    /// Forgets the oldest until the bounds are kept: those of one revision together, and never the
    /// latest ones.
    pub(super) fn forget_old(&mut self) {
        let latest = self.latest();
        while self.list.len() > Self::MOST || self.bytes > Self::BYTES {
            let Some(oldest) = self.list.front().map(|change| change.revision) else { return };
            if oldest == latest {
                return;
            }
            while self.list.front().is_some_and(|change| change.revision == oldest)
                && let Some(change) = self.list.pop_front()
            {
                self.bytes -= change.bytes() as u64;
                self.forgotten += 1;
            }
            self.forgotten_until = oldest;
        }
    }

    /// The revision of the last change.
    pub(super) fn latest(&self) -> Revision {
        self.list.back().map_or(self.forgotten_until, |change| change.revision)
    }

    /// The number of the next change.
    pub(super) fn next(&self) -> u64 {
        self.forgotten + self.list.len() as u64
    }

    /// What changed of these keys: of as many revisions as fit into one answer, each as a whole. Of
    /// one that is longer than `most` bytes by itself, only a part is given; true says so, and the
    /// rest follows from [`Changed::next`] on.
    pub(super) fn since(
        &self,
        since: Since,
        keys: Option<&Keys>,
        most: usize,
    ) -> Result<(Changed, bool), Forgotten> {
        let at = match since {
            Since::Revision(revision) if revision <= self.forgotten_until => None,
            Since::Revision(revision) => {
                Some(self.list.partition_point(|change| change.revision < revision))
            }
            Since::Number(number) => {
                number.checked_sub(self.forgotten).and_then(|at| usize::try_from(at).ok())
            }
        };
        let Some(at) = at else { return Err(Forgotten { first: self.forgotten_until.next() }) };
        let first = self.forgotten + at as u64;
        let (mut changes, mut bytes) = (Vec::<Change>::new(), 0);
        // Where the revision of the last of them begins, among them and by its number.
        let mut begun = (0, first);
        for (number, change) in (first..).zip(self.list.iter().skip(at)) {
            if keys.is_some_and(|keys| !keys.contain(&change.key)) {
                continue;
            }
            if changes.last().is_none_or(|last| last.revision != change.revision) {
                if bytes >= Self::ANSWER {
                    return Ok((Changed { changes, next: number }, false));
                }
                begun = (changes.len(), number);
            }
            bytes += change.most_bytes();
            if bytes > most && !changes.is_empty() {
                let (others, next) = begun;
                if others == 0 {
                    return Ok((Changed { changes, next: number }, true));
                }
                changes.truncate(others);
                return Ok((Changed { changes, next }, false));
            }
            changes.push(change.clone());
        }
        Ok((Changed { changes, next: first.max(self.next()) }, false))
    }
}

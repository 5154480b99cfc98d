//! Which records are meant, and in which order they are answered.

use alloc::{collections::BTreeMap, vec::Vec};
use core::ops::Bound;
use serde::{Deserialize, Serialize};

use super::{Blob, Entry, Record};
use crate::Revision;

/// One key, or all from one on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    /// The first.
    pub first: Blob,
    /// How far they go.
    pub end: KeysEnd,
}

/// How far keys go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeysEnd {
    /// There is only the first.
    Alone,
    /// All below this one.
    Below(Blob),
    /// All that there are.
    Open,
}

impl Keys {
    /// This key alone.
    #[must_use]
    pub fn one(key: impl Into<Blob>) -> Self {
        Self { first: key.into(), end: KeysEnd::Alone }
    }

    /// All keys that begin with this.
    #[must_use]
    pub fn beginning_with(prefix: &[u8]) -> Self {
        // Below the next text of the same length or shorter, if there is one.
        let mut below = prefix.to_vec();
        while below.pop_if(|last| *last == u8::MAX).is_some() {}
        let end = match below.last_mut() {
            Some(last) => {
                *last += 1;
                KeysEnd::Below(Blob::from(below))
            }
            None => KeysEnd::Open,
        };
        Self { first: Blob::from(prefix), end }
    }

    /// Whether this key is among them.
    #[must_use]
    pub fn contain(&self, key: &[u8]) -> bool {
        match &self.end {
            KeysEnd::Alone => *self.first == *key,
            KeysEnd::Below(end) => *self.first <= *key && *key < **end,
            KeysEnd::Open => *self.first <= *key,
        }
    }

    /// How long the keys that name them are, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let end = if let KeysEnd::Below(end) = &self.end { end.len() } else { 0 };
        self.first.len() + end
    }

    /// The records that there are.
    pub(super) fn of<'a>(
        &self,
        records: &'a BTreeMap<Blob, Record>,
    ) -> impl Iterator<Item = (&'a Blob, &'a Record)> + use<'a> {
        let end = match &self.end {
            KeysEnd::Alone => Bound::Included(self.first.clone()),
            // A range that ends before it begins holds nothing, and the map would panic.
            KeysEnd::Below(end) => Bound::Excluded(end.max(&self.first).clone()),
            KeysEnd::Open => Bound::Unbounded,
        };
        records.range((Bound::Included(self.first.clone()), end))
    }
}

/// By what records are sorted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SortBy {
    /// By key.
    #[default]
    Key,
    /// By how often a record was written.
    Version,
    /// By the revision at which a record was created.
    Created,
    /// By the revision at which a record was last written.
    Changed,
    /// By value.
    Value,
}

/// What is asked of the records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// The keys of the records that are meant.
    pub keys: Keys,
    /// By what the answer is sorted.
    #[serde(default)]
    pub by: SortBy,
    /// Whether the highest comes first.
    #[serde(default)]
    pub descending: bool,
    /// Most that are answered.
    #[serde(default)]
    pub limit: Option<u64>,
    /// Only those created from the first to the second of these.
    #[serde(default)]
    pub created: (Option<Revision>, Option<Revision>),
    /// Only those last written from the first to the second of these.
    #[serde(default)]
    pub changed: (Option<Revision>, Option<Revision>),
    /// Without their values.
    #[serde(default)]
    pub keys_only: bool,
    /// Only how many there are.
    #[serde(default)]
    pub count_only: bool,
}

impl Query {
    /// All that there is about these keys.
    #[must_use]
    pub fn of(keys: Keys) -> Self {
        Self {
            keys,
            by: SortBy::Key,
            descending: false,
            limit: None,
            created: (None, None),
            changed: (None, None),
            keys_only: false,
            count_only: false,
        }
    }

    /// The answer to the query among these records.
    #[must_use]
    pub fn answer(&self, records: &BTreeMap<Blob, Record>) -> Found {
        let mut found = Found::default();
        let mut all: Vec<(&Blob, &Record)> = Vec::new();
        for (key, record) in self.keys.of(records) {
            found.count += 1;
            let wanted =
                within(self.created, record.created) && within(self.changed, record.changed);
            if !self.count_only && wanted {
                all.push((key, record));
            }
        }
        // What is equal stays in the order of the keys: turned round twice.
        if self.descending && self.by != SortBy::Key {
            all.reverse();
        }
        match self.by {
            SortBy::Key => {}
            SortBy::Version => all.sort_by_key(|(_, record)| record.version),
            SortBy::Created => all.sort_by_key(|(_, record)| record.created),
            SortBy::Changed => all.sort_by_key(|(_, record)| record.changed),
            SortBy::Value => all.sort_by_key(|(_, record)| &record.value),
        }
        if self.descending {
            all.reverse();
        }
        let limit = self.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        found.more = all.len() > limit;
        found.records = all
            .into_iter()
            .take(limit)
            .map(|(key, record)| {
                let mut record = record.clone();
                if self.keys_only {
                    record.value = Blob::default();
                }
                Entry { key: key.clone(), record }
            })
            .collect();
        found
    }
}

fn within((least, most): (Option<Revision>, Option<Revision>), it: Revision) -> bool {
    least.is_none_or(|least| it >= least) && most.is_none_or(|most| it <= most)
}

/// The answer to a [`Query`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The records.
    pub records: Vec<Entry>,
    /// Whether there are others, beyond the limit.
    pub more: bool,
    /// How many of these keys there are, answered or not.
    pub count: u64,
}

impl Found {
    /// How long it is, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.records.iter().map(Entry::bytes).sum()
    }
}

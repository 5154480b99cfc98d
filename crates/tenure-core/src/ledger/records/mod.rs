//! Records: a small key-value store next to the elections.
//!
//! A record has a key, a value, and its creation and modification revisions. It lasts until it is
//! deleted or its session ends. A transaction compares, reads, writes and deletes atomically: all
//! its changes share one revision, and watchers receive them together.
//!
//! If a session without a process ([`SessionId::is_lease`]) leads an election, that is also a
//! record, `ELECTION/SESSION`. Its creation revision is the tenure's token, so transactions can
//! compare it.
//!
//! etcd clients campaign by writing such records themselves (`campaign_keys.rs`). They are
//! candidates of the election, ahead of all others: their libraries treat the oldest record under
//! an election's prefix as its leader. So no other candidate may be elected while such a record
//! exists, and any other kind of leader gets a record for the etcd clients to wait on.
//!
//! **Invariant:** a record that is bound to a session is deleted at the revision at which the
//! session ends.

mod blob;
mod campaign_keys;
mod changes;
mod dedup;
mod leaders;
mod limits;
mod query;
mod transact;
mod transaction;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use serde::{Deserialize, Serialize};

pub use blob::Blob;
pub use changes::{Change, ChangeBatch, ChangeCursor, Compacted};
pub use leaders::leader_key;
pub use limits::Limits;
pub use query::{KeyRange, Query, QueryResult, RangeEnd, SortBy};
pub use transaction::{
    Condition, Operation, OperationResult, Property, Put, RecordRefusal, Relation, SessionBinding,
    Transaction, TransactionResponse, TransactionResult,
};

use super::{Event, EventKind, Outcome};
use crate::{RequestId, Revision, SessionId};
use campaign_keys::{CampaignKeys, LeaseIdFormat};
use changes::ChangeLog;
use dedup::AppliedTransactions;
pub(super) use transact::LedgerContext;

/// Maximum key length, in bytes.
pub const MAX_KEY_LEN: usize = 1024;
/// Maximum number of records.
pub const MAX_RECORDS: usize = 1 << 16;
/// Maximum number of operations in one transaction.
pub const MAX_STEPS: usize = 128;
/// Maximum bytes that a transaction may read, and likewise write.
pub const MAX_TRANSACTION_IO_BYTES: usize = 1 << 20;
/// Maximum bytes of keys and values in a transaction, including branches that are not taken.
pub const MAX_REQUEST_BYTES: usize = 4 * MAX_TRANSACTION_IO_BYTES;

/// One record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The record's value.
    pub value: Blob,
    /// The revision at which the record was created.
    pub created: Revision,
    /// The revision at which the record was last written.
    pub changed: Revision,
    /// The number of writes since the record was created.
    #[serde(deserialize_with = "crate::number::bounded_counter")]
    pub version: u64,
    /// The session that the record is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// Whether this is a leader record, maintained by the ledger.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub leads: bool,
}

/// A record and its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The key.
    pub key: Blob,
    /// The record.
    pub record: Record,
}

impl Entry {
    /// The approximate size in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        record_size(&self.key, &self.record.value)
    }
}

/// All records, their recent changes, and cached transaction outcomes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RecordsSnapshot")]
pub struct Records {
    #[serde(serialize_with = "as_list")]
    by_key: BTreeMap<Blob, Record>,
    limits: Limits,
    changes: ChangeLog,
    /// The outcomes of applied transactions, for deduplication.
    carried_out: AppliedTransactions,
    /// How lease ids are written in campaign keys.
    #[serde(skip_serializing_if = "LeaseIdFormat::is_legacy")]
    numerals: LeaseIdFormat,
    /// The keys bound to each session.
    #[serde(skip)]
    bound: BTreeMap<SessionId, BTreeSet<Blob>>,
    /// The key of each election's leader record.
    #[serde(skip)]
    led: BTreeMap<Blob, Blob>,
    /// The campaign keys of leases.
    #[serde(skip)]
    contending: CampaignKeys,
    #[serde(skip)]
    bytes: u64,
}

/// The serialized form of the records.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RecordsSnapshot {
    by_key: Vec<(Blob, Record)>,
    limits: Limits,
    changes: ChangeLog,
    carried_out: AppliedTransactions,
    numerals: LeaseIdFormat,
}

impl From<RecordsSnapshot> for Records {
    fn from(snapshot: RecordsSnapshot) -> Self {
        let RecordsSnapshot { by_key, limits, changes, carried_out, numerals } = snapshot;
        let mut records = Self { limits, changes, carried_out, numerals, ..Self::default() };
        for (key, record) in by_key {
            records.put(key, record);
        }
        records.contending.clear_dirty();
        records
    }
}

/// Serializes the records as a list: not every format supports maps with non-string keys.
fn as_list<S: serde::Serializer>(
    records: &BTreeMap<Blob, Record>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(records)
}

fn record_size(key: &Blob, value: &Blob) -> usize {
    key.len() + value.len() + 64
}

impl Records {
    /// Whether records were never used. If so, they are omitted from snapshots.
    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// The number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The approximate total size in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size limits.
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.limits
    }

    pub(super) fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// One record.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&Record> {
        self.by_key.get(key)
    }

    /// Runs a query.
    #[must_use]
    pub fn find(&self, query: &Query) -> QueryResult {
        query.execute(&self.by_key)
    }

    /// The keys bound to a session.
    pub fn bound_to(&self, session: SessionId) -> impl Iterator<Item = &Blob> {
        self.bound.get(&session).into_iter().flatten()
    }

    /// Returns about one response's worth of changes, never splitting a revision.
    ///
    /// # Errors
    /// [`Compacted`] if some of the changes have been compacted.
    pub fn since(&self, since: ChangeCursor) -> Result<ChangeBatch, Compacted> {
        self.changes.since(since, None, usize::MAX).map(|(batch, _)| batch)
    }

    /// Like [`Records::since`], but only for these keys and at most `max_bytes` bytes. If a single
    /// revision is larger, returns part of it and `true`; a request from [`ChangeBatch::next`]
    /// returns more.
    ///
    /// # Errors
    /// As [`Records::since`].
    pub fn since_within(
        &self,
        since: ChangeCursor,
        keys: Option<&KeyRange>,
        max_bytes: usize,
    ) -> Result<(ChangeBatch, bool), Compacted> {
        self.changes.since(since, keys, max_bytes)
    }

    /// The sequence number of the next change. While it stays the same, nothing has changed.
    #[must_use]
    pub fn next_change(&self) -> u64 {
        self.changes.next_sequence()
    }

    /// The revision of the last change.
    #[must_use]
    pub fn latest_change(&self) -> Revision {
        self.changes.latest_revision()
    }

    pub(super) fn cached_outcome(&self, request: RequestId) -> Option<Outcome> {
        self.carried_out.get(request)
    }

    pub(super) fn cache_outcome(
        &mut self,
        request: RequestId,
        outcome: &Outcome,
        revision: Revision,
    ) {
        self.carried_out.insert(request, outcome, revision);
    }

    /// Updates the records for closed sessions and leadership changes.
    pub(super) fn apply_events(&mut self, events: &[Event]) {
        for Event { revision, kind, .. } in events {
            match kind {
                EventKind::SessionClosed { session, .. } => {
                    self.delete_bound_records(*session, *revision);
                }
                EventKind::Elected { election, leader, session, .. }
                    if session.is_lease() && self.campaign_key(election, *session).is_none() =>
                {
                    let key = leader_key(election, *session);
                    self.put_leader_record(key, leader, Some(*session), *revision);
                }
                EventKind::VersionRaised { version } => self.on_version_raised(*version),
                EventKind::CandidateLeft { election, candidate } => {
                    self.on_candidate_left(election, candidate);
                }
                EventKind::Ended { election, .. } => self.delete_leader_record(election, *revision),
                EventKind::Proclaimed { election, value, .. } => {
                    self.update_leader_value(election, value, *revision);
                }
                _ => {}
            }
        }
        self.changes.compact();
    }

    /// Deletes one record.
    pub(super) fn delete(&mut self, key: Blob, revision: Revision) {
        self.apply_change(key, None, revision);
        self.changes.compact();
    }

    /// Deletes the records bound to a session that has ended.
    pub(super) fn delete_session_records(&mut self, session: SessionId, revision: Revision) {
        self.delete_bound_records(session, revision);
        self.contending.clear_dirty();
        self.changes.compact();
    }

    fn delete_bound_records(&mut self, session: SessionId, revision: Revision) {
        for key in self.bound.remove(&session).unwrap_or_default() {
            debug_assert!(self.by_key.contains_key(&key), "`bound` indexes only existing records");
            self.apply_change(key, None, revision);
        }
    }

    /// Writes or deletes one record, and logs the change.
    fn apply_change(&mut self, key: Blob, record: Option<Record>, revision: Revision) {
        let previous = match &record {
            Some(record) => self.put(key.clone(), record.clone()),
            None => self.remove(&key),
        };
        self.changes.push(Change { revision, key, record, before: previous });
    }

    fn put(&mut self, key: Blob, record: Record) -> Option<Record> {
        let previous = self.remove(&key);
        self.bytes += record_size(&key, &record.value) as u64;
        if let Some(session) = record.session {
            self.bound.entry(session).or_default().insert(key.clone());
        }
        if record.leads {
            self.led.insert(leaders::election_of(&key), key.clone());
        }
        self.contending.add(self.numerals, &key, &record);
        self.by_key.insert(key, record);
        previous
    }

    fn remove(&mut self, key: &Blob) -> Option<Record> {
        let previous = self.by_key.remove(key)?;
        self.bytes -= record_size(key, &previous.value) as u64;
        self.contending.remove(self.numerals, key, &previous);
        if previous.leads {
            self.led.remove(&leaders::election_of(key));
        }
        if let Some(session) = previous.session
            && let Some(bound) = self.bound.get_mut(&session)
        {
            bound.remove(key);
            if bound.is_empty() {
                self.bound.remove(&session);
            }
        }
        Some(previous)
    }
}

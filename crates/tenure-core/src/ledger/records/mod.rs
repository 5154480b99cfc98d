//! Records: a few small settings and notes beside the elections.
//!
//! Each has a key, a value, and the revisions at which it was created and last written; it stays
//! until it is deleted, or ends with a session. A transaction compares, reads, writes and deletes
//! at once: all that it changes has one revision, and followers of records hear of it as a whole.
//!
//! The leadership of a session without a process ([`SessionId::is_lease`]) is a record as well,
//! `ELECTION/SESSION`, created at the token of the tenure: a transaction can compare it.
//!
//! Clients of etcd contend by records of that kind that they write themselves (`contending.rs`).
//! These are candidates of the election, and come before all others: their libraries take the
//! oldest record below an election for its leader, so nobody else may lead while there is one, and
//! a leader of another kind has a record for them to wait for.
//!
//! **Invariant:** a record that ends with a session ends when that does, at the same revision.

mod blob;
mod carried_out;
mod changes;
mod contending;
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
pub use changes::{Change, Changed, Forgotten, Since};
pub use leaders::leader_key;
pub use limits::Limits;
pub use query::{Found, Keys, KeysEnd, Query, SortBy};
pub use transaction::{
    Bound, Condition, Done, Operation, Property, Put, RecordRefusal, Relation, StepDone,
    Transacted, Transaction,
};

use super::{Event, EventKind, Outcome};
use crate::{RequestId, Revision, SessionId};
use carried_out::CarriedOut;
use changes::Changes;
use contending::{Contending, Numerals};
pub(super) use transact::Surroundings;

/// Longest key, in bytes.
pub const MAX_KEY: usize = 1024;
/// Most records.
pub const MAX_RECORDS: usize = 1 << 16;
/// Most steps of one transaction.
pub const MAX_STEPS: usize = 128;
/// Most bytes that a transaction may read, and write.
pub const MAX_TRANSACTION: usize = 1 << 20;
/// Most bytes of keys and values in a transaction, whatever of it is carried out.
pub const MAX_SENT: usize = 4 * MAX_TRANSACTION;

/// One record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The record's value.
    pub value: Blob,
    /// The revision at which the record was created.
    pub created: Revision,
    /// The revision at which the record was last written.
    pub changed: Revision,
    /// How often the record was written since it was created.
    pub version: u64,
    /// The session that the record ends with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// Whether the record says who leads an election.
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
    /// How long it is, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        bytes_of(&self.key, &self.record.value)
    }
}

/// All records, what changed lately, and the answers to requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RecordsImage")]
pub struct Records {
    #[serde(serialize_with = "as_list")]
    by_key: BTreeMap<Blob, Record>,
    limits: Limits,
    changes: Changes,
    carried_out: CarriedOut,
    #[serde(skip_serializing_if = "Numerals::are_first")]
    numerals: Numerals,
    /// The keys of records that end with a session.
    #[serde(skip)]
    bound: BTreeMap<SessionId, BTreeSet<Blob>>,
    /// The keys of records that say who leads, by election.
    #[serde(skip)]
    led: BTreeMap<Blob, Blob>,
    /// The keys by which leases contend.
    #[serde(skip)]
    contending: Contending,
    #[serde(skip)]
    bytes: u64,
}

/// Records as they lie in a snapshot.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RecordsImage {
    by_key: Vec<(Blob, Record)>,
    limits: Limits,
    changes: Changes,
    carried_out: CarriedOut,
    numerals: Numerals,
}

impl From<RecordsImage> for Records {
    fn from(stored: RecordsImage) -> Self {
        let RecordsImage { by_key, limits, changes, carried_out, numerals } = stored;
        let mut records = Self { limits, changes, carried_out, numerals, ..Self::default() };
        for (key, record) in by_key {
            records.put(key, record);
        }
        records.contending.settled();
        records
    }
}

/// Not every format can write a map whose keys are no text.
fn as_list<S: serde::Serializer>(
    records: &BTreeMap<Blob, Record>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(records)
}

fn bytes_of(key: &Blob, value: &Blob) -> usize {
    key.len() + value.len() + 64
}

impl Records {
    /// Whether there never was one: then nothing of them is written into a snapshot.
    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// How many bytes are in them, about.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// How much room they have.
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

    /// The records that a query means.
    #[must_use]
    pub fn find(&self, query: &Query) -> Found {
        query.answer(&self.by_key)
    }

    /// The keys of the records that end with a session.
    pub fn bound_to(&self, session: SessionId) -> impl Iterator<Item = &Blob> {
        self.bound.get(&session).into_iter().flatten()
    }

    /// What changed: about as much as fits into one answer, and what has one revision together.
    ///
    /// # Errors
    /// [`Forgotten`] when some of it is not known any more.
    pub fn since(&self, since: Since) -> Result<Changed, Forgotten> {
        self.changes.since(since, None, usize::MAX).map(|(changed, _)| changed)
    }

    /// Like [`Records::since`], but for these keys, and in at most `most` bytes. Of a revision that
    /// is longer by itself, a part is given, with `true`: the next question, from [`Changed::next`]
    /// on, brings more of it.
    ///
    /// # Errors
    /// As [`Records::since`].
    pub fn since_within(
        &self,
        since: Since,
        keys: Option<&Keys>,
        most: usize,
    ) -> Result<(Changed, bool), Forgotten> {
        self.changes.since(since, keys, most)
    }

    /// The number of the next change: as long as it is the same, nothing has changed.
    #[must_use]
    pub fn next_change(&self) -> u64 {
        self.changes.next()
    }

    /// The revision of the last change.
    #[must_use]
    pub fn latest_change(&self) -> Revision {
        self.changes.latest()
    }

    pub(super) fn answer(&self, request: RequestId) -> Option<Outcome> {
        self.carried_out.answer(request)
    }

    pub(super) fn remember(&mut self, request: RequestId, outcome: &Outcome, now: Revision) {
        self.carried_out.remember(request, outcome, now);
    }

    /// What the end of sessions, and the elections that leases lead, mean for records.
    pub(super) fn follow(&mut self, events: &[Event]) {
        for Event { revision, kind, .. } in events {
            match kind {
                EventKind::SessionClosed { session, .. } => self.end(*session, *revision),
                EventKind::Elected { election, leader, session, .. }
                    if session.is_lease() && self.contender(election, *session).is_none() =>
                {
                    let key = leader_key(election, *session);
                    self.tell_leader(key, leader, Some(*session), *revision);
                }
                EventKind::VersionRaised { version } => self.raised(*version),
                EventKind::CandidateLeft { election, candidate } => {
                    self.candidate_left(election, candidate);
                }
                EventKind::Ended { election, .. } => self.leader_ended(election, *revision),
                EventKind::Proclaimed { election, value, .. } => {
                    self.leader_said(election, value, *revision);
                }
                _ => {}
            }
        }
        self.changes.forget_old();
    }

    /// Deletes one record.
    pub(super) fn delete(&mut self, key: Blob, revision: Revision) {
        self.change(key, None, revision);
        self.changes.forget_old();
    }

    /// Ends what is to end with a session that is gone.
    pub(super) fn end_with(&mut self, session: SessionId, revision: Revision) {
        self.end(session, revision);
        self.contending.settled();
        self.changes.forget_old();
    }

    fn end(&mut self, session: SessionId, revision: Revision) {
        for key in self.bound.remove(&session).unwrap_or_default() {
            self.change(key, None, revision);
        }
    }

    /// Writes or deletes one record, and remembers that.
    fn change(&mut self, key: Blob, record: Option<Record>, revision: Revision) {
        let before = match &record {
            Some(record) => self.put(key.clone(), record.clone()),
            None => self.take(&key),
        };
        self.changes.push(Change { revision, key, record, before });
    }

    fn put(&mut self, key: Blob, record: Record) -> Option<Record> {
        let before = self.take(&key);
        self.bytes += bytes_of(&key, &record.value) as u64;
        if let Some(session) = record.session {
            self.bound.entry(session).or_default().insert(key.clone());
        }
        if record.leads {
            self.led.insert(leaders::election_of(&key), key.clone());
        }
        self.contending.add(self.numerals, &key, &record);
        self.by_key.insert(key, record);
        before
    }

    fn take(&mut self, key: &Blob) -> Option<Record> {
        let before = self.by_key.remove(key)?;
        self.bytes -= bytes_of(key, &before.value) as u64;
        self.contending.remove(self.numerals, key, &before);
        if before.leads {
            self.led.remove(&leaders::election_of(key));
        }
        if let Some(session) = before.session
            && let Some(bound) = self.bound.get_mut(&session)
        {
            bound.remove(key);
            if bound.is_empty() {
                self.bound.remove(&session);
            }
        }
        Some(before)
    }
}

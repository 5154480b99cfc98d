//! Keys by which clients of etcd contend for an election: `ELECTION/LEASE`, written with that
//! lease. All of their libraries do so, and the client whose key was created first leads.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
};
use serde::{Deserialize, Serialize};

use super::{Blob, Bound, Operation, Put, Record, Records, Transaction};
use crate::{CandidateId, ElectionName, Revision, SessionId, ledger::Versions};

/// How clients write the number of their lease in such a key. Most do so in hexadecimal, the library for
/// Node in decimal. It is a signed number, which clients may choose: where a negative one has a sign (Go,
/// Python, Node), it is read from [`Versions::SIGNED`] on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Numerals {
    signed: bool,
}

impl Numerals {
    /// Whether these are the numerals of before [`Versions::SIGNED`], which a snapshot omits.
    pub(super) fn are_first(&self) -> bool {
        !self.signed
    }

    fn write(self, session: SessionId) -> impl Iterator<Item = String> {
        let number = session.process.get();
        let signed = Some(number.cast_signed()).filter(|number| self.signed && *number < 0);
        let signed = signed.map(|it| [format!("-{:x}", it.unsigned_abs()), format!("{it}")]);
        [format!("{number:x}"), format!("{number}")].into_iter().chain(signed.into_iter().flatten())
    }

    /// The leases that this may be the number of.
    fn read(self, text: &str) -> impl Iterator<Item = SessionId> {
        let plain = [u64::from_str_radix(text, 16).ok(), text.parse().ok()];
        let signed = [i64::from_str_radix(text, 16).ok(), text.parse().ok()];
        let signed = signed.map(|it| it.filter(|_| self.signed).map(i64::cast_unsigned));
        plain.into_iter().chain(signed).flatten().map(SessionId::lease)
    }

    /// The election that a record contends for, and with which session.
    fn contest<'a>(self, key: &'a [u8], record: &Record) -> Option<(&'a str, SessionId)> {
        let session = record.session.filter(|_| !record.leads)?;
        self.election(key, session).map(|election| (election, session))
    }

    /// The election that a key contends for when it is written with this session.
    fn election(self, key: &[u8], session: SessionId) -> Option<&str> {
        let (election, number) = str::from_utf8(key).ok()?.rsplit_once('/')?;
        let names_it = session.is_lease() && self.write(session).any(|written| written == number);
        (names_it && ElectionName::new(election).is_ok()).then_some(election)
    }
}

/// All such keys, by election.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Contending {
    /// In the order in which they were created.
    by_election: BTreeMap<Blob, BTreeMap<(Revision, Blob), SessionId>>,
    /// Elections below which records were written or deleted since they were looked at, and the
    /// sessions whose keys were among them.
    touched: BTreeMap<Blob, BTreeSet<SessionId>>,
}

impl Contending {
    pub(super) fn add(&mut self, numerals: Numerals, key: &Blob, record: &Record) {
        if let Some((election, session)) = numerals.contest(key, record) {
            let election = Blob::from(election);
            self.touched.entry(election.clone()).or_default().insert(session);
            let keys = self.by_election.entry(election).or_default();
            keys.insert((record.created, key.clone()), session);
        }
        self.touch_above(key);
    }

    pub(super) fn remove(&mut self, numerals: Numerals, key: &Blob, record: &Record) {
        self.touch_above(key);
        let Some((election, session)) = numerals.contest(key, record) else { return };
        self.touched.entry(Blob::from(election)).or_default().insert(session);
        if let Some(keys) = self.by_election.get_mut(election.as_bytes()) {
            keys.remove(&(record.created, key.clone()));
            if keys.is_empty() {
                self.by_election.remove(election.as_bytes());
            }
        }
    }

    /// Such a key waits for every older record below its election.
    fn touch_above(&mut self, key: &[u8]) {
        if self.by_election.is_empty() {
            return;
        }
        for (at, _) in key.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
            if let Some((election, _)) = self.by_election.get_key_value(&key[..at]) {
                self.touched.entry(election.clone()).or_default();
            }
        }
    }

    /// There is nothing to look at.
    pub(super) fn settled(&mut self) {
        self.touched.clear();
    }
}

impl Transaction {
    /// The elections that it may contend for, whatever its conditions come to.
    pub(in crate::ledger) fn contests(&self, records: &Records) -> BTreeSet<ElectionName> {
        let mut names = BTreeSet::new();
        for operation in self.then.iter().chain(&self.otherwise) {
            match operation {
                Operation::Put(Put { key, session: Bound::To(session), .. }) => {
                    let name = records.numerals.election(key, *session);
                    names.extend(name.and_then(|name| name.parse().ok()));
                }
                Operation::Within(transaction) => names.extend(transaction.contests(records)),
                _ => {}
            }
        }
        names
    }
}

impl Records {
    /// Reads numbers as the cluster does from this version on. Keys that do not contend until then are
    /// looked at as if they were new.
    pub(super) fn raised(&mut self, version: u16) {
        let (old, new) = (self.numerals, Numerals { signed: version >= Versions::SIGNED });
        if old == new {
            return;
        }
        self.numerals = new;
        for (key, record) in &self.by_key {
            if old.contest(key, record).is_none() && new.contest(key, record).is_some() {
                self.contending.add(new, key, record);
            }
        }
    }

    /// The next election to look at, since records below it have changed: leases contend for it by
    /// keys, or did. Also gives the sessions whose keys changed.
    pub(in crate::ledger) fn next_contested(&mut self) -> Option<(Blob, BTreeSet<SessionId>)> {
        self.contending.touched.pop_first()
    }

    /// A candidate is gone; its key may still be there.
    pub(super) fn candidate_left(&mut self, election: &ElectionName, candidate: &CandidateId) {
        let name = election.as_str().as_bytes();
        let Some((name, _)) = self.contending.by_election.get_key_value(name) else { return };
        let sessions = self.numerals.read(candidate.as_str());
        self.contending.touched.entry(name.clone()).or_default().extend(sessions);
    }

    /// The key by which a lease contends for an election.
    pub(in crate::ledger) fn contender(
        &self,
        election: &ElectionName,
        session: SessionId,
    ) -> Option<(Blob, &Record)> {
        let mut keys = self.numerals.write(session).map(|number| format!("{election}/{number}"));
        keys.find_map(|key| {
            let record = self.by_key.get(key.as_bytes())?;
            let contest = self.numerals.contest(key.as_bytes(), record);
            contest.map(|_| (Blob::from(key.as_str()), record))
        })
    }

    /// When the oldest key by which a lease contends for an election was created.
    pub(in crate::ledger) fn contested_since(&self, election: &ElectionName) -> Option<Revision> {
        let keys = self.contending.by_election.get(election.as_str().as_bytes())?;
        keys.first_key_value().map(|((created, _), _)| *created)
    }

    /// The session whose key leads an election as clients of etcd see it: the oldest record below
    /// it.
    pub(in crate::ledger) fn first_contender(&self, election: &ElectionName) -> Option<SessionId> {
        let keys = self.contending.by_election.get(election.as_str().as_bytes())?;
        let ((created, _), session) = keys.first_key_value()?;
        let below = super::Keys::beginning_with(format!("{election}/").as_bytes());
        let mut older = below.of(&self.by_key).filter(|(_, record)| record.created < *created);
        older.next().is_none().then_some(*session)
    }
}

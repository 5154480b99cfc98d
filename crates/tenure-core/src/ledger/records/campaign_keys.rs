//! The keys with which etcd clients campaign: `ELECTION/LEASE`, written with that lease. All etcd
//! libraries campaign this way, and the client whose key was created first leads.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
};
use serde::{Deserialize, Serialize};

use super::{Blob, Operation, Put, Record, Records, SessionBinding, Transaction};
use crate::{CandidateId, ElectionName, Revision, SessionId, ledger::Versions};

/// How clients format the lease id in a campaign key. Most use hexadecimal; the Node library uses
/// decimal. The id is signed, and clients may choose it. Negative ids written with a sign (Go,
/// Python, Node) are recognized from [`Versions::SIGNED_LEASE_IDS`] on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct LeaseIdFormat {
    signed: bool,
}

impl LeaseIdFormat {
    /// Whether this is the format from before [`Versions::SIGNED_LEASE_IDS`], which snapshots omit.
    pub(super) fn is_legacy(&self) -> bool {
        !self.signed
    }

    fn spellings(self, session: SessionId) -> impl Iterator<Item = String> {
        let number = session.process.get();
        let signed = Some(number.cast_signed()).filter(|number| self.signed && *number < 0);
        let signed = signed
            .map(|negative| [format!("-{:x}", negative.unsigned_abs()), format!("{negative}")]);
        [format!("{number:x}"), format!("{number}")].into_iter().chain(signed.into_iter().flatten())
    }

    /// The leases that this text may denote.
    fn parse(self, text: &str) -> impl Iterator<Item = SessionId> {
        let unsigned = [u64::from_str_radix(text, 16).ok(), text.parse().ok()];
        let signed = [i64::from_str_radix(text, 16).ok(), text.parse().ok()];
        let signed = signed.map(|parsed| parsed.filter(|_| self.signed).map(i64::cast_unsigned));
        unsigned.into_iter().chain(signed).flatten().map(SessionId::lease)
    }

    /// The election that a record contends for, and with which session.
    fn parse_campaign<'a>(self, key: &'a [u8], record: &Record) -> Option<(&'a str, SessionId)> {
        // The ledger writes leader records (`leads`) with keys of the same form. They only show
        // who leads, so they do not count as campaigns.
        let session = record.session.filter(|_| !record.leads)?;
        self.election(key, session).map(|election| (election, session))
    }

    /// The election that a key contends for when it is written with this session.
    fn election(self, key: &[u8], session: SessionId) -> Option<&str> {
        let (election, number) = str::from_utf8(key).ok()?.rsplit_once('/')?;
        let matches_lease =
            session.is_lease() && self.spellings(session).any(|spelling| spelling == number);
        (matches_lease && ElectionName::new(election).is_ok()).then_some(election)
    }
}

/// All campaign keys, by election.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CampaignKeys {
    /// In creation order.
    by_election: BTreeMap<Blob, BTreeMap<(Revision, Blob), SessionId>>,
    /// Elections with unprocessed record changes under their prefix, and the sessions whose keys
    /// changed.
    dirty_elections: BTreeMap<Blob, BTreeSet<SessionId>>,
}

impl CampaignKeys {
    pub(super) fn add(&mut self, id_format: LeaseIdFormat, key: &Blob, record: &Record) {
        if let Some((election, session)) = id_format.parse_campaign(key, record) {
            let election = Blob::from(election);
            self.dirty_elections.entry(election.clone()).or_default().insert(session);
            let keys = self.by_election.entry(election).or_default();
            keys.insert((record.created, key.clone()), session);
        }
        self.mark_prefixes_dirty(key);
    }

    pub(super) fn remove(&mut self, id_format: LeaseIdFormat, key: &Blob, record: &Record) {
        self.mark_prefixes_dirty(key);
        let Some((election, session)) = id_format.parse_campaign(key, record) else { return };
        self.dirty_elections.entry(Blob::from(election)).or_default().insert(session);
        if let Some(keys) = self.by_election.get_mut(election.as_bytes()) {
            let removed = keys.remove(&(record.created, key.clone()));
            debug_assert!(removed.is_some(), "every campaign key is indexed");
            if keys.is_empty() {
                self.by_election.remove(election.as_bytes());
            }
        }
    }

    /// Marks the elections whose prefix contains this key, because a campaign key waits for every
    /// older record under its election's prefix.
    fn mark_prefixes_dirty(&mut self, key: &[u8]) {
        if self.by_election.is_empty() {
            return;
        }
        for (index, _) in key.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
            if let Some((election, _)) = self.by_election.get_key_value(&key[..index]) {
                self.dirty_elections.entry(election.clone()).or_default();
            }
        }
    }

    /// Marks all changes as processed.
    pub(super) fn clear_dirty(&mut self) {
        self.dirty_elections.clear();
    }
}

impl Transaction {
    /// The elections that the transaction may campaign for, in either branch.
    pub(in crate::ledger) fn campaigned_elections(
        &self,
        records: &Records,
    ) -> BTreeSet<ElectionName> {
        let mut names = BTreeSet::new();
        for operation in self.then.iter().chain(&self.otherwise) {
            match operation {
                Operation::Put(Put { key, session: SessionBinding::To(session), .. }) => {
                    let name = records.numerals.election(key, *session);
                    names.extend(name.and_then(|name| name.parse().ok()));
                }
                Operation::Within(transaction) => {
                    names.extend(transaction.campaigned_elections(records));
                }
                _ => {}
            }
        }
        names
    }
}

impl Records {
    /// Switches to the lease id format of this version. Keys that only now become campaign keys are
    /// treated as new.
    pub(super) fn on_version_raised(&mut self, version: u16) {
        let old_format = self.numerals;
        let new_format = LeaseIdFormat { signed: version >= Versions::SIGNED_LEASE_IDS };
        if old_format == new_format {
            return;
        }
        self.numerals = new_format;
        for (key, record) in &self.by_key {
            if old_format.parse_campaign(key, record).is_none()
                && new_format.parse_campaign(key, record).is_some()
            {
                self.contending.add(new_format, key, record);
            }
        }
    }

    /// Pops the next election with changed records that has or had campaign keys, and the sessions
    /// whose keys changed.
    pub(in crate::ledger) fn pop_dirty_election(&mut self) -> Option<(Blob, BTreeSet<SessionId>)> {
        self.contending.dirty_elections.pop_first()
    }

    /// Marks the election for reconciliation: a candidate has left, but its key may still exist.
    pub(super) fn on_candidate_left(&mut self, election: &ElectionName, candidate: &CandidateId) {
        let name = election.as_str().as_bytes();
        let Some((name, _)) = self.contending.by_election.get_key_value(name) else { return };
        // A key's candidate id is the lease id as the client wrote it. `10` could be hexadecimal or
        // decimal, so mark every lease that it may mean.
        let sessions = self.numerals.parse(candidate.as_str());
        self.contending.dirty_elections.entry(name.clone()).or_default().extend(sessions);
    }

    /// A lease's campaign key for an election.
    pub(in crate::ledger) fn campaign_key(
        &self,
        election: &ElectionName,
        session: SessionId,
    ) -> Option<(Blob, &Record)> {
        let mut keys =
            self.numerals.spellings(session).map(|number| format!("{election}/{number}"));
        keys.find_map(|key| {
            let record = self.by_key.get(key.as_bytes())?;
            let campaign = self.numerals.parse_campaign(key.as_bytes(), record);
            campaign.map(|_| (Blob::from(key.as_str()), record))
        })
    }

    /// The creation revision of an election's oldest campaign key.
    pub(in crate::ledger) fn oldest_key_revision(
        &self,
        election: &ElectionName,
    ) -> Option<Revision> {
        let keys = self.contending.by_election.get(election.as_str().as_bytes())?;
        keys.first_key_value().map(|((created, _), _)| *created)
    }

    /// The session that etcd clients see as the leader: the one whose key is the oldest record
    /// under the election's prefix.
    pub(in crate::ledger) fn leader_by_key(&self, election: &ElectionName) -> Option<SessionId> {
        let keys = self.contending.by_election.get(election.as_str().as_bytes())?;
        let ((created, _), session) = keys.first_key_value()?;
        let prefix = super::KeyRange::with_prefix(format!("{election}/").as_bytes());
        let mut older_records =
            prefix.select(&self.by_key).filter(|(_, record)| record.created < *created);
        older_records.next().is_none().then_some(*session)
    }
}

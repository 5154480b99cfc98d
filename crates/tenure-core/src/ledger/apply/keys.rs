//! Candidates that campaign by writing a key with a lease, as etcd's client libraries do.
//!
//! **Invariant:** a client whose key is the oldest record under an election's prefix considers
//! itself the leader, whatever the ledger says. The ledger therefore elects nobody else while such
//! a key exists, and gives an earlier leader a record that is older than the key.

use alloc::collections::BTreeSet;

use super::Applier;
use crate::{
    CandidateId, ElectionName, Revision, SessionId, Token, Value, View,
    ledger::{EndReason, EventKind, Standing, records::Blob},
};

impl Applier<'_> {
    pub(in crate::ledger) fn revision(&self) -> Revision {
        self.ledger.revision
    }

    /// Reconciles an election with the records under its prefix. The keys or candidacies of
    /// `sessions` have changed. Keys created after `before` are new; without it, all keys are.
    pub(in crate::ledger) fn contest_by_keys(
        &mut self,
        election: &Blob,
        sessions: BTreeSet<SessionId>,
        before: Option<Revision>,
    ) {
        let name = str::from_utf8(election).ok().and_then(|name| name.parse().ok());
        let Some(name) = name else { return };
        for session in sessions {
            self.sync_key(&name, session, before);
        }
        let Some(election) = self.ledger.elections.get(&name) else { return };
        let contested = election.is_contested_by_key();
        match &election.tenure {
            None if contested => {
                let first = self.ledger.records.first_contender(&name);
                let first = first.and_then(|session| election.candidate(session)).cloned();
                if let (Some(first), Some(mut election)) = (first, self.election_mut(&name)) {
                    election.grant(first);
                }
            }
            None => self.elect_if_vacant(&name, None, None),
            Some(_) if contested => {
                if before.is_none() {
                    self.evict_unseen_leader(&name);
                }
                self.publish_leader(&name);
            }
            Some(_) => {}
        }
    }

    /// Handles keys that only became candidates with a version upgrade. Their clients may already
    /// be leading: they did not see a leader without a record, or one elected after they arrived.
    /// Only the ledger's own leader can be stopped, so it is evicted.
    fn evict_unseen_leader(&mut self, name: &ElectionName) {
        let Some(election) = self.ledger.elections.get(name) else { return };
        let Some(tenure) = &election.tenure else { return };
        let has_key =
            election.candidate(tenure.session).is_some_and(|candidate| candidate.key.is_some());
        let had_record = tenure.session.is_lease();
        let first = self.ledger.records.contested_since(name);
        let was_seen = had_record && first.is_some_and(|first| Token::from(first) > tenure.token);
        if !has_key && !was_seen {
            let _ = self.evict(name, None, None);
        }
    }

    fn sync_key(&mut self, name: &ElectionName, session: SessionId, before: Option<Revision>) {
        let key = self.ledger.records.contender(name, session);
        let key = key.map(|(key, record)| (key, record.created, value_of(&record.value)));
        let election = self.ledger.elections.get(name);
        let candidate = election.and_then(|election| election.candidate(session));
        match (key, candidate) {
            (Some((key, created, value)), None)
                if before.is_none_or(|revision| created > revision) =>
            {
                let id = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
                let id = str::from_utf8(id).ok().and_then(|id| CandidateId::new(id).ok());
                let Some(id) = id else { return };
                // The number of elections by key is bounded by the number of records.
                let _ = self.make_room(name);
                self.ledger.elections.get_or_default(name);
                self.join(session, name, id, value, Standing::default());
                self.set_candidate_key(name, session, created);
            }
            // The key's candidate was evicted, or has resigned by the election's name.
            (Some((key, ..)), None) => {
                self.emit(EventKind::Recorded { changes: 1 });
                self.ledger.records.delete(key, self.ledger.revision);
            }
            (Some((_, created, value)), Some(_)) => {
                self.set_candidate_key(name, session, created);
                match self.tenure_of(session, name).map(|tenure| tenure.token) {
                    Some(token) => _ = self.proclaim(session, name, token, value),
                    None => self.set_candidate_value(name, session, value),
                }
            }
            (None, Some(candidate)) if candidate.key.is_some() => {
                let now = self.ledger.now;
                let reason = self.unless_revoked(session, name, EndReason::Resigned);
                self.end_tenure(session, name, reason, now);
                self.remove_candidate(session, name);
            }
            (None, _) => {}
        }
    }

    fn set_candidate_key(&mut self, name: &ElectionName, session: SessionId, created: Revision) {
        let Some(election) = self.ledger.elections.get_mut(name) else { return };
        let candidate = election.candidates.iter_mut().find(|entry| entry.session == session);
        if let Some(candidate) = candidate {
            candidate.key = Some(created);
        }
    }

    /// Stores a waiting candidate's value. Observers see it once the candidate leads.
    fn set_candidate_value(&mut self, name: &ElectionName, session: SessionId, value: Value) {
        let Some(election) = self.ledger.elections.get_mut(name) else { return };
        let candidate = election.candidates.iter_mut().find(|entry| entry.session == session);
        if let Some(candidate) = candidate {
            candidate.value = value;
        }
    }

    /// Creates a record for a leader without a key, so that candidates with keys wait for it.
    pub(super) fn publish_leader(&mut self, name: &ElectionName) {
        let Some(election) = self.ledger.elections.get(name) else { return };
        let Some(session) = election.tenure.as_ref().map(|tenure| tenure.session) else { return };
        let has_key = election.candidate(session).is_some_and(|candidate| candidate.key.is_some());
        if has_key || self.ledger.records.has_leader_record(name) {
            return;
        }
        let View::Led(leader) = self.ledger.view(name).0 else { return };
        self.emit(EventKind::Recorded { changes: 1 });
        let now = self.ledger.revision;
        self.ledger.records.publish_leader(name, &leader, now);
    }
}

/// Converts bytes to a single-line value for observers.
fn value_of(value: &[u8]) -> Value {
    let text = str::from_utf8(value).ok().and_then(|text| Value::new(text).ok());
    // A value that is too long becomes empty.
    text.or_else(|| Value::new(alloc::format!("{}", value.escape_ascii())).ok()).unwrap_or_default()
}

//! Candidates that campaign by writing a key with a lease, as etcd's client libraries do.
//!
//! **Invariant:** a client whose key is the oldest record under an election's prefix considers
//! itself the leader, whatever the ledger says. The ledger therefore elects no other candidate
//! while such a key exists, and gives an earlier leader a record that is older than the key.

use alloc::collections::BTreeSet;

use super::Applier;
use crate::{
    CandidateId, ElectionName, Revision, SessionId, Token, Value, View,
    ledger::{EndReason, EventKind, Precedence, records::Blob},
};

impl Applier<'_> {
    pub(in crate::ledger) fn revision(&self) -> Revision {
        self.ledger.revision
    }

    /// Reconciles an election with the records under its prefix. The keys or candidacies of
    /// `sessions` have changed. Keys created after `new_after` are new; without it, all keys are.
    pub(in crate::ledger) fn reconcile_campaign_keys(
        &mut self,
        election: &Blob,
        sessions: BTreeSet<SessionId>,
        new_after: Option<Revision>,
    ) {
        let name = str::from_utf8(election).ok().and_then(|name| name.parse().ok());
        let Some(name) = name else { return };
        for session in sessions {
            self.sync_key(&name, session, new_after);
        }
        let Some(election) = self.ledger.elections.get(&name) else { return };
        let has_campaign_keys = election.has_campaign_keys();
        match &election.tenure {
            None if has_campaign_keys => {
                let first_candidate = self.ledger.records.leader_by_key(&name);
                let first_candidate =
                    first_candidate.and_then(|session| election.candidate(session)).cloned();
                if let (Some(first_candidate), Some(mut election)) =
                    (first_candidate, self.election_mut(&name))
                {
                    election.grant(first_candidate);
                }
            }
            None => self.elect_if_vacant(&name, None, None),
            Some(_) if has_campaign_keys => {
                if new_after.is_none() {
                    self.evict_invisible_leader(&name);
                }
                self.publish_leader(&name);
            }
            Some(_) => {}
        }
    }

    /// Handles keys that only became candidates with a version upgrade. Their clients may already consider
    /// themselves the leader, if the ledger's leader had no record or was elected after the key was written.
    /// The ledger cannot stop such a client, so it evicts its own leader.
    fn evict_invisible_leader(&mut self, name: &ElectionName) {
        let Some(election) = self.ledger.elections.get(name) else { return };
        debug_assert!(election.tenure.is_some(), "the caller found a leader");
        let Some(tenure) = &election.tenure else { return };
        let has_key =
            election.candidate(tenure.session).is_some_and(|candidate| candidate.key.is_some());
        let had_record = tenure.session.is_lease();
        let oldest_key_revision = self.ledger.records.oldest_key_revision(name);
        let was_visible = had_record
            && oldest_key_revision
                .is_some_and(|oldest_key_revision| Token::from(oldest_key_revision) > tenure.token);
        if !has_key && !was_visible {
            let _ = self.evict(name, None, None);
        }
    }

    /// Makes a session's candidacy match its campaign key. A new key joins the election, a rewritten key
    /// updates the value, and a deleted key resigns.
    fn sync_key(&mut self, name: &ElectionName, session: SessionId, new_after: Option<Revision>) {
        let key = self.ledger.records.campaign_key(name, session);
        let key = key.map(|(key, record)| (key, record.created, value_of(&record.value)));
        let election = self.ledger.elections.get(name);
        let candidate = election.and_then(|election| election.candidate(session));
        match (key, candidate) {
            (Some((key, create_revision, value)), None)
                if new_after.is_none_or(|revision| create_revision > revision) =>
            {
                let id = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
                let id = str::from_utf8(id).ok().and_then(|id| CandidateId::new(id).ok());
                let Some(id) = id else { return };
                // The number of elections created by campaign keys is bounded by the number of
                // records.
                let _ = self.make_room(name);
                self.ledger.elections.get_or_default(name);
                self.join(session, name, id, value, Precedence::default());
                self.set_candidate_key(name, session, create_revision);
            }
            // The key's candidate was evicted, or has resigned through the election API, so delete
            // the key.
            (Some((key, ..)), None) => {
                self.emit(EventKind::Recorded { changes: 1 });
                self.ledger.records.delete(key, self.ledger.revision);
            }
            (Some((_, create_revision, value)), Some(_)) => {
                self.set_candidate_key(name, session, create_revision);
                match self.tenure_of(session, name).map(|tenure| tenure.token) {
                    Some(token) => _ = self.proclaim(session, name, token, value),
                    None => self.set_candidate_value(name, session, value),
                }
            }
            (None, Some(candidate)) if candidate.key.is_some() => {
                let now = self.ledger.now;
                let reason = self.end_reason(session, name, EndReason::Resigned);
                self.end_tenure(session, name, reason, now);
                self.remove_candidate(session, name);
            }
            (None, _) => {}
        }
    }

    fn set_candidate_key(
        &mut self,
        name: &ElectionName,
        session: SessionId,
        create_revision: Revision,
    ) {
        let Some(election) = self.ledger.elections.get_mut(name) else { return };
        let candidate = election.candidates.iter_mut().find(|entry| entry.session == session);
        debug_assert!(candidate.is_some(), "the candidate was found, or has just joined");
        if let Some(candidate) = candidate {
            candidate.key = Some(create_revision);
        }
    }

    /// Stores a waiting candidate's value. Observers see it once the candidate leads.
    fn set_candidate_value(&mut self, name: &ElectionName, session: SessionId, value: Value) {
        let Some(election) = self.ledger.elections.get_mut(name) else { return };
        let candidate = election.candidates.iter_mut().find(|entry| entry.session == session);
        debug_assert!(candidate.is_some(), "the caller found the candidate");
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
        let revision = self.ledger.revision;
        self.ledger.records.publish_leader(name, &leader, revision);
    }
}

/// Converts bytes to a single-line value for observers.
fn value_of(value: &[u8]) -> Value {
    let text = str::from_utf8(value).ok().and_then(|text| Value::new(text).ok());
    // A value that is too long becomes empty.
    text.or_else(|| Value::new(alloc::format!("{}", value.escape_ascii())).ok()).unwrap_or_default()
}

//! Leases that contend by keys, as the libraries for etcd do: their keys make them candidates.
//!
//! **Invariant:** a client whose key is the oldest record below an election believes that it leads,
//! whatever the ledger says. The ledger makes it so: nobody else is granted an election while there
//! is such a key, and a leader from before has a record that is older than the key.

use alloc::collections::BTreeSet;

use super::Step;
use crate::{
    CandidateId, ElectionName, Revision, SessionId, Token, Value, View,
    ledger::{EndReason, EventKind, Standing, records::Blob},
};

impl Step<'_> {
    pub(in crate::ledger) fn revision(&self) -> Revision {
        self.ledger.revision
    }

    /// Brings an election in line with the records below it. The keys of these sessions have
    /// changed, or their candidacies have; keys that were created after `before` are new, without it all
    /// of them.
    pub(in crate::ledger) fn contest_by_keys(
        &mut self,
        election: &Blob,
        sessions: BTreeSet<SessionId>,
        before: Option<Revision>,
    ) {
        let name = str::from_utf8(election).ok().and_then(|name| name.parse().ok());
        let Some(name) = name else { return };
        for session in sessions {
            self.follow_key(&name, session, before);
        }
        let Some(election) = self.ledger.elections.get(&name) else { return };
        let contested = election.is_contested_by_key();
        match &election.tenure {
            None if contested => {
                let first = self.ledger.records.first_contender(&name);
                let first = first.and_then(|session| election.candidate(session)).cloned();
                if let (Some(first), Some(mut election)) = (first, self.changing(&name)) {
                    election.grant(first);
                }
            }
            None => self.settle(&name, None, None),
            Some(_) if contested => {
                if before.is_none() {
                    self.part(&name);
                }
                self.show_leader(&name);
            }
            Some(_) => {}
        }
    }

    /// Clients contend whose keys meant nothing until now. They may lead already: they saw no leader that had
    /// no record, and none that was elected after they came. Only the leader that the ledger knows can be
    /// stopped.
    fn part(&mut self, name: &ElectionName) {
        let Some(election) = self.ledger.elections.get(name) else { return };
        let Some(tenure) = &election.tenure else { return };
        let has_key = election.candidate(tenure.session).is_some_and(|it| it.key.is_some());
        let had_record = tenure.session.is_lease();
        let first = self.ledger.records.contested_since(name);
        let was_seen = had_record && first.is_some_and(|first| Token::from(first) > tenure.token);
        if !has_key && !was_seen {
            let _ = self.evict(name, None, None);
        }
    }

    fn follow_key(&mut self, name: &ElectionName, session: SessionId, before: Option<Revision>) {
        let key = self.ledger.records.contender(name, session);
        let key = key.map(|(key, record)| (key, record.created, value_of(&record.value)));
        let election = self.ledger.elections.get(name);
        let candidate = election.and_then(|election| election.candidate(session));
        match (key, candidate) {
            (Some((key, created, value)), None) if before.is_none_or(|it| created > it) => {
                let id = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
                let id = str::from_utf8(id).ok().and_then(|id| CandidateId::new(id).ok());
                let Some(id) = id else { return };
                // There are no more elections by key than there are records.
                let _ = self.make_room(name);
                self.ledger.elections.get_or_default(name);
                self.join(session, name, id, value, Standing::default());
                self.note_key(name, session, created);
            }
            // The key's candidate was evicted, or has resigned by the election's name.
            (Some((key, ..)), None) => {
                self.emit(EventKind::Recorded { changes: 1 });
                self.ledger.records.delete(key, self.ledger.revision);
            }
            (Some((_, created, value)), Some(_)) => {
                self.note_key(name, session, created);
                match self.tenure_of(session, name).map(|tenure| tenure.token) {
                    Some(token) => _ = self.proclaim(session, name, token, value),
                    None => self.note_value(name, session, value),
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

    fn note_key(&mut self, name: &ElectionName, session: SessionId, created: Revision) {
        let Some(election) = self.ledger.elections.get_mut(name) else { return };
        let candidate = election.candidates.iter_mut().find(|it| it.session == session);
        if let Some(candidate) = candidate {
            candidate.key = Some(created);
        }
    }

    /// Notes the value of a waiting candidate; observers hear of it when it leads.
    fn note_value(&mut self, name: &ElectionName, session: SessionId, value: Value) {
        let Some(election) = self.ledger.elections.get_mut(name) else { return };
        let candidate = election.candidates.iter_mut().find(|it| it.session == session);
        if let Some(candidate) = candidate {
            candidate.value = value;
        }
    }

    /// Gives a leader without a key a record, for candidates with keys to wait for.
    pub(super) fn show_leader(&mut self, name: &ElectionName) {
        let Some(election) = self.ledger.elections.get(name) else { return };
        let Some(session) = election.tenure.as_ref().map(|tenure| tenure.session) else { return };
        let has_key = election.candidate(session).is_some_and(|it| it.key.is_some());
        if has_key || self.ledger.records.tells_leader(name) {
            return;
        }
        let View::Led(leader) = self.ledger.view(name).0 else { return };
        self.emit(EventKind::Recorded { changes: 1 });
        let now = self.ledger.revision;
        self.ledger.records.show_leader(name, &leader, now);
    }
}

/// A value as observers of elections are told it: text on one line.
fn value_of(value: &[u8]) -> Value {
    let text = str::from_utf8(value).ok().and_then(|text| Value::new(text).ok());
    // What is too long is left out.
    text.or_else(|| Value::new(alloc::format!("{}", value.escape_ascii())).ok()).unwrap_or_default()
}

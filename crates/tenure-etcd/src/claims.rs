//! Tracks this process's candidacies: which of its etcd keys are current and which are stray.

use std::collections::BTreeMap;

use tenure_core::{
    ElectionName, SessionId, WallTime,
    backend::{AcquireRequest, Record},
};

use crate::keys::{Keys, lease_of};

/// Maximum number of tracked sessions. A session is not closed while the work of a lost tenure is
/// still running; it expires in etcd along with its keys.
const MAX_SESSIONS: usize = 8;

/// One candidacy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) key: Vec<u8>,
    /// The value that is, or will be, stored under the key.
    pub(crate) record: Record,
    /// The key's create revision and queue position, once etcd has confirmed the write.
    pub(crate) confirmed: Option<ConfirmedWrite>,
    /// The candidacy was withdrawn, but etcd has not yet confirmed the deletion.
    is_withdrawn: bool,
}

/// Where a candidacy's key is in the queue, once etcd has confirmed the write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConfirmedWrite {
    pub(crate) create_revision: i64,
    pub(crate) position: u32,
}

/// All candidacies of this process.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    entries: BTreeMap<(ElectionName, SessionId), Claim>,
    leases: BTreeMap<SessionId, i64>,
    key_counter: u64,
}

impl Claims {
    /// Records that the session's lease may exist from now on.
    pub(crate) fn add_session(&mut self, session: SessionId) {
        self.leases.insert(session, lease_of(session));
        while self.leases.len() > MAX_SESSIONS
            && let Some((oldest, _)) = self.leases.pop_first()
        {
            self.remove_session(oldest);
        }
    }

    /// The leases of this process that may still exist.
    pub(crate) fn leases(&self) -> Vec<i64> {
        self.leases.values().copied().collect()
    }

    /// Drops all candidacies of the session.
    pub(crate) fn remove_session(&mut self, session: SessionId) {
        self.entries.retain(|(_, claimant), _| *claimant != session);
    }

    /// Returns the candidacy for an acquire request (`request`). Creates the candidacy if needed, and
    /// updates its record if the request has changed.
    pub(crate) fn get_or_create(
        &mut self,
        request: &AcquireRequest,
        keys: &Keys,
        now: WallTime,
    ) -> Claim {
        let id = (request.election.clone(), request.session);
        if self.entries.get(&id).is_some_and(|claim| claim.is_withdrawn) {
            // The key of a withdrawn candidacy may be deleted at any time, so do not reuse it.
            self.entries.remove(&id);
        }
        let claim = self.entries.entry(id).or_insert_with(|| {
            self.key_counter += 1;
            let key =
                keys.candidacy(&request.election, lease_of(request.session), self.key_counter);
            Claim {
                key,
                record: Record::of(request, Some(now)),
                confirmed: None,
                is_withdrawn: false,
            }
        });
        if !claim.record.is_of(request) {
            // Rewrite the same key, which keeps its queue position.
            claim.record = Record::of(request, Some(now));
            claim.confirmed = None;
        }
        claim.clone()
    }

    pub(crate) fn get(&self, session: SessionId, election: &ElectionName) -> Option<&Claim> {
        self.entries.get(&(election.clone(), session))
    }

    /// Records that etcd confirmed the claim, unless the claim has changed in the meantime.
    pub(crate) fn confirm(
        &mut self,
        session: SessionId,
        election: &ElectionName,
        claim: &Claim,
        confirmed: ConfirmedWrite,
    ) {
        if let Some(current) = self.entries.get_mut(&(election.clone(), session))
            && current.key == claim.key
            && current.record == claim.record
        {
            current.confirmed = Some(confirmed);
        }
    }

    /// Withdraws a candidacy and returns the key to delete. The key counts as stray from now on,
    /// even if a delayed request rewrites it before etcd responds.
    pub(crate) fn mark_withdrawn(
        &mut self,
        session: SessionId,
        election: &ElectionName,
    ) -> Option<Vec<u8>> {
        let claim = self.entries.get_mut(&(election.clone(), session))?;
        claim.is_withdrawn = true;
        Some(claim.key.clone())
    }

    /// Forgets a candidacy whose key was deleted or never observed.
    pub(crate) fn remove(&mut self, session: SessionId, election: &ElectionName, key: &[u8]) {
        let id = (election.clone(), session);
        if self.entries.get(&id).is_some_and(|claim| claim.key == key) {
            self.entries.remove(&id);
        }
    }

    /// Whether the key belongs to one of this process's sessions but to no current candidacy. A
    /// request that is applied after its candidacy ended leaves such a key behind.
    pub(crate) fn is_stray(&self, keys: &Keys, key: &[u8]) -> bool {
        let Some(parts) = keys.parse(key) else { return false };
        let is_current = |((election, _), claim): (&(ElectionName, SessionId), &Claim)| {
            *election == parts.election && claim.key == key && !claim.is_withdrawn
        };
        let min_session =
            SessionId { process: tenure_core::Incarnation::from_random(0), number: 0 };
        let range_start = (parts.election.clone(), min_session);
        let mut same_election =
            self.entries.range(range_start..).take_while(|((name, _), _)| *name == parts.election);
        self.leases.values().any(|lease| *lease == parts.lease) && !same_election.any(is_current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{CandidateId, Incarnation, Value, timing::Ttl};

    fn acquire_request(value: &str) -> AcquireRequest {
        AcquireRequest {
            session: SessionId { process: Incarnation::from_random(7), number: 1 },
            election: ElectionName::new("e").unwrap(),
            candidate: CandidateId::new("c").unwrap(),
            value: Value::new(value).unwrap(),
            ttl: Ttl::try_from(2000).unwrap(),
        }
    }

    #[test]
    fn each_candidacy_gets_a_new_key_and_old_keys_are_stray() {
        let mut claims = Claims::default();
        let keys = Keys::new(String::from("t/"));
        let request = acquire_request("v");
        claims.add_session(request.session);
        let first = claims.get_or_create(&request, &keys, WallTime::from_micros(1));
        assert_eq!(
            claims.get_or_create(&request, &keys, WallTime::from_micros(2)),
            first,
            "a repeated request"
        );
        assert!(!claims.is_stray(&keys, &first.key));
        claims.remove(request.session, &request.election, &first.key);
        assert!(claims.is_stray(&keys, &first.key));
        let second = claims.get_or_create(&request, &keys, WallTime::from_micros(3));
        assert_ne!(first.key, second.key);
        assert!(claims.is_stray(&keys, &first.key) && !claims.is_stray(&keys, &second.key));
        let foreign = keys.candidacy(&request.election, 99, 1);
        assert!(!claims.is_stray(&keys, &foreign), "another process's key");
        claims.remove_session(request.session);
        assert!(claims.is_stray(&keys, &second.key));
    }

    #[test]
    fn key_is_stray_as_soon_as_withdrawal_starts() {
        let mut claims = Claims::default();
        let keys = Keys::new(String::from("t/"));
        let request = acquire_request("v");
        claims.add_session(request.session);
        let first = claims.get_or_create(&request, &keys, WallTime::from_micros(1));
        // The withdrawal is retried until etcd responds.
        for _ in 0..2 {
            let key = claims.mark_withdrawn(request.session, &request.election);
            assert_eq!(key.as_ref(), Some(&first.key));
            assert!(claims.is_stray(&keys, &first.key));
        }
        let second = claims.get_or_create(&request, &keys, WallTime::from_micros(2));
        assert_ne!(first.key, second.key);
        assert!(claims.is_stray(&keys, &first.key) && !claims.is_stray(&keys, &second.key));
    }

    #[test]
    fn unclosed_sessions_are_evicted() {
        let mut claims = Claims::default();
        let keys = Keys::new(String::from("t/"));
        for number in 1..=100 {
            let session = SessionId { number, ..acquire_request("v").session };
            claims.add_session(session);
            claims.get_or_create(
                &AcquireRequest { session, ..acquire_request("v") },
                &keys,
                WallTime::from_micros(1),
            );
        }
        assert_eq!((claims.leases().len(), claims.entries.len()), (MAX_SESSIONS, MAX_SESSIONS));
        let last = SessionId { number: 100, ..acquire_request("v").session };
        assert!(claims.get(last, &acquire_request("v").election).is_some());
    }

    #[test]
    fn changed_value_reuses_the_key() {
        let mut claims = Claims::default();
        let keys = Keys::new(String::from("t/"));
        let first = claims.get_or_create(&acquire_request("v"), &keys, WallTime::from_micros(1));
        let confirmed = ConfirmedWrite { create_revision: 5, position: 1 };
        claims.confirm(
            acquire_request("v").session,
            &acquire_request("v").election,
            &first,
            confirmed,
        );
        let current =
            claims.get(acquire_request("v").session, &acquire_request("v").election).unwrap();
        assert_eq!(current.confirmed, Some(confirmed));
        let second = claims.get_or_create(&acquire_request("w"), &keys, WallTime::from_micros(2));
        assert_eq!((&second.key, second.confirmed), (&first.key, None));
        // The response to the first write arrives late.
        claims.confirm(
            acquire_request("v").session,
            &acquire_request("v").election,
            &first,
            confirmed,
        );
        assert_eq!(
            claims.get_or_create(&acquire_request("w"), &keys, WallTime::from_micros(3)).confirmed,
            None
        );
    }
}

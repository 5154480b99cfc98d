//! This process's own candidacies: which keys it wants in etcd, and which it does not want
//! any more.

use std::collections::BTreeMap;

use tenure_core::{
    ElectionName, SessionId, WallTime,
    backend::{Bid, Record},
};

use crate::keys::{Keys, lease_of};

/// Sessions that are remembered. While the work of a lost tenure goes on, nobody closes its
/// session: it runs out in etcd, with all its keys.
const SESSIONS: usize = 8;

/// One candidacy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) key: Vec<u8>,
    /// What its key says, or is to say.
    pub(crate) record: Record,
    /// The revision that created the key, and the place in the queue then, once they are known.
    pub(crate) joined: Option<Candidacy>,
    /// The candidacy is given up; etcd has not confirmed yet that the key is gone.
    leaving: bool,
}

/// A candidacy that etcd has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Candidacy {
    pub(crate) created: i64,
    pub(crate) position: u32,
}

/// All candidacies of this process.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    of: BTreeMap<(ElectionName, SessionId), Claim>,
    leases: BTreeMap<SessionId, i64>,
    made: u64,
}

impl Claims {
    /// The session's lease may exist from now on.
    pub(crate) fn opens(&mut self, session: SessionId) {
        self.leases.insert(session, lease_of(session));
        while self.leases.len() > SESSIONS
            && let Some((over, _)) = self.leases.pop_first()
        {
            self.closes(over);
        }
    }

    /// The leases of this process that may still exist.
    pub(crate) fn leases(&self) -> Vec<i64> {
        self.leases.values().copied().collect()
    }

    /// Nothing is wanted any more that rode on the session.
    pub(crate) fn closes(&mut self, session: SessionId) {
        self.of.retain(|(_, claimant), _| *claimant != session);
    }

    /// The candidacy of a bid, a new one when there is none or it says something else.
    pub(crate) fn of(&mut self, bid: &Bid, keys: &Keys, now: WallTime) -> Claim {
        let at = (bid.election.clone(), bid.session);
        if self.of.get(&at).is_some_and(|claim| claim.leaving) {
            // The key of a candidacy that is given up may be deleted at any moment.
            self.of.remove(&at);
        }
        let claim = self.of.entry(at).or_insert_with(|| {
            self.made += 1;
            let key = keys.candidacy(&bid.election, lease_of(bid.session), self.made);
            Claim { key, record: Record::of(bid, Some(now)), joined: None, leaving: false }
        });
        if !claim.record.is_of(bid) {
            // The key is written once more; its place in the queue is kept.
            claim.record = Record::of(bid, Some(now));
            claim.joined = None;
        }
        claim.clone()
    }

    pub(crate) fn get(&self, session: SessionId, election: &ElectionName) -> Option<&Claim> {
        self.of.get(&(election.clone(), session))
    }

    /// etcd has confirmed what the claim says, unless it has changed meanwhile.
    pub(crate) fn joined(
        &mut self,
        session: SessionId,
        election: &ElectionName,
        claim: &Claim,
        joined: Candidacy,
    ) {
        if let Some(known) = self.of.get_mut(&(election.clone(), session))
            && known.key == claim.key
            && known.record == claim.record
        {
            known.joined = Some(joined);
        }
    }

    /// A candidacy is given up: gives its key, which is to be deleted. From now on nobody wants it,
    /// also when a late request writes it once more before etcd's answer is here.
    pub(crate) fn leaves(
        &mut self,
        session: SessionId,
        election: &ElectionName,
    ) -> Option<Vec<u8>> {
        let claim = self.of.get_mut(&(election.clone(), session))?;
        claim.leaving = true;
        Some(claim.key.clone())
    }

    /// The key is not there any more, or was never seen.
    pub(crate) fn end(&mut self, session: SessionId, election: &ElectionName, key: &[u8]) {
        let at = (election.clone(), session);
        if self.of.get(&at).is_some_and(|claim| claim.key == key) {
            self.of.remove(&at);
        }
    }

    /// A key of one of this process's sessions that nobody wants: what a request left behind
    /// that took effect after its candidacy was over.
    pub(crate) fn is_stray(&self, keys: &Keys, key: &[u8]) -> bool {
        let Some(parts) = keys.parts(key) else { return false };
        let wanted = |((election, _), claim): (&(ElectionName, SessionId), &Claim)| {
            *election == parts.election && claim.key == key && !claim.leaving
        };
        let first = SessionId { process: tenure_core::Incarnation::from_random(0), number: 0 };
        let from = (parts.election.clone(), first);
        let mut same = self.of.range(from..).take_while(|((name, _), _)| *name == parts.election);
        self.leases.values().any(|lease| *lease == parts.lease) && !same.any(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{CandidateId, Incarnation, Value, timing::Ttl};

    fn bid(value: &str) -> Bid {
        Bid {
            session: SessionId { process: Incarnation::from_random(7), number: 1 },
            election: ElectionName::new("e").unwrap(),
            candidate: CandidateId::new("c").unwrap(),
            value: Value::new(value).unwrap(),
            ttl: Ttl::try_from(2000).unwrap(),
        }
    }

    #[test]
    fn each_candidacy_has_a_key_of_its_own_and_only_the_present_one_is_wanted() {
        let (mut claims, keys) = (Claims::default(), Keys::below(String::from("t/")));
        let bid = bid("v");
        claims.opens(bid.session);
        let first = claims.of(&bid, &keys, WallTime::from_micros(1));
        assert_eq!(claims.of(&bid, &keys, WallTime::from_micros(2)), first, "a repeated bid");
        assert!(!claims.is_stray(&keys, &first.key));
        claims.end(bid.session, &bid.election, &first.key);
        assert!(claims.is_stray(&keys, &first.key));
        let second = claims.of(&bid, &keys, WallTime::from_micros(3));
        assert_ne!(first.key, second.key);
        assert!(claims.is_stray(&keys, &first.key) && !claims.is_stray(&keys, &second.key));
        let foreign = keys.candidacy(&bid.election, 99, 1);
        assert!(!claims.is_stray(&keys, &foreign), "somebody else's");
        claims.closes(bid.session);
        assert!(claims.is_stray(&keys, &second.key));
    }

    #[test]
    fn nobody_wants_a_key_from_the_moment_that_it_is_to_be_deleted() {
        let (mut claims, keys) = (Claims::default(), Keys::below(String::from("t/")));
        let bid = bid("v");
        claims.opens(bid.session);
        let first = claims.of(&bid, &keys, WallTime::from_micros(1));
        // As often as it takes until there is an answer.
        for _ in 0..2 {
            let key = claims.leaves(bid.session, &bid.election);
            assert_eq!(key.as_ref(), Some(&first.key));
            assert!(claims.is_stray(&keys, &first.key));
        }
        let second = claims.of(&bid, &keys, WallTime::from_micros(2));
        assert_ne!(first.key, second.key);
        assert!(claims.is_stray(&keys, &first.key) && !claims.is_stray(&keys, &second.key));
    }

    #[test]
    fn sessions_that_nobody_closes_are_forgotten() {
        let (mut claims, keys) = (Claims::default(), Keys::below(String::from("t/")));
        for number in 1..=100 {
            let session = SessionId { number, ..bid("v").session };
            claims.opens(session);
            claims.of(&Bid { session, ..bid("v") }, &keys, WallTime::from_micros(1));
        }
        assert_eq!((claims.leases().len(), claims.of.len()), (SESSIONS, SESSIONS));
        let last = SessionId { number: 100, ..bid("v").session };
        assert!(claims.get(last, &bid("v").election).is_some());
    }

    #[test]
    fn another_value_is_written_under_the_same_key() {
        let (mut claims, keys) = (Claims::default(), Keys::below(String::from("t/")));
        let first = claims.of(&bid("v"), &keys, WallTime::from_micros(1));
        let joined = Candidacy { created: 5, position: 1 };
        claims.joined(bid("v").session, &bid("v").election, &first, joined);
        let known = claims.get(bid("v").session, &bid("v").election).unwrap();
        assert_eq!(known.joined, Some(joined));
        let second = claims.of(&bid("w"), &keys, WallTime::from_micros(2));
        assert_eq!((&second.key, second.joined), (&first.key, None));
        // The answer to the first comes late.
        claims.joined(bid("v").session, &bid("v").election, &first, joined);
        assert_eq!(claims.of(&bid("w"), &keys, WallTime::from_micros(3)).joined, None);
    }
}

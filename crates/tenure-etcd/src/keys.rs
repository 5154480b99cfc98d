//! The key layout in etcd.
//!
//! A candidacy is one key, `PREFIX ELECTION # LEASE . NUMBER`, attached to its session's lease.
//! Election names cannot contain `#`, so the key ranges of `a` and `a/b` never overlap. The number
//! makes each candidacy's key unique, so a delayed request can never modify, or be mistaken for,
//! the session's next candidacy.

use tenure_core::{ElectionName, SessionId, backend::RecordKind};

/// The lease ID of a session. It is deterministic, so a retry finds the lease of an attempt whose
/// response was lost. IDs are unique within a process, and collide between processes only by chance
/// (63 bits).
pub(crate) fn lease_of(session: SessionId) -> i64 {
    // Multiplying by an odd constant keeps distinct session numbers distinct.
    let mixed = u64::from(session.number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let id = (session.process.get() ^ mixed) & i64::MAX.unsigned_abs();
    // Zero asks etcd to choose.
    i64::try_from(id).unwrap_or(1).max(1)
}

/// Builds and parses the keys under one prefix.
#[derive(Debug, Clone)]
pub(crate) struct Keys(String);

/// A parsed candidacy key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CandidacyKey {
    pub(crate) election: ElectionName,
    pub(crate) lease: i64,
}

impl Keys {
    pub(crate) fn new(prefix: String) -> Self {
        Self(prefix)
    }

    /// The half-open key range of all elections.
    pub(crate) fn full_range(&self) -> (Vec<u8>, Vec<u8>) {
        prefix_range(self.0.clone().into_bytes())
    }

    /// The half-open key range of the elections whose names start with `prefix`.
    pub(crate) fn name_prefix_range(&self, prefix: &str) -> (Vec<u8>, Vec<u8>) {
        prefix_range(format!("{}{prefix}", self.0).into_bytes())
    }

    /// The election that a candidacy, slot or record belongs to.
    pub(crate) fn election_of(&self, key: &[u8]) -> Option<ElectionName> {
        let key = core::str::from_utf8(key).ok()?.strip_prefix(&self.0)?;
        ElectionName::new(key.split_once(['#', '!', '%'])?.0).ok()
    }

    /// The half-open key range of one election's candidacies.
    pub(crate) fn election_range(&self, election: &ElectionName) -> (Vec<u8>, Vec<u8>) {
        prefix_range(format!("{}{election}#", self.0).into_bytes())
    }

    pub(crate) fn candidacy(&self, election: &ElectionName, lease: i64, number: u64) -> Vec<u8> {
        format!("{}{election}#{lease:016x}.{number}", self.0).into_bytes()
    }

    /// The key of the election's last claimed slot. Election names cannot contain `!` either.
    pub(crate) fn slot(&self, election: &ElectionName) -> Vec<u8> {
        format!("{}{election}!slot", self.0).into_bytes()
    }

    /// The key of a record.
    pub(crate) fn record(&self, kind: RecordKind, election: &ElectionName) -> Vec<u8> {
        let suffix = match kind {
            RecordKind::Runs => "!runs",
            RecordKind::Service => "%service",
        };
        format!("{}{election}{suffix}", self.0).into_bytes()
    }

    /// Returns `None` if the key is not a candidacy key.
    pub(crate) fn parse(&self, key: &[u8]) -> Option<CandidacyKey> {
        let key = core::str::from_utf8(key).ok()?.strip_prefix(&self.0)?;
        let (election, candidacy) = key.split_once('#')?;
        let (lease, _) = candidacy.split_once('.')?;
        let lease = i64::from_str_radix(lease, 16).ok()?;
        Some(CandidacyKey { election: ElectionName::new(election).ok()?, lease })
    }
}

/// The range of all keys with this prefix.
fn prefix_range(start: Vec<u8>) -> (Vec<u8>, Vec<u8>) {
    let mut end = start.clone();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            break;
        }
    }
    // In etcd, a `range_end` of a single zero byte means no upper bound.
    if end.is_empty() {
        end.push(0);
    }
    (start, end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tenure_core::Incarnation;

    fn session(process: u64, number: u32) -> SessionId {
        SessionId { process: Incarnation::from_random(process), number }
    }

    #[test]
    fn election_ranges_do_not_overlap() {
        let keys = Keys::new(String::from("tenure/"));
        let (start, end) = keys.election_range(&ElectionName::new("a").unwrap());
        let own_key = keys.candidacy(&ElectionName::new("a").unwrap(), 5, 1);
        let other_key = keys.candidacy(&ElectionName::new("a/b").unwrap(), 5, 1);
        assert!(start <= own_key && own_key < end);
        assert!(other_key < start || other_key >= end);
        let (start, end) = keys.full_range();
        assert!(start <= other_key && other_key < end);
    }

    #[test]
    fn keys_round_trip() {
        let keys = Keys::new(String::from("x#/"));
        let election = ElectionName::new("billing/nightly").unwrap();
        let key = keys.candidacy(&election, 0x7fff_0000_0000_0001, 12);
        assert_eq!(keys.election_of(&key), Some(election.clone()));
        assert_eq!(keys.election_of(&keys.slot(&election)), Some(election.clone()));
        assert_eq!(keys.parse(&key), Some(CandidacyKey { election, lease: 0x7fff_0000_0000_0001 }));
        assert_eq!(keys.parse(b"x#/billing"), None);
        assert_eq!(keys.parse(b"other/a#1.2"), None);
    }

    #[test]
    fn prefix_range_handles_trailing_0xff() {
        assert_eq!(prefix_range(vec![b'a', 0xff]), (vec![b'a', 0xff], vec![b'b']));
        assert_eq!(prefix_range(vec![0xff]).1, [0]);
        assert_eq!(prefix_range(Vec::new()).1, [0]);
    }

    proptest! {
        #[test]
        fn lease_ids_are_positive_and_unique_per_process(
            process: u64, first_number in 1u32.., second_number in 1u32..
        ) {
            let a = lease_of(session(process, first_number));
            let b = lease_of(session(process, second_number));
            prop_assert!(a > 0 && b > 0);
            // Zero is not a valid lease ID and maps to one, which is the only possible collision.
            prop_assert!(first_number == second_number || a != b || a == 1);
        }
    }
}

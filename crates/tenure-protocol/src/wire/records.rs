//! Requests and responses about records.

use serde::{Deserialize, Serialize};
use tenure_core::{
    Revision, SessionId,
    ledger::records::{
        Blob, ChangeBatch, ChangeCursor, Compacted, KeyRange, Limits, Query, QueryResult,
    },
    timing::Ttl,
};

/// Maximum size of a response about records, so that it fits in a frame.
pub const MAX_RESPONSE_BYTES: usize = 3 << 20;

/// A read request for records. Writes use [`tenure_core::ledger::Command::Transact`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordsRequest {
    /// Answered with [`RecordsResult::Found`].
    Find {
        /// The query that selects the records.
        query: Query,
        /// Whether the read is linearizable, that is, confirmed by a quorum. Otherwise it may be
        /// stale.
        #[serde(rename = "present")]
        linearizable: bool,
    },
    /// A long poll for changes. Answered with [`RecordsResult::Changed`] or
    /// [`RecordsResult::Forgotten`] as soon as there are changes, or with an empty list after a
    /// timeout.
    Follow {
        /// The start position.
        since: ChangeCursor,
        /// Only changes to these keys; `None` means all.
        keys: Option<KeyRange>,
    },
    /// Answered with [`RecordsResult::Session`].
    Session {
        /// The session.
        session: SessionId,
        /// Return only the TTL, since the keys may not fit in one response. An older node returns
        /// them anyway.
        #[serde(default, skip_serializing_if = "core::ops::Not::not")]
        without_keys: bool,
    },
    /// Lists the sessions without a process (etcd leases). Answered with [`RecordsResult::Leases`].
    Leases,
}

/// A response about records, with the responding node's position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsReply {
    /// The ledger revision that the response reflects.
    pub revision: Revision,
    /// The revision of the last record change at or before `revision`.
    pub changed: Revision,
    /// The number of the next record change, from which to continue polling.
    pub next: u64,
    /// Total size of all records, in bytes.
    pub bytes: u64,
    /// The size limits for records.
    pub limits: Limits,
    /// The Raft term.
    pub term: u64,
    /// The result.
    pub answer: RecordsResult,
}

/// The result of a request about records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordsResult {
    /// The matching records.
    Found(QueryResult),
    /// The changes, and the position for the next poll.
    Changed(ChangeBatch),
    /// The requested changes have been compacted.
    Forgotten(Compacted),
    /// A session's TTL and keys.
    Session {
        /// The TTL of its lease; `None` if it is not open.
        ttl: Option<Ttl>,
        /// The keys of the records bound to it, if requested.
        keys: Vec<Blob>,
    },
    /// The sessions without a process, sorted by number.
    Leases(Vec<SessionId>),
}

#[cfg(test)]
mod tests {
    use tenure_core::{
        Incarnation,
        ledger::records::{Change, Record},
    };

    use super::*;

    #[test]
    fn session_request_is_compatible_with_older_versions() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum OldRequest {
            Session { session: SessionId },
        }
        let session = SessionId::lease(7);
        let old_bytes = tenure_replica::encode(&OldRequest::Session { session });
        for without_keys in [false, true] {
            let request = RecordsRequest::Session { session, without_keys };
            let bytes = tenure_replica::encode(&request);
            assert_eq!(tenure_replica::decode(&bytes), Ok(OldRequest::Session { session }));
            assert_eq!(tenure_replica::decode(&old_bytes) == Ok(request), !without_keys);
        }
    }

    #[test]
    fn encoded_change_fits_its_size_estimate() {
        let number = u64::MAX;
        let at = Revision::new(u64::MAX);
        let process = Incarnation::from_random(number);
        let record = Record {
            value: Blob::from(vec![b'v'; 70_000]),
            created: at,
            changed: at,
            version: number,
            session: Some(SessionId { process, number: u32::MAX }),
            leads: true,
        };
        let key = Blob::from(vec![b'k'; 1000]);
        let before = Some(record.clone());
        let change = Change { revision: at, key, record: Some(record), before };
        let length = tenure_replica::encode(&change).len();
        assert!(length <= change.max_bytes(), "{length}");
    }
}

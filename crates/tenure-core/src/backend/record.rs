//! The stored form of a candidacy.

use serde::{Deserialize, Serialize};

use super::AcquireRequest;
use crate::{CandidateId, Incarnation, Leader, SessionId, Token, Value, WallTime, timing::Ttl};

/// The stored form of an [`AcquireRequest`], without its key or path. Stores
/// that hold only bytes encode it as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    id: CandidateId,
    value: Value,
    ttl_ms: Ttl,
    process: u64,
    session: u32,
    /// When the campaign started, by the candidate's wall clock, in microseconds since the epoch.
    /// For stores that do not record a creation time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    since_us: Option<WallTime>,
}

impl Record {
    /// Creates the record for a request. Pass `started_at` if the store does not record a creation time.
    #[must_use]
    pub fn of(request: &AcquireRequest, started_at: Option<WallTime>) -> Self {
        Self {
            id: request.candidate.clone(),
            value: request.value.clone(),
            ttl_ms: request.ttl,
            process: request.session.process.get(),
            session: request.session.number,
            since_us: started_at,
        }
    }

    /// Whether the record matches this request, ignoring the start time.
    #[must_use]
    pub fn is_of(&self, request: &AcquireRequest) -> bool {
        *self == Self::of(request, self.since_us)
    }

    /// The candidate's session.
    #[must_use]
    pub fn session(&self) -> SessionId {
        let process = Incarnation::from_random(self.process);
        SessionId { process, number: self.session }
    }

    /// Converts the record to a [`Leader`]. `created_at` is the store's creation time, used if the
    /// record has no start time.
    #[must_use]
    pub fn leader(self, token: Token, created_at: WallTime) -> Leader {
        let Self { id, value, ttl_ms, since_us, .. } = self;
        Leader { id, value, token, ttl: ttl_ms, since: since_us.unwrap_or(created_at) }
    }
}

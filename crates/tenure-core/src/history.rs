//! Past tenures, as both the ledger and a service's record keep them.

use core::time::Duration;
use serde::{Deserialize, Serialize};

use crate::{CandidateId, Token, WallTime};

/// Number of past tenures kept per election.
pub const HISTORY_LENGTH: usize = 32;

/// Why a tenure ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndReason {
    /// The leader resigned.
    Resigned,
    /// The leader handed over to a candidate.
    Transferred,
    /// The leader's lease expired.
    Expired,
    /// The leader's process died.
    Died,
    /// An operator revoked the tenure.
    Evicted,
    /// The leader closed its session.
    Closed,
}

impl EndReason {
    /// The reason as one lower-case word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Resigned => "resigned",
            Self::Transferred => "transferred",
            Self::Expired => "expired",
            Self::Died => "died",
            Self::Evicted => "evicted",
            Self::Closed => "closed",
        }
    }
}

/// A finished period of leadership, from grant to end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastTenure {
    /// The leader.
    pub candidate: CandidateId,
    /// The tenure's token.
    pub token: Token,
    /// Wall time of the grant.
    pub started: WallTime,
    /// Wall time of the end.
    pub ended: WallTime,
    /// Why the tenure ended.
    pub reason: EndReason,
    /// How long the election was vacant before this tenure. `None` for the first.
    pub gap: Option<Duration>,
}

impl PastTenure {
    /// Whether an external store does not know when the tenure ended. `ended` then equals `started`.
    #[doc(hidden)]
    #[must_use]
    pub fn has_unknown_end(&self) -> bool {
        self.ended == self.started && matches!(self.reason, EndReason::Expired | EndReason::Evicted)
    }
}

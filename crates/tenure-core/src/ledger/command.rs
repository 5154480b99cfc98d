//! The commands that a ledger accepts.

use core::time::Duration;
use serde::{Deserialize, Serialize};

use super::{
    MemberChange,
    records::{Limits, Transaction},
};
use crate::{
    CandidateId, ElectionName, SessionId, Token, Value, WallTime, timing::Ttl, work::WorkReport,
};

/// A candidate's sort key in the order of succession: eligibility, then priority, then rank, then
/// arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Precedence {
    /// Whether the candidate may be elected. For example, false while its replica lags.
    pub eligible: bool,
    /// Higher is preferred.
    pub priority: i32,
    /// Higher is preferred among equal priorities, for example a replication position.
    pub rank: u64,
}

impl Default for Precedence {
    fn default() -> Self {
        Self { eligible: true, priority: 0, rank: 0 }
    }
}

/// Why a session ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionEnd {
    /// The session's process closed it, after its work had stopped.
    Closed,
    /// The session's lease expired.
    Expired {
        /// The time since the last renewal.
        silent: Duration,
    },
    /// The process's death was observed through its pidfd.
    Died {
        /// When the death was observed.
        observed: WallTime,
    },
}

/// A request to the ledger. Commands name their session and token, so that they can be retried and
/// a delayed one cannot affect the next tenure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Opens a session under an id that its process chose.
    OpenSession {
        /// The new session.
        session: SessionId,
        /// The session's ttl.
        ttl: Ttl,
        /// An older session of the same process whose work has stopped. This command closes it, so
        /// a process that lost its session need not wait for its own lease to expire.
        supersedes: Option<SessionId>,
    },
    /// Changes a session's ttl. The holder uses a longer ttl only after this command succeeds, and
    /// a shorter ttl before sending it.
    Retime {
        /// The session.
        session: SessionId,
        /// The new ttl.
        ttl: Ttl,
        /// The sequence number within the session, from 1. An out-of-order request has no effect.
        number: u32,
    },
    /// Ends a session and everything it holds or waits for.
    CloseSession {
        /// The session that ends.
        session: SessionId,
        /// The reason.
        reason: SessionEnd,
    },
    /// Joins an election. Replaces the candidacy of an older session of the same process, and
    /// declares that the work of that session's tenure has stopped.
    Campaign {
        /// The candidate's session.
        session: SessionId,
        /// The election.
        election: ElectionName,
        /// The candidate's id.
        candidate: CandidateId,
        /// The value published to observers.
        value: Value,
        /// The candidate's eligibility, priority and rank.
        #[serde(rename = "standing")]
        precedence: Precedence,
    },
    /// Leaves an election that the session does not lead.
    Withdraw {
        /// The candidate's session.
        session: SessionId,
        /// The election.
        election: ElectionName,
    },
    /// Changes a candidate's eligibility, priority or rank.
    Stand {
        /// The candidate's session.
        session: SessionId,
        /// The election.
        election: ElectionName,
        /// The new precedence.
        #[serde(rename = "standing")]
        precedence: Precedence,
    },
    /// The leader ends its tenure and leaves the election. Its work has stopped.
    Resign {
        /// The leader's session.
        session: SessionId,
        /// The election.
        election: ElectionName,
        /// The tenure that ends.
        token: Token,
    },
    /// The leader hands over to a named candidate and moves to the end of the queue. Its work has
    /// stopped.
    Transfer {
        /// The leader's session.
        session: SessionId,
        /// The election.
        election: ElectionName,
        /// The tenure that ends.
        token: Token,
        /// The next leader.
        to: CandidateId,
    },
    /// Requests a handover. The leader keeps leading until it yields.
    Reserve {
        /// The election.
        election: ElectionName,
        /// The next leader. Defaults to the first in the order of succession.
        to: Option<CandidateId>,
        /// Apply only if this is the current token.
        if_token: Option<Token>,
    },
    /// Requests a handover to a waiting candidate, if its priority is higher than the leader's and
    /// no handover is pending.
    Preempt {
        /// The election.
        election: ElectionName,
        /// The requesting candidate.
        candidate: CandidateId,
    },
    /// Cancels a [`Command::Reserve`].
    CancelReserve {
        /// The election.
        election: ElectionName,
    },
    /// The leader confirms a [`Command::Reserve`] or an eviction: its work has stopped. It moves to
    /// the end of the queue, unless it was evicted.
    Yield {
        /// The leader's session.
        session: SessionId,
        /// The election.
        election: ElectionName,
        /// The tenure that ends.
        token: Token,
    },
    /// Revokes the current tenure. The successor is elected once the leader has yielded or died, or
    /// its lease can no longer be valid ([`Command::FinishEviction`]).
    Evict {
        /// The election.
        election: ElectionName,
        /// Apply only if this is the current token.
        if_token: Option<Token>,
        /// How long the evicted candidate is banned.
        ban: Option<Duration>,
    },
    /// Proposed by the quorum leader once the evicted leader's lease can no longer be valid.
    FinishEviction {
        /// The election.
        election: ElectionName,
        /// The revoked tenure.
        token: Token,
    },
    /// Ends a ban. Proposed by the quorum leader when the ban expires, or by an operator.
    LiftBan {
        /// The election.
        election: ElectionName,
        /// The candidate that may contend again.
        candidate: CandidateId,
    },
    /// Elects no new leader until [`Command::Resume`]. The current leader stays.
    Pause {
        /// The election.
        election: ElectionName,
    },
    /// Ends a [`Command::Pause`].
    Resume {
        /// The election.
        election: ElectionName,
    },
    /// Deletes an idle election, with its history and last claimed slot.
    Forget {
        /// The election.
        election: ElectionName,
    },
    /// The leader changes its published value.
    Proclaim {
        /// The leader's session.
        session: SessionId,
        /// The election.
        election: ElectionName,
        /// The token of the leader's tenure.
        token: Token,
        /// The new value.
        value: Value,
    },
    /// Claims a slot for the current leader: records it unless an equal or later one is recorded.
    /// The outcome is the slot recorded afterwards.
    Take {
        /// The election.
        election: ElectionName,
        /// The token of the claiming tenure.
        token: Token,
        /// The slot. Later slots sort higher in byte order.
        slot: Value,
    },
    /// Changes the cluster's membership.
    Member(MemberChange),
    /// Compares, reads, writes and deletes records.
    Transact(Transaction),
    /// Changes the size limits of records. Existing records are kept.
    LimitRecords(Limits),
    /// Records the run of a job or the state of a service.
    Report {
        /// The election.
        election: ElectionName,
        /// The tenure that reports: the current one, or a recent one.
        token: Token,
        /// The report.
        report: WorkReport,
    },
    /// A new quorum leader records a period in which there may have been no quorum.
    RecordOutage(super::Outage),
}

impl Command {
    /// The session that the command belongs to, if any.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        match self {
            Self::OpenSession { session, .. }
            | Self::Retime { session, .. }
            | Self::CloseSession { session, .. }
            | Self::Campaign { session, .. }
            | Self::Withdraw { session, .. }
            | Self::Stand { session, .. }
            | Self::Resign { session, .. }
            | Self::Transfer { session, .. }
            | Self::Yield { session, .. }
            | Self::Proclaim { session, .. } => Some(*session),
            Self::Reserve { .. }
            | Self::Preempt { .. }
            | Self::CancelReserve { .. }
            | Self::Evict { .. }
            | Self::FinishEviction { .. }
            | Self::LiftBan { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::Forget { .. }
            | Self::Take { .. }
            | Self::Report { .. }
            | Self::RecordOutage(_)
            | Self::Member(_)
            | Self::Transact(_)
            | Self::LimitRecords(_) => None,
        }
    }

    /// Whether only nodes may propose this command, never a client.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        matches!(
            self,
            Self::FinishEviction { .. }
                | Self::RecordOutage(_)
                | Self::Member(_)
                | Self::CloseSession {
                    reason: SessionEnd::Expired { .. } | SessionEnd::Died { .. },
                    ..
                }
        )
    }
}

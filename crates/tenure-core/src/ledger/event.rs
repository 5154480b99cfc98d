//! Ledger events. Logs, watches, history and the live view all use this one enum.

use alloc::string::String;
use core::time::Duration;
use serde::{Deserialize, Serialize};

use super::{EndReason, Location, SessionEnd};
use crate::{
    CandidateId, ElectionName, Leader, NodeId, NodeName, Revision, SessionId, Token, Value,
    WallTime, timing::Ttl,
};

/// One change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The revision of the change.
    pub revision: Revision,
    /// The timestamp of the command that caused it.
    pub at: WallTime,
    /// What changed.
    pub kind: EventKind,
}

/// What changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[allow(missing_docs)] // the fields are the vocabulary of the glossary
pub enum EventKind {
    /// A session was opened.
    SessionOpened { session: SessionId, ttl: Ttl },
    /// A session's ttl changed.
    SessionRetimed { session: SessionId, ttl: Ttl },
    /// A session ended with everything it held.
    SessionClosed { session: SessionId, reason: SessionEnd },
    /// A candidate began to contend.
    CandidateJoined { election: ElectionName, candidate: CandidateId },
    /// A candidate stopped contending.
    CandidateLeft { election: ElectionName, candidate: CandidateId },
    /// A candidate's eligibility, priority or rank changed.
    #[serde(rename = "stood")]
    Requeued { election: ElectionName, candidate: CandidateId },
    /// A tenure began.
    Elected {
        election: ElectionName,
        leader: Leader,
        session: SessionId,
        previous: Option<CandidateId>,
        reason: Option<EndReason>,
        gap: Option<Duration>,
        candidates: u32,
    },
    /// A tenure ended.
    Ended { election: ElectionName, candidate: CandidateId, token: Token, reason: EndReason },
    /// The leader was asked to hand over.
    HandoverAsked { election: ElectionName, token: Token, to: Option<CandidateId> },
    /// A handover request was cancelled.
    HandoverCancelled { election: ElectionName, token: Token },
    /// The current tenure was revoked. The tenure ends once its leader has stopped or its lease has
    /// expired.
    Revoked { election: ElectionName, candidate: CandidateId, token: Token },
    /// A ban ended.
    BanLifted { election: ElectionName, candidate: CandidateId },
    /// The leader changed its published value.
    Proclaimed { election: ElectionName, token: Token, value: Value },
    /// Electing new leaders was paused.
    Paused { election: ElectionName },
    /// Electing new leaders was resumed.
    Resumed { election: ElectionName },
    /// A node joined, without a vote yet.
    MemberAdded { id: NodeId, name: NodeName, address: String },
    /// A node began to receive the log.
    MemberEnrolled { id: NodeId, name: NodeName },
    /// A learner became a voter.
    MemberPromoted { id: NodeId, name: NodeName },
    /// A voter became a learner.
    MemberDemoted { id: NodeId, name: NodeName },
    /// A node's zone or address changed.
    MemberLocated { id: NodeId, at: Location },
    /// A node was removed permanently.
    MemberRemoved { id: NodeId, name: NodeName },
    /// A node's data directory was recorded for the first time.
    MemberSeen { id: NodeId },
    /// The cluster version was raised.
    VersionRaised { version: u16 },
    /// Records were written or deleted.
    Recorded { changes: u32 },
}

impl EventKind {
    /// The affected election, if any.
    #[must_use]
    pub fn election(&self) -> Option<&ElectionName> {
        match self {
            Self::CandidateJoined { election, .. }
            | Self::CandidateLeft { election, .. }
            | Self::Requeued { election, .. }
            | Self::Elected { election, .. }
            | Self::Ended { election, .. }
            | Self::HandoverAsked { election, .. }
            | Self::HandoverCancelled { election, .. }
            | Self::Revoked { election, .. }
            | Self::BanLifted { election, .. }
            | Self::Proclaimed { election, .. }
            | Self::Paused { election }
            | Self::Resumed { election } => Some(election),
            Self::SessionOpened { .. }
            | Self::SessionRetimed { .. }
            | Self::SessionClosed { .. }
            | Self::MemberAdded { .. }
            | Self::MemberEnrolled { .. }
            | Self::MemberPromoted { .. }
            | Self::MemberDemoted { .. }
            | Self::MemberLocated { .. }
            | Self::MemberRemoved { .. }
            | Self::MemberSeen { .. }
            | Self::VersionRaised { .. }
            | Self::Recorded { .. } => None,
        }
    }

    /// The elected session, if this event is a grant.
    #[must_use]
    pub fn successor(&self) -> Option<SessionId> {
        match self {
            Self::Elected { session, .. } => Some(*session),
            _ => None,
        }
    }

    /// Whether this is a membership event.
    #[must_use]
    pub fn is_about_members(&self) -> bool {
        matches!(
            self,
            Self::MemberAdded { .. }
                | Self::MemberEnrolled { .. }
                | Self::MemberPromoted { .. }
                | Self::MemberDemoted { .. }
                | Self::MemberLocated { .. }
                | Self::MemberRemoved { .. }
                | Self::MemberSeen { .. }
                | Self::VersionRaised { .. }
        )
    }

    /// Whether the event affects neither who leads nor what the leader must know. Such events are
    /// batched, and only sent to clients that subscribe to every change.
    #[must_use]
    pub fn can_wait(&self) -> bool {
        matches!(
            self,
            Self::CandidateJoined { .. } | Self::CandidateLeft { .. } | Self::Requeued { .. }
        )
    }
}

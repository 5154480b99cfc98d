//! The outcome of a command.

use alloc::{boxed::Box, string::String};
use serde::{Deserialize, Serialize};

use super::records::{RecordRefusal, TransactionResponse};
use crate::{CandidateId, ElectionName, NodeId, SessionId, Token, Value};

/// The outcome of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The requested state holds, through this command or an earlier one.
    Done,
    /// The candidate leads with this token.
    Leading {
        /// The token of its tenure.
        token: Token,
    },
    /// The candidate is queued.
    Waiting {
        /// The position in the order of succession, from 1.
        position: u32,
    },
    /// The leader of this tenure was asked to hand over, or its tenure was revoked.
    Asked {
        /// The tenure that is to end.
        token: Token,
    },
    /// The result of a slot claim: the recorded slot, and the tenure that claimed it.
    Taken {
        /// The slot.
        slot: Value,
        /// The tenure.
        token: Token,
    },
    /// The node is a member under this id.
    Member {
        /// The node's id.
        id: NodeId,
    },
    /// The transaction was applied.
    Transacted(Box<TransactionResponse>),
    /// The transaction was rejected. Nothing was changed.
    NotTransacted(RecordRefusal),
    /// Nothing was changed.
    Refused(Refusal),
}

/// Why a command was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The session is not open: it expired, was closed, or was never opened. Whatever it held
    /// is lost.
    #[error("session {session} is not open (it expired, was closed, or its process died)")]
    NoSession {
        /// The session.
        session: SessionId,
    },
    /// A session of that process with the same or a higher number was open before.
    #[error("session {session} was used before: every session needs a fresh number")]
    SessionUsed {
        /// The session.
        session: SessionId,
    },
    /// A newer request has already changed this session's ttl.
    #[error("the lease of session {session} was changed by a later request")]
    Overtaken {
        /// The session.
        session: SessionId,
    },
    /// The election does not exist.
    #[error("election {election} not found")]
    NoElection {
        /// The election.
        election: ElectionName,
    },
    /// The session does not contend for this election.
    #[error("this session is not a candidate of {election}")]
    NotCandidate {
        /// The election.
        election: ElectionName,
    },
    /// The session does not hold this tenure. The lease is lost.
    #[error("token {given} is not the current token of {election}{}", current_token(.current))]
    NotLeader {
        /// The election.
        election: ElectionName,
        /// The token given.
        given: Token,
        /// The current token.
        current: Option<Token>,
    },
    /// The leader tried to withdraw. It must resign, which declares that its work has stopped.
    #[error("the leader of {election} must resign instead of withdrawing (token {token})")]
    Leads {
        /// The election.
        election: ElectionName,
        /// The token of the leader's tenure.
        token: Token,
    },
    /// The current token is not the expected one.
    #[error("expected token {expected}, but {}", actual_token(.current))]
    TokenChanged {
        /// The expected token.
        expected: Token,
        /// The current token.
        current: Option<Token>,
    },
    /// The election has no leader.
    #[error("{election} has no leader")]
    Vacant {
        /// The election.
        election: ElectionName,
    },
    /// Another live process contends under the same id.
    #[error("candidate id {candidate} is already in use by another process (session {holder})")]
    DuplicateCandidate {
        /// The candidate id that both processes use.
        candidate: CandidateId,
        /// The session that already contends under this id.
        holder: SessionId,
    },
    /// The named successor does not contend, or may not lead.
    #[error("{candidate} is not an eligible candidate of {election}")]
    NoSuchCandidate {
        /// The election.
        election: ElectionName,
        /// The requested successor.
        candidate: CandidateId,
    },
    /// There is no candidate to hand over to.
    #[error("{election} has no other eligible candidate to hand over to")]
    NoSuccessor {
        /// The election.
        election: ElectionName,
    },
    /// No handover or eviction is pending.
    #[error("no handover of {election} was requested")]
    NothingReserved {
        /// The election.
        election: ElectionName,
    },
    /// An operator has temporarily banned this candidate.
    #[error("candidate {candidate} is temporarily banned from {election}")]
    Banned {
        /// The election.
        election: ElectionName,
        /// The banned candidate.
        candidate: CandidateId,
    },
    /// The election cannot be deleted.
    #[error("{election} is in use: it has candidates or bans, or is paused")]
    InUse {
        /// The election.
        election: ElectionName,
    },
    /// A limit of the ledger is reached.
    #[error("{what}: the limit of {max} is reached")]
    Limit {
        /// The limited resource.
        what: String,
        /// The limit.
        max: u32,
    },
    /// This store does not support the operation; the embedded quorum does.
    #[error("this store does not support {what}: a tenure:// quorum does")]
    Unsupported {
        /// The requested operation.
        what: String,
    },
    /// The membership change is invalid.
    #[error("{why}")]
    Member {
        /// The reason.
        why: String,
    },
    /// The command cannot be applied yet. Retry later.
    #[error("{why}")]
    Later {
        /// The reason.
        why: String,
    },
    /// The node does not accept this campaign from this client, and would deny it again. It never
    /// reached the ledger, so this is neither stored nor sent.
    #[error("{why}")]
    #[serde(skip)]
    Denied {
        /// The reason, with its remedies.
        why: String,
    },
}

/// The end of the [`Refusal::NotLeader`] message.
fn current_token(current: &Option<Token>) -> String {
    match current {
        Some(token) => alloc::format!(", which is {token}"),
        None => String::from(", which has no leader"),
    }
}

/// The end of the [`Refusal::TokenChanged`] message.
fn actual_token(current: &Option<Token>) -> String {
    match current {
        Some(token) => alloc::format!("the current token is {token}"),
        None => String::from("there is no leader"),
    }
}

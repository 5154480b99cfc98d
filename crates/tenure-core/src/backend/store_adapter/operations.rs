//! The adapter's effects, and its state for operations in flight.

use alloc::{string::String, vec::Vec};

use super::super::{AcquireRequest, Attempt, ElectionState, HeldLease, Obstacle, StoreEvent};
use crate::{
    CandidateId, ElectionName, Moment, RequestId, SessionId, ledger::Refusal, timing::Ttl,
};

/// An action that the caller must perform.
#[derive(Debug, Clone, PartialEq)]
pub enum AdapterEffect {
    /// Run an operation concurrently with others, and pass its result and this number to
    /// [`super::StoreAdapter::on_result`]. Report a timeout as
    /// [`super::super::StoreError::Unavailable`].
    Run {
        /// The operation's id.
        number: u64,
        /// The operation.
        step: StoreOperation,
    },
    /// [`super::super::Backend::follow`] this election.
    Follow(ElectionName),
    /// [`super::super::Backend::unfollow`] this election.
    Unfollow(ElectionName),
    /// Deliver this event to the contender and the observers.
    Say(StoreEvent),
}

/// One operation of a [`super::super::Backend`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreOperation {
    /// [`super::super::Backend::open`], reported with [`StoreResponse::Done`].
    Open {
        /// The session.
        session: SessionId,
        /// The session's ttl.
        ttl: Ttl,
    },
    /// [`super::super::Backend::close`], reported with [`StoreResponse::Done`].
    Close {
        /// The session.
        session: SessionId,
    },
    /// Acquires an election: [`super::super::Backend::acquire`]. The response is
    /// [`StoreResponse::States`] with one election state.
    Acquire(AcquireRequest),
    /// [`super::super::Backend::withdraw`], reported with [`StoreResponse::Done`].
    Withdraw {
        /// The candidate's session.
        session: SessionId,
        /// The election.
        election: ElectionName,
    },
    /// [`super::super::Backend::renew`], reported with [`StoreResponse::Lapsed`].
    Renew {
        /// The session.
        session: SessionId,
        /// The tenures that the session holds.
        leases: Vec<HeldLease>,
    },
    /// [`super::super::Backend::release`], reported with [`StoreResponse::Released`].
    Release {
        /// The tenure that ends.
        lease: HeldLease,
        /// The next leader, if the store supports transfers.
        successor: Option<CandidateId>,
    },
    /// Reads the state of these elections: [`super::super::Backend::look`], reported with
    /// [`StoreResponse::States`].
    Look(Vec<ElectionName>),
}

/// The successful result of a store operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreResponse {
    /// The operation completed.
    Done,
    /// The state of the elections, in request order.
    States(Vec<ElectionState>),
    /// The state of an election whose acquisition was [blocked](Attempt::blocked_by).
    Blocked(ElectionState, Obstacle),
    /// The elections in the renewal that the session does not hold.
    Lapsed(Vec<ElectionName>),
    /// Whether the election was held with the token that was to be released.
    Released(bool),
}

impl StoreResponse {
    /// The state of the election, if this responds to an acquisition.
    #[must_use]
    pub fn state(&self) -> Option<&ElectionState> {
        match self {
            Self::States(states) => states.first(),
            Self::Blocked(state, _) => Some(state),
            Self::Done | Self::Lapsed(_) | Self::Released(_) => None,
        }
    }
}

impl From<Attempt> for StoreResponse {
    fn from(Attempt { state, blocked_by }: Attempt) -> Self {
        match blocked_by {
            Some(obstacle) => Self::Blocked(ElectionState { position: 1, ..state }, obstacle),
            None => Self::States([state].into()),
        }
    }
}

/// A store operation whose result is outstanding.
#[derive(Debug)]
pub(super) enum PendingOperation {
    Open {
        request: RequestId,
        session: SessionId,
    },
    /// A session close, or the release of a tenure whose candidacy is gone.
    Close {
        request: Option<RequestId>,
        operation: StoreOperation,
        expires_at: Moment,
    },
    Renew {
        session: SessionId,
        leases: Vec<HeldLease>,
    },
    Acquire(AcquireRequest),
    /// The renewal of a grant that the contender has not been told of yet.
    Confirm(AcquireRequest, ElectionState),
    /// The withdrawal of a grant that the session holds under another id or value than in this request.
    Discard(AcquireRequest),
    /// A withdrawal or release requested by the candidate.
    EndCandidacy(AcquireRequest),
    Read(Vec<ElectionName>),
}

pub(super) fn unsupported(feature: &str) -> Refusal {
    Refusal::Unsupported { what: String::from(feature) }
}

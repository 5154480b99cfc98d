//! A lease as its store keeps it, and the changes that a process makes to it.

use alloc::string::String;
use core::time::Duration;

use super::super::{Bid, Slot};
use crate::{CandidateId, Leader, SessionId, Token};

/// One version of the object in which an election is held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease<T> {
    /// Tells the object from an earlier one of the same name.
    pub object: String,
    /// Rises with every write, also through a deletion.
    pub version: u64,
    /// Differs after every grant, renewal and release, and stays when others write beside those.
    pub stamp: String,
    /// Who holds it.
    pub holder: Holder,
    /// Of the latest tenure, also when that is over.
    pub token: Token,
    /// The slot of its work that was taken last.
    pub slot: Option<Slot>,
    /// By wall clocks it ran out long ago. That decides what is shown, never who may lead.
    pub looks_abandoned: bool,
    /// The object as it was read: a write changes that, and so keeps what others have put there.
    pub document: T,
}

/// Who holds a lease, by its own word.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// The lease is new, or was released: perhaps in favour of this candidate.
    Nobody(Option<CandidateId>),
    /// Somebody whose name is lost may believe in it for this long.
    Nameless(Duration),
    /// A candidate of Tenure.
    Candidate(SessionId, Leader),
    /// A candidate of another elector, under a session that is made up.
    Stranger(SessionId, Leader),
}

impl Holder {
    /// For how long after its last write the holder may believe that it leads.
    pub(super) fn lasts(&self) -> Duration {
        match self {
            Self::Nobody(_) => Duration::ZERO,
            Self::Nameless(length) => *length,
            Self::Candidate(_, leader) | Self::Stranger(_, leader) => leader.ttl.get(),
        }
    }

    pub(super) fn tenure(&self) -> Option<(SessionId, &Leader)> {
        match self {
            Self::Nobody(_) | Self::Nameless(_) => None,
            Self::Candidate(session, leader) | Self::Stranger(session, leader) => {
                Some((*session, leader))
            }
        }
    }

    pub(super) fn token_of(&self, session: SessionId) -> Option<Token> {
        match self {
            Self::Candidate(holder, leader) if *holder == session => Some(leader.token),
            _ => None,
        }
    }
}

/// A change of a lease. The store makes it only if the lease is still the version that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// A tenure begins.
    Grant(Bid, Token),
    /// The lease gets a new stamp.
    Renew,
    /// The tenure ends, perhaps in favour of a candidate.
    Release(Option<CandidateId>),
    /// This slot is taken.
    Slot(Slot),
}

/// What a new lease takes over from a deleted one, as far as this process knew that.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Estate {
    /// For how long the deleted lease's holder may still believe in it: see [`Holder::Nameless`].
    pub held_for: Option<Duration>,
    /// The highest token that was seen.
    pub token: Token,
    /// The slot that was taken last.
    pub slot: Option<Slot>,
}

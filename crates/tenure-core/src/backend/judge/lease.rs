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
    /// The lease was released, perhaps in favour of this candidate.
    Nobody(Option<CandidateId>),
    /// The lease has no holder and no sign of a release: it is new, or somebody overwrote it.
    Blank,
    /// Somebody whose name is lost may believe in it for this long.
    Nameless(Duration),
    /// A candidate of Tenure.
    Candidate(SessionId, Leader),
    /// A candidate of another elector, under a session that is made up.
    Stranger(SessionId, Leader),
}

impl<T> Lease<T> {
    /// Whether this version shows that the `earlier` one was deleted or overwritten, and not
    /// changed by an elector. Its holder may still be working then.
    pub(super) fn erases(&self, earlier: &Self) -> bool {
        self.object != earlier.object
            || self.token < earlier.token
            || (self.holder == Holder::Blank && self.stamp != earlier.stamp)
    }
}

impl Holder {
    /// For how long after its last write the holder may believe that it leads.
    pub(super) fn lasts(&self) -> Duration {
        match self {
            Self::Nobody(_) | Self::Blank => Duration::ZERO,
            Self::Nameless(length) => *length,
            Self::Candidate(_, leader) => leader.ttl.get(),
            // With ReleaseOnCancel, client-go stops its work only after the release has timed out
            // too: RetryPeriod + 2 * RenewDeadline, which is 22 s for its default lease of 15 s.
            Self::Stranger(_, leader) => leader.ttl.get() * 2,
        }
    }

    pub(super) fn tenure(&self) -> Option<(SessionId, &Leader)> {
        match self {
            Self::Nobody(_) | Self::Blank | Self::Nameless(_) => None,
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
    /// A blank lease gets back what was erased, so that processes that start later wait too.
    Restore(Estate),
}

/// What a lease takes over from a deleted or overwritten one, as far as this process knew that.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Estate {
    /// For how long the deleted lease's holder may still believe in it: see [`Holder::Nameless`].
    pub held_for: Option<Duration>,
    /// The highest token that was seen.
    pub token: Token,
    /// The slot that was taken last.
    pub slot: Option<Slot>,
}

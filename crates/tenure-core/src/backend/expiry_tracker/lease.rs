//! A stored lease object, and the edits that a process makes to it.

use alloc::string::String;
use core::time::Duration;

use super::super::{AcquireRequest, Slot};
use crate::{CandidateId, Leader, SessionId, Token};

/// One version of the object that stores an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease<T> {
    /// Unique id that distinguishes the object from an earlier one of the same name.
    pub object: String,
    /// Increases with every write, even across a deletion.
    pub version: u64,
    /// An opaque renewal marker. Changes with every grant, renewal and release, but not with writes
    /// to other fields.
    pub stamp: String,
    /// The holder.
    pub holder: Holder,
    /// The token of the latest tenure, even if it has ended.
    pub token: Token,
    /// The last claimed slot.
    pub slot: Option<Slot>,
    /// Whether the lease expired long ago according to wall clocks. Affects only what is displayed,
    /// never who may lead.
    pub looks_abandoned: bool,
    /// The object as read. Writes modify this document, which preserves fields that other programs
    /// have set.
    pub document: T,
}

/// The holder recorded in a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// No holder: the lease was released, optionally to this successor.
    Nobody(Option<CandidateId>),
    /// The lease has no holder and no sign of a release: it is new, or another program overwrote
    /// it.
    Blank,
    /// An unknown holder, which may consider the lease valid for the given duration.
    Nameless(Duration),
    /// A candidate of Tenure.
    Candidate(SessionId, Leader),
    /// A foreign holder: a candidate of another election library, with a synthetic session id.
    Stranger(SessionId, Leader),
}

impl<T> Lease<T> {
    /// Whether this version shows that the `earlier` version was deleted or overwritten, and not
    /// changed by an elector. The earlier holder may still be working in that case.
    pub(super) fn erases(&self, earlier: &Self) -> bool {
        self.object != earlier.object
            || self.token < earlier.token
            || (self.holder == Holder::Blank && self.stamp != earlier.stamp)
    }
}

impl Holder {
    /// How long after its last write the holder may still act as leader.
    pub(super) fn max_validity(&self) -> Duration {
        match self {
            Self::Nobody(_) | Self::Blank => Duration::ZERO,
            Self::Nameless(duration) => *duration,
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

/// An edit of a lease. The store applies it only if the lease is still at the version that was
/// read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseEdit {
    /// Starts a tenure for this acquire request, with this token.
    Grant(AcquireRequest, Token),
    /// Updates the lease's stamp.
    Renew,
    /// Ends the tenure, optionally naming a successor.
    Release(Option<CandidateId>),
    /// Claims this slot.
    Slot(Slot),
    /// Restores erased state to a blank lease, so that processes that start later wait too.
    Restore(CarriedOver),
}

/// State carried over from a deleted or overwritten lease, as last observed by this process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CarriedOver {
    /// How long the deleted lease may still be valid for its unknown holder: see
    /// [`Holder::Nameless`].
    pub held_for: Option<Duration>,
    /// The highest token that was seen.
    pub token: Token,
    /// The last claimed slot.
    pub slot: Option<Slot>,
}

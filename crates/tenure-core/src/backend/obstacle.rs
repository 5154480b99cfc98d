//! Why a candidate has not been elected, for a caller that gives up.

use alloc::string::String;

/// What keeps a candidate from leading, according to the store's last response.
#[derive(Debug, Clone, Default, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// The store has not responded to the campaign yet.
    #[default]
    #[error("the wait ended before the store answered")]
    NoResponse,
    /// Another candidate leads.
    #[error("another candidate leads")]
    Held,
    /// The lock is free, but a waiter that came earlier goes first.
    #[error("the lock is kept for another waiter")]
    KeptForOthers,
    /// An operator has paused the election.
    #[error("the election is paused")]
    Paused,
    /// The store may have lost leases, and elects nobody until those would have ended.
    #[error("the store is in its grace period, after a restart or a failover")]
    GracePeriod,
    /// Nobody leads, and the store has not said why it elected nobody.
    #[error("no candidate may lead at the moment")]
    Vacant,
    /// The store responds, but grants nothing, for example because it is full.
    #[error("the store refuses the request: {0}")]
    Refused(String),
    /// The store has stopped responding, for this reason.
    #[error("{0}")]
    Outage(String),
}

impl Obstacle {
    /// Whether another candidate does the work, or is about to.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        matches!(self, Self::Held | Self::KeptForOthers)
    }
}

//! What an application sees of a contest.

/// The phase of a contest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Not contending.
    Observing,
    /// Contending, not leading.
    Waiting,
    /// Leading.
    Leading,
    /// Leaving, handing over or withdrawing; the work has stopped.
    Stopping,
    /// The tenure was lost, so the process must not act any more; the work may still be stopping.
    Lost,
}

/// How a tenure was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// The lease expired by this process's own clock.
    Expired,
    /// The store reported that the session is not open.
    SessionGone,
    /// An operator revoked the tenure.
    Evicted,
    /// The store reported that the tenure has ended.
    Ended,
    /// The leader resigned. The contender never emits this variant: it is for applications that
    /// still have a handle to that tenure.
    Resigned,
}

impl Loss {
    /// The loss as one lower-case word.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::SessionGone => "session_gone",
            Self::Evicted => "evicted",
            Self::Ended => "ended",
            Self::Resigned => "resigned",
        }
    }
}

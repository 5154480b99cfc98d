//! The timeouts of a relay.

use core::time::Duration;

/// A relay's intervals and timeouts.
#[derive(Debug, Clone, Copy)]
pub struct RelayTimeouts {
    /// Maximum interval between keepalives.
    pub every: Duration,
    /// Maximum staleness: older cached state is reported as unknown.
    pub limit: Duration,
    /// Request timeout.
    pub request_timeout: Duration,
}

impl RelayTimeouts {
    /// Derives the relay's timeouts from the quorum's election timeout.
    #[must_use]
    pub fn of(election_timeout: Duration) -> Self {
        let every = election_timeout * 2;
        Self { every, limit: every * 3, request_timeout: Duration::from_secs(5) }
    }
}

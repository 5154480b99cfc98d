//! Detects an unresponsive store, so that it can be reported to the user.

use core::time::Duration;
use tenure_core::{Moment, timing::Ttl};

/// Bounds for the timeout, which is half the TTL.
const TIMEOUT_BOUNDS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));

/// Tracks whether the store responds in time. It only affects events and logging; no lease depends
/// on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResponseWatchdog {
    /// The store has responded since the last request.
    Idle,
    /// A request is outstanding. Report the store as unresponsive at this time.
    DueAt(Moment),
    Reported,
}

impl ResponseWatchdog {
    /// `limit` shortens the timeout, within its bounds.
    pub(super) fn on_request(&mut self, ttl: Ttl, limit: Option<Moment>, now: Moment) {
        if *self == Self::Idle {
            let timeout = limit.map_or(Duration::MAX, |limit| limit.since(now)).min(ttl.get() / 2);
            *self = Self::DueAt(now + timeout.clamp(TIMEOUT_BOUNDS.0, TIMEOUT_BOUNDS.1));
        }
    }

    /// Returns whether this response ends a reported outage.
    pub(super) fn on_response(&mut self) -> bool {
        core::mem::replace(self, Self::Idle) == Self::Reported
    }

    pub(super) fn next_deadline(self) -> Option<Moment> {
        match self {
            Self::DueAt(deadline) => Some(deadline),
            Self::Idle | Self::Reported => None,
        }
    }
}

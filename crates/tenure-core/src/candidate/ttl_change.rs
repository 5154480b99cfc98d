//! Changing a session's ttl safely.
//!
//! To increase it, send the request first. Only renewals *sent after* the store has confirmed it
//! use the longer ttl.
//!
//! To decrease it, use the shorter ttl immediately, even for renewals in flight. The current
//! deadline stays valid. Once renewals with the shorter ttl have reached that deadline, nothing
//! depends on the longer one, and the request is sent. So a deadline never moves back, and a
//! process that has copied one does not act for too long.
//!
//! **Invariant:** at all times, whatever happened to an unanswered request, every local deadline is
//! covered by an acknowledged renewal with a ttl that the store grants. One request is in flight at
//! a time, and requests are numbered, so a delayed duplicate of an older one has no effect.

use crate::timing::Ttl;

/// A request to change the ttl.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TtlChange {
    pub(super) ttl: Ttl,
    /// The sequence number within the session, from 1.
    pub(super) number: u32,
}

#[derive(Debug)]
pub(super) struct TtlState {
    /// The ttl last confirmed by the store.
    granted: Ttl,
    /// The ttl used for deadlines. Never more than the store grants.
    effective: Ttl,
    /// The ttl of the pending request.
    requested: Option<Ttl>,
    requests: u32,
    /// The store does not support ttl changes.
    refused: bool,
}

impl TtlState {
    pub(super) fn new(ttl: Ttl) -> Self {
        Self { granted: ttl, effective: ttl, requested: None, requests: 0, refused: false }
    }

    pub(super) fn effective(&self) -> Ttl {
        self.effective
    }

    /// Advances towards the target ttl. `covered` returns whether the current deadline would also
    /// be valid with the given ttl.
    pub(super) fn next(
        &mut self,
        target: Ttl,
        covered: impl FnOnce(Ttl) -> bool,
    ) -> Option<TtlChange> {
        if self.requested.is_some() || self.refused {
            return None;
        }
        self.effective = target.min(self.granted);
        if target == self.granted || (target < self.granted && !covered(target)) {
            return None;
        }
        self.requested = Some(target);
        self.requests += 1;
        Some(TtlChange { ttl: target, number: self.requests })
    }

    /// Handles the store's response to the pending request.
    pub(super) fn on_response(&mut self, accepted: bool) {
        let Some(requested) = self.requested.take() else { return };
        if accepted {
            (self.granted, self.effective) = (requested, requested);
        } else {
            self.refused = true;
            self.effective = self.effective.min(self.granted);
        }
    }
}

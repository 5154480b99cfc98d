//! What the store has reported about one election, and how far that can still be trusted.
//!
//! *Followers* are the callers of `StoreAdapter::follow`, not Raft followers.

use alloc::string::String;
use core::{mem::take, time::Duration};

use super::super::ElectionState;
use crate::{Moment, Observation, Revision, SessionId, Token, View};

#[derive(Debug)]
pub(super) struct Report {
    pub(super) state: ElectionState,
    received_at: Moment,
}

impl Report {
    pub(super) fn observation(&self, now: Moment) -> Observation {
        let holder = self.state.holder.as_ref();
        Observation {
            view: holder.map_or(View::Vacant, |(_, leader)| View::Led(leader.clone())),
            revision: self.state.revision,
            age: now.since(self.received_at),
            reason: None,
        }
    }
}

/// How the store's reports compare with the highest revision that is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Order {
    #[default]
    Current,
    /// All reports since this moment were below that revision.
    Behind { since: Moment },
    /// The store was restored from a backup, so its next report counts even with a lower revision.
    Restored,
}

#[derive(Debug, Default)]
pub(super) struct ReportTracker {
    last: Option<Report>,
    /// Followers must not be given `last`. They get the next report instead, even if it is the same.
    is_outdated: bool,
    /// Followers were notified that the state is unknown.
    pub(super) is_unknown: bool,
    /// Reports below this revision are ignored.
    min_revision: Revision,
    order: Order,
}

impl ReportTracker {
    /// Records a state from the store. Returns whether it is news to followers.
    pub(super) fn record(&mut self, state: ElectionState, now: Moment) -> bool {
        // Ignore a response that arrived out of order.
        if self.order != Order::Restored && state.revision < self.min_revision {
            self.order = Order::Behind { since: self.behind_since().unwrap_or(now) };
            return false;
        }
        self.order = Order::Current;
        self.min_revision = state.revision;
        let was_unknown = take(&mut self.is_unknown);
        let changed = take(&mut self.is_outdated)
            || was_unknown
            || self.last.as_ref().is_none_or(|last| {
                last.state.holder != state.holder || last.state.revision != state.revision
            });
        self.last = Some(Report { state, received_at: now });
        changed
    }

    /// Called when our tenure was renewed, which makes the last report fresh again without a read.
    ///
    /// While the store is behind, its reports are ignored, so the last one may not name this tenure
    /// and the contender may not know of it. The report is then left to age, and polls go on until
    /// they reveal the tenure or end the session.
    pub(super) fn on_renewed(&mut self, now: Moment) {
        let is_behind = self.behind_since().is_some();
        if let Some(last) = self.last.as_mut().filter(|_| !is_behind) {
            last.received_at = now;
        }
    }

    /// The tenure with this token has ended, and the new holder is unknown.
    pub(super) fn on_lost(&mut self, token: Token) {
        self.min_revision = self.revision_with(token);
        self.last = None;
        self.is_unknown = true;
    }

    /// Accepts the store's next report, whatever its revision.
    pub(super) fn on_restored(&mut self) {
        self.order = Order::Restored;
        self.is_outdated = true;
    }

    pub(super) fn mark_outdated(&mut self) {
        self.is_outdated = true;
    }

    /// The last state, even if it is outdated.
    pub(super) fn last_state(&self) -> Option<&ElectionState> {
        self.last.as_ref().map(|last| &last.state)
    }

    pub(super) fn last_holder(&self) -> Option<SessionId> {
        self.last_state()?.holder.as_ref().map(|(session, _)| *session)
    }

    /// The last report, unless it is outdated.
    pub(super) fn current(&self) -> Option<&Report> {
        self.last.as_ref().filter(|_| !self.is_outdated)
    }

    pub(super) fn received_at(&self) -> Option<Moment> {
        self.last.as_ref().map(|last| last.received_at)
    }

    /// The highest known revision, given that a tenure with this token has existed.
    pub(super) fn revision_with(&self, token: Token) -> Revision {
        self.min_revision.max(Revision::new(token.get()))
    }

    pub(super) fn behind_since(&self) -> Option<Moment> {
        match self.order {
            Order::Behind { since } => Some(since),
            Order::Current | Order::Restored => None,
        }
    }

    pub(super) fn is_behind_for(&self, time: Duration, now: Moment) -> bool {
        self.behind_since().is_some_and(|since| since + time <= now)
    }

    pub(super) fn unknown_observation(&self, reason: &str, now: Moment) -> Observation {
        Observation {
            view: View::Unknown,
            revision: self.min_revision,
            age: self.received_at().map_or(Duration::ZERO, |at| now.since(at)),
            reason: Some(String::from(reason)),
        }
    }
}

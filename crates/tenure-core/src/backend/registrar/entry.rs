//! The adapter's state for one election.

use alloc::string::String;

use core::time::Duration;

use super::{
    super::{Bid, ElectionUpdate, Hold, Holding},
    StoreOperation,
};
use crate::{
    CandidateId, ElectionName, Moment, RequestId, Revision, SessionId, Sighting, Token, View,
    candidate::Seen, timing::Ttl,
};

/// A pending request to end a candidacy. It is answered when the store confirms it.
#[derive(Debug, Clone)]
pub(super) enum Ending {
    Withdraw { request: RequestId },
    Release { request: RequestId, hold: Hold, successor: Option<CandidateId> },
}

/// The latest state reported by the store, and when it was received.
#[derive(Debug)]
struct LastReport {
    holding: Holding,
    received_at: Moment,
}

/// The next operation for an election.
#[derive(Debug)]
pub(super) enum Task {
    Acquire(Bid),
    Withdraw(Bid),
    Release(Hold, Option<CandidateId>),
    Read,
}

#[derive(Debug)]
pub(super) struct Entry {
    /// Since when the election is followed.
    pub(super) followed: Option<Moment>,
    pub(super) bid: Option<Bid>,
    /// The pending campaign request.
    pub(super) campaign: Option<RequestId>,
    /// The current session's token, and the number of the step that last confirmed it.
    pub(super) held: Option<(Token, u64)>,
    pub(super) ending: Option<Ending>,
    /// A step for the election is in flight.
    pub(super) busy: bool,
    /// The acquisition is queued, because too many others are in flight.
    pub(super) queued: bool,
    /// The election changed while a step was in flight.
    pub(super) dirty: bool,
    /// After a handover: until when other candidates go first, and the session that handed over,
    /// which the last report may still name as the holder.
    pub(super) deferred_until: Option<(Moment, SessionId)>,
    /// The store refuses acquisitions, so the next step reads who leads instead.
    pub(super) needs_read: bool,
    last_report: Option<LastReport>,
    /// This process has released its tenure since `last_report` was reported, so that is out of date.
    pub(super) released: bool,
    /// Followers were notified that the state is unknown.
    pub(super) reported_unknown: bool,
    /// The tenure whose holder is asked to hand over.
    pub(super) handover: Option<Token>,
    min_revision: Revision,
}

impl Entry {
    pub(super) fn new() -> Self {
        Self {
            followed: None,
            bid: None,
            campaign: None,
            held: None,
            ending: None,
            busy: false,
            queued: false,
            dirty: false,
            deferred_until: None,
            needs_read: false,
            last_report: None,
            released: false,
            reported_unknown: false,
            handover: None,
            min_revision: Revision::default(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.followed.is_none() && self.bid.is_none() && self.ending.is_none() && !self.busy
    }

    pub(super) fn held_token(&self) -> Option<Token> {
        self.held.map(|(token, _)| token)
    }

    /// Clears the holds and requests of a session that has ended.
    pub(super) fn reset_session_state(&mut self) {
        self.bid = None;
        self.campaign = None;
        self.held = None;
        self.ending = None;
        self.deferred_until = None;
    }

    /// What to do next, if anything.
    pub(super) fn next_task(&mut self, now: Moment) -> Option<Task> {
        if self.busy {
            self.dirty = true;
            return None;
        }
        if let (Some(ending), Some(bid)) = (&self.ending, &self.bid) {
            return Some(match ending {
                Ending::Withdraw { .. } => Task::Withdraw(bid.clone()),
                Ending::Release { hold, successor, .. } => {
                    Task::Release(hold.clone(), successor.clone())
                }
            });
        }
        if let Some((until, old_leader)) = self.deferred_until
            && (until <= now || self.is_led_by_other(old_leader))
        {
            self.deferred_until = None;
        }
        match &self.bid {
            Some(bid)
                if self.held.is_none() && self.deferred_until.is_none() && !self.needs_read =>
            {
                Some(Task::Acquire(bid.clone()))
            }
            _ => (self.followed.is_some() || self.bid.is_some()).then_some(Task::Read),
        }
    }

    fn is_led_by_other(&self, session: SessionId) -> bool {
        let holder =
            self.last_report.as_ref().and_then(|last_report| last_report.holding.holder.as_ref());
        holder.is_some_and(|(holder, _)| *holder != session)
    }

    /// Records the state reported by the store. Returns whether it changed.
    pub(super) fn record_state(&mut self, holding: Holding, now: Moment) -> bool {
        // Ignore a response that arrived out of order.
        if holding.revision < self.min_revision {
            return false;
        }
        self.min_revision = holding.revision;
        let changed = core::mem::take(&mut self.released)
            || self.reported_unknown
            || self.last_report.as_ref().is_none_or(|last_report| {
                last_report.holding.holder != holding.holder
                    || last_report.holding.revision != holding.revision
            });
        self.reported_unknown = false;
        self.last_report = Some(LastReport { holding, received_at: now });
        changed
    }

    /// Records that a renewal including this hold was acknowledged.
    pub(super) fn renewed(&mut self, step: u64, now: Moment) {
        if let Some((_, confirmed)) = &mut self.held {
            *confirmed = step.max(*confirmed);
        }
        if let Some(last_report) = &mut self.last_report {
            last_report.received_at = now;
        }
    }

    /// Records that the current session lost the election. The new holder is unknown.
    pub(super) fn lapse(
        &mut self,
        election: &ElectionName,
        token: Token,
        now: Moment,
    ) -> ElectionUpdate {
        self.held = None;
        self.bid = None;
        self.min_revision = self.min_revision.max(Revision::new(token.get()));
        self.last_report = None;
        self.reported_unknown = true;
        let mut update = self.unknown(election, "this session does not hold it any more", now);
        let seen =
            Seen { revision: self.min_revision, holder: None, handover: false, revoked: false };
        update.seen = Some(seen);
        update
    }

    /// When the store last reported the election's state.
    pub(super) fn reported_at(&self) -> Option<Moment> {
        self.last_report.as_ref().map(|last_report| last_report.received_at)
    }

    /// When the state must be reported as unknown.
    pub(super) fn stale_at(&self, ttl: Duration) -> Option<Moment> {
        let since = self.followed.filter(|_| !self.reported_unknown)?;
        // Also applies if the store has never responded.
        Some(self.last_report.as_ref().map_or(since, |last_report| last_report.received_at) + ttl)
    }

    /// A held election needs no polling while renewals succeed: renewals confirm it, and hints
    /// report its loss.
    pub(super) fn no_poll_until(&self, ttl: Duration) -> Option<Moment> {
        let can_skip_poll =
            self.held.is_some() && self.ending.is_none() && !self.dirty && !self.busy;
        let last_report = self.last_report.as_ref().filter(|_| can_skip_poll)?;
        Some(last_report.received_at + ttl)
    }

    /// When to ask again.
    pub(super) fn next_poll_delay(&self, poll_interval: Duration) -> Duration {
        let hint = self.last_report.as_ref().and_then(|last_report| last_report.holding.again);
        hint.map_or(poll_interval, |hint| hint.clamp(Duration::from_millis(1), poll_interval))
    }

    /// The update for the contender and observers. A hold that no step of the current session
    /// confirmed is hidden from the contender, because its lease may be shorter than the session's.
    /// Such a hold may also be unwanted: an abandoned acquisition can take effect later.
    pub(super) fn to_update(
        &self,
        election: &ElectionName,
        session: Option<SessionId>,
        now: Moment,
    ) -> Option<ElectionUpdate> {
        let LastReport { holding, received_at } =
            self.last_report.as_ref().filter(|_| !self.released)?;
        let holder = holding.holder.as_ref();
        let view = holder.map_or(View::Vacant, |(_, leader)| View::Led(leader.clone()));
        let sighting = Sighting {
            view,
            revision: holding.revision,
            age: now.since(*received_at),
            reason: None,
        };
        let holder = holder.map(|(session, leader)| (*session, leader.token));
        let own = holder.filter(|(holder, _)| Some(*holder) == session);
        let confirmed = own.is_none_or(|(_, token)| self.held_token() == Some(token));
        let seen = confirmed.then_some(Seen {
            revision: holding.revision,
            holder,
            handover: holder.is_some_and(|(_, token)| self.handover == Some(token)),
            revoked: false,
        });
        Some(ElectionUpdate { election: election.clone(), sighting, seen })
    }

    /// The update for followers when the store has not responded for too long.
    pub(super) fn unknown(
        &self,
        election: &ElectionName,
        reason: &str,
        now: Moment,
    ) -> ElectionUpdate {
        let received_at = self.last_report.as_ref().map(|last_report| last_report.received_at);
        let sighting = Sighting {
            view: View::Unknown,
            revision: self.min_revision,
            age: received_at.map_or(Duration::ZERO, |received_at| now.since(received_at)),
            reason: Some(String::from(reason)),
        };
        ElectionUpdate { election: election.clone(), sighting, seen: None }
    }

    /// The release step, if the contender has given up this tenure.
    pub(super) fn release(&self) -> Option<StoreOperation> {
        let Some(Ending::Release { hold, successor, .. }) = &self.ending else { return None };
        Some(StoreOperation::Release { hold: hold.clone(), successor: successor.clone() })
    }

    /// The queue position last reported by the store.
    pub(super) fn position(&self) -> u32 {
        self.last_report.as_ref().map_or(1, |last_report| last_report.holding.position)
    }

    /// The hold to include in a renewal.
    pub(super) fn hold(&self, election: &ElectionName, ttl: Ttl) -> Option<Hold> {
        let bid = self.bid.as_ref().filter(|_| self.ending.is_none())?;
        let token = self.held_token()?;
        Some(Hold { session: bid.session, election: election.clone(), token, ttl })
    }
}

//! The store adapter's state for one election.

use alloc::string::String;

use core::time::Duration;

use super::{
    super::{AcquireRequest, ElectionState, ElectionUpdate, HeldLease, LeaderRequest},
    StoreOperation,
    lock_queue::QueueState,
    standby::Listing,
};
use crate::{
    CandidateId, ElectionName, Moment, Observation, RequestId, Revision, SessionId, Token, View,
    candidate::HolderStatus, timing::Ttl,
};

/// A pending request to end a candidacy. It is answered when the store confirms it.
#[derive(Debug, Clone)]
pub(super) enum PendingEnd {
    Withdraw { request: RequestId },
    Release { request: RequestId, hold: HeldLease, successor: Option<CandidateId> },
}

/// The latest state reported by the store, and when it was received.
#[derive(Debug)]
struct LastReport {
    state: ElectionState,
    /// The lock is free, but other waiters go first.
    is_kept_for_others: bool,
    received_at: Moment,
}

/// The next operation for an election.
#[derive(Debug)]
pub(super) enum Task {
    Acquire(AcquireRequest),
    Withdraw(AcquireRequest),
    Release(HeldLease, Option<CandidateId>),
    Read,
}

#[derive(Debug)]
pub(super) struct ElectionEntry {
    /// Since when the election is followed.
    pub(super) followed_since: Option<Moment>,
    /// The acquire request, while this process is a candidate.
    pub(super) acquire: Option<AcquireRequest>,
    /// The pending campaign request.
    pub(super) pending_campaign: Option<RequestId>,
    /// The current session's token, and the id of the store operation that last confirmed it.
    pub(super) held_tenure: Option<(Token, u64)>,
    pub(super) pending_end: Option<PendingEnd>,
    /// A store operation for the election is in flight.
    pub(super) is_in_flight: bool,
    /// The acquisition is queued, because too many others are in flight.
    pub(super) is_queued: bool,
    /// The election changed while an operation was in flight.
    pub(super) is_dirty: bool,
    /// After a handover: until when other candidates go first, and the session that handed over,
    /// which the last report may still name as the holder.
    pub(super) deferred_until: Option<(Moment, SessionId)>,
    /// The store refuses acquisitions, so the next operation reads who leads instead.
    pub(super) needs_read: bool,
    last_report: Option<LastReport>,
    /// This process has released its tenure since `last_report` arrived.
    pub(super) is_report_outdated: bool,
    /// Followers were notified that the state is unknown.
    pub(super) reported_unknown: bool,
    /// An operator's latest request, and the token of the tenure that it names.
    pub(super) request: Option<(Token, LeaderRequest)>,
    pub(super) listing: Option<Listing>,
    pub(super) queue: QueueState,
    /// The operation in flight is a read in place of an acquisition.
    pub(super) is_polling_by_read: bool,
    min_revision: Revision,
    /// Since when the store has reported only states older than `min_revision`.
    pub(super) behind_since: Option<Moment>,
    /// The store was restored, so its next report counts even if it is older.
    accepts_older_report: bool,
}

impl ElectionEntry {
    pub(super) fn new() -> Self {
        Self {
            followed_since: None,
            acquire: None,
            pending_campaign: None,
            held_tenure: None,
            pending_end: None,
            is_in_flight: false,
            is_queued: false,
            is_dirty: false,
            deferred_until: None,
            needs_read: false,
            last_report: None,
            is_report_outdated: false,
            reported_unknown: false,
            request: None,
            listing: None,
            queue: QueueState::default(),
            is_polling_by_read: false,
            min_revision: Revision::default(),
            behind_since: None,
            accepts_older_report: false,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.followed_since.is_none()
            && self.acquire.is_none()
            && self.pending_end.is_none()
            && !self.is_in_flight
    }

    pub(super) fn held_token(&self) -> Option<Token> {
        self.held_tenure.map(|(token, _)| token)
    }

    pub(super) fn request_for(&self, token: Token) -> Option<&LeaderRequest> {
        self.request.as_ref().filter(|(named, _)| *named == token).map(|(_, request)| request)
    }

    /// Whether the held tenure is evicted.
    pub(super) fn is_revoked(&self) -> bool {
        self.held_token().and_then(|token| self.request_for(token)) == Some(&LeaderRequest::Evict)
    }

    /// The held tenure, unless the contender no longer relies on it.
    pub(super) fn active_tenure(&self) -> Option<(Token, u64)> {
        self.held_tenure.filter(|_| self.pending_end.is_none() && !self.is_revoked())
    }

    /// Clears the tenure and the requests of a session that has ended.
    pub(super) fn reset_session_state(&mut self) {
        self.acquire = None;
        self.pending_campaign = None;
        self.held_tenure = None;
        self.pending_end = None;
        self.deferred_until = None;
        self.request = None;
    }

    /// What to do next, if anything.
    pub(super) fn next_task(&mut self, now: Moment) -> Option<Task> {
        if self.is_in_flight {
            self.is_dirty = true;
            return None;
        }
        if let (Some(pending_end), Some(acquire)) = (&self.pending_end, &self.acquire) {
            return Some(match pending_end {
                PendingEnd::Withdraw { .. } => Task::Withdraw(acquire.clone()),
                PendingEnd::Release { hold, successor, .. } => {
                    Task::Release(hold.clone(), successor.clone())
                }
            });
        }
        if let Some((until, old_leader)) = self.deferred_until
            && (until <= now || self.is_led_by_other(old_leader))
        {
            self.deferred_until = None;
        }
        match &self.acquire {
            Some(acquire)
                if self.held_tenure.is_none()
                    && self.deferred_until.is_none()
                    && !self.needs_read =>
            {
                Some(Task::Acquire(acquire.clone()))
            }
            _ => (self.followed_since.is_some() || self.acquire.is_some()).then_some(Task::Read),
        }
    }

    /// Whether the last report shows that an acquisition would be refused.
    pub(super) fn is_held_by_other_process(&self) -> bool {
        let holder = self.last_report.as_ref().and_then(|it| it.state.holder.as_ref());
        holder
            .zip(self.acquire.as_ref())
            .is_some_and(|((it, _), own)| it.process != own.session.process)
    }

    pub(super) fn has_reported_vacancy(&self, revision: Revision) -> bool {
        self.last_report
            .as_ref()
            .is_some_and(|it| it.state.holder.is_none() && it.state.revision == revision)
    }

    fn is_led_by_other(&self, session: SessionId) -> bool {
        let holder =
            self.last_report.as_ref().and_then(|last_report| last_report.state.holder.as_ref());
        holder.is_some_and(|(holder, _)| *holder != session)
    }

    /// Ends the deferral if a whole tenure has passed between two polls. Its leader may have reserved
    /// the election for this process, which must then not wait for another poll.
    pub(super) fn end_deferral_after_unseen_tenure(&mut self, state: &ElectionState) {
        let last_report = self.last_report.as_ref().filter(|_| !self.is_report_outdated);
        if state.holder.is_none()
            && last_report
                .is_some_and(|it| it.state.holder.is_none() && it.state.revision < state.revision)
        {
            self.is_dirty |= self.deferred_until.take().is_some();
        }
    }

    /// Records the state reported by the store. Returns whether it changed.
    pub(super) fn record_state(&mut self, state: ElectionState, now: Moment) -> bool {
        // Ignore a response that arrived out of order.
        if !core::mem::take(&mut self.accepts_older_report) && state.revision < self.min_revision {
            self.behind_since.get_or_insert(now);
            return false;
        }
        self.behind_since = None;
        self.min_revision = state.revision;
        let is_kept_for_others = state.holder.is_none() && self.queue.is_behind_others();
        let changed = core::mem::take(&mut self.is_report_outdated)
            || self.reported_unknown
            || self.last_report.as_ref().is_none_or(|last_report| {
                last_report.state.holder != state.holder
                    || last_report.state.revision != state.revision
                    || last_report.is_kept_for_others != is_kept_for_others
            });
        if changed {
            self.queue.changed_at = now;
        }
        self.reported_unknown = false;
        self.last_report = Some(LastReport { state, is_kept_for_others, received_at: now });
        changed
    }

    /// Whether the store has been behind for a whole lease, so that it will not catch up.
    pub(super) fn is_rolled_back(&self, ttl: Duration, now: Moment) -> bool {
        self.behind_since.is_some_and(|since| since + ttl <= now)
    }

    /// Accepts the store's next report, whatever its revision.
    pub(super) fn forget_reports(&mut self) {
        self.accepts_older_report = true;
        self.behind_since = None;
        self.is_report_outdated = true;
    }

    /// Records that a renewal including this tenure was acknowledged.
    pub(super) fn on_renewed(&mut self, operation_id: u64, now: Moment) {
        if let Some((_, confirmed_by)) = &mut self.held_tenure {
            *confirmed_by = operation_id.max(*confirmed_by);
        }
        // A renewal confirms the last report only if that names this tenure. Otherwise the contender
        // may not know of the tenure, and polls must go on until they reveal it or end the session.
        if self.behind_since.is_none()
            && let Some(last_report) = &mut self.last_report
        {
            last_report.received_at = now;
        }
    }

    /// Records that the current session lost the election. The new holder is unknown.
    pub(super) fn mark_lost(
        &mut self,
        election: &ElectionName,
        token: Token,
        now: Moment,
    ) -> ElectionUpdate {
        self.held_tenure = None;
        self.acquire = None;
        self.min_revision = self.min_revision.max(Revision::new(token.get()));
        self.last_report = None;
        self.reported_unknown = true;
        let mut update = self.unknown_update(election, "this session no longer holds it", now);
        let seen = HolderStatus {
            revision: self.min_revision,
            holder: None,
            handover: false,
            revoked: false,
        };
        update.seen = Some(seen);
        update
    }

    /// When the store last reported the election's state.
    pub(super) fn reported_at(&self) -> Option<Moment> {
        self.last_report.as_ref().map(|last_report| last_report.received_at)
    }

    /// When the state must be reported as unknown.
    pub(super) fn stale_at(&self, ttl: Duration) -> Option<Moment> {
        let followed_at = self.followed_since.filter(|_| !self.reported_unknown)?;
        // Also applies if the store has never responded.
        Some(
            self.last_report.as_ref().map_or(followed_at, |last_report| last_report.received_at)
                + ttl,
        )
    }

    /// A held election needs no polling while renewals succeed: renewals confirm it, and hints
    /// report its loss.
    pub(super) fn no_poll_until(&self, ttl: Duration) -> Option<Moment> {
        let can_skip_poll = self.active_tenure().is_some()
            && self.behind_since.is_none()
            && !self.is_dirty
            && !self.is_in_flight;
        let last_report = self.last_report.as_ref().filter(|_| can_skip_poll)?;
        Some(last_report.received_at + ttl)
    }

    /// The delay until the next poll of the store.
    pub(super) fn next_poll_delay(&self, poll_interval: Duration) -> Duration {
        let hint = self.last_report.as_ref().and_then(|last_report| last_report.state.again);
        hint.map_or(poll_interval, |hint| hint.max(Duration::from_millis(1)).min(poll_interval))
    }

    /// The update for the contender and observers. A tenure that no operation of the current
    /// session confirmed is hidden from the contender, because its lease may be shorter than the
    /// session's. Such a tenure may also be unwanted: an abandoned acquisition can take effect
    /// later.
    pub(super) fn to_update(
        &self,
        election: &ElectionName,
        session: Option<SessionId>,
        now: Moment,
    ) -> Option<ElectionUpdate> {
        let LastReport { state, is_kept_for_others, received_at } =
            self.last_report.as_ref().filter(|_| !self.is_report_outdated)?;
        let holder = state.holder.as_ref();
        let view = holder.map_or(View::Vacant, |(_, leader)| View::Led(leader.clone()));
        let observation = Observation {
            view,
            revision: state.revision,
            age: now.since(*received_at),
            reason: is_kept_for_others.then(|| String::from(Observation::KEPT_FOR_OTHERS)),
        };
        let holder = holder.map(|(session, leader)| (*session, leader.token));
        let own_tenure = holder.filter(|(holder, _)| Some(*holder) == session);
        let is_confirmed = own_tenure.is_none_or(|(_, token)| self.held_token() == Some(token));
        let seen = is_confirmed.then(|| self.holder_status(state.revision, holder));
        Some(ElectionUpdate { election: election.clone(), sighting: observation, seen })
    }

    fn holder_status(
        &self,
        revision: Revision,
        holder: Option<(SessionId, Token)>,
    ) -> HolderStatus {
        let request = holder.and_then(|(_, token)| self.request_for(token));
        HolderStatus {
            revision,
            holder,
            handover: matches!(request, Some(LeaderRequest::Handover(_))),
            revoked: request == Some(&LeaderRequest::Evict),
        }
    }

    /// The update that carries a request for the held tenure. It reaches the contender whatever the
    /// store last reported, because renewals are acknowledged without an evicted tenure.
    pub(super) fn request_update(
        &self,
        election: &ElectionName,
        now: Moment,
    ) -> Option<ElectionUpdate> {
        let token = self.held_token().filter(|token| self.request_for(*token).is_some())?;
        let session = self.acquire.as_ref()?.session;
        let update = self.to_update(election, Some(session), now);
        let update = update.unwrap_or_else(|| {
            self.unknown_update(election, "the store has not reported this tenure", now)
        });
        let revision = self.min_revision.max(Revision::new(token.get()));
        let seen = Some(self.holder_status(revision, Some((session, token))));
        Some(ElectionUpdate { seen, ..update })
    }

    /// The update for followers when the store has not responded for too long.
    pub(super) fn unknown_update(
        &self,
        election: &ElectionName,
        reason: &str,
        now: Moment,
    ) -> ElectionUpdate {
        let received_at = self.last_report.as_ref().map(|last_report| last_report.received_at);
        let observation = Observation {
            view: View::Unknown,
            revision: self.min_revision,
            age: received_at.map_or(Duration::ZERO, |received_at| now.since(received_at)),
            reason: Some(String::from(reason)),
        };
        ElectionUpdate { election: election.clone(), sighting: observation, seen: None }
    }

    /// The release operation, if the contender has given up this tenure.
    pub(super) fn pending_release(&self) -> Option<StoreOperation> {
        let Some(PendingEnd::Release { hold, successor, .. }) = &self.pending_end else {
            return None;
        };
        Some(StoreOperation::Release { hold: hold.clone(), successor: successor.clone() })
    }

    /// The queue position last reported by the store.
    pub(super) fn position(&self) -> u32 {
        self.last_report.as_ref().map_or(1, |last_report| last_report.state.position.max(1))
    }

    /// The held tenure to include in a renewal.
    pub(super) fn tenure_to_renew(&self, election: &ElectionName, ttl: Ttl) -> Option<HeldLease> {
        let (acquire, (token, _)) = self.acquire.as_ref().zip(self.active_tenure())?;
        Some(HeldLease { session: acquire.session, election: election.clone(), token, ttl })
    }
}

//! The store adapter's state for one election.

use core::time::Duration;

use super::{
    super::{AcquireRequest, ElectionState, ElectionUpdate, HeldLease, LeaderRequest},
    StoreOperation, StoreResponse,
    reports::ReportTracker,
    waiter::Waiter,
};
use crate::{
    CandidateId, ElectionName, Moment, RequestId, Revision, SessionId, Token,
    candidate::HolderStatus, timing::Ttl,
};

/// A pending request to end a candidacy. It is answered when the store confirms it.
#[derive(Debug, Clone)]
pub(super) enum PendingEnd {
    Withdraw { request: RequestId },
    Release { request: RequestId, lease: HeldLease, successor: Option<CandidateId> },
}

/// The next operation for an election.
#[derive(Debug)]
pub(super) enum Task {
    Acquire(AcquireRequest),
    Withdraw(AcquireRequest),
    Release(HeldLease, Option<CandidateId>),
    Read,
}

/// This process's candidacy in one election. It ends with the session.
#[derive(Debug, Default)]
pub(super) struct Candidacy {
    /// The acquire request, while this process is a candidate.
    pub(super) acquire: Option<AcquireRequest>,
    pub(super) pending_campaign: Option<RequestId>,
    /// The tenure's token, and the id of the store operation that last confirmed it.
    pub(super) held_tenure: Option<(Token, u64)>,
    pub(super) pending_end: Option<PendingEnd>,
    /// After a handover: until when other candidates go first, and the session that handed over,
    /// which the last report may still name as the holder.
    pub(super) deferred_until: Option<(Moment, SessionId)>,
    /// An operator's latest request, and the token of the tenure that it names.
    pub(super) request: Option<(Token, LeaderRequest)>,
}

#[derive(Debug, Default)]
pub(super) struct ElectionEntry {
    /// `None` while this election is not followed.
    pub(super) followed_since: Option<Moment>,
    pub(super) candidacy: Candidacy,
    pub(super) waiter: Waiter,
    pub(super) reports: ReportTracker,

    // An election has one store operation at a time. These fields select the next one.
    pub(super) is_in_flight: bool,
    /// The response to a release or withdrawal, which counts as in flight until the listing is withdrawn too.
    pub(super) deferred_end: Option<(AcquireRequest, StoreResponse)>,
    /// The operation in flight is a read in place of an acquisition.
    pub(super) is_polling_by_read: bool,
    /// The election is in the adapter's queue of acquisitions. A release or a read may be in flight
    /// meanwhile.
    pub(super) is_queued: bool,
    /// The election may have changed since the last operation was sent, so the next one is due at once.
    pub(super) is_dirty: bool,
    /// The store refuses acquisitions, so the next operation reads who leads instead.
    pub(super) needs_read: bool,
}

impl ElectionEntry {
    pub(super) fn is_idle(&self) -> bool {
        self.followed_since.is_none()
            && self.candidacy.acquire.is_none()
            && self.candidacy.pending_end.is_none()
            && !self.is_in_flight
    }

    /// Whether this process is a candidate that neither leads nor leaves.
    pub(super) fn is_waiting(&self) -> bool {
        let Candidacy { acquire, held_tenure, pending_end, .. } = &self.candidacy;
        acquire.is_some() && held_tenure.is_none() && pending_end.is_none()
    }

    pub(super) fn held_token(&self) -> Option<Token> {
        self.candidacy.held_tenure.map(|(token, _)| token)
    }

    pub(super) fn request_for(&self, token: Token) -> Option<&LeaderRequest> {
        self.candidacy
            .request
            .as_ref()
            .filter(|(named, _)| *named == token)
            .map(|(_, request)| request)
    }

    /// Whether the held tenure is evicted.
    pub(super) fn is_revoked(&self) -> bool {
        self.held_token().and_then(|token| self.request_for(token)) == Some(&LeaderRequest::Evict)
    }

    /// The held tenure, unless the contender no longer relies on it.
    pub(super) fn active_tenure(&self) -> Option<(Token, u64)> {
        self.candidacy
            .held_tenure
            .filter(|_| self.candidacy.pending_end.is_none() && !self.is_revoked())
    }

    /// What to do next, if anything.
    pub(super) fn next_task(&mut self, now: Moment) -> Option<Task> {
        if self.is_in_flight {
            self.is_dirty = true;
            return None;
        }
        if let (Some(pending_end), Some(acquire)) =
            (&self.candidacy.pending_end, &self.candidacy.acquire)
        {
            return Some(match pending_end {
                PendingEnd::Withdraw { .. } => Task::Withdraw(acquire.clone()),
                PendingEnd::Release { lease, successor, .. } => {
                    Task::Release(lease.clone(), successor.clone())
                }
            });
        }
        if let Some((until, old_leader)) = self.candidacy.deferred_until
            && (until <= now || self.reports.last_holder().is_some_and(|it| it != old_leader))
        {
            self.candidacy.deferred_until = None;
        }
        match &self.candidacy.acquire {
            Some(acquire)
                if self.candidacy.held_tenure.is_none()
                    && self.candidacy.deferred_until.is_none()
                    && !self.needs_read =>
            {
                Some(Task::Acquire(acquire.clone()))
            }
            _ => (self.followed_since.is_some() || self.candidacy.acquire.is_some())
                .then_some(Task::Read),
        }
    }

    /// Whether the last report shows that an acquisition would be refused.
    pub(super) fn is_held_by_other_process(&self) -> bool {
        let sessions = self.reports.last_holder().zip(self.candidacy.acquire.as_ref());
        sessions.is_some_and(|(holder, own)| holder.process != own.session.process)
    }

    /// Whether a waiter should follow up this result of a read with an acquisition.
    ///
    /// A read does not show whom a handover names, so any waiter tries if it sees the same vacancy twice.
    pub(super) fn may_have_turn(&self, state: &ElectionState) -> bool {
        match &state.holder {
            Some((holder, _)) => self
                .candidacy
                .acquire
                .as_ref()
                .is_some_and(|it| it.session.process == holder.process),
            None if state.position == 1 => true,
            None => self
                .reports
                .last_state()
                .is_some_and(|last| last.holder.is_none() && last.revision == state.revision),
        }
    }

    /// After a handover, this process defers until another one has led. That tenure may begin and end between
    /// two polls, which then both show a vacancy, the second with a higher revision. End the deferral at once
    /// in that case: the election may now be reserved for this process.
    pub(super) fn end_deferral_after_unseen_tenure(&mut self, state: &ElectionState) {
        let last = self.reports.current().map(|report| &report.state);
        if state.holder.is_none()
            && last.is_some_and(|last| last.holder.is_none() && last.revision < state.revision)
        {
            self.is_dirty |= self.candidacy.deferred_until.take().is_some();
        }
    }

    /// Records the state reported by the store. Returns whether it changed.
    pub(super) fn record_state(&mut self, state: ElectionState, now: Moment) -> bool {
        let changed = self.reports.record(state, now);
        if changed {
            self.waiter.on_lock_changed(now);
        }
        changed
    }

    /// Records that a renewal including this tenure was acknowledged.
    pub(super) fn on_renewed(&mut self, operation_id: u64, now: Moment) {
        if let Some((_, confirmed_by)) = &mut self.candidacy.held_tenure {
            *confirmed_by = operation_id.max(*confirmed_by);
        }
        self.reports.on_renewed(now);
    }

    /// Records that the current session lost the election. The new holder is unknown.
    pub(super) fn mark_lost(
        &mut self,
        election: &ElectionName,
        token: Token,
        now: Moment,
    ) -> ElectionUpdate {
        self.candidacy.held_tenure = None;
        self.candidacy.acquire = None;
        self.reports.on_lost(token);
        let update = self.unknown_update(election, "this session no longer holds it", now);
        let seen = Some(self.holder_status(self.reports.revision_with(token), None));
        ElectionUpdate { seen, ..update }
    }

    /// When the state must be reported as unknown.
    pub(super) fn stale_at(&self, ttl: Duration) -> Option<Moment> {
        let followed_at = self.followed_since.filter(|_| !self.reports.is_unknown)?;
        // Also applies if the store has never responded.
        Some(self.reports.received_at().unwrap_or(followed_at) + ttl)
    }

    /// A held election needs no polling while renewals succeed: renewals confirm it, and hints
    /// report its loss.
    pub(super) fn no_poll_until(&self, ttl: Duration) -> Option<Moment> {
        let can_skip_poll = self.active_tenure().is_some()
            && self.reports.behind_since().is_none()
            && !self.is_dirty
            && !self.is_in_flight;
        Some(self.reports.received_at().filter(|_| can_skip_poll)? + ttl)
    }

    /// The delay until the next poll of the store.
    pub(super) fn next_poll_delay(&self, poll_interval: Duration) -> Duration {
        let hint = self.reports.last_state().and_then(|state| state.again);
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
        let report = self.reports.current()?;
        let holder = report.state.holder.as_ref().map(|(session, leader)| (*session, leader.token));
        let own_tenure = holder.filter(|(holder, _)| Some(*holder) == session);
        let is_confirmed = own_tenure.is_none_or(|(_, token)| self.held_token() == Some(token));
        let seen = is_confirmed.then(|| self.holder_status(report.state.revision, holder));
        Some(ElectionUpdate {
            election: election.clone(),
            observation: report.observation(now),
            seen,
        })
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

    /// The update that carries an operator's request for the held tenure. Renewals leave an evicted tenure
    /// out and still succeed, so the contender must get this update whatever the store last reported.
    pub(super) fn request_update(
        &self,
        election: &ElectionName,
        now: Moment,
    ) -> Option<ElectionUpdate> {
        let token = self.held_token().filter(|token| self.request_for(*token).is_some())?;
        let session = self.candidacy.acquire.as_ref()?.session;
        let update = self.to_update(election, Some(session), now);
        let update = update.unwrap_or_else(|| {
            self.unknown_update(election, "the store has not reported this tenure", now)
        });
        let revision = self.reports.revision_with(token);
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
        let observation = self.reports.unknown_observation(reason, now);
        ElectionUpdate { election: election.clone(), observation, seen: None }
    }

    /// The release operation, if the contender has given up this tenure.
    pub(super) fn pending_release(&self) -> Option<StoreOperation> {
        let Some(PendingEnd::Release { lease, successor, .. }) = &self.candidacy.pending_end else {
            return None;
        };
        Some(StoreOperation::Release { lease: lease.clone(), successor: successor.clone() })
    }

    /// The queue position last reported by the store.
    pub(super) fn position(&self) -> u32 {
        self.reports.last_state().map_or(1, |state| state.position.max(1))
    }

    /// The held tenure to include in a renewal.
    pub(super) fn tenure_to_renew(&self, election: &ElectionName, ttl: Ttl) -> Option<HeldLease> {
        let (acquire, (token, _)) = self.candidacy.acquire.as_ref().zip(self.active_tenure())?;
        Some(HeldLease { session: acquire.session, election: election.clone(), token, ttl })
    }
}

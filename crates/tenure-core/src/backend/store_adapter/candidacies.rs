//! Campaigns, withdrawals and releases, and the store's responses to them.

use alloc::vec::Vec;
use core::time::Duration;

use super::{
    super::{
        AcquireRequest, ElectionState, HeldLease, LeaderRequest, Obstacle, StoreError, StoreEvent,
    },
    StoreAdapter, StoreOperation, StoreResponse,
    entry::PendingEnd,
    operations::PendingOperation,
    waiter::Position,
};
use crate::{
    CandidateId, ElectionName, Moment, RequestId, SessionId, Token,
    ledger::{Outcome, Refusal},
    timing::Ttl,
};

impl StoreAdapter {
    pub(super) fn campaign(&mut self, request: RequestId, acquire: AcquireRequest, now: Moment) {
        let election = acquire.election.clone();
        let entry = self.entry(&election);
        entry.waiter.on_campaign();
        if let Some(superseded) = entry.candidacy.pending_campaign.replace(request) {
            self.refuse(superseded, Refusal::NotCandidate { election: election.clone() });
        }
        let entry = self.entry(&election);
        if let (Some(token), None) = (entry.held_token(), &entry.candidacy.pending_end) {
            entry.candidacy.pending_campaign = None;
            self.emit(StoreEvent::Outcome(request, Outcome::Leading { token }));
            // A contender ignores a request while its campaign is pending.
            return self.emit_request(&election, now);
        }
        if entry.candidacy.pending_end.is_none() {
            entry.candidacy.acquire = Some(acquire);
        }
        // Respond now: a contender cannot withdraw while its campaign is pending.
        if entry.candidacy.deferred_until.is_some() && entry.candidacy.pending_end.is_none() {
            entry.candidacy.pending_campaign = None;
            let obstacle = entry.waiter.on_deferred();
            self.emit_obstacle(&election, obstacle);
            self.emit(StoreEvent::Outcome(request, Outcome::Waiting { position: 1 }));
            self.update_announcement(&election, now);
        }
        self.process_now(&election, now);
    }

    /// Takes a campaign that the store has not answered, which the caller must answer as waiting. The
    /// contender can then withdraw it, even if the store keeps refusing the acquisition.
    pub fn take_pending_campaign(&mut self, election: &ElectionName) -> Option<RequestId> {
        let entry = self.entries.get_mut(election)?;
        entry
            .candidacy
            .pending_campaign
            .take_if(|_| self.policy.has_standbys && entry.candidacy.pending_end.is_none())
    }

    pub(super) fn withdraw(
        &mut self,
        request: RequestId,
        session: SessionId,
        election: &ElectionName,
        now: Moment,
    ) {
        if self.require_session(request, session).is_none() {
            return;
        }
        if self.supersede(request, election) {
            return;
        }
        let entry = self.entry(election);
        if let Some(token) = entry.held_token() {
            let election = election.clone();
            return self.refuse(request, Refusal::Leads { election, token });
        }
        if entry.candidacy.acquire.is_none() {
            self.refuse(request, Refusal::NotCandidate { election: election.clone() });
            return self.remove_if_idle(election);
        }
        entry.candidacy.pending_end = Some(PendingEnd::Withdraw { request });
        self.update_announcement(election, now);
        self.process_now(election, now);
    }

    pub(super) fn release(
        &mut self,
        request: RequestId,
        session: SessionId,
        election: ElectionName,
        token: Token,
        successor: Option<CandidateId>,
        now: Moment,
    ) {
        let Some(ttl) = self.require_session(request, session) else { return };
        if self.entry(&election).held_token() == Some(token) && self.supersede(request, &election) {
            return;
        }
        let entry = self.entry(&election);
        if entry.held_token() != Some(token) || entry.candidacy.pending_end.is_some() {
            let current = entry.held_token();
            return self.refuse(request, Refusal::NotLeader { election, given: token, current });
        }
        let successor = match entry.request_for(token) {
            Some(LeaderRequest::Handover(to)) => successor.or_else(|| to.clone()),
            _ => successor,
        };
        let lease = HeldLease { session, election: election.clone(), token, ttl };
        entry.candidacy.pending_end = Some(PendingEnd::Release { request, lease, successor });
        self.process_now(&election, now);
    }

    /// If a release or withdrawal is already in flight, its result answers the newer request
    /// instead. Refusing that request would make a contender that switches from handing over to
    /// leaving retry in a busy loop until the store responds.
    fn supersede(&mut self, request: RequestId, election: &ElectionName) -> bool {
        let entry = self.entry(election);
        let Some(
            PendingEnd::Release { request: superseded, .. }
            | PendingEnd::Withdraw { request: superseded },
        ) = &mut entry.candidacy.pending_end
        else {
            return false;
        };
        let superseded = core::mem::replace(superseded, request);
        // Also cancel a campaign that was queued behind the handover.
        let campaign = entry.candidacy.pending_campaign.take();
        for request in [Some(superseded), campaign].into_iter().flatten() {
            self.refuse(request, Refusal::NotCandidate { election: election.clone() });
        }
        true
    }

    /// Whether a grant must be renewed before it counts.
    ///
    /// Renewals that were sent while the acquisition was in flight did not include this tenure. Once the
    /// contender knows of the grant, they cannot be acknowledged, so the session loses the time that they
    /// would have added. Renewing the grant first avoids that. It is done if the loss would be half a lease,
    /// or if the process holds other tenures and its ttl is at most `Ttl::OF_JOBS`.
    pub(super) fn should_extend_grant(&self, operation_id: u64) -> bool {
        let Some(session) = self.session.filter(|_| self.policy.confirms_grants) else {
            return false;
        };
        let held_back = self.renewals.count_pending_after(operation_id);
        let lost_time = session.ttl.for_intervals(true).renew_interval() * held_back;
        lost_time >= session.ttl.get() / 2
            || held_back > 0 && self.ttl <= Ttl::OF_JOBS.get() && self.holds_any_tenure()
    }

    fn holds_any_tenure(&self) -> bool {
        self.entries.values().any(|entry| entry.active_tenure().is_some())
    }

    /// Handles the response to an acquisition. A grant is reported to the contender at once, unless it has to
    /// be extended first: for safety (`must_extend`), or to save lease time (`should_extend`).
    pub(super) fn on_acquire_result(
        &mut self,
        operation_id: u64,
        acquire: &AcquireRequest,
        result: &Result<StoreResponse, StoreError>,
        should_extend: bool,
        now: Moment,
    ) {
        let election = &acquire.election;
        // A later renewal that did not include this tenure was already acknowledged.
        let must_extend = self.renewals.acknowledged_operation() > operation_id;
        let poll_interval = self.poll_interval;
        let entry = self.entry(election);
        debug_assert!(entry.is_in_flight, "an entry has one operation in flight at a time");
        entry.is_in_flight = false;
        if entry.candidacy.acquire.as_ref() != Some(acquire) {
            // The request was sent under a session that has ended.
            self.release_late_grant(acquire, result, now);
            return self.process_now(election, now);
        }
        // A refusal shows that the store is reachable, so read the state to keep the followers'
        // view from expiring.
        entry.needs_read = matches!(result, Err(StoreError::Refused { .. }))
            && entry.followed_since.is_some()
            && entry.reports.received_at().is_none_or(|at| at + poll_interval <= now);
        if matches!(result, Err(StoreError::Refused { .. })) {
            // This waiter's place would keep others out, and make the lock look busy to them.
            let withdrawal = entry.waiter.withdraw_place();
            withdrawal.into_iter().for_each(|it| self.announcements.push(it));
            self.set_position(election, Position::Outside, now);
        }
        let Some(state) = result.as_ref().ok().and_then(StoreResponse::state).cloned() else {
            let obstacle = self.entry(election).waiter.on_not_acquired(result);
            self.emit_obstacle(election, obstacle);
            return self.retry_later(election, now);
        };
        let (token, holder_ttl) = (state.token_of(acquire.session), holder_ttl(&state));
        if self.policy.confirms_grants && token.is_some() && !state.is_held_for(acquire) {
            // The request of a former candidate of this session has arrived late, and won. No work
            // runs under that grant, and adopting it would publish the wrong id and value.
            self.entry(election).is_in_flight = true;
            let withdrawal =
                StoreOperation::Withdraw { session: acquire.session, election: election.clone() };
            return self.start_operation(withdrawal, PendingOperation::Discard(acquire.clone()));
        }
        if let Some(token) = token.filter(|_| must_extend || should_extend) {
            return self.extend_grant(acquire.clone(), token, state, now);
        }
        let is_queued = token.is_none() && !matches!(result, Ok(StoreResponse::Blocked(..)));
        let position =
            if is_queued { Position::from_store(state.position) } else { Position::Outside };
        self.set_position(election, position, now);
        if token.is_none() {
            let obstacle = self.entry(election).waiter.on_not_acquired(result);
            self.emit_obstacle(election, obstacle);
        }
        let entry = self.entry(election);
        entry.candidacy.held_tenure = token.map(|token| (token, operation_id));
        let has_changed = entry.record_state(state, now) || token.is_some();
        let outcome = match token {
            Some(token) => Outcome::Leading { token },
            None => Outcome::Waiting { position: entry.position() },
        };
        let campaign = entry.candidacy.pending_campaign.take();
        let withdrawal = entry
            .candidacy
            .pending_end
            .take_if(|ending| token.is_some() && matches!(ending, PendingEnd::Withdraw { .. }));
        // This acquisition stands in for the renewals that were skipped before it was sent. Acknowledge them
        // before reporting the outcome, so that a new tenure starts with the later deadline.
        if self.renewals.has_skipped_before(operation_id) {
            self.acknowledge_renewals(acquire.session, operation_id);
        }
        self.update_announcement(election, now);
        if let (Some(token), Some(PendingEnd::Withdraw { request })) = (token, withdrawal) {
            self.refuse(request, Refusal::Leads { election: election.clone(), token });
        } else if let Some(campaign) = campaign {
            self.emit(StoreEvent::Outcome(campaign, outcome));
        }
        if has_changed {
            self.emit_update(election, now);
        }
        self.recover_from_rollback(election, holder_ttl, now);
        self.schedule_poll(election, now);
    }

    /// Extends a grant, so that it lasts as long as the last acknowledged renewal promises. Usually a second
    /// acquisition does that. If the store's requests can overtake each other, that one could be too late
    /// again, so the grant is renewed instead.
    fn extend_grant(
        &mut self,
        acquire: AcquireRequest,
        token: Token,
        grant: ElectionState,
        now: Moment,
    ) {
        let AcquireRequest { session, election, ttl, .. } = acquire.clone();
        if !self.policy.confirms_grants {
            // The grant was not recorded, so the next task is that second acquisition.
            return self.process_now(&election, now);
        }
        self.entry(&election).is_in_flight = true;
        let leases = Vec::from([HeldLease { session, election, token, ttl }]);
        self.start_operation(
            StoreOperation::Renew { session, leases },
            PendingOperation::Confirm(acquire, grant),
        );
    }

    pub(super) fn emit_obstacle(&mut self, election: &ElectionName, obstacle: Option<Obstacle>) {
        if let Some(obstacle) = obstacle {
            self.emit(StoreEvent::Obstructed(election.clone(), obstacle));
        }
    }

    /// Handles the response to a release or a withdrawal.
    ///
    /// A process may exit as soon as it has that result, or contend again. Its former place would then block
    /// others, or give it another turn. So the result waits until the place is withdrawn.
    pub(super) fn on_end_result(
        &mut self,
        acquire: AcquireRequest,
        result: Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        let election = &acquire.election.clone();
        if let Ok(response) = &result
            && self.announcements.is_withdrawing(election)
        {
            self.entry(election).deferred_end = Some((acquire, response.clone()));
            return;
        }
        // After a handover, stay out of the election until the successor has polled. That can take half a
        // lease, plus the time for the response.
        let margin = if self.policy.has_standbys { self.retry_delay } else { Duration::ZERO };
        let deferred_until = now + self.ttl / 2 + margin;
        let defers_to_successor = self.policy.defers_after_handover;
        let entry = self.entry(election);
        debug_assert!(entry.is_in_flight, "an entry has one operation in flight at a time");
        entry.is_in_flight = false;
        if entry.candidacy.acquire.as_ref() != Some(&acquire) {
            return self.process_now(election, now);
        }
        let Ok(response) = result else { return self.retry_later(election, now) };
        let Some(ending) = entry.candidacy.pending_end.take() else { return };
        if entry.candidacy.pending_campaign.is_none() {
            entry.candidacy.acquire = None;
        }
        let (request, outcome) = match ending {
            PendingEnd::Withdraw { request } => (request, Outcome::Done),
            PendingEnd::Release { request, lease, successor } => {
                entry.candidacy.held_tenure = None;
                entry.reports.mark_outdated();
                let should_defer = (successor.is_some() && defers_to_successor)
                    || entry.request_for(lease.token).is_some();
                entry.candidacy.deferred_until =
                    should_defer.then_some((deferred_until, lease.session));
                let given = lease.token;
                let election = election.clone();
                match response {
                    StoreResponse::Released(false) => (
                        request,
                        Outcome::Refused(Refusal::NotLeader { election, given, current: None }),
                    ),
                    _ => (request, Outcome::Done),
                }
            }
        };
        self.emit(StoreEvent::Outcome(request, outcome));
        self.process_now(election, now);
    }

    /// Handles the result of a read: detects a lost tenure, reports any change, and schedules the next poll.
    pub(super) fn on_election_state(
        &mut self,
        election: &ElectionName,
        state: ElectionState,
        now: Moment,
    ) {
        if self.acquires_after_read(election, &state, now) {
            return;
        }
        let (session, policy) = (self.session_id(), self.policy);
        let entry = self.entry(election);
        if policy.has_clock_revisions {
            entry.end_deferral_after_unseen_tenure(&state);
        }
        if let Some(token) = entry.held_token()
            && entry.candidacy.pending_end.is_none()
            && state.revision.get() >= token.get()
            && session.and_then(|session| state.token_of(session)) != Some(token)
        {
            let update = entry.mark_lost(election, token, now);
            self.emit(StoreEvent::Seen(update.into()));
        }
        let holder_ttl = holder_ttl(&state);
        if self.entry(election).record_state(state, now) {
            self.emit_update(election, now);
        }
        // If this read stood in for an acquisition and no other process holds the election, acquire at once.
        // For a waiter with a place in the queue, `acquires_after_read` has already decided that.
        let has_place = self.has_place(election);
        let entry = self.entry(election);
        entry.is_dirty |=
            entry.is_polling_by_read && !has_place && !entry.is_held_by_other_process();
        self.recover_from_rollback(election, holder_ttl, now);
        self.schedule_poll(election, now);
    }

    /// Accepts the lower revisions of a store that was restored from a backup. The contender remembers
    /// revisions and tokens until its session ends, so this ends the session.
    fn recover_from_rollback(
        &mut self,
        election: &ElectionName,
        holder_ttl: Option<Duration>,
        now: Moment,
    ) {
        let ttl = self.ttl;
        let entry = self.entry(election);
        // A store that has been behind for a whole lease will not catch up.
        if !entry.reports.is_behind_for(ttl, now) {
            return;
        }
        // Ending the session costs all its other tenures. Where revisions follow the clock, the next
        // grant usually catches up, so a waiter waits for that. It gives up only if the restored holder
        // has outlasted its own lease, and so is alive.
        let has_live_holder =
            holder_ttl.is_some_and(|it| entry.reports.is_behind_for(ttl + it, now));
        let is_waiting = !has_live_holder
            && entry.candidacy.acquire.is_some()
            && entry.candidacy.held_tenure.is_none();
        if self.policy.has_clock_revisions && is_waiting && self.holds_any_tenure() {
            return;
        }
        self.entries.values_mut().for_each(|entry| entry.reports.on_restored());
        if let Some(session) = self.session_id() {
            self.on_session_gone(session, now);
        }
    }
}

fn holder_ttl(state: &ElectionState) -> Option<Duration> {
    state.holder.as_ref().map(|(_, leader)| leader.ttl.get())
}

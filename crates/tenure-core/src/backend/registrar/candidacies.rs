//! Campaigns, withdrawals and releases, and the store's responses to them.

use alloc::vec::Vec;

use super::{
    super::{Bid, Hold, Holding, StoreError, StoreEvent},
    StoreAdapter, StoreResponse,
    entry::Ending,
};
use crate::{
    CandidateId, ElectionName, Moment, RequestId, SessionId, Token,
    ledger::{Outcome, Refusal},
};

impl StoreAdapter {
    pub(super) fn campaign(&mut self, request: RequestId, bid: Bid, now: Moment) {
        let election = bid.election.clone();
        let entry = self.entry(&election);
        if let Some(older) = entry.campaign.replace(request) {
            // The newer campaign supersedes the older one.
            self.refuse(older, Refusal::NotCandidate { election: election.clone() });
        }
        let entry = self.entry(&election);
        if let (Some(token), None) = (entry.held_token(), &entry.ending) {
            entry.campaign = None;
            return self.emit(StoreEvent::Outcome(request, Outcome::Leading { token }));
        }
        if entry.ending.is_none() {
            entry.bid = Some(bid);
        }
        // Respond now: a contender cannot withdraw while its campaign is pending.
        if entry.deferred_until.is_some() && entry.ending.is_none() {
            entry.campaign = None;
            self.emit(StoreEvent::Outcome(request, Outcome::Waiting { position: 1 }));
        }
        self.process_now(&election, now);
    }

    /// The store has a request that the holder of this tenure hand over. If that is this process, it
    /// lets others go first after its release, for up to half a lease.
    pub fn handover_requested(&mut self, election: &ElectionName, token: Token, now: Moment) {
        let Some(entry) = self.entries.get_mut(election) else { return };
        if entry.handover.replace(token) != Some(token) && entry.held_token() == Some(token) {
            self.emit_update(election, now);
        }
    }

    pub(super) fn withdraw(
        &mut self,
        request: RequestId,
        session: SessionId,
        election: &ElectionName,
        now: Moment,
    ) {
        if self.ttl_of(request, session).is_none() {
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
        if entry.bid.is_none() {
            self.refuse(request, Refusal::NotCandidate { election: election.clone() });
            return self.remove_if_idle(election);
        }
        entry.ending = Some(Ending::Withdraw { request });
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
        let Some(ttl) = self.ttl_of(request, session) else { return };
        if self.entry(&election).held_token() == Some(token) && self.supersede(request, &election) {
            return;
        }
        let entry = self.entry(&election);
        if entry.held_token() != Some(token) || entry.ending.is_some() {
            let current = entry.held_token();
            return self.refuse(request, Refusal::NotLeader { election, given: token, current });
        }
        let hold = Hold { session, election: election.clone(), token, ttl };
        entry.ending = Some(Ending::Release { request, hold, successor });
        self.process_now(&election, now);
    }

    /// If a release or withdrawal is already in flight, its result answers the newer request
    /// instead. Refusing that request would make a contender that switches from handing over to
    /// leaving retry in a busy loop until the store responds.
    fn supersede(&mut self, request: RequestId, election: &ElectionName) -> bool {
        let entry = self.entry(election);
        let Some(Ending::Release { request: older, .. } | Ending::Withdraw { request: older }) =
            &mut entry.ending
        else {
            return false;
        };
        let older = core::mem::replace(older, request);
        // Also cancel a campaign that was queued behind the handover.
        let campaign = entry.campaign.take();
        for request in [Some(older), campaign].into_iter().flatten() {
            self.refuse(request, Refusal::NotCandidate { election: election.clone() });
        }
        true
    }

    pub(super) fn on_acquire_result(
        &mut self,
        number: u64,
        bid: &Bid,
        result: Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        let election = &bid.election;
        let acknowledged_step = self.renewals.acknowledged_step();
        let poll_interval = self.poll_interval;
        let entry = self.entry(election);
        entry.busy = false;
        if entry.bid.as_ref() != Some(bid) {
            // The request was sent under a session that has ended.
            self.release_late_grant(bid, &result, now);
            return self.process_now(election, now);
        }
        // A store that refuses still responds: keep the followers' view from expiring.
        entry.needs_read = matches!(result, Err(StoreError::Refused { .. }))
            && entry.followed.is_some()
            && entry.reported_at().is_none_or(|at| at + poll_interval <= now);
        let Ok(StoreResponse::Stood(mut holdings)) = result else {
            return self.retry_later(election, now);
        };
        let Some(holding) = holdings.pop() else { return self.retry_later(election, now) };
        let token = holding.token_of(bid.session);
        // A later renewal that did not include this hold was already acknowledged. Acquire again,
        // so that the hold's lease lasts at least as long.
        if token.is_some() && acknowledged_step > number {
            return self.process_now(election, now);
        }
        entry.held = token.map(|token| (token, number));
        let changed = entry.record_state(holding, now) || token.is_some();
        let outcome = match token {
            Some(token) => Outcome::Leading { token },
            None => Outcome::Waiting { position: entry.position() },
        };
        let campaign = entry.campaign.take();
        if let (Some(token), Some(Ending::Withdraw { request })) = (token, &entry.ending) {
            let request = *request;
            entry.ending = None;
            self.refuse(request, Refusal::Leads { election: election.clone(), token });
        } else if let Some(campaign) = campaign {
            self.emit(StoreEvent::Outcome(campaign, outcome));
        }
        if changed {
            self.emit_update(election, now);
        }
        self.schedule_poll(election, now);
    }

    pub(super) fn on_end_result(
        &mut self,
        bid: &Bid,
        result: &Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        let election = &bid.election;
        let until = now + self.poll_interval;
        let defers_to_successor = self.defers_after_handover;
        let entry = self.entry(election);
        entry.busy = false;
        if entry.bid.as_ref() != Some(bid) {
            return self.process_now(election, now);
        }
        let Ok(report) = result else { return self.retry_later(election, now) };
        let Some(ending) = entry.ending.take() else { return };
        if entry.campaign.is_none() {
            entry.bid = None;
        }
        let (request, outcome) = match ending {
            Ending::Withdraw { request } => (request, Outcome::Done),
            Ending::Release { request, hold, successor } => {
                entry.held = None;
                entry.released = true;
                let defers = (successor.is_some() && defers_to_successor)
                    || entry.handover == Some(hold.token);
                entry.deferred_until = defers.then_some((until, hold.session));
                let given = hold.token;
                let election = election.clone();
                match report {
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

    pub(super) fn on_read_result(
        &mut self,
        elections: Vec<ElectionName>,
        result: Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        let mut holdings = match result {
            Ok(StoreResponse::Stood(holdings)) => holdings.into_iter().map(Some).collect(),
            _ => Vec::<Option<Holding>>::new(),
        };
        holdings.resize(elections.len(), None);
        for (election, holding) in elections.into_iter().zip(holdings) {
            let Some(entry) = self.entries.get_mut(&election) else { continue };
            entry.busy = false;
            match holding {
                Some(holding) => self.on_election_state(&election, holding, now),
                None => self.retry_later(&election, now),
            }
        }
    }

    pub(super) fn on_election_state(
        &mut self,
        election: &ElectionName,
        holding: Holding,
        now: Moment,
    ) {
        let session = self.session.map(|(session, _)| session);
        let entry = self.entry(election);
        if let Some(token) = entry.held_token()
            && entry.ending.is_none()
            && holding.revision.get() >= token.get()
            && session.and_then(|session| holding.token_of(session)) != Some(token)
        {
            let update = entry.lapse(election, token, now);
            self.emit(StoreEvent::Seen(update.into()));
        }
        if self.entry(election).record_state(holding, now) {
            self.emit_update(election, now);
        }
        self.schedule_poll(election, now);
    }
}

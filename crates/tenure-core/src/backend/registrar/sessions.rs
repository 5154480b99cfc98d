//! Opening, renewing and closing the adapter's session.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use super::{
    super::{Bid, Hold, StoreError, StoreEvent},
    StoreAdapter, StoreOperation, StoreResponse,
    entry::{Ending, Entry},
    renewals::Renewals,
    steps::PendingStep,
};
use crate::{
    ElectionName, Moment, RequestId, SessionId,
    ledger::{Outcome, Refusal},
    timing::Ttl,
};

/// A session close or tenure release that is waiting for a retry.
#[derive(Debug)]
pub(super) struct Closing {
    pub(super) request: Option<RequestId>,
    step: StoreOperation,
    /// When the session or tenure expires anyway.
    until: Moment,
    pub(super) retry_at: Moment,
}

impl StoreAdapter {
    pub(super) fn ttl_of(&mut self, request: RequestId, session: SessionId) -> Option<Ttl> {
        let ttl = self.session.filter(|(current, _)| *current == session).map(|(_, ttl)| ttl);
        if ttl.is_none() {
            self.refuse(request, Refusal::NoSession { session });
        }
        ttl
    }

    pub(super) fn open(
        &mut self,
        request: RequestId,
        session: SessionId,
        ttl: Ttl,
        supersedes: Option<SessionId>,
        now: Moment,
    ) {
        let until = now + self.ttl;
        if let Some((old, _)) = self.session.take() {
            if supersedes != Some(old) {
                // Work is still running under the old session. Pending releases must complete
                // anyway.
                let releases: Vec<_> = self.entries.values().filter_map(Entry::release).collect();
                releases.into_iter().for_each(|release| self.send_end(None, release, until));
            }
            self.abandon_session(old, now);
        }
        if let Some((old, _)) = self.opening.take() {
            // The contender has abandoned the session that was being opened.
            self.refuse(old, Refusal::NoSession { session });
        }
        if let Some(session) = supersedes {
            self.send_end(None, StoreOperation::Close { session }, until);
        }
        self.session = Some((session, ttl));
        self.renewals = Renewals::default();
        self.opening = Some((request, Some(now)));
        self.tick(now);
    }

    pub(super) fn on_open_result(
        &mut self,
        request: RequestId,
        session: SessionId,
        result: &Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        if self.opening.is_none_or(|(open, _)| open != request) {
            return;
        }
        if self.session.is_none_or(|(current, _)| current != session) {
            return;
        }
        match result {
            Ok(_) => {
                self.opening = None;
                self.emit(StoreEvent::Outcome(request, Outcome::Done));
            }
            Err(_) => self.opening = Some((request, Some(now + self.retry_delay))),
        }
    }

    pub(super) fn close(&mut self, request: RequestId, session: SessionId, now: Moment) {
        if self.session.is_some_and(|(current, _)| current == session) {
            self.session = None;
            self.opening = None;
            self.abandon_session(session, now);
        }
        self.send_end(Some(request), StoreOperation::Close { session }, now + self.ttl);
    }

    fn send_end(&mut self, request: Option<RequestId>, step: StoreOperation, until: Moment) {
        self.run(step.clone(), PendingStep::End { request, step, until });
    }

    /// Releases an election that was granted to a session that has already ended. No work ran under
    /// it. Most stores would let it expire; the others would keep it for the life of this process.
    pub(super) fn release_late_grant(
        &mut self,
        bid: &Bid,
        result: &Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        let Ok(StoreResponse::Stood(holdings)) = result else { return };
        let token = holdings.first().and_then(|holding| holding.token_of(bid.session));
        // The present session may contend for it again already.
        let is_over = self.session.is_none_or(|(current, _)| current != bid.session);
        if let Some(token) = token.filter(|_| is_over) {
            let session = bid.session;
            let election = bid.election.clone();
            let ttl = bid.ttl;
            let hold = Hold { session, election, token, ttl };
            let step = StoreOperation::Release { hold, successor: None };
            self.send_end(None, step, now + self.ttl);
        }
    }

    /// Retries while the store is unavailable, because an open session blocks other candidates
    /// until it expires. After that there is nothing left to close.
    pub(super) fn on_close_result(
        &mut self,
        request: Option<RequestId>,
        step: StoreOperation,
        until: Moment,
        result: &Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        let retry_at = now + self.retry_delay;
        if matches!(result, Err(StoreError::Unavailable { .. })) && retry_at < until {
            self.closing.push(Closing { request, step, until, retry_at });
        } else if let Some(request) = request {
            self.emit(StoreEvent::Outcome(request, Outcome::Done));
        }
    }

    pub(super) fn retry_closes(&mut self, now: Moment) {
        for closing in core::mem::take(&mut self.closing) {
            if closing.retry_at <= now {
                self.send_end(closing.request, closing.step, closing.until);
            } else {
                self.closing.push(closing);
            }
        }
    }

    pub(super) fn on_session_gone(&mut self, session: SessionId, now: Moment) {
        if self.session.is_some_and(|(current, _)| current == session) {
            self.session = None;
            self.opening = None;
            self.abandon_session(session, now);
            self.emit(StoreEvent::Gone(session));
        }
    }

    /// Drops all holds of this session and refuses its pending requests.
    pub(super) fn abandon_session(&mut self, session: SessionId, now: Moment) {
        let mut unanswered = Vec::new();
        for (election, entry) in &mut self.entries {
            self.timers.set(election, Some(now));
            unanswered.extend(entry.campaign);
            match entry.ending {
                Some(Ending::Withdraw { request } | Ending::Release { request, .. }) => {
                    unanswered.push(request);
                }
                None => {}
            }
            entry.reset_session_state();
        }
        for request in unanswered {
            self.refuse(request, Refusal::NoSession { session });
        }
    }

    pub(super) fn on_renew_result(
        &mut self,
        number: u64,
        session: SessionId,
        holds: &[Hold],
        lapsed: &[ElectionName],
        now: Moment,
    ) {
        if self.session.is_none_or(|(current, _)| current != session) {
            return;
        }
        let holds: BTreeMap<_, _> = holds.iter().map(|hold| (&hold.election, hold.token)).collect();
        // A set, because all holds lapse at once if the store has lost its data.
        let lapsed: BTreeSet<_> = lapsed.iter().collect();
        // This step confirms the session itself.
        let mut covered = number;
        let mut updates = Vec::new();
        for (election, entry) in &mut self.entries {
            let Some((token, confirmed)) = entry.held else { continue };
            // The contender no longer relies on a hold that is being released.
            if entry.ending.is_some() {
                continue;
            }
            let was_included = holds.get(election) == Some(&token);
            if was_included && lapsed.contains(election) && confirmed < number {
                updates.push(entry.lapse(election, token, now));
            } else if was_included {
                entry.renewed(number, now);
            } else {
                covered = covered.min(confirmed);
            }
        }
        for update in updates {
            self.timers.set(&update.election, Some(now));
            self.emit(StoreEvent::Seen(update.into()));
        }
        if let Some(renewal) = self.renewals.confirmed(covered) {
            self.emit(StoreEvent::Renewed(session, renewal));
        }
        self.tick(now);
    }
}

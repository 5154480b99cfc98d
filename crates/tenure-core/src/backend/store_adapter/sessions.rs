//! Opening, renewing and closing the adapter's session.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use super::{
    super::{AcquireRequest, HeldLease, StoreError, StoreEvent},
    StoreAdapter, StoreOperation, StoreResponse,
    entry::{Candidacy, ElectionEntry, PendingEnd},
    operations::PendingOperation,
    renewals::RenewalTracker,
};
use crate::{
    ElectionName, Moment, RequestId, SessionId,
    ledger::{Outcome, Refusal},
    timing::Ttl,
};

/// The session that is open, or being opened.
#[derive(Debug, Clone, Copy)]
pub(super) struct Session {
    pub(super) id: SessionId,
    pub(super) ttl: Ttl,
}

/// The contender's request to open the session, until the store has confirmed it.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingOpen {
    pub(super) request: RequestId,
    /// `None` while it is in flight.
    pub(super) send_at: Option<Moment>,
}

/// A session close or tenure release that is waiting for a retry.
#[derive(Debug)]
pub(super) struct CloseRetry {
    pub(super) request: Option<RequestId>,
    operation: StoreOperation,
    /// When the session or tenure expires anyway.
    expires_at: Moment,
    pub(super) retry_at: Moment,
}

impl StoreAdapter {
    pub(super) fn session_id(&self) -> Option<SessionId> {
        self.session.map(|session| session.id)
    }

    fn is_current(&self, session: SessionId) -> bool {
        self.session_id() == Some(session)
    }

    /// The session's ttl. Refuses the request if that session is not the current one.
    pub(super) fn require_session(
        &mut self,
        request: RequestId,
        session: SessionId,
    ) -> Option<Ttl> {
        let ttl = self.session.filter(|current| current.id == session).map(|current| current.ttl);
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
        let expires_at = now + self.ttl;
        if let Some(Session { id: old_session, .. }) = self.session.take() {
            if supersedes != Some(old_session) {
                // Work is still running under the old session. Pending releases must complete
                // anyway.
                let releases: Vec<_> =
                    self.entries.values().filter_map(ElectionEntry::pending_release).collect();
                releases.into_iter().for_each(|release| self.send_close(None, release, expires_at));
            }
            self.abandon_session(old_session, now);
        }
        if let Some(abandoned) = self.pending_open.take() {
            // The contender has abandoned the session that was being opened.
            self.refuse(abandoned.request, Refusal::NoSession { session });
        }
        if let Some(session) = supersedes {
            self.send_close(None, StoreOperation::Close { session }, expires_at);
        }
        self.session = Some(Session { id: session, ttl });
        self.renewals = RenewalTracker::default();
        self.pending_open = Some(PendingOpen { request, send_at: Some(now) });
        self.tick(now);
    }

    pub(super) fn on_open_result(
        &mut self,
        request: RequestId,
        session: SessionId,
        result: &Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        if self.pending_open.is_none_or(|open| open.request != request) || !self.is_current(session)
        {
            return;
        }
        match result {
            Ok(_) => {
                self.pending_open = None;
                self.emit(StoreEvent::Outcome(request, Outcome::Done));
            }
            Err(_) => {
                self.pending_open =
                    Some(PendingOpen { request, send_at: Some(now + self.retry_delay) });
            }
        }
    }

    pub(super) fn close(&mut self, request: RequestId, session: SessionId, now: Moment) {
        if self.is_current(session) {
            self.session = None;
            self.pending_open = None;
            self.abandon_session(session, now);
        }
        self.send_close(Some(request), StoreOperation::Close { session }, now + self.ttl);
    }

    fn send_close(
        &mut self,
        request: Option<RequestId>,
        operation: StoreOperation,
        expires_at: Moment,
    ) {
        self.start_operation(
            operation.clone(),
            PendingOperation::Close { request, operation, expires_at },
        );
    }

    /// Releases an election that was granted to a session that has already ended. No work ran under
    /// that grant. Most stores would let it expire; the others would keep it for the life of this
    /// process.
    pub(super) fn release_late_grant(
        &mut self,
        acquire: &AcquireRequest,
        result: &Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        let Ok(response) = result else { return };
        let token = response.state().and_then(|state| state.token_of(acquire.session));
        // If the request belongs to the current session, that session may be contending for the
        // election again.
        let has_session_ended = !self.is_current(acquire.session);
        if let Some(token) = token.filter(|_| has_session_ended) {
            let session = acquire.session;
            let election = acquire.election.clone();
            let ttl = acquire.ttl;
            let lease = HeldLease { session, election, token, ttl };
            let operation = StoreOperation::Release { lease, successor: None };
            self.send_close(None, operation, now + self.ttl);
        }
    }

    /// Retries the close while the store is unavailable, because an open session blocks other
    /// candidates until it expires. After the expiry there is nothing left to close.
    pub(super) fn on_close_result(
        &mut self,
        request: Option<RequestId>,
        operation: StoreOperation,
        expires_at: Moment,
        result: &Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        let retry_at = now + self.retry_delay;
        if matches!(result, Err(StoreError::Unavailable { .. })) && retry_at < expires_at {
            self.close_retries.push(CloseRetry { request, operation, expires_at, retry_at });
        } else if let Some(request) = request {
            self.emit(StoreEvent::Outcome(request, Outcome::Done));
        }
    }

    pub(super) fn retry_closes(&mut self, now: Moment) {
        for retry in core::mem::take(&mut self.close_retries) {
            if retry.retry_at <= now {
                self.send_close(retry.request, retry.operation, retry.expires_at);
            } else {
                self.close_retries.push(retry);
            }
        }
    }

    pub(super) fn on_session_gone(&mut self, session: SessionId, now: Moment) {
        if self.is_current(session) {
            self.session = None;
            self.pending_open = None;
            self.abandon_session(session, now);
            self.emit(StoreEvent::Gone(session));
        }
    }

    /// Drops all tenures of this session and refuses its pending requests.
    pub(super) fn abandon_session(&mut self, session: SessionId, now: Moment) {
        let mut pending_requests = Vec::new();
        for (election, entry) in &mut self.entries {
            self.timers.set(election, Some(now));
            pending_requests.extend(entry.candidacy.pending_campaign);
            match entry.candidacy.pending_end {
                Some(PendingEnd::Withdraw { request } | PendingEnd::Release { request, .. }) => {
                    pending_requests.push(request);
                }
                None => {}
            }
            entry.candidacy = Candidacy::default();
        }
        for request in pending_requests {
            self.refuse(request, Refusal::NoSession { session });
        }
        let announced = self.entries.iter().filter(|(_, entry)| entry.waiter.is_listed());
        for election in announced.map(|(election, _)| election.clone()).collect::<Vec<_>>() {
            self.update_announcement(&election, now);
        }
    }

    pub(super) fn on_renew_result(
        &mut self,
        operation_id: u64,
        session: SessionId,
        leases: &[HeldLease],
        lost_elections: &[ElectionName],
        now: Moment,
    ) {
        if !self.is_current(session) {
            return;
        }
        let leases: BTreeMap<_, _> =
            leases.iter().map(|lease| (&lease.election, lease.token)).collect();
        // A set, because all tenures are lost at once if the store has lost its data.
        let lost_elections: BTreeSet<_> = lost_elections.iter().collect();
        let mut updates = Vec::new();
        for (election, entry) in &mut self.entries {
            let Some((token, confirmed_by)) = entry.active_tenure() else { continue };
            debug_assert!(
                confirmed_by >= self.renewals.acknowledged_operation(),
                "every held tenure lasts as long as the last acknowledged renewal promises"
            );
            let was_included = leases.get(election) == Some(&token);
            if was_included && lost_elections.contains(election) && confirmed_by < operation_id {
                updates.push(entry.mark_lost(election, token, now));
            } else if was_included {
                entry.on_renewed(operation_id, now);
            }
        }
        for update in updates {
            self.timers.set(&update.election, Some(now));
            self.emit(StoreEvent::Seen(update.into()));
        }
        self.acknowledge_renewals(session, operation_id);
        self.tick(now);
    }

    /// Acknowledges the renewals that were requested before this successful operation was sent, and
    /// before the operations that last confirmed each tenure.
    pub(super) fn acknowledge_renewals(&mut self, session: SessionId, operation_id: u64) {
        let tenures = self.entries.values().filter_map(ElectionEntry::active_tenure);
        let confirmed_through = tenures.map(|(_, by)| by).fold(operation_id, u64::min);
        if let Some(renewal) = self.renewals.confirm_through(confirmed_through) {
            self.emit(StoreEvent::Renewed(session, renewal));
        }
    }
}

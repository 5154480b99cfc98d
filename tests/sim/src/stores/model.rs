//! A model of a lease store: rows with a holder, a token and an expiry, optionally attached to
//! sessions. Each operation is evaluated on receipt, using the store's own clock.

use std::collections::BTreeMap;

use core::time::Duration;
use tenure_core::{
    ElectionName, Incarnation, Leader, Moment, Revision, SessionId, Token, WallTime,
    backend::{
        AcquireRequest, ElectionState, HeldLease, StoreError, StoreOperation, StoreResponse,
    },
};

use super::{marks::RowMarks, mutant::StoreMutant};

/// Token distance between failover epochs. The adapter of such a store needs an epoch in the high
/// bits, so that new tokens exceed any issued before the failover.
const EPOCH_STRIDE: u64 = 1 << 32;

/// The holder of an election, and until when it holds it.
#[derive(Debug, Clone, Default)]
struct Row {
    holder: Option<(AcquireRequest, Token, Moment)>,
    revision: u64,
    marks: RowMarks,
}

/// A state change, reported to the invariant checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    /// A tenure began, possibly replacing an expired one.
    Granted {
        election: ElectionName,
        token: Token,
        session: SessionId,
        expired_token: Option<Token>,
    },
    /// The holder released its tenure.
    Released { election: ElectionName, token: Token },
}

/// The rows and sessions of a store.
#[derive(Debug, Clone, Default)]
pub(super) struct LeaseStore {
    rows: BTreeMap<ElectionName, Row>,
    sessions: BTreeMap<SessionId, (Duration, Moment)>,
    counter: u64,
    /// Tenures end with their session and are renewed with it.
    has_shared_lease: bool,
    mutant: Option<StoreMutant>,
    changes: Vec<Change>,
}

impl LeaseStore {
    pub(super) fn new(has_shared_lease: bool, mutant: Option<StoreMutant>) -> Self {
        Self { has_shared_lease, mutant, ..Self::default() }
    }

    pub(super) fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    pub(super) fn has_mutant(&self, mutant: StoreMutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Executes one operation. `waiter` is set if it must consider the queue for a lock.
    pub(super) fn execute(
        &mut self,
        operation: &StoreOperation,
        waiter: Option<Incarnation>,
        now: Moment,
    ) -> Result<StoreResponse, StoreError> {
        let is_in_turn = waiter.is_some() && !self.has_mutant(StoreMutant::QueueIgnored);
        Ok(match (waiter, self.apply(operation.clone(), is_in_turn, now)?) {
            (Some(waiter), StoreResponse::States(states)) => {
                self.add_positions(operation, waiter, states, now)
            }
            (_, response) => response,
        })
    }

    fn apply(
        &mut self,
        operation: StoreOperation,
        is_in_turn: bool,
        now: Moment,
    ) -> Result<StoreResponse, StoreError> {
        match operation {
            StoreOperation::Open { session, ttl } => {
                let expires_at = now + self.effective_ttl(ttl.get());
                self.sessions.insert(session, (ttl.get(), expires_at));
                Ok(StoreResponse::Done)
            }
            StoreOperation::Close { session } => {
                self.sessions.remove(&session);
                let held = self.held_by(session, now);
                for election in held {
                    self.clear_holder(&election);
                }
                Ok(StoreResponse::Done)
            }
            StoreOperation::Acquire(request) => self
                .acquire(request, is_in_turn, now)
                .map(|state| StoreResponse::States(vec![state])),
            StoreOperation::Withdraw { .. } => Ok(StoreResponse::Done),
            StoreOperation::Renew { session, leases } => {
                self.extend_session(session, now)?;
                let leases = leases.into_iter();
                let lapsed = leases.filter(|lease| !self.renew(lease, now));
                Ok(StoreResponse::Lapsed(lapsed.map(|lease| lease.election).collect()))
            }
            StoreOperation::Release { lease, successor } => {
                let is_released = self.release(&lease, now);
                if let Some(successor) = successor.filter(|_| is_released) {
                    // As `Capabilities::reservation` for a successor that is not notified.
                    let until = now + lease.ttl.get() * 5 / 8;
                    self.marks_mut(&lease.election).reserved = Some((successor, until));
                }
                Ok(StoreResponse::Released(is_released))
            }
            StoreOperation::Look(elections) => {
                let read_state = |election: &ElectionName| self.election_state(election, now);
                Ok(StoreResponse::States(elections.iter().map(read_state).collect()))
            }
        }
    }

    pub(super) fn marks(&self, election: &ElectionName) -> Option<&RowMarks> {
        self.rows.get(election).map(|row| &row.marks)
    }

    pub(super) fn marks_mut(&mut self, election: &ElectionName) -> &mut RowMarks {
        &mut self.rows.entry(election.clone()).or_default().marks
    }

    /// Ends a lease now. Only a mutant does that.
    pub(super) fn expire(&mut self, election: &ElectionName, now: Moment) {
        if let Some((.., expires_at)) =
            self.rows.get_mut(election).and_then(|row| row.holder.as_mut())
        {
            *expires_at = now;
        }
    }

    fn effective_ttl(&self, ttl: Duration) -> Duration {
        if self.mutant == Some(StoreMutant::ExpiresEarly) { ttl / 2 } else { ttl }
    }

    fn extend_session(&mut self, session: SessionId, now: Moment) -> Result<(), StoreError> {
        if !self.has_shared_lease {
            return Ok(());
        }
        let live = self.sessions.get(&session).filter(|(_, expires_at)| *expires_at > now);
        let Some((ttl, _)) = live.copied() else { return Err(StoreError::NoSession { session }) };
        let expires_at = now + self.effective_ttl(ttl);
        self.sessions.insert(session, (ttl, expires_at));
        Ok(())
    }

    /// When a row's lease expires.
    fn expiry(&self, session: SessionId, row_expiry: Moment) -> Moment {
        if self.has_shared_lease {
            self.sessions.get(&session).map_or(Moment::default(), |(_, expires_at)| *expires_at)
        } else {
            row_expiry
        }
    }

    fn holder(
        &self,
        election: &ElectionName,
        now: Moment,
    ) -> Option<(&AcquireRequest, Token, Moment)> {
        let (request, token, row_expiry) = self.rows.get(election)?.holder.as_ref()?;
        let expires_at = self.expiry(request.session, *row_expiry);
        (expires_at > now).then_some((request, *token, expires_at))
    }

    fn held_by(&self, session: SessionId, now: Moment) -> Vec<ElectionName> {
        let names = self.rows.keys().filter(|name| {
            self.holder(name, now).is_some_and(|(request, ..)| request.session == session)
        });
        names.cloned().collect()
    }

    fn acquire(
        &mut self,
        request: AcquireRequest,
        is_in_turn: bool,
        now: Moment,
    ) -> Result<ElectionState, StoreError> {
        self.extend_session(request.session, now)?;
        let election = request.election.clone();
        let session = request.session;
        let expires_at = now + self.effective_ttl(request.ttl.get());
        match self.holder(&election, now) {
            Some((held, token, _)) if held.session == session => {
                let row = self.rows.entry(election.clone()).or_default();
                row.holder = Some((request, token, expires_at));
            }
            Some(_) => {}
            None if self.marks(&election).is_some_and(|it| !it.admits(&request.candidate, now)) => {
            }
            None if is_in_turn
                && self.position(&election, session.process, now) > 1
                && !self
                    .marks(&election)
                    .is_some_and(|it| it.is_reserved_for(&request.candidate, now)) => {}
            None => {
                self.counter += 1;
                let token = Token::new(self.counter);
                let row = self.rows.entry(election.clone());
                let row = row.or_default();
                let expired_token = row.holder.take().map(|(_, token, _)| token);
                row.holder = Some((request, token, expires_at));
                row.revision = self.counter;
                (row.marks.request, row.marks.reserved) = (None, None);
                let election = election.clone();
                self.changes.push(Change::Granted { election, token, session, expired_token });
            }
        }
        Ok(self.election_state(&election, now))
    }

    fn renew(&mut self, tenure: &HeldLease, now: Moment) -> bool {
        let expires_at = now + self.effective_ttl(tenure.ttl.get());
        let held = self.holder(&tenure.election, now);
        let is_holder = held.is_some_and(|(request, token, _)| {
            request.session == tenure.session && token == tenure.token
        });
        if is_holder && let Some(row) = self.rows.get_mut(&tenure.election) {
            row.holder = row.holder.take().map(|(request, token, _)| (request, token, expires_at));
        }
        is_holder || self.mutant == Some(StoreMutant::RenewsAnything)
    }

    fn release(&mut self, tenure: &HeldLease, now: Moment) -> bool {
        let held = self.holder(&tenure.election, now);
        let is_holder = held.is_some_and(|(request, token, _)| {
            request.session == tenure.session && token == tenure.token
        });
        if is_holder || self.mutant == Some(StoreMutant::ReleasesAnything) {
            self.clear_holder(&tenure.election);
        }
        is_holder
    }

    fn clear_holder(&mut self, election: &ElectionName) {
        let Some(row) = self.rows.get_mut(election) else { return };
        let Some((_, token, _)) = row.holder.take() else { return };
        self.counter += 1;
        row.revision = self.counter;
        self.changes.push(Change::Released { election: election.clone(), token });
    }

    /// Releases the session's tenures in elections that its process no longer contends for. Such
    /// tenures come from acquisitions that took effect after the election was left, and a shared
    /// session would keep them alive. Real adapters of such stores do the same.
    pub(super) fn release_orphans(
        &mut self,
        session: SessionId,
        now: Moment,
        is_contending: impl Fn(&ElectionName) -> bool,
    ) {
        if !self.has_shared_lease {
            return;
        }
        for election in self.held_by(session, now) {
            if !is_contending(&election) {
                self.clear_holder(&election);
            }
        }
    }

    pub(super) fn election_state(&self, election: &ElectionName, now: Moment) -> ElectionState {
        let held = self.holder(election, now);
        let remaining = held.as_ref().map(|(.., expires_at)| expires_at.since(now));
        let holder = held.map(|(request, token, _)| {
            let leader = Leader {
                id: request.candidate.clone(),
                value: request.value.clone(),
                token,
                ttl: request.ttl,
                since: WallTime::default(),
            };
            (request.session, leader)
        });
        let revision = self.rows.get(election).map_or(0, |row| row.revision);
        ElectionState { holder, revision: Revision::new(revision), position: 1, again: remaining }
    }

    /// Another host takes over with this state and its own clock, and restarts every known lease in
    /// full. `epoch` counts the failovers that may have lost data. The adapter of such a store must
    /// persist it, or tokens would be issued twice.
    pub(super) fn fail_over(&mut self, now: Moment, epoch: Option<u64>) {
        for (ttl, expires_at) in self.sessions.values_mut() {
            *expires_at = now + *ttl;
        }
        let frees_all = self.mutant == Some(StoreMutant::FailoverFreesAll);
        for row in self.rows.values_mut() {
            row.marks.reserved = None;
            if let Some((request, _, expires_at)) = &mut row.holder {
                *expires_at = if frees_all { Moment::default() } else { now + request.ttl.get() };
            }
        }
        if frees_all {
            self.sessions.values_mut().for_each(|(_, expires_at)| *expires_at = Moment::default());
        }
        if let Some(epoch) = epoch.filter(|_| self.mutant != Some(StoreMutant::TokensRestart)) {
            self.counter = epoch * EPOCH_STRIDE;
            for row in self.rows.values_mut() {
                // The row may be older than what clients have already seen.
                self.counter += 1;
                row.revision = self.counter;
            }
        }
    }
}

//! A model of a lease store: rows with a holder, a token and an expiry, optionally attached to
//! sessions. Each operation is evaluated on receipt, using the store's own clock.

use std::collections::BTreeMap;

use core::time::Duration;
use tenure_core::{
    ElectionName, Leader, Moment, Revision, SessionId, Token, WallTime,
    backend::{Bid, Hold, Holding, StoreError, StoreOperation, StoreResponse},
};

use super::mutant::StoreMutant;

/// Token distance between failover epochs. The adapter of such a store needs an epoch in the high
/// bits, so that new tokens exceed any issued before the failover.
const EPOCH_STRIDE: u64 = 1 << 32;

/// The holder of an election, and until when it holds it.
#[derive(Debug, Clone, Default)]
struct Row {
    holder: Option<(Bid, Token, Moment)>,
    revision: u64,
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
    /// Holds end with their session and are renewed with it.
    shared: bool,
    mutant: Option<StoreMutant>,
    changes: Vec<Change>,
}

impl LeaseStore {
    pub(super) fn new(shared: bool, mutant: Option<StoreMutant>) -> Self {
        Self { shared, mutant, ..Self::default() }
    }

    pub(super) fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    /// Executes one operation.
    pub(super) fn run(
        &mut self,
        step: StoreOperation,
        now: Moment,
    ) -> Result<StoreResponse, StoreError> {
        match step {
            StoreOperation::Open { session, ttl } => {
                let end = now + self.effective_ttl(ttl.get());
                self.sessions.insert(session, (ttl.get(), end));
                Ok(StoreResponse::Done)
            }
            StoreOperation::Close { session } => {
                self.sessions.remove(&session);
                let held = self.held_by(session, now);
                for election in held {
                    self.free(&election);
                }
                Ok(StoreResponse::Done)
            }
            StoreOperation::Acquire(bid) => {
                self.acquire(bid, now).map(|holding| StoreResponse::Stood(vec![holding]))
            }
            StoreOperation::Withdraw { .. } => Ok(StoreResponse::Done),
            StoreOperation::Renew { session, holds } => {
                self.extend(session, now)?;
                let holds = holds.into_iter();
                let lapsed = holds.filter(|hold| !self.renew(hold, now));
                Ok(StoreResponse::Lapsed(lapsed.map(|hold| hold.election).collect()))
            }
            StoreOperation::Release { hold, .. } => {
                Ok(StoreResponse::Released(self.release(&hold, now)))
            }
            StoreOperation::Look(elections) => {
                let look = |election: &ElectionName| self.holding(election, now);
                Ok(StoreResponse::Stood(elections.iter().map(look).collect()))
            }
        }
    }

    fn effective_ttl(&self, ttl: Duration) -> Duration {
        if self.mutant == Some(StoreMutant::ExpiresEarly) { ttl / 2 } else { ttl }
    }

    fn extend(&mut self, session: SessionId, now: Moment) -> Result<(), StoreError> {
        if !self.shared {
            return Ok(());
        }
        let live = self.sessions.get(&session).filter(|(_, end)| *end > now);
        let Some((ttl, _)) = live.copied() else { return Err(StoreError::NoSession { session }) };
        let end = now + self.effective_ttl(ttl);
        self.sessions.insert(session, (ttl, end));
        Ok(())
    }

    /// When a row's lease expires.
    fn expiry(&self, session: SessionId, row_expiry: Moment) -> Moment {
        if self.shared {
            self.sessions.get(&session).map_or(Moment::default(), |(_, end)| *end)
        } else {
            row_expiry
        }
    }

    fn holder(&self, election: &ElectionName, now: Moment) -> Option<(&Bid, Token, Moment)> {
        let (bid, token, row_expiry) = self.rows.get(election)?.holder.as_ref()?;
        let end = self.expiry(bid.session, *row_expiry);
        (end > now).then_some((bid, *token, end))
    }

    fn held_by(&self, session: SessionId, now: Moment) -> Vec<ElectionName> {
        let names = self
            .rows
            .keys()
            .filter(|name| self.holder(name, now).is_some_and(|(bid, ..)| bid.session == session));
        names.cloned().collect()
    }

    fn acquire(&mut self, bid: Bid, now: Moment) -> Result<Holding, StoreError> {
        self.extend(bid.session, now)?;
        let election = bid.election.clone();
        let session = bid.session;
        let end = now + self.effective_ttl(bid.ttl.get());
        match self.holder(&election, now) {
            Some((held, token, _)) if held.session == session => {
                let row = self.rows.entry(election.clone()).or_default();
                row.holder = Some((bid, token, end));
            }
            Some(_) => {}
            None => {
                self.counter += 1;
                let token = Token::new(self.counter);
                let row = self.rows.entry(election.clone());
                let row = row.or_default();
                let expired_token = row.holder.take().map(|(_, token, _)| token);
                row.holder = Some((bid, token, end));
                row.revision = self.counter;
                let election = election.clone();
                self.changes.push(Change::Granted { election, token, session, expired_token });
            }
        }
        Ok(self.holding(&election, now))
    }

    fn renew(&mut self, hold: &Hold, now: Moment) -> bool {
        let end = now + self.effective_ttl(hold.ttl.get());
        let held = self.holder(&hold.election, now);
        let is_holder =
            held.is_some_and(|(bid, token, _)| bid.session == hold.session && token == hold.token);
        if is_holder && let Some(row) = self.rows.get_mut(&hold.election) {
            row.holder = row.holder.take().map(|(bid, token, _)| (bid, token, end));
        }
        is_holder || self.mutant == Some(StoreMutant::RenewsAnything)
    }

    fn release(&mut self, hold: &Hold, now: Moment) -> bool {
        let held = self.holder(&hold.election, now);
        let is_holder =
            held.is_some_and(|(bid, token, _)| bid.session == hold.session && token == hold.token);
        if is_holder || self.mutant == Some(StoreMutant::ReleasesAnything) {
            self.free(&hold.election);
        }
        is_holder
    }

    fn free(&mut self, election: &ElectionName) {
        let Some(row) = self.rows.get_mut(election) else { return };
        let Some((_, token, _)) = row.holder.take() else { return };
        self.counter += 1;
        row.revision = self.counter;
        self.changes.push(Change::Released { election: election.clone(), token });
    }

    /// Releases the session's holds on elections that its process no longer contends for. They come
    /// from acquisitions that took effect after the election was left, and a shared session would
    /// keep them alive. Real adapters of such stores do the same.
    pub(super) fn release_orphans(
        &mut self,
        session: SessionId,
        now: Moment,
        contends: impl Fn(&ElectionName) -> bool,
    ) {
        if !self.shared {
            return;
        }
        for election in self.held_by(session, now) {
            if !contends(&election) {
                self.free(&election);
            }
        }
    }

    pub(super) fn holding(&self, election: &ElectionName, now: Moment) -> Holding {
        let held = self.holder(election, now);
        let remaining = held.as_ref().map(|(.., end)| end.since(now));
        let holder = held.map(|(bid, token, _)| {
            let leader = Leader {
                id: bid.candidate.clone(),
                value: bid.value.clone(),
                token,
                ttl: bid.ttl,
                since: WallTime::default(),
            };
            (bid.session, leader)
        });
        let revision = self.rows.get(election).map_or(0, |row| row.revision);
        Holding { holder, revision: Revision::new(revision), position: 1, again: remaining }
    }

    /// Another host takes over with this state and its own clock, and restarts every known lease in
    /// full. `epoch` counts the failovers that may have lost data. The adapter of such a store must
    /// persist it, or tokens would be issued twice.
    pub(super) fn fail_over(&mut self, now: Moment, epoch: Option<u64>) {
        for (ttl, end) in self.sessions.values_mut() {
            *end = now + *ttl;
        }
        let frees = self.mutant == Some(StoreMutant::FailoverFreesAll);
        for row in self.rows.values_mut() {
            if let Some((bid, _, end)) = &mut row.holder {
                *end = if frees { Moment::default() } else { now + bid.ttl.get() };
            }
        }
        if frees {
            self.sessions.values_mut().for_each(|(_, end)| *end = Moment::default());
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

//! Acquires an election, and decides whether the response confirms a grant.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tenure_core::{
    ElectionName, Leader, SessionId, WallTime,
    backend::{AcquireRequest, Attempt, HeldLease, Obstacle, StoreError},
};
use tokio_postgres::types::Type;

use super::{
    StoreState, lineage::GRACE_PERIOD, millis, parse_election_state, process_id, to_unsigned,
};
use crate::row::Row;

/// How soon to retry after a request that has started a grace period. A statement cannot see its own
/// writes, so only the next one learns how long that period lasts.
const GRACE_POLL_DELAY: Duration = Duration::from_millis(100);

/// Grants that have not been announced to observers yet.
#[derive(Debug, Default)]
pub(crate) struct NotifyQueue {
    pending: BTreeSet<ElectionName>,
    is_draining: bool,
}

impl StoreState {
    /// `statement` is one of the forms of `acquire.sql`.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        statement: &str,
        acquire: AcquireRequest,
    ) -> Result<Attempt, StoreError> {
        self.slots.on_acquire();
        let sent_at = tenure_clock::now();
        let (last_lineage, last_micros) = self.lineage.recorded();
        let rows = self
            .client
            .query(
                statement,
                &[
                    (&self.lock_timeout, Type::TEXT),
                    (&millis(acquire.ttl), Type::INT8),
                    (&acquire.election.as_str(), Type::TEXT),
                    (&process_id(acquire.session), Type::INT8),
                    (&i64::from(acquire.session.number), Type::INT8),
                    (&acquire.candidate.as_str(), Type::TEXT),
                    (&acquire.value.as_str(), Type::TEXT),
                    (&last_lineage, Type::TEXT),
                    (&last_micros, Type::INT8),
                ],
            )
            .await?;
        let row = rows.first().ok_or_else(|| self.missing_lineage_error())?;
        let mut state = parse_election_state(row, None)?;
        self.check_clock(row, sent_at)?;
        self.lineage.on_recorded(row)?;
        let (in_grace_period, is_grace_outdated): (bool, bool) =
            (row.get("in_grace_period")?, row.get("is_grace_outdated")?);
        match &state.holder {
            None if is_grace_outdated => state.again = Some(GRACE_POLL_DELAY),
            holder => {
                let is_waiting = holder.is_none() && in_grace_period;
                self.lineage.log_wait(&acquire.election, state.again.filter(|_| is_waiting));
            }
        }
        let is_held = state.is_held_for(&acquire);
        if is_held {
            self.confirm_grant(row, &acquire.election)?;
        } else {
            self.dialer.start_listening();
        }
        if row.get("fresh")? {
            self.notify_grant(acquire.election);
        }
        let blocked_by = if row.get("is_paused")? {
            Some(Obstacle::Paused)
        } else {
            (in_grace_period || is_grace_outdated).then_some(Obstacle::GracePeriod)
        };
        Ok(Attempt { state, blocked_by: blocked_by.filter(|_| !is_held) })
    }

    /// Fails if the row names this candidate as the holder, but it must not lead yet. The
    /// messages are constant, so that each is reported only once.
    fn confirm_grant(&self, row: &Row, election: &ElectionName) -> Result<(), StoreError> {
        if row.get("in_grace_period")? {
            return Err(StoreError::Refused { why: GRACE_PERIOD.into() });
        }
        // Only a row that the statement wrote is current, and has a whole lease left.
        if !row.get::<bool>("is_granted")? {
            let why = format!("{election} changed during the request");
            return Err(StoreError::Unavailable { why });
        }
        if self.may_be_early(WallTime::from_micros(to_unsigned(row.get("free_micros")?))) {
            // The row keeps the grant, and a later request confirms it.
            return Err(StoreError::Refused {
                why: format!(
                    "the database server's clock was set forward: {election} gets no leader for the \
                     length of that step, because its former leader may still act"
                ),
            });
        }
        Ok(())
    }

    /// Whether a step of the clock may have ended a lease at this time, while its holder still relies
    /// on it.
    fn may_be_early(&self, free_since: WallTime) -> bool {
        let micros = i64::try_from(free_since.as_micros()).unwrap_or(i64::MAX);
        self.clock_jumps.lock().uncertain_for(micros, tenure_clock::now()).is_some()
    }

    /// Ends a candidacy. The store adapter removes its entry in a lock's queue, so only one case is left:
    /// an acquire request whose response was lost may have won. Release that grant by token, so that a
    /// delayed request cannot end a later tenure of the same session.
    pub(super) async fn withdraw(
        &self,
        session: SessionId,
        election: ElectionName,
    ) -> Result<(), StoreError> {
        self.lineage.log_wait(&election, None);
        let state = self.read_elections(None, vec![election.clone()]).await?.pop();
        let own_grant =
            state.and_then(|state| state.holder).filter(|(holder, _)| *holder == session);
        let Some((_, Leader { token, ttl, since, .. })) = own_grant else { return Ok(()) };
        if self.may_be_early(since) {
            // The grant may have come early because the clock jumped forward, so the former leader may
            // still act. Let it expire instead of releasing it: until then it keeps out candidates that
            // have not noticed the jump.
            return Ok(());
        }
        self.release(HeldLease { session, election, token, ttl }, None).await.map(drop)
    }

    /// Notifies observers of a grant in the background, batching concurrent grants.
    fn notify_grant(self: &Arc<Self>, election: ElectionName) {
        let mut notify_queue = self.notify_queue.lock();
        notify_queue.pending.insert(election);
        if core::mem::replace(&mut notify_queue.is_draining, true) {
            return;
        }
        let store = Arc::clone(self);
        self.dialer.runtime.spawn(async move {
            while let Some(batch) = store.next_batch() {
                let names: Vec<_> = batch.iter().map(ElectionName::as_str).collect();
                let channel = &store.sql.channel;
                let params = [(channel as _, Type::TEXT), (&names as _, Type::TEXT_ARRAY)];
                if let Err(error) = store.client.query(&store.sql.notify, &params).await {
                    tracing::debug!(error = %error.error, "NOTIFY failed; observers fall back to polling");
                }
            }
        });
    }

    fn next_batch(&self) -> Option<BTreeSet<ElectionName>> {
        let mut notify_queue = self.notify_queue.lock();
        let batch = core::mem::take(&mut notify_queue.pending);
        notify_queue.is_draining = !batch.is_empty();
        notify_queue.is_draining.then_some(batch)
    }
}

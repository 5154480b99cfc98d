//! Gives a candidate its id at this port. A single attempt waits for its turn here, and is told that a
//! lock is busy only while that is known.

pub(crate) mod keyed_queue;
pub(crate) mod start_limit;
pub(crate) mod vacancies;

use std::{future::ready, pin::pin, sync::Arc};

use tenure_core::{CandidateId, ElectionName};
use tokio::time::{Instant, timeout_at};

use crate::http::{
    api::state::ServerState,
    candidate::admission::keyed_queue::Turn,
    candidate::admission::start_limit::Admitted,
    candidate::registry::Registration,
    candidate::request::{CandidateRequest, with_store_deadline},
    wire::problem::Problem,
};

/// Frees the id of a candidate, and ends its turn.
pub(crate) struct IdGuard {
    pub(crate) state: Arc<ServerState>,
    pub(crate) registration: Arc<Registration>,
    key: (ElectionName, CandidateId),
    turn: Option<Turn<ElectionName>>,
}

impl Drop for IdGuard {
    fn drop(&mut self) {
        self.state.candidates.unregister(&self.key);
    }
}

/// Registers the candidate. While it has to wait, it makes room for other newcomers, and that time
/// counts towards its `wait_ms`.
pub(crate) async fn enter(
    state: &Arc<ServerState>,
    request: &mut CandidateRequest,
    admitted: Admitted,
) -> Result<(IdGuard, Admitted), Problem> {
    let started_at = Instant::now();
    let id_guard = {
        let mut entered = pin!(wait_for_turn(state, request));
        tokio::select! {
            biased;
            id_guard = &mut entered => return Ok((id_guard?, admitted)),
            () = ready(()) => drop(admitted),
        }
        entered.await?
    };
    if let Some(wait) = &mut request.wait_timeout {
        let waited = started_at.elapsed().min(*wait);
        *wait -= waited;
        request.store_deadline += waited;
    }
    Ok((id_guard, state.admission.admit(request.ticket.is_some(), request.store_deadline).await?))
}

async fn wait_for_turn(
    state: &Arc<ServerState>,
    request: &CandidateRequest,
) -> Result<IdGuard, Problem> {
    let key = (request.election.clone(), request.id.clone());
    let wait_end = Instant::now() + request.wait_timeout.unwrap_or_default();
    // Without a permit, the client has to ask again.
    let permit = state.waiter_permits.try_acquire().ok().filter(|_| request.may_wait());
    if permit.is_some() {
        let id_is_free = async {
            let _turn = state.id_turns.wait(&key).await;
            state.candidates.wait_until_free(&key).await;
        };
        drop(timeout_at(wait_end, id_is_free).await);
    }
    drop(permit);
    let registration = register(state, &key, request).await?;
    let mut id_guard = IdGuard { state: Arc::clone(state), registration, key, turn: None };
    // Each candidate of one election needs another elector.
    if state.shares_electors() && request.may_wait() {
        let registration = &id_guard.registration;
        let is_withdrawn = async {
            registration.mark_queued();
            registration.wait_for_stop(request.process.as_ref()).await;
        };
        id_guard.turn = tokio::select! {
            biased;
            turn = timeout_at(wait_end, state.election_turns.wait(&request.election)) => turn.ok(),
            () = is_withdrawn => None,
        };
        if id_guard.turn.is_none() {
            state.candidates.ensure_open()?;
            ensure_store_responds(state, request).await?;
            return Err(request.not_elected());
        }
    }
    // Most of the request's time is left for the store and for other holders.
    let limit = match request.wait_timeout {
        Some(_) => wait_end.saturating_duration_since(Instant::now()) / 2,
        None => request.store_deadline.saturating_duration_since(Instant::now()) / 8,
    };
    let read = has_slow_standby(Arc::clone(state), request.election.clone());
    state.vacancies.wait(&request.election, limit, read).await;
    Ok(id_guard)
}

async fn has_slow_standby(state: Arc<ServerState>, election: ElectionName) -> bool {
    let Some(elector) = state.source.controls() else { return false };
    matches!(elector.marks(vec![election]).await.as_deref(), Ok([marks]) if marks.has_slow_standby)
}

async fn register(
    state: &ServerState,
    key: &(ElectionName, CandidateId),
    request: &CandidateRequest,
) -> Result<Arc<Registration>, Problem> {
    loop {
        let duplicate = match state.candidates.register(key, request.ticket).await {
            Err(problem) if problem.code == "duplicate" && request.wait_timeout.is_some() => {
                problem
            }
            result => return result,
        };
        let Ok(holder) = state.candidates.find(&key.0, &key.1) else { continue };
        // A holder that has not reached the store says nothing about the lock.
        if with_store_deadline(request.final_deadline(), holder.wait_until_queued()).await? {
            if !holder.leads() {
                ensure_store_responds(state, request).await?;
            }
            return Err(duplicate);
        }
    }
}

/// Fails during an outage, which a client must not mistake for a busy lock.
pub(crate) async fn ensure_store_responds(
    state: &ServerState,
    request: &CandidateRequest,
) -> Result<(), Problem> {
    with_store_deadline(request.final_deadline(), state.source.ping(&request.election)).await?
}

//! Decides when a newcomer may go to the store.
//!
//! Work that runs comes first: a burst of newcomers must not delay the renewals and checks of this port's
//! leaders. So a newcomer passes these steps in order. A *waiter* is a lock or job that is willing to wait.
//!
//! 1. **Capacity.** Candidates must not take all connections or file descriptors. Beyond
//!    [`Limits::candidates`], a newcomer is refused as `Full`.
//! 2. **Start permit.** Starts must not delay renewals. Only [`Limits::starting`] run at a time, and none while
//!    the leaders of a crowded port fall behind. A newcomer that gets no permit in time is refused as `Overloaded`.
//! 3. **Waiting room.** Waiters for ids that are in use must not fill the port. They may take half of the
//!    capacity, and any further one does not wait in step 4.
//! 4. **Id.** A check must find the right candidate, so an id has one holder. Waiters queue for it. A newcomer
//!    that does not get it is refused as `IdInUse`.
//! 5. **Election queue,** on PostgreSQL and Redis. One busy lock must not need many electors. Only
//!    [`Limits::attempts_at_store`] of its waiters go to the store at a time. One whose wait runs out here is
//!    refused as `NotElected`. A lock without a limit on its wait skips this step: it may be a standby, which an
//!    operator must be able to see and to hand over to.
//!
//! A leader that moves here with a ticket has start permits of its own, and so has a release that must take
//! over a session. Checks and other releases take none of these steps.
//!
//! **Invariant:** a newcomer that waits in step 4 or 5 holds no start permit, and takes step 2 again
//! afterwards. So the waiters for one busy lock cannot keep other elections from starting.
//!
//! **Invariant:** a lock or job is told that its election is busy only if that is known. A client skips its
//! work on that response, so an outage must never look like it.

mod start_limit;

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt;
use tenure_core::{
    ElectionName,
    timing::{Drift, Ttl},
};
use tenure_quorum::transport::descriptors::{Reservation, has_room_for};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep_until},
};

use self::start_limit::{MAX_STARTING, StartLimit};
use super::{
    error::CandidateError,
    give_up::{StoreProbe, confirm, obstacle_of_others},
    id_queue::IdQueue,
    keyed_queue::{KeyedQueue, Turn},
    registration::Registration,
    registry::{IdGuard, Registry},
    request::CandidateRequest,
    terms::Terms,
    timing::TimeBudget,
};

pub(crate) use start_limit::StartPriority;

/// Each attempt at one election needs another elector. This many keep a successor ready at the store,
/// and fit into the electors that a port on PostgreSQL has anyway.
const MAX_ATTEMPTS_AT_STORE: usize = 4;
/// File descriptors of an elector that is not shared, including the node's end of its connection.
const DESCRIPTORS_PER_CANDIDATE: usize = 8;

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Maximum number of candidates, from their request until they have left.
    candidates: usize,
    /// Maximum number of start permits.
    starting: usize,
    /// Maximum number of waiters that hold or await one election at the store. There is no limit
    /// on stores where each candidate has its own elector.
    attempts_at_store: Option<usize>,
}

impl Limits {
    pub(super) fn new(candidates: usize, shares_electors: bool) -> Self {
        let attempts_at_store = shares_electors.then_some(MAX_ATTEMPTS_AT_STORE);
        Self { candidates, starting: MAX_STARTING, attempts_at_store }
    }
}

/// The permits and queues of one port, in the order of the steps above.
#[derive(Debug)]
pub(crate) struct Admission {
    capacity: Arc<Semaphore>,
    start_limit: StartLimit,
    id_queue: IdQueue,
    registry: Arc<Registry>,
    election_queue: Option<KeyedQueue<ElectionName>>,
}

/// All that a candidate holds of the port's limits. Dropping it gives everything back.
#[derive(Debug)]
pub(super) struct AdmissionGuard {
    id: IdGuard,
    _election_turn: Option<Turn<ElectionName>>,
    start_permit: Option<StartPermit>,
    _capacity: OwnedSemaphorePermit,
}

/// Lets one candidate put load on the store: connect an elector, send its campaign, and take its slot or
/// withdraw. The candidate gives it back when its response starts, or as soon as it has to wait for a holder.
#[derive(Debug)]
pub(crate) struct StartPermit {
    _permit: OwnedSemaphorePermit,
    /// An elector opens its descriptors only after a while, so concurrent newcomers would all count on the
    /// same free ones. This reserves them until they are open.
    descriptors: Option<Reservation>,
}

impl AdmissionGuard {
    pub(super) fn registration(&self) -> &Registration {
        &self.id.registration
    }

    /// Call this when the elector is connected, and has opened its descriptors.
    pub(super) fn on_connected(&mut self) {
        if let Some(permit) = &mut self.start_permit {
            permit.descriptors = None;
        }
    }

    /// Makes room for the next newcomer. Call this when the candidate has started, or begins to wait.
    pub(super) fn release_start_permit(&mut self) {
        self.start_permit = None;
    }
}

impl Admission {
    pub(super) fn new(limits: Limits, registry: Arc<Registry>, drift: Drift) -> Self {
        Self {
            capacity: Arc::new(Semaphore::new(limits.candidates)),
            start_limit: StartLimit::new(limits.starting, drift),
            id_queue: IdQueue::new(Arc::clone(&registry), limits.candidates / 2),
            registry,
            election_queue: limits.attempts_at_store.map(KeyedQueue::new),
        }
    }

    /// Takes a newcomer through all steps. Also returns its terms, and the time that it has left.
    ///
    /// Resolving the `terms` asks the node and reads `/proc`, so that is done under the start permit.
    ///
    /// # Cancel safety
    /// If the client disconnects, this future is dropped, and gives back whatever it holds.
    pub(super) async fn admit(
        &self,
        request: &CandidateRequest,
        mut budget: TimeBudget,
        terms: impl Future<Output = Result<Terms, CandidateError>>,
        store: &impl StoreProbe,
    ) -> Result<(AdmissionGuard, Terms, TimeBudget), CandidateError> {
        let capacity = self.reserve_capacity()?;
        let priority = if request.ticket().is_some() {
            StartPriority::Leader
        } else {
            StartPriority::Newcomer
        };
        let mut start_permit = self.start_permit(priority, budget.store_deadline).await?;
        let terms = terms.await?;
        let (id, turn) = {
            let queued_at = Instant::now();
            let mut queues = pin!(self.wait_in_queues(request, &terms, budget, store));
            // Most newcomers pass the queues at once, and keep their start permit. One that has to wait gives
            // the permit back, waits, and then queues for a new one.
            if let Some(result) = queues.as_mut().now_or_never() {
                result?
            } else {
                drop(start_permit);
                let passed = queues.await?;
                budget = budget.after_queueing(queued_at.elapsed());
                start_permit = self.start_permit(priority, budget.store_deadline).await?;
                passed
            }
        };
        let start_permit = Some(start_permit);
        Ok((
            AdmissionGuard { id, _election_turn: turn, start_permit, _capacity: capacity },
            terms,
            budget,
        ))
    }

    /// Whether this request will have to wait in step 4.
    pub(super) fn is_id_in_use(&self, request: &CandidateRequest) -> bool {
        self.id_queue.is_in_use(&request.key)
    }

    /// Step 1. Reports of runs that keep a connection or an elector need it too.
    pub(crate) fn reserve_capacity(&self) -> Result<OwnedSemaphorePermit, CandidateError> {
        try_reserve_connection(&self.capacity).ok_or(CandidateError::Full)
    }

    /// Step 2. Every request that connects an elector needs it. It also reserves the descriptors for that.
    pub(crate) async fn start_permit(
        &self,
        priority: StartPriority,
        store_deadline: Instant,
    ) -> Result<StartPermit, CandidateError> {
        let permit = self.start_limit.acquire(priority, store_deadline).await;
        let permit = permit.ok_or(CandidateError::Overloaded)?;
        let descriptors =
            Reservation::new(DESCRIPTORS_PER_CANDIDATE).ok_or(CandidateError::OutOfDescriptors)?;
        Ok(StartPermit { _permit: permit, descriptors: Some(descriptors) })
    }

    /// Steps 3 to 5.
    async fn wait_in_queues(
        &self,
        request: &CandidateRequest,
        terms: &Terms,
        budget: TimeBudget,
        store: &impl StoreProbe,
    ) -> Result<(IdGuard, Option<Turn<ElectionName>>), CandidateError> {
        let id = self.id_queue.take_id(request, budget, store).await?;

        let is_waiter = request.is_single_attempt() && budget.may_wait;
        let Some(queue) = self.election_queue.as_ref().filter(|_| is_waiter) else {
            return Ok((id, None));
        };
        let key = &request.key;
        let wait_ended = async {
            sleep_until(budget.wait_end).await;
            obstacle_of_others(&self.registry, key, budget).await
        };
        let obstacle = tokio::select! {
            biased;
            turn = queue.wait(&key.election) => return Ok((id, Some(turn))),
            () = id.registration.wait_for_stop(terms.process.as_ref()) => return Err(self.registry.stop_error(key)),
            obstacle = wait_ended => obstacle?,
        };
        Err(CandidateError::NotElected(
            key.clone(),
            confirm(obstacle, store, &key.election, budget).await?,
        ))
    }

    /// Each leader calls this once per renewal interval: see [`StartLimit::on_leader_tick`].
    pub(super) fn on_leader_tick(&self, ttl: Ttl, remaining: Duration, lag: Duration) {
        self.start_limit.on_leader_tick(ttl, remaining, lag, self.registry.count());
    }
}

/// Takes a permit for a connection that stays open, unless the process is short of file descriptors.
pub(crate) fn try_reserve_connection(permits: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    let permit = Arc::clone(permits).try_acquire_owned().ok();
    permit.filter(|_| has_room_for(DESCRIPTORS_PER_CANDIDATE))
}

#[cfg(test)]
mod tests;

//! Steps 3 and 4 of `admission.rs`: a newcomer gets its id.
//!
//! The threads of a program often share one id, and all want the same lock. So a request that may wait queues
//! for its id, and they get it in their order of arrival.

use std::{sync::Arc, time::Duration};

use tenure::Obstacle;
use tokio::{
    sync::Semaphore,
    time::{timeout, timeout_at},
};

use super::{
    error::CandidateError,
    give_up::{StoreProbe, confirm, obstacle_of_others},
    keyed_queue::{KeyedQueue, Turn},
    registry::{IdGuard, Registry},
    request::{CandidateKey, CandidateRequest},
    timing::TimeBudget,
};

#[derive(Debug)]
pub(super) struct IdQueue {
    registry: Arc<Registry>,
    /// One permit for each request that waits for an id.
    pub(super) waiting_room: Arc<Semaphore>,
    pub(super) turns: KeyedQueue<CandidateKey>,
}

impl IdQueue {
    pub(super) fn new(registry: Arc<Registry>, max_waiters: usize) -> Self {
        let waiting_room = Arc::new(Semaphore::new(max_waiters));
        Self { registry, waiting_room, turns: KeyedQueue::new(1) }
    }

    pub(super) fn is_in_use(&self, key: &CandidateKey) -> bool {
        self.registry.find(key).is_ok() || self.turns.contains(key)
    }

    pub(super) async fn take_id(
        &self,
        request: &CandidateRequest,
        budget: TimeBudget,
        store: &impl StoreProbe,
    ) -> Result<IdGuard, CandidateError> {
        let key = &request.key;
        // The turn keeps later requests back until this one has registered. A request that gets no turn
        // still tries to register.
        let _turn = self.wait_for_turn(key, budget).await;
        loop {
            // In an outage, a holder can take seconds to leave.
            let registered =
                timeout(budget.cap(Duration::MAX), self.registry.register(key, request.ticket()));
            match registered.await.map_err(|_| CandidateError::Unavailable(Obstacle::NoResponse))? {
                Err(CandidateError::IdInUse(..)) if request.is_single_attempt() => {
                    if let Some(obstacle) = self.find_obstacle(key, budget, store).await? {
                        return Err(CandidateError::id_in_use(request, obstacle));
                    }
                }
                result => return result,
            }
        }
    }

    /// Waits for the earlier requests with this id, and then for its holder. Returns `None` if the request may
    /// not wait, the waiting room is full, or the wait runs out.
    async fn wait_for_turn(
        &self,
        key: &CandidateKey,
        budget: TimeBudget,
    ) -> Option<Turn<CandidateKey>> {
        if !budget.may_wait {
            return None;
        }
        let _place = self.waiting_room.try_acquire().ok()?;
        let id_is_free = async {
            let turn = self.turns.wait(key).await;
            self.registry.wait_until_free(key).await;
            turn
        };
        timeout_at(budget.wait_end, id_is_free).await.ok()
    }

    /// A lock or job skips its work if its id is in use. But the holder of the id may itself be stuck in an
    /// outage, so this waits for proof that the lock is busy. Returns `None` if the holder leaves without one.
    async fn find_obstacle(
        &self,
        key: &CandidateKey,
        budget: TimeBudget,
        store: &impl StoreProbe,
    ) -> Result<Option<Obstacle>, CandidateError> {
        let Ok(holder) = self.registry.find(key) else { return Ok(None) };
        if holder.status().holds_valid_lease() {
            return Ok(Some(Obstacle::Held));
        }
        let obstacle = tokio::select! {
            biased;
            () = holder.wait_until_left() => return Ok(None),
            obstacle = obstacle_of_others(&self.registry, key, budget) => obstacle?,
        };
        confirm(obstacle, store, &key.election, budget).await.map(Some)
    }
}

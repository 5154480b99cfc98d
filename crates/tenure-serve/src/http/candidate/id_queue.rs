//! Steps 3 and 4 of `admission.rs`: a newcomer gets its id.
//!
//! The threads of a program often share one id, and all want the same lock. So a request that may wait queues
//! for its id, and they get it in their order of arrival.

use std::sync::Arc;

use tokio::{sync::Semaphore, time::timeout};

use super::{
    error::CandidateError,
    keyed_queue::{KeyedQueue, Turn},
    registration::Status,
    registry::{IdGuard, Registry},
    request::{CandidateKey, CandidateRequest},
    store_probe::{StoreProbe, ensure_store_responds},
    timing::{TimeBudget, with_store_deadline},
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
            match self.registry.register(key, request.ticket()).await {
                Err(CandidateError::IdInUse(_)) if request.is_single_attempt() => {
                    if self.is_lock_busy(key, budget, store).await? {
                        return Err(CandidateError::IdInUse(key.clone()));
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
        if !budget.may_wait() {
            return None;
        }
        let _place = self.waiting_room.try_acquire().ok()?;
        let id_is_free = async {
            let turn = self.turns.wait(key).await;
            self.registry.wait_until_free(key).await;
            turn
        };
        timeout(budget.wait, id_is_free).await.ok()
    }

    /// A lock or job skips its work if its id is in use. But the holder of the id may itself be stuck in an
    /// outage, so this waits for proof that the lock is busy. Returns false if the holder leaves without one.
    async fn is_lock_busy(
        &self,
        key: &CandidateKey,
        budget: TimeBudget,
        store: &impl StoreProbe,
    ) -> Result<bool, CandidateError> {
        let Ok(holder) = self.registry.find(key) else { return Ok(false) };
        let started = holder.wait_until(|flags| flags.is_elected_or_queued || flags.has_left);
        with_store_deadline(budget.final_deadline(), started).await?;
        if !holder.flags().is_elected_or_queued {
            return Ok(false);
        }
        // A place in a queue may date from before an outage, so only a valid lease needs no further proof.
        if !holds_valid_lease(&holder.status()) {
            ensure_store_responds(store, &key.election, budget).await?;
        }
        Ok(true)
    }
}

fn holds_valid_lease(status: &Status) -> bool {
    !status.flags.is_released && status.lead().is_some_and(|lead| lead.check().is_ok())
}

//! How long a candidate waits for the store, and for other holders.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::{error::CandidateError, request::CandidateRequest};
use crate::http::store::STORE_TIMEOUT;

/// How often to look at a state in this process that sends no notification. It is short enough to add
/// little to a request.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long to wait for the store to confirm a withdrawal. It is short, because the candidate's id stays
/// in use meanwhile, and the withdrawal goes on without this wait.
pub(crate) const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);
/// A century: no process lives that long, and a deadline does not overflow.
const UNLIMITED_WAIT: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The time that a request has left. It has two limits, because their errors differ: a silent store is
/// an outage, while a wait that runs out means that the election is busy.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeBudget {
    /// The store must have responded by this time.
    pub(super) store_deadline: Instant,
    /// How long a lock or job may still wait for other holders. Zero for any other campaign.
    pub(super) wait: Duration,
}

impl TimeBudget {
    /// The budget of a request that has just arrived.
    pub(super) fn new(request: &CandidateRequest) -> Self {
        let store_deadline = Instant::now() + request.timeout.unwrap_or(STORE_TIMEOUT);
        let wait =
            if request.is_lock_without_limit() { Some(UNLIMITED_WAIT) } else { request.wait() };
        Self { store_deadline, wait: wait.unwrap_or_default() }
    }

    /// What is left after waiting in this port's queues. That was a wait for other holders, so it is
    /// taken from `wait`, and the store's deadline moves later by the same amount.
    pub(super) fn after_queueing(self, elapsed: Duration) -> Self {
        let waited = elapsed.min(self.wait);
        Self { store_deadline: self.store_deadline + waited, wait: self.wait - waited }
    }

    pub(super) fn may_wait(self) -> bool {
        !self.wait.is_zero()
    }

    /// When the client expects a response at the latest.
    pub(super) fn final_deadline(self) -> Instant {
        self.store_deadline + self.wait
    }
}

/// Fails if the store has not responded by the deadline.
pub(crate) async fn with_store_deadline<T>(
    deadline: Instant,
    response: impl Future<Output = T>,
) -> Result<T, CandidateError> {
    timeout_at(deadline, response).await.map_err(|_| CandidateError::StoreTimedOut)
}

//! How long a candidate waits for the store, and for other holders.

use std::time::Duration;

use tenure::{Obstacle, internal::ANSWER_MARGIN};
use tokio::time::{Instant, timeout_at};

use super::{
    error::CandidateError,
    request::{CandidateRequest, Purpose},
};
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
///
/// **Invariant:** a lock with a wait above zero gets its response within [`ANSWER_MARGIN`] of that wait.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeBudget {
    /// The store must have responded by this time.
    pub(super) store_deadline: Instant,
    /// Until when a lock or job waits for other holders. For any other campaign, when it arrived.
    pub(super) wait_end: Instant,
    /// Whether some of that wait was left when it arrived, or passed this port's queues.
    pub(super) may_wait: bool,
    /// When the client expects a response at the latest.
    final_deadline: Instant,
    is_limited_by_wait: bool,
}

impl TimeBudget {
    /// The budget of a request that has just arrived.
    pub(super) fn new(request: &CandidateRequest) -> Self {
        let wait =
            if request.is_lock_without_limit() { Some(UNLIMITED_WAIT) } else { request.wait() };
        let (now, wait) = (Instant::now(), wait.unwrap_or_default());
        let is_limited_by_wait = matches!(request.purpose, Purpose::Lock { .. }) && !wait.is_zero();
        let timeout = request.timeout.unwrap_or(STORE_TIMEOUT);
        let margin = if is_limited_by_wait { timeout.min(ANSWER_MARGIN) } else { timeout };
        Self {
            store_deadline: now + timeout.min(wait + margin),
            wait_end: now + wait,
            may_wait: !wait.is_zero(),
            final_deadline: now + wait + margin,
            is_limited_by_wait,
        }
    }

    /// What is left after waiting in this port's queues. That was a wait for other holders, so the store's
    /// deadline moves later by the same amount.
    pub(super) fn after_queueing(self, elapsed: Duration) -> Self {
        let store_deadline = self.final_deadline.min(self.store_deadline + elapsed);
        Self { store_deadline, may_wait: Instant::now() < self.wait_end, ..self }
    }

    /// Shortens a timeout to what the wait allows.
    pub(super) fn cap(self, timeout: Duration) -> Duration {
        if self.is_limited_by_wait {
            timeout.min(self.final_deadline - Instant::now())
        } else {
            timeout
        }
    }

    /// Fails if the store has not responded by its deadline.
    pub(super) async fn for_store<T>(
        self,
        response: impl Future<Output = T>,
    ) -> Result<T, CandidateError> {
        timeout_at(self.store_deadline, response).await.map_err(|_| self.timeout_error())
    }

    /// Fails if the store has not responded by the time that the client expects a response.
    pub(super) async fn until_end<T>(
        self,
        response: impl Future<Output = T>,
    ) -> Result<T, CandidateError> {
        timeout_at(self.final_deadline, response).await.map_err(|_| self.timeout_error())
    }

    /// The error for a store that has not responded by now. It may be healthy if only a short wait has ended.
    fn timeout_error(self) -> CandidateError {
        if self.is_limited_by_wait && self.wait_end <= Instant::now() {
            CandidateError::Unavailable(Obstacle::NoResponse)
        } else {
            CandidateError::StoreTimedOut
        }
    }
}

/// Fails if the store has not responded by the deadline.
pub(crate) async fn with_store_deadline<T>(
    deadline: Instant,
    response: impl Future<Output = T>,
) -> Result<T, CandidateError> {
    timeout_at(deadline, response).await.map_err(|_| CandidateError::StoreTimedOut)
}

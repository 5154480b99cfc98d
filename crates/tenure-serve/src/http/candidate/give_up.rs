//! Finds out what a lock or job is told when its wait is over.
//!
//! On `NotElected` a client skips its work, because somebody else does it or nobody may. On `Unavailable` it
//! retries, at another port if it has one, and then fails.

use tenure::{Obstacle, internal::PAUSE_QUERY_TIMEOUT};
use tenure_core::ElectionName;
use tokio::time::{sleep, timeout};

use super::{
    error::CandidateError,
    registry::Registry,
    request::CandidateKey,
    timing::{POLL_INTERVAL, TimeBudget},
};
use crate::http::{store::StoreReader, wire::Problem};

/// What a request asks the store without an elector of its own. It is a trait so that admission can be tested
/// on paused time.
pub(super) trait StoreProbe: Sync {
    /// Fails unless the store responds.
    fn ping(&self, election: &ElectionName) -> impl Future<Output = Result<(), Problem>> + Send;

    fn is_paused(&self, election: &ElectionName) -> impl Future<Output = bool> + Send;
}

impl StoreProbe for StoreReader {
    async fn ping(&self, election: &ElectionName) -> Result<(), Problem> {
        StoreReader::ping(self, election).await
    }

    async fn is_paused(&self, election: &ElectionName) -> bool {
        StoreReader::is_paused(self, election).await
    }
}

/// Returns the obstacle if the client may skip its work because of it, and fails otherwise. The store's last
/// answer may date from before an outage, so the store must still respond.
pub(super) async fn confirm(
    obstacle: Obstacle,
    store: &impl StoreProbe,
    election: &ElectionName,
    budget: TimeBudget,
) -> Result<Obstacle, CandidateError> {
    if matches!(obstacle, Obstacle::Refused(_) | Obstacle::Outage(_)) {
        return Err(CandidateError::Unavailable(obstacle));
    }
    let (ping, obstacle) =
        tokio::join!(budget.until_end(store.ping(election)), name_pause(obstacle, store, election));
    ping??;
    Ok(obstacle)
}

/// Asks whether a pause is the cause of a vacancy.
pub(super) async fn name_pause(
    obstacle: Obstacle,
    store: &impl StoreProbe,
    election: &ElectionName,
) -> Obstacle {
    let is_paused = obstacle == Obstacle::Vacant
        && timeout(PAUSE_QUERY_TIMEOUT, store.is_paused(election)).await == Ok(true);
    if is_paused { Obstacle::Paused } else { obstacle }
}

/// For a request whose wait has ended in a queue of this port: the obstacle of the candidates that have
/// reached the store. While there is none, the request stays in its queue, and may yet ask the store itself.
pub(super) async fn obstacle_of_others(
    registry: &Registry,
    key: &CandidateKey,
    budget: TimeBudget,
) -> Result<Obstacle, CandidateError> {
    let answered = async {
        loop {
            match registry.obstacle(key) {
                Obstacle::NoResponse => sleep(POLL_INTERVAL).await,
                obstacle => return obstacle,
            }
        }
    };
    budget.until_end(answered).await
}

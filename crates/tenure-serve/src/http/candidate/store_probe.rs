//! What a newcomer asks the store while it has no elector. It is a trait so that admission can be tested
//! on paused time.

use tenure_core::ElectionName;

use super::{
    error::CandidateError,
    timing::{TimeBudget, with_store_deadline},
};
use crate::http::{store::StoreReader, wire::Problem};

pub(super) trait StoreProbe: Sync {
    /// Fails unless the store responds.
    fn ping(&self, election: &ElectionName) -> impl Future<Output = Result<(), Problem>> + Send;
}

impl StoreProbe for StoreReader {
    async fn ping(&self, election: &ElectionName) -> Result<(), Problem> {
        StoreReader::ping(self, election).await
    }
}

/// Fails during an outage. Call this before telling a client that a lock is busy.
pub(super) async fn ensure_store_responds(
    store: &impl StoreProbe,
    election: &ElectionName,
    budget: TimeBudget,
) -> Result<(), CandidateError> {
    Ok(with_store_deadline(budget.final_deadline(), store.ping(election)).await??)
}

//! Executes an operator's command on an external store.

use std::sync::Arc;

use tenure_core::{
    ElectionName,
    backend::{
        Backend, ConnectError, Controls, LeaderRequest, MarkWrite, Marks, RecordKind, StoreError,
    },
    ledger::{Command, EndReason, Outcome, Refusal},
    work::WorkReport,
};

use super::{
    runs::{self, with_timeout},
    services,
};
use crate::{Error, system};

/// An agent's client that has just handed over needs a moment to be listed as a standby again.
const LISTING_RETRIES: u32 = 3;
const LISTING_RETRY_DELAY: core::time::Duration = core::time::Duration::from_millis(300);

/// Returns `None` if the store does not support the command.
pub(crate) async fn operate(
    backend: Arc<dyn Backend>,
    command: Command,
) -> Result<Option<Outcome>, Error> {
    let outcome = match backend.controls() {
        Some(controls) => with_timeout(mark(&*backend, controls, command)).await,
        None => request_handover(&*backend, command).await,
    };
    outcome.map_err(|error| store_error(&*backend, error))
}

async fn mark(
    backend: &dyn Backend,
    controls: &dyn Controls,
    command: Command,
) -> Result<Option<Outcome>, StoreError> {
    let Some(election) = Marks::election_of(&command) else { return Ok(None) };
    let mut retries = LISTING_RETRIES;
    loop {
        let mut marks = controls.marks(vec![election.clone()]).await?.pop().unwrap_or_default();
        // A crontab's job has a record before its first tenure.
        marks.exists = marks.exists
            || backend.read_record(RecordKind::Runs, election.clone()).await?.is_some();
        let (token, request) = match marks.plan(&command) {
            Err(Refusal::NoSuchCandidate { .. }) if retries > 0 => {
                retries -= 1;
                tokio::time::sleep(LISTING_RETRY_DELAY).await;
                continue;
            }
            Err(refusal) => return Ok(Some(Outcome::Refused(refusal))),
            Ok(MarkWrite::Nothing) => return Ok(Some(Outcome::Done)),
            Ok(MarkWrite::Paused(is_paused)) => {
                if marks.is_paused && !is_paused {
                    postpone_deadline(backend, election).await;
                }
                controls.set_paused(election.clone(), is_paused).await?;
                return Ok(Some(Outcome::Done));
            }
            Ok(MarkWrite::Request(token, request)) => (token, request),
        };
        // If that tenure has ended meanwhile, decide again.
        if controls.set_request(election.clone(), token, request.clone()).await? {
            if request == LeaderRequest::Evict {
                // The leader may never get to record this.
                services::record_end(backend, election.clone(), token, EndReason::Evicted, None)
                    .await;
            }
            let is_cancelled = request == LeaderRequest::Keep;
            return Ok(Some(if is_cancelled { Outcome::Done } else { Outcome::Asked { token } }));
        }
    }
}

/// Applies [`Job::postponement`](tenure_core::work::Job::postponement).
async fn postpone_deadline(backend: &dyn Backend, election: &ElectionName) -> Option<()> {
    let job = runs::read(backend, election.clone()).await.ok()??.ok()?;
    let report = WorkReport::Update(job.postponement(system::wall_time())?);
    runs::write(backend, election.clone(), report).await.ok()
}

/// A store without controls may still forward a request for a handover to any candidate.
async fn request_handover(
    backend: &dyn Backend,
    command: Command,
) -> Result<Option<Outcome>, StoreError> {
    let Command::Reserve { election, to: None, if_token } = command else { return Ok(None) };
    let Some(request) = backend.request_handover(election.clone(), if_token) else {
        return Ok(None);
    };
    let current = request.await?;
    Ok(Some(match (current, if_token) {
        (_, Some(expected)) if current != if_token => {
            Outcome::Refused(Refusal::TokenChanged { expected, current })
        }
        (Some(token), _) => Outcome::Asked { token },
        (None, _) => Outcome::Refused(Refusal::Vacant { election }),
    }))
}

pub(crate) fn store_error(backend: &dyn Backend, error: StoreError) -> Error {
    let store = backend.capabilities().store.clone();
    Error::Store(match error {
        StoreError::Refused { why } => ConnectError::Unusable { store, why },
        StoreError::Unavailable { why } => ConnectError::Unavailable { store, why },
        StoreError::NoSession { .. } => ConnectError::Unavailable { store, why: error.to_string() },
    })
}

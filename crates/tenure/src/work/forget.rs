//! Retires a job or a service.

use std::sync::Arc;

#[cfg(has = "client")]
use tenure_core::ledger::{Command, Outcome, Refusal};
use tenure_core::{
    ElectionName,
    backend::{Backend, RecordKind, StoreError},
    job::unrecorded_success,
};

use crate::{
    Elector, Error,
    storage::{StoreHandle, runs},
};

/// The result of [`Elector::forget_job`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum ForgetOutcome {
    /// The job is gone until it runs again.
    Forgotten,
    /// No run or service is recorded under this name or, at a quorum, there is no such election.
    NotFound,
    /// The election has a leader, is paused or, at a quorum, has candidates. The job stays.
    InUse,
}

impl Elector {
    /// Retires a job: removes its runs and its deadline. Tokens keep increasing. An external store
    /// keeps the last slot. A quorum removes the whole election, so there that slot can run again.
    /// It also removes the state of a stopped service.
    ///
    /// # Errors
    /// [`Error::Name`] for an invalid name. [`Error::Work`], [`Error::Refused`] or [`Error::Client`]
    /// if the store refuses or does not respond.
    ///
    /// # Cancel safety
    /// If the future is dropped, the job may or may not be forgotten. It is safe to call again.
    pub async fn forget_job(&self, election: &str) -> Result<ForgetOutcome, Error> {
        let election = ElectionName::new(election)?;
        match self.store() {
            #[cfg(has = "client")]
            StoreHandle::Quorum(client) => {
                match client.command(Command::Forget { election }).await? {
                    Outcome::Refused(Refusal::InUse { .. }) => Ok(ForgetOutcome::InUse),
                    Outcome::Refused(Refusal::NoElection { .. }) => Ok(ForgetOutcome::NotFound),
                    Outcome::Refused(refusal) => Err(Error::Refused(refusal)),
                    _ => Ok(ForgetOutcome::Forgotten),
                }
            }
            StoreHandle::Store(backend, ..) => {
                let forget = runs::with_timeout(remove_record(Arc::clone(backend), election));
                self.run_on_worker(async move { forget.await.map_err(Error::Work) }).await
            }
        }
    }
}

async fn is_in_use(backend: &dyn Backend, names: Vec<ElectionName>) -> Result<bool, StoreError> {
    Ok(match backend.controls() {
        Some(it) => it.marks(names).await?.iter().any(|it| it.holder.is_some() || it.is_paused),
        None => backend.look(names).await?.iter().any(|state| state.holder.is_some()),
    })
}

/// Holding the lease during the removal would make an instance with `--no-wait` skip its run. So this
/// reads the record, checks that the election is not in use, and removes the record only if it is
/// unchanged. A run that starts meanwhile either makes the removal fail or begins a new record.
async fn remove_record(
    backend: Arc<dyn Backend>,
    election: ElectionName,
) -> Result<ForgetOutcome, StoreError> {
    for attempt in 0..runs::MAX_ATTEMPTS {
        let runs = backend.read_record(RecordKind::Runs, election.clone()).await?;
        let service = backend.read_record(RecordKind::Service, election.clone()).await?;
        if runs.is_none() && service.is_none() {
            // A removal that the store's client had to retry looks like a conflict.
            return Ok(if attempt == 0 {
                ForgetOutcome::NotFound
            } else {
                ForgetOutcome::Forgotten
            });
        }
        if is_in_use(&*backend, vec![election.clone()]).await? {
            return Ok(ForgetOutcome::InUse);
        }
        if service.is_some()
            && !backend.swap_record(RecordKind::Service, election.clone(), service, None).await?
        {
            continue;
        }
        let Some(stored) = runs else { return Ok(ForgetOutcome::Forgotten) };
        // The run record may be the only proof that the last slot succeeded.
        if let Ok(job) = runs::decode(&election, &stored)
            && let Some(slot) = backend.slot(election.clone()).await?
            && let Some(succeeded) = unrecorded_success(&slot, &job)
        {
            backend.amend_slot(succeeded).await?;
        }
        if backend.swap_record(RecordKind::Runs, election.clone(), Some(stored), None).await? {
            return Ok(ForgetOutcome::Forgotten);
        }
    }
    Err(runs::conflict_error(&election))
}

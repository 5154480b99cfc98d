//! Run records in an external store: one JSON document for each job, updated by compare-and-swap.

pub(crate) mod document;

use std::{collections::BTreeMap, sync::Arc};

use core::time::Duration;
use tenure_core::{
    ElectionName, Token,
    backend::{Backend, ElectionState, RecordKind, StoreError},
    work::{Job, JobUpdate, RunResult, WorkReport},
};
use tokio::{task::JoinSet, time::timeout};

pub(crate) use self::document::decode;
use super::views::READ_BATCH_SIZE;

/// Maximum number of compare-and-swap attempts. On Kubernetes, each renewal can cause a conflict.
pub(crate) const MAX_ATTEMPTS: usize = 8;
/// Maximum number of records that are read concurrently.
pub(crate) const CONCURRENT_READS: usize = 16;
/// Time limit for reading or updating one record.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A job, or why its record is unreadable.
type DecodedJob = Result<Job, StoreError>;

pub(crate) fn conflict_error(election: &ElectionName) -> StoreError {
    let reason = format!("another client keeps changing the record of {election}");
    StoreError::Unavailable { why: reason }
}

pub(crate) async fn with_timeout<T>(
    operation: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let reason = || format!("no response within {} s", TIMEOUT.as_secs());
    timeout(TIMEOUT, operation).await.map_err(|_| StoreError::Unavailable { why: reason() })?
}

/// Merges a report into the record.
pub(crate) async fn write(
    backend: &dyn Backend,
    election: ElectionName,
    report: WorkReport,
) -> Result<(), StoreError> {
    let needs_job = matches!(report, WorkReport::Gap(_) | WorkReport::Update(_));
    if report.run().is_none() && !needs_job {
        return Ok(());
    }
    let is_declaration = matches!(report, WorkReport::Update(JobUpdate::Declare { .. }));
    with_timeout(async {
        for _ in 0..MAX_ATTEMPTS {
            let stored = backend.read_record(RecordKind::Runs, election.clone()).await?;
            if needs_job && stored.is_some() == is_declaration {
                // A declaration only creates a record, while a gap or any other update only changes one. So
                // there is nothing to write if the job is declared already, or has been forgotten meanwhile.
                return Ok(());
            }
            let record = document::merge(&election, stored.as_deref(), report.clone())?;
            if backend.swap_record(RecordKind::Runs, election.clone(), stored, Some(record)).await?
            {
                return Ok(());
            }
        }
        Err(conflict_error(&election))
    })
    .await
}

/// Reads a record. A run whose tenure has ended without a result is reported as lost.
pub(crate) async fn read(
    backend: &dyn Backend,
    election: ElectionName,
) -> Result<Option<DecodedJob>, StoreError> {
    with_timeout(async {
        // Read the election first. A run records its result before it releases the election, so a
        // tenure that has ended by now either has its result in the record, or was lost.
        let election_state = backend.look(vec![election.clone()]).await?.pop();
        let Some(stored) = backend.read_record(RecordKind::Runs, election.clone()).await? else {
            return Ok(None);
        };
        let mut decoded = decode(&election, &stored);
        if let (Ok(job), Some(election_state)) = (&mut decoded, election_state)
            && let Some(token) = running_token(job)
            && has_ended(token, &election_state)
        {
            job.end_tenure(token, None);
        }
        Ok(Some(decoded))
    })
    .await
}

fn running_token(job: &Job) -> Option<Token> {
    job.runs().iter().rfind(|run| run.result == RunResult::Running).map(|run| run.token)
}

/// A state that is older than the token's grant does not show that tenure yet, and so proves nothing.
fn has_ended(token: Token, election_state: &ElectionState) -> bool {
    token.get() <= election_state.revision.get()
        && election_state.holder.as_ref().is_none_or(|(_, leader)| leader.token != token)
}

/// Reads the records of all jobs with this prefix, and then the elections of those that are running. If such a
/// tenure has ended, its run seems lost. Only those jobs are read again, with requests of their own.
pub(crate) async fn list(
    backend: Arc<dyn Backend>,
    prefix: String,
) -> Result<Vec<(ElectionName, DecodedJob)>, StoreError> {
    let mut jobs = BTreeMap::new();
    let mut running = Vec::new();
    for (name, record) in backend.list_records(RecordKind::Runs, prefix).await? {
        let job = keep_refusal(record)?.and_then(|bytes| decode(&name, &bytes));
        running
            .extend(job.as_ref().ok().and_then(running_token).map(|token| (name.clone(), token)));
        jobs.insert(name, job);
    }
    let mut ended = Vec::new();
    for batch in running.chunks(READ_BATCH_SIZE) {
        let names = batch.iter().map(|(name, _)| name.clone()).collect();
        // After a refusal, reading each job shows which one it concerns.
        let states = keep_refusal(with_timeout(backend.look(names)).await)?.unwrap_or_default();
        for (index, (name, token)) in batch.iter().enumerate() {
            if states.get(index).is_none_or(|state| has_ended(*token, state)) {
                ended.push(name.clone());
            }
        }
    }
    // These runs may have recorded their results since they were listed.
    for batch in ended.chunks(CONCURRENT_READS) {
        let reads = batch.iter().cloned().map(|name| {
            let backend = Arc::clone(&backend);
            async move { (name.clone(), read(&*backend, name).await) }
        });
        for (name, record) in reads.collect::<JoinSet<_>>().join_all().await {
            match keep_refusal(record)?.unwrap_or_else(|error| Some(Err(error))) {
                Some(job) => jobs.insert(name, job),
                None => jobs.remove(&name),
            };
        }
    }
    Ok(jobs.into_iter().collect())
}

/// A refusal, as for a key of the wrong type or a file without permission, concerns one job only.
/// Any other error fails the listing.
pub(crate) fn keep_refusal<T>(
    result: Result<T, StoreError>,
) -> Result<Result<T, StoreError>, StoreError> {
    match result {
        Ok(_) | Err(StoreError::Refused { .. }) => Ok(result),
        Err(error) => Err(error),
    }
}

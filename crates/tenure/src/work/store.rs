//! Run records in an external store: one JSON document for each job, updated by compare-and-swap.

use std::sync::Arc;

use core::time::Duration;
use serde::{Deserialize, Serialize};
use tenure_core::{
    ElectionName,
    backend::{Backend, StoreError},
    work::{Job, Work, WorkReport},
};
use tokio::{task::JoinSet, time::timeout};

/// The version of the document.
const FORMAT: u32 = 1;
/// Runs kept for each job. Kubernetes sends the record along with every renewal.
const MAX_RUNS: usize = 8;
/// Attempts at a compare-and-swap. On Kubernetes, each renewal can cause a conflict.
const MAX_ATTEMPTS: usize = 8;
/// Records that are read at the same time.
const CONCURRENT_READS: usize = 16;
/// Time limit for reading or updating one record.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Document {
    format: u32,
    job: Job,
}

/// A job, or why its record is unreadable.
type Decoded = Result<Job, StoreError>;

fn decode(election: &ElectionName, bytes: &[u8]) -> Decoded {
    let cause = match serde_json::from_slice(bytes) {
        Ok(Document { format: FORMAT, job }) => return Ok(job),
        Ok(Document { format, .. }) => format!("it has format {format}, not {FORMAT}"),
        Err(error) => error.to_string(),
    };
    let reason =
        format!("the run record of {election} is unreadable ({cause}); the next run replaces it");
    Err(StoreError::Refused { why: reason })
}

async fn with_timeout<T>(
    operation: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let reason = || format!("no response within {} s", TIMEOUT.as_secs());
    timeout(TIMEOUT, operation).await.map_err(|_| StoreError::Unavailable { why: reason() })?
}

/// Merges a report into the record. An unreadable record is logged and replaced.
pub(super) async fn write(
    backend: &dyn Backend,
    election: ElectionName,
    report: WorkReport,
) -> Result<(), StoreError> {
    if !matches!(report, WorkReport::Run { .. }) {
        return Ok(());
    }
    with_timeout(async {
        for _ in 0..MAX_ATTEMPTS {
            let stored = backend.run_record(election.clone()).await?;
            let decoded = stored.as_ref().map(|bytes| decode(&election, bytes)).transpose();
            let mut work = Work::default();
            work.job = decoded.unwrap_or_else(|error| {
                tracing::warn!(%error, "replacing an unreadable run record");
                None
            });
            work.apply(report.clone(), MAX_RUNS);
            let document = work.job.map(|job| Document { format: FORMAT, job });
            let record = serde_json::to_string(&document)
                .map_err(|error| StoreError::Refused { why: error.to_string() })?;
            if backend.replace_run_record(election.clone(), stored, record).await? {
                return Ok(());
            }
        }
        let reason = format!("another client keeps changing the run record of {election}");
        Err(StoreError::Unavailable { why: reason })
    })
    .await
}

/// Reads a record. A run whose tenure is over without a result is shown as lost.
pub(super) async fn read(
    backend: &dyn Backend,
    election: ElectionName,
) -> Result<Option<Decoded>, StoreError> {
    with_timeout(async {
        // Read the election first. A run records its result before it releases, so a tenure that
        // is over by now either has its result in the record, or was lost.
        let holding = backend.look(vec![election.clone()]).await?.pop();
        let Some(stored) = backend.run_record(election.clone()).await? else { return Ok(None) };
        let mut decoded = decode(&election, &stored);
        if let (Ok(job), Some(holding)) = (&mut decoded, holding)
            && let Some(token) = job.last_run().map(|run| run.token)
            && token.get() <= holding.revision.get()
            && holding.holder.is_none_or(|(_, leader)| leader.token != token)
        {
            job.end_tenure(token, None);
        }
        Ok(Some(decoded))
    })
    .await
}

/// Reads the records of all elections with this prefix.
pub(super) async fn list(
    backend: Arc<dyn Backend>,
    prefix: String,
) -> Result<Vec<(ElectionName, Decoded)>, StoreError> {
    let mut names = backend.list(prefix).await?;
    names.sort_unstable();
    names.dedup();
    let mut jobs = Vec::new();
    for batch in names.chunks(CONCURRENT_READS) {
        let reads = batch.iter().cloned().map(|name| {
            let backend = Arc::clone(&backend);
            async move { (name.clone(), read(&*backend, name).await) }
        });
        for (name, record) in reads.collect::<JoinSet<_>>().join_all().await {
            match record {
                Ok(record) => jobs.extend(record.map(|record| (name, record))),
                // A key of the wrong type, or a file without permission, concerns one job only.
                Err(error @ StoreError::Refused { .. }) => jobs.push((name, Err(error))),
                Err(error) => return Err(error),
            }
        }
    }
    jobs.sort_by(|(a, _), (b, _)| a.cmp(b));
    Ok(jobs)
}

//! Reads an external store into the same summaries that Tenure's nodes give.

use std::collections::BTreeMap;

use tenure::{Elector, Error};
use tenure_core::{
    ElectionName, Sighting,
    backend::StoreError,
    work::{Job, Work},
};
use tenure_quorum::{clock, wire::ElectionSummary};

use super::{Assessment, lease_only_summary, vacancy, with_job};

/// Every election with this prefix that has a lease or a record, ungrouped.
pub async fn list(elector: &Elector, prefix: &str) -> Result<Vec<Assessment>, Error> {
    // The views come first: a leader records its result before it resigns.
    let mut views = BTreeMap::from_iter(elector.elections(prefix).await?);
    let (jobs, mut services) = tokio::try_join!(elector.jobs(prefix), elector.services(prefix))?;
    let mut jobs = BTreeMap::from_iter(jobs);
    for name in jobs.keys().chain(services.keys()) {
        views.entry(name.clone()).or_insert_with(vacancy);
    }
    let assessments = views.into_iter().map(|(name, sighting)| {
        let job = jobs.remove(&name).map(|job| job.map_err(|error| error.to_string()));
        let service = services.remove(&name).map(|(_, service)| service);
        assess(name, sighting, service, job)
    });
    Ok(assessments.collect())
}

/// One election, of which the caller has read the leader.
pub async fn read(
    elector: &Elector,
    name: &ElectionName,
    sighting: Sighting,
) -> Result<Assessment, Error> {
    let (job, service) = tokio::try_join!(job(elector, name), elector.service(name))?;
    Ok(assess(name.clone(), sighting, service, job))
}

/// A job's record, or why it is unreadable. `None` if the election is not a job.
pub async fn job(
    elector: &Elector,
    name: &ElectionName,
) -> Result<Option<Result<Job, String>>, Error> {
    match elector.job(name.as_str()).await {
        Err(Error::Work(error @ StoreError::Refused { .. })) => Ok(Some(Err(error.to_string()))),
        job => Ok(job?.map(Ok)),
    }
}

fn assess(
    name: ElectionName,
    sighting: Sighting,
    service: Option<Work>,
    job: Option<Result<Job, String>>,
) -> Assessment {
    let (work, error) = with_job(service, job);
    let summary = ElectionSummary { work, ..lease_only_summary(name, sighting) };
    Assessment::new(summary, error, clock::wall_time())
}

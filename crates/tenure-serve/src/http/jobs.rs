//! `/v1/jobs` and `/v1/services`: the state of the jobs and services that run under elections.

use std::collections::BTreeSet;

use hyper::StatusCode;
use serde_json::{Value, json};
use tenure_core::{ElectionName, View, work::Job};
use tenure_quorum::{
    clock,
    wire::{ElectionSummary, JobQuery},
};

use super::{
    problem::Problem,
    render,
    source::{self, ElectionSource, with_timeout},
    target::RequestTarget,
};
use crate::work::{self, JobEntry, WorkView};

/// Maximum number of services in a response.
const MAX_SERVICES: u32 = 1000;

/// Lists jobs, problems first. With `limit`, problems are also chosen first; without it, the
/// pages follow the order of names.
pub(super) async fn list(
    source: &ElectionSource,
    target: &RequestTarget,
) -> Result<Value, Problem> {
    target.allow_only(&["prefix", "after", "limit", "runs"])?;
    let query = JobQuery {
        prefix: target.text("prefix").unwrap_or_default().to_owned(),
        after: target.non_empty_value("after")?,
        limit: target.non_empty_value("limit")?,
        now: clock::wall_time(),
        with_runs: target.non_empty_value("runs")?.unwrap_or(false),
    };
    let JobList { jobs, paused, has_more } = find(source, &query, 1).await?;
    let next_cursor =
        jobs.iter().map(|(name, _)| name).max().filter(|_| has_more && query.limit.is_none());
    let jobs = jobs.iter().map(|(name, job)| {
        let job = job.as_ref().map_err(String::as_str);
        work::job(name, job, paused.contains(name), query.with_runs, query.now)
    });
    Ok(json!({ "jobs": jobs.collect::<Vec<_>>(), "more": has_more, "after": next_cursor }))
}

/// The result of [`find`].
pub(super) struct JobList {
    /// Problems first.
    pub(super) jobs: Vec<JobEntry>,
    paused: BTreeSet<ElectionName>,
    pub(super) has_more: bool,
}

/// The jobs that match. Those that may raise an alert can fill up to `max_pages` pages of the
/// query's limit.
pub(super) async fn find(
    source: &ElectionSource,
    query: &JobQuery,
    max_pages: usize,
) -> Result<JobList, Problem> {
    let is_optional = |(_, job): &JobEntry| job.as_ref().is_ok_and(|job| !job.may_alert(query.now));
    let mut jobs = Vec::new();
    let mut paused = BTreeSet::new();
    let mut has_more = false;
    match source {
        ElectionSource::Quorum(client) => {
            let mut query = query.clone();
            for _ in 0..max_pages {
                let (summaries, is_truncated) = client.jobs(query.clone()).await?;
                // A later page does not know about the healthy jobs that earlier ones skipped.
                has_more |= is_truncated;
                query.after = summaries.last().map(|summary| summary.election.clone());
                for summary in summaries {
                    ensure_current(&summary)?;
                    paused.extend(summary.paused.then(|| summary.election.clone()));
                    let job = work::job_of(&summary).cloned();
                    jobs.extend(job.map(|job| (summary.election, Ok(job))));
                }
                if !is_truncated || jobs.iter().any(is_optional) {
                    break;
                }
            }
        }
        ElectionSource::External(elector, _) => {
            let records =
                with_timeout(elector.jobs(&query.prefix)).await?.map_err(Problem::no_quorum)?;
            let records = records.into_iter().filter(|(name, _)| Some(name) > query.after.as_ref());
            jobs.extend(records.map(|(name, job)| (name, job.map_err(|error| error.to_string()))));
        }
    }
    let page_len = query.limit.map_or(usize::MAX, |limit| limit as usize);
    work::sort_jobs(&mut jobs, query.now);
    jobs.sort_by_key(is_optional);
    let alerting = jobs.partition_point(|job| !is_optional(job));
    let limit = alerting.min(page_len.saturating_mul(max_pages)).max(page_len);
    has_more |= jobs.len() > limit;
    jobs.truncate(limit);
    Ok(JobList { jobs, paused, has_more })
}

/// One job with all its runs.
pub(super) async fn get(source: &ElectionSource, name: &ElectionName) -> Result<Value, Problem> {
    let (job, is_paused) = read(source, name).await?.ok_or_else(|| {
        Problem::new(
            StatusCode::NOT_FOUND,
            "no_job",
            format!("job {name} not found"),
            "no run was recorded under this name",
            "GET /v1/jobs lists the jobs",
        )
    })?;
    Ok(work::job(name, job.as_ref().map_err(String::as_str), is_paused, true, clock::wall_time()))
}

/// The record of one job or why it is unreadable, and whether the job is paused. None if the
/// election is not a job.
pub(super) async fn read(
    source: &ElectionSource,
    name: &ElectionName,
) -> Result<Option<(Result<Job, String>, bool)>, Problem> {
    match source {
        ElectionSource::Quorum(client) => {
            let Some(detail) = client.brief(name).await? else { return Ok(None) };
            ensure_current(&detail.line)?;
            Ok(work::job_of(&detail.line).map(|job| (Ok(job.clone()), detail.line.paused)))
        }
        ElectionSource::External(elector, _) => {
            match with_timeout(elector.job(name.as_str())).await? {
                Ok(job) => Ok(job.map(|job| (Ok(job), false))),
                Err(tenure::Error::Work(
                    error @ tenure_core::backend::StoreError::Refused { .. },
                )) => Ok(Some((Err(error.to_string()), false))),
                Err(error) => Err(Problem::no_quorum(error)),
            }
        }
    }
}

/// The elections whose leaders report a service.
pub(super) async fn services(source: &ElectionSource) -> Result<Value, Problem> {
    let (summaries, has_more) = match source {
        ElectionSource::Quorum(client) => client.watched(MAX_SERVICES).await?,
        ElectionSource::External(elector, _) => {
            source::services(elector, MAX_SERVICES as usize).await?
        }
    };
    summaries.iter().try_for_each(ensure_current)?;
    let now = clock::wall_time();
    let is_service = |summary: &&ElectionSummary| {
        WorkView::of(summary, now).is_some_and(|work| !work.is_intermittent())
    };
    let services: Vec<_> = summaries.iter().filter(is_service).map(render::summary).collect();
    Ok(json!({ "services": services, "more": has_more }))
}

/// A node without a quorum may have missed reports, so its records must not be shown.
fn ensure_current(summary: &ElectionSummary) -> Result<(), Problem> {
    if summary.sighting.view == View::Unknown {
        return Err(Problem::no_quorum(summary.sighting.reason.as_deref().unwrap_or("no quorum")));
    }
    Ok(())
}

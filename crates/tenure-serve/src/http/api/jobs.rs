//! `/v1/jobs` and `/v1/services`: the state of the jobs and services that run under elections.

use serde_json::{Value, json};
use tenure_core::{ElectionName, View};
use tenure_quorum::{
    clock,
    wire::{ElectionSummary, JobQuery},
};

use crate::{
    health::{self, Assessment, Kind},
    http::{
        store::{StoreClient, StoreReader, with_timeout},
        wire::{ErrorCode, Problem, RequestTarget, parse, render},
    },
};

/// Maximum number of services in a response. Those with problems come first, so the limit hides none of
/// them before a healthy one.
const MAX_SERVICES: u32 = 1000;

/// Lists jobs, problems first. With `limit`, problems are also chosen first; without it, the
/// pages follow the order of names.
pub(super) async fn list(reader: &StoreReader, target: &RequestTarget) -> Result<Value, Problem> {
    target.allow_only(&["prefix", "after", "limit", "runs"])?;
    let query = JobQuery {
        prefix: target.text("prefix").unwrap_or_default().to_owned(),
        after: target.non_empty_value("after")?,
        limit: target.non_empty_value("limit")?,
        now: clock::wall_time(),
        with_runs: target.non_empty_value("runs")?.unwrap_or(false),
    };
    let (jobs, has_more) = find(reader, &query, 1).await?;
    let next_cursor =
        jobs.iter().map(Assessment::name).max().filter(|_| has_more && query.limit.is_none());
    let jobs: Vec<_> = jobs.iter().map(|job| job.job_json(query.with_runs, query.now)).collect();
    Ok(json!({ "jobs": jobs, "more": has_more, "after": next_cursor }))
}

/// The jobs that match, as [`select`] chooses them, and whether there are more. A quorum returns those
/// that may raise an alert first, so this reads up to `max_pages` pages, until one has a healthy job.
pub(super) async fn find(
    reader: &StoreReader,
    query: &JobQuery,
    max_pages: usize,
) -> Result<(Vec<Assessment>, bool), Problem> {
    let mut jobs = Vec::new();
    let mut has_more = false;
    match reader.client()? {
        StoreClient::Quorum(client) => {
            let mut query = query.clone();
            for _ in 0..max_pages {
                let (summaries, is_truncated) = client.jobs(query.clone()).await?;
                // A later page does not know about the healthy jobs that earlier ones skipped.
                has_more |= is_truncated;
                query.after = summaries.last().map(|summary| summary.election.clone());
                summaries.iter().try_for_each(ensure_current)?;
                jobs.extend(summaries.into_iter().map(|it| Assessment::new(it, None, query.now)));
                if !is_truncated || jobs.iter().any(|job| is_healthy(job, &query)) {
                    break;
                }
            }
        }
        StoreClient::External(elector, _) => {
            jobs = reader.overview.read(elector, &query.prefix).await?.list;
            jobs.retain(|job| Some(job.name()) > query.after.as_ref());
        }
    }
    has_more |= select(&mut jobs, query, max_pages);
    Ok((jobs, has_more))
}

/// Keeps the query's limit of jobs, problems first. Those that may raise an alert can fill up to
/// `max_pages` times as much. Returns whether it dropped a job.
pub(super) fn select(jobs: &mut Vec<Assessment>, query: &JobQuery, max_pages: usize) -> bool {
    let page_len = query.limit.map_or(usize::MAX, |limit| limit as usize);
    health::retain_jobs(jobs, query.now);
    jobs.sort_by_key(|job| is_healthy(job, query));
    let alerting = jobs.partition_point(|job| !is_healthy(job, query));
    let limit = alerting.min(page_len.saturating_mul(max_pages)).max(page_len);
    let has_more = jobs.len() > limit;
    jobs.truncate(limit);
    has_more
}

/// Whether the job cannot raise an alert, so that a list may leave it out.
fn is_healthy(entry: &Assessment, query: &JobQuery) -> bool {
    matches!(entry.job(), Some(Ok(job)) if !job.may_alert(query.now))
}

/// One job with all its runs.
pub(super) async fn get(
    reader: &StoreReader,
    name: &str,
    target: &RequestTarget,
) -> Result<Value, Problem> {
    target.allow_only(&[])?;
    let (client, name) = (reader.client()?, parse("job", name)?);
    let job = read(client, &name).await?.ok_or_else(|| {
        Problem::new(
            ErrorCode::NoJob,
            format!("job {name} not found"),
            "no run was recorded under this name",
            "GET /v1/jobs lists the jobs",
        )
    })?;
    Ok(job.job_json(true, clock::wall_time()))
}

/// `None` if the election is not a job.
pub(super) async fn read(
    store: &StoreClient,
    name: &ElectionName,
) -> Result<Option<Assessment>, Problem> {
    let now = clock::wall_time();
    match store {
        StoreClient::Quorum(client) => {
            let Some(detail) = client.brief(name).await? else { return Ok(None) };
            ensure_current(&detail.line)?;
            Ok(Some(Assessment::new(detail.line, None, now)).filter(|it| it.job().is_some()))
        }
        StoreClient::External(elector, _) => {
            with_timeout(health::store::read_job(elector, name)).await?.map_err(Problem::no_quorum)
        }
    }
}

/// The elections whose leaders report a service, problems first.
pub(super) async fn services(
    reader: &StoreReader,
    target: &RequestTarget,
) -> Result<Value, Problem> {
    target.allow_only(&[])?;
    let (mut list, has_more) = match reader.client()? {
        StoreClient::Quorum(client) => {
            let (summaries, has_more) = client.watched(MAX_SERVICES).await?;
            summaries.iter().try_for_each(ensure_current)?;
            (health::assess(summaries, !has_more, clock::wall_time()), has_more)
        }
        StoreClient::External(elector, _) => (reader.list_work(elector).await?.0, false),
    };
    list.retain(|entry| entry.kind == Kind::Service);
    list.sort_by_key(|entry| !entry.is_problem());
    let has_more = has_more || list.len() > MAX_SERVICES as usize;
    let services: Vec<_> = list.iter().take(MAX_SERVICES as usize).map(render::summary).collect();
    Ok(json!({ "services": services, "more": has_more }))
}

/// A node without a quorum may have missed reports, so its records must not be shown.
fn ensure_current(summary: &ElectionSummary) -> Result<(), Problem> {
    if summary.sighting.view == View::Unknown {
        return Err(Problem::no_quorum(summary.sighting.reason.as_deref().unwrap_or("no quorum")));
    }
    Ok(())
}

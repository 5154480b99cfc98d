//! `/v1/jobs` and `/v1/services`: the state of the jobs and services that run under elections.

use serde_json::{Value, json};
use tenure_quorum::{clock, wire::JobQuery};

use crate::{
    health::{Assessment, Kind},
    http::{
        store::{StoreReader, jobs},
        wire::{ErrorCode, Problem, RequestTarget, parse, render},
    },
};

/// Maximum number of services in a response. Those with problems come first, so the limit hides none of
/// them before a healthy one.
const MAX_SERVICES: u32 = 1000;

/// `GET /v1/jobs`, sorted with problems first. There are two ways to use it:
///
/// - With `limit`, it returns that many jobs, and prefers those with problems. This is for an overview.
/// - Without, it returns the next page of jobs by name. The response's `after` continues the list.
pub(super) async fn list(reader: &StoreReader, target: &RequestTarget) -> Result<Value, Problem> {
    target.allow_only(&["prefix", "after", "limit", "runs"])?;
    let query = JobQuery {
        prefix: target.text("prefix").unwrap_or_default().to_owned(),
        after: target.non_empty_value("after")?,
        limit: target.non_empty_value("limit")?,
        now: clock::wall_time(),
        with_runs: target.flag("runs")?,
    };
    // Unlike the metrics, a client gets no more than its limit, even if more jobs have problems.
    let max_pages = 1;
    let (jobs, has_more) = jobs::find(reader, &query, max_pages).await?;
    // A response with a limit skips names, so no cursor could continue it.
    let next_cursor =
        jobs.iter().map(Assessment::name).max().filter(|_| has_more && query.limit.is_none());
    let jobs: Vec<_> = jobs.iter().map(|job| job.job_json(query.with_runs, query.now)).collect();
    Ok(json!({ "jobs": jobs, "more": has_more, "after": next_cursor }))
}

/// One job with all its runs.
pub(super) async fn get(
    reader: &StoreReader,
    name: &str,
    target: &RequestTarget,
) -> Result<Value, Problem> {
    target.allow_only(&[])?;
    let name = parse("job", name)?;
    let job = jobs::read(reader, &name).await?.ok_or_else(|| {
        Problem::new(
            ErrorCode::NoJob,
            format!("job {name} not found"),
            "no run was recorded under this name",
            "GET /v1/jobs lists the jobs",
        )
    })?;
    Ok(job.job_json(true, clock::wall_time()))
}

/// The elections whose leaders report a service, problems first.
pub(super) async fn services(
    reader: &StoreReader,
    target: &RequestTarget,
) -> Result<Value, Problem> {
    target.allow_only(&[])?;
    let (mut list, has_more) = jobs::find_services(reader, MAX_SERVICES).await?;
    list.retain(|entry| entry.kind == Kind::Service);
    list.sort_by_key(|entry| !entry.is_problem());
    let has_more = has_more || list.len() > MAX_SERVICES as usize;
    let services: Vec<_> = list.iter().take(MAX_SERVICES as usize).map(render::summary).collect();
    Ok(json!({ "services": services, "more": has_more }))
}

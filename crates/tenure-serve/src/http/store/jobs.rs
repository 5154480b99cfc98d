//! Reads jobs and services.
//!
//! A store may have more jobs than a response should hold, and an *alerting* one, such as a failed or overdue
//! job, must not be cut off in favour of a healthy one. So a query with a limit chooses alerting jobs first.
//! If they fill the page, the metrics get further pages of them. With a limit of 1000 and up to 10 pages:
//!
//! | the store has | the result has |
//! |---|---|
//! | 30 alerting and 5000 healthy jobs | the 30, and 970 healthy ones |
//! | 2500 alerting and 5000 healthy jobs | the 2500 |
//! | 12 000 alerting jobs | 10 000 of them |

use tenure_core::{ElectionName, View};
use tenure_quorum::{
    client::Client,
    clock,
    wire::{ElectionSummary, JobQuery},
};

use super::{
    listing::Page,
    reader::{StoreClient, StoreReader, with_timeout},
};
use crate::{
    health::{self, Assessment},
    http::wire::Problem,
};

/// The jobs that match, as [`select`] chooses them.
pub(crate) async fn find(
    reader: &StoreReader,
    query: &JobQuery,
    max_pages: usize,
) -> Result<Page<Assessment>, Problem> {
    let (mut jobs, is_truncated) = match reader.client()? {
        StoreClient::Quorum(client) => read_pages(client, query.clone(), max_pages).await?,
        StoreClient::External(elector, _) => {
            let mut list = reader.overview.read(elector, &query.prefix).await?.list;
            list.retain(|entry| Some(entry.name()) > query.after.as_ref());
            (list, false)
        }
    };
    let has_dropped = select(&mut jobs, query, max_pages);
    Ok((jobs, is_truncated || has_dropped))
}

/// With a limit, a quorum fills each page with alerting jobs first, and then sorts it by name. So a page that has a
/// healthy job also has all remaining alerting ones, and no further page is needed.
async fn read_pages(
    client: &Client,
    mut query: JobQuery,
    max_pages: usize,
) -> Result<Page<Assessment>, Problem> {
    let (mut jobs, mut has_more) = (Vec::new(), false);
    for _ in 0..max_pages {
        let (summaries, is_truncated) = client.jobs(query.clone()).await?;
        // A truncated page may have skipped healthy jobs for good, so a later page does not clear this.
        has_more |= is_truncated;
        query.after = summaries.last().map(|summary| summary.election.clone());
        summaries.iter().try_for_each(ensure_current)?;
        jobs.extend(summaries.into_iter().map(|it| Assessment::new(it, None, query.now)));
        if !is_truncated || jobs.iter().any(|job| is_healthy(job, &query)) {
            break;
        }
    }
    Ok((jobs, has_more))
}

/// Reduces a list of elections to its jobs, as in the table above. Returns whether it dropped a job.
pub(crate) fn select(jobs: &mut Vec<Assessment>, query: &JobQuery, max_pages: usize) -> bool {
    let page_len = query.limit.map_or(usize::MAX, |limit| limit as usize);
    health::retain_jobs(jobs, query.now);
    jobs.sort_by_key(|job| is_healthy(job, query));
    let alerting = jobs.partition_point(|job| !is_healthy(job, query));
    // Healthy jobs only fill up the first page. Alerting ones may fill all pages.
    let limit = alerting.clamp(page_len, page_len.saturating_mul(max_pages));
    let has_more = jobs.len() > limit;
    jobs.truncate(limit);
    has_more
}

/// Whether the job cannot raise an alert, so that a list may leave it out.
fn is_healthy(entry: &Assessment, query: &JobQuery) -> bool {
    matches!(entry.job(), Some(Ok(job)) if !job.may_alert(query.now))
}

/// `None` if the election is not a job.
pub(crate) async fn read(
    reader: &StoreReader,
    name: &ElectionName,
) -> Result<Option<Assessment>, Problem> {
    let now = clock::wall_time();
    match reader.client()? {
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

/// Up to `limit` elections of a quorum that need a leader, or all the work of an external store.
pub(crate) async fn find_services(
    reader: &StoreReader,
    limit: u32,
) -> Result<Page<Assessment>, Problem> {
    match reader.client()? {
        StoreClient::Quorum(client) => {
            let (summaries, has_more) = client.watched(limit).await?;
            summaries.iter().try_for_each(ensure_current)?;
            Ok((health::assess(summaries, !has_more, clock::wall_time()), has_more))
        }
        StoreClient::External(elector, _) => {
            let (work, _idle_names) = reader.list_work(elector).await?;
            Ok((work, false))
        }
    }
}

/// A node without a quorum may have missed reports, so its records must not be shown.
fn ensure_current(summary: &ElectionSummary) -> Result<(), Problem> {
    if summary.observation.view == View::Unknown {
        return Err(Problem::no_quorum(
            summary.observation.reason.as_deref().unwrap_or("no quorum"),
        ));
    }
    Ok(())
}

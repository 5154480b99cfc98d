//! Adds the jobs that get series of their own to a scrape.

use tenure_core::ElectionName;
use tenure_quorum::wire::JobQuery;

use crate::{
    health::Assessment,
    http::{
        store::{StoreClient, StoreReader, jobs},
        wire::Problem,
    },
    metrics::ScrapeSnapshot,
};

/// Maximum number of jobs with their own series. Every series costs Prometheus memory.
const MAX_JOBS: u32 = 1000;
/// Failed and overdue jobs may fill this many pages of [`MAX_JOBS`], so that some cannot hide others.
const MAX_PAGES: usize = 10;

/// Adds the jobs with these `names`, or else all that this process reports. Returns whether there are more
/// jobs than get a series.
pub(super) async fn read(
    reader: &StoreReader,
    names: Option<&[ElectionName]>,
    snapshot: &mut ScrapeSnapshot,
) -> Result<bool, Problem> {
    match (names, reader.client()?) {
        (Some(names), _) => {
            for name in names {
                snapshot.jobs.extend(jobs::read(reader, name).await?);
            }
            Ok(false)
        }
        // A list would scan the whole store, so `tenure run` only looks whether its own election is a job.
        (None, StoreClient::External(_, own_elections)) => {
            for name in own_elections {
                // The user of a service may have no right to read the records of jobs, which is no fault.
                let job = jobs::read(reader, name).await?;
                snapshot.jobs.extend(job.filter(|job| job.record_error.is_none()));
            }
            Ok(false)
        }
        (None, StoreClient::Quorum(_)) => {
            let (found, has_more) = jobs::find(reader, &query(snapshot), MAX_PAGES).await?;
            snapshot.jobs = found;
            Ok(has_more)
        }
    }
}

/// Adds the jobs from a list of all work. Returns whether there are more jobs than get a series.
pub(super) fn add_from_list(mut work: Vec<Assessment>, snapshot: &mut ScrapeSnapshot) -> bool {
    let has_more = jobs::select(&mut work, &query(snapshot), MAX_PAGES);
    snapshot.jobs = work;
    has_more
}

fn query(snapshot: &ScrapeSnapshot) -> JobQuery {
    JobQuery { limit: Some(MAX_JOBS), now: snapshot.now, ..JobQuery::default() }
}

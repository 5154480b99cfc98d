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

/// Every series costs Prometheus memory, so healthy jobs get one only while they fit into one page of this size.
const JOBS_PER_PAGE: u32 = 1000;
/// A failed or overdue job raises its alert only if it has a series, so such jobs may fill this many pages.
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
        // A list would scan the whole store, so this only reads the elections of this process, which may be jobs.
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

/// Like [`read`], for an agent that has already listed all the work in its store.
pub(super) fn add_from_list(mut work: Vec<Assessment>, snapshot: &mut ScrapeSnapshot) -> bool {
    let has_more = jobs::select(&mut work, &query(snapshot), MAX_PAGES);
    snapshot.jobs = work;
    has_more
}

fn query(snapshot: &ScrapeSnapshot) -> JobQuery {
    JobQuery { limit: Some(JOBS_PER_PAGE), now: snapshot.now, ..JobQuery::default() }
}

//! Adds the jobs that get series of their own to a scrape.

use tenure_core::ElectionName;
use tenure_quorum::wire::JobQuery;

use crate::{
    health::Assessment,
    http::{
        store::{StoreReader, jobs},
        wire::Problem,
    },
    metrics::ScrapeSnapshot,
};

/// Maximum number of jobs with their own series. Every series costs Prometheus memory.
const MAX_JOBS: u32 = 1000;
/// Failed and overdue jobs may exceed [`MAX_JOBS`] by this factor, so that some cannot hide others.
const ALERTING_FACTOR: usize = 10;

/// Which jobs to read.
#[derive(Debug, Clone, Copy)]
pub(super) enum Selection<'a> {
    All,
    /// These jobs. One whose records cannot be read is shown as unreadable.
    Jobs(&'a [ElectionName]),
    /// This process's own elections, which may be jobs. If their records cannot be read, they are left out,
    /// because the user of a service may have no right to read them.
    OwnElections(&'a [ElectionName]),
}

impl<'a> Selection<'a> {
    /// `own_elections` is set only on an external store, where a list of all jobs would take a scan.
    pub(super) fn new(
        requested: &'a [ElectionName],
        crontab: Option<&'a [ElectionName]>,
        own_elections: Option<&'a [ElectionName]>,
    ) -> Self {
        match (requested, crontab, own_elections) {
            ([_, ..], ..) => Self::Jobs(requested),
            (_, None | Some([]), Some(own)) => Self::OwnElections(own),
            (_, Some(crontab), _) => Self::Jobs(crontab),
            (_, None, None) => Self::All,
        }
    }
}

/// Sets `omits_jobs` unless all selected jobs were added.
pub(super) async fn read(
    reader: &StoreReader,
    selection: Selection<'_>,
    snapshot: &mut ScrapeSnapshot,
) {
    // A timeout cancels this function, so the flag is set first, and cleared only by a success.
    snapshot.omits_jobs = true;
    if let Ok(has_more) = add_selected(reader, selection, snapshot).await {
        snapshot.omits_jobs = has_more;
    }
}

/// Returns whether there are more jobs than get a series.
async fn add_selected(
    reader: &StoreReader,
    selection: Selection<'_>,
    snapshot: &mut ScrapeSnapshot,
) -> Result<bool, Problem> {
    let (Selection::Jobs(names) | Selection::OwnElections(names)) = selection else {
        let (found, has_more) = jobs::find(reader, &query(snapshot), ALERTING_FACTOR).await?;
        snapshot.jobs = found;
        return Ok(has_more);
    };
    let shows_unreadable = matches!(selection, Selection::Jobs(_));
    for name in names {
        let job = jobs::read(reader, name).await?;
        snapshot.jobs.extend(job.filter(|job| shows_unreadable || job.record_error.is_none()));
    }
    Ok(false)
}

/// Adds the jobs from a list of all work.
pub(super) fn add_from_list(mut work: Vec<Assessment>, snapshot: &mut ScrapeSnapshot) {
    snapshot.omits_jobs = jobs::select(&mut work, &query(snapshot), ALERTING_FACTOR);
    snapshot.jobs = work;
}

fn query(snapshot: &ScrapeSnapshot) -> JobQuery {
    JobQuery { limit: Some(MAX_JOBS), now: snapshot.now, ..JobQuery::default() }
}

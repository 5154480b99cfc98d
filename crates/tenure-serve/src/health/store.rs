//! Reads an external store into the same summaries that Tenure's nodes give.

use std::collections::{BTreeMap, BTreeSet};

use tenure::{Elector, Error, internal::ElectorExt};
use tenure_core::{
    ElectionName, Observation, View,
    backend::{LeaderRequest, Marks, StoreError},
    work::{Job, Work},
};
use tenure_quorum::{
    clock,
    wire::{ElectionDetail, ElectionSummary, WaitingCandidate},
};

use super::{Assessment, lease_only_summary, vacancy, with_job};

/// *Marks* are what PostgreSQL and Redis keep beside a lease: a pause, an operator's request and the
/// standbys. Up to this many elections, they are read for all. A longer list skips vacant elections without a
/// record, which are mostly old locks.
const MAX_FULLY_READ: usize = 2000;
/// With more names than this, an [`overview`] omits vacant elections without a record. `/v1/conditions` never
/// returns more.
pub(crate) const MAX_LISTED: usize = 4096;
/// What to do about a list that takes too long.
pub const SLOW_LIST_ADVICE: &str = "if the store is running, it may have too many old lock names. On PostgreSQL and \
    Redis, remove them: tenure forget --unused-for 7d";

/// The elections that monitoring needs.
#[derive(Debug, Clone, Default)]
pub struct Overview {
    /// All that have a leader or a record, ungrouped.
    pub list: Vec<Assessment>,
    /// The number of other elections that are not in the list.
    pub omitted: usize,
}

/// Like [`list`], at a cost that old lock names hardly raise.
pub async fn overview(elector: &Elector, prefix: &str) -> Result<Overview, Error> {
    let (views, total) = elector.survey(prefix, MAX_LISTED).await?;
    let is_complete = views.len() >= total;
    let list = add_records(elector, prefix, views, is_complete).await?;
    Ok(Overview { omitted: total.saturating_sub(list.len()), list })
}

/// An [`overview`], and the first `limit` elections after `after` even if they are idle.
///
/// The overview is needed whole, because the verdict on a partition depends on names outside the page.
pub(crate) async fn page(
    elector: &Elector,
    prefix: &str,
    after: Option<ElectionName>,
    limit: usize,
) -> Result<Vec<Assessment>, Error> {
    let (mut views, total) = elector.survey(prefix, MAX_LISTED).await?;
    let is_complete = views.len() >= total;
    if !is_complete {
        views.extend(elector.elections_after(prefix, after, limit).await?);
    }
    add_records(elector, prefix, views, is_complete).await
}

/// Every election with this prefix that has a lease or a record, ungrouped.
pub async fn list(elector: &Elector, prefix: &str) -> Result<Vec<Assessment>, Error> {
    add_records(elector, prefix, elector.elections(prefix).await?, true).await
}

/// Joins the views with the records of jobs and services, and with the marks. The caller has read the views
/// first: a leader records its result before it resigns, so a tenure that they show as ended has its result.
async fn add_records(
    elector: &Elector,
    prefix: &str,
    views: Vec<(ElectionName, Observation)>,
    is_complete: bool,
) -> Result<Vec<Assessment>, Error> {
    let mut views = BTreeMap::from_iter(views);
    let (jobs, mut services) = tokio::try_join!(elector.jobs(prefix), elector.services(prefix))?;
    let mut jobs = BTreeMap::from_iter(jobs);
    for (name, (observation, _)) in &services {
        views.entry(name.clone()).or_insert_with(|| observation.clone());
    }
    for name in jobs.keys() {
        views.entry(name.clone()).or_insert_with(vacancy);
    }
    let may_have_marks = |(name, observation): &(&ElectionName, &Observation)| {
        !is_complete
            || views.len() <= MAX_FULLY_READ
            || observation.view != View::Vacant
            || jobs.contains_key(*name)
            || services.contains_key(*name)
    };
    let names: Vec<_> = views.iter().filter(may_have_marks).map(|(name, _)| name.clone()).collect();
    let marks = elector.marks(names.clone()).await?;
    let marks: BTreeMap<_, _> = names.into_iter().zip(marks).collect();
    let assessments = views.into_iter().map(|(name, observation)| {
        let job = jobs.remove(&name).map(|job| job.map_err(|error| error.to_string()));
        let service = services.remove(&name).map(|(_, service)| service);
        let marks = marks.get(&name);
        assess(name, observation, service, job, marks)
    });
    Ok(assessments.collect())
}

/// One election, of which the caller has read the leader.
pub async fn read(
    elector: &Elector,
    name: &ElectionName,
    observation: Observation,
) -> Result<Assessment, Error> {
    Ok(read_with_detail(elector, name, observation).await?.0)
}

/// Like [`read`]. There is a detail if the store keeps marks, and the name was led or is a job.
pub async fn read_with_detail(
    elector: &Elector,
    name: &ElectionName,
    observation: Observation,
) -> Result<(Assessment, Option<ElectionDetail>), Error> {
    let marks = elector.marks(vec![name.clone()]);
    let (job, service, marks) = tokio::try_join!(job(elector, name), elector.service(name), marks)?;
    let entry = assess(name.clone(), observation, service, job, marks.first());
    let marks = marks.first().filter(|marks| marks.exists || entry.job().is_some());
    let detail = marks.map(|marks| detail(entry.summary.clone(), marks));
    Ok((entry, detail))
}

fn detail(mut line: ElectionSummary, marks: &Marks) -> ElectionDetail {
    let leader = line.observation.view.leader();
    let is_current = marks.holder.map(|(_, token)| token) == leader.map(|leader| leader.token);
    let request = marks.request.as_ref().filter(|_| is_current);
    let (history, gap) = line.work.as_mut().map(|it| it.take_history(leader)).unwrap_or_default();
    ElectionDetail {
        handover: if let Some(LeaderRequest::Handover(to)) = request {
            Some(to.clone())
        } else {
            None
        },
        revoked: request == Some(&LeaderRequest::Evict),
        waiting: waiting(marks, &line.observation.view),
        more: marks.is_full(),
        banned: Vec::new(),
        bans: Vec::new(),
        gap,
        slot: None,
        history,
        traces: Vec::new(),
        outages: Vec::new(),
        line,
    }
}

/// The standbys, but none for a vacant election that is not paused. A standby stays listed for a minute after
/// it has died, so those are either dead or about to lead, and must raise no alarm.
fn waiting(marks: &Marks, view: &View) -> Vec<WaitingCandidate> {
    let standbys = marks.standbys().filter(|_| marks.is_paused || view.leader().is_some());
    // An instance that was restarted, or lost its session, is still listed from before.
    let mut seen: BTreeSet<_> = view.leader().map(|leader| &leader.id).into_iter().collect();
    let candidates =
        standbys.filter(|(id, _)| seen.insert(*id)).map(|(id, value)| WaitingCandidate {
            id: id.clone(),
            value: value.clone(),
            eligible: true,
            priority: 0,
            rank: 0,
        });
    candidates.collect()
}

/// A job, without its leader. `None` if the election is not a job.
pub(crate) async fn read_job(
    elector: &Elector,
    name: &ElectionName,
) -> Result<Option<Assessment>, Error> {
    let Some(job) = job(elector, name).await? else { return Ok(None) };
    let marks = elector.marks(vec![name.clone()]).await?;
    Ok(Some(Assessment::of_job(name.clone(), job, marks.first(), clock::wall_time())))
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
    observation: Observation,
    service: Option<Work>,
    job: Option<Result<Job, String>>,
    marks: Option<&Marks>,
) -> Assessment {
    let (work, error) = with_job(service, job);
    let mut summary = ElectionSummary { work, ..lease_only_summary(name, observation) };
    if let Some(marks) = marks {
        let view = &summary.observation.view;
        let count = waiting(marks, view).len() + usize::from(view.leader().is_some());
        (summary.candidates, summary.paused) = (u32::try_from(count).unwrap_or(0), marks.is_paused);
    }
    Assessment::new(summary, error, clock::wall_time())
}

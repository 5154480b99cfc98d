//! Reads the records of jobs and services from an external store.

use std::collections::BTreeMap;

use tenure::{Elector, Error};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    store,
};
use tenure_core::{
    ElectionName, View, WallTime,
    backend::{StoreError, StoreUrl},
    work::{Job, Work},
};
use tenure_serve::work::WorkView;

use super::{JobRecord, WorkSummary};

/// What an external store has recorded about one election's work.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) job: Option<JobRecord>,
    /// Present only if the name was last used for a service.
    pub(crate) service: Option<Work>,
}

impl Records {
    /// `None` if the election has no record.
    pub(crate) async fn read(
        url: &StoreUrl,
        name: &ElectionName,
        global: &GlobalArgs,
    ) -> CliResult<Option<Self>> {
        let elector = connect(url, global).await?;
        let (job, service) = tokio::join!(read_with(&elector, name), elector.service(name));
        elector.close();
        let (job, service) = (job?, service.map_err(|error| unavailable(&error))?);
        Ok((job.is_some() || service.is_some()).then_some(Self { job, service }))
    }

    pub(crate) async fn list(
        elector: &Elector,
        prefix: &str,
    ) -> CliResult<BTreeMap<ElectionName, Self>> {
        let mut records = BTreeMap::<_, Self>::new();
        for (name, job) in list_with(elector, prefix).await? {
            records.entry(name).or_default().job = Some(job);
        }
        let services = elector.services(prefix).await.map_err(|error| unavailable(&error))?;
        for (name, (_, service)) in services {
            records.entry(name).or_default().service = Some(service);
        }
        Ok(records)
    }

    pub(crate) fn readable_job(&self) -> Option<&Job> {
        self.job.as_ref()?.as_ref().ok()
    }

    pub(crate) fn view(&self, view: &View, now: WallTime) -> Option<WorkView<'_>> {
        WorkView::new(self.service.as_ref(), view, now).or(self.readable_job().map(WorkView::Job))
    }

    /// Ignores an unreadable run record unless the election is vacant: the leader may be a service
    /// whose user may not read records.
    pub(crate) fn summary(&self, view: &View, now: WallTime) -> Option<WorkSummary> {
        self.view(view, now).map(|work| WorkSummary::new(work, now)).or_else(|| {
            let text = String::from("unreadable run record");
            (self.job.is_some() && *view == View::Vacant)
                .then_some(WorkSummary { text, is_problem: true })
        })
    }
}

/// The records of all jobs with this prefix in an external store.
pub(crate) async fn list(
    url: &StoreUrl,
    prefix: &str,
    global: &GlobalArgs,
) -> CliResult<BTreeMap<ElectionName, JobRecord>> {
    let elector = connect(url, global).await?;
    let jobs = list_with(&elector, prefix).await;
    elector.close();
    jobs
}

/// Like [`list`], over a connection that is already open.
async fn list_with(
    elector: &Elector,
    prefix: &str,
) -> CliResult<BTreeMap<ElectionName, JobRecord>> {
    let jobs = elector.jobs(prefix).await.map_err(|error| unavailable(&error))?;
    let record = |job: Result<Job, StoreError>| job.map_err(|error| error.to_string());
    Ok(jobs.into_iter().map(|(name, job)| (name, record(job))).collect())
}

/// Reads the record of one job from an external store. Returns `None` if the election is not a job.
pub(crate) async fn read(
    url: &StoreUrl,
    name: &ElectionName,
    global: &GlobalArgs,
) -> CliResult<Option<JobRecord>> {
    let elector = connect(url, global).await?;
    let job = read_with(&elector, name).await;
    elector.close();
    job
}

async fn read_with(elector: &Elector, name: &ElectionName) -> CliResult<Option<JobRecord>> {
    match elector.job(name.as_str()).await {
        Ok(job) => Ok(job.map(Ok)),
        Err(Error::Work(error @ StoreError::Refused { .. })) => Ok(Some(Err(error.to_string()))),
        Err(error) => Err(unavailable(&error)),
    }
}

pub(crate) async fn connect(url: &StoreUrl, global: &GlobalArgs) -> CliResult<Elector> {
    let elector = store::elector_builder(global).one_shot().connect(url.expose()).await;
    elector.map_err(|error| store::to_failure(&error))
}

fn unavailable(error: &Error) -> Failure {
    let advice =
        "check that the store is running; if it cannot list its jobs, name one: tenure jobs NAME";
    Failure::new(Exit::Unavailable, "cannot read the run records", error, advice)
}

//! Work status: the run records of jobs, and the state of services.
//!
//! A leader sends a [`WorkReport`] with [`Lead::report`]. `tenure jobs`, the dashboard and the
//! metrics show the result, and [`Elector::job`] reads it.
//!
//! ```
//! use tenure::{Elector, Error, WallTime, work::{Run, RunResult, WorkReport}};
//!
//! # fn now() -> WallTime { WallTime::from_micros(1) }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Error> {
//! let elector = Elector::connect("mem://reports").await?;
//! elector.candidate("nightly", "a").run(|lead| async move {
//!     let run = Run::start("2026-12-26", 1, "host-a", lead.token(), now());
//!     lead.report(WorkReport::Run { run: run.clone(), expect_every: None }).await?;
//!     // The work goes here.
//!     let run = run.finish(RunResult::Succeeded, now());
//!     lead.report(WorkReport::Run { run, expect_every: None }).await
//! }).await?;
//! assert!(elector.job("nightly").await?.is_some_and(|job| job.last_success().is_some()));
//! # Ok(())
//! # }
//! ```

mod forget;

use std::sync::Arc;

pub use tenure_core::work::{
    Deadline, ExitStatus, FailureHistory, FailureReason, Job, JobHealth, JobState, Run, RunReason,
    RunResult, ServiceFailure, ServiceState, ServiceStatus, Work, WorkReport,
};
use tenure_core::{ElectionName, backend::StoreError};
#[cfg(has = "client")]
use tenure_quorum::wire::JobQuery;
use tokio::sync::oneshot;

pub use self::forget::ForgetOutcome;
use crate::{
    Elector, Error, Lead,
    lease_worker::WorkerCommand,
    storage::{StoreHandle, runs},
};

impl Lead {
    /// Reports on the work of this tenure. The result of a run is still accepted after the lease
    /// was lost. External stores ignore [`WorkReport::Lock`].
    ///
    /// # Errors
    /// [`Error::Work`] if the store refused or did not respond. [`Error::Lost`] once the
    /// [`Leadership`](crate::Leadership) is dropped.
    ///
    /// # Cancel safety
    /// If the future is dropped, the report may or may not be recorded. It is safe to send it again.
    pub async fn report(&self, report: WorkReport) -> Result<(), Error> {
        let (reply, response) = oneshot::channel();
        self.send_command(WorkerCommand::Report {
            tenure: Arc::clone(&self.tenure),
            report,
            reply,
        })?;
        response.await.map_err(|_| Error::Closed)?.map_err(Error::Work)
    }
}

impl Elector {
    /// Returns the runs of a job, or `None` if no run was recorded for this election.
    ///
    /// # Errors
    /// [`Error::Name`] for an invalid name. [`Error::Work`] or [`Error::Client`] if the store does
    /// not respond, and [`Error::Work`] if its record is unreadable.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn job(&self, election: &str) -> Result<Option<Job>, Error> {
        let election = ElectionName::new(election)?;
        match self.store() {
            #[cfg(has = "client")]
            StoreHandle::Quorum(client) => {
                let detail = client.brief(&election).await?;
                Ok(detail.and_then(|detail| detail.line.work?.job))
            }
            StoreHandle::Store(backend, ..) => {
                let backend = Arc::clone(backend);
                let read = async move { runs::read(&*backend, election).await?.transpose() };
                self.run_on_worker(async move { read.await.map_err(Error::Work) }).await
            }
        }
    }

    /// All jobs whose name has this prefix, in the order of their names. A job whose record is
    /// unreadable is listed with that error. At a quorum, each job has only two recent runs.
    ///
    /// # Errors
    /// [`Error::Work`] or [`Error::Client`] if the store does not respond or cannot list.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn jobs(
        &self,
        prefix: &str,
    ) -> Result<Vec<(ElectionName, Result<Job, StoreError>)>, Error> {
        let prefix = prefix.to_owned();
        match self.store() {
            #[cfg(has = "client")]
            StoreHandle::Quorum(client) => {
                let mut query = JobQuery { prefix, ..JobQuery::default() };
                let mut jobs = Vec::new();
                loop {
                    let (page, has_more) = client.jobs(query.clone()).await?;
                    query.after = page.last().map(|summary| summary.election.clone());
                    let page = page.into_iter();
                    jobs.extend(
                        page.filter_map(|summary| Some((summary.election, Ok(summary.work?.job?)))),
                    );
                    if !has_more || query.after.is_none() {
                        return Ok(jobs);
                    }
                }
            }
            StoreHandle::Store(backend, ..) => {
                let backend = Arc::clone(backend);
                self.run_on_worker(
                    async move { runs::list(backend, prefix).await.map_err(Error::Work) },
                )
                .await
            }
        }
    }
}

//! Reports the work of HTTP clients that make a single attempt to lead: as a run of a job, or else
//! as the use of a lock.
//!
//! A run that starts and gets no result counts as lost. So the start is recorded only for a client
//! that has promised a result (`run=true`). A failure to record never affects the tenure.
//!
//! **Invariant:** with `create_job=false`, nothing is written until a read has shown that the job exists.
//! A lock that became a job would never run again, so the alarm for its failure would never end.

use std::{collections::BTreeSet, time::Duration};

use tenure::{ElectionName, Elector, Error, Lead, StoreError, Token, job::driver};
use tenure_core::{
    Backoff,
    work::{Run, WorkReport},
};
use tenure_quorum::clock;
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::http::{
    candidate::request::CandidateRequest,
    candidate::run_result::{JobOptions, ReportedResult, find_run},
};

/// Timeout for reading a job's record.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// After the release, a read that has failed is repeated for this long.
const LATE_READ_TIME: Duration = Duration::from_secs(300);
const LATE_READ_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

/// The results that clients have reported, and the store has not confirmed yet.
#[derive(Debug, Clone, Default)]
pub(crate) struct PendingResults(watch::Sender<BTreeSet<(ElectionName, Token)>>);

impl PendingResults {
    /// Waits for their delivery, and warns of each one that is left after `limit`.
    pub(crate) async fn flush(&self, limit: Duration) {
        let count = self.0.borrow().len();
        if count > 0 && !limit.is_zero() {
            // A container or a systemd unit kills this process with its command.
            tracing::warn!(
                count,
                ?limit,
                "waiting to record the results of runs, which are lost if the agent is killed"
            );
        }
        drop(timeout(limit, self.0.subscribe().wait_for(BTreeSet::is_empty)).await);
        for (election, token) in self.0.borrow().iter() {
            tracing::warn!(%election, token = token.get(), "exiting without recording the result, so the run counts as lost");
        }
    }

    fn add(&self, lead: &Lead) -> PendingResult {
        let key = (lead.election().clone(), lead.token());
        self.0.send_modify(|results| _ = results.insert(key.clone()));
        PendingResult { results: self.clone(), key }
    }
}

/// Lists a result as pending until it is dropped.
struct PendingResult {
    results: PendingResults,
    key: (ElectionName, Token),
}

impl Drop for PendingResult {
    fn drop(&mut self) {
        self.results.0.send_modify(|results| _ = results.remove(&self.key));
    }
}

/// Records the run of one tenure.
pub(crate) struct RunRecorder {
    lead: Lead,
    run: Run,
    options: JobOptions,
    /// The tenure began on another port, so only the stored record has the run's slot and start
    /// time.
    is_resumed: bool,
    /// Whether the election was a job at the start. It closes without a value if that was not read.
    was_job: oneshot::Receiver<bool>,
}

impl RunRecorder {
    /// Sends the first report in the background, so that the work does not wait for it.
    pub(crate) fn start(lead: Lead, request: &CandidateRequest, elector: &Elector) -> Self {
        let slot = request.slot.as_ref().map_or("", |slot| slot.as_str());
        let run = Run::start(slot, 1, request.id.as_str(), lead.token(), clock::wall_time());
        let (was_job_tx, was_job) = oneshot::channel();
        if request.wait_timeout.is_some() {
            let run = request.reports_run.then(|| run.clone());
            tokio::spawn(record_start(elector.clone(), lead.clone(), run, request.job, was_job_tx));
        }
        Self { lead, run, options: request.job, is_resumed: request.ticket.is_some(), was_job }
    }

    /// Records the end of the run. Call this before the tenure is released. A run whose tenure ends
    /// without a result counts as lost.
    pub(crate) async fn finish(
        self,
        result: Option<ReportedResult>,
        elector: &Elector,
        results: &PendingResults,
    ) {
        let Self { lead, mut run, options, is_resumed, was_job } = self;
        let Some(result) = result else { return };
        let pending = results.add(&lead);
        let (ended_at, deadline) = (clock::wall_time(), Instant::now() + READ_TIMEOUT);
        let mut is_job = options.creates_job;
        if !is_job && let Ok(Ok(was_job)) = timeout_at(deadline, was_job).await {
            if !was_job {
                return;
            }
            is_job = true;
        }
        if is_resumed || !options.creates_job {
            match timeout_at(deadline, elector.job(lead.election().as_str())).await {
                Ok(Ok(Some(job))) => {
                    (is_job, run) = (true, find_run(&job, run.token).cloned().unwrap_or(run));
                }
                Ok(Ok(None)) if !options.creates_job => return,
                _ => {}
            }
        }
        let report = options.end_report(run, result, ended_at);
        if is_job {
            let Err(error) = driver::record(elector, &lead, report.clone()).await else { return };
            let is_retried = matches!(error, StoreError::Unavailable { .. });
            tracing::warn!(election = %lead.election(), %error, is_retried, "could not record the result of a run");
            if !is_retried {
                return;
            }
        }
        let elector = elector.clone();
        tokio::spawn(async move {
            let _pending = pending;
            if !is_job && !turns_out_to_be_job(&elector, lead.election()).await {
                return;
            }
            match driver::record_late(&elector, &lead, report).await {
                Ok(()) => tracing::info!(election = %lead.election(), "recorded the result"),
                Err(error) => {
                    tracing::warn!(election = %lead.election(), %error, "gave up recording the result");
                }
            }
        });
    }
}

/// Reads the election's record until the store responds. False if it refuses, or never does.
async fn turns_out_to_be_job(elector: &Elector, election: &ElectionName) -> bool {
    let (mut backoff, deadline) = (LATE_READ_BACKOFF, Instant::now() + LATE_READ_TIME);
    loop {
        let error = match elector.job(election.as_str()).await {
            Ok(job) => return job.is_some(),
            Err(error) => error,
        };
        if matches!(error, Error::Work(StoreError::Refused { .. })) || Instant::now() >= deadline {
            tracing::warn!(%election, %error, "gave up recording the result");
            return false;
        }
        sleep(backoff.next_delay()).await;
    }
}

async fn record_start(
    elector: Elector,
    lead: Lead,
    run: Option<Run>,
    options: JobOptions,
    was_job: oneshot::Sender<bool>,
) {
    let mut report = WorkReport::Lock;
    if let Some(run) = run {
        let mut deadline = options.deadline;
        let mut is_job = options.creates_job;
        if (!is_job || options.next_run.is_some())
            && let Ok(Ok(job)) = timeout(READ_TIMEOUT, elector.job(lead.election().as_str())).await
        {
            // The tenure may have ended without a result.
            let _ = was_job.send(job.is_some());
            is_job |= job.is_some();
            // A first run that hangs must become overdue, too.
            if job.is_none() {
                deadline = options.deadline_after(Duration::ZERO);
            }
        }
        if is_job {
            report = WorkReport::JobRun { run, deadline };
        }
    }
    if let Err(error) = driver::record(&elector, &lead, report).await {
        // An older cluster refuses the report of every lock, so this is no warning.
        tracing::debug!(election = %lead.election(), %error, "could not record a start");
    }
}

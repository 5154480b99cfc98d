//! Records the work of a tenure that is no service: as a run of a job, or else as the use of a lock.
//!
//! Normally a client that reports a result has run a job, and its report creates that job. But a program may
//! take a lock on a name, and not know whether `tenure run` also starts a job of that name. It then sends
//! `create_job=false`, and its work counts as a run only if the store has that job. [`WorkKind::of`] decides.
//!
//! | kind | recorded at the start | recorded at the end, if there is a result |
//! |---|---|---|
//! | `Job` | the run | the result |
//! | `Lock` | a lock | nothing |
//! | `Undecided` | a lock, which erases no job | the result, once a later read has found the job |
//!
//! A run that starts and gets no result counts as lost. So its start is recorded only if a single attempt
//! promises a result, with `run=true`. Any other attempt is recorded as a lock, and a campaign not at all.
//!
//! **Invariant:** with `create_job=false`, no run is written until a read has shown that the job exists.
//! A lock that became a job would never run again, so the alarm for its failure would never end.

use std::time::Duration;

use tenure::{Elector, Error, Lead, StoreError, job::driver};
use tenure_core::{
    Backoff,
    work::{Run, WorkReport},
};
use tenure_quorum::clock;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout_at},
};

use super::{
    pending::{PendingResult, PendingResults},
    request::CandidateRequest,
    run_result::{FIRST_ATTEMPT, JobOptions, ReportedResult, find_run},
};

/// Timeout for reading a job's record. The release waits for that read, so it is shorter than the
/// client's timeout for a request.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// After the release, a read that has failed is repeated for this long, which outlasts a failover of
/// the database.
const LATE_READ_TIME: Duration = Duration::from_secs(300);
/// Nobody waits for those reads, so they are spaced widely to spare a store that is recovering.
const LATE_READ_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WorkKind {
    Job,
    Lock,
    /// It depends on whether the job exists, and the store has not said.
    Undecided,
}

/// What a read has shown about the job with this election's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JobStatus {
    Exists,
    Missing,
    /// It was not read, or the read has failed.
    Unknown,
}

impl WorkKind {
    fn of(options: JobOptions, job: JobStatus) -> Self {
        match (options.creates_job, job) {
            (true, _) | (false, JobStatus::Exists) => Self::Job,
            (false, JobStatus::Missing) => Self::Lock,
            (false, JobStatus::Unknown) => Self::Undecided,
        }
    }
}

/// Records the run of one tenure.
pub(super) struct RunRecorder {
    lead: Lead,
    run: Run,
    options: JobOptions,
    /// The tenure began on another port, so only the stored record has the run's slot and start time.
    is_resumed: bool,
    /// From the task that records the start. If that reads nothing, the channel closes, and this is `Unknown`.
    job_at_start: oneshot::Receiver<JobStatus>,
}

impl RunRecorder {
    /// Sends the first report in the background, so that the work does not wait for it.
    pub(super) fn start(lead: Lead, request: &CandidateRequest, elector: &Elector) -> Self {
        let (slot, host) =
            (request.slot().map_or("", |slot| slot.name.as_str()), request.key.id.as_str());
        let run = Run::start(slot, FIRST_ATTEMPT, host, lead.token(), clock::wall_time());
        let options = request.job_options;
        let (sender, job_at_start) = oneshot::channel();
        if request.is_single_attempt() {
            let run = request.promises_result.then(|| run.clone());
            tokio::spawn(record_start(elector.clone(), lead.clone(), run, options, sender));
        }
        Self { lead, run, options, is_resumed: request.ticket().is_some(), job_at_start }
    }

    /// Records the end of the run. Call this before the tenure is released.
    pub(super) async fn finish(
        mut self,
        result: ReportedResult,
        elector: &Elector,
        results: &PendingResults,
    ) {
        let (pending, ended_at) = (results.add(&self.lead), clock::wall_time());
        let (job, stored_run) = self.read_job_at_end(elector).await;
        let Self { lead, run, options, .. } = self;
        let kind = WorkKind::of(options, job);
        let report = options.end_report(stored_run.unwrap_or(run), result, ended_at);
        let needs_retry = match kind {
            WorkKind::Job => record_now(elector, &lead, report.clone()).await.is_err(),
            WorkKind::Lock => false,
            WorkKind::Undecided => true,
        };
        if needs_retry {
            tokio::spawn(record_late(elector.clone(), lead, kind, report, pending));
        }
    }

    /// Like [`read_job`], but reads only if the report depends on it.
    async fn read_job_at_end(&mut self, elector: &Elector) -> (JobStatus, Option<Run>) {
        let deadline = Instant::now() + READ_TIMEOUT;
        if self.options.creates_job {
            // The kind is settled. Only a run that began at another port needs its stored start.
            if self.is_resumed {
                return read_job(elector, &self.lead, deadline).await;
            }
            return (JobStatus::Unknown, None);
        }
        let at_start = match timeout_at(deadline, &mut self.job_at_start).await {
            Ok(Ok(status)) => status,
            _ => JobStatus::Unknown,
        };
        // This is the usual case of a plain lock, which should cost no second read.
        if at_start == JobStatus::Missing {
            return (at_start, None);
        }
        // An operator may have removed the job meanwhile. If this read fails, the first one stands.
        match read_job(elector, &self.lead, deadline).await {
            (JobStatus::Unknown, _) => (at_start, None),
            found => found,
        }
    }
}

/// Whether the job exists, and its stored run of this tenure.
async fn read_job(elector: &Elector, lead: &Lead, deadline: Instant) -> (JobStatus, Option<Run>) {
    match timeout_at(deadline, elector.job(lead.election().as_str())).await {
        Ok(Ok(Some(job))) => (JobStatus::Exists, find_run(&job, lead.token()).cloned()),
        Ok(Ok(None)) => (JobStatus::Missing, None),
        _ => (JobStatus::Unknown, None),
    }
}

/// Records the start of `run`, or else that the election is a lock.
async fn record_start(
    elector: Elector,
    lead: Lead,
    run: Option<Run>,
    options: JobOptions,
    job_at_start: oneshot::Sender<JobStatus>,
) {
    let mut report = WorkReport::Lock;
    if let Some(run) = run {
        // The job's status decides the kind with `create_job=false`, and the deadline with `next_run`.
        let mut job = JobStatus::Unknown;
        if !options.creates_job || options.next_run.is_some() {
            (job, _) = read_job(&elector, &lead, Instant::now() + READ_TIMEOUT).await;
        }
        if job != JobStatus::Unknown {
            // This fails if the tenure has already ended without a result.
            let _ = job_at_start.send(job);
        }
        if WorkKind::of(options, job) == WorkKind::Job {
            // With `next_run`, only a success sets the deadline. A new job has had none, so its first run could
            // hang unnoticed. It gets a deadline at its start instead.
            let is_new = job == JobStatus::Missing;
            let deadline =
                if is_new { options.deadline_after(Duration::ZERO) } else { options.deadline };
            report = WorkReport::JobRun { run, deadline };
        }
    }
    if let Err(error) = driver::record(&elector, &lead, report).await {
        // An older cluster refuses the report of every lock, so this is no warning.
        tracing::debug!(election = %lead.election(), %error, "could not record a start");
    }
}

/// Records a result while its tenure lasts. Fails only if a retry may help, so not if the store refuses it.
async fn record_now(elector: &Elector, lead: &Lead, report: WorkReport) -> Result<(), StoreError> {
    let Err(error) = driver::record(elector, lead, report).await else { return Ok(()) };
    let is_retried = matches!(error, StoreError::Unavailable { .. });
    tracing::warn!(election = %lead.election(), %error, is_retried, "could not record the result of a run");
    if is_retried { Err(error) } else { Ok(()) }
}

/// Keeps trying to record a result after its tenure was released. It counts as pending until then.
async fn record_late(
    elector: Elector,
    lead: Lead,
    kind: WorkKind,
    report: WorkReport,
    _pending: PendingResult,
) {
    if kind == WorkKind::Undecided && !turns_out_to_be_job(&elector, &lead).await {
        return;
    }
    match driver::record_late(&elector, &lead, report).await {
        Ok(()) => tracing::info!(election = %lead.election(), "recorded the result"),
        Err(error) => {
            tracing::warn!(election = %lead.election(), %error, "gave up recording the result");
        }
    }
}

/// Reads the election's record until the store responds. False if it refuses, or never does.
async fn turns_out_to_be_job(elector: &Elector, lead: &Lead) -> bool {
    let election = lead.election();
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

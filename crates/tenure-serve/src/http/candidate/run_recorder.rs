//! Records a tenure's work in the store: as a run of a job, or else as the use of a lock.
//!
//! A run that starts and gets no result counts as lost. So the start is recorded only for a single
//! attempt that has promised a result (`run=true`). A failure to record never affects the tenure.
//!
//! The kind of request does not settle whether its election is a job: a program may take a lock on the
//! name of a job that `tenure run` also starts. It then sends `create_job=false`, which means that its
//! work is a run only if the store already has that job.
//!
//! | `create_job` | the job | recorded at the start | recorded at the end |
//! |---|---|---|---|
//! | true | any | the run | its result |
//! | false | exists | the run | its result |
//! | false | does not exist | a lock | nothing |
//! | false | could not be read | a lock, which erases no job | its result, once a later read finds the job |
//!
//! **Invariant:** with `create_job=false`, no run is written until a read has shown that the job exists.
//! A lock that became a job would never run again, so the alarm for its failure would never end.

use std::time::Duration;

use tenure::{Elector, Error, Lead, StoreError, job::driver};
use tenure_core::{
    Backoff, WallTime,
    work::{Run, WorkReport},
};
use tenure_quorum::clock;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout, timeout_at},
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

/// How to record the work of a tenure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WorkKind {
    Job,
    Lock,
    /// It depends on whether the job exists, and the store has not responded.
    Unknown,
}

/// Records the run of one tenure.
pub(super) struct RunRecorder {
    lead: Lead,
    run: Run,
    options: JobOptions,
    /// The tenure began on another port, so only the stored record has the run's slot and start
    /// time.
    is_resumed: bool,
    /// Whether the job existed at the start. It closes without a value if that was not read.
    job_existed: oneshot::Receiver<bool>,
}

impl RunRecorder {
    /// Sends the first report in the background, so that the work does not wait for it.
    pub(super) fn start(lead: Lead, request: &CandidateRequest, elector: &Elector) -> Self {
        let slot = request.slot().map_or("", |slot| slot.name.as_str());
        let run = Run::start(
            slot,
            FIRST_ATTEMPT,
            request.key.id.as_str(),
            lead.token(),
            clock::wall_time(),
        );
        let (options, (sender, job_existed)) = (request.job_options, oneshot::channel());
        if request.is_single_attempt() {
            let run = request.promises_result.then(|| run.clone());
            tokio::spawn(record_start(elector.clone(), lead.clone(), run, options, sender));
        }
        Self { lead, run, options, is_resumed: request.ticket().is_some(), job_existed }
    }

    /// Records the end of the run. Call this before the tenure is released. If the store does not
    /// respond, the attempts go on in the background.
    pub(super) async fn finish(
        mut self,
        result: ReportedResult,
        elector: &Elector,
        results: &PendingResults,
    ) {
        let (pending, ended_at) = (results.add(&self.lead), clock::wall_time());
        let read_deadline = Instant::now() + READ_TIMEOUT;
        let mut kind = self.kind_at_start(read_deadline).await;
        // Otherwise this recorder has written the start itself, and has nothing to learn from the store.
        let needs_stored_run = self.is_resumed || !self.options.creates_job;
        if kind != WorkKind::Lock && needs_stored_run {
            match timeout_at(read_deadline, elector.job(self.lead.election().as_str())).await {
                Ok(Ok(Some(job))) => {
                    kind = WorkKind::Job;
                    self.run = find_run(&job, self.run.token).cloned().unwrap_or(self.run);
                }
                // An operator may have removed the job meanwhile.
                Ok(Ok(None)) if !self.options.creates_job => kind = WorkKind::Lock,
                _ => {}
            }
        }
        self.record_result(kind, result, ended_at, elector, pending).await;
    }

    async fn kind_at_start(&mut self, deadline: Instant) -> WorkKind {
        if self.options.creates_job {
            return WorkKind::Job;
        }
        match timeout_at(deadline, &mut self.job_existed).await {
            Ok(Ok(true)) => WorkKind::Job,
            Ok(Ok(false)) => WorkKind::Lock,
            _ => WorkKind::Unknown,
        }
    }

    /// Writes the result while the tenure lasts if that is possible, and otherwise in the background.
    async fn record_result(
        self,
        kind: WorkKind,
        result: ReportedResult,
        ended_at: WallTime,
        elector: &Elector,
        pending: PendingResult,
    ) {
        let (lead, report) = (self.lead, self.options.end_report(self.run, result, ended_at));
        match kind {
            WorkKind::Lock => return,
            WorkKind::Job => {
                let Err(error) = driver::record(elector, &lead, report.clone()).await else {
                    return;
                };
                let is_retried = matches!(error, StoreError::Unavailable { .. });
                tracing::warn!(election = %lead.election(), %error, is_retried, "could not record the result of a run");
                if !is_retried {
                    return;
                }
            }
            WorkKind::Unknown => {}
        }
        let elector = elector.clone();
        tokio::spawn(async move {
            let _pending = pending;
            if kind == WorkKind::Unknown && !turns_out_to_be_job(&elector, &lead).await {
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

/// Records the start of `run`, or else that the election is a lock.
async fn record_start(
    elector: Elector,
    lead: Lead,
    run: Option<Run>,
    options: JobOptions,
    job_existed: oneshot::Sender<bool>,
) {
    let mut report = WorkReport::Lock;
    if let Some(run) = run {
        let mut exists = None;
        if (!options.creates_job || options.next_run.is_some())
            && let Ok(Ok(job)) = timeout(READ_TIMEOUT, elector.job(lead.election().as_str())).await
        {
            exists = Some(job.is_some());
            // This fails if the tenure has already ended without a result.
            let _ = job_existed.send(job.is_some());
        }
        if options.creates_job || exists == Some(true) {
            // Only a success moves a deadline, so a first run must set one, or it could hang unnoticed.
            let is_first = exists == Some(false);
            let deadline =
                if is_first { options.deadline_after(Duration::ZERO) } else { options.deadline };
            report = WorkReport::JobRun { run, deadline };
        }
    }
    if let Err(error) = driver::record(&elector, &lead, report).await {
        // An older cluster refuses the report of every lock, so this is no warning.
        tracing::debug!(election = %lead.election(), %error, "could not record a start");
    }
}

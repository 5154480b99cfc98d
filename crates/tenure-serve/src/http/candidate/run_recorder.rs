//! Records the work of a tenure as a run of a job, or else as the use of a lock.
//!
//! A client that reports a result has normally run a job, and its report creates that job in the store. With
//! `create_job=false`, it has only taken a lock. Its work then counts as a run only if a job of that name exists
//! already, for example because `tenure run` starts it too.
//!
//! **Invariant:** with `create_job=false`, no run is written until a read has shown that the job exists.
//! Otherwise a lock that failed once would become a failed job. No later run is scheduled, so its alarm would
//! never end.

use std::time::Duration;

use tenure::{Elector, Lead, internal};
use tenure_core::work::{Job, Run, WorkReport};
use tenure_quorum::clock;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::{
    request::CandidateRequest,
    result_delivery::PendingResults,
    run_result::{FIRST_ATTEMPT, JobOptions, ReportedResult, find_run},
};

/// Timeout for reading a job. The release waits for that read, so it is shorter than the client's timeout for
/// a request.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Records the run of one tenure.
pub(super) struct RunRecorder {
    elector: Elector,
    lead: Lead,
    run: Run,
    options: JobOptions,
    /// The tenure began at another port.
    is_resumed: bool,
    /// Whether the job existed at the start. The channel closes without a value if that is not known.
    job_existed: oneshot::Receiver<bool>,
}

impl RunRecorder {
    /// Records the start in the background, so that the work does not wait for it.
    pub(super) fn start(elector: Elector, lead: Lead, request: &CandidateRequest) -> Self {
        let slot = request.slot().map_or("", |slot| slot.name.as_str());
        let host = request.key.id.as_str();
        let run = Run::start(slot, FIRST_ATTEMPT, host, lead.token(), clock::wall_time());
        let options = request.job_options;
        let (sender, job_existed) = oneshot::channel();
        // A run that starts and gets no result counts as lost. So a start is recorded as that of a run only if
        // the client has promised a result. A campaign may lead for days, and records no start at all.
        if request.is_single_attempt() {
            let run = request.promises_result.then(|| run.clone());
            tokio::spawn(record_start(elector.clone(), lead.clone(), run, options, sender));
        }
        Self { elector, lead, run, options, is_resumed: request.ticket().is_some(), job_existed }
    }

    /// Records the client's result. Call this before the tenure is released.
    pub(super) async fn finish(mut self, result: ReportedResult, results: &PendingResults) {
        let (pending, ended_at) = (results.add(&self.elector, &self.lead), clock::wall_time());
        let read_deadline = Instant::now() + READ_TIMEOUT;
        let is_job = if self.options.creates_job {
            if self.is_resumed {
                // Only the store knows when the run began, and for which slot.
                self.reload_run(read_deadline).await;
            }
            Some(true)
        } else {
            self.job_exists(read_deadline).await
        };
        let report = self.options.end_report(self.run, result, ended_at);
        match is_job {
            Some(true) => pending.record(report).await,
            Some(false) => {}
            None => pending.record_later_if_job_exists(report),
        }
    }

    /// `None` if the store has responded neither at the start nor now.
    async fn job_exists(&mut self, read_deadline: Instant) -> Option<bool> {
        let at_start = timeout_at(read_deadline, &mut self.job_existed).await;
        let at_start = at_start.ok().and_then(Result::ok);
        // A plain lock is the usual case, and should cost no second read.
        if at_start == Some(false) {
            return at_start;
        }
        // An operator may have removed the job meanwhile. If this read fails, the first one stands.
        self.reload_run(read_deadline).await.or(at_start)
    }

    /// Replaces `self.run` by the store's record of it, if there is one. Returns whether the job exists, or
    /// `None` if the read fails.
    async fn reload_run(&mut self, read_deadline: Instant) -> Option<bool> {
        let job = read_job(&self.elector, &self.lead, read_deadline).await.ok()?;
        if let Some(stored) = job.as_ref().and_then(|job| find_run(job, self.lead.token())) {
            self.run = stored.clone();
        }
        Some(job.is_some())
    }
}

/// Records the start of `run` if it belongs to a job, and otherwise that the election is a lock. The latter
/// erases no job, so it is also safe if the read fails.
async fn record_start(
    elector: Elector,
    lead: Lead,
    run: Option<Run>,
    options: JobOptions,
    job_existed: oneshot::Sender<bool>,
) {
    // The job is read if this client may not create it, or if a new job would need its first deadline.
    let mut job_exists = None;
    if run.is_some()
        && options.start_depends_on_job()
        && let Ok(job) = read_job(&elector, &lead, Instant::now() + READ_TIMEOUT).await
    {
        job_exists = Some(job.is_some());
        // This fails if the tenure has already ended without a result.
        let _ = job_existed.send(job.is_some());
    }
    let report = match run {
        Some(run) if options.creates_job || job_exists == Some(true) => {
            let is_new_job = job_exists == Some(false);
            options.start_report(run, is_new_job)
        }
        _ => WorkReport::Lock,
    };
    if let Err(error) = internal::record(&elector, &lead, report).await {
        // An older cluster refuses the report of every lock, so this is no warning.
        tracing::debug!(election = %lead.election(), %error, "could not record a start");
    }
}

/// The job with this election's name. Fails if the store refuses, or does not respond by the deadline.
async fn read_job(elector: &Elector, lead: &Lead, deadline: Instant) -> Result<Option<Job>, ()> {
    match timeout_at(deadline, elector.job(lead.election().as_str())).await {
        Ok(Ok(job)) => Ok(job),
        Ok(Err(_)) | Err(_) => Err(()),
    }
}

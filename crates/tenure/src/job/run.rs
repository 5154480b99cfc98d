//! Contends for a job, and runs its work as a future.

use std::{panic::resume_unwind, thread};

use core::{future::pending, pin::pin};
use tenure_core::{
    ElectionName,
    job::{Decision, JobMachine, RunEnd, SkipReason, Start, StartError, Warning},
    work::{RunReason, RunResult},
};
use tokio::time::Instant;

use super::{JobBuilder, JobOutcome, JobRun, driver::JobDriver};
use crate::{
    Campaign, Error, Lead, Leadership, campaign::WITHDRAW_TIMEOUT, leadership::Role,
    task::work::catch_panic, tenure::TenureState,
};

impl JobBuilder {
    /// Waits for the lease, runs the work if it is due, and records the result. A result that
    /// cannot be recorded within the lease, or within 30 s if that is lost, is logged as a warning.
    ///
    /// The work is dropped if the lease is lost. Work that was [asked to stop](Lead::stop_asked), or
    /// whose check has failed, has not succeeded, whatever it returns. A panic is recorded as a failure,
    /// and then resumes.
    ///
    /// # Errors
    /// [`Error::Job`] for invalid settings, or a rerun without a failed slot. [`Error::Slot`] or
    /// [`Error::Work`] if the records prevent a start. Otherwise as [`crate::Candidate::run`].
    ///
    /// # Cancel safety
    /// The work is dropped before the lease is released, and its run counts as lost.
    pub async fn run<T, E, F, W>(self, mut work: F) -> Result<JobOutcome<T, E>, Error>
    where
        F: FnMut(JobRun) -> W,
        W: Future<Output = Result<T, E>>,
    {
        let candidate = &self.candidate;
        let machine = JobMachine::new(self.to_spec().map_err(Error::Job)?, None);
        let election = ElectionName::new(candidate.election.as_str())?;
        let mut driver = JobDriver::new(candidate.elector.clone(), election, machine);
        // Each round is one tenure, with at most one attempt. `last_outcome` keeps the result of our latest
        // attempt, to be returned if no further one runs here.
        let mut last_outcome = None;
        let skip = loop {
            if let Some(skip) = driver.settled().await {
                break skip;
            }
            let mut campaign = candidate.clone().start()?;
            let leadership = candidate.wait_until_elected(&mut campaign).await?;
            match self.run_tenure(campaign, leadership, &mut driver, &mut work).await {
                (Decision::Start(start), Some(outcome))
                    if matches!(outcome, JobOutcome::Succeeded(_)) || !start.has_attempts_left =>
                {
                    return Ok(outcome);
                }
                (Decision::Start(_), outcome) => last_outcome = outcome,
                (Decision::Skip(skip), _) => break skip,
                (Decision::Wait(wait), _) => driver.wait(wait).await,
                (Decision::Failed(error), _) => {
                    let error = to_error(error);
                    let Some(outcome) = last_outcome else { return Err(error) };
                    tracing::warn!(election = candidate.election.as_str(), %error, "could not retry a run");
                    return Ok(outcome);
                }
            }
        };
        Ok(match skip.reason {
            SkipReason::Done => JobOutcome::AlreadyDone,
            SkipReason::Unfinished => last_outcome.unwrap_or(JobOutcome::AlreadyFailed),
            _ => last_outcome.unwrap_or(JobOutcome::Superseded),
        })
    }

    /// Runs the work if it is due, records the result, and releases the lease. Returns the decision,
    /// and the outcome if the work ran.
    pub(super) async fn run_tenure<T, E, W: Future<Output = Result<T, E>>>(
        &self,
        campaign: Campaign,
        leadership: Leadership,
        driver: &mut JobDriver,
        work: &mut impl FnMut(JobRun) -> W,
    ) -> (Decision, Option<JobOutcome<T, E>>) {
        let decision = driver.begin(&leadership).await;
        let outcome = match &decision {
            Decision::Start(start) => {
                let run = job_run(&leadership, start);
                let work = async { run.lead.clone().scope(|_| work(run)).await };
                Some(catch_panic(self.attempt(&leadership, work)).await)
            }
            _ => None,
        };
        let end = outcome.as_ref().map_or(RunEnd::NOT_STARTED, run_end);
        let recorded = driver.finish(&leadership, end).await;
        // The next leader completes the slot record from the run record.
        if let Some(Err(error)) = recorded.run.or(recorded.slot) {
            tracing::warn!(election = %leadership.election(), %error, "could not record the result of a run");
        }
        let lead = leadership.lead();
        drop(leadership);
        lead.join_thread().await;
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        // A panic resumes only now that it is recorded and the lease is free.
        (decision, outcome.transpose().unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Runs the work until it ends. After a request to stop or the time limit, it gets the grace period.
    async fn attempt<T, E>(
        &self,
        lead: &Lead,
        work: impl Future<Output = Result<T, E>>,
    ) -> JobOutcome<T, E> {
        let mut work = pin!(async {
            let mut work = pin!(work);
            let lost = match lead.protect(&mut work).await {
                Ok(result) => return Ok(result),
                Err(lost) => lost,
            };
            // A thread goes on after a loss, and may yet finish the job.
            if self.is_blocking { Ok(lead.wait_for_thread(work).await) } else { Err(lost) }
        });
        // Take the time now: the work is polled before the timer starts, and may block in that poll.
        let started_at = Instant::now();
        let time_limit = async {
            match self.time_limit {
                Some(limit) => {
                    self.candidate.sleep(limit.saturating_sub(started_at.elapsed())).await;
                }
                None => pending().await,
            }
        };
        let outcome = tokio::select! {
            biased;
            result = &mut work => return match (result, lead.tenure.is_stop_observed()) {
                (Ok(Ok(value)), false) => JobOutcome::Succeeded(value),
                _ if lead.validate().is_err() => JobOutcome::Lost,
                (Ok(Err(error)), false) => JobOutcome::Failed(error),
                _ => JobOutcome::Interrupted,
            },
            () = lead.tenure.wait_for(TenureState::should_stop) => JobOutcome::Interrupted,
            () = time_limit => JobOutcome::TimedOut,
        };
        // The grace period begins. At a shutdown, work that returns `Ok` without having seen the request to
        // stop has really finished, and counts as a success. After a handover request we cannot tell, because
        // a subtask may have learned of it through `lead_of`.
        let is_shutdown = lead.tenure.state().is_stop_requested;
        lead.tenure.request_stop();
        tokio::select! {
            result = work => match result {
                Ok(Ok(value)) if is_shutdown && !lead.tenure.is_stop_observed() => JobOutcome::Succeeded(value),
                _ => outcome,
            },
            () = self.candidate.sleep(self.candidate.grace_period()) => outcome,
        }
    }
}

fn job_run(lead: &Lead, start: &Start) -> JobRun {
    let election = lead.election();
    if let Some(error) = &start.record_error {
        tracing::warn!(%election, %error, "could not record the start of a run");
    }
    if let Some(Warning::OtherCalendar(slot)) = &start.warning {
        tracing::warn!(%election, slot, "the previous run had another period or time zone");
    }
    JobRun {
        lead: lead.with_role(Role::Supervised),
        slot: start.slot.clone(),
        attempt: start.attempt,
    }
}

fn run_end<T, E>(outcome: &thread::Result<JobOutcome<T, E>>) -> RunEnd {
    let result = RunResult::Failed(None);
    match outcome {
        Ok(JobOutcome::Succeeded(_)) => RunResult::Succeeded.into(),
        Ok(JobOutcome::TimedOut) => RunResult::TimedOut.into(),
        Ok(JobOutcome::Lost) => RunResult::Lost.into(),
        Ok(JobOutcome::Interrupted) => RunEnd { result, reason: Some(RunReason::Interrupted) },
        _ => result.into(),
    }
}

pub(super) fn to_error(error: StartError) -> Error {
    match error {
        StartError::Take(error) => Error::Slot(error),
        StartError::Read(error) | StartError::Attempt(_, error) => Error::Work(error),
        StartError::NothingFailed(_) => Error::Job("its newest slot has not failed".into()),
        StartError::ForeignSlot(slot) => Error::Job(format!(
            "its newest slot, {slot}, is later, or of another period or time zone"
        )),
        StartError::OtherZone(slot) => {
            Error::Job(format!("its newest slot, {slot}, is of another time zone"))
        }
        StartError::ConstantName(name) => Error::Job(format!("it has never run for {name}")),
        StartError::CannotStart => Error::Job("its work cannot start".into()),
    }
}

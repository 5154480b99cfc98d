//! The work that is done under an election: the runs of a job, or the state of a service.
//!
//! The leader sends a [`WorkReport`], and [`Work::apply`] merges it into the election's record. The
//! ledger and the external stores use the same merge.
//!
//! **Invariant:** a record never decides who leads.
//! **Invariant:** merging is idempotent, and a late report never replaces a newer one.

mod downtime;
mod expectations;
mod failed_runs;
mod failures;
mod gaps;
mod job;
mod service;
mod tenures;
#[cfg(test)]
mod tests;
mod verdict;

use alloc::vec::Vec;
use core::{fmt, time::Duration};
use serde::{Deserialize, Serialize};

pub use downtime::{Downtime, EndCause};
pub use expectations::{FollowUp, JobUpdate};
pub use failed_runs::FailedRuns;
pub use failures::{FailureHistory, FailureReason, ServiceFailure};
pub use gaps::Gap;
pub use job::{Deadline, Job, JobHealth, Run, RunReason, RunResult};
pub use service::{ServiceState, ServiceStatus};
pub use verdict::JobState;

use crate::{Token, WallTime};

/// How a process exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExitStatus {
    /// With this exit code.
    Code(u8),
    /// Terminated by this signal.
    Signal(u8),
}

impl ExitStatus {
    /// The number that a shell reports: the exit code, or 128 plus the signal.
    #[must_use]
    pub fn code(self) -> u8 {
        match self {
            Self::Code(code) => code,
            Self::Signal(signal) => 128 | signal,
        }
    }
}

impl fmt::Display for ExitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => write!(f, "code {code}"),
            Self::Signal(signal) => write!(f, "signal {signal}"),
        }
    }
}

/// What a leader reports about its work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WorkReport {
    /// A run of a job has started or ended.
    Run {
        /// The run. Its token identifies it.
        run: Run,
        /// The job is overdue after this long without a success. `None` leaves the deadline alone,
        /// except on a cluster below version 5, where it removes it.
        expect_every: Option<Duration>,
    },
    /// The state of a service has changed.
    Service(ServiceStatus),
    /// The election is a lock, so it is normally vacant.
    Lock,
    /// Like [`WorkReport::Run`], but it can also remove the job's deadline.
    JobRun {
        /// The run. Its token identifies it.
        run: Run,
        /// The change to the job's deadline. Ignored for a backfill.
        deadline: Deadline,
    },
    /// A service has failed. A cluster below version 5 refuses this report.
    ServiceFailure(ServiceFailure),
    /// Ticks of a job were missed. A cluster below version 6 refuses this report.
    Gap(Gap),
    /// A change that needs no tenure. A cluster below version 8 refuses this report.
    #[doc(hidden)]
    Update(JobUpdate),
}

impl WorkReport {
    /// The run, if the report is about one.
    #[must_use]
    pub fn run(&self) -> Option<&Run> {
        match self {
            Self::Run { run, .. } | Self::JobRun { run, .. } => Some(run),
            Self::Service(_)
            | Self::ServiceFailure(_)
            | Self::Lock
            | Self::Gap(_)
            | Self::Update(_) => None,
        }
    }

    /// Whether the tenure with this token may send the report, and its texts are within bounds.
    #[must_use]
    pub fn is_valid_for(&self, token: Token) -> bool {
        match self {
            Self::Run { run, .. } | Self::JobRun { run, .. } => {
                run.token == token && run.is_within_bounds()
            }
            Self::Service(status) => status.token == token,
            Self::ServiceFailure(failure) => {
                failure.token == token && failure.id.as_str().len() <= Run::MAX_TEXT_LEN
            }
            Self::Lock | Self::Gap(_) | Self::Update(_) => true,
        }
    }
}

/// How reports are merged. A log entry must replay as it did under its own cluster version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MergeRules {
    /// A run without a deadline removes the job's, trimming spares no run, and a name stays a lock
    /// until a service reports.
    Version4,
    /// Trimming does not count the failed runs that it drops.
    Version5,
    /// Any later attempt counts as a retry of the previous run, even if it is for another slot.
    Version7,
    Current,
}

/// Everything that leaders have reported about one election.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Work {
    /// The latest runs, if the election is a job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<Job>,
    /// The latest report of a service. It may be out of date: see [`Work::current_service`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceStatus>,
    /// Whether the latest tenure used the election as a lock.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_lock: bool,
    /// Whether it was a lock before the current tenure, which has not reported a service.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) was_lock: bool,
    /// The latest failures of a service.
    #[serde(default, skip_serializing_if = "FailureHistory::is_empty")]
    pub failures: FailureHistory,
    /// Why tenures ended, and how long the election had no leader afterwards.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Downtime::is_empty")]
    pub downtime: Downtime,
    /// The latest tenures, oldest first. Only the service records of external stores have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tenures: Vec<tenures::TenureRecord>,
}

impl Work {
    /// Merges a report. A job keeps at most `max_runs` runs, but always its last run, its
    /// [last result](Job::last_finished), and the last finished run that [took a slot](Run::took_slot).
    pub fn apply(&mut self, report: WorkReport, max_runs: usize) {
        self.merge(report, max_runs, MergeRules::Current);
    }

    pub(crate) fn merge(&mut self, report: WorkReport, max_runs: usize, rules: MergeRules) {
        let mut record = |run: Run, deadline| {
            let job = self.job.get_or_insert_with(|| Job::new(run.started));
            job.record(run, deadline, rules);
            job.trim(max_runs, rules);
        };
        match report {
            WorkReport::JobRun { run, deadline } => record(run, deadline),
            WorkReport::Run { run, expect_every } => match (expect_every, rules) {
                (Some(period), _) => record(run, Deadline::Every(period)),
                (None, MergeRules::Version4) => record(run, Deadline::Never),
                (None, _) => record(run, Deadline::Unchanged),
            },
            WorkReport::Service(status) => {
                if self.service.as_ref().is_none_or(|known| status.is_newer_than(known)) {
                    self.service = Some(status);
                    self.is_lock = false;
                    self.was_lock = false;
                }
            }
            WorkReport::ServiceFailure(failure) => self.failures.record(failure),
            WorkReport::Gap(gap) => self.job.iter_mut().for_each(|job| job.record_gap(gap)),
            WorkReport::Update(update) => match &mut self.job {
                Some(job) => job.update(update),
                None => self.job = Job::declared(update),
            },
            WorkReport::Lock => self.is_lock = true,
        }
    }

    /// Whether a vacancy is normal: the election was last used for a run or as a lock.
    ///
    /// A tenure without a report does not count against a job, because an instance that finds its
    /// slot taken reports nothing.
    #[must_use]
    pub fn is_intermittent(&self) -> bool {
        let last_token = |job: &Job| job.last_run().map(|run| run.token).unwrap_or_default();
        self.is_lock
            || self.job.as_ref().is_some_and(|job| !self.has_service_after(last_token(job)))
    }

    /// Whether this tenure's service was last reported as starting or running, so that its end is unexpected.
    /// In a deploy it reports that it is stopping, and a crash has already been counted as a failure.
    pub(crate) fn was_serving(&self, token: Token) -> bool {
        self.service.as_ref().is_some_and(|status| {
            status.token == token
                && matches!(status.state, ServiceState::Starting | ServiceState::Running)
        })
    }

    pub(crate) fn has_service_after(&self, token: Token) -> bool {
        self.service.as_ref().is_some_and(|status| status.token > token)
    }

    /// The state of the service, if it is current. `leader` is the token of the current tenure.
    ///
    /// A report describes its own tenure only. The exception is an instance that resigned because
    /// its command keeps failing: while no other instance leads, the service is still restarting.
    #[must_use]
    pub fn current_service(&self, leader: Option<Token>, now: WallTime) -> Option<&ServiceStatus> {
        self.service.as_ref().filter(|status| match leader {
            Some(token) => status.token == token,
            None => status.is_backing_off(now),
        })
    }

    /// A shortened copy for listings: of a job's runs, it keeps only the last success and two
    /// others, which include the last run and the last result.
    #[must_use]
    pub fn summary(&self) -> Self {
        Self {
            job: self.job.as_ref().map(Job::summary),
            service: self.service.clone(),
            is_lock: self.is_lock,
            was_lock: self.was_lock,
            failures: self.failures.clone(),
            downtime: self.downtime.summary(),
            tenures: Vec::new(),
        }
    }
}

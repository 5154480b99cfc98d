//! One verdict on each election: what kind of work it is, and in what condition.
//!
//! `check`, `ls`, `status`, `top`, the metrics and the dashboard all render an [`Assessment`].
//!
//! **Invariant:** no view decides for itself whether something is a problem.

mod condition;
mod partitions;
pub mod store;
#[cfg(test)]
mod tests;

use std::time::Duration;

use serde_json::{Value, json};
use tenure_core::{
    ElectionName, Observation, Revision, View, WallTime,
    backend::Marks,
    job::scheduler::rollout,
    work::{Job, JobState, ServiceState, Work},
};
use tenure_quorum::wire::ElectionSummary;

use crate::{
    json::with,
    work::{self, WorkView},
};
pub use condition::{Condition, Kind, Severity};
pub use partitions::{Coverage, group};

/// The candidate count in the summary of an external store that does not report one.
pub(crate) const UNKNOWN_CANDIDATES: u32 = u32::MAX;

/// An election, and the verdict on it.
#[derive(Debug, Clone, PartialEq)]
pub struct Assessment {
    /// What the nodes or the store reported.
    pub summary: ElectionSummary,
    /// Why the job's record is unreadable.
    pub record_error: Option<String>,
    /// What the name is used for.
    pub kind: Kind,
    /// How that work is doing.
    pub condition: Condition,
    /// The service with partitions to which the election belongs.
    pub service: Option<ElectionName>,
    /// False for an entry that only [`group`] made: the store has no such election.
    pub is_listed: bool,
}

impl Assessment {
    /// Judges one election by itself. [`group`] then combines the partitions of a service.
    pub fn new(summary: ElectionSummary, record_error: Option<String>, now: WallTime) -> Self {
        // The elections of a crontab have a leader only while its schedulers run.
        let name = &summary.election;
        let is_of_crontab = rollout::is_version_name(name) || rollout::is_waiting_name(name);
        let work = WorkView::of(&summary, now).or(is_of_crontab.then_some(WorkView::Lock));
        let kind = match work {
            Some(WorkView::Service(..) | WorkView::Stopped) => Kind::Service,
            Some(WorkView::Job(_)) => Kind::Job,
            Some(WorkView::Lock) => Kind::Lock,
            None => Kind::Election,
        };
        let leadership = leadership(&summary, work, record_error.is_some());
        // Conditions are ordered by severity, so this is the worse of the two.
        let condition = leadership.max(work_condition(&summary, work, now));
        Self { summary, record_error, kind, condition, service: None, is_listed: true }
    }

    /// An election that has no candidates and no record.
    pub fn vacant(name: ElectionName) -> Self {
        let summary = lease_only_summary(name, vacancy());
        Self { is_listed: false, ..Self::new(summary, None, WallTime::default()) }
    }

    /// Judges a job of an external store, whose leader was not read.
    pub(crate) fn of_job(
        name: ElectionName,
        record: Result<Job, String>,
        marks: Option<&Marks>,
        now: WallTime,
    ) -> Self {
        let (work, error) = with_job(None, Some(record));
        let paused = marks.is_some_and(|marks| marks.is_paused);
        Self::new(
            ElectionSummary { work, paused, ..lease_only_summary(name, vacancy()) },
            error,
            now,
        )
    }

    /// The election's name.
    pub fn name(&self) -> &ElectionName {
        &self.summary.election
    }

    /// Who leads.
    pub fn view(&self) -> &View {
        &self.summary.observation.view
    }

    /// `None` if the store does not report them.
    pub fn candidates(&self) -> Option<u32> {
        candidates(&self.summary)
    }

    /// The record of its latest use.
    pub fn work(&self, now: WallTime) -> Option<WorkView<'_>> {
        WorkView::of(&self.summary, now)
    }

    /// Its run record, even if a service has used the name since, or why that is unreadable.
    pub fn job(&self) -> Option<Result<&Job, &str>> {
        work::job_of(&self.summary).map(Ok).or(self.record_error.as_deref().map(Err))
    }

    /// Whether it needs an operator's attention.
    pub fn is_problem(&self) -> bool {
        self.condition.severity() > Severity::Ok
    }

    /// The fields `work` and `health` of an election.
    pub fn fields(&self, now: WallTime) -> Value {
        with(work::field(self.work(now), now), json!({ "health": self.to_json() }))
    }

    /// Its entry in a list of jobs.
    pub fn job_json(&self, with_runs: bool, now: WallTime) -> Value {
        let job =
            self.job().map(|job| work::job(self.name(), job, self.summary.paused, with_runs, now));
        with(job.unwrap_or_default(), json!({ "health": self.to_json() }))
    }

    /// The verdict.
    pub fn to_json(&self) -> Value {
        json!({
            "kind": self.kind.as_str(),
            "condition": self.condition.as_str(),
            "label": self.condition.label(),
            "severity": self.condition.severity().as_str(),
            "service": self.service,
            "partitions": self.kind.coverage(),
        })
    }
}

/// Judges a list from the nodes. See [`group`] for `is_complete`.
pub fn assess(
    summaries: Vec<ElectionSummary>,
    is_complete: bool,
    now: WallTime,
) -> Vec<Assessment> {
    group(summaries.into_iter().map(|summary| Assessment::new(summary, None, now)), is_complete)
}

/// Keeps only the jobs, and sorts problems first.
pub fn retain_jobs(list: &mut Vec<Assessment>, now: WallTime) {
    list.retain(|entry| entry.job().is_some());
    list.sort_by_cached_key(|it| {
        (work::job_rank(it.job().and_then(Result::ok), now), it.name().clone())
    });
}

/// What the presence or absence of a leader means for this kind of work.
fn leadership(
    summary: &ElectionSummary,
    work: Option<WorkView<'_>>,
    unreadable: bool,
) -> Condition {
    let is_awaited = candidates(summary).is_some_and(|count| count > 0);
    let is_intermittent = work.is_some_and(WorkView::is_intermittent);
    match (&summary.observation.view, summary.paused) {
        (View::Unknown, _) => Condition::Unknown,
        (View::Led(_), _) if rollout::is_waiting_name(&summary.election) => {
            Condition::CrontabWaiting
        }
        (View::Led(_), true) if !is_intermittent => Condition::NoFailover,
        (View::Led(_), _) => Condition::Led,
        // Starts of a job are meant to wait during a pause.
        (View::Vacant, true) if is_awaited && !is_intermittent => Condition::PausedWithoutLeader,
        (View::Vacant, true) => Condition::Paused,
        (View::Vacant, false) if is_awaited => Condition::Leaderless,
        (View::Vacant, false) => match work {
            Some(WorkView::Service(..) | WorkView::Stopped) => Condition::Stopped,
            Some(WorkView::Lock) => Condition::Free,
            // With a leader, the reader may just lack the right to read run records.
            None if unreadable => Condition::Unreadable,
            Some(WorkView::Job(_)) | None => Condition::Idle,
        },
    }
}

/// The condition according to the leaders' reports of their work. A failed job stays a problem even after a
/// service has taken its name.
fn work_condition(
    summary: &ElectionSummary,
    work: Option<WorkView<'_>>,
    now: WallTime,
) -> Condition {
    let job = work::job_of(summary).filter(|job| job.needs_attention(summary.paused, now));
    let of_job = |job: &Job| match job.state(now) {
        JobState::Failed => Condition::Failed,
        JobState::Overdue if summary.paused => Condition::Paused,
        JobState::Overdue => Condition::Overdue,
        JobState::Retrying => Condition::Retrying,
        JobState::Running => Condition::Running,
        JobState::Succeeded => Condition::Succeeded,
        JobState::Acknowledged => Condition::Acknowledged,
        JobState::Scheduled => Condition::Scheduled,
        JobState::Removed => Condition::Removed,
        _ => Condition::Unknown,
    };
    let current = match work {
        Some(WorkView::Job(job)) => of_job(job),
        Some(WorkView::Service(status, failures)) => {
            let is_running = status.state == ServiceState::Running;
            match status.is_restarting(now) {
                true if is_running && status.failures == 1 => Condition::Restarted,
                true => Condition::Restarting,
                false if failures.is_failing(now) => Condition::Unstable,
                false if is_running => Condition::Running,
                false => Condition::Idle,
            }
        }
        Some(WorkView::Stopped | WorkView::Lock) | None => Condition::Idle,
    };
    current.max(job.map_or(Condition::Idle, of_job))
}

fn candidates(summary: &ElectionSummary) -> Option<u32> {
    Some(summary.candidates).filter(|count| *count != UNKNOWN_CANDIDATES)
}

/// The summary of an election on a store that does not report waiting candidates.
pub fn lease_only_summary(election: ElectionName, observation: Observation) -> ElectionSummary {
    let candidates = UNKNOWN_CANDIDATES;
    ElectionSummary { election, observation, candidates, paused: false, left: None, work: None }
}

fn vacancy() -> Observation {
    Observation {
        view: View::Vacant,
        revision: Revision::default(),
        age: Duration::ZERO,
        reason: None,
    }
}

/// Joins the two records of an external store into the one that a node keeps.
fn with_job(
    mut work: Option<Work>,
    job: Option<Result<Job, String>>,
) -> (Option<Box<Work>>, Option<String>) {
    match job.transpose() {
        Ok(None) => {}
        Ok(job) => work.get_or_insert_default().job = job,
        Err(error) => return (work.map(Box::new), Some(error)),
    }
    (work.map(Box::new), None)
}

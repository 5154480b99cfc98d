//! The state of the job, service or lock that runs under an election, and its JSON.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_core::{
    ElectionName, View, WallTime,
    work::{ExitStatus, FailureHistory, Job, JobHealth, Run, RunResult, ServiceStatus, Work},
};
use tenure_quorum::wire::ElectionSummary;

use crate::json::{millis, rfc3339, with};

/// How long a new leader may take to report on its service.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(3);

/// What is currently known about an election's work.
#[derive(Debug, Clone, Copy)]
pub enum WorkView<'a> {
    /// A service with the status that its leader reports, or whose last instance is backing off.
    Service(&'a ServiceStatus, &'a FailureHistory),
    /// A service that no instance leads.
    Stopped,
    /// A job with run records.
    Job(&'a Job),
    /// A lock, which is normally free.
    Lock,
}

impl<'a> WorkView<'a> {
    /// None if nothing was reported, or if the record may be stale because the view is unknown.
    pub fn new(work: Option<&'a Work>, view: &View, now: WallTime) -> Option<Self> {
        let work = work.filter(|_| *view != View::Unknown)?;
        let leader = view.leader().map(|leader| leader.token);
        // A name may have been used in several ways. The latest use counts.
        if let Some(job) = work.job.as_ref().filter(|_| work.is_intermittent()) {
            return Some(Self::Job(job));
        }
        if work.is_lock {
            return Some(Self::Lock);
        }
        let is_stopped =
            leader.is_none() && work.service.as_ref().is_some_and(|it| !it.is_finished());
        // A new leader has not reported yet. Show a recent failure of an earlier tenure meanwhile, or a crash
        // loop would look healthy after each grant.
        let is_new = view.leader().is_some_and(|it| now.since(it.since) < FIRST_REPORT_TIMEOUT);
        work.current_service(leader, now)
            .or_else(|| work.current_service(None, now).filter(|_| is_new))
            .map(|status| Self::Service(status, &work.failures))
            .or(is_stopped.then_some(Self::Stopped))
    }

    /// The work of an election in a list.
    pub fn of(summary: &'a ElectionSummary, now: WallTime) -> Option<Self> {
        Self::new(summary.work.as_deref(), &summary.observation.view, now)
    }

    /// The job, if this work is a job.
    pub fn job(self) -> Option<&'a Job> {
        if let Self::Job(job) = self { Some(job) } else { None }
    }

    /// Whether it is normal for the election to have no leader.
    pub fn is_intermittent(self) -> bool {
        matches!(self, Self::Job(_) | Self::Lock)
    }

    /// Whether the work needs an operator's attention.
    pub fn is_problem(self, now: WallTime) -> bool {
        match self {
            Self::Service(status, failures) => {
                status.is_restarting(now) || failures.is_failing(now)
            }
            Self::Stopped => true,
            Self::Job(job) => job.health(now).is_problem(),
            Self::Lock => false,
        }
    }
}

/// An election's job record, whatever its latest use: a job stays a job until it is forgotten.
/// None if the record may be stale.
pub fn job_of(summary: &ElectionSummary) -> Option<&Job> {
    summary.work.as_ref().filter(|_| summary.observation.view != View::Unknown)?.job.as_ref()
}

/// The run that a summary shows beside the job's health: a backfill only if there is no other.
pub fn summary_run(job: &Job) -> Option<&Run> {
    job.last_regular_run().or(job.last_run())
}

/// The `work` field of an election.
pub fn field(work: Option<WorkView<'_>>, now: WallTime) -> Value {
    let value = work.map(|work| {
        let fields = match work {
            WorkView::Service(status, failures) => service(status, failures, now),
            WorkView::Stopped => json!({ "kind": "service", "state": "stopped" }),
            WorkView::Job(job) => with(json!({ "kind": "job" }), job_summary(job, now)),
            WorkView::Lock => json!({ "kind": "lock" }),
        };
        with(fields, json!({ "problem": work.is_problem(now) }))
    });
    json!({ "work": value })
}

/// A job in a list of jobs. An error is the reason why its record is unreadable.
pub fn job(
    name: &ElectionName,
    job: Result<&Job, &str>,
    is_paused: bool,
    with_runs: bool,
    now: WallTime,
) -> Value {
    let job = match job {
        Ok(job) => job,
        Err(error) => {
            return json!({ "election": name, "state": "unreadable", "problem": true, "error": error });
        }
    };
    let head =
        json!({ "election": name, "problem": job.health(now).is_problem(), "paused": is_paused });
    let mut value = with(head, job_summary(job, now));
    if with_runs {
        value["runs"] = job.runs().iter().map(|record| run(record, now)).collect();
    }
    value
}

/// A job's name, and its record or the reason why that is unreadable.
pub type JobEntry = (ElectionName, Result<Job, String>);

/// The sort key in a list of jobs: unreadable records first, then problems. Running and succeeded jobs rank
/// the same, so that a healthy job does not move each time it runs.
pub fn job_rank(job: Option<&Job>, now: WallTime) -> Option<JobHealth> {
    job.map(|job| job.health(now).min(JobHealth::Running))
}

fn service(status: &ServiceStatus, failures: &FailureHistory, now: WallTime) -> Value {
    let last_failure = failures.as_slice().last().map(|last| {
        let fields = json!({ "id": last.id, "at": rfc3339(last.at), "reason": last.reason });
        with(fields, exit_fields(last.exit))
    });
    let fields = json!({
        "kind": "service",
        "state": status.state.as_str(),
        "since": rfc3339(status.since),
        "restarts": status.restarts,
        "restarting": status.is_restarting(now),
        "failing": failures.is_failing(now),
        "last_failure": last_failure,
    });
    with(fields, exit_fields(status.last_exit))
}

fn job_summary(job: &Job, now: WallTime) -> Value {
    let gaps = job.gaps().iter().map(
        |gap| json!({ "first": rfc3339(gap.first), "last": rfc3339(gap.last), "count": gap.count }),
    );
    json!({
        "state": job.state(now).as_str(),
        "last_run": summary_run(job).map(|last| run(last, now)),
        "backfill": job.last_run().filter(|last| last.is_backfill).map(|last| run(last, now)),
        "last_success": job.last_success().map(|last| run(last, now)),
        "expect_every_ms": job.expect_every().map(millis),
        "failed_runs": job.failed_runs().count,
        "last_failure_at": job.failed_runs().last.map(|(_, at)| rfc3339(at)),
        "missed_ticks": job.missed_ticks(),
        "gaps": gaps.collect::<Value>(),
        "overdue_at": job.overdue_at().map(rfc3339),
        "retry_at": job.retry_at().map(rfc3339),
        "removed_at": job.removed_at().map(rfc3339),
        "has_future_run": job.future_run(now).is_some(),
    })
}

fn run(run: &Run, now: WallTime) -> Value {
    let status = match run.result {
        RunResult::Failed(status) => status,
        RunResult::Succeeded => Some(ExitStatus::Code(0)),
        RunResult::Running | RunResult::TimedOut | RunResult::Lost => None,
    };
    let fields = json!({
        "slot": run.slot,
        "attempt": run.attempt,
        "host": run.host,
        "token": run.token,
        "started": rfc3339(run.started),
        "ended": run.ended.map(rfc3339),
        "duration_ms": run.duration(now).map(millis),
        "result": run.result.as_str(),
        "reason": run.reason,
        "is_backfill": run.is_backfill,
    });
    with(fields, exit_fields(status))
}

fn exit_fields(status: Option<ExitStatus>) -> Value {
    match status {
        Some(ExitStatus::Code(code)) => json!({ "exit_code": code, "signal": null }),
        Some(ExitStatus::Signal(signal)) => json!({ "exit_code": null, "signal": signal }),
        None => json!({ "exit_code": null, "signal": null }),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tenure_core::{
        Token,
        work::{ServiceState, WorkReport},
    };

    use super::*;

    pub(crate) const NOW: WallTime = WallTime::from_micros(100_000_000);

    /// Adds a run with this token. It starts at second `token` and takes two seconds.
    pub(crate) fn add_run(work: &mut Work, token: u64, result: RunResult) {
        let second = |count: u64| WallTime::from_micros(count * 1_000_000);
        let mut run = Run::start("slot", 1, "host", Token::new(token), second(token));
        if result != RunResult::Running {
            run = run.finish(result, second(token + 2));
        }
        work.apply(WorkReport::Run { run, expect_every: None }, Job::MAX_RUNS);
    }

    fn add_service(work: &mut Work, token: u64, state: ServiceState) {
        let status = ServiceStatus {
            token: Token::new(token),
            sequence: 1,
            state,
            since: NOW,
            restarts: 2,
            failures: 0,
            last_exit: Some(ExitStatus::Signal(9)),
        };
        work.apply(WorkReport::Service(status), Job::MAX_RUNS);
    }

    fn work_json(work: &Work, view: &View) -> Value {
        field(WorkView::new(Some(work), view, NOW), NOW)["work"].take()
    }

    #[test]
    fn latest_use_of_a_name_decides_what_it_is() {
        let mut work = Work::default();
        add_service(&mut work, 1, ServiceState::Running);
        assert_eq!(work_json(&work, &View::Vacant)["state"], "stopped");
        add_run(&mut work, 2, RunResult::Failed(Some(ExitStatus::Code(3))));
        assert_eq!(work_json(&work, &View::Vacant)["last_run"]["exit_code"], 3);
        add_service(&mut work, 3, ServiceState::Restarting);
        let service = work_json(&work, &View::Vacant);
        assert_eq!(service["signal"], 9);
        assert_eq!(service["problem"], true);
    }

    #[test]
    fn node_without_a_quorum_shows_no_work() {
        let mut work = Work::default();
        add_run(&mut work, 1, RunResult::Succeeded);
        assert_eq!(work_json(&work, &View::Unknown), Value::Null);
    }
}

//! Text summaries of jobs and services, and access to job records in external stores.

use std::{collections::BTreeMap, time::Duration};

use tenure::{Elector, Error};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::{
        human::{Styler, count},
        plain::escape_invisible,
        time,
    },
    store,
};
use tenure_core::{
    ElectionName, View, WallTime,
    backend::{StoreError, StoreUrl},
    work::{
        FailureHistory, FailureReason, Job, JobHealth, Run, RunResult, ServiceState, ServiceStatus,
    },
};
use tenure_serve::work::{WorkView, summary_run};

/// How long a service's last failure is shown.
const FAILURE_SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);

/// A job's record, or why it is unreadable.
pub(crate) type JobRecord = Result<Job, String>;

/// The state of an election's work in one phrase.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WorkSummary {
    pub(crate) text: String,
    pub(crate) is_problem: bool,
}

impl WorkSummary {
    pub(crate) fn new(work: WorkView<'_>, now: WallTime) -> Self {
        let text = match work {
            WorkView::Service(status, failures) => describe_service(status, failures, now),
            WorkView::Stopped => String::from("stopped"),
            WorkView::Job(record) => job(record, now),
            WorkView::Lock => String::from("lock"),
        };
        Self { text, is_problem: work.is_problem(now) }
    }

    /// The text, coloured if it is a problem.
    pub(crate) fn styled(&self, styled: Styler) -> String {
        if self.is_problem { styled.bad(&self.text) } else { self.text.clone() }
    }

    /// Ignores an unreadable record unless the election is vacant: the leader may be a service
    /// whose user may not read run records.
    pub(crate) fn from_record(record: &JobRecord, view: &View, now: WallTime) -> Option<Self> {
        match record {
            Ok(job) => Some(Self::new(WorkView::Job(job), now)),
            Err(_) if *view != View::Vacant => None,
            Err(_) => Some(Self { text: String::from("unreadable run record"), is_problem: true }),
        }
    }
}

fn describe_service(status: &ServiceStatus, failures: &FailureHistory, now: WallTime) -> String {
    let mut parts = vec![match status.state {
        state if !status.is_restarting(now) => state.as_str().to_owned(),
        ServiceState::Running => {
            format!("running again for {}", time::span(now.since(status.since)))
        }
        _ => String::from("restarting"),
    }];
    parts.extend(status.last_exit.map(|exit| format!("last exit with {exit}")));
    if status.restarts > 0 {
        parts.push(count(status.restarts as usize, "restart"));
    }
    if failures.is_failing(now) {
        parts.push(String::from("repeated failures"));
    }
    if let Some(last) =
        failures.as_slice().last().filter(|last| now.since(last.at) < FAILURE_SHOWN_FOR)
    {
        let reason = match (last.reason, last.exit) {
            (FailureReason::CheckFailed, _) => String::from("health check failed"),
            (FailureReason::PromoteFailed, _) => String::from("--on-promote failed"),
            (_, Some(exit)) if last.exit != status.last_exit => format!("failed with {exit}"),
            _ => String::from("failed"),
        };
        let age = time::span(now.since(last.at));
        parts.push(format!("{reason} on {} {age} ago", escape_invisible(last.id.as_str())));
    }
    parts.join(", ")
}

fn job(job: &Job, now: WallTime) -> String {
    let Some(run) = summary_run(job) else { return String::from("no runs") };
    let is_overdue = job.health(now) == JobHealth::Overdue;
    let prefix = if is_overdue { "overdue, " } else { "" };
    if let Some(future) = job.future_run(now) {
        let at = time::rfc3339(future.ended.unwrap_or(future.started));
        return format!(
            "{prefix}{} in the future, at {at} (see tenure explain slot)",
            future.result
        );
    }
    let text = match run.result {
        RunResult::Running => {
            let elapsed = time::span(now.since(run.started));
            match job.failed_run() {
                Some(failed) => format!("{}, running again for {elapsed}", failed.result),
                None => format!("{prefix}running for {elapsed}"),
            }
        }
        RunResult::Succeeded if is_overdue => {
            format!("{prefix}last success {}", format_age(run, now))
        }
        RunResult::Failed(Some(_)) => format!("{}, {}", run.result, format_age(run, now)),
        result => format!("{result} {}", format_age(run, now)),
    };
    text + &run_notes(run) + &missed_note(job, now)
}

/// A suffix that says how many ticks were missed, if any.
pub(crate) fn missed_note(job: &Job, now: WallTime) -> String {
    job.gaps().last().map_or_else(String::new, |gap| {
        format!(", {} missed (last {} ago)", job.missed_ticks(), time::span(now.since(gap.last)))
    })
}

/// A suffix for a run's result with its reason, and whether it is a backfill.
pub(crate) fn run_notes(run: &Run) -> String {
    match (run.is_backfill, run.reason) {
        (true, Some(reason)) => format!(" (backfill, {reason})"),
        (true, None) => String::from(" (backfill)"),
        (false, Some(reason)) => format!(" ({reason})"),
        (false, None) => String::new(),
    }
}

/// How long ago a run ended, or started if its end is unknown.
pub(crate) fn format_age(run: &Run, now: WallTime) -> String {
    format!("{} ago", time::span(now.since(run.ended.unwrap_or(run.started))))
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
pub(crate) async fn list_with(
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
    let job = elector.job(name.as_str()).await;
    elector.close();
    match job {
        Ok(job) => Ok(job.map(Ok)),
        Err(Error::Work(error @ StoreError::Refused { .. })) => Ok(Some(Err(error.to_string()))),
        Err(error) => Err(unavailable(&error)),
    }
}

async fn connect(url: &StoreUrl, global: &GlobalArgs) -> CliResult<Elector> {
    let elector = store::elector_builder(global).only_looks(true).connect(url.expose()).await;
    elector.map_err(|error| store::to_failure(&error))
}

fn unavailable(error: &Error) -> Failure {
    let advice =
        "check that the store runs; if it cannot list its jobs, name one: tenure jobs NAME";
    Failure::new(Exit::Unavailable, "cannot read the run records", error, advice)
}

/// The last run of a job, and its last success if that was another run.
pub(crate) fn job_lines(job: &Job, now: WallTime, styler: Styler) -> Vec<String> {
    let Some(run) = job.last_regular_run().or(job.last_run()) else { return Vec::new() };
    let summary = WorkSummary::new(WorkView::Job(job), now).styled(styler);
    let duration_text =
        run.ended.map(|ended| format!("   took {}", time::span(ended.since(run.started))));
    let mut lines = vec![format!(
        "  job       {summary}   on {}{}",
        escape_invisible(run.host.as_str()),
        duration_text.unwrap_or_default()
    )];
    match job.last_success() {
        Some(success) if success.token == run.token => {}
        Some(success) => {
            lines.push(format!("            last success {}", format_age(success, now)));
        }
        None => lines.push(String::from("            no success yet")),
    }
    lines
}

#[cfg(test)]
mod tests {
    use tenure_core::Token;

    use super::*;

    /// Regression: a command was shown as "restarting" for the first minute of its run.
    #[test]
    fn command_that_runs_after_a_failure_is_shown_as_running() {
        let describe = |state| {
            let status = ServiceStatus {
                token: Token::new(1),
                sequence: 1,
                state,
                since: WallTime::from_micros(0),
                restarts: 0,
                failures: 1,
                last_exit: None,
            };
            describe_service(&status, &FailureHistory::default(), WallTime::from_micros(12_000_000))
        };
        assert_eq!(describe(ServiceState::Running), "running again for 12 s");
        assert_eq!(describe(ServiceState::Starting), "restarting");
    }
}

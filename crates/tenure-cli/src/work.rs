//! Text summaries of jobs and services.

use std::time::Duration;

use tenure_command::output::{
    human::{Styler, count},
    plain::escape_invisible,
    time,
};
use tenure_core::{
    WallTime,
    work::{
        FailureHistory, FailureReason, Job, JobHealth, JobState, Run, RunResult, ServiceState,
        ServiceStatus,
    },
};
use tenure_serve::{
    health::{Assessment, Condition, Kind},
    work::{WorkView, summary_run},
};

/// How long a service's last failure is shown.
const FAILURE_SHOWN_FOR: Duration = Duration::from_secs(24 * 3600);

/// The state of an election's work in one phrase. `None` if nothing was reported.
pub(crate) fn describe(entry: &Assessment, now: WallTime) -> Option<String> {
    let label = entry.condition.label();
    match (entry.kind, entry.condition) {
        (Kind::Internal, _) | (Kind::Partitioned(_), Condition::Idle | Condition::Unknown) => None,
        (Kind::Partitioned(coverage), _) => Some(format!(
            "{label}, {} of {} partitions are healthy",
            coverage.healthy, coverage.total
        )),
        (_, Condition::Unreadable | Condition::NeverRun) => Some(label.to_owned()),
        (Kind::Service | Kind::Lock, Condition::Failed | Condition::Overdue) => {
            entry.work(now).map(|work| format!("{label} as a job; {}", describe_work(work, now)))
        }
        _ => entry.work(now).map(|work| describe_work(work, now)),
    }
}

/// Like [`describe`], coloured if it is a problem.
pub(crate) fn styled(entry: &Assessment, now: WallTime, styler: Styler) -> Option<String> {
    describe(entry, now).map(|text| if entry.is_problem() { styler.bad(text) } else { text })
}

pub(crate) fn describe_work(work: WorkView<'_>, now: WallTime) -> String {
    match work {
        WorkView::Service(status, failures) => describe_service(status, failures, now),
        WorkView::Stopped => String::from("stopped"),
        WorkView::Job(job) => describe_job(job, now),
        WorkView::Lock => String::from("lock"),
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
            (FailureReason::Vanished, _) => String::from("killed or cut off"),
            (FailureReason::PromoteFailed, _) => String::from("--on-promote failed"),
            (_, Some(exit)) if last.exit != status.last_exit => format!("exited with {exit}"),
            (_, Some(_)) => String::from("exited"),
            (_, None) => String::from("failed"),
        };
        let age = time::span(now.since(last.at));
        parts.push(format!(
            "last failure: {reason} on {} {age} ago",
            escape_invisible(last.id.as_str())
        ));
    }
    parts.join(", ")
}

fn describe_job(job: &Job, now: WallTime) -> String {
    let Some(run) = summary_run(job) else {
        return format!("{}, no run yet", job.state(now).as_str());
    };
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
            match job.last_finished().filter(|_| job.state(now) == JobState::Failed) {
                Some(failed) => format!("{}, running again for {elapsed}", failed.result),
                None => format!("{prefix}running for {elapsed}"),
            }
        }
        RunResult::Succeeded if is_overdue => {
            format!("{prefix}last success {}", format_age(run, now))
        }
        RunResult::Failed(Some(_)) => format!("{prefix}{}, {}", run.result, format_age(run, now)),
        result => format!("{prefix}{result} {}", format_age(run, now)),
    };
    with_state(job, text + &run_notes(run), now) + &missed_note(job, now)
}

/// Adds the job's state to the last run's result, such as a retry, an acknowledgement or its removal.
pub(crate) fn with_state(job: &Job, result: String, now: WallTime) -> String {
    let retry = job.retry_at().map(|at| {
        if at > now {
            format!("next attempt in {}", time::span(at.since(now)))
        } else {
            format!("next attempt was due {} ago", time::span(now.since(at)))
        }
    });
    match (job.state(now), job.removed_at(), retry) {
        (_, Some(at), _) => {
            format!("removed from its crontab {} ago, last run {result}", time::span(now.since(at)))
        }
        (JobState::Succeeded, ..) if job.failed_run().is_some() => {
            format!("an earlier attempt succeeded, last run {result}")
        }
        (JobState::Acknowledged, ..) => format!("acknowledged, last run {result}"),
        (JobState::Retrying, _, Some(retry)) => format!("retrying, {retry}, last run {result}"),
        (_, _, Some(retry)) => format!("{result}, {retry}"),
        _ => result,
    }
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

/// The lines about an election's work in `tenure status`.
pub(crate) fn status_lines(entry: &Assessment, now: WallTime, styler: Styler) -> Vec<String> {
    let summary = styled(entry, now, styler).unwrap_or_default();
    match entry.work(now) {
        Some(WorkView::Job(job)) => job_lines(job, &summary, now),
        Some(WorkView::Service(..) | WorkView::Stopped) if !summary.is_empty() => {
            vec![format!("  service   {summary}")]
        }
        None if entry.condition == Condition::NeverRun => vec![format!("  {summary}")],
        _ => Vec::new(),
    }
}

/// The last run of a job, and its last success if that was another run.
fn job_lines(job: &Job, summary: &str, now: WallTime) -> Vec<String> {
    let Some(run) = summary_run(job) else { return vec![format!("  job       {summary}")] };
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

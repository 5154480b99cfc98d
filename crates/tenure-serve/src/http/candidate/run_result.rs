//! Parses what a client says about its job and its run, and turns that into reports for the store.

use std::time::Duration;

use tenure::internal::ServiceEnd;
use tenure_core::{
    ElectionName, Token, WallTime,
    work::{Deadline, Job, Run, RunReason, RunResult, WorkReport},
};
use tenure_quorum::wire::ElectionDetail;

use crate::http::wire::{Problem, RequestTarget};

/// The number of a run within its slot. An HTTP client cannot retry a slot, so all its runs have this one.
pub(crate) const FIRST_ATTEMPT: u16 = 1;

/// How a client says that its work ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReportedResult {
    Ok,
    Failed,
    /// The work took place, but the client's framework does not tell it the outcome. The job is then not
    /// overdue.
    Unknown,
}

impl ReportedResult {
    pub(super) fn service_end(self) -> ServiceEnd {
        match self {
            Self::Ok | Self::Unknown => ServiceEnd::Finished,
            Self::Failed => ServiceEnd::Failed,
        }
    }
}

/// Parses the `result` parameter. The record has no room for `error`, so that is logged.
pub(crate) fn read_result(
    target: &RequestTarget,
    election: &ElectionName,
) -> Result<Option<ReportedResult>, Problem> {
    match (target.text("result"), target.text("error")) {
        (None, None) => Ok(None),
        (Some("ok"), None) => Ok(Some(ReportedResult::Ok)),
        (Some("unknown"), None) => Ok(Some(ReportedResult::Unknown)),
        (Some("failed"), error) => {
            // The client chooses this text, so its length in the log is limited.
            let error: String = error.unwrap_or_default().chars().take(200).collect();
            tracing::info!(%election, ?error, "client reported a failed run");
            Ok(Some(ReportedResult::Failed))
        }
        _ => Err(Problem::bad_request(
            "invalid result",
            "a result is ok, failed or unknown, and only a failed run has an error",
            "send result=ok, or result=failed&error=TEXT",
        )),
    }
}

/// What a request says about the job that its run belongs to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JobOptions {
    /// How long after its last success the job becomes overdue.
    overdue_after: Deadline,
    /// For a client that gives no `overdue_after`: the time from this run's scheduled start to the next one.
    /// The job then becomes overdue soon after that.
    next_run: Option<Duration>,
    /// If false, the run is recorded only if the election is a job already.
    pub(crate) creates_job: bool,
}

impl JobOptions {
    pub(crate) fn parse(target: &RequestTarget) -> Result<Self, Problem> {
        let overdue_after = match target.value("expect_every_ms")? {
            None => Deadline::Unchanged,
            Some(0) => Deadline::Never,
            Some(millis) => Deadline::Every(Duration::from_millis(millis)),
        };
        let next_run = target.value("next_run_ms")?.map(Duration::from_millis);
        Ok(Self {
            overdue_after,
            next_run: next_run.filter(|_| overdue_after == Deadline::Unchanged),
            creates_job: target.value("create_job")?.unwrap_or(true),
        })
    }

    /// The report of a run that has ended. A failure does not take the job's deadline from `next_run`.
    ///
    /// Suppose that a weekday job succeeded on Friday, with its next run in three days. If a failure on Monday
    /// changed that to one day, the job would seem to have been overdue since Saturday.
    pub(crate) fn end_report(self, run: Run, result: ReportedResult, at: WallTime) -> WorkReport {
        if result == ReportedResult::Failed {
            let run = run.finish(RunResult::Failed(None), at);
            return WorkReport::JobRun { run, deadline: self.overdue_after };
        }
        let mut run = run.finish(RunResult::Succeeded, at);
        run.reason = (result == ReportedResult::Unknown).then_some(RunReason::OutcomeUnknown);
        WorkReport::JobRun { deadline: self.until_next_run(at.since(run.started)), run }
    }

    /// Whether the report of a start depends on the job being in the store.
    pub(super) fn start_depends_on_job(self) -> bool {
        !self.creates_job || self.next_run.is_some()
    }

    /// The report of a run that starts. A new job also gets its deadline from `next_run`, so that a first run
    /// that hangs makes it overdue. Other jobs keep the deadline of their last success.
    pub(super) fn start_report(self, run: Run, is_new_job: bool) -> WorkReport {
        let deadline =
            if is_new_job { self.until_next_run(Duration::ZERO) } else { self.overdue_after };
        WorkReport::JobRun { run, deadline }
    }

    /// The time until the next run, plus a margin for a run of this duration. Without `next_run`, it is
    /// `overdue_after`.
    fn until_next_run(self, duration: Duration) -> Deadline {
        let Some(interval) = self.next_run else { return self.overdue_after };
        Deadline::for_next_tick(interval, duration)
    }
}

pub(crate) fn find_run(job: &Job, token: Token) -> Option<&Run> {
    job.runs().iter().find(|run| run.token == token)
}

/// When a current or recent tenure was granted.
pub(crate) fn granted_at(detail: &ElectionDetail, token: Token) -> Option<WallTime> {
    let current = detail.line.observation.view.leader().filter(|leader| leader.token == token);
    let past = detail.history.iter().find(|past| past.token == token);
    current.map(|leader| leader.since).or(past.map(|past| past.started))
}

#[cfg(test)]
mod tests {
    use tenure_core::work::Work;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn weekday_job_is_overdue_only_after_a_missed_weekday() {
        let hour = |hours: u64| WallTime::from_micros(hours * HOUR_MS * 1000);
        let mut work = Work::default();
        let mut overdue_after = |start: u64, query: String, result| {
            let target = RequestTarget::from_uri(&format!("/?{query}").parse().unwrap()).unwrap();
            let run = Run::start("", 1, "a", Token::new(start + 1), hour(start));
            let options = JobOptions::parse(&target).unwrap();
            work.apply(options.end_report(run, result, hour(start + 1)), Job::MAX_RUNS);
            work.job.as_ref().unwrap().overdue_at()
        };
        let next_in = |hours: u64| format!("next_run_ms={}", hours * HOUR_MS);
        assert_eq!(overdue_after(0, next_in(72), ReportedResult::Ok), Some(hour(76)));
        assert_eq!(overdue_after(72, next_in(24), ReportedResult::Failed), Some(hour(76)));
        assert_eq!(overdue_after(96, next_in(24), ReportedResult::Unknown), Some(hour(124)));
        let never = next_in(24) + "&expect_every_ms=0";
        assert_eq!(overdue_after(120, never, ReportedResult::Ok), None);
    }
}

//! Reports the work of HTTP clients that make a single attempt to lead: as a run of a job, or else
//! as the use of a lock.
//!
//! A run that starts and gets no result counts as lost. So the start is recorded only for a client
//! that has promised a result (`run=true`). A failure to record never affects the tenure.

use std::time::Duration;

use tenure::{Elector, Lead, job::driver};
use tenure_core::{
    ElectionName, Token, WallTime,
    work::{Deadline, Job, Run, RunReason, RunResult, WorkReport},
};
use tenure_quorum::{clock, wire::ElectionDetail};
use tokio::time::timeout;

use super::{candidate_request::CandidateRequest, problem::Problem, target::RequestTarget};

/// Timeout for reading a job's record.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// How a client says that its work ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReportedResult {
    Ok,
    Failed,
    /// The work took place, which meets the deadline. Its outcome is hidden from the client.
    Unknown,
}

/// Parses the `result` parameter. The record has no room for `error`, so that is logged.
pub(super) fn read_result(
    target: &RequestTarget,
    election: &ElectionName,
) -> Result<Option<ReportedResult>, Problem> {
    match (target.text("result"), target.text("error")) {
        (None, None) => Ok(None),
        (Some("ok"), None) => Ok(Some(ReportedResult::Ok)),
        (Some("unknown"), None) => Ok(Some(ReportedResult::Unknown)),
        (Some("failed"), error) => {
            let error: String = error.unwrap_or_default().chars().take(200).collect();
            tracing::info!(%election, ?error, "a client reports a failed run");
            Ok(Some(ReportedResult::Failed))
        }
        _ => Err(Problem::bad_request(
            "the result is not valid",
            "a result is ok, failed or unknown, and only a failed run has an error",
            "send result=ok, or result=failed&error=TEXT",
        )),
    }
}

/// What a request says about the job that its run belongs to.
#[derive(Debug, Clone, Copy)]
pub(super) struct JobOptions {
    deadline: Deadline,
    /// The time from this run's tick to the next one.
    next_run: Option<Duration>,
    /// If false, the run is recorded only if the election is a job already.
    pub(super) creates_job: bool,
}

impl JobOptions {
    pub(super) fn parse(target: &RequestTarget) -> Result<Self, Problem> {
        let deadline = match target.value("expect_every_ms")? {
            None => Deadline::Unchanged,
            Some(0) => Deadline::Never,
            Some(millis) => Deadline::Every(Duration::from_millis(millis)),
        };
        let next_run = target.value("next_run_ms")?.map(Duration::from_millis);
        Ok(Self {
            deadline,
            next_run: next_run.filter(|_| deadline == Deadline::Unchanged),
            creates_job: target.value("create_job")?.unwrap_or(true),
        })
    }

    fn deadline_after(self, duration: Duration) -> Deadline {
        self.next_run.map_or(self.deadline, |interval| Deadline::for_next_tick(interval, duration))
    }

    /// A deadline counts from the last success, so only a success moves it to the next tick.
    /// Otherwise a weekday job would be overdue while it runs on Monday.
    pub(super) fn end_report(self, run: Run, result: ReportedResult, at: WallTime) -> WorkReport {
        if result == ReportedResult::Failed {
            let run = run.finish(RunResult::Failed(None), at);
            return WorkReport::JobRun { run, deadline: self.deadline };
        }
        let mut run = run.finish(RunResult::Succeeded, at);
        run.reason = (result == ReportedResult::Unknown).then_some(RunReason::OutcomeUnknown);
        WorkReport::JobRun { deadline: self.deadline_after(at.since(run.started)), run }
    }
}

/// Records the run of one tenure.
pub(super) struct RunRecorder {
    lead: Lead,
    run: Run,
    options: JobOptions,
    /// The tenure began on another port, so only the stored record has the run's slot and start
    /// time.
    is_resumed: bool,
}

impl RunRecorder {
    /// Sends the first report in the background, so that the work does not wait for it.
    pub(super) fn start(lead: Lead, request: &CandidateRequest, elector: &Elector) -> Self {
        let slot = request.slot.as_ref().map_or("", |slot| slot.as_str());
        let run = Run::start(slot, 1, request.id.as_str(), lead.token(), clock::wall_time());
        if request.wait_timeout.is_some() {
            let run = request.reports_run.then(|| run.clone());
            tokio::spawn(record_start(elector.clone(), lead.clone(), run, request.job));
        }
        Self { lead, run, options: request.job, is_resumed: request.ticket.is_some() }
    }

    /// Records the end of the run. Call this before the tenure is released. A run whose tenure ends
    /// without a result counts as lost.
    pub(super) async fn finish(self, result: Option<ReportedResult>, elector: &Elector) {
        let Self { lead, mut run, options, is_resumed } = self;
        let Some(result) = result else { return };
        let ended_at = clock::wall_time();
        if is_resumed || !options.creates_job {
            match timeout(READ_TIMEOUT, elector.job(lead.election().as_str())).await {
                Ok(Ok(Some(job))) => run = find_run(&job, run.token).cloned().unwrap_or(run),
                Ok(Ok(None)) if !options.creates_job => return,
                _ => {}
            }
        }
        let report = options.end_report(run, result, ended_at);
        if let Err(error) = driver::record(elector, &lead, report).await {
            tracing::warn!(election = %lead.election(), %error, "could not record the result of a run");
        }
    }
}

async fn record_start(elector: Elector, lead: Lead, run: Option<Run>, options: JobOptions) {
    let mut report = WorkReport::Lock;
    if let Some(run) = run {
        let mut deadline = options.deadline;
        let mut is_job = options.creates_job;
        if !is_job || options.next_run.is_some() {
            match timeout(READ_TIMEOUT, elector.job(lead.election().as_str())).await {
                Ok(Ok(Some(_))) => is_job = true,
                // A first run that hangs must become overdue, too.
                Ok(Ok(None)) => deadline = options.deadline_after(Duration::ZERO),
                _ => {}
            }
        }
        if is_job {
            report = WorkReport::JobRun { run, deadline };
        }
    }
    if let Err(error) = driver::record(&elector, &lead, report).await {
        // An older cluster refuses the report of every lock, so this is no warning.
        tracing::debug!(election = %lead.election(), %error, "could not record a start");
    }
}

pub(super) fn find_run(job: &Job, token: Token) -> Option<&Run> {
    job.runs().iter().find(|run| run.token == token)
}

/// When a current or recent tenure was granted.
pub(super) fn granted_at(detail: &ElectionDetail, token: Token) -> Option<WallTime> {
    let current = detail.line.sighting.view.leader().filter(|leader| leader.token == token);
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

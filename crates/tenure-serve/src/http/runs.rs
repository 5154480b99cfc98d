//! Reports the work of HTTP clients that make a single attempt to lead: as a run of a job, or else
//! as the use of a lock.
//!
//! A run that starts and gets no result counts as lost. So the start is recorded only for a client
//! that has promised a result (`run=true`). A failure to record never affects the tenure.

use std::time::Duration;

use serde_json::{Value, json};
use tenure::{Elector, Lead, job::driver};
use tenure_core::{
    CandidateId, ElectionName, Token,
    ledger::Outcome,
    work::{Run, RunResult, WorkReport},
};
use tenure_quorum::clock;
use tokio::time::timeout;

use super::{
    candidate_request::CandidateRequest, problem::Problem, state::ServerState,
    target::RequestTarget,
};

/// Timeout for reading the start of a run that began on another port.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Parses the `result` parameter. The record has no room for `error`, so that is logged.
pub(super) fn read_result(
    target: &RequestTarget,
    election: &ElectionName,
) -> Result<Option<RunResult>, Problem> {
    match (target.text("result"), target.text("error")) {
        (None, None) => Ok(None),
        (Some("ok"), None) => Ok(Some(RunResult::Succeeded)),
        (Some("failed"), error) => {
            let error: String = error.unwrap_or_default().chars().take(200).collect();
            tracing::info!(%election, ?error, "a client reports a failed run");
            Ok(Some(RunResult::Failed(None)))
        }
        _ => Err(Problem::bad_request(
            "the result is not valid",
            "a run succeeds or fails, and only a failed one has an error",
            "send result=ok, or result=failed&error=TEXT",
        )),
    }
}

/// Records the run of one tenure.
pub(super) struct RunRecorder {
    lead: Lead,
    run: Run,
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
            let report =
                if request.reports_run { run_report(run.clone()) } else { WorkReport::Lock };
            let lead = lead.clone();
            let elector = elector.clone();
            tokio::spawn(async move {
                if let Err(error) = driver::record(&elector, &lead, report).await {
                    // An older cluster refuses the report of every lock, so this is no warning.
                    tracing::debug!(election = %lead.election(), %error, "could not record a start");
                }
            });
        }
        Self { lead, run, is_resumed: request.ticket.is_some() }
    }

    /// Records the end of the run. Call this before the tenure is released. A run whose tenure ends
    /// without a result counts as lost.
    pub(super) async fn finish(self, result: Option<RunResult>, elector: &Elector) {
        let Self { lead, mut run, is_resumed } = self;
        let Some(result) = result else { return };
        let ended_at = clock::wall_time();
        if is_resumed
            && let Ok(Ok(Some(job))) =
                timeout(READ_TIMEOUT, elector.job(lead.election().as_str())).await
            && let Some(started_run) = job.last_run().filter(|last| last.token == run.token)
        {
            run = started_run.clone();
        }
        let report = run_report(run.finish(result, ended_at));
        if let Err(error) = driver::record(elector, &lead, report).await {
            tracing::warn!(election = %lead.election(), %error, "could not record the result of a run");
        }
    }
}

fn run_report(run: Run) -> WorkReport {
    WorkReport::Run { run, expect_every: None }
}

/// `POST .../result`: records a run that went on after its tenure was released.
pub(super) async fn report_late(
    state: &ServerState,
    election: ElectionName,
    id: &CandidateId,
    target: &RequestTarget,
) -> Result<Value, Problem> {
    target.allow_only(&["token", "result", "error", "slot", "duration_ms"])?;
    let (Some(token), Some(result)) = (target.value("token")?, read_result(target, &election)?)
    else {
        let hint = "send token=N&result=ok";
        return Err(Problem::bad_request(
            "the report is incomplete",
            "it needs a token and a result",
            hint,
        ));
    };
    let token = Token::new(token);
    let ended_at = clock::wall_time();
    let started_at =
        ended_at.before(Duration::from_millis(target.value("duration_ms")?.unwrap_or(0)));
    let run =
        Run::start(target.text("slot").unwrap_or_default(), 1, id.as_str(), token, started_at);
    let report = run_report(run.finish(result, ended_at));
    match state.source.quorum()?.report(election, token, report).await? {
        Outcome::Refused(refusal) => Err(Problem::refused(&refusal)),
        _ => Ok(json!({ "recorded": true })),
    }
}

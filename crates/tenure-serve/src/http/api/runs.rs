//! Releases and run reports that need no candidate at this port.

use std::{sync::Arc, time::Duration};

use hyper::Response;
use serde_json::{Value, json};
use tenure::{Error, Loss, Ticket, job::driver};
use tenure_core::{
    CandidateId, ElectionName, Token,
    ledger::Outcome,
    work::{Deadline, Run, RunResult, WorkReport},
};
use tenure_quorum::{
    client::{Client, ClientError},
    clock,
    wire::{ClientRequest, ElectionDetail, Reply},
};
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, timeout},
};

use crate::http::{
    api::state::ServerState,
    candidate::registry::WITHDRAW_TIMEOUT,
    candidate::request::{STORE_TIMEOUT, resolve_ttl, store_timed_out, with_store_deadline},
    candidate::run_result::{JobOptions, ReportedResult, find_run, granted_at, read_result},
    candidate::task::KEEPALIVE_INTERVAL,
    wire::body::Body,
    wire::json_lines::JsonLinesWriter,
    wire::problem::{Problem, to_problem},
    wire::target::RequestTarget,
};

const RUN_PARAMETERS: [&str; 5] = ["result", "error", "slot", "expect_every_ms", "next_run_ms"];
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// `DELETE`: the client's work has stopped. With a resume key, any port can serve it, and a success
/// means that the store has the result and the release.
pub(crate) async fn release(
    state: &ServerState,
    (election, id): (ElectionName, CandidateId),
    target: &RequestTarget,
) -> Result<Value, Problem> {
    target
        .allow_only(&[&["token", "port", "resume", "create_job"], &RUN_PARAMETERS[..]].concat())?;
    let token = target.value("token")?.map(Token::new);
    let result = read_result(target, &election)?;
    let options = JobOptions::parse(target)?;
    let response = json!({ "election": election, "id": id, "left": true });
    let Some(ticket) = target.value::<Ticket>("resume")? else {
        return state.candidates.release(&election, &id, token, result).map(|_| response);
    };
    if token != Some(ticket.token) {
        let hint = "send the token and the key of one check";
        return Err(Problem::bad_request("request refused", "the key has another token", hint));
    }
    let client = state.source.quorum()?;
    let ended_at = clock::wall_time();
    let released = async {
        match state.candidates.release(&election, &id, token, result) {
            Ok(registration) => registration.wait_until_unregistered().await,
            // A client that is still connected here must learn of its candidate's next tenure.
            Err(problem) if problem.code == "token_changed" && target.text("port").is_some() => {
                return Err(problem);
            }
            Err(_) => {}
        }
        let token = ticket.token;
        let mut detail = client.brief(&election).await?;
        if !detail.as_ref().is_some_and(|detail| has_ended(detail, token)) {
            detail = read_confirmed(client, &election).await?;
        }
        let Some(detail) = detail else { return Ok(()) };
        let job = detail.line.work.as_ref().and_then(|work| work.job.as_ref());
        if let Some(result) = result
            && (options.creates_job || job.is_some())
            && !has_result(&detail, token)
        {
            let run = job.and_then(|job| find_run(job, token)).cloned().unwrap_or_else(|| {
                let slot = target.text("slot").unwrap_or_default();
                let started_at = granted_at(&detail, token).unwrap_or(ended_at);
                Run::start(slot, 1, id.as_str(), token, started_at)
            });
            let report = options.end_report(run, result, ended_at);
            match client.report(election.clone(), token, report).await {
                // A record that the store refuses must not keep the election held.
                Ok(Outcome::Refused(_)) | Err(ClientError::Refused { .. }) => {
                    tracing::warn!(%election, "the store rejected the result of a run");
                }
                other => drop(other?),
            }
        }
        if !has_ended(&detail, token) {
            resume_and_resign(state, &election, &id, ticket).await?;
        }
        Ok(())
    };
    with_store_deadline(Instant::now() + STORE_TIMEOUT, released).await??;
    Ok(response)
}

/// Only the holder of a session may release its tenure, so this port takes the session over.
async fn resume_and_resign(
    state: &ServerState,
    election: &ElectionName,
    id: &CandidateId,
    ticket: Ticket,
) -> Result<(), Problem> {
    let _admitted = state.admission.admit(true, Instant::now() + STORE_TIMEOUT).await?;
    let (elector, _claim) = state.elector(election, ticket.ttl, Some(ticket)).await?;
    let resigned = async {
        let mut campaign = elector.campaign(election.as_str(), id.as_str()).start()?;
        campaign.elected().await?.resign();
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        Ok(())
    };
    match resigned.await {
        Err(Error::Lost(lost)) if lost.loss != Loss::Expired => return Ok(()),
        other => other.map_err(|error| to_problem(&error))?,
    }
    match read_confirmed(state.source.quorum()?, election).await? {
        Some(detail) if !has_ended(&detail, ticket.token) => Err(store_timed_out()),
        _ => Ok(()),
    }
}

/// A node reads its own ledger, which may lag.
async fn read_confirmed(
    client: &Client,
    election: &ElectionName,
) -> Result<Option<ElectionDetail>, Problem> {
    match client.ask(ClientRequest::Confirm).await? {
        reply @ Reply::Unavailable { .. } => Err(Problem::unexpected(&reply)),
        _ => Ok(client.brief(election).await?),
    }
}

fn has_ended(detail: &ElectionDetail, token: Token) -> bool {
    detail.history.iter().any(|past| past.token >= token)
}

fn has_result(detail: &ElectionDetail, token: Token) -> bool {
    let run = detail.line.work.as_ref().and_then(|work| find_run(work.job.as_ref()?, token));
    run.is_some_and(|run| !matches!(run.result, RunResult::Running | RunResult::Lost))
}

fn required<T>(value: Option<T>, name: &str) -> Result<T, Problem> {
    value.ok_or_else(|| {
        let reason = format!("it needs a {name}");
        Problem::bad_request(
            "the report is incomplete",
            reason,
            format!("add the parameter {name}"),
        )
    })
}

/// Parses the report of a run that has just ended, which lacks only its token.
fn parse_report(
    (election, id): &(ElectionName, CandidateId),
    target: &RequestTarget,
) -> Result<impl FnOnce(Token) -> WorkReport + use<>, Problem> {
    let result: ReportedResult = required(read_result(target, election)?, "result")?;
    let options = JobOptions::parse(target)?;
    let duration = Duration::from_millis(target.value("duration_ms")?.unwrap_or(0));
    let slot = target.text("slot").unwrap_or_default().to_owned();
    let id = id.clone();
    let ended_at = clock::wall_time();
    Ok(move |token| {
        let run = Run::start(&slot, 1, id.as_str(), token, ended_at.before(duration));
        options.end_report(run, result, ended_at)
    })
}

/// `POST .../result`: records a run that went on after its tenure was released.
pub(crate) async fn report_late(
    state: &ServerState,
    names: (ElectionName, CandidateId),
    target: &RequestTarget,
) -> Result<Value, Problem> {
    target.allow_only(&[&["token", "duration_ms"], &RUN_PARAMETERS[..]].concat())?;
    let token = Token::new(required(target.value("token")?, "token")?);
    let report = parse_report(&names, target)?(token);
    match state.source.quorum()?.report(names.0, token, report).await? {
        Outcome::Refused(refusal) => Err(Problem::refused(&refusal)),
        _ => Ok(json!({ "recorded": true })),
    }
}

/// `PUT .../result`: a run goes on after its tenure was released. It is lost if this connection
/// ends before its result is recorded.
pub(crate) fn await_result(
    state: Arc<ServerState>,
    (election, id): (ElectionName, CandidateId),
    target: &RequestTarget,
    permit: OwnedSemaphorePermit,
) -> Result<Response<Body>, Problem> {
    target.allow_only(&["token", "slot"])?;
    let token = Token::new(required(target.value("token")?, "token")?);
    state.source.quorum()?;
    let slot = target.text("slot").unwrap_or_default();
    let run = Run::start(slot, 1, id.as_str(), token, clock::wall_time());
    let (mut lines, response) = JsonLinesWriter::new();
    tokio::spawn(async move {
        loop {
            lines.send(&json!({ "event": "waits" }));
            if timeout(KEEPALIVE_INTERVAL, lines.wait_for_disconnect()).await.is_ok() {
                break;
            }
        }
        let run = run.finish(RunResult::Lost, clock::wall_time());
        let Ok(client) = state.source.quorum() else { return };
        let recorded = timeout(STORE_TIMEOUT, async {
            while record_loss(client, &election, run.clone()).await.is_err() {
                sleep(RETRY_DELAY).await;
            }
        });
        if recorded.await.is_err() {
            tracing::warn!(%election, "could not record a lost run");
        }
        drop(permit);
    });
    Ok(response)
}

async fn record_loss(client: &Client, job: &ElectionName, run: Run) -> Result<(), ClientError> {
    let token = run.token;
    // This only saves a write: a loss never replaces a result.
    if !client.brief(job).await?.is_some_and(|detail| has_result(&detail, token)) {
        let report = WorkReport::JobRun { run, deadline: Deadline::Unchanged };
        client.report(job.clone(), token, report).await?;
    }
    Ok(())
}

/// `POST .../runs`: records a run that took place under another election, such as its scheduler's.
/// A token identifies each run, so this port briefly leads the job's election.
pub(crate) async fn add_run(
    state: &ServerState,
    names: (ElectionName, CandidateId),
    target: &RequestTarget,
    permit: OwnedSemaphorePermit,
) -> Result<Value, Problem> {
    target.allow_only(&[&["duration_ms"], &RUN_PARAMETERS[..]].concat())?;
    let report = parse_report(&names, target)?;
    state.candidates.ensure_open()?;
    let deadline = Instant::now() + STORE_TIMEOUT;
    let _admitted = state.admission.admit(false, deadline).await?;
    let ttl = with_store_deadline(deadline, resolve_ttl(state, target)).await??;
    let (elector, claim) =
        with_store_deadline(deadline, state.elector(&names.0, ttl, None)).await??;
    let campaign = elector.campaign(names.0.as_str(), names.1.as_str()).start();
    let mut campaign = campaign.map_err(|error| to_problem(&error))?;
    // In a task, so that the election is released even if the client disconnects.
    let task = tokio::spawn(async move {
        let recorded = async {
            let elected = with_store_deadline(deadline, campaign.elected()).await?;
            let leadership = elected.map_err(|error| to_problem(&error))?;
            let report = report(leadership.token());
            driver::record(&elector, &leadership.lead(), report).await.map_err(Problem::no_quorum)
        };
        let recorded = recorded.await;
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        drop((claim, permit));
        recorded
    });
    task.await.map_err(Problem::no_quorum)??;
    Ok(json!({ "recorded": true }))
}

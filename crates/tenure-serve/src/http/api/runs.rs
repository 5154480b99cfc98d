//! The routes that record a run without a tenure around it. Scheduler plug-ins need them in two cases.
//!
//! **The run goes on after its lock was released.** The client then sends, with the token that it had:
//!
//! 1. `PUT .../result`, and keeps that connection open while the work runs: [`watch_for_loss`].
//! 2. `POST .../result` when the work has ended: [`report_late`].
//! 3. It closes the first connection. If it dies instead, the run is recorded as lost.
//!
//! **The run has no lock of its own,** because its whole scheduler runs under one election. The client sends
//! `POST .../runs` when the work has ended: [`add`].

use std::{sync::Arc, time::Duration};

use hyper::Response;
use serde_json::{Value, json};
use tenure::internal;
use tenure_core::{
    ElectionName, Token,
    ledger::Outcome,
    work::{Deadline, Run, RunResult, WorkReport},
};
use tenure_quorum::{
    client::{Client, ClientError},
    clock,
    wire::ElectionDetail,
};
use tokio::time::{Instant, sleep, timeout};

use super::state::ServerState;
use crate::http::{
    access::ConnectionAccess,
    candidate::{
        CandidateKey, StartPriority, WITHDRAW_TIMEOUT, choose_ttl,
        run_result::{FIRST_ATTEMPT, JobOptions, find_run, read_result},
        with_store_deadline,
    },
    store::{STORE_TIMEOUT, StoreReader},
    wire::{Body, JsonLinesWriter, KEEPALIVE_INTERVAL, Problem, RequestTarget},
};

/// The parameters of every request that reports a run.
pub(super) const RUN_PARAMETERS: [&str; 5] =
    ["result", "error", "slot", "expect_every_ms", "next_run_ms"];
/// Delay between attempts to record a lost run. Several fit into a change of the quorum leader.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Whether the client's result for the run with this token is recorded.
pub(super) fn has_result(detail: &ElectionDetail, token: Token) -> bool {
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

/// Parses the report of a run that has just ended. Its token may not be known yet, so this returns a
/// function that completes the report.
fn parse_report(
    CandidateKey { election, id }: &CandidateKey,
    target: &RequestTarget,
) -> Result<impl FnOnce(Token) -> WorkReport + use<>, Problem> {
    let result = required(read_result(target, election)?, "result")?;
    let options = JobOptions::parse(target)?;
    let duration = Duration::from_millis(target.value("duration_ms")?.unwrap_or(0));
    let slot = target.text("slot").unwrap_or_default().to_owned();
    let id = id.clone();
    let ended_at = clock::wall_time();
    Ok(move |token| {
        let run = Run::start(&slot, FIRST_ATTEMPT, id.as_str(), token, ended_at.before(duration));
        options.end_report(run, result, ended_at)
    })
}

/// Records the result of a run that went on after its tenure was released.
pub(super) async fn report_late(
    reader: &StoreReader,
    (election, id): (&str, &str),
    target: &RequestTarget,
) -> Result<Value, Problem> {
    let key = CandidateKey::parse(election, id)?;
    target.allow_only(&[&["token", "duration_ms"], &RUN_PARAMETERS[..]].concat())?;
    let token = Token::new(required(target.value("token")?, "token")?);
    let report = parse_report(&key, target)?(token);
    match reader.quorum()?.report(key.election, token, report).await? {
        Outcome::Refused(refusal) => Err(Problem::refused(&refusal)),
        _ => Ok(json!({ "recorded": true })),
    }
}

/// Waits until the client disconnects, and then records its run as lost unless that has a result by then.
pub(super) fn watch_for_loss(
    state: &ServerState,
    (election, id): (&str, &str),
    target: &RequestTarget,
    access: &Arc<ConnectionAccess>,
) -> Result<Response<Body>, Problem> {
    let permit = state.candidates.admission.reserve_capacity()?;
    let CandidateKey { election, id } = CandidateKey::parse(election, id)?;
    target.allow_only(&["token", "slot"])?;
    let token = Token::new(required(target.value("token")?, "token")?);
    let client = state.store.reader.quorum()?.clone();
    let slot = target.text("slot").unwrap_or_default();
    let run = Run::start(slot, FIRST_ATTEMPT, id.as_str(), token, clock::wall_time());
    let (mut lines, response) = JsonLinesWriter::new();
    let access = Arc::clone(access);
    tokio::spawn(async move {
        loop {
            lines.send(&json!({ "event": "waits" }));
            if timeout(KEEPALIVE_INTERVAL, lines.wait_for_disconnect()).await.is_ok() {
                break;
            }
        }
        // This port closes the connection when its credential ends, which says nothing about the run.
        if access.credential().has_ended() {
            return;
        }
        let run = run.finish(RunResult::Lost, clock::wall_time());
        let recorded = timeout(STORE_TIMEOUT, async {
            while record_loss(&client, &election, run.clone()).await.is_err() {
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

/// Records a run that had no tenure. A run is identified by a token, so this port briefly leads the job's
/// election to get one. If another candidate leads it until the timeout, this fails as in an outage. Unlike a
/// candidate, it keeps its start permit during that wait.
pub(super) async fn add(
    state: &ServerState,
    (election, id): (&str, &str),
    target: &RequestTarget,
) -> Result<Value, Problem> {
    let (store, admission) = (&state.store, &state.candidates.admission);
    store.ensure_candidates_supported()?;
    let permit = admission.reserve_capacity()?;
    let key = CandidateKey::parse(election, id)?;
    target.allow_only(&[&["duration_ms"], &RUN_PARAMETERS[..]].concat())?;
    let report = parse_report(&key, target)?;
    state.candidates.registry.ensure_open()?;
    let deadline = Instant::now() + STORE_TIMEOUT;
    let _start_permit = admission.start_permit(StartPriority::Newcomer, deadline).await?;
    let ttl = with_store_deadline(deadline, choose_ttl(&store.reader, None)).await??;
    let (elector, claim) =
        with_store_deadline(deadline, store.elector(&key.election, ttl, None)).await??;
    let mut campaign = elector.campaign(key.election.as_str(), key.id.as_str()).start()?;
    // A client that disconnects would cancel this function. In a task, the run is still recorded, and the
    // claim on the elector lasts until the withdrawal is done.
    let task = tokio::spawn(async move {
        let recorded = async {
            let leadership = with_store_deadline(deadline, campaign.elected()).await??;
            let report = report(leadership.token());
            internal::record(&elector, &leadership.lead(), report).await.map_err(Problem::no_quorum)
        };
        let recorded = recorded.await;
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        drop((claim, permit));
        recorded
    });
    task.await.map_err(Problem::no_quorum)??;
    Ok(json!({ "recorded": true }))
}

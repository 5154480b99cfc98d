//! `DELETE` of a candidate: its client reports that the work has stopped.
//!
//! Normally that only wakes the candidate's task, which does the rest. A release with a ticket must also
//! work after the candidate's port has died, so any port serves it. Its success means that the quorum has
//! both the result and the release, and the client repeats it until then.

use serde_json::{Value, json};
use tenure::{Error, Loss, Ticket};
use tenure_core::{ElectionName, Token, WallTime, ledger::Outcome, work::Run};
use tenure_quorum::{
    client::{Client, ClientError},
    clock,
    wire::{ClientRequest, ElectionDetail, Reply},
};
use tokio::time::Instant;

use super::{
    runs::{RUN_PARAMETERS, has_result},
    state::ServerState,
};
use crate::http::{
    candidate::{
        CandidateError, CandidateKey, Priority, WITHDRAW_TIMEOUT, port_id,
        run_result::{JobOptions, ReportedResult, find_run, granted_at, read_result},
        with_store_deadline,
    },
    store::STORE_TIMEOUT,
    wire::{Problem, RequestTarget},
};

/// What a client says about the run that it has finished.
struct FinishedRun<'a> {
    token: Token,
    result: ReportedResult,
    options: JobOptions,
    slot: &'a str,
    ended_at: WallTime,
}

pub(super) async fn handle(
    state: &ServerState,
    (election, id): (&str, &str),
    target: &RequestTarget,
) -> Result<Value, Problem> {
    port_id::ensure_addressed_here(target)?;
    let key = CandidateKey::parse(election, id)?;
    target
        .allow_only(&[&["token", "port", "resume", "create_job"], &RUN_PARAMETERS[..]].concat())?;
    let token = target.value("token")?.map(Token::new);
    let (result, options) = (read_result(target, &key.election)?, JobOptions::parse(target)?);
    let response = json!({ "election": key.election, "id": key.id, "left": true });
    let Some(ticket) = target.value::<Ticket>("resume")? else {
        state.candidates.registry.find(&key)?.release(token, result)?;
        return Ok(response);
    };

    if token != Some(ticket.token) {
        let hint = "send the token and the key of one check";
        return Err(Problem::bad_request("request refused", "the key has another token", hint));
    }
    let (client, token) = (state.store.reader.quorum()?, ticket.token);
    let (slot, ended_at) = (target.text("slot").unwrap_or_default(), clock::wall_time());
    let released = async {
        if let Ok(registration) = state.candidates.registry.find(&key) {
            match registration.release(Some(token), result) {
                Ok(()) => registration.wait_until_unregistered().await,
                // A client that names this port is still connected, and must learn of its next tenure.
                Err(error) if target.text("port").is_some() => return Err(error),
                Err(_) => {}
            }
        }
        // Now do whatever no candidate's task has done.
        let mut detail = client.brief(&key.election).await.map_err(Problem::from)?;
        if !detail.as_ref().is_some_and(|detail| has_ended(detail, token)) {
            detail = read_confirmed(client, &key.election).await?;
        }
        let Some(detail) = detail else { return Ok(()) };
        if let Some(result) = result {
            record_run(
                client,
                &key,
                &detail,
                FinishedRun { token, result, options, slot, ended_at },
            )
            .await?;
        }
        if !has_ended(&detail, token) {
            resume_and_resign(state, &key, ticket).await?;
        }
        Ok(())
    };
    with_store_deadline(Instant::now() + STORE_TIMEOUT, released).await??;
    Ok(response)
}

/// Records the result, unless the quorum has it already or the election is only a lock.
async fn record_run(
    client: &Client,
    key: &CandidateKey,
    detail: &ElectionDetail,
    finished: FinishedRun<'_>,
) -> Result<(), Problem> {
    let FinishedRun { token, result, options, slot, ended_at } = finished;
    let job = detail.line.work.as_ref().and_then(|work| work.job.as_ref());
    if (job.is_none() && !options.creates_job) || has_result(detail, token) {
        return Ok(());
    }
    let run = job.and_then(|job| find_run(job, token)).cloned().unwrap_or_else(|| {
        let started_at = granted_at(detail, token).unwrap_or(ended_at);
        Run::start(slot, 1, key.id.as_str(), token, started_at)
    });
    let report = options.end_report(run, result, ended_at);
    match client.report(key.election.clone(), token, report).await {
        // A record that the store refuses must not keep the election held.
        Ok(Outcome::Refused(_)) | Err(ClientError::Refused { .. }) => {
            tracing::warn!(election = %key.election, "the store rejected the result of a run");
        }
        other => drop(other?),
    }
    Ok(())
}

/// Only the holder of a session may release its tenure, so this port takes the session over.
async fn resume_and_resign(
    state: &ServerState,
    CandidateKey { election, id }: &CandidateKey,
    ticket: Ticket,
) -> Result<(), CandidateError> {
    let deadline = Instant::now() + STORE_TIMEOUT;
    let _permit = state.candidates.admission.start_permit(Priority::Leader, deadline).await?;
    let (elector, _claim) = state.store.elector(election, ticket.ttl, Some(ticket)).await?;
    let resigned = async {
        let mut campaign = elector.campaign(election.as_str(), id.as_str()).start()?;
        campaign.elected().await?.resign();
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        Ok(())
    };
    match resigned.await {
        // The quorum says that the tenure is over. An expiry only says that it has not responded.
        Err(Error::Lost(lost)) if lost.loss != Loss::Expired => return Ok(()),
        other => other?,
    }
    match read_confirmed(state.store.reader.quorum()?, election).await? {
        Some(detail) if !has_ended(&detail, ticket.token) => Err(CandidateError::StoreTimedOut),
        _ => Ok(()),
    }
}

/// A node reads its own ledger, which may lag. So this first has it catch up with the quorum.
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

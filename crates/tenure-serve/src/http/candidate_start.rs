//! The steps before a candidate's response starts, while a refusal can still set the HTTP status.

use hyper::StatusCode;
use tenure::{Campaign, Elector, Error, Leadership, Loss, Lost, Taken, Ticket};
use tenure_core::{Value, ledger::Refusal};
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    candidate_request::{CandidateRequest, STORE_TIMEOUT, by_deadline, store_timed_out},
    candidates::{DUPLICATE_ADVICE, POLL_INTERVAL, Registration, WITHDRAW_TIMEOUT},
    problem::Problem,
};

/// Waits until the response may start. Also returns the leadership if the candidate has won by then.
pub(super) async fn begin(
    mut campaign: Campaign,
    request: &CandidateRequest,
    registration: &Registration,
    elector: &Elector,
) -> Result<(Campaign, Option<Leadership>), Problem> {
    let started = Instant::now();
    let Ok(first) = timeout_at(request.store_deadline, registered(&mut campaign)).await else {
        if request.ticket.is_none() {
            // A slow store may still grant the election, and nobody would use or release it.
            let elector = elector.clone();
            tokio::spawn(async move {
                campaign.withdraw(STORE_TIMEOUT).await;
                drop(elector);
            });
        }
        return Err(store_timed_out());
    };
    let first = first?;
    if let Some(ticket) = request.ticket {
        verify_ticket(ticket, request, elector).await?;
    }
    let Some(wait) = request.wait else { return Ok((campaign, first)) };
    let outcome = async {
        let leadership = match first {
            Some(leadership) => leadership,
            None => {
                let elected = timeout_at(started + wait, campaign.elected()).await;
                elected.map_err(|_| not_elected(request))?.map_err(|error| failed(&error))?
            }
        };
        if request.slot.is_some() && !registration.start_taking_slot() {
            return Err(not_elected(request));
        }
        for slot in request.slot_since.iter().chain(&request.slot) {
            take_slot(&leadership, slot, request).await?;
        }
        Ok(leadership)
    };
    let outcome = tokio::select! {
        biased;
        () = registration.stopped(request.process.as_ref()) => Err(not_elected(request)),
        outcome = outcome => outcome,
    };
    match outcome {
        Ok(leadership) => Ok((campaign, Some(leadership))),
        Err(problem) => {
            // The client may try again at once, under the same id.
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
            Err(problem)
        }
    }
}

/// Waits until the store has queued, elected or refused the candidate.
async fn registered(campaign: &mut Campaign) -> Result<Option<Leadership>, Problem> {
    while campaign.position().is_none() {
        if let Ok(elected) = timeout(POLL_INTERVAL, campaign.elected()).await {
            return elected.map(Some).map_err(|error| failed(&error));
        }
    }
    Ok(None)
}

/// A ticket with a longer lease than its session's would make this port promise too much time.
async fn verify_ticket(
    ticket: Ticket,
    request: &CandidateRequest,
    elector: &Elector,
) -> Result<(), Problem> {
    let seen = elector.leader(request.election.as_str());
    let seen = by_deadline(request.store_deadline, seen).await?.ok();
    match seen
        .as_ref()
        .and_then(|seen| seen.view.leader())
        .filter(|leader| leader.token == ticket.token)
    {
        Some(leader) if leader.ttl == ticket.ttl => Ok(()),
        Some(_) => {
            let reason = "the requested lease differs from that of the tenure";
            Err(Problem::bad(
                "the request names no tenure key",
                reason,
                "send the key exactly as a check returned it",
            ))
        }
        None => Err(Problem::no_quorum("this node does not show that tenure at the moment")),
    }
}

async fn take_slot(
    leadership: &Leadership,
    slot: &Value,
    request: &CandidateRequest,
) -> Result<(), Problem> {
    let unknown = |reason: String| {
        let what = format!("slot {slot} may be taken now, with its work not done");
        let next = "retry: if the response is slot_taken, check whether the work was done";
        Problem::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", what, reason, next)
    };
    match timeout(STORE_TIMEOUT, leadership.take(slot.as_str())).await {
        Ok(Ok(Taken::Ours)) => Ok(()),
        Ok(Ok(Taken::Before(taken))) => Err(Problem::new(
            StatusCode::CONFLICT,
            "slot_taken",
            format!("slot {slot} of {} is not this candidate's", request.election),
            format!("token {} has taken {}, which is the same or later", taken.token, taken.name),
            "skip this work; slots are compared byte by byte",
        )),
        Ok(Err(error)) => Err(unknown(error.to_string())),
        Err(_) => Err(unknown(format!("the store did not respond within {STORE_TIMEOUT:?}"))),
    }
}

pub(super) fn not_elected(request: &CandidateRequest) -> Problem {
    Problem::new(
        StatusCode::CONFLICT,
        "not_elected",
        format!("{} does not lead {}", request.id, request.election),
        "another candidate leads, or no candidate may lead at the moment",
        "skip the work, or try again later",
    )
}

pub(super) fn failed(error: &Error) -> Problem {
    match error {
        Error::Refused(refusal @ Refusal::DuplicateCandidate { .. }) => {
            Problem { next: DUPLICATE_ADVICE.to_owned(), ..Problem::refused(refusal) }
        }
        Error::Refused(refusal) => Problem::refused(refusal),
        Error::Client(error) => error.clone().into(),
        // No renewal was acknowledged, but the tenure may still exist.
        Error::Lost(Lost { loss: Loss::Expired, .. }) => {
            Problem::no_quorum("no renewal of the lease was acknowledged in time")
        }
        Error::Lost(lost) => {
            let next = "stop its work, then contend without resume";
            Problem::new(StatusCode::CONFLICT, "tenure_over", "that tenure is over", lost, next)
        }
        _ if error.is_retryable() => Problem::no_quorum(error),
        _ => Problem::bad("it cannot contend", error, "check the request parameters"),
    }
}

//! The steps before a candidate's response starts, while a refusal can still set the HTTP status.

use std::time::Duration;

use hyper::StatusCode;
use tenure::{Campaign, Elector, Error, Leadership, Loss, Lost, SlotOutcome, Ticket};
use tenure_core::{Value, WallTime, backend::Slot, job::is_later_slot, ledger::Refusal};
use tenure_quorum::transport::descriptors::Reservation;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{
    candidate_request::{CandidateRequest, STORE_TIMEOUT, store_timed_out, with_store_deadline},
    candidates::{DUPLICATE_ADVICE, POLL_INTERVAL, Registration, WITHDRAW_TIMEOUT},
    problem::Problem,
    runs::{find_run, granted_at},
};

/// Maximum time between two reads of the slot record by a waiting candidate.
const MAX_SLOT_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// File descriptors of a candidate's elector, including the node's end of its connection.
pub(super) const DESCRIPTORS_PER_CANDIDATE: usize = 8;

/// Reserves a candidate's descriptors. Concurrent requests would otherwise all find the same free.
pub(super) fn reserve_descriptors() -> Result<Reservation, Problem> {
    Reservation::new(DESCRIPTORS_PER_CANDIDATE)
        .ok_or_else(|| Problem::full("candidates", "the server is short of file descriptors"))
}

/// Waits until the response may start. Also returns the leadership if the candidate has won by then.
pub(super) async fn start_candidate(
    mut campaign: Campaign,
    request: &CandidateRequest,
    registration: &Registration,
    elector: &Elector,
) -> Result<(Campaign, Option<Leadership>), Problem> {
    let started_at = Instant::now();
    let Ok(initial_leadership) =
        timeout_at(request.store_deadline, wait_until_registered(&mut campaign)).await
    else {
        if request.ticket.is_none() {
            // A slow store may still grant the election. Withdraw, or that tenure would be neither
            // used nor released.
            let elector = elector.clone();
            tokio::spawn(async move {
                campaign.withdraw(STORE_TIMEOUT).await;
                drop(elector);
            });
        }
        return Err(store_timed_out());
    };
    let initial_leadership = initial_leadership?;
    if let Some(ticket) = request.ticket {
        verify_ticket(ticket, request, elector).await?;
    }
    let Some(wait_timeout) = request.wait_timeout else {
        return Ok((campaign, initial_leadership));
    };
    let outcome = async {
        let leadership = match initial_leadership {
            Some(leadership) => leadership,
            None => {
                let elected = tokio::select! {
                    elected = timeout_at(started_at + wait_timeout, campaign.elected()) => elected,
                    Some(problem) = wait_until_slot_taken(request, elector) => return Err(problem),
                };
                elected.map_err(|_| not_elected(request))?.map_err(|error| to_problem(&error))?
            }
        };
        if request.slot.is_some() && !registration.start_taking_slot() {
            return Err(not_elected(request));
        }
        if let Some(earliest) = &request.earliest_slot
            && let SlotOutcome::Before(taken) = take_slot(&leadership, earliest).await?
            && !precedes_tick(&taken, request, elector).await
        {
            return Err(slot_taken(earliest, &taken));
        }
        if let Some(slot) = &request.slot
            && let SlotOutcome::Before(taken) = take_slot(&leadership, slot).await?
        {
            return Err(slot_refused(slot, &taken));
        }
        Ok(leadership)
    };
    let outcome = tokio::select! {
        biased;
        () = registration.wait_for_stop(request.process.as_ref()) => Err(not_elected(request)),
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
async fn wait_until_registered(campaign: &mut Campaign) -> Result<Option<Leadership>, Problem> {
    while campaign.position().is_none() {
        if let Ok(elected) = timeout(POLL_INTERVAL, campaign.elected()).await {
            return elected.map(Some).map_err(|error| to_problem(&error));
        }
    }
    Ok(None)
}

/// Checks that the ticket for resuming a tenure states that tenure's real TTL. A longer TTL would
/// make this port promise the client too much time.
async fn verify_ticket(
    ticket: Ticket,
    request: &CandidateRequest,
    elector: &Elector,
) -> Result<(), Problem> {
    let snapshot = elector.leader(request.election.as_str());
    let snapshot = with_store_deadline(request.store_deadline, snapshot).await?.ok();
    match snapshot
        .as_ref()
        .and_then(|snapshot| snapshot.view.leader())
        .filter(|leader| leader.token == ticket.token)
    {
        Some(leader) if leader.ttl == ticket.ttl => Ok(()),
        Some(_) => {
            let reason = "the requested lease differs from that of the tenure";
            Err(Problem::bad_request(
                "the request names no tenure key",
                reason,
                "send the key exactly as a check returned it",
            ))
        }
        None => Err(Problem::no_quorum("this node does not show that tenure at the moment")),
    }
}

/// Returns `None` at once if the client wants to wait for the election in any case.
async fn wait_until_slot_taken(request: &CandidateRequest, elector: &Elector) -> Option<Problem> {
    let slot = request.slot.as_ref().filter(|_| request.skips_if_taken)?;
    let mut interval = POLL_INTERVAL;
    loop {
        sleep(interval).await;
        interval = (2 * interval).min(MAX_SLOT_POLL_INTERVAL);
        if let Ok(Some(taken)) = elector.slot(request.election.as_str()).await
            && taken.name.as_str() >= slot.as_str()
        {
            return Some(slot_refused(slot, &taken));
        }
    }
}

/// Whether the slot is known to have been taken before the client's tick can have come.
async fn precedes_tick(taken: &Slot, request: &CandidateRequest, elector: &Elector) -> bool {
    let Some(tick_after) = request.tick_after else { return false };
    let time = timeout(STORE_TIMEOUT, taken_at(taken, elector)).await;
    matches!(time, Ok(Some(time)) if time < tick_after)
}

async fn taken_at(taken: &Slot, elector: &Elector) -> Option<WallTime> {
    let job = elector.job(taken.election.as_str()).await.ok()?;
    match job.as_ref().and_then(|job| find_run(job, taken.token)) {
        Some(run) => Some(run.started),
        None => granted_at(&elector.client()?.brief(&taken.election).await.ok()??, taken.token),
    }
}

/// A slot that only byte order puts behind the recorded one, as v1.10 behind v1.9, has never run.
/// Skipping it would look as if its work were done.
fn slot_refused(slot: &Value, taken: &Slot) -> Problem {
    if !is_later_slot(slot.as_str(), taken) {
        return slot_taken(slot, taken);
    }
    Problem::new(
        StatusCode::CONFLICT,
        "slot_order",
        format!("slot {slot} of {} cannot run", taken.election),
        format!(
            "slots are compared byte by byte, so it sorts before {}, which is taken",
            taken.name
        ),
        "put the version into the election's name, or use a new election with slots of fixed \
         width; tenure run --once-per orders versions by their numbers",
    )
}

fn slot_taken(slot: &Value, taken: &Slot) -> Problem {
    // The packages of 0.1.3 parse the detail.
    let problem = Problem::new(
        StatusCode::CONFLICT,
        "slot_taken",
        format!("slot {slot} of {} is already claimed", taken.election),
        format!("token {} has taken {}, which is the same or later", taken.token, taken.name),
        "skip this work; slots are compared byte by byte",
    );
    Problem { slot: Some(taken.name.as_str().into()), ..problem }
}

async fn take_slot(leadership: &Leadership, slot: &Value) -> Result<SlotOutcome, Problem> {
    let unknown_outcome = |reason: String| {
        let title = format!("slot {slot} may be taken now, with its work not done");
        let hint = "retry: if the response is slot_taken, check whether the work was done";
        Problem::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", title, reason, hint)
    };
    match timeout(STORE_TIMEOUT, leadership.take(slot.as_str())).await {
        Ok(Ok(taken)) => Ok(taken),
        Ok(Err(error)) => Err(unknown_outcome(error.to_string())),
        Err(_) => {
            Err(unknown_outcome(format!("the store did not respond within {STORE_TIMEOUT:?}")))
        }
    }
}

pub(super) fn not_elected(request: &CandidateRequest) -> Problem {
    Problem::new(
        StatusCode::CONFLICT,
        "not_elected",
        format!("{} is not the leader of {}", request.id, request.election),
        "another candidate leads, or no candidate may lead at the moment",
        "skip the work, or try again later",
    )
}

pub(super) fn to_problem(error: &Error) -> Problem {
    match error {
        Error::Refused(refusal @ Refusal::DuplicateCandidate { .. }) => {
            Problem { hint: DUPLICATE_ADVICE.to_owned(), ..Problem::refused(refusal) }
        }
        Error::Refused(refusal) => Problem::refused(refusal),
        Error::Client(error) => error.clone().into(),
        // No renewal was acknowledged, but the tenure may still exist.
        Error::Lost(Lost { loss: Loss::Expired, .. }) => {
            Problem::no_quorum("no renewal of the lease was acknowledged in time")
        }
        Error::Lost(lost) => {
            let hint = "stop its work, then contend without resume";
            Problem::new(StatusCode::CONFLICT, "tenure_over", "the tenure has ended", lost, hint)
        }
        // This server lacks descriptors or threads, which is no fault of the request.
        Error::Thread(_) => Problem::full("candidates", error),
        _ if error.is_retryable() => Problem::no_quorum(error),
        _ => Problem::bad_request("cannot campaign", error, "check the request parameters"),
    }
}

//! The steps before a candidate's response starts, while a refusal can still set the HTTP status.

use std::time::Duration;

use hyper::StatusCode;
use tenure::{Campaign, Elector, Leadership, SlotOutcome, Ticket};
use tenure_core::{Value, WallTime, backend::Slot, job::is_later_slot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::http::{
    candidate::admission::start_limit::Admitted,
    candidate::admission::{IdGuard, ensure_store_responds},
    candidate::registry::{POLL_INTERVAL, WITHDRAW_TIMEOUT},
    candidate::request::{CandidateRequest, STORE_TIMEOUT, store_timed_out, with_store_deadline},
    candidate::run_result::{find_run, granted_at},
    wire::problem::{Problem, to_problem},
};

/// Maximum time between two reads of the slot record by a waiting candidate.
const MAX_SLOT_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a job waits for a renewal before its slot is taken. Clients allow only a few seconds for both.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until the response may start. Also returns the leadership if the candidate has won by then.
pub(crate) async fn start_candidate(
    mut campaign: Campaign,
    request: &CandidateRequest,
    IdGuard { state, registration, .. }: &IdGuard,
    elector: &Elector,
    admitted: Admitted,
) -> Result<(Campaign, Option<Leadership>), Problem> {
    let started_at = Instant::now();
    let Ok(initial_leadership) =
        timeout_at(request.store_deadline, wait_until_registered(&mut campaign)).await
    else {
        if request.ticket.is_none() {
            // A slow store may still grant the election. Withdraw, or that tenure would be neither
            // used nor released.
            let (elector, abandoned) =
                (elector.clone(), state.abandoned.wait(&request.election).await);
            tokio::spawn(async move {
                campaign.withdraw(STORE_TIMEOUT).await;
                drop((elector, abandoned));
            });
        }
        return Err(store_timed_out());
    };
    let initial_leadership = initial_leadership?;
    registration.mark_queued();
    // Unless it has to wait, it keeps its place while it takes its slot or withdraws.
    let _admitted = (initial_leadership.is_some() || !request.may_wait()).then_some(admitted);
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
                if elected.is_err() && request.may_wait() {
                    ensure_store_responds(state, request).await?;
                }
                elected.map_err(|_| request.not_elected())?.map_err(|error| to_problem(&error))?
            }
        };
        if request.slot.is_some() {
            wait_for_time_to_start(leadership.ttl(), || leadership.remaining()).await?;
            if !registration.start_taking_slot() {
                return Err(request.not_elected());
            }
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
        () = registration.wait_for_stop(request.process.as_ref()) => Err(request.not_elected()),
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

/// After a stall, a grant can arrive with a lease that ends before its job could start, and nobody can
/// take that slot again. So a slot is taken only with half the lease left, or right after a renewal,
/// which is the most that a slow store can give.
async fn wait_for_time_to_start(
    ttl: Duration,
    remaining: impl Fn() -> Option<Duration>,
) -> Result<(), Problem> {
    let (deadline, mut previous) = (Instant::now() + RENEWAL_TIMEOUT, Duration::MAX);
    while let Some(current) = remaining().filter(|_| Instant::now() < deadline) {
        if current >= ttl / 2 || current > previous {
            return Ok(());
        }
        previous = current;
        sleep(POLL_INTERVAL).await;
    }
    Err(store_timed_out())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slot_is_taken_only_with_time_to_start_the_job() {
        let ms = Duration::from_millis;
        // With a lease of 10 s: when it ends, when a renewal arrives with which new end, and the outcome.
        for (end, (renewed_at, new_end), expected) in [
            (5000, (900, 9000), Ok(0)),
            (4999, (900, 9000), Ok(900)),
            (1000, (900, 3000), Ok(900)),
            (500, (900, 9000), Err((500, "no_quorum"))),
            (4000, (3000, 9000), Err((2000, "no_quorum"))),
        ] {
            let start = Instant::now();
            let remaining = || {
                let end = if start.elapsed() < ms(renewed_at) { end } else { new_end };
                Some(ms(end).saturating_sub(start.elapsed())).filter(|it| !it.is_zero())
            };
            let result = wait_for_time_to_start(ms(10_000), remaining).await;
            let waited = start.elapsed().as_millis();
            assert_eq!(result.map(|()| waited).map_err(|it| (waited, it.code)), expected, "{end}");
        }
    }
}

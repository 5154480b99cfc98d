//! The steps before a candidate's response starts, while a refusal can still set the HTTP status.

use std::{future::pending, sync::Arc, time::Duration};

use hyper::Response;
use tenure::{Campaign, Leadership, Ticket};
use tenure_quorum::clock;
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    admission::ensure_store_responds,
    error::CandidateError,
    request::{CandidateRequest, Purpose},
    slot,
    state::{Candidate, Candidates},
    task,
    terms::Terms,
    timing::{POLL_INTERVAL, TimeBudget, WITHDRAW_TIMEOUT, with_store_deadline},
};
use crate::http::{
    access::Caller,
    wire::{Body, JsonLinesWriter, Problem},
};

/// Admits a candidate, starts its campaign, and hands it to a task that writes the response's lines.
///
/// # Cancel safety
/// If the client disconnects before the response starts, this future is dropped. That withdraws a new
/// campaign at once, which is safe because its client has not been promised any time. A resumed tenure is
/// not withdrawn: the library sends the store nothing when it drops a campaign that has a ticket.
pub(crate) async fn contend(
    shared: Arc<Candidates>,
    request: CandidateRequest,
    caller: Caller,
) -> Result<Response<Body>, CandidateError> {
    let (received_at, budget) = (clock::moment(), TimeBudget::new(&request));
    let (store, key) = (&shared.store, &request.key);
    let terms = Terms::resolve(&request, caller, &store.reader, budget.store_deadline);
    let admitted = shared.admission.admit(&request, budget, terms, &store.reader).await;
    let (mut admission_guard, terms, budget) =
        admitted.map_err(|error| duplicate_as_busy(error, &request))?;

    let elector = store.elector(&key.election, terms.ttl, request.ticket());
    let (elector, claim) = with_store_deadline(budget.store_deadline, elector).await??;
    admission_guard.on_connected();
    let campaign = elector
        .campaign(key.election.as_str(), key.id.as_str())
        .value(request.value.as_str())
        .priority(request.priority)
        .rank(request.rank)
        .take_turns(matches!(request.purpose, Purpose::Lock { .. }) && budget.may_wait())
        .start()?;
    let follows_timeout = shared.pending_withdrawals.contains(&key.election);

    let mut candidate =
        Candidate { elector, _claim: claim, admission_guard, request, terms, shared };
    let started = start(&mut candidate, campaign, budget).await;
    candidate.admission_guard.release_start_permit();
    let (campaign, leadership) =
        started.map_err(|error| correct_refusal(error, &candidate, follows_timeout))?;
    {
        let mut state = candidate.registration().lock();
        // The client could not send a check before the response started.
        state.last_check_at = clock::moment();
        state.wants_ticket = candidate.request.checks.is_some_and(|checks| checks.wants_ticket);
        state.is_taking_slot = false;
        state.lead = leadership.as_ref().map(Leadership::lead);
    }
    let (lines, response) = JsonLinesWriter::new();
    tokio::spawn(task::run(candidate, campaign, leadership, lines, received_at));
    Ok(response)
}

/// Waits until the response may start. Also returns the leadership if the candidate has won by then,
/// which a single attempt always has.
async fn start(
    candidate: &mut Candidate,
    mut campaign: Campaign,
    budget: TimeBudget,
) -> Result<(Campaign, Option<Leadership>), CandidateError> {
    let wait_end = Instant::now() + budget.wait;
    let Ok(response) = timeout_at(budget.store_deadline, first_response(&mut campaign)).await
    else {
        // A slow store may still grant the election, and that tenure would be neither used nor
        // released. But a tenure that is being resumed must survive, since its work is running.
        if candidate.request.ticket().is_none() {
            candidate.shared.pending_withdrawals.spawn(campaign, candidate.elector.clone());
        }
        return Err(CandidateError::StoreTimedOut);
    };
    let leadership = response?;
    candidate.registration().mark_queued();
    // Waiting for another holder costs the store little. Taking a slot or withdrawing does not, so a
    // candidate that does so at once keeps its permit until then.
    if leadership.is_none() && budget.may_wait() {
        candidate.admission_guard.release_start_permit();
    }
    if let Purpose::Campaign { ticket, .. } = candidate.request.purpose {
        if let Some(ticket) = ticket {
            verify_ticket(candidate, ticket, budget).await?;
        }
        return Ok((campaign, leadership));
    }

    let attempt = async {
        let leadership = match leadership {
            Some(leadership) => leadership,
            None => wait_for_election(candidate, &mut campaign, wait_end, budget).await?,
        };
        if let Some(slot) = candidate.request.slot() {
            slot::take(candidate, &leadership, slot).await?;
        }
        Ok(leadership)
    };
    let outcome = tokio::select! {
        biased;
        () = candidate.wait_for_stop() => Err(CandidateError::NotElected(candidate.request.key.clone())),
        outcome = attempt => outcome,
    };
    match outcome {
        Ok(leadership) => Ok((campaign, Some(leadership))),
        Err(error) => {
            // The client may try again at once under the same id, so withdraw before responding.
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
            Err(error)
        }
    }
}

/// Waits until the store has elected, queued or refused the candidate. `None` if it has queued it.
async fn first_response(campaign: &mut Campaign) -> Result<Option<Leadership>, tenure::Error> {
    while campaign.position().is_none() {
        if let Ok(elected) = timeout(POLL_INTERVAL, campaign.elected()).await {
            return elected.map(Some);
        }
    }
    Ok(None)
}

/// Waits for the election of a single attempt that the store has queued.
async fn wait_for_election(
    candidate: &Candidate,
    campaign: &mut Campaign,
    wait_end: Instant,
    budget: TimeBudget,
) -> Result<Leadership, CandidateError> {
    let key = &candidate.request.key;
    let slot_taken = async {
        match candidate.request.slot().filter(|slot| slot.skips_if_taken) {
            Some(slot) => {
                slot::wait_until_taken(&candidate.elector, &key.election, &slot.name).await
            }
            None => pending().await,
        }
    };
    let elected = tokio::select! {
        elected = timeout_at(wait_end, campaign.elected()) => elected,
        refusal = slot_taken => return Err(refusal),
    };
    // An outage may have begun during the wait. Without a wait, the store has only just responded.
    if elected.is_err() && budget.may_wait() {
        ensure_store_responds(&candidate.shared.store.reader, &key.election, budget).await?;
    }
    Ok(elected.map_err(|_| CandidateError::NotElected(key.clone()))??)
}

/// Checks that a ticket states its tenure's real TTL. A longer one would make this port promise the
/// client too much time.
async fn verify_ticket(
    candidate: &Candidate,
    ticket: Ticket,
    budget: TimeBudget,
) -> Result<(), CandidateError> {
    let observation = candidate.elector.leader(candidate.request.key.election.as_str());
    let observation = with_store_deadline(budget.store_deadline, observation).await?.ok();
    let leader = observation.as_ref().and_then(|observation| observation.view.leader());
    let problem = match leader.filter(|leader| leader.token == ticket.token) {
        Some(leader) if leader.ttl == ticket.ttl => return Ok(()),
        Some(_) => Problem::bad_request(
            "the request names no tenure key",
            "the requested lease differs from that of the tenure",
            "send the key exactly as a check returned it",
        ),
        None => Problem::no_quorum("this node does not show that tenure at the moment"),
    };
    Err(problem.into())
}

/// A client skips its work if it is told that the election is busy. This replaces that error where a
/// retry would be right. `follows_timeout` says that an earlier request for the election had timed out,
/// and was still being withdrawn when this campaign began.
fn correct_refusal(
    error: CandidateError,
    candidate: &Candidate,
    follows_timeout: bool,
) -> CandidateError {
    // A shutdown may have withdrawn the candidate, which should then try another port. But that error
    // also promises that no slot was taken.
    if candidate.shared.registry.ensure_open().is_err()
        && !candidate.registration().lock().is_taking_slot
    {
        return CandidateError::ShuttingDown;
    }
    // The holder may be that earlier request, which does no work.
    let is_busy = error.is_duplicate() || matches!(error, CandidateError::NotElected(_));
    if is_busy && follows_timeout && candidate.request.wait() == Some(Duration::ZERO) {
        return CandidateError::StoreTimedOut;
    }
    duplicate_as_busy(error, &candidate.request)
}

/// A second thread may try a lock, without waiting, under the id of its holder. For it, the lock is simply
/// busy. A client that fails over still needs the original error, because the duplicate may be its own
/// earlier request.
fn duplicate_as_busy(error: CandidateError, request: &CandidateRequest) -> CandidateError {
    if error.is_duplicate() && request.wait() == Some(Duration::ZERO) && !request.fails_over() {
        return CandidateError::NotElected(request.key.clone());
    }
    error
}

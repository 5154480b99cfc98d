//! The steps before a candidate's response starts, while a refusal can still set the HTTP status.

use std::{sync::Arc, time::Duration};

use hyper::Response;
use tenure::{
    Campaign, Leadership, Obstacle, Refusal,
    internal::{CandidateExt, ElectorExt, Ticket},
};
use tenure_core::backend::Queueing;
use tenure_quorum::clock;
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    attempt,
    error::CandidateError,
    registration::Phase,
    request::{CandidateRequest, Purpose},
    state::{Candidate, Candidates},
    task::{self, Started},
    terms::Terms,
    timing::{POLL_INTERVAL, TimeBudget},
};
use crate::http::{
    access::{Caller, ConnectionAccess},
    wire::{Body, JsonLinesWriter, Problem},
};

/// How long after the store's deadline a start may need to fail, even on a busy machine.
const ERROR_MARGIN: Duration = Duration::from_secs(1);

/// Admits a candidate, starts its campaign, and hands it to a task that writes the response's lines.
///
/// # Cancel safety
/// If the client disconnects before the response starts, this future is dropped, and the campaign with it.
/// A new campaign is then withdrawn, which is safe because its client has not been promised any time. One
/// that resumes a tenure is only abandoned, as `mod.rs` explains.
pub(crate) async fn contend(
    shared: Arc<Candidates>,
    request: CandidateRequest,
    caller: Caller,
    access: Arc<ConnectionAccess>,
) -> Result<Response<Body>, CandidateError> {
    let (received_at, budget) = (clock::moment(), TimeBudget::new(&request));
    let has_unlimited_wait = request.is_lock_without_limit();
    // A lock may wait for its id for ever, but clients and load balancers give up on a silent request. So its
    // response starts at once if the id is taken, and else when the store's errors have had time to set the status.
    let respond_at = if shared.admission.is_id_in_use(&request) {
        Instant::now()
    } else {
        budget.store_deadline + ERROR_MARGIN
    };
    let mut start = Box::pin(start(shared, request, caller, access, budget));
    let (lines, response) = JsonLinesWriter::new();
    tokio::select! {
        biased;
        started = &mut start => tokio::spawn(task::run(started?, lines, Some(received_at))),
        () = sleep_until(respond_at), if has_unlimited_wait => {
            tokio::spawn(task::run_when_started(start, lines))
        }
    };
    Ok(response)
}

async fn start(
    shared: Arc<Candidates>,
    request: CandidateRequest,
    caller: Caller,
    access: Arc<ConnectionAccess>,
    budget: TimeBudget,
) -> Result<Started, CandidateError> {
    let (mut candidate, budget) = admit_and_connect(shared, request, caller, budget).await?;
    let campaign = start_campaign(&candidate, budget)?;
    let obstacle = candidate.elector.watch_obstacle(campaign.election().clone());
    candidate.registration().update(|status| status.obstacle = Some(obstacle));

    let (campaign, leadership) = wait_until_started(&mut candidate, campaign, budget).await?;
    candidate.admission_guard.release_start_permit();
    candidate.registration().update(|status| {
        status.phase = leadership.as_ref().map_or(Phase::Waiting, |it| Phase::Leading(it.lead()));
        status.wants_ticket = candidate.request.checks.is_some_and(|checks| checks.wants_ticket);
        // The client could not send a check before its response started, so its silence counts from here.
        status.last_check_at = clock::moment();
        status.credential = access.credential();
    });
    candidate.checked_stream = candidate.terms.hang_timeout.map(|_| access.leave_to_checks());
    Ok(Started { candidate, campaign, leadership })
}

/// Also returns the time that the request has left.
async fn admit_and_connect(
    shared: Arc<Candidates>,
    request: CandidateRequest,
    caller: Caller,
    budget: TimeBudget,
) -> Result<(Candidate, TimeBudget), CandidateError> {
    let store = &shared.store;
    let terms = Terms::resolve(&request, caller, &store.reader, budget);
    let (mut admission_guard, terms, budget) =
        shared.admission.admit(&request, budget, terms, &store.reader).await?;

    let elector = store.elector(&request.key.election, terms.ttl, request.ticket());
    let (elector, claim) = budget.for_store(elector).await??;
    admission_guard.on_connected();
    let may_meet_abandoned_request = request.wait() == Some(Duration::ZERO)
        && shared.pending_withdrawals.contains(&request.key.election);
    let candidate = Candidate {
        elector,
        _claim: claim,
        admission_guard,
        request,
        terms,
        shared,
        checked_stream: None,
        may_meet_abandoned_request,
    };
    Ok((candidate, budget))
}

fn start_campaign(
    Candidate { elector, request, .. }: &Candidate,
    budget: TimeBudget,
) -> Result<Campaign, tenure::Error> {
    let queueing = match request.purpose {
        Purpose::Lock { .. } if budget.may_wait => Queueing::Join,
        Purpose::Lock { .. } => Queueing::Yield,
        Purpose::Campaign { is_lock: true, .. } => Queueing::Join,
        Purpose::Campaign { .. } | Purpose::Job { .. } => Queueing::Ignore,
    };
    elector
        .campaign(request.key.election.as_str(), request.key.id.as_str())
        .value(request.value.as_str())
        .priority(request.priority)
        .rank(request.rank)
        .queueing(queueing)
        .start()
}

/// Waits until the response may start. Also returns the leadership if the candidate has won by then,
/// which a single attempt always has.
async fn wait_until_started(
    candidate: &mut Candidate,
    mut campaign: Campaign,
    budget: TimeBudget,
) -> Result<(Campaign, Option<Leadership>), CandidateError> {
    let leadership = match budget.for_store(first_response(&mut campaign)).await {
        Ok(response) => response.map_err(|error| refusal(candidate, error))?,
        Err(timed_out) => {
            let error = timed_out.or_obstacle(candidate.obstacle());
            // A slow store may still grant the election, and nobody would use that tenure. So a new campaign is
            // withdrawn. A resumed tenure is abandoned instead, because its work is running.
            if candidate.request.ticket().is_none() {
                candidate.shared.pending_withdrawals.spawn(campaign, candidate.elector.clone());
            }
            return Err(error);
        }
    };

    match candidate.request.purpose {
        Purpose::Campaign { ticket, .. } => {
            if let Some(ticket) = ticket {
                verify_ticket(candidate, ticket, budget).await?;
            }
            Ok((campaign, leadership))
        }
        Purpose::Lock { .. } | Purpose::Job { .. } => {
            // This candidate now only waits for another holder, which costs the store little. One that has won,
            // or will not wait, still takes its slot or withdraws, and keeps its start permit until then.
            if leadership.is_none() && budget.may_wait {
                candidate.admission_guard.release_start_permit();
            }
            let (campaign, leadership) =
                attempt::finish(candidate, campaign, leadership, budget).await?;
            Ok((campaign, Some(leadership)))
        }
    }
}

/// The error for a campaign that the store has refused.
fn refusal(candidate: &Candidate, error: tenure::Error) -> CandidateError {
    let is_duplicate = matches!(error, tenure::Error::Refused(Refusal::DuplicateCandidate { .. }));
    if is_duplicate && candidate.may_meet_abandoned_request {
        CandidateError::StoreTimedOut
    } else if is_duplicate && candidate.request.skips_if_id_is_in_use() {
        CandidateError::NotElected(candidate.request.key.clone(), Obstacle::Held)
    } else {
        error.into()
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

/// Checks that a ticket states its tenure's real TTL. A longer one would make this port promise the
/// client too much time.
async fn verify_ticket(
    candidate: &Candidate,
    ticket: Ticket,
    budget: TimeBudget,
) -> Result<(), CandidateError> {
    let observation = candidate.elector.leader(candidate.request.key.election.as_str());
    let observation = budget.for_store(observation).await?.ok();
    let leader = observation.as_ref().and_then(|observation| observation.view.leader());
    let problem = match leader.filter(|leader| leader.token == ticket.token) {
        Some(leader) if leader.ttl == ticket.ttl => return Ok(()),
        Some(_) => Problem::bad_request(
            "the request names no tenure key",
            "the requested lease differs from that of the tenure",
            "send the key exactly as a check returned it",
        ),
        // The read has failed, or this node lags. The client may retry, here or elsewhere.
        None => Problem::no_quorum("this node does not show that tenure at the moment"),
    };
    Err(problem.into())
}

//! The rest of the start of a lock or job, after the store has elected or queued it. Its response begins
//! only when it may work: it leads and, as a job, has taken its slot.

use std::future::pending;

use tenure::{Campaign, Leadership, Obstacle};
use tokio::time::{Instant, timeout_at};

use super::{
    error::CandidateError,
    give_up, slot,
    state::Candidate,
    timing::{TimeBudget, WITHDRAW_TIMEOUT},
};

enum Failure {
    /// The wait is over, and this was in the way.
    WaitEnded(Obstacle),
    Error(CandidateError),
}

/// `elected` is set if the candidate has won already. If the attempt fails, this withdraws the campaign.
pub(super) async fn finish(
    candidate: &Candidate,
    mut campaign: Campaign,
    elected: Option<Leadership>,
    budget: TimeBudget,
) -> Result<(Campaign, Leadership), CandidateError> {
    let attempt = async {
        let leadership = match elected {
            Some(leadership) => leadership,
            None => wait_for_election(candidate, &mut campaign, budget.wait_end).await?,
        };
        if let Some(slot) = candidate.request.slot() {
            slot::take(candidate, &leadership, slot).await.map_err(Failure::Error)?;
        }
        Ok(leadership)
    };
    let outcome = tokio::select! {
        biased;
        () = candidate.wait_for_stop() => {
            Err(Failure::Error(candidate.shared.registry.stop_error(&candidate.request.key)))
        }
        outcome = attempt => outcome,
    };
    let failure = match outcome {
        Ok(leadership) => return Ok((campaign, leadership)),
        Err(failure) => failure,
    };
    let error = async {
        match failure {
            Failure::WaitEnded(obstacle) => wait_error(candidate, obstacle, budget).await,
            Failure::Error(error) => error,
        }
    };
    // The client may try again at once under the same id, so the withdrawal comes before the response.
    let withdrawal = campaign.withdraw(budget.cap(WITHDRAW_TIMEOUT));
    Err(tokio::join!(withdrawal, error).1)
}

async fn wait_for_election(
    candidate: &Candidate,
    campaign: &mut Campaign,
    wait_end: Instant,
) -> Result<Leadership, Failure> {
    let election = &candidate.request.key.election;
    let slot_taken = async {
        match candidate.request.slot().filter(|slot| slot.skips_if_taken) {
            Some(slot) => slot::wait_until_taken(&candidate.elector, election, &slot.name).await,
            None => pending().await,
        }
    };
    tokio::select! {
        elected = timeout_at(wait_end, campaign.elected()) => match elected {
            Ok(elected) => elected.map_err(|error| Failure::Error(error.into())),
            Err(_) => Err(Failure::WaitEnded(candidate.obstacle())),
        },
        refusal = slot_taken => Err(Failure::Error(refusal)),
    }
}

async fn wait_error(
    candidate: &Candidate,
    obstacle: Obstacle,
    budget: TimeBudget,
) -> CandidateError {
    let key = &candidate.request.key;
    // The store has queued the candidate, so this is a grant that has come just too late.
    let obstacle = if obstacle == Obstacle::NoResponse { Obstacle::Held } else { obstacle };
    let confirmed = if candidate.may_meet_abandoned_request {
        Err(CandidateError::StoreTimedOut)
    } else if budget.may_wait {
        give_up::confirm(obstacle, &candidate.shared.store.reader, &key.election, budget).await
    } else {
        // The store has only just responded.
        Ok(give_up::name_pause(obstacle, &candidate.shared.store.reader, &key.election).await)
    };
    confirmed
        .map_or_else(|error| error, |obstacle| CandidateError::NotElected(key.clone(), obstacle))
}

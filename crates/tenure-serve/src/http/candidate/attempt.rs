//! The rest of the start of a lock or job, after the store has elected or queued it. Its response begins
//! only when it may work: it leads and, as a job, has taken its slot.

use std::future::pending;

use tenure::{Campaign, Leadership};
use tokio::time::{Instant, timeout_at};

use super::{
    error::CandidateError,
    slot,
    state::Candidate,
    store_probe::ensure_store_responds,
    timing::{TimeBudget, WITHDRAW_TIMEOUT},
};

/// `elected` is set if the candidate has won already. If the attempt fails, this withdraws the campaign.
pub(super) async fn finish(
    candidate: &Candidate,
    mut campaign: Campaign,
    elected: Option<Leadership>,
    wait_end: Instant,
    budget: TimeBudget,
) -> Result<(Campaign, Leadership), CandidateError> {
    let attempt = async {
        let leadership = match elected {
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
        // The client has given up or died, or the port shuts down.
        () = candidate.wait_for_stop() => Err(CandidateError::NotElected(candidate.request.key.clone())),
        outcome = attempt => outcome,
    };
    match outcome {
        Ok(leadership) => Ok((campaign, leadership)),
        Err(error) => {
            // The client may try again at once under the same id, so withdraw before responding.
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
            Err(error)
        }
    }
}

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
    tokio::select! {
        elected = timeout_at(wait_end, campaign.elected()) => if let Ok(elected) = elected {
            return Ok(elected?);
        },
        refusal = slot_taken => return Err(refusal),
    }
    // An outage may have begun during the wait. Without a wait, the store has only just responded.
    if budget.may_wait() {
        ensure_store_responds(&candidate.shared.store.reader, &key.election, budget).await?;
    }
    Err(CandidateError::NotElected(key.clone()))
}

//! Takes the slot of a job, so that the job runs once for it.
//!
//! The store records only the latest slot that was taken, and refuses any that does not sort after it.
//! A slot is never given back, so it is taken last of all, when the job can certainly start.
//!
//! Most jobs name their slot, and that is all. But some schedulers call a handler late, and do not tell it
//! for which tick. Two hosts would then name different slots for one tick, and both would run. So such a
//! client gives the range of slots in which its tick must lie. It takes the earliest slot first, which the
//! store refuses if a rival has taken any slot since. It then takes the latest, so that the store refuses
//! every rival whose range overlaps. For a tick at 09:00:00:
//!
//! | host | called at | its range | takes the earliest | takes the latest | result |
//! |---|---|---|---|---|---|
//! | a | 09:00:00 | 08:59:57 to 09:00:00 | 08:59:57: taken | 09:00:00: taken | runs |
//! | b | 09:00:02 | 08:59:59 to 09:00:02 | 08:59:59: refused | | skips |
//!
//! With a job that runs every few seconds, a range can also include the slot of the previous tick. So the client
//! may give a time after which its own tick came. If the slot that blocks the earliest was taken before that
//! time, it was for an earlier tick, and the client goes on to take the latest.

use std::time::Duration;

use tenure::{Elector, Leadership, SlotOutcome};
use tenure_core::{Backoff, ElectionName, Value, WallTime, backend::Slot, job::is_later_slot};
use tokio::time::{Instant, sleep, timeout};

use super::{
    error::CandidateError,
    registration::{Phase, Registration},
    request::SlotRequest,
    run_result::{find_run, granted_at},
    state::Candidate,
    timing::POLL_INTERVAL,
};
use crate::http::store::STORE_TIMEOUT;

/// A waiting job reads the recorded slot at growing intervals. A short wait then ends
/// quickly, and a long one costs the store two reads a second.
const POLL_BACKOFF: Backoff = Backoff::new(POLL_INTERVAL, Duration::from_millis(500));
/// How long a job waits for a renewal before its slot is taken. Clients allow only a few seconds for
/// the renewal and the slot together.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Takes the slot for a candidate that has just been elected.
pub(super) async fn take(
    candidate: &Candidate,
    leadership: &Leadership,
    slot: &SlotRequest,
) -> Result<(), CandidateError> {
    wait_for_time_to_start(leadership.ttl(), || leadership.remaining()).await?;
    if !enter_taking_slot(candidate.registration()) {
        return Err(candidate.shared.registry.stop_error(&candidate.request.key));
    }
    if let Some(earliest) = &slot.earliest
        && let Err(obstacle) = try_take(leadership, earliest).await?
    {
        // A rival has taken a slot in the client's range, or a later one.
        let is_for_earlier_tick = precedes_tick(&obstacle, slot, &candidate.elector).await;
        if !is_for_earlier_tick {
            return Err(CandidateError::SlotTaken(earliest.clone(), obstacle.into()));
        }
    }
    try_take(leadership, &slot.name).await?.map_err(|obstacle| refusal(&slot.name, obstacle))
}

/// Enters the phase in which a shutdown does not release the candidate. Returns false if it has been released
/// already.
pub(super) fn enter_taking_slot(registration: &Registration) -> bool {
    registration.update(|status| {
        if !status.flags.is_released {
            status.phase = Phase::TakingSlot;
        }
        !status.flags.is_released
    })
}

/// Returns the refusal as soon as another candidate has taken the slot.
pub(super) async fn wait_until_taken(
    elector: &Elector,
    election: &ElectionName,
    slot: &Value,
) -> CandidateError {
    let mut backoff = POLL_BACKOFF;
    loop {
        sleep(backoff.next_delay()).await;
        if let Ok(Some(taken)) = elector.slot(election.as_str()).await
            && taken.name.as_str() >= slot.as_str()
        {
            return refusal(slot, taken);
        }
    }
}

/// After a stall, a grant can arrive with a lease that ends before its job could start, and nobody can
/// take that slot again. So a slot is taken only with half the lease left, or right after a renewal,
/// since on a slow store there may never be that much left.
async fn wait_for_time_to_start(
    ttl: Duration,
    remaining: impl Fn() -> Option<Duration>,
) -> Result<(), CandidateError> {
    let (deadline, mut previous) = (Instant::now() + RENEWAL_TIMEOUT, Duration::MAX);
    while let Some(current) = remaining().filter(|_| Instant::now() < deadline) {
        // The remaining time grows only with a renewal.
        if current >= ttl / 2 || current > previous {
            return Ok(());
        }
        previous = current;
        sleep(POLL_INTERVAL).await;
    }
    Err(CandidateError::StoreTimedOut)
}

/// Fails if the store does not say what happened. The inner error is the same or a later slot, which was taken
/// already.
async fn try_take(
    leadership: &Leadership,
    slot: &Value,
) -> Result<Result<(), Slot>, CandidateError> {
    let reason = match timeout(STORE_TIMEOUT, leadership.take(slot.as_str())).await {
        Ok(Ok(SlotOutcome::Ours)) => return Ok(Ok(())),
        Ok(Ok(SlotOutcome::Before(obstacle))) => return Ok(Err(obstacle)),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("the store did not respond within {STORE_TIMEOUT:?}"),
    };
    Err(CandidateError::SlotInDoubt(slot.clone(), reason))
}

/// Whether `taken` is known to have been taken before the client's tick came.
async fn precedes_tick(taken: &Slot, slot: &SlotRequest, elector: &Elector) -> bool {
    let Some(limit) = slot.ignores_taken_before else { return false };
    let time = timeout(STORE_TIMEOUT, taken_at(taken, elector)).await;
    matches!(time, Ok(Some(time)) if time < limit)
}

/// A slot has no time of its own, so this is when its run began, or else its tenure.
async fn taken_at(taken: &Slot, elector: &Elector) -> Option<WallTime> {
    let job = elector.job(taken.election.as_str()).await.ok()?;
    match job.as_ref().and_then(|job| find_run(job, taken.token)) {
        Some(run) => Some(run.started),
        None => granted_at(&elector.client()?.brief(&taken.election).await.ok()??, taken.token),
    }
}

/// The store compares bytes, so it also refuses v1.10 after v1.9. `is_later_slot` compares numbers by their
/// value, and recognizes that case. Such a slot has never run, so its client must not skip it as if it had.
fn refusal(slot: &Value, taken: Slot) -> CandidateError {
    if is_later_slot(slot.as_str(), &taken) {
        CandidateError::SlotOutOfOrder(slot.clone(), taken.into())
    } else {
        CandidateError::SlotTaken(slot.clone(), taken.into())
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
            (500, (900, 9000), Err(500)),
            (4000, (3000, 9000), Err(2000)),
        ] {
            let start = Instant::now();
            let remaining = || {
                let end = if start.elapsed() < ms(renewed_at) { end } else { new_end };
                Some(ms(end).saturating_sub(start.elapsed())).filter(|it| !it.is_zero())
            };
            let result = wait_for_time_to_start(ms(10_000), remaining).await;
            let waited = start.elapsed().as_millis();
            assert!(matches!(result, Ok(()) | Err(CandidateError::StoreTimedOut)), "{result:?}");
            assert_eq!(result.map(|()| waited).map_err(|_| waited), expected, "{end}");
        }
    }
}

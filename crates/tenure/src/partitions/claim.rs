//! A participant's campaigns for its seat and for the partition count.

use core::time::Duration;

use tenure_core::{CandidateId, ElectionName, Moment, Sighting, Value};
use tokio::task::JoinSet;

use super::Participant;
use crate::{Campaign, Error, Leadership, system};

/// Delay before retrying a claim that was refused, or replaced by another participant of the same
/// elector.
const CLAIM_BACKOFF: Duration = Duration::from_secs(1);

/// A campaign that publishes information to the family: a seat announces a participant, and the
/// count election announces the number of partitions.
#[derive(Debug)]
pub(super) enum ElectionClaim {
    None,
    /// A new count waits for the partitions of the previous one.
    Draining(JoinSet<()>),
    Drained,
    Pending(u32, Campaign),
    Held(u32, Campaign, Leadership),
    /// The claim was refused, or replaced by another participant of the same elector. An elector
    /// has one campaign per election, so without a backoff the two would replace each other
    /// forever. Contains the time of the next attempt.
    Backoff(Moment),
    Released,
}

impl ElectionClaim {
    pub(super) fn start(
        number: u32,
        participant: &Participant,
        election: &ElectionName,
        value: &Value,
    ) -> Result<Self, Error> {
        let campaign = participant.candidate(election).value(value.as_str()).start()?;
        Ok(Self::Pending(number, campaign))
    }

    /// Waits until the claim changes, and returns whether it is now held.
    ///
    /// Cancel safety: safe.
    pub(super) async fn changed(&mut self) -> Result<bool, Error> {
        match self {
            Self::Pending(_, campaign) => {
                let elected = campaign.elected().await;
                *self = match (elected, std::mem::replace(self, Self::None)) {
                    (Ok(leadership), Self::Pending(number, campaign)) => {
                        Self::Held(number, campaign, leadership)
                    }
                    (Err(Error::Closed), _) => return Err(Error::Closed),
                    (Err(error), _) => Self::after_error(&error, system::moment()),
                    _ => Self::None,
                };
            }
            Self::Held(_, _, leadership) => {
                leadership.lost().await;
                if let Self::Held(number, campaign, _) = std::mem::replace(self, Self::None) {
                    // The campaign contends again by itself.
                    *self = Self::Pending(number, campaign);
                }
            }
            Self::Draining(task) => {
                task.join_next().await.and_then(Result::ok).ok_or(Error::Closed)?;
                *self = Self::Drained;
            }
            Self::None | Self::Drained | Self::Backoff(_) | Self::Released => {
                core::future::pending::<()>().await;
            }
        }
        Ok(matches!(self, Self::Held(..)))
    }

    /// The state after a failed campaign. Another seat might be available, but the same seat may be
    /// picked and refused again, so back off.
    fn after_error(error: &Error, now: Moment) -> Self {
        match error {
            Error::Left | Error::Refused(_) => Self::Backoff(now + CLAIM_BACKOFF),
            _ => Self::None,
        }
    }

    pub(super) fn retry_at(&self) -> Option<Moment> {
        match self {
            Self::Backoff(retry_at) => Some(*retry_at),
            _ => None,
        }
    }

    /// Drops a pending claim if another participant has taken that seat.
    pub(super) fn on_seat_update(&mut self, seat: u32, sighting: &Sighting, own_id: &CandidateId) {
        let taken_by_other = sighting.view.leader().is_some_and(|leader| leader.id != *own_id);
        if taken_by_other && matches!(self, Self::Pending(pending_seat, _) if *pending_seat == seat)
        {
            *self = Self::None;
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::ledger::Refusal;

    use super::*;

    /// Regression: a participant that was banned from its seat retried in a tight loop.
    #[test]
    fn refused_claim_is_retried_after_backoff() {
        let election = ElectionName::new("orders/seat/0").expect("a name");
        let candidate = CandidateId::new("host-a").expect("a name");
        let refused = Error::Refused(Refusal::Banned { election, candidate });
        let now = Moment::from_nanos(1);
        assert_eq!(ElectionClaim::after_error(&refused, now).retry_at(), Some(now + CLAIM_BACKOFF));
    }
}

//! Runs a participant's campaigns for its seat and for the partition count.

use core::{future::poll_fn, task::Poll, time::Duration};

use tenure_core::partitions::Claim;
use tokio::task::JoinSet;

use super::{Participant, drain, forms};
use crate::{Campaign, Error, Leadership};

/// How long to wait for the store to confirm a withdrawal.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);

/// The claims that are pending or held. Dropping one releases it.
#[derive(Debug, Default)]
pub(super) struct Claims(Vec<(Claim, Attempt)>);

#[derive(Debug)]
enum Attempt {
    Drain(JoinSet<()>),
    Campaign(Box<Campaign>, Option<Leadership>),
}

impl Claims {
    /// Starts the wanted claims, and drops all others.
    pub(super) fn reconcile(
        &mut self,
        wanted: Vec<Claim>,
        participant: &Participant,
        max_known_count: u32,
    ) -> Result<(), Error> {
        self.0.retain(|(claim, _)| wanted.contains(claim));
        let campaign = |election, value: &str| {
            let campaign = participant.candidate(&election).value(value).start()?;
            Ok::<_, Error>(Attempt::Campaign(Box::new(campaign), None))
        };
        for claim in wanted {
            let attempt = match &claim {
                _ if self.0.iter().any(|(started, _)| *started == claim) => continue,
                Claim::Drain => {
                    let family = participant.family.clone();
                    let drained = async move {
                        forms::wait_for_service(&family.elector, &family.name).await;
                        drain::wait(&family.elector, &family.name, max_known_count).await;
                    };
                    Attempt::Drain(JoinSet::from_iter([drained]))
                }
                Claim::Count(value) => campaign(participant.count_election()?, value.as_str())?,
                Claim::Seat(seat, value) => {
                    campaign(participant.seat_election(*seat)?, value.as_str())?
                }
            };
            self.0.push((claim, attempt));
        }
        Ok(())
    }

    /// Waits until a claim changes, and returns whether it is now held. One that fails is dropped.
    ///
    /// Cancel safety: safe.
    pub(super) async fn changed(&mut self) -> (Claim, Result<bool, Error>) {
        let mut changes: Vec<_> = self.0.iter_mut().map(|(_, it)| Box::pin(it.changed())).collect();
        let (index, result) = poll_fn(move |context| {
            let polls = changes.iter_mut().map(|change| change.as_mut().poll(context));
            let mut polls = polls.enumerate().map(|(index, poll)| poll.map(|it| (index, it)));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await;
        let claim = if result.is_ok() { self.0[index].0.clone() } else { self.0.remove(index).0 };
        (claim, result)
    }

    pub(super) fn release_seats(&mut self) {
        self.0.retain(|(claim, _)| !matches!(claim, Claim::Seat(..)));
    }

    /// Releases all claims, and briefly waits for the store to confirm that of the count.
    pub(super) async fn close(mut self) {
        self.release_seats();
        if let Some((_, Attempt::Campaign(campaign, leadership))) = self.0.pop() {
            drop(leadership);
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
        }
    }
}

impl Attempt {
    async fn changed(&mut self) -> Result<bool, Error> {
        match self {
            Self::Drain(task) => {
                task.join_next().await.and_then(Result::ok).ok_or(Error::Closed)?;
                Ok(true)
            }
            Self::Campaign(campaign, held) => {
                if let Some(leadership) = held {
                    leadership.lost().await;
                    // The campaign contends again by itself.
                    *held = None;
                } else {
                    *held = Some(campaign.elected().await?);
                }
                Ok(held.is_some())
            }
        }
    }
}

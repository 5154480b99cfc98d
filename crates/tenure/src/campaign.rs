//! One contest of this process, from its start to its end.

mod run;

use core::time::Duration;
use tenure_core::{ElectionName, candidate::Notice};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::{
    Elector, Error, Leadership, Lost,
    keeper::{CampaignNews, Order},
    shared::ElectorState,
    testing,
};
pub use run::Runner;

/// Longest wait for the store to confirm that the contest is left.
pub(crate) const FAREWELL: Duration = Duration::from_secs(5);
/// Longest wait for the log, whose last lines a process that ends next would lose.
const LAST_LINES: Duration = Duration::from_millis(100);

/// One contest of this process. Dropping it withdraws.
#[derive(Debug)]
#[must_use = "dropping it withdraws: wait for `elected`"]
pub struct Campaign {
    elector: Elector,
    number: u64,
    election: ElectionName,
    told: UnboundedReceiver<Box<CampaignNews>>,
    position: Option<u32>,
}

impl Campaign {
    pub(crate) fn new(
        elector: Elector,
        number: u64,
        election: ElectionName,
        told: UnboundedReceiver<Box<CampaignNews>>,
    ) -> Self {
        Self { elector, number, election, told, position: None }
    }

    fn order_withdrawal(&self) {
        let (number, election) = (self.number, self.election.clone());
        let _ = self.elector.order(Order::Withdraw { number, election });
    }

    /// The election.
    #[must_use]
    pub fn election(&self) -> &ElectionName {
        &self.election
    }

    /// Place in the order of succession when it joined the queue; the first has 1.
    #[must_use]
    pub fn position(&self) -> Option<u32> {
        self.position
    }

    /// Waits until this process leads.
    ///
    /// # Errors
    /// [`Error::Refused`] when the store does not let it contend; the campaign is over then.
    /// [`Error::Left`] after it resigned, once the store has confirmed that, and when a later
    /// campaign of the same elector has taken its place. [`Error::Closed`] when the elector was
    /// closed.
    ///
    /// # Cancel safety
    /// Safe: a grant that arrives meanwhile is given by the next call. Until then nobody else
    /// leads: who waits no more drops the campaign.
    pub async fn elected(&mut self) -> Result<Leadership, Error> {
        loop {
            let told = self.told.recv().await;
            match *told.ok_or_else(|| self.end())? {
                CampaignNews::Elected(leadership) => {
                    self.elector.shared().show(leadership.lead());
                    return Ok(leadership);
                }
                CampaignNews::Notice(Notice::Waiting { position, .. }) => {
                    self.position = Some(position);
                }
                CampaignNews::Notice(Notice::Refused { refusal, .. }) => {
                    return Err(Error::Refused(refusal));
                }
                CampaignNews::Notice(Notice::Left { .. }) => return Err(Error::Left),
                CampaignNews::Notice(Notice::Lost { election, token, loss })
                    if self.elector.shared().has_ticket_out() =>
                {
                    return Err(Lost { election, token, loss }.into());
                }
                CampaignNews::Notice(_) => {}
            }
        }
    }

    /// Why nothing more is told.
    fn end(&self) -> Error {
        if self.elector.is_closed() { Error::Closed } else { Error::Left }
    }

    /// Stops contending and waits until the store knows, or `patience` has passed. Every
    /// [`Leadership`] of it must have been dropped before.
    ///
    /// # Cancel safety
    /// Dropped, it withdraws all the same.
    pub async fn withdraw(mut self, patience: Duration) {
        self.order_withdrawal();
        let left = async {
            while let Some(told) = self.told.recv().await {
                if matches!(*told, CampaignNews::Notice(Notice::Left { .. })) {
                    break;
                }
            }
        };
        let ElectorState { timers, journal, .. } = self.elector.shared();
        timers.within(patience, left).await;
        let written = timers.within(LAST_LINES.min(patience), journal.written());
        testing::real(written).await;
    }
}

impl Drop for Campaign {
    fn drop(&mut self) {
        self.order_withdrawal();
    }
}

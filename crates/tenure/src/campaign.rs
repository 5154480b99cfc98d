//! This process's campaign for one election.

mod candidate;
mod lock;
mod run;
mod service;

use std::sync::Arc;

use core::time::Duration;
use tenure_core::{ElectionName, candidate::Notice};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::{
    Elector, Error, Lead, Leadership, Lost,
    leadership::Role,
    lease_worker::{CampaignUpdate, ElectorState, WorkerCommand},
    system,
};
pub use candidate::Candidate;
pub use run::Runner;
pub(crate) use run::partition_result;
pub use service::{ServiceEnd, ServiceRecorder};

/// How long to wait for the store to confirm a withdrawal.
pub(crate) const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for pending log lines, which would be lost if the process exits next.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// This process's campaign for one election. Dropping it withdraws.
#[derive(Debug)]
#[must_use = "dropping the campaign withdraws the candidate: wait for `elected`"]
pub struct Campaign {
    elector: Elector,
    id: u64,
    election: ElectionName,
    updates: UnboundedReceiver<Box<CampaignUpdate>>,
    position: Option<u32>,
}

impl Campaign {
    pub(crate) fn new(
        elector: Elector,
        id: u64,
        election: ElectionName,
        updates: UnboundedReceiver<Box<CampaignUpdate>>,
    ) -> Self {
        Self { elector, id, election, updates, position: None }
    }

    fn request_withdrawal(&self) {
        let id = self.id;
        let election = self.election.clone();
        let _ = self.elector.send_command(WorkerCommand::Withdraw { id, election });
    }

    /// The election.
    #[must_use]
    pub fn election(&self) -> &ElectionName {
        &self.election
    }

    /// The candidate's position in the order of succession when it joined the queue, starting at 1.
    #[must_use]
    pub fn position(&self) -> Option<u32> {
        self.position
    }

    /// Waits until this process leads.
    ///
    /// # Errors
    /// [`Error::Refused`] if the store rejects the candidate, which ends the campaign.
    /// [`Error::Left`] once the store has confirmed a resignation, or if a later campaign of the
    /// same elector has replaced this one. [`Error::Closed`] if the elector is closed.
    ///
    /// # Cancel safety
    /// Safe: the next call returns a grant that arrived in the meantime. An unclaimed grant blocks
    /// all other candidates, so drop the campaign if you stop waiting.
    pub async fn elected(&mut self) -> Result<Leadership, Error> {
        loop {
            let update = self.updates.recv().await;
            match *update.ok_or_else(|| self.closed_error())? {
                CampaignUpdate::Elected(tenure) => {
                    let shared = Arc::clone(self.elector.shared());
                    let lead = Lead { tenure, shared, role: Role::Holder };
                    // The claim fails if the lease worker has already released this grant.
                    let Some(leadership) = Leadership::claim(lead) else { continue };
                    self.elector.shared().register(Arc::clone(&leadership.tenure));
                    return Ok(leadership);
                }
                CampaignUpdate::Notice(Notice::Waiting { position, .. }) => {
                    self.position = Some(position);
                }
                CampaignUpdate::Notice(Notice::Refused { refusal, .. }) => {
                    return Err(Error::Refused(refusal));
                }
                CampaignUpdate::Notice(Notice::Left { .. }) => return Err(Error::Left),
                // After a loss, a campaign normally contends again. One that has a ticket is for a single
                // tenure (see `Lead::ticket`), so the loss is its result.
                CampaignUpdate::Notice(Notice::Lost { election, token, loss })
                    if self.elector.shared().is_ticket_issued() =>
                {
                    return Err(Lost { election, token, loss }.into());
                }
                CampaignUpdate::Notice(_) => {}
            }
        }
    }

    /// The error to return once the update channel is closed.
    fn closed_error(&self) -> Error {
        if self.elector.is_closed() { Error::Closed } else { Error::Left }
    }

    /// Stops contending, and waits up to `timeout` for the store to confirm. Every [`Leadership`]
    /// of this campaign must have been dropped first.
    ///
    /// # Cancel safety
    /// The campaign is withdrawn even if the future is dropped.
    pub async fn withdraw(mut self, timeout: Duration) {
        self.request_withdrawal();
        let confirmation = async {
            while let Some(update) = self.updates.recv().await {
                if matches!(*update, CampaignUpdate::Notice(Notice::Left { .. })) {
                    break;
                }
            }
        };
        let ElectorState { timers, events, .. } = &**self.elector.shared();
        timers.timeout(timeout, confirmation).await;
        let flushed = timers.timeout(LOG_FLUSH_TIMEOUT.min(timeout), events.flushed());
        system::real(flushed).await;
    }
}

impl Drop for Campaign {
    fn drop(&mut self) {
        self.request_withdrawal();
    }
}

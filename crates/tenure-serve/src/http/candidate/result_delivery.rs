//! Gets the result of a run into the store, if necessary after its tenure has been released.
//!
//! A run without a result counts as lost, and raises an alarm. So a result that meets an outage is retried in
//! the background, and the process waits for such results before it exits.

use std::{collections::BTreeSet, time::Duration};

use tenure::{ElectionName, Elector, Error, Lead, StoreError, Token, internal};
use tenure_core::{Backoff, work::WorkReport};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// A failed read of the job is retried for this long, which outlasts a failover of the database.
const LATE_READ_TIME: Duration = Duration::from_secs(300);
/// Nobody waits for those reads, so they are spaced widely to spare a store that is recovering.
const LATE_READ_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

/// The results that clients have reported, and the store has not confirmed yet.
#[derive(Debug, Clone, Default)]
pub(crate) struct PendingResults(watch::Sender<BTreeSet<(ElectionName, Token)>>);

impl PendingResults {
    /// Waits for their delivery, and warns of each one that is left after `limit`.
    pub(crate) async fn wait_until_recorded(&self, limit: Duration) {
        let count = self.0.borrow().len();
        if count > 0 && !limit.is_zero() {
            // A container or a systemd unit kills this process with its command.
            tracing::warn!(
                count,
                ?limit,
                "waiting to record the results of runs, which are lost if the agent is killed"
            );
        }
        drop(timeout(limit, self.0.subscribe().wait_for(BTreeSet::is_empty)).await);
        for (election, token) in self.0.borrow().iter() {
            tracing::warn!(%election, token = token.get(), "exiting without recording the result, so the run counts as lost");
        }
    }

    pub(super) fn add(&self, elector: &Elector, lead: &Lead) -> PendingResult {
        let key = (lead.election().clone(), lead.token());
        self.0.send_modify(|results| _ = results.insert(key));
        PendingResult { results: self.clone(), elector: elector.clone(), lead: lead.clone() }
    }
}

/// The result of one tenure. It is listed as pending until it is dropped.
pub(super) struct PendingResult {
    results: PendingResults,
    elector: Elector,
    lead: Lead,
}

impl PendingResult {
    /// Records it while the tenure lasts. If the store is unavailable, the retries go on in the background.
    pub(super) async fn record(self, report: WorkReport) {
        let recorded = internal::record(&self.elector, &self.lead, report.clone()).await;
        let Err(error) = recorded else { return };
        let is_retried = matches!(error, StoreError::Unavailable { .. });
        tracing::warn!(election = %self.lead.election(), %error, is_retried, "could not record the result of a run");
        if is_retried {
            tokio::spawn(self.record_late(report));
        }
    }

    /// Finds out in the background whether the election is a job, and records the result only if it is.
    pub(super) fn record_later_if_job_exists(self, report: WorkReport) {
        tokio::spawn(async move {
            match self.job_exists().await {
                Ok(true) => self.record_late(report).await,
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(election = %self.lead.election(), %error, "gave up recording the result");
                }
            }
        });
    }

    /// The library retries this by itself.
    async fn record_late(self, report: WorkReport) {
        let election = self.lead.election();
        match internal::record_late(&self.elector, &self.lead, report).await {
            Ok(()) => tracing::info!(%election, "recorded the result"),
            Err(error) => tracing::warn!(%election, %error, "gave up recording the result"),
        }
    }

    /// Reads the job until the store responds or refuses, or [`LATE_READ_TIME`] has passed.
    async fn job_exists(&self) -> Result<bool, Error> {
        let (mut backoff, deadline) = (LATE_READ_BACKOFF, Instant::now() + LATE_READ_TIME);
        loop {
            match self.elector.job(self.lead.election().as_str()).await {
                Ok(job) => return Ok(job.is_some()),
                Err(error @ Error::Work(StoreError::Refused { .. })) => return Err(error),
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => sleep(backoff.next_delay()).await,
            }
        }
    }
}

impl Drop for PendingResult {
    fn drop(&mut self) {
        let key = (self.lead.election().clone(), self.lead.token());
        self.results.0.send_modify(|results| _ = results.remove(&key));
    }
}

//! Tracks the writes to the store that go on after their candidate has left.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tenure::{Campaign, ElectionName, Elector, Lead, Token};
use tokio::{sync::watch, time::timeout};

use crate::http::store::STORE_TIMEOUT;

/// For each election, the number of campaigns whose request has timed out, and whose withdrawal the store
/// has not confirmed yet.
#[derive(Debug, Default)]
pub(super) struct PendingWithdrawals(Arc<Mutex<BTreeMap<ElectionName, usize>>>);

impl PendingWithdrawals {
    /// Withdraws the campaign in the background, and keeps its elector open until then.
    pub(super) fn spawn(&self, campaign: Campaign, elector: Elector) {
        let (counts, election) = (Arc::clone(&self.0), campaign.election().clone());
        *counts.lock().entry(election.clone()).or_default() += 1;
        tokio::spawn(async move {
            campaign.withdraw(STORE_TIMEOUT).await;
            drop(elector);
            if let Entry::Occupied(mut count) = counts.lock().entry(election) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        });
    }

    pub(super) fn contains(&self, election: &ElectionName) -> bool {
        self.0.lock().contains_key(election)
    }
}

/// The results that clients have reported, and the store has not confirmed yet. A run without
/// a result counts as lost, so the process waits for them before it exits.
#[derive(Debug, Clone, Default)]
pub(crate) struct PendingResults(watch::Sender<BTreeSet<(ElectionName, Token)>>);

impl PendingResults {
    /// Waits for their delivery, and warns of each one that is left after `limit`.
    pub(crate) async fn flush(&self, limit: Duration) {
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

    pub(super) fn add(&self, lead: &Lead) -> PendingResult {
        let key = (lead.election().clone(), lead.token());
        self.0.send_modify(|results| _ = results.insert(key.clone()));
        PendingResult { results: self.clone(), key }
    }
}

/// Lists a result as pending until it is dropped.
pub(super) struct PendingResult {
    results: PendingResults,
    key: (ElectionName, Token),
}

impl Drop for PendingResult {
    fn drop(&mut self) {
        self.results.0.send_modify(|results| _ = results.remove(&self.key));
    }
}

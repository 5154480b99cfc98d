//! What all candidates of a port share, and what each one owns.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use parking_lot::Mutex;
use tenure::{Campaign, ElectionName, Elector, Obstacle, internal::ElectorExt};

use super::{
    admission::{Admission, AdmissionGuard, Limits},
    registration::Registration,
    registry::Registry,
    request::CandidateRequest,
    result_delivery::PendingResults,
    terms::Terms,
};
use crate::http::{
    access::CheckedStream,
    store::{ElectorClaim, STORE_TIMEOUT, Store},
};

/// The candidates of one port.
#[derive(Debug)]
pub(crate) struct Candidates {
    pub(super) store: Arc<Store>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) admission: Admission,
    pub(crate) pending_results: PendingResults,
    pub(super) pending_withdrawals: PendingWithdrawals,
}

impl Candidates {
    pub(crate) fn new(store: Arc<Store>, max_candidates: usize) -> Self {
        let registry = Arc::<Registry>::default();
        let limits = Limits::new(max_candidates, store.shares_electors());
        Self {
            admission: Admission::new(limits, Arc::clone(&registry), store.drift),
            store,
            registry,
            pending_results: PendingResults::default(),
            pending_withdrawals: PendingWithdrawals::default(),
        }
    }
}

/// For each election, the number of campaigns whose request has timed out, and whose withdrawal is still in
/// progress. Such a campaign may hold the election, so a new request must not be told that it is busy.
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

/// A candidate that has been admitted. Dropping it frees its elector, and then its id and its permits.
/// That is the order of the fields, so that the next candidate with this id finds the elector free.
pub(super) struct Candidate {
    pub(super) elector: Elector,
    pub(super) _claim: Option<ElectorClaim>,
    pub(super) admission_guard: AdmissionGuard,
    pub(super) request: CandidateRequest,
    pub(super) terms: Terms,
    pub(super) shared: Arc<Candidates>,
    /// Set once its response has started, if it must send checks.
    pub(super) checked_stream: Option<CheckedStream>,
    /// It does not wait, and an earlier request for its election was still being withdrawn when it began. The
    /// holder may be that request, which does no work, so this client must not be told to skip its own.
    pub(super) may_meet_abandoned_request: bool,
}

impl Candidate {
    pub(super) fn registration(&self) -> &Registration {
        self.admission_guard.registration()
    }

    /// What keeps it from leading.
    pub(super) fn obstacle(&self) -> Obstacle {
        self.elector.watch_obstacle(self.request.key.election.clone()).current()
    }

    /// Returns when the work has certainly stopped: the client has released, or its process has died.
    pub(super) async fn wait_for_stop(&self) {
        self.registration().wait_for_stop(self.terms.process.as_ref()).await;
    }
}

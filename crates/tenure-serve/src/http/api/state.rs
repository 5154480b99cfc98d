//! The state that all requests of a port share.

use std::sync::Arc;

use tenure_core::{ElectionName, timing::Drift};
use tokio::sync::Semaphore;

use super::capacity::{max_candidates, max_connections, max_streams};
use crate::{
    http::{
        candidate::Candidates,
        events::EventHub,
        store::{Leads, Store, StoreAccess},
        wire::{Problem, parse},
    },
    metrics::Metrics,
    own_tenure::OwnTenure,
};

/// What a server needs to serve elections.
#[derive(Debug)]
pub struct ServerSetup {
    /// How the server reaches the elections.
    pub reach: StoreAccess,
    /// The bound on clock drift.
    pub drift: Drift,
    /// The tenures of this process's candidates.
    pub leads: Leads,
    /// This process's candidates, each with an election that it may lead; `tenure run --slots`
    /// lists every slot by name. `/leader` without an election accepts any of them, and the metrics
    /// report for each whether this process leads it.
    pub contends: Vec<(ElectionName, String)>,
}

#[derive(Debug)]
pub(crate) struct ServerState {
    pub(super) store: Arc<Store>,
    pub(super) events: Arc<EventHub>,
    /// One for each event stream that may be open.
    pub(super) stream_permits: Arc<Semaphore>,
    /// The candidates of HTTP clients.
    pub(crate) candidates: Arc<Candidates>,
    /// The candidates of the command that hosts this port, such as `tenure run`.
    pub(super) own_candidates: Vec<(ElectionName, String)>,
    /// The tenures of those candidates.
    pub(super) leads: Leads,
    pub(super) metrics: Arc<Metrics>,
    /// The node is this process's main purpose, so liveness depends on it.
    pub(super) liveness_needs_node: bool,
    pub(super) exports_node_metrics: bool,
}

impl ServerState {
    /// Connects to the store in the background, and starts recording events. Needs a tokio runtime.
    pub(crate) fn start(setup: ServerSetup) -> Arc<Self> {
        let ServerSetup { reach: access, drift, leads, contends: own_candidates } = setup;
        // A node that `is_kept` is restarted by this process, so its stop is no reason to restart the process.
        let liveness_needs_node = matches!(access, StoreAccess::Node { is_kept: false, .. });
        // `for_all` says that those nodes have no port of their own to export their metrics.
        let exports_node_metrics =
            matches!(access, StoreAccess::Node { .. } | StoreAccess::Nodes { for_all: true, .. });
        let store = Arc::new(Store::new(access, drift, leads.clone()));
        let metrics = Arc::new(Metrics::default());
        let max_candidates = max_candidates(max_connections(), store.shares_electors());
        let state = Arc::new(Self {
            events: EventHub::new(store.reader.clone(), Arc::clone(&metrics)),
            stream_permits: Arc::new(Semaphore::new(max_streams(max_connections()))),
            candidates: Arc::new(Candidates::new(Arc::clone(&store), max_candidates)),
            store,
            own_candidates,
            leads,
            metrics,
            liveness_needs_node,
            exports_node_metrics,
        });
        tokio::spawn(Arc::clone(&state).connect());
        state
    }

    async fn connect(self: Arc<Self>) {
        self.store.connect_reader(&self.own_elections()).await;
        self.events.start().await;
    }

    pub(super) fn own_elections(&self) -> Vec<ElectionName> {
        self.own_candidates.iter().map(|(election, _)| election.clone()).collect()
    }

    /// The election whose view shows whether the store responds. Any name will do, but the store's user may be
    /// allowed to read only its own elections, or those that it asks about.
    pub(super) fn election_to_probe(
        &self,
        requested: Option<&ElectionName>,
    ) -> Result<ElectionName, Problem> {
        let own = self.own_candidates.first().map(|(election, _)| election);
        own.or(requested).cloned().map_or_else(|| parse("election", "any"), Ok)
    }

    /// The valid tenures of this process's own candidates, and of its HTTP clients.
    pub(super) fn held_tenures(&self) -> Vec<OwnTenure> {
        [self.leads.held_tenures(), self.candidates.registry.held_tenures()].concat()
    }
}

//! Takes the changes of elections, and passes them on to the event log, its streams and the metrics.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde_json::Value;
use tenure_core::{ElectionName, Observation, Revision, View};
use tenure_quorum::{
    clock,
    transport::random_u64,
    wire::{ElectionSummary, Push},
};
use tokio::sync::{OnceCell, watch};

use super::{
    last_leaders::LastLeaders,
    log::{EventLog, ViewKind, is_from_external_store, summary_to_push},
    throttle::ListThrottle,
};
use crate::{health::lease_only_summary, http::store::StoreReader, metrics::Metrics};

/// The events of one port, which all its streams share.
#[derive(Debug)]
pub(crate) struct EventHub {
    pub(super) reader: StoreReader,
    metrics: Arc<Metrics>,
    /// Distinguishes this process's event ids from those of other processes.
    pub(super) id_prefix: String,
    /// Set once the tasks that follow the store are running.
    pub(super) started: OnceCell<()>,
    pub(super) log: Mutex<EventLog>,
    /// Wakes the streams when the log grows. Each stream has a receiver, so this also counts them.
    pub(super) log_end: watch::Sender<u64>,
    pub(crate) last_leaders: LastLeaders,
    pub(super) list_throttle: ListThrottle,
}

impl EventHub {
    pub(crate) fn new(reader: StoreReader, metrics: Arc<Metrics>) -> Arc<Self> {
        let id_prefix = random_u64().unwrap_or_else(|_| clock::monotonic_nanos());
        Arc::new(Self {
            reader,
            metrics,
            id_prefix: format!("{:08x}", id_prefix >> 32),
            started: OnceCell::new(),
            log: Mutex::default(),
            last_leaders: LastLeaders::default(),
            log_end: watch::Sender::new(0),
            list_throttle: ListThrottle::default(),
        })
    }

    /// Notes who leads on an external store. That has no events, so a higher token counts as one change of leader.
    pub(crate) fn record_observation(&self, election: &ElectionName, observation: &Observation) {
        self.last_leaders.record(election, &observation.view);
        let has_changed = self.log.lock().record_token(election, observation);
        if has_changed {
            self.metrics.count_leader_change(election);
        }
    }

    /// Handles the state of an election that was read from an external store.
    pub(super) fn on_summary(&self, summary: ElectionSummary) {
        self.on_push(&summary_to_push(summary).into());
    }

    /// Handles a push, which is the state of one election with the events that led to it.
    pub(super) fn on_push(&self, push: &Arc<Push>) {
        self.metrics.count_events(&push.events);
        if is_from_external_store(push.candidates) {
            self.record_observation(&push.election, &push.sighting);
        } else {
            self.last_leaders.record(&push.election, &push.sighting.view);
        }
        let mut log = self.log.lock();
        log.apply(push);
        let end = log.end();
        drop(log);
        self.log_end.send_if_modified(|known| std::mem::replace(known, end) != end);
    }

    pub(crate) fn operator_actions(&self) -> Value {
        self.log.lock().operator_actions()
    }

    /// How many elections are led, vacant and unknown.
    pub(crate) fn view_counts(&self) -> [usize; 3] {
        let log = self.log.lock();
        let count = |view| log.last_views.iter().filter(|(_, known)| known.view == view).count();
        [ViewKind::Led, ViewKind::Vacant, ViewKind::Unknown].map(count)
    }

    /// The current state of one election, which is `unknown` if the store does not respond.
    pub(super) async fn summary_of(&self, election: &ElectionName) -> ElectionSummary {
        if let Ok(client) = self.reader.quorum()
            && let Ok(Some(detail)) = client.brief(election).await
        {
            return detail.line;
        }
        let observation =
            self.reader.view(election).await.unwrap_or_else(|problem| unknown(problem.detail));
        lease_only_summary(election.clone(), observation)
    }
}

pub(super) fn unknown(reason: String) -> Observation {
    Observation {
        view: View::Unknown,
        revision: Revision::default(),
        age: Duration::MAX,
        reason: Some(reason),
    }
}

//! Takes the changes of elections, and passes them on to the event log, its streams and the metrics.

use std::{sync::Arc, time::Duration};

use serde_json::Value;
use tenure_core::{ElectionName, Observation, Revision, View};
use tenure_quorum::wire::{ElectionSummary, Push};
use tokio::sync::OnceCell;

use super::{
    feed::Feed,
    last_leaders::LastLeaders,
    log::{ViewKind, is_from_external_store, summary_to_push},
    subscription::Subscriptions,
    throttle::ListThrottle,
};
use crate::{health::lease_only_summary, http::store::StoreReader, metrics::Metrics};

/// Capacity of the log. An event's value can be up to 4 KB, so this limits it to a few megabytes.
const MAX_LOGGED_EVENTS: usize = 1024;

/// The events of one port, which all its streams share.
#[derive(Debug)]
pub(crate) struct EventHub {
    pub(super) reader: StoreReader,
    metrics: Arc<Metrics>,
    /// Set once the tasks that follow the store are running.
    pub(super) started: OnceCell<()>,
    /// The events of all elections.
    pub(super) feed: Feed,
    pub(super) subscriptions: Subscriptions,
    pub(crate) last_leaders: LastLeaders,
    pub(super) list_throttle: ListThrottle,
}

impl EventHub {
    pub(crate) fn new(reader: StoreReader, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            reader,
            metrics,
            started: OnceCell::new(),
            feed: Feed::new(MAX_LOGGED_EVENTS),
            subscriptions: Subscriptions::default(),
            last_leaders: LastLeaders::default(),
            list_throttle: ListThrottle::default(),
        })
    }

    /// Notes who leads on an external store. That has no events, so a higher token counts as one change of leader.
    pub(crate) fn record_observation(&self, election: &ElectionName, observation: &Observation) {
        self.last_leaders.record(election, &observation.view);
        let has_changed = self.feed.log.lock().record_token(election, observation);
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
            self.record_observation(&push.election, &push.observation);
        } else {
            self.last_leaders.record(&push.election, &push.observation.view);
        }
        self.feed.apply(push);
    }

    pub(crate) fn operator_actions(&self) -> Value {
        self.feed.log.lock().operator_actions()
    }

    /// How many elections are led, vacant and unknown.
    pub(crate) fn view_counts(&self) -> [usize; 3] {
        let log = self.feed.log.lock();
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

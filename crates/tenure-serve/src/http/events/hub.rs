//! Follows the quorum or store, and records its changes in the event log and the metrics.
//!
//! A quorum pushes every event of every election. An external store has no events, so the hub observes
//! this process's own elections, and lists the others periodically.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde_json::Value;
use tenure::Elector;
use tenure_core::{ElectionName, Observation, Revision, View};
use tenure_quorum::{
    client::{Client, ClientError, Watch, WatchEvent},
    clock,
    transport::random_u64,
    wire::{ElectionSummary, Push},
};
use tokio::sync::{OnceCell, watch};

use super::{
    last_leaders::LastLeaders,
    log::{EventLog, is_external, summary_to_push},
    throttle::ListThrottle,
};
use crate::{
    health::lease_only_summary,
    http::store::{StoreClient, StoreReader},
    metrics::Metrics,
};

/// A quorum's watch may always be ready, which would starve the other tasks on this thread. So the hub
/// yields after this many updates, which is far fewer than the log holds.
const YIELD_EVERY: usize = 64;
/// Delay before a failed subscription or list is retried. Without it, an outage would cause a busy loop.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often to list an external store. A list may scan the whole store, so this trades the delay of an
/// event for load.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The events of one port, which all its streams share.
#[derive(Debug)]
pub(crate) struct EventHub {
    pub(super) reader: StoreReader,
    metrics: Arc<Metrics>,
    /// Distinguishes this process's event ids from those of other processes.
    pub(super) id_prefix: String,
    started: OnceCell<()>,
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

    /// Starts recording, if the store is connected and that has not happened yet. A quorum handles later
    /// reads after the subscription, so no event is lost between a snapshot and the stream.
    pub(crate) async fn start(self: &Arc<Self>) {
        let Ok(client) = self.reader.client() else { return };
        let init = async {
            self.log.lock().recording_started_at = Some(clock::wall_time());
            match client {
                StoreClient::Quorum(client) => {
                    let subscription = client.record(Vec::new(), Some(String::new())).await;
                    tokio::spawn(Arc::clone(self).record_quorum(client.clone(), subscription));
                }
                StoreClient::External(elector, own_elections) => {
                    for election in own_elections {
                        tokio::spawn(Arc::clone(self).observe(elector.clone(), election.clone()));
                    }
                    tokio::spawn(Arc::clone(self).poll_store(own_elections.clone()));
                }
            }
        };
        self.started.get_or_init(|| init).await;
    }

    async fn record_quorum(
        self: Arc<Self>,
        client: Client,
        mut subscription: Result<Watch, ClientError>,
    ) {
        let mut count = 0;
        loop {
            if let Ok(watch) = &mut subscription {
                while let Some(event) = watch.next().await {
                    if let WatchEvent::Push(push) = event {
                        self.on_push(&push);
                    }
                    count += 1;
                    if count % YIELD_EVERY == 0 {
                        tokio::task::yield_now().await;
                    }
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
            subscription = client.record(Vec::new(), Some(String::new())).await;
        }
    }

    /// Follows one of this process's elections on an external store.
    async fn observe(self: Arc<Self>, elector: Elector, election: ElectionName) {
        let Ok(mut observer) = elector.observe(election.as_str()).await else { return };
        while let Some(observation) = observer.changed().await {
            self.on_summary(lease_only_summary(election.clone(), observation));
        }
    }

    /// Polls an external store for its other elections, but only while there are streams: listing
    /// may scan the whole store.
    async fn poll_store(self: Arc<Self>, own_elections: Vec<ElectionName>) {
        loop {
            let summaries = match self.log_end.receiver_count() {
                0 => Vec::new(),
                _ => self.list_store(&own_elections).await,
            };
            for summary in summaries {
                let known = self.log.lock().last_views.get(&summary.election).copied();
                // The listing may be older than what was observed meanwhile.
                if known.is_none_or(|known| known.revision <= summary.sighting.revision) {
                    self.on_summary(summary);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Lists the store, and adds the known elections that the list lacks, so that no former leader stays
    /// shown. Some stores keep nothing of a vacant election, and during an outage all are unknown.
    async fn list_store(&self, own_elections: &[ElectionName]) -> Vec<ElectionSummary> {
        let listing = self.reader.page_for_streams(None).await;
        let failure = listing.as_ref().err().map(|problem| problem.detail.clone());
        let mut summaries = listing.unwrap_or_default().0;
        let listed: BTreeSet<_> =
            summaries.iter().map(|it| &it.election).chain(own_elections).collect();
        let missing: Vec<_> = (self.log.lock().last_views.iter())
            .filter(|(name, last)| {
                !listed.contains(name) && (failure.is_some() || last.view != "vacant")
            })
            .map(|(name, last)| (name.clone(), last.revision))
            .collect();
        for (election, revision) in missing {
            let observation = match failure.clone() {
                Some(reason) => unknown(reason),
                None => self.summary_of(&election).await.sighting,
            };
            let revision = revision.max(observation.revision);
            summaries.push(lease_only_summary(election, Observation { revision, ..observation }));
        }
        summaries
    }

    /// An external store has no events, so a higher token counts as one change.
    pub(crate) fn infer_leader_change(&self, election: &ElectionName, observation: &Observation) {
        self.last_leaders.record(election, &observation.view);
        let has_changed = self.log.lock().record_token(election, observation);
        if has_changed {
            self.metrics.count_leader_change(election);
        }
    }

    pub(super) fn on_summary(&self, summary: ElectionSummary) {
        self.on_push(&summary_to_push(summary).into());
    }

    fn on_push(&self, push: &Arc<Push>) {
        self.metrics.count_events(&push.events);
        if is_external(push.candidates) {
            self.infer_leader_change(&push.election, &push.sighting);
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
        ["led", "vacant", "unknown"].map(count)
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

fn unknown(reason: String) -> Observation {
    Observation {
        view: View::Unknown,
        revision: Revision::default(),
        age: Duration::MAX,
        reason: Some(reason),
    }
}

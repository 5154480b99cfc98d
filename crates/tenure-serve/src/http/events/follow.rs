//! The tasks that follow the quorum or store, and feed the hub.
//!
//! A quorum pushes every event of every election. An external store has no events. There, one task observes
//! each election that this process contends for or that a stream has named. For the streams of all elections,
//! another task lists the store periodically.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use tenure::{Elector, internal::ElectorExt};
use tenure_core::{ElectionName, Observation, View, backend::Guarantee};
use tenure_quorum::{
    client::{Client, ClientError, Watch, WatchEvent},
    clock,
    wire::ElectionSummary,
};
use tokio::{task::yield_now, time::sleep};

use super::{
    hub::{EventHub, unknown},
    log::{LastView, ViewKind},
    subscription::Subscription,
};
use crate::{health::lease_only_summary, http::store::StoreClient};

/// A quorum's watch may always be ready, which would starve the other tasks on this thread. So its task
/// yields after this many updates, which is far fewer than the log holds.
const YIELD_EVERY: usize = 64;
/// Delay before a failed subscription or list is retried. Without it, an outage would cause a busy loop.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often to list an external store. A list may scan the whole store, so this trades the delay of an
/// event for load.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often a subscription reads its election if the store sends no notifications, as behind PgBouncer.
const SUBSCRIPTION_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl EventHub {
    /// Starts the tasks, if the store is connected and that has not happened yet.
    ///
    /// On a quorum, this waits for the first attempt to subscribe. If that succeeds, a change that a later read
    /// does not show yet is certain to arrive as an event.
    pub(crate) async fn start(self: &Arc<Self>) {
        let Ok(client) = self.reader.client() else { return };
        let start_tasks = async {
            self.feed.log.lock().recording_started_at = Some(clock::wall_time());
            match client {
                StoreClient::Quorum(client) => {
                    let subscription = subscribe_to_all(client).await;
                    tokio::spawn(follow_quorum(Arc::clone(self), client.clone(), subscription));
                }
                StoreClient::External(elector, own_elections) => {
                    for election in own_elections {
                        tokio::spawn(observe(Arc::clone(self), elector.clone(), election.clone()));
                    }
                    tokio::spawn(poll_store(Arc::clone(self), own_elections.clone()));
                }
            }
        };
        self.started.get_or_init(|| start_tasks).await;
    }

    /// Follows one election until the result is dropped. Returns `None` if the hub's own feed gets its changes at
    /// once anyway.
    pub(super) fn subscribe(
        self: &Arc<Self>,
        election: &ElectionName,
    ) -> Option<Arc<Subscription>> {
        let Ok(StoreClient::External(elector, own_elections)) = self.reader.client() else {
            return None;
        };
        if own_elections.contains(election) {
            return None;
        }
        let mut subscriptions = self.subscriptions.lock();
        if let Some(subscription) = subscriptions.get(election).and_then(Weak::upgrade) {
            return Some(subscription);
        }
        if elector.capabilities().pushed != Guarantee::Yes {
            elector.limit_poll_interval(SUBSCRIPTION_POLL_INTERVAL);
        }
        let subscription = Arc::new(Subscription::new(election.clone()));
        let (weak, dropped) = (Arc::downgrade(&subscription), subscription.dropped());
        subscriptions.insert(election.clone(), weak.clone());
        let (hub, elector, election) = (Arc::clone(self), elector.clone(), election.clone());
        tokio::spawn(async move {
            tokio::select! {
                _ = feed_subscription(&hub, &elector, &election, &weak) => {}
                () = dropped => {}
            }
            let mut subscriptions = hub.subscriptions.lock();
            // A new subscription may have taken its place.
            if subscriptions.get(&election).is_some_and(|known| known.ptr_eq(&weak)) {
                subscriptions.remove(&election);
            }
        });
        Some(subscription)
    }
}

/// Passes the election's changes to the subscription until that is dropped. This needs no retry, because an
/// observer outlasts an outage.
async fn feed_subscription(
    hub: &EventHub,
    elector: &Elector,
    election: &ElectionName,
    subscription: &Weak<Subscription>,
) -> Option<()> {
    let mut observer = elector.observe(election.as_str()).await.ok()?;
    let mut was_led = false;
    loop {
        let observation = observer.changed().await?;
        // An observer reports nothing while the leader stays the same. So only when the view becomes unknown
        // do we learn how recently that leader was confirmed.
        if was_led && observation.view == View::Unknown {
            hub.last_leaders.confirm(election, clock::wall_time().before(observation.age));
        }
        was_led = observation.view.leader().is_some();
        hub.record_observation(election, &observation);
        subscription.upgrade()?.record(observation);
    }
}

async fn subscribe_to_all(client: &Client) -> Result<Watch, ClientError> {
    // Unlike a plain watch, this also delivers every event. The empty prefix matches all names.
    let (names, prefix) = (Vec::new(), Some(String::new()));
    client.record(names, prefix).await
}

async fn follow_quorum(
    hub: Arc<EventHub>,
    client: Client,
    mut subscription: Result<Watch, ClientError>,
) {
    let mut count = 0;
    loop {
        if let Ok(watch) = &mut subscription {
            while let Some(event) = watch.next().await {
                if let WatchEvent::Push(push) = event {
                    hub.on_push(&push);
                }
                count += 1;
                if count % YIELD_EVERY == 0 {
                    yield_now().await;
                }
            }
        }
        sleep(RETRY_DELAY).await;
        subscription = subscribe_to_all(&client).await;
    }
}

/// Follows one of this process's elections on an external store. This needs no retry: the observer outlasts
/// an outage, and fails only once the elector is closed.
async fn observe(hub: Arc<EventHub>, elector: Elector, election: ElectionName) {
    let Ok(mut observer) = elector.observe(election.as_str()).await else { return };
    while let Some(observation) = observer.changed().await {
        hub.on_summary(lease_only_summary(election.clone(), observation));
    }
}

/// Polls an external store, but only while the hub's feed has streams, because a list may scan the whole store.
async fn poll_store(hub: Arc<EventHub>, own_elections: Vec<ElectionName>) {
    loop {
        let has_streams = hub.feed.log_end.receiver_count() > 0;
        let summaries = if has_streams { read_all(&hub, &own_elections).await } else { Vec::new() };
        for summary in summaries {
            let known = hub.feed.log.lock().last_views.get(&summary.election).copied();
            // The list may be older than what was observed meanwhile.
            if known.is_none_or(|known| known.revision <= summary.observation.revision) {
                hub.on_summary(summary);
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The state of every election that the store lists or the hub knows, so that no former leader stays shown. If
/// the list fails, the known ones become unknown, except for our own, which `observe` follows.
async fn read_all(hub: &EventHub, own_elections: &[ElectionName]) -> Vec<ElectionSummary> {
    let mut summaries = match hub.reader.page_for_streams(None).await {
        Ok((summaries, _)) => summaries,
        Err(outage) => {
            let to_unknown = |(name, last)| replacing(name, last, unknown(outage.detail.clone()));
            return known_except(hub, own_elections.iter()).into_iter().map(to_unknown).collect();
        }
    };
    // Some stores keep nothing of a vacant election, so it drops out of the list when its leader leaves.
    let listed = summaries.iter().map(|summary| &summary.election);
    for (name, last) in known_except(hub, listed.chain(own_elections)) {
        if last.view != ViewKind::Vacant {
            let observation = hub.summary_of(&name).await.observation;
            summaries.push(replacing(name, last, observation));
        }
    }
    summaries
}

/// The last known states of all elections but these.
fn known_except<'a>(
    hub: &EventHub,
    names: impl Iterator<Item = &'a ElectionName>,
) -> Vec<(ElectionName, LastView)> {
    let (names, log) = (BTreeSet::from_iter(names), hub.feed.log.lock());
    let others = log.last_views.iter().filter(|(name, _)| !names.contains(name));
    others.map(|(name, last)| (name.clone(), *last)).collect()
}

/// An unknown or deleted election has no revision, so [`poll_store`] would drop its observation as
/// outdated. This gives it at least the revision of the state that it replaces.
fn replacing(election: ElectionName, last: LastView, observation: Observation) -> ElectionSummary {
    let revision = last.revision.max(observation.revision);
    lease_only_summary(election, Observation { revision, ..observation })
}

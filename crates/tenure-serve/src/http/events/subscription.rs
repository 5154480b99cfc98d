//! The events of one election on an external store, which is followed for as long as streams want it.
//!
//! All streams of an election share its [`Subscription`]. That has a feed of its own, so a change wakes only
//! those streams, and a name that a client has made up never appears in the stream of all elections.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tenure_core::{ElectionName, Observation, View};
use tokio::{sync::watch, time::sleep};

use super::{feed::Feed, log::summary_to_push};
use crate::health::lease_only_summary;

/// There may be thousands of subscriptions, so each keeps few events. A stream that falls further behind resyncs.
const MAX_LOGGED_EVENTS: usize = 64;
/// A subscription outlasts its last stream by this long, so that a client that reconnects can resume. A browser
/// does so after three seconds.
const LINGER_TIME: Duration = Duration::from_secs(5);

/// The subscriptions of one port.
pub(super) type Subscriptions = Mutex<BTreeMap<ElectionName, Weak<Subscription>>>;

#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) feed: Feed,
    /// The state after the feed's last event. `None` until the store has responded, or is known to be down.
    latest: watch::Sender<Option<Observation>>,
}

impl Subscription {
    pub(super) fn new() -> Self {
        Self { feed: Feed::new(MAX_LOGGED_EVENTS), latest: watch::Sender::new(None) }
    }

    /// Completes when this is dropped.
    pub(super) fn dropped(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.latest.subscribe();
        async move { while changes.changed().await.is_ok() {} }
    }

    /// The state with which a stream starts, and the position in the feed at which it goes on.
    ///
    /// `fresh` has just been read from the store. It counts only if the subscription is behind, as between two
    /// polls. Otherwise the feed would repeat it, or never correct it.
    pub(super) async fn snapshot(&self, fresh: Observation) -> (Observation, u64) {
        if is_known(&fresh) {
            // This cannot fail, because `self` has the sender.
            let _ = self.latest.subscribe().wait_for(Option::is_some).await;
        }
        // A release may keep the revision of its grant.
        let order = |it: &Observation| (is_known(it), it.revision, it.view == View::Vacant);
        let latest = self.latest.borrow();
        let position = self.feed.log.lock().end();
        (latest.clone().filter(|latest| order(latest) >= order(&fresh)).unwrap_or(fresh), position)
    }

    /// Call this when a stream ends.
    pub(super) fn linger(self: Arc<Self>) {
        tokio::spawn(async move {
            sleep(LINGER_TIME).await;
            drop(self);
        });
    }

    pub(super) fn record(&self, election: &ElectionName, observation: Observation) {
        // Both change under one lock, so that a snapshot matches its position.
        self.latest.send_modify(|latest| {
            if latest.as_ref().is_none_or(|latest| is_change(latest, &observation)) {
                let summary = lease_only_summary(election.clone(), observation.clone());
                self.feed.apply(&summary_to_push(summary).into());
            }
            *latest = Some(observation);
        });
    }
}

/// Whether `next` has another leader than `previous`, or only one of them is unknown.
///
/// A revision alone is no change: on Redis, that of a name that was never led rises with the clock.
fn is_change(previous: &Observation, next: &Observation) -> bool {
    let token = |it: &Observation| it.view.leader().map(|leader| leader.token);
    token(previous) != token(next) || is_known(previous) != is_known(next)
}

fn is_known(observation: &Observation) -> bool {
    observation.view != View::Unknown
}

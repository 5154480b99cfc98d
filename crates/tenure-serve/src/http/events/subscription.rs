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
    election: ElectionName,
    pub(super) feed: Feed,
    /// The state after the feed's last event. `None` until the store has responded, or is known to be down.
    latest: watch::Sender<Option<Observation>>,
}

impl Subscription {
    pub(super) fn new(election: ElectionName) -> Self {
        Self { election, feed: Feed::new(MAX_LOGGED_EVENTS), latest: watch::Sender::new(None) }
    }

    /// Completes when this is dropped.
    pub(super) fn dropped(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.latest.subscribe();
        async move { while changes.changed().await.is_ok() {} }
    }

    /// The state with which a stream starts, and the position in the feed at which it goes on.
    ///
    /// `fresh` has just been read through the same elector. The subscription gets that state too, but its task
    /// may not have run yet, or may already have a later one.
    pub(super) fn snapshot(&self, fresh: Observation) -> (Observation, u64) {
        // A release may keep the revision of its grant.
        let order = |it: &Observation| (is_known(it), it.revision, it.view == View::Vacant);
        let mut snapshot = (fresh.clone(), 0);
        self.latest.send_modify(|latest| {
            match latest.as_ref().filter(|latest| order(latest) >= order(&fresh)) {
                Some(later) => snapshot.0 = later.clone(),
                None => self.replace(latest, fresh),
            }
            snapshot.1 = self.feed.log.lock().end();
        });
        snapshot
    }

    /// Call this when a stream ends.
    pub(super) fn linger(self: Arc<Self>) {
        tokio::spawn(async move {
            sleep(LINGER_TIME).await;
            drop(self);
        });
    }

    pub(super) fn record(&self, observation: Observation) {
        self.latest.send_modify(|latest| self.replace(latest, observation));
    }

    /// The caller has locked `latest`, so that it always matches the end of the feed.
    fn replace(&self, latest: &mut Option<Observation>, next: Observation) {
        if latest.as_ref().is_none_or(|latest| is_change(latest, &next)) {
            let summary = lease_only_summary(self.election.clone(), next.clone());
            self.feed.apply(&summary_to_push(summary).into());
        }
        *latest = Some(next);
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

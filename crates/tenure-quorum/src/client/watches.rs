//! A client's watches: sends their subscriptions and routes pushes to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::Arc,
    time::Duration,
};

use tenure_core::ByName;
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    time::Instant,
};

use super::{
    ClientError,
    connection::RequestSender,
    frame_numbers::SUBSCRIBE_NUMBER,
    watch::{Scope, Subscription, Watch, split_into_frames},
};
use crate::wire::{ClientFrame, ClientRequest, Interest, Push};

/// Delay before retrying when the send queue is full.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(100);

/// All watches of a client. A program may create and drop watches indefinitely, so neither the
/// client nor the node keeps state for dropped watches.
#[derive(Debug)]
pub(super) struct Watches {
    /// Keyed by subscription number.
    subscriptions: BTreeMap<u64, Subscription>,
    /// The watches that name an election.
    by_name: ByName<Vec<u64>>,
    /// The watches on each prefix.
    by_prefix: BTreeMap<String, Vec<u64>>,
    created_count: u64,
    /// Subscriptions not yet sent to the current node.
    unsent: BTreeSet<u64>,
    retry_at: Option<Instant>,
    /// The numbers of dropped watches.
    dropped_rx: UnboundedReceiver<u64>,
    dropped_tx: UnboundedSender<u64>,
}

impl Default for Watches {
    fn default() -> Self {
        let (dropped_tx, dropped_rx) = unbounded_channel();
        Self {
            subscriptions: BTreeMap::new(),
            by_name: ByName::default(),
            by_prefix: BTreeMap::new(),
            created_count: 0,
            unsent: BTreeSet::new(),
            retry_at: None,
            dropped_rx,
            dropped_tx,
        }
    }
}

impl Watches {
    pub(super) fn is_empty(&self) -> bool {
        self.subscriptions.is_empty()
    }

    pub(super) fn has_prefix_watches(&self) -> bool {
        !self.by_prefix.is_empty()
    }

    /// Adds a watch and queues its subscription. `outage_reason` is the reason for a current outage.
    pub(super) fn add(&mut self, scope: Scope, outage_reason: Option<&str>) -> Watch {
        self.created_count += 1;
        let number = SUBSCRIBE_NUMBER - self.created_count;
        for election in &scope.elections {
            let numbers = self.by_name.get_or_default(election);
            // An election may be named twice.
            if numbers.last() != Some(&number) {
                numbers.push(number);
            }
        }
        if let Some(prefix) = &scope.prefix {
            self.by_prefix.entry(prefix.clone()).or_default().push(number);
        }
        let (subscription, watch) = Subscription::new(scope, number, self.dropped_tx.clone());
        if let Some(reason) = outage_reason {
            subscription.report_outage(reason);
        }
        self.subscriptions.insert(number, subscription);
        self.unsent.insert(number);
        watch
    }

    /// Waits for a watch to be dropped, and returns its number. Cancel safe.
    pub(super) async fn next_dropped(&mut self) -> u64 {
        match self.dropped_rx.recv().await {
            Some(number) => number,
            // Unreachable: `self` holds a sender.
            None => pending().await,
        }
    }

    /// Removes a watch. Returns the unsubscribe requests for what no other watch needs.
    pub(super) fn remove(&mut self, number: u64) -> Vec<ClientRequest> {
        let Some(mut subscription) = self.subscriptions.remove(&number) else { return Vec::new() };
        self.unsent.remove(&number);
        let mut elections = std::mem::take(&mut subscription.scope.elections);
        elections.retain(|key| {
            self.by_name.get_mut(key).is_some_and(|numbers| remove_number(numbers, number))
        });
        for election in &elections {
            self.by_name.remove(election);
        }
        let prefix = subscription.scope.prefix.take();
        let prefix = prefix.filter(|key| {
            self.by_prefix.get_mut(key).is_some_and(|numbers| remove_number(numbers, number))
        });
        if let Some(prefix) = &prefix {
            self.by_prefix.remove(prefix);
        }
        if elections.is_empty() && prefix.is_none() {
            return Vec::new();
        }
        split_into_frames(&elections, prefix)
            .map(|(elections, prefix)| ClientRequest::Unsubscribe { elections, prefix })
            .collect()
    }

    /// Ends a watch that the node denied, with the reason as its last event. Returns unsubscribe
    /// requests: the node may have accepted part of the subscription, which would use up its limit.
    pub(super) fn on_denied(&mut self, number: u64, reason: &str) -> Vec<ClientRequest> {
        if let Some(subscription) = self.subscriptions.get(&number) {
            subscription.report_outage(reason);
        }
        self.remove(number)
    }

    /// Queues all subscriptions for the new node.
    pub(super) fn on_reconnect(&mut self) {
        self.unsent = self.subscriptions.keys().copied().collect();
        self.subscriptions.values().for_each(Subscription::on_reconnect);
    }

    /// Called once the node has sent a watch's initial state. A prefix watch may know elections that the node
    /// did not list, because the cluster has forgotten them. Returns subscriptions to those by name, so that
    /// the node pushes their state, and their last leaders are no longer shown.
    pub(super) fn on_subscribed(&self, number: u64) -> Vec<ClientRequest> {
        let subscription =
            self.subscriptions.get(&number).filter(|watch| watch.scope.prefix.is_some());
        let mut unlisted = subscription.map(Subscription::unlisted_elections).unwrap_or_default();
        unlisted.retain(|election| !self.by_name.contains(election));
        let frames =
            split_into_frames(&unlisted, None).filter(|(elections, _)| !elections.is_empty());
        let interest = Interest::Observes;
        frames
            .map(|(elections, prefix)| ClientRequest::Subscribe { elections, prefix, interest })
            .collect()
    }

    /// Sends the queued subscriptions until the send queue is full.
    pub(super) fn subscribe_pending(&mut self, sender: Option<&RequestSender>) {
        self.retry_at = None;
        let Some(sender) = sender else { return };
        while let Some(number) = self.unsent.pop_last() {
            let Some(subscription) = self.subscriptions.get(&number) else { continue };
            let send = |request| sender.send(ClientFrame { number, request });
            let result = subscription.scope.requests().try_for_each(send);
            match result {
                Ok(()) => {}
                Err(ClientError::Busy) => {
                    self.unsent.insert(number);
                    self.retry_at = Some(Instant::now() + BUSY_RETRY_DELAY);
                    return;
                }
                // The first request exceeds the frame limit, so nothing was sent.
                Err(error) => _ = self.on_denied(number, &error.to_string()),
            }
        }
    }

    /// When [`Watches::subscribe_pending`] must be called, at the latest.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Delivers a push once to each matching watch.
    pub(super) fn on_push(&self, push: &Arc<Push>) {
        let name = push.election.as_str();
        let by_name = self.by_name.get(&push.election).into_iter().flatten();
        let by_prefix = self.by_prefix.iter().filter(|(prefix, _)| name.starts_with(*prefix));
        let matching: BTreeSet<_> =
            by_name.chain(by_prefix.flat_map(|(_, numbers)| numbers)).collect();
        matching
            .into_iter()
            .filter_map(|number| self.subscriptions.get(number))
            .for_each(|watch| watch.on_push(push));
    }

    /// Notifies all watches that no node is reachable.
    pub(super) fn report_outage(&self, reason: &str) {
        self.subscriptions.values().for_each(|subscription| subscription.report_outage(reason));
    }
}

/// Removes `number`, and returns whether the list is now empty.
fn remove_number(numbers: &mut Vec<u64>, number: u64) -> bool {
    numbers.retain(|other| *other != number);
    numbers.is_empty()
}

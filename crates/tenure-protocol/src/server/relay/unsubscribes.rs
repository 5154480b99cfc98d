//! Unsubscribes at the voter from elections that no local client watches any more.
//!
//! Every keepalive revalidates the whole cache, because the voter pushes all changes. So the relay
//! must not cache an election for which the voter may stop pushing. A client that resubscribes
//! waits one round trip for the unsubscribe to complete; every push after that belongs to the new
//! subscription.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenure_core::{ElectionName, Moment};

use super::{MAX_ELECTIONS_PER_FRAME, Relay, TOO_MANY_REQUESTS};
use crate::{
    server::{FrameSink, subscriptions::UnwatchedScopes},
    wire::{ClientFrame, ClientRequest, Interest, Reply},
};

/// Maximum number of requests that wait for an unsubscribe.
const MAX_DEFERRED: usize = 1024;

/// Unsubscribe requests that the voter has not acknowledged yet.
#[derive(Debug, Default)]
pub(super) struct PendingUnsubscribes {
    /// Elections and prefix, keyed by request number.
    in_flight: BTreeMap<u64, (BTreeSet<ElectionName>, Option<String>)>,
    deferred: VecDeque<(u64, ClientFrame)>,
}

impl PendingUnsubscribes {
    /// Handles a response. Returns whether it was for an unsubscribe request.
    pub(super) fn acknowledge(&mut self, number: u64) -> bool {
        self.in_flight.remove(&number).is_some()
    }

    /// Called when the voter connection changes or is lost.
    pub(super) fn reset(&mut self) {
        self.in_flight.clear();
    }

    pub(super) fn into_deferred(self) -> impl Iterator<Item = (u64, ClientFrame)> {
        self.deferred.into_iter()
    }

    /// Whether a request overlaps a pending unsubscribe, or would overtake a deferred request of
    /// the same client.
    fn must_defer(&self, client: u64, request: &ClientRequest) -> bool {
        let has_deferred = || self.deferred.iter().any(|(other, _)| *other == client);
        match request {
            ClientRequest::Subscribe { elections, prefix, interest } => {
                *interest > Interest::Contends
                    && (has_deferred() || self.overlaps(elections, prefix.as_deref()))
            }
            ClientRequest::Unsubscribe { .. } => has_deferred(),
            _ => false,
        }
    }

    fn overlaps(&self, elections: &[ElectionName], prefix: Option<&str>) -> bool {
        self.in_flight.values().any(|(names, pending_prefix)| {
            let pending_prefix = pending_prefix.as_deref();
            let covers_name = |name: &ElectionName| {
                names.contains(name)
                    || pending_prefix.is_some_and(|pending| name.as_str().starts_with(pending))
            };
            let overlaps_prefix = |prefix: &str| {
                names.iter().any(|name| name.as_str().starts_with(prefix))
                    || pending_prefix.is_some_and(|pending| {
                        pending.starts_with(prefix) || prefix.starts_with(pending)
                    })
            };
            elections.iter().any(covers_name) || prefix.is_some_and(overlaps_prefix)
        })
    }
}

impl<O: FrameSink> Relay<O> {
    /// Returns the frame, unless it was deferred or rejected.
    pub(super) fn defer_if_needed(
        &mut self,
        client: u64,
        frame: ClientFrame,
    ) -> Option<ClientFrame> {
        if !self.unsubscribes.must_defer(client, &frame.request) {
            return Some(frame);
        }
        if self.unsubscribes.deferred.len() < MAX_DEFERRED {
            self.unsubscribes.deferred.push_back((client, frame));
        } else {
            let reason = String::from(TOO_MANY_REQUESTS);
            self.respond(client, frame.number, Reply::Unavailable { why: reason });
        }
        None
    }

    /// Processes the deferred requests again.
    pub(super) fn process_deferred(&mut self, now: Moment) {
        for (client, frame) in std::mem::take(&mut self.unsubscribes.deferred) {
            self.on_request(client, frame, now);
        }
    }

    /// Evicts elections and prefixes that have lost their last watcher, and unsubscribes from them.
    pub(super) fn unsubscribe(&mut self, unwatched: UnwatchedScopes) {
        self.cache.evict_unwatched(&unwatched, |election| {
            self.registry.subscriptions.is_observed(election)
        });
        if !self.cache.has_voter() {
            return;
        }
        let UnwatchedScopes { elections, prefixes } = unwatched;
        // The voter may know only of the observer subscription, and would stop notifying the
        // contenders too. So subscribe them explicitly first.
        let contended_elections =
            elections.iter().filter(|name| self.registry.subscriptions.is_contended(name));
        let contended_elections: Vec<_> = contended_elections.cloned().collect();
        for names in contended_elections.chunks(MAX_ELECTIONS_PER_FRAME) {
            let elections = names.to_vec();
            let interest = Interest::Contends;
            self.send_once(ClientRequest::Subscribe { elections, prefix: None, interest });
        }
        let by_name = elections.chunks(MAX_ELECTIONS_PER_FRAME).map(|names| (names.to_vec(), None));
        let by_prefix = prefixes.into_iter().map(|prefix| (Vec::new(), Some(prefix)));
        for (elections, prefix) in by_name.chain(by_prefix) {
            let scope = (elections.iter().cloned().collect(), prefix.clone());
            let number = self.send_once(ClientRequest::Unsubscribe { elections, prefix });
            self.unsubscribes.in_flight.insert(number, scope);
        }
    }
}

//! A node's clients: their subscriptions and pending notifications.
//!
//! One rule stops an evicted leader from continuing. Every change to an election queues a
//! **notification** for each client that contends in it, and so does a client starting to contend
//! through this node. The notification holds the election's state, and a later one replaces it.
//! Notifications are sent as soon as the node's view is current, and **always before a response
//! that confirms leadership**: a renewal, a confirmation, or the outcome of a campaign.
//!
//! Watchers depend on no lease. They receive changes immediately while they keep up, and from their
//! [`Backlog`] otherwise.
//!
//! **Invariant:** a contending client has either been sent this node's state of its election, or
//! has a pending notification.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    ByName, ElectionName, Incarnation, Moment, NodeId, candidate::HolderStatus, ledger::Outcome,
};

use super::{
    MAX_ELECTIONS_PER_FRAME,
    backlog::{Backlog, BacklogEntry},
    subscriptions::{Subscriptions, UnwatchedScopes},
    voter_addresses::VoterAddresses,
};
use crate::wire::{Interest, NodeFrame, Push, Reply};

/// Maximum number of elections pushed to a watcher at once.
pub(super) const MAX_BURST: usize = 1024;

/// Sends frames to clients. The frames of one client arrive in call order.
pub trait FrameSink {
    /// Sends a frame to a client.
    fn send(&mut self, client: u64, frame: NodeFrame);

    /// Sends the same push to several clients.
    fn push(&mut self, clients: &[u64], push: Push) {
        for client in clients {
            self.send(*client, NodeFrame::Push(Box::new(push.clone())));
        }
    }

    /// Flushes a client's frames immediately, ahead of other clients, because it is the next
    /// leader.
    fn hurry(&mut self, _client: u64) {}

    /// Whether a client has many unread frames.
    fn is_busy(&self, _client: u64) -> bool {
        false
    }
}

/// Collects the frames, each with its client.
impl FrameSink for Vec<(u64, NodeFrame)> {
    fn send(&mut self, client: u64, frame: NodeFrame) {
        Vec::push(self, (client, frame));
    }
}

/// This node's current view of the elections.
pub(super) trait ElectionViews {
    /// Builds a push with the state of one election; `None` while this node has no information
    /// about it.
    fn push(&self, election: &ElectionName) -> Option<Push>;

    fn count(&self) -> usize;

    /// The election at this index. The order changes only when an election is removed.
    fn nth(&self, nth: usize) -> Option<&ElectionName>;
}

/// When notifications and pushes are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    Now,
    /// A notification waits for a confirming response; a push goes to the backlog.
    Later,
}

/// A connected client.
#[derive(Debug, Clone)]
pub(super) struct Client {
    pub(super) process: Incarnation,
    /// Set for a relay, which acts for the processes behind it. A relay treats its cache as current
    /// whenever its sessions are renewed, so changes for it must never wait in the backlog.
    pub(super) relay: Option<NodeId>,
    notifications: ByName<HolderStatus>,
}

/// The clients of one node. A relay that is promoted passes its registry on to its `Voter`.
#[derive(Debug, Clone)]
pub struct ClientRegistry<O> {
    sink: O,
    clients: BTreeMap<u64, Client>,
    pub(super) subscriptions: Subscriptions,
    /// Clients whose notifications are sent with the next flush.
    due_clients: BTreeSet<u64>,
    /// Clients with deferred notifications.
    deferred_clients: BTreeSet<u64>,
    backlog: Backlog,
    voter_addresses: VoterAddresses,
}

impl<O: FrameSink> ClientRegistry<O> {
    /// Creates an empty registry.
    pub fn new(sink: O) -> Self {
        Self {
            sink,
            clients: BTreeMap::new(),
            subscriptions: Subscriptions::default(),
            due_clients: BTreeSet::new(),
            deferred_clients: BTreeSet::new(),
            backlog: Backlog::default(),
            voter_addresses: VoterAddresses::default(),
        }
    }

    pub(super) fn sink(&mut self) -> &mut O {
        &mut self.sink
    }

    pub(super) fn add(&mut self, client: u64, process: Incarnation, relay: Option<NodeId>) {
        self.clients.insert(client, Client { process, relay, notifications: ByName::default() });
    }

    /// Removes a client. Returns the elections and prefixes that no longer have a watcher.
    pub(super) fn remove(&mut self, client: u64) -> UnwatchedScopes {
        self.clients.remove(&client);
        self.due_clients.remove(&client);
        self.deferred_clients.remove(&client);
        self.backlog.remove_client(client);
        self.voter_addresses.remove_client(client);
        self.subscriptions.remove_client(client)
    }

    pub(super) fn client(&self, client: u64) -> Option<&Client> {
        self.clients.get(&client)
    }

    pub(super) fn clients(&self) -> impl ExactSizeIterator<Item = &Client> {
        self.clients.values()
    }

    pub(super) fn is_relay(&self, client: u64) -> bool {
        self.client(client).is_some_and(|client| client.relay.is_some())
    }

    // Contenders

    /// Queues a notification of an election's state ([`HolderStatus`]) for a client.
    pub(super) fn notify(
        &mut self,
        client: u64,
        election: &ElectionName,
        state: &HolderStatus,
        urgency: Urgency,
    ) {
        let Some(Client { notifications, .. }) = self.clients.get_mut(&client) else { return };
        // Keep the newer state: a relay may have moved to a voter that lags behind its previous
        // voter.
        if notifications.get(election).is_none_or(|pending| pending.revision <= state.revision) {
            notifications.insert(election.clone(), state.clone());
        }
        match urgency {
            Urgency::Now => self.due_clients.insert(client),
            Urgency::Later => self.deferred_clients.insert(client),
        };
    }

    /// Queues a notification for every client that contends in the election.
    pub(super) fn notify_contenders(
        &mut self,
        election: &ElectionName,
        state: &HolderStatus,
        urgency: Urgency,
    ) {
        for client in self.subscriptions.contenders(election) {
            self.notify(client, election, state, urgency);
        }
    }

    /// Schedules the deferred notifications for the next flush, once the node's view is current.
    pub(super) fn release_notifications(&mut self) {
        self.due_clients.append(&mut self.deferred_clients);
    }

    /// Sends a client's pending notifications.
    pub(super) fn send_notifications(&mut self, client: u64) {
        let entry = self.clients.get_mut(&client).filter(|client| !client.notifications.is_empty());
        let Some(notifications) = entry.map(|client| std::mem::take(&mut client.notifications))
        else {
            return;
        };
        let mut notifications =
            notifications.iter().map(|(election, state)| (election.clone(), state.clone()));
        while notifications.len() > 0 {
            let contests = notifications.by_ref().take(MAX_ELECTIONS_PER_FRAME).collect();
            self.sink.send(client, NodeFrame::Contests(contests));
        }
    }

    /// Sends the notifications that are due.
    pub(super) fn flush(&mut self) {
        for client in std::mem::take(&mut self.due_clients) {
            self.send_notifications(client);
        }
    }

    // Responses

    /// Sends a response, after all updates that it implicitly confirms.
    pub(super) fn respond(&mut self, client: u64, number: u64, reply: Reply) {
        let confirms_views = matches!(reply, Reply::Subscribed | Reply::Confirmed);
        let reply = if confirms_views {
            self.backlog.defer_response(client, number, reply)
        } else {
            Some(reply)
        };
        if let Some(reply) = reply {
            self.send_response(client, number, reply);
        }
    }

    fn send_response(&mut self, client: u64, number: u64, reply: Reply) {
        if self.due_clients.remove(&client) || confirms_leadership(&reply) {
            self.send_notifications(client);
        }
        debug_assert!(
            !confirms_leadership(&reply)
                || self.client(client).is_none_or(|client| client.notifications.is_empty()),
            "no notification is pending when leadership is confirmed"
        );
        if self.clients.contains_key(&client) {
            self.sink.send(client, NodeFrame::Answer { number, reply });
        }
    }

    /// Subscribes a client to changes of the addresses of the nodes that keep the log.
    pub(super) fn subscribe_voters(&mut self, client: u64, number: u64) {
        self.voter_addresses.subscribe(client, number);
    }

    /// Updates the addresses of the nodes that keep the log.
    pub(super) fn update_voters(&mut self, addresses: &[String]) {
        for (client, number, reply) in self.voter_addresses.update(addresses) {
            self.respond(client, number, reply);
        }
    }

    // Watchers

    /// Pushes an election to its watchers. Only clients with [`Interest::Records`] (recorders)
    /// receive the events. A watcher that cannot receive the push now gets the then-current state
    /// later, from the backlog.
    pub(super) fn publish(
        &mut self,
        election: &ElectionName,
        min_interest: Interest,
        urgency: Urgency,
        push: impl FnOnce() -> Option<Push>,
    ) {
        let mut observers = Vec::new();
        let mut recorders = Vec::new();
        for (client, interest) in self.subscriptions.watchers(election) {
            match interest {
                _ if interest < min_interest => {}
                _ if !self.should_push_now(client, urgency) => self.backlog.add(client, election),
                Interest::Records => recorders.push(client),
                _ => observers.push(client),
            }
        }
        let has_recipients = !observers.is_empty() || !recorders.is_empty();
        let Some(mut push) = has_recipients.then(push).flatten() else { return };
        let events = std::mem::take(&mut push.events);
        if !recorders.is_empty() {
            self.sink.push(&recorders, Push { events, ..push.clone() });
        }
        if !observers.is_empty() {
            self.sink.push(&observers, push);
        }
    }

    /// A client whose backlog is full gets every push directly. If it still does not read, its
    /// connection overflows and is closed, and the client lists the elections again after
    /// reconnecting.
    fn should_push_now(&self, client: u64, urgency: Urgency) -> bool {
        self.is_relay(client)
            || (urgency == Urgency::Now && !self.sink.is_busy(client))
            || !self.backlog.has_room(client)
    }

    /// Whether a client watches this election by name, or has it in its backlog.
    pub(super) fn is_needed(&self, election: &ElectionName) -> bool {
        self.subscriptions.is_watched(election) || self.backlog.contains(election)
    }

    /// Pushes an election to one watcher.
    pub(super) fn publish_to(
        &mut self,
        client: u64,
        election: &ElectionName,
        views: &impl ElectionViews,
    ) {
        if !self.should_push_now(client, Urgency::Now) {
            self.backlog.add(client, election);
        } else if let Some(push) = views.push(election) {
            self.sink.push(&[client], push);
        }
    }

    /// Pushes all elections with this prefix to one watcher.
    pub(super) fn publish_prefix(&mut self, client: u64, prefix: &str, views: &impl ElectionViews) {
        if views.count() > MAX_BURST && !self.is_relay(client) {
            return self.backlog.add_all(client, views.count());
        }
        let all = (0..views.count()).filter_map(|nth| views.nth(nth));
        let mut matching: Vec<_> = all.filter(|name| name.as_str().starts_with(prefix)).collect();
        matching.sort_unstable();
        for election in matching {
            self.publish_to(client, election, views);
        }
    }

    /// Pushes every watched election to its watchers. Used when any election may have changed.
    pub(super) fn publish_all(&mut self, views: &impl ElectionViews) {
        for election in self.subscriptions.watched_by_name() {
            self.publish(&election, Interest::Observes, Urgency::Now, || views.push(&election));
        }
        for (client, prefix) in self.subscriptions.watched_by_prefix() {
            self.publish_prefix(client, &prefix, views);
        }
    }

    /// Notifies all watchers that this node's view has become current or stale. With many elections, this
    /// goes through the backlog, since a burst could overload a node that has only just recovered. That is
    /// safe even for a relay, because no election has changed.
    pub(super) fn publish_freshness(&mut self, views: &impl ElectionViews) {
        let by_name = self.subscriptions.watched_by_name();
        if views.count().max(by_name.len()) <= MAX_BURST {
            return self.publish_all(views);
        }
        for election in by_name {
            for (client, _) in self.subscriptions.watchers(&election) {
                self.backlog.add(client, &election);
            }
        }
        for (client, _) in self.subscriptions.watched_by_prefix() {
            self.backlog.add_all(client, views.count());
        }
    }

    /// Sends the next backlog batch, if one is due, to the clients that are reading.
    pub(super) fn drain_backlog(&mut self, views: &impl ElectionViews, now: Moment) {
        let Some(mut batch) = self.backlog.begin_batch(now) else { return };
        for client in self.backlog.round_robin() {
            while batch.has_room()
                && !self.sink.is_busy(client)
                && let Some(entry) = self.backlog.take(client)
            {
                let election = match &entry {
                    BacklogEntry::Election(election) => Some(election),
                    BacklogEntry::ElectionAt(nth) => views.nth(*nth),
                    BacklogEntry::Response(number, reply) => {
                        self.send_response(client, *number, reply.clone());
                        None
                    }
                };
                // The client may have unsubscribed from this election, or never have watched it.
                let watched = election.filter(|name| self.subscriptions.watches(client, name));
                let push = watched.and_then(|election| views.push(election));
                batch.record_scan(push.is_some());
                if let Some(push) = push {
                    self.sink.push(&[client], push);
                }
            }
        }
        self.backlog.end_batch(&batch, now);
    }

    /// Reports that the frames of the last batch have been written.
    pub(super) fn on_flushed(&mut self, now: Moment) {
        self.backlog.on_flushed(now);
    }

    /// When [`ClientRegistry::drain_backlog`] next has work to do.
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.backlog.next_deadline()
    }
}

/// Whether a contender may start or continue to lead because of this response.
fn confirms_leadership(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Renewed
            | Reply::Alive { .. }
            | Reply::Confirmed
            | Reply::Outcome(Outcome::Leading { .. } | Outcome::Waiting { .. })
    )
}

#[cfg(test)]
mod tests {
    use tenure_core::{Observation, Revision, View, ledger::MAX_ELECTIONS};

    use super::*;

    /// Counts the frames for a client that reads none.
    struct StalledSink(usize);

    impl FrameSink for StalledSink {
        fn send(&mut self, _: u64, _: NodeFrame) {
            self.0 += 1;
        }

        fn is_busy(&self, _: u64) -> bool {
            true
        }
    }

    /// Regression: the backlog of a stopped watcher kept the name of every election that came and went.
    #[test]
    fn full_backlog_overflows_to_the_connection() {
        let mut registry = ClientRegistry::new(StalledSink(0));
        registry.add(1, Incarnation::from_random(1), None);
        registry.subscriptions.subscribe_prefix(1, String::new(), Interest::Observes);
        let view = View::Vacant;
        let revision = Revision::new(1);
        let age = core::time::Duration::ZERO;
        let observation = Observation { view, revision, age, reason: None };
        for nth in 0..MAX_ELECTIONS + 7 {
            let election = ElectionName::new(format!("job-{nth}")).unwrap();
            let push = || Some(Push::of(election.clone(), observation.clone()));
            registry.publish(&election, Interest::Observes, Urgency::Now, push);
        }
        assert_eq!(registry.sink.0, 7);
    }
}

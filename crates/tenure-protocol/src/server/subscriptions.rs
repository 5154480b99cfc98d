//! Tracks which clients subscribe to which elections.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use tenure_core::{ByName, ElectionName, SessionId, ledger::MAX_ELECTIONS};

use crate::wire::Interest;

/// Maximum number of prefixes per client. Each is compared with every change.
const MAX_PREFIXES: usize = 64;

/// The target of a subscription.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) elections: &'a [ElectionName],
    pub(super) prefix: Option<&'a str>,
}

impl<'a> Scope<'a> {
    pub(super) fn of(election: &'a ElectionName) -> Self {
        Self { elections: slice::from_ref(election), prefix: None }
    }
}

/// In `Subscriber::contending_session`: the client does not contend.
const NO_SESSION: u32 = 0;
/// The client contends with several sessions, or this node cannot tell with which. The withdrawal of one
/// session then does not end the subscription.
const ANY_SESSION: u32 = u32::MAX;

/// A client's subscription to one election by name. Kept small, because there may be very many.
#[derive(Debug, Clone, Copy)]
struct Subscriber {
    client: u64,
    /// The number of the session with which the client's process contends.
    contending_session: u32,
    /// Whether the client observes or records the election, if it does either.
    watch_interest: Option<Interest>,
}

impl Subscriber {
    fn interest(&self) -> Option<Interest> {
        self.watch_interest
            .or((self.contending_session != NO_SESSION).then_some(Interest::Contends))
    }
}

/// The subscriptions of one client.
#[derive(Debug, Clone, Default)]
struct ClientSubscriptions {
    elections: BTreeSet<ElectionName>,
    prefixes: BTreeMap<String, Interest>,
}

/// Elections and prefixes that have lost their last observer or recorder.
#[derive(Debug, Default)]
pub(super) struct UnwatchedScopes {
    pub(super) elections: Vec<ElectionName>,
    pub(super) prefixes: Vec<String>,
}

/// All subscriptions, indexed by client and by election.
#[derive(Debug, Clone, Default)]
pub(super) struct Subscriptions {
    clients: BTreeMap<u64, ClientSubscriptions>,
    /// Sorted by client; usually short.
    subscribers: ByName<Vec<Subscriber>>,
    /// Clients with at least one prefix subscription.
    by_prefix: BTreeSet<u64>,
}

impl Subscriptions {
    /// Checks that a subscription stays within the per-client limits. No client needs to name more
    /// elections than can exist.
    pub(super) fn check_limits(&self, client: u64, scope: &Scope<'_>) -> Result<(), String> {
        let empty = ClientSubscriptions::default();
        let subscribed = self.clients.get(&client).unwrap_or(&empty);
        let existing_count = subscribed.elections.len();
        let requested_count = scope.elections.len();
        if existing_count + requested_count > MAX_ELECTIONS {
            // A client at the limit may repeat existing subscriptions.
            let new: BTreeSet<_> = scope.elections.iter().collect();
            let new = new.into_iter().filter(|name| !subscribed.elections.contains(*name)).count();
            if existing_count + new > MAX_ELECTIONS {
                return Err(format!(
                    "one client may follow {MAX_ELECTIONS} elections by their names: follow a \
                     prefix, or use another connection"
                ));
            }
        }
        let Some(prefix) = scope.prefix else { return Ok(()) };
        if prefix.len() > ElectionName::MAX_BYTES {
            let max_len = ElectionName::MAX_BYTES;
            return Err(format!("the prefix exceeds the maximum name length of {max_len} bytes"));
        }
        if subscribed.prefixes.len() >= MAX_PREFIXES && !subscribed.prefixes.contains_key(prefix) {
            return Err(format!(
                "one client may follow {MAX_PREFIXES} prefixes: follow a shorter one, or use another \
                 connection"
            ));
        }
        Ok(())
    }

    pub(super) fn subscribe(&mut self, client: u64, election: ElectionName, interest: Interest) {
        self.update(client, election, |subscriber| match interest {
            Interest::Contends => subscriber.contending_session = ANY_SESSION,
            watches => subscriber.watch_interest = subscriber.watch_interest.max(Some(watches)),
        });
    }

    /// Records that a client contends under this session of its own process.
    pub(super) fn contend(&mut self, client: u64, election: ElectionName, session: SessionId) {
        self.update(client, election, |subscriber| {
            let is_only_session =
                [NO_SESSION, session.number].contains(&subscriber.contending_session);
            subscriber.contending_session =
                if is_only_session { session.number } else { ANY_SESSION };
        });
    }

    /// Records that a client no longer contends under this session.
    pub(super) fn withdraw(&mut self, client: u64, election: &ElectionName, session: SessionId) {
        self.downgrade(client, election, |subscriber| {
            if subscriber.contending_session == session.number {
                subscriber.contending_session = NO_SESSION;
            }
        });
    }

    /// Removes all contenders of an election.
    pub(super) fn remove_contenders(&mut self, election: &ElectionName) {
        for client in self.contenders(election) {
            self.downgrade(client, election, |subscriber| {
                subscriber.contending_session = NO_SESSION;
            });
        }
    }

    /// Stops watching these elections and this prefix for a client. Returns those left without a
    /// watcher.
    pub(super) fn unwatch(
        &mut self,
        client: u64,
        elections: &[ElectionName],
        prefix: Option<&str>,
    ) -> UnwatchedScopes {
        let mut unwatched = UnwatchedScopes::default();
        for election in elections {
            let is_watched = self.is_watched(election);
            self.downgrade(client, election, |subscriber| subscriber.watch_interest = None);
            if is_watched && !self.is_watched(election) {
                unwatched.elections.push(election.clone());
            }
        }
        if let (Some(prefix), Some(subscribed)) = (prefix, self.clients.get_mut(&client)) {
            let removed = subscribed.prefixes.remove_entry(prefix);
            if subscribed.prefixes.is_empty() {
                self.by_prefix.remove(&client);
            }
            let removed = removed.map(|(prefix, _)| prefix);
            unwatched.prefixes.extend(removed.filter(|prefix| !self.has_prefix(prefix)));
        }
        unwatched
    }

    /// Whether a client observes or records this election by its name.
    pub(super) fn is_watched(&self, election: &ElectionName) -> bool {
        let mut subscribers = self.subscribers.get(election).into_iter().flatten();
        subscribers.any(|subscriber| subscriber.watch_interest.is_some())
    }

    /// Whether any client contends in this election.
    pub(super) fn is_contended(&self, election: &ElectionName) -> bool {
        let mut subscribers = self.subscribers.get(election).into_iter().flatten();
        subscribers.any(|subscriber| subscriber.contending_session != NO_SESSION)
    }

    /// Whether any client subscribes to exactly this prefix.
    fn has_prefix(&self, prefix: &str) -> bool {
        let mut subscribed = self.by_prefix.iter().filter_map(|client| self.clients.get(client));
        subscribed.any(|entry| entry.prefixes.contains_key(prefix))
    }

    /// Whether any client observes or records this election, by name or by prefix.
    pub(super) fn is_observed(&self, election: &ElectionName) -> bool {
        !self.watchers(election).is_empty()
    }

    /// Creates or updates a client's subscription to an election.
    fn update(
        &mut self,
        client: u64,
        election: ElectionName,
        update: impl FnOnce(&mut Subscriber),
    ) {
        let subscribers = self.subscribers.get_or_default(&election);
        let index = match subscribers.binary_search_by_key(&client, |subscriber| subscriber.client)
        {
            Ok(index) => index,
            Err(index) => {
                subscribers.insert(
                    index,
                    Subscriber { client, contending_session: NO_SESSION, watch_interest: None },
                );
                index
            }
        };
        update(&mut subscribers[index]);
        self.clients.entry(client).or_default().elections.insert(election);
    }

    /// Like [`Self::update`], but only for an existing subscription, which is removed if no
    /// interest remains.
    fn downgrade(
        &mut self,
        client: u64,
        election: &ElectionName,
        update: impl FnOnce(&mut Subscriber),
    ) {
        let Some(subscribers) = self.subscribers.get_mut(election) else { return };
        let found = subscribers.binary_search_by_key(&client, |subscriber| subscriber.client);
        let Ok(index) = found else { return };
        update(&mut subscribers[index]);
        if subscribers[index].interest().is_some() {
            return;
        }
        subscribers.remove(index);
        if subscribers.is_empty() {
            self.subscribers.remove(election);
        }
        debug_assert!(
            self.clients.get(&client).is_some_and(|entry| entry.elections.contains(election)),
            "every subscription is indexed by its client"
        );
        if let Some(subscribed) = self.clients.get_mut(&client) {
            subscribed.elections.remove(election);
        }
    }

    /// Subscribes a client to a prefix, at least as an observer: a push includes everything that a
    /// contender needs.
    pub(super) fn subscribe_prefix(&mut self, client: u64, prefix: String, interest: Interest) {
        let interest = interest.max(Interest::Observes);
        self.by_prefix.insert(client);
        let prefixes = &mut self.clients.entry(client).or_default().prefixes;
        let current = prefixes.entry(prefix).or_insert(interest);
        *current = interest.max(*current);
    }

    /// Whether a client observes or records an election.
    pub(super) fn watches(&self, client: u64, election: &ElectionName) -> bool {
        let mut prefixes =
            self.clients.get(&client).into_iter().flat_map(|entry| entry.prefixes.keys());
        prefixes.any(|prefix| election.as_str().starts_with(prefix))
            || self
                .subscriber(client, election)
                .is_some_and(|subscriber| subscriber.watch_interest.is_some())
    }

    /// Whether a client contends in an election, regardless of whether it also watches it.
    pub(super) fn contends(&self, client: u64, election: &ElectionName) -> bool {
        self.subscriber(client, election)
            .is_some_and(|subscriber| subscriber.contending_session != NO_SESSION)
    }

    fn subscriber(&self, client: u64, election: &ElectionName) -> Option<&Subscriber> {
        let subscribers = self.subscribers.get(election)?;
        let index =
            subscribers.binary_search_by_key(&client, |subscriber| subscriber.client).ok()?;
        subscribers.get(index)
    }

    /// Removes a client. Returns the elections and prefixes left without a watcher.
    pub(super) fn remove_client(&mut self, client: u64) -> UnwatchedScopes {
        self.by_prefix.remove(&client);
        let ClientSubscriptions { elections, prefixes } =
            self.clients.remove(&client).unwrap_or_default();
        let mut unwatched = UnwatchedScopes::default();
        for election in elections {
            debug_assert!(
                self.subscriber(client, &election).is_some(),
                "every subscription is indexed by its election"
            );
            let is_watched = self.is_watched(&election);
            if let Some(subscribers) = self.subscribers.get_mut(&election) {
                subscribers.retain(|subscriber| subscriber.client != client);
                if subscribers.is_empty() {
                    self.subscribers.remove(&election);
                }
            }
            if is_watched && !self.is_watched(&election) {
                unwatched.elections.push(election);
            }
        }
        let prefixes = prefixes.into_keys().filter(|prefix| !self.has_prefix(prefix));
        unwatched.prefixes.extend(prefixes);
        unwatched
    }

    /// The clients that contend in an election.
    pub(super) fn contenders(&self, election: &ElectionName) -> Vec<u64> {
        let all = self.subscribers.get(election).into_iter().flatten();
        all.filter(|subscriber| subscriber.contending_session != NO_SESSION)
            .map(|subscriber| subscriber.client)
            .collect()
    }

    /// The clients that observe or record an election, each once.
    pub(super) fn watchers(&self, election: &ElectionName) -> Vec<(u64, Interest)> {
        let by_name = self.subscribers.get(election).into_iter().flatten();
        let by_name =
            by_name.filter_map(|subscriber| Some((subscriber.client, subscriber.watch_interest?)));
        let mut subscribers: Vec<_> = by_name.collect();
        for client in &self.by_prefix {
            debug_assert!(
                self.clients.contains_key(client),
                "`by_prefix` indexes only known clients"
            );
            let Some(subscribed) = self.clients.get(client) else { continue };
            let prefixes = subscribed.prefixes.iter();
            let matching = prefixes.filter(|(prefix, _)| election.as_str().starts_with(*prefix));
            if let Some(interest) = matching.map(|(_, interest)| *interest).max() {
                insert_watcher(&mut subscribers, *client, interest);
            }
        }
        subscribers
    }

    /// Elections subscribed to by name, each with the highest interest.
    pub(super) fn elections(&self) -> impl Iterator<Item = (&ElectionName, Interest)> {
        let interest =
            |subscribers: &[Subscriber]| subscribers.iter().filter_map(Subscriber::interest).max();
        self.subscribers.iter().filter_map(move |(name, all)| Some((name, interest(all)?)))
    }

    /// Elections in which a client contends.
    pub(super) fn contended(&self) -> Vec<ElectionName> {
        self.elections_where(|subscriber| subscriber.contending_session != NO_SESSION)
    }

    /// Elections that a client observes or records by their name.
    pub(super) fn watched_by_name(&self) -> Vec<ElectionName> {
        self.elections_where(|subscriber| subscriber.watch_interest.is_some())
    }

    fn elections_where(&self, predicate: impl Fn(&Subscriber) -> bool) -> Vec<ElectionName> {
        let matching = self.subscribers.iter().filter(|(_, all)| all.iter().any(&predicate));
        matching.map(|(election, _)| election.clone()).collect()
    }

    /// All prefix subscriptions, with their clients.
    pub(super) fn watched_by_prefix(&self) -> Vec<(u64, String)> {
        let subscribed =
            self.by_prefix.iter().filter_map(|client| self.clients.get_key_value(client));
        let prefixes = subscribed.flat_map(|(client, subscribed)| {
            subscribed.prefixes.keys().map(|prefix| (*client, prefix.clone()))
        });
        prefixes.collect()
    }

    /// Subscribed prefixes, each with the highest interest.
    pub(super) fn prefixes(&self) -> BTreeMap<&str, Interest> {
        let mut all = BTreeMap::new();
        for client in &self.by_prefix {
            for (prefix, interest) in
                self.clients.get(client).iter().flat_map(|entry| &entry.prefixes)
            {
                let current = all.entry(prefix.as_str()).or_insert(*interest);
                *current = (*interest).max(*current);
            }
        }
        all
    }
}

fn insert_watcher(subscribers: &mut Vec<(u64, Interest)>, client: u64, interest: Interest) {
    match subscribers.binary_search_by_key(&client, |(subscriber, _)| *subscriber) {
        Ok(index) => subscribers[index].1 = interest.max(subscribers[index].1),
        Err(index) => subscribers.insert(index, (client, interest)),
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::Incarnation;

    use super::*;

    fn names(from: usize, count: usize) -> Vec<ElectionName> {
        (from..from + count)
            .map(|number| ElectionName::new(format!("e{number}")).unwrap())
            .collect()
    }

    #[test]
    fn client_can_subscribe_to_at_most_max_elections() {
        let mut subscriptions = Subscriptions::default();
        let all = names(0, MAX_ELECTIONS);
        let scope = |elections| Scope { elections, prefix: None };
        assert_eq!(subscriptions.check_limits(1, &scope(&all)), Ok(()));
        for name in all.clone() {
            subscriptions.subscribe(1, name, Interest::Observes);
        }
        // Repeat the request, as after a timeout.
        assert_eq!(subscriptions.check_limits(1, &scope(&all)), Ok(()));
        let extra_election = names(MAX_ELECTIONS, 1);
        let error = subscriptions.check_limits(1, &scope(&extra_election)).unwrap_err();
        assert!(error.contains("200000") && error.contains("prefix"), "{error}");
        assert_eq!(subscriptions.check_limits(2, &scope(&extra_election)), Ok(()));
        // Elections that a client no longer watches, or no longer contends for, make room.
        subscriptions.unwatch(1, &all[1..], None);
        assert_eq!(subscriptions.check_limits(1, &scope(&all[1..])), Ok(()));
        for name in &all[1..] {
            subscriptions.subscribe(1, name.clone(), Interest::Contends);
        }
        assert!(subscriptions.check_limits(1, &scope(&extra_election)).is_err());
        subscriptions.remove_contenders(&all[1]);
        assert_eq!(subscriptions.check_limits(1, &scope(&extra_election)), Ok(()));
        subscriptions.remove_client(1);
        assert!(subscriptions.subscribers.is_empty());
    }

    #[test]
    fn watching_and_contending_end_independently() {
        let mut subscriptions = Subscriptions::default();
        let name = names(0, 1).remove(0);
        let other_watchers = [(2_u64, Interest::Observes)];
        let session = |number| SessionId { process: Incarnation::from_random(1), number };
        subscriptions.subscribe(2, name.clone(), Interest::Observes);
        subscriptions.subscribe(1, name.clone(), Interest::Records);
        subscriptions.contend(1, name.clone(), session(1));
        assert_eq!(subscriptions.watchers(&name), [(1, Interest::Records), other_watchers[0]]);
        subscriptions.unwatch(1, slice::from_ref(&name), None);
        assert_eq!(subscriptions.watchers(&name), other_watchers);
        assert_eq!(subscriptions.contenders(&name), [1]);
        // With two contending sessions, withdrawing one must not unsubscribe the other.
        subscriptions.withdraw(1, &name, session(2));
        assert!(subscriptions.contends(1, &name));
        subscriptions.contend(1, name.clone(), session(2));
        subscriptions.withdraw(1, &name, session(2));
        assert!(subscriptions.contends(1, &name));
        subscriptions.remove_contenders(&name);
        assert_eq!(subscriptions.watchers(&name), other_watchers);
        assert_eq!(subscriptions.contenders(&name), []);
    }

    #[test]
    fn prefix_count_and_length_are_limited() {
        let mut subscriptions = Subscriptions::default();
        let check_prefix = |subscriptions: &Subscriptions, prefix: &str| {
            subscriptions.check_limits(1, &Scope { elections: &[], prefix: Some(prefix) })
        };
        assert!(check_prefix(&subscriptions, &"x".repeat(256)).is_err());
        for number in 0..MAX_PREFIXES {
            let prefix = format!("p{number}/");
            assert_eq!(check_prefix(&subscriptions, &prefix), Ok(()));
            subscriptions.subscribe_prefix(1, prefix, Interest::Observes);
        }
        assert_eq!(check_prefix(&subscriptions, "p7/"), Ok(()));
        assert!(check_prefix(&subscriptions, "q/").is_err());
        assert_eq!(subscriptions.prefixes().len(), MAX_PREFIXES);
        subscriptions.unwatch(1, &[], Some("p7/"));
        assert_eq!(check_prefix(&subscriptions, "q/"), Ok(()));
        subscriptions.remove_client(1);
        assert!(subscriptions.prefixes().is_empty());
    }
}

//! Which client follows which elections.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use tenure_core::{ByName, ElectionName, SessionId, ledger::MAX_ELECTIONS};

use crate::wire::Interest;

/// Beginnings of names that one client may follow. Each is compared with every change.
const PREFIXES: usize = 64;

/// What a client wants to follow.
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

/// [`Follower::contends`] of a client that does not, and of one for which this node cannot tell which of
/// its sessions do.
const NOBODY: u32 = 0;
const SOMEBODY: u32 = u32::MAX;

/// A client that follows an election by its name, and why. There may be very many.
#[derive(Debug, Clone, Copy)]
struct Follower {
    client: u64,
    /// The number of the session of its process that contends.
    contends: u32,
    /// Whether the client observes or records the election, if it does either.
    watches: Option<Interest>,
}

impl Follower {
    fn interest(&self) -> Option<Interest> {
        self.watches.or((self.contends != NOBODY).then_some(Interest::Contends))
    }
}

/// Elections that one client follows.
#[derive(Debug, Default)]
struct Interests {
    elections: BTreeSet<ElectionName>,
    prefixes: BTreeMap<String, Interest>,
}

/// What the last client has ceased to observe or record, by the name or the beginning of the name.
#[derive(Debug, Default)]
pub(super) struct Leftovers {
    pub(super) elections: Vec<ElectionName>,
    pub(super) prefixes: Vec<String>,
}

/// Clients by what they follow.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    clients: BTreeMap<u64, Interests>,
    /// In the order of the clients; as a rule there are few.
    followers: ByName<Vec<Follower>>,
    /// Clients that follow at least one prefix.
    by_prefix: BTreeSet<u64>,
}

impl Subscriptions {
    /// Whether a client may follow this, too, or why not. Nobody needs to name more elections than
    /// there can be.
    pub(super) fn has_room(&self, client: u64, scope: &Scope<'_>) -> Result<(), String> {
        let none = Interests::default();
        let followed = self.clients.get(&client).unwrap_or(&none);
        let (known, named) = (followed.elections.len(), scope.elections.len());
        if known + named > MAX_ELECTIONS {
            // A client that follows that many may name some of them again.
            let new: BTreeSet<_> = scope.elections.iter().collect();
            let new = new.into_iter().filter(|name| !followed.elections.contains(*name)).count();
            if known + new > MAX_ELECTIONS {
                return Err(format!(
                    "one client may follow {MAX_ELECTIONS} elections by their names: follow a \
                     prefix, or use another connection"
                ));
            }
        }
        let Some(prefix) = scope.prefix else { return Ok(()) };
        if prefix.len() > ElectionName::MAX_BYTES {
            let longest = ElectionName::MAX_BYTES;
            return Err(format!("no name is longer than {longest} bytes, and this prefix is"));
        }
        if followed.prefixes.len() >= PREFIXES && !followed.prefixes.contains_key(prefix) {
            return Err(format!(
                "one client may follow {PREFIXES} prefixes: follow a shorter one, or use another \
                 connection"
            ));
        }
        Ok(())
    }

    pub(super) fn follow(&mut self, client: u64, election: ElectionName, interest: Interest) {
        self.change(client, election, |follower| match interest {
            Interest::Contends => follower.contends = SOMEBODY,
            watches => follower.watches = follower.watches.max(Some(watches)),
        });
    }

    /// A client contends under this session of its own process.
    pub(super) fn contend(&mut self, client: u64, election: ElectionName, session: SessionId) {
        self.change(client, election, |follower| {
            let is_alone = [NOBODY, session.number].contains(&follower.contends);
            follower.contends = if is_alone { session.number } else { SOMEBODY };
        });
    }

    /// A client contends no more under this session.
    pub(super) fn withdraw(&mut self, client: u64, election: &ElectionName, session: SessionId) {
        self.lessen(client, election, |follower| {
            if follower.contends == session.number {
                follower.contends = NOBODY;
            }
        });
    }

    /// Nobody contends any more.
    pub(super) fn end_contest(&mut self, election: &ElectionName) {
        for client in self.contenders(election) {
            self.lessen(client, election, |follower| follower.contends = NOBODY);
        }
    }

    /// A client neither observes nor records these any more. Gives what nobody does now.
    pub(super) fn unwatch(
        &mut self,
        client: u64,
        elections: &[ElectionName],
        prefix: Option<&str>,
    ) -> Leftovers {
        let mut unwatched = Leftovers::default();
        for election in elections {
            let is_watched = self.is_watched(election);
            self.lessen(client, election, |follower| follower.watches = None);
            if is_watched && !self.is_watched(election) {
                unwatched.elections.push(election.clone());
            }
        }
        if let (Some(prefix), Some(followed)) = (prefix, self.clients.get_mut(&client)) {
            let ended = followed.prefixes.remove_entry(prefix);
            if followed.prefixes.is_empty() {
                self.by_prefix.remove(&client);
            }
            let ended = ended.map(|(prefix, _)| prefix);
            unwatched.prefixes.extend(ended.filter(|prefix| !self.is_followed(prefix)));
        }
        unwatched
    }

    /// Whether a client observes or records this election by its name.
    pub(super) fn is_watched(&self, election: &ElectionName) -> bool {
        let mut followers = self.followers.get(election).into_iter().flatten();
        followers.any(|follower| follower.watches.is_some())
    }

    /// Whether a client contends for it.
    pub(super) fn is_contended(&self, election: &ElectionName) -> bool {
        let mut followers = self.followers.get(election).into_iter().flatten();
        followers.any(|follower| follower.contends != NOBODY)
    }

    /// Whether a client follows all elections whose name begins so.
    fn is_followed(&self, prefix: &str) -> bool {
        let mut followed = self.by_prefix.iter().filter_map(|client| self.clients.get(client));
        followed.any(|it| it.prefixes.contains_key(prefix))
    }

    /// Whether a client observes or records it, for whatever reason.
    pub(super) fn is_observed(&self, election: &ElectionName) -> bool {
        !self.watchers(election).is_empty()
    }

    /// Changes why a client follows an election.
    fn change(&mut self, client: u64, election: ElectionName, change: impl FnOnce(&mut Follower)) {
        let followers = self.followers.get_or_default(&election);
        let at = match followers.binary_search_by_key(&client, |follower| follower.client) {
            Ok(at) => at,
            Err(at) => {
                followers.insert(at, Follower { client, contends: NOBODY, watches: None });
                at
            }
        };
        change(&mut followers[at]);
        self.clients.entry(client).or_default().elections.insert(election);
    }

    /// Like [`Self::change`], for a client that follows already. A client that has no reason left
    /// to follow is forgotten.
    fn lessen(&mut self, client: u64, election: &ElectionName, change: impl FnOnce(&mut Follower)) {
        let Some(followers) = self.followers.get_mut(election) else { return };
        let place = followers.binary_search_by_key(&client, |follower| follower.client);
        let Ok(at) = place else { return };
        change(&mut followers[at]);
        if followers[at].interest().is_some() {
            return;
        }
        followers.remove(at);
        if followers.is_empty() {
            self.followers.remove(election);
        }
        if let Some(followed) = self.clients.get_mut(&client) {
            followed.elections.remove(election);
        }
    }

    /// Nobody contends by a prefix: a push says all that a contender must know.
    pub(super) fn follow_prefix(&mut self, client: u64, prefix: String, interest: Interest) {
        let interest = interest.max(Interest::Observes);
        self.by_prefix.insert(client);
        let prefixes = &mut self.clients.entry(client).or_default().prefixes;
        let known = prefixes.entry(prefix).or_insert(interest);
        *known = interest.max(*known);
    }

    /// Whether a client observes or records an election.
    pub(super) fn watches(&self, client: u64, election: &ElectionName) -> bool {
        let mut prefixes = self.clients.get(&client).into_iter().flat_map(|it| it.prefixes.keys());
        prefixes.any(|prefix| election.as_str().starts_with(prefix))
            || self.follower(client, election).is_some_and(|follower| follower.watches.is_some())
    }

    /// Whether a client follows an election because it contends, whatever else it does.
    pub(super) fn contends(&self, client: u64, election: &ElectionName) -> bool {
        self.follower(client, election).is_some_and(|follower| follower.contends != NOBODY)
    }

    fn follower(&self, client: u64, election: &ElectionName) -> Option<&Follower> {
        let followers = self.followers.get(election)?;
        let at = followers.binary_search_by_key(&client, |follower| follower.client).ok()?;
        followers.get(at)
    }

    /// A client has gone. Gives what nobody observes or records now.
    pub(super) fn forget(&mut self, client: u64) -> Leftovers {
        self.by_prefix.remove(&client);
        let Interests { elections, prefixes } = self.clients.remove(&client).unwrap_or_default();
        let mut unwatched = Leftovers::default();
        for election in elections {
            let is_watched = self.is_watched(&election);
            if let Some(followers) = self.followers.get_mut(&election) {
                followers.retain(|follower| follower.client != client);
                if followers.is_empty() {
                    self.followers.remove(&election);
                }
            }
            if is_watched && !self.is_watched(&election) {
                unwatched.elections.push(election);
            }
        }
        let prefixes = prefixes.into_keys().filter(|prefix| !self.is_followed(prefix));
        unwatched.prefixes.extend(prefixes);
        unwatched
    }

    /// The clients that contend in an election.
    pub(super) fn contenders(&self, election: &ElectionName) -> Vec<u64> {
        let all = self.followers.get(election).into_iter().flatten();
        all.filter(|follower| follower.contends != NOBODY).map(|it| it.client).collect()
    }

    /// The clients that observe or record an election, each once.
    pub(super) fn watchers(&self, election: &ElectionName) -> Vec<(u64, Interest)> {
        let by_name = self.followers.get(election).into_iter().flatten();
        let by_name = by_name.filter_map(|follower| Some((follower.client, follower.watches?)));
        let mut followers: Vec<_> = by_name.collect();
        for client in &self.by_prefix {
            let Some(followed) = self.clients.get(client) else { continue };
            let prefixes = followed.prefixes.iter();
            let matching = prefixes.filter(|(prefix, _)| election.as_str().starts_with(*prefix));
            if let Some(interest) = matching.map(|(_, interest)| *interest).max() {
                add(&mut followers, *client, interest);
            }
        }
        followers
    }

    /// Elections that somebody follows by name, and how much.
    pub(super) fn elections(&self) -> impl Iterator<Item = (&ElectionName, Interest)> {
        let interest =
            |followers: &[Follower]| followers.iter().filter_map(Follower::interest).max();
        self.followers.iter().filter_map(move |(name, all)| Some((name, interest(all)?)))
    }

    /// Elections in which a client contends.
    pub(super) fn contended(&self) -> Vec<ElectionName> {
        self.named(|follower| follower.contends != NOBODY)
    }

    /// Elections that a client observes or records by their name.
    pub(super) fn watched_by_name(&self) -> Vec<ElectionName> {
        self.named(|follower| follower.watches.is_some())
    }

    fn named(&self, wanted: impl Fn(&Follower) -> bool) -> Vec<ElectionName> {
        let named = self.followers.iter().filter(|(_, all)| all.iter().any(&wanted));
        named.map(|(election, _)| election.clone()).collect()
    }

    /// The beginnings of names that each client watches.
    pub(super) fn watched_by_prefix(&self) -> Vec<(u64, String)> {
        let followed = self.by_prefix.iter().filter_map(|it| self.clients.get_key_value(it));
        let prefixes = followed.flat_map(|(client, followed)| {
            followed.prefixes.keys().map(|prefix| (*client, prefix.clone()))
        });
        prefixes.collect()
    }

    /// Beginnings of names that somebody follows, and how much.
    pub(super) fn prefixes(&self) -> BTreeMap<&str, Interest> {
        let mut all = BTreeMap::new();
        for client in &self.by_prefix {
            for (prefix, interest) in self.clients.get(client).iter().flat_map(|it| &it.prefixes) {
                let known = all.entry(prefix.as_str()).or_insert(*interest);
                *known = (*interest).max(*known);
            }
        }
        all
    }
}

fn add(followers: &mut Vec<(u64, Interest)>, client: u64, interest: Interest) {
    match followers.binary_search_by_key(&client, |(follower, _)| *follower) {
        Ok(at) => followers[at].1 = interest.max(followers[at].1),
        Err(at) => followers.insert(at, (client, interest)),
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
    fn one_client_follows_as_many_elections_as_there_can_be() {
        let mut subscriptions = Subscriptions::default();
        let all = names(0, MAX_ELECTIONS);
        let scope = |elections| Scope { elections, prefix: None };
        assert_eq!(subscriptions.has_room(1, &scope(&all)), Ok(()));
        for name in all.clone() {
            subscriptions.follow(1, name, Interest::Observes);
        }
        // Again, as after a while without an answer.
        assert_eq!(subscriptions.has_room(1, &scope(&all)), Ok(()));
        let another = names(MAX_ELECTIONS, 1);
        let told = subscriptions.has_room(1, &scope(&another)).unwrap_err();
        assert!(told.contains("200000") && told.contains("prefix"), "{told}");
        assert_eq!(subscriptions.has_room(2, &scope(&another)), Ok(()));
        // Elections that a client no longer watches, or no longer contends for, make room.
        subscriptions.unwatch(1, &all[1..], None);
        assert_eq!(subscriptions.has_room(1, &scope(&all[1..])), Ok(()));
        for name in &all[1..] {
            subscriptions.follow(1, name.clone(), Interest::Contends);
        }
        assert!(subscriptions.has_room(1, &scope(&another)).is_err());
        subscriptions.end_contest(&all[1]);
        assert_eq!(subscriptions.has_room(1, &scope(&another)), Ok(()));
        subscriptions.forget(1);
        assert!(subscriptions.followers.is_empty());
    }

    #[test]
    fn whoever_watches_no_more_goes_on_as_a_contender_and_the_other_way_round() {
        let mut subscriptions = Subscriptions::default();
        let (name, others) = (names(0, 1).remove(0), [(2_u64, Interest::Observes)]);
        let session = |number| SessionId { process: Incarnation::from_random(1), number };
        subscriptions.follow(2, name.clone(), Interest::Observes);
        subscriptions.follow(1, name.clone(), Interest::Records);
        subscriptions.contend(1, name.clone(), session(1));
        assert_eq!(subscriptions.watchers(&name), [(1, Interest::Records), others[0]]);
        subscriptions.unwatch(1, slice::from_ref(&name), None);
        assert_eq!(subscriptions.watchers(&name), others);
        assert_eq!(subscriptions.contenders(&name), [1]);
        // Another session that contends, too: the end of one is not that of the other.
        subscriptions.withdraw(1, &name, session(2));
        assert!(subscriptions.contends(1, &name));
        subscriptions.contend(1, name.clone(), session(2));
        subscriptions.withdraw(1, &name, session(2));
        assert!(subscriptions.contends(1, &name));
        subscriptions.end_contest(&name);
        assert_eq!(subscriptions.watchers(&name), others);
        assert_eq!(subscriptions.contenders(&name), []);
    }

    #[test]
    fn prefixes_are_few_and_no_longer_than_names() {
        let mut subscriptions = Subscriptions::default();
        let room = |subscriptions: &Subscriptions, prefix: &str| {
            subscriptions.has_room(1, &Scope { elections: &[], prefix: Some(prefix) })
        };
        assert!(room(&subscriptions, &"x".repeat(256)).is_err());
        for number in 0..PREFIXES {
            let prefix = format!("p{number}/");
            assert_eq!(room(&subscriptions, &prefix), Ok(()));
            subscriptions.follow_prefix(1, prefix, Interest::Observes);
        }
        assert_eq!(room(&subscriptions, "p7/"), Ok(()));
        assert!(room(&subscriptions, "q/").is_err());
        assert_eq!(subscriptions.prefixes().len(), PREFIXES);
        subscriptions.unwatch(1, &[], Some("p7/"));
        assert_eq!(room(&subscriptions, "q/"), Ok(()));
        subscriptions.forget(1);
        assert!(subscriptions.prefixes().is_empty());
    }
}

//! Cached state of the elections observed through this relay, and its age.
//!
//! **Invariant:** the view never goes backwards. A push with a lower revision only causes the
//! cached state to be resent, and clears an "unknown" state if it has the same token.

use core::time::Duration;
use tenure_core::{
    ByName, ElectionName, Moment, Observation, Revision, View, ledger::MAX_ELECTIONS,
};

use crate::{
    server::{client_registry::ElectionViews, subscriptions::UnwatchedScopes},
    wire::Push,
};

/// The cache as of one moment.
pub(super) struct CacheView<'a>(&'a ElectionCache, Moment);

impl ElectionViews for CacheView<'_> {
    fn push(&self, election: &ElectionName) -> Option<Push> {
        self.0.can_serve(election).then(|| self.0.push(election, self.1))
    }

    fn count(&self) -> usize {
        self.0.entries.len()
    }

    fn nth(&self, nth: usize) -> Option<&ElectionName> {
        self.0.entries.iter().nth(nth).map(|(election, _)| election)
    }
}

/// The election state received from voters.
#[derive(Debug)]
pub(super) struct ElectionCache {
    /// Older state is reported as unknown.
    max_staleness: Duration,
    /// The last known state of each observed election. An entry whose `observation.reason` is set is served as
    /// unknown, because a voter has since reported it so. It keeps its last leader, so that a later push
    /// with the same token can restore it.
    entries: ByName<Push>,
    /// Elections that were not vacant when the current voter connected, and that it has not pushed
    /// yet.
    unconfirmed: ByName<()>,
    /// When a quorum last confirmed the cached state.
    confirmed_at: Option<Moment>,
    /// Whether the view was current when watchers were last notified.
    is_fresh: bool,
    /// Why no voter is connected; `None` while one is.
    disconnect_reason: Option<String>,
}

impl ElectionCache {
    pub(super) fn new(max_staleness: Duration) -> Self {
        let disconnect_reason = Some(String::from("still connecting"));
        let (entries, unconfirmed) = Default::default();
        Self {
            max_staleness,
            entries,
            unconfirmed,
            confirmed_at: None,
            is_fresh: false,
            disconnect_reason,
        }
    }

    pub(super) fn has_voter(&self) -> bool {
        self.disconnect_reason.is_none()
    }

    /// Handles a new voter connection. Evicts unobserved elections, which that voter will not push.
    pub(super) fn connected(&mut self, is_observed: impl Fn(&ElectionName) -> bool) {
        self.disconnect_reason = None;
        self.retain(is_observed);
        self.unconfirmed = ByName::default();
        for (election, _) in
            self.entries.iter().filter(|(_, push)| push.observation.view != View::Vacant)
        {
            self.unconfirmed.insert(election.clone(), ());
        }
    }

    /// Call once the voter has listed all subscriptions. Returns the elections that it omitted
    /// because the cluster removed them in the meantime. Their last leaders would otherwise be
    /// shown forever.
    pub(super) fn take_unconfirmed(&mut self) -> Vec<ElectionName> {
        std::mem::take(&mut self.unconfirmed)
            .iter()
            .map(|(election, ())| election.clone())
            .collect()
    }

    /// Evicts the vacant elections that no watcher needs, once the cache has far more entries than
    /// a cluster can hold. Under a watched prefix, elections are created and removed without limit.
    pub(super) fn evict_vacant(&mut self, is_needed: impl Fn(&ElectionName) -> bool) {
        // This runs after every push and scans the whole cache, so do it only at multiples of `MAX_ELECTIONS`.
        if self.entries.len() >= 2 * MAX_ELECTIONS
            && self.entries.len().is_multiple_of(MAX_ELECTIONS)
        {
            self.entries.retain(|election, push| {
                push.observation.view != View::Vacant || is_needed(election)
            });
        }
    }

    fn retain(&mut self, keep: impl Fn(&ElectionName) -> bool) {
        self.entries.retain(|election, _| keep(election));
    }

    pub(super) fn view_at(&self, now: Moment) -> CacheView<'_> {
        CacheView(self, now)
    }

    /// Evicts these elections, except those still covered by another subscription.
    pub(super) fn evict_unwatched(
        &mut self,
        unwatched: &UnwatchedScopes,
        is_observed: impl Fn(&ElectionName) -> bool,
    ) {
        let UnwatchedScopes { elections, prefixes } = unwatched;
        for election in elections {
            if !is_observed(election) {
                self.entries.remove(election);
            }
        }
        for prefix in prefixes {
            let is_outside_prefix =
                |election: &ElectionName| !election.as_str().starts_with(prefix);
            self.retain(|election| is_outside_prefix(election) || is_observed(election));
        }
    }

    pub(super) fn disconnected(&mut self, reason: &str) {
        self.disconnect_reason = Some(reason.to_owned());
    }

    /// Records that a quorum confirmed, as of this time, everything the voter has sent so far.
    pub(super) fn confirm(&mut self, at: Moment) {
        self.confirmed_at = self.confirmed_at.max(Some(at));
    }

    /// Applies a push and returns what to forward. If the voter lags behind the previous one,
    /// waiting clients get the newer cached state instead: the voter may never push again if only
    /// the set of candidates has changed since.
    pub(super) fn update(&mut self, push: Push, now: Moment) -> Push {
        self.unconfirmed.remove(&push.election);
        let is_known = push.observation.view != View::Unknown;
        if let Some(cached) = self.entries.get_mut(&push.election) {
            if push.observation.revision < cached.observation.revision {
                if is_known && push.token() == cached.token() {
                    cached.observation.reason = None;
                }
                return self.push(&push.election, now);
            }
            if !is_known {
                cached.observation.age = push.observation.age;
                cached.observation.reason =
                    Some(push.observation.reason.clone().unwrap_or_default());
                return push;
            }
        }
        let mut cached = Push { events: Vec::new(), ..push.clone() };
        if is_known {
            self.confirm(now - push.observation.age);
        } else {
            // The revision is unconfirmed: a voter with a current view may have applied less.
            cached.observation.revision = Revision::default();
        }
        self.entries.insert(push.election.clone(), cached);
        push
    }

    /// Whether this node can respond locally: with cached state, or with "unknown" if it has no
    /// voter.
    pub(super) fn can_serve(&self, election: &ElectionName) -> bool {
        self.entries.contains(election) || !self.has_voter()
    }

    /// The last state received for each election.
    pub(super) fn pushes(&self) -> impl Iterator<Item = &Push> {
        self.entries.iter().map(|(_, push)| push)
    }

    /// Whether the view has become current or stale since the last call.
    pub(super) fn freshness_changed(&mut self, now: Moment) -> bool {
        let is_fresh = self.age(now).is_some_and(|age| age < self.max_staleness);
        std::mem::replace(&mut self.is_fresh, is_fresh) != is_fresh
    }

    /// When the view becomes stale.
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.confirmed_at.filter(|_| self.is_fresh).map(|at| at + self.max_staleness)
    }

    fn age(&self, now: Moment) -> Option<Duration> {
        self.confirmed_at.map(|at| now.since(at))
    }

    pub(super) fn unknown_reason(&self) -> String {
        match &self.disconnect_reason {
            None => String::from("this node's upstream voter has no quorum"),
            Some(reason) => format!("no voter is reachable: {reason}"),
        }
    }

    pub(super) fn observation(&self, election: &ElectionName, now: Moment) -> Observation {
        let cached = self.entries.get(election).map(|push| &push.observation);
        match (cached, self.age(now)) {
            // If the voter last reported the election as unknown, so does this node.
            (Some(cached), Some(age)) if age < self.max_staleness => match cached.reason {
                Some(_) => Observation { view: View::Unknown, ..cached.clone() },
                None => Observation { age, ..cached.clone() },
            },
            (cached, age) => Observation {
                view: View::Unknown,
                revision: cached.map_or(Revision::default(), |cached| cached.revision),
                age: age.unwrap_or(Duration::MAX),
                reason: Some(self.unknown_reason()),
            },
        }
    }

    /// The push to send to subscribers of an election.
    fn push(&self, election: &ElectionName, now: Moment) -> Push {
        let observation = self.observation(election, now);
        match self.entries.get(election) {
            Some(cached) => Push { observation, ..cached.clone() },
            None => Push::of(election.clone(), observation),
        }
    }
}

//! What the voter said of the elections that are observed here, and how old that is.
//!
//! **Invariant:** what is shown never goes back: of a push with a lower revision only the
//! occasion counts, and that its voter knows the same tenure.

use core::time::Duration;
use tenure_core::{ByName, ElectionName, Moment, Revision, Sighting, View, ledger::MAX_ELECTIONS};

use crate::{
    server::{audience::Views, subscriptions::Leftovers},
    wire::Push,
};

/// What this node can show at one moment.
pub(super) struct CacheView<'a>(&'a Knowledge, Moment);

impl Views for CacheView<'_> {
    fn push(&self, election: &ElectionName) -> Option<Push> {
        self.0.can_show(election).then(|| self.0.push(election, self.1))
    }

    fn count(&self) -> usize {
        self.0.last.len()
    }

    fn nth(&self, nth: usize) -> Option<&ElectionName> {
        self.0.last.iter().nth(nth).map(|(election, _)| election)
    }
}

/// What this node knows.
#[derive(Debug)]
pub(super) struct Knowledge {
    /// What is older is shown as unknown.
    limit: Duration,
    /// How each election that is observed stood when a voter last knew. With a reason, a voter has
    /// said since that it does not know.
    last: ByName<Push>,
    /// Elections that were not vacant when the present voter was connected, until it speaks of them.
    unheard: ByName<()>,
    /// A quorum stood behind it at this moment.
    contact: Option<Moment>,
    /// Whether watchers last heard that this node knows.
    knows: bool,
    /// Why no voter is reached; none while one is.
    lost: Option<String>,
}

impl Knowledge {
    pub(super) fn new(limit: Duration) -> Self {
        let lost = Some(String::from("still connecting"));
        let (last, unheard) = Default::default();
        Self { limit, last, unheard, contact: None, knows: false, lost }
    }

    pub(super) fn has_voter(&self) -> bool {
        self.lost.is_none()
    }

    /// A voter is connected. It will not say who leads elections that nobody observes any more.
    pub(super) fn connected(&mut self, is_observed: impl Fn(&ElectionName) -> bool) {
        self.lost = None;
        self.retain(is_observed);
        self.unheard = ByName::default();
        for (election, _) in self.last.iter().filter(|(_, it)| it.sighting.view != View::Vacant) {
            self.unheard.insert(election.clone(), ());
        }
    }

    /// Once the voter has listed all that is followed: the elections that it has left out, because the
    /// cluster has forgotten them meanwhile. Their last leaders would be shown for good.
    pub(super) fn take_unheard(&mut self) -> Vec<ElectionName> {
        std::mem::take(&mut self.unheard).iter().map(|(election, ())| election.clone()).collect()
    }

    /// Below a prefix, elections come and go for ever. When there are far more than a cluster can have,
    /// the vacant ones go, unless a watcher needs them.
    pub(super) fn make_room(&mut self, is_needed: impl Fn(&ElectionName) -> bool) {
        if self.last.len() >= 2 * MAX_ELECTIONS && self.last.len().is_multiple_of(MAX_ELECTIONS) {
            self.last
                .retain(|election, it| it.sighting.view != View::Vacant || is_needed(election));
        }
    }

    fn retain(&mut self, stays: impl Fn(&ElectionName) -> bool) {
        self.last.retain(|election, _| stays(election));
    }

    pub(super) fn at(&self, now: Moment) -> CacheView<'_> {
        CacheView(self, now)
    }

    /// Nobody watches these any more; some may be observed for another reason.
    pub(super) fn let_go(
        &mut self,
        unwatched: &Leftovers,
        is_observed: impl Fn(&ElectionName) -> bool,
    ) {
        let Leftovers { elections, prefixes } = unwatched;
        for election in elections {
            if !is_observed(election) {
                self.last.remove(election);
            }
        }
        for prefix in prefixes {
            let is_other = |election: &ElectionName| !election.as_str().starts_with(prefix);
            self.retain(|election| is_other(election) || is_observed(election));
        }
    }

    pub(super) fn disconnected(&mut self, why: &str) {
        self.lost = Some(why.to_owned());
    }

    /// A quorum stood behind the voter at this moment, after all that it has said until now.
    pub(super) fn confirm(&mut self, at: Moment) {
        self.contact = self.contact.max(Some(at));
    }

    /// Takes in what the voter says; gives what to tell of it. A voter that is behind the one
    /// before it has no news: clients that wait for its word are told what is newer. It may never say
    /// more when nothing has changed since but who contends.
    pub(super) fn learn(&mut self, push: Push, now: Moment) -> Push {
        self.unheard.remove(&push.election);
        let is_known = push.sighting.view != View::Unknown;
        if let Some(last) = self.last.get_mut(&push.election) {
            if push.sighting.revision < last.sighting.revision {
                if is_known && push.token() == last.token() {
                    last.sighting.reason = None;
                }
                return self.push(&push.election, now);
            }
            if !is_known {
                last.sighting.age = push.sighting.age;
                last.sighting.reason = Some(push.sighting.reason.clone().unwrap_or_default());
                return push;
            }
        }
        let mut last = Push { events: Vec::new(), ..push.clone() };
        if is_known {
            self.confirm(now - push.sighting.age);
        } else {
            // Nobody vouches for it: a voter that knows may have applied less.
            last.sighting.revision = Revision::default();
        }
        self.last.insert(push.election.clone(), last);
        push
    }

    /// Whether this node has something to say of an election: a voter's word, or that it has no voter.
    pub(super) fn can_show(&self, election: &ElectionName) -> bool {
        self.last.contains(election) || !self.has_voter()
    }

    /// How each election stood when the voter last said so.
    pub(super) fn pushes(&self) -> impl Iterator<Item = &Push> {
        self.last.iter().map(|(_, push)| push)
    }

    /// Whether this node has begun or ceased to know since it was last asked this.
    pub(super) fn has_turned(&mut self, now: Moment) -> bool {
        let known = self.age(now).is_some_and(|age| age < self.limit);
        std::mem::replace(&mut self.knows, known) != known
    }

    /// When this node ceases to know how the elections stand.
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.contact.filter(|_| self.knows).map(|at| at + self.limit)
    }

    fn age(&self, now: Moment) -> Option<Duration> {
        self.contact.map(|at| now.since(at))
    }

    pub(super) fn why_unknown(&self) -> String {
        match &self.lost {
            None => String::from("the voter that this node asks has no quorum behind it"),
            Some(why) => format!("no voter is reached: {why}"),
        }
    }

    pub(super) fn sighting(&self, election: &ElectionName, now: Moment) -> Sighting {
        let last = self.last.get(election).map(|push| &push.sighting);
        match (last, self.age(now)) {
            // The voter itself did not know when it spoke last: nor does this node.
            (Some(last), Some(age)) if age < self.limit => match last.reason {
                Some(_) => Sighting { view: View::Unknown, ..last.clone() },
                None => Sighting { age, ..last.clone() },
            },
            (last, age) => Sighting {
                view: View::Unknown,
                revision: last.map_or(Revision::default(), |last| last.revision),
                age: age.unwrap_or(Duration::MAX),
                reason: Some(self.why_unknown()),
            },
        }
    }

    /// How an election stands, as followers are told.
    fn push(&self, election: &ElectionName, now: Moment) -> Push {
        let sighting = self.sighting(election, now);
        match self.last.get(election) {
            Some(last) => Push { sighting, ..last.clone() },
            None => Push::of(election.clone(), sighting),
        }
    }
}

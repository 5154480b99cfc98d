//! The addresses at which a client looks for a node, and which of them comes next.
//!
//! The next address is the one that was tried longest ago, and of those that never were, the nearest.
//! So a node that has just been lost comes last. After each round of the *usual* addresses follows
//! one *spare*: a host that is gone takes a whole attempt, and there may be many of those.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
};

use super::attempt::Origin;
use crate::{client::Endpoint, transport::Distance};

/// So many addresses are remembered at which there was a node once.
const FORMER: usize = 16;

/// Who looks for a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::client) enum Seeker {
    /// Any node will do, and the nearest is best.
    Client,
    /// Only a node that keeps the log will do, and each relay prefers another one.
    Relay,
    /// A program that shows what one node says asks no other.
    Mirror,
}

#[derive(Debug, Default, Clone, Copy)]
struct History {
    /// Counts up with each attempt at any address; 0 for never.
    last_attempt: u64,
    attempts: usize,
    distance: Option<Distance>,
}

#[derive(Debug)]
pub(super) struct List {
    pub(super) seeker: Seeker,
    preference: Option<u64>,
    given: Vec<Endpoint>,
    /// The nodes that keep the log, as a node said last.
    voters: Vec<Endpoint>,
    /// Addresses that stood in `voters` before, the latest first.
    former: Vec<Endpoint>,
    /// The address that serves, or served last.
    served: Option<Endpoint>,
    histories: BTreeMap<Endpoint, History>,
    attempts: u64,
    /// Attempts since [`List::begin_round`].
    in_vain: usize,
}

impl List {
    pub(super) fn new(seeker: Seeker, given: Vec<Endpoint>, preference: Option<u64>) -> Self {
        Self {
            seeker,
            preference,
            given: ordered(given, preference),
            voters: Vec::new(),
            former: Vec::new(),
            served: None,
            histories: BTreeMap::new(),
            attempts: 0,
            in_vain: 0,
        }
    }

    pub(super) fn given(&self) -> &[Endpoint] {
        &self.given
    }

    /// The nodes that keep the log are at these addresses now.
    pub(super) fn learn(&mut self, addresses: Vec<String>) {
        if self.seeker == Seeker::Mirror {
            return;
        }
        let voters = ordered(addresses.into_iter().map(Endpoint::Tcp).collect(), self.preference);
        let before = std::mem::replace(&mut self.voters, voters);
        self.former.splice(0..0, before);
        self.former.retain(|it| !self.voters.contains(it) && !self.given.contains(it));
        self.former.truncate(FORMER);
        let lists = [&self.given, &self.voters, &self.former];
        self.histories.retain(|it, _| lists.iter().any(|list| list.contains(it)));
    }

    /// The usual addresses, and the spares. A relay's contacts are spares, because they may be relays
    /// themselves; but where a contact has served, the addresses that the voters have of each other
    /// may lead nowhere.
    fn groups(&self) -> (Vec<&Endpoint>, Vec<&Endpoint>) {
        let (given, voters) = (&self.given, &self.voters);
        let (usual, mut spares) = if self.seeker == Seeker::Relay && !voters.is_empty() {
            let contacts: Vec<_> = given.iter().filter(|it| !voters.contains(it)).collect();
            match self.served.as_ref().is_some_and(|served| contacts.contains(&served)) {
                true => (contacts, voters.iter().collect()),
                false => (voters.iter().collect(), contacts),
            }
        } else {
            let others = voters.iter().filter(|it| !given.contains(it));
            (given.iter().chain(others).collect(), Vec::new())
        };
        spares.extend(&self.former);
        (usual, spares)
    }

    pub(super) fn len(&self) -> usize {
        let (usual, spares) = self.groups();
        usual.len() + spares.len()
    }

    fn round(&self) -> usize {
        let (usual, spares) = self.groups();
        (usual.len() + usize::from(!spares.is_empty())).max(1)
    }

    /// The last node was a good one: all usual addresses come before the next spare.
    pub(super) fn begin_round(&mut self) {
        self.in_vain = 0;
    }

    /// Whether a whole round has just been tried.
    pub(super) fn is_round_over(&self) -> bool {
        self.in_vain > 0 && self.in_vain.is_multiple_of(self.round())
    }

    /// The address to try now.
    pub(super) fn choose(&mut self) -> Option<Endpoint> {
        let (usual, spares) = self.groups();
        let group = if self.in_vain % self.round() < usual.len() { usual } else { spares };
        let next = self.stalest(group);
        self.in_vain += 1;
        next
    }

    /// An address that is better than the one that serves, whose node is at this distance. If
    /// relays stayed where they are, the voter that was restarted last would serve nobody.
    pub(super) fn better(&self, distance: Distance) -> Option<Endpoint> {
        let mut better: Vec<_> = match self.seeker {
            Seeker::Relay => self.voters.first().into_iter().collect(),
            Seeker::Client | Seeker::Mirror => {
                let mut usual = self.groups().0;
                usual.retain(|it| self.history(it).distance.is_some_and(|it| it < distance));
                usual
            }
        };
        better.retain(|it| Some(*it) != self.served.as_ref());
        self.stalest(better)
    }

    fn stalest(&self, group: Vec<&Endpoint>) -> Option<Endpoint> {
        let stalest = group.into_iter().min_by_key(|it| {
            let History { last_attempt, distance, .. } = self.history(it);
            (last_attempt, distance.is_none(), distance)
        });
        stalest.cloned()
    }

    fn history(&self, endpoint: &Endpoint) -> History {
        self.histories.get(endpoint).copied().unwrap_or_default()
    }

    /// Notes an attempt. A name may stand for several hosts: each attempt begins with another one.
    pub(super) fn note_attempt(&mut self, endpoint: Endpoint) -> Origin {
        self.attempts += 1;
        let history = self.histories.entry(endpoint.clone()).or_default();
        history.last_attempt = self.attempts;
        history.attempts += 1;
        Origin { endpoint, turn: history.attempts - 1 }
    }

    #[cfg(test)]
    pub(super) fn last_tried(&self) -> Option<Endpoint> {
        self.histories.iter().max_by_key(|(_, it)| it.last_attempt).map(|(it, _)| it.clone())
    }

    pub(super) fn note_distance(&mut self, endpoint: Endpoint, distance: Distance) {
        self.histories.entry(endpoint).or_default().distance = Some(distance);
    }

    pub(super) fn note_served(&mut self, endpoint: Endpoint, distance: Distance) {
        self.served = Some(endpoint.clone());
        self.note_distance(endpoint, distance);
    }

    /// The node that served is lost: its host may be gone, so its address comes last.
    pub(super) fn note_lost(&mut self) {
        self.attempts += 1;
        if let Some(history) = self.served.as_ref().and_then(|it| self.histories.get_mut(it)) {
            history.last_attempt = self.attempts;
        }
    }
}

/// Each endpoint once, and with a preference in an order of that number's own, those on this machine
/// first. Clients that lose the same first choice have different second choices (rendezvous hashing:
/// D. Thaler, C. Ravishankar, 1996).
fn ordered(mut endpoints: Vec<Endpoint>, preference: Option<u64>) -> Vec<Endpoint> {
    let mut seen = BTreeSet::new();
    endpoints.retain(|endpoint| seen.insert(endpoint.clone()));
    if let Some(preference) = preference {
        endpoints.sort_by_cached_key(|endpoint| {
            let mut hasher = DefaultHasher::new();
            (preference, endpoint).hash(&mut hasher);
            (!endpoint.is_here(), hasher.finish())
        });
    }
    endpoints
}

#[cfg(test)]
mod tests;

//! The addresses at which a client looks for a node, and which of them comes next.
//!
//! The next address is the least recently tried; among untried ones, the nearest. So a node that was
//! just lost comes last. Each round over the *primary* addresses ends with one *fallback* address:
//! a dead host costs a whole timeout, and many of the fallbacks may be dead.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
};

use super::{Address, ClientKind, Distance, Target};

/// Maximum number of former voter addresses that are remembered.
const MAX_FORMER: usize = 16;

#[derive(Debug, Default, Clone, Copy)]
struct History {
    /// Sequence number of the last attempt, counted over all addresses; 0 for never.
    last_attempt: u64,
    attempts: usize,
    distance: Option<Distance>,
}

#[derive(Debug)]
pub(super) struct List<A> {
    pub(super) kind: ClientKind,
    preference: Option<u64>,
    given: Vec<A>,
    /// The nodes that keep the log, as last reported.
    voters: Vec<A>,
    /// Addresses that were in `voters` before, the latest first.
    former: Vec<A>,
    /// The address of the current or last connection.
    served: Option<A>,
    histories: BTreeMap<A, History>,
    attempts: u64,
    /// Attempts since [`List::begin_round`].
    position: usize,
}

impl<A: Address> List<A> {
    pub(super) fn new(kind: ClientKind, given: Vec<A>, preference: Option<u64>) -> Self {
        Self {
            kind,
            preference,
            given: ordered(given, preference),
            voters: Vec::new(),
            former: Vec::new(),
            served: None,
            histories: BTreeMap::new(),
            attempts: 0,
            position: 0,
        }
    }

    pub(super) fn given(&self) -> &[A] {
        &self.given
    }

    /// The nodes that keep the log are at these addresses now.
    pub(super) fn learn(&mut self, voters: Vec<A>) {
        if self.kind == ClientKind::Mirror {
            return;
        }
        let before = std::mem::replace(&mut self.voters, ordered(voters, self.preference));
        self.former.splice(0..0, before);
        self.former.retain(|at| !self.voters.contains(at) && !self.given.contains(at));
        self.former.truncate(MAX_FORMER);
        let lists = [&self.given, &self.voters, &self.former];
        self.histories.retain(|at, _| lists.iter().any(|list| list.contains(at)));
    }

    /// The primary and the fallback addresses. A relay's contacts are fallbacks, because they may be
    /// relays themselves. But if a contact has worked, the voters' own addresses may be unreachable
    /// from here.
    fn groups(&self) -> (Vec<&A>, Vec<&A>) {
        let voters = &self.voters;
        let (primary, mut fallback) = if self.kind == ClientKind::Relay && !voters.is_empty() {
            let contacts: Vec<_> = self.given.iter().filter(|at| !voters.contains(at)).collect();
            if self.served.as_ref().is_some_and(|served| contacts.contains(&served)) {
                (contacts, voters.iter().collect())
            } else {
                (voters.iter().collect(), contacts)
            }
        } else {
            let others = voters.iter().filter(|at| !self.given.contains(at));
            (self.given.iter().chain(others).collect(), Vec::new())
        };
        fallback.extend(&self.former);
        (primary, fallback)
    }

    pub(super) fn len(&self) -> usize {
        let (primary, fallback) = self.groups();
        primary.len() + fallback.len()
    }

    fn round(&self) -> usize {
        let (primary, fallback) = self.groups();
        (primary.len() + usize::from(!fallback.is_empty())).max(1)
    }

    /// The last node worked: try all primary addresses before the next fallback.
    pub(super) fn begin_round(&mut self) {
        self.position = 0;
    }

    /// Whether the next attempt is the first of a round.
    pub(super) fn is_round_start(&self) -> bool {
        self.position.is_multiple_of(self.round())
    }

    /// Whether a whole round has just been tried.
    pub(super) fn is_round_over(&self) -> bool {
        self.position > 0 && self.is_round_start()
    }

    /// The address to try now. With `skip_current`, not the connected voter's own address, unless
    /// it is the only one. Any other address may be a name or a load balancer with several nodes.
    pub(super) fn choose(&mut self, skip_current: bool) -> Option<A> {
        let (primary, fallback) = self.groups();
        let mut group =
            if self.position % self.round() < primary.len() { primary } else { fallback };
        if skip_current && group.len() > 1 {
            group.retain(|at| self.served.as_ref() != Some(*at) || !self.voters.contains(at));
        }
        let next = self.least_recent(group);
        self.position += 1;
        next
    }

    /// An address that is better than the current one, whose node is at this distance. If relays
    /// never moved back, the voter that was restarted last would have none of them.
    pub(super) fn better(&self, distance: Distance) -> Option<A> {
        let mut better: Vec<_> = match self.kind {
            ClientKind::Relay => self.voters.first().into_iter().collect(),
            ClientKind::Client | ClientKind::Mirror => {
                let mut primary = self.groups().0;
                primary.retain(|at| self.history(at).distance.is_some_and(|d| d < distance));
                primary
            }
        };
        better.retain(|at| Some(*at) != self.served.as_ref());
        self.least_recent(better)
    }

    fn least_recent(&self, group: Vec<&A>) -> Option<A> {
        let oldest = group.into_iter().min_by_key(|at| {
            let History { last_attempt, distance, .. } = self.history(at);
            (last_attempt, distance.is_none(), distance)
        });
        oldest.cloned()
    }

    fn history(&self, address: &A) -> History {
        self.histories.get(address).copied().unwrap_or_default()
    }

    /// Records an attempt. A name may resolve to several hosts: each attempt starts with another.
    pub(super) fn note_attempt(&mut self, address: A) -> Target<A> {
        self.attempts += 1;
        let history = self.histories.entry(address.clone()).or_default();
        history.last_attempt = self.attempts;
        history.attempts += 1;
        Target { address, rotation: history.attempts - 1 }
    }

    pub(super) fn note_distance(&mut self, address: A, distance: Distance) {
        self.histories.entry(address).or_default().distance = Some(distance);
    }

    pub(super) fn note_served(&mut self, address: A, distance: Distance) {
        self.served = Some(address.clone());
        self.note_distance(address, distance);
    }

    /// The connection is lost. The node's host may be dead, so its address comes last.
    pub(super) fn note_lost(&mut self) {
        self.attempts += 1;
        if let Some(history) = self.served.as_ref().and_then(|at| self.histories.get_mut(at)) {
            history.last_attempt = self.attempts;
        }
    }
}

/// Removes duplicates. With a preference, sorts in an order that depends on it, local addresses
/// first. Clients that lose the same first choice then have different second choices (rendezvous
/// hashing: D. Thaler, C. Ravishankar, 1996).
fn ordered<A: Address>(mut addresses: Vec<A>, preference: Option<u64>) -> Vec<A> {
    let mut seen = BTreeSet::new();
    addresses.retain(|address| seen.insert(address.clone()));
    if let Some(preference) = preference {
        addresses.sort_by_cached_key(|address| {
            let mut hasher = DefaultHasher::new();
            (preference, address).hash(&mut hasher);
            (!address.is_local(), hasher.finish())
        });
    }
    addresses
}

#[cfg(test)]
mod tests;

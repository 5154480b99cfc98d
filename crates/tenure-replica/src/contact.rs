//! How fresh a node's knowledge is: how long ago it last knew that a quorum stood behind what
//! it shows.

use std::collections::{BTreeMap, BTreeSet};

use core::time::Duration;
use tenure_core::{Moment, NodeId, ledger::Members};

/// When this node last heard from each of the others, and what the quorum leader said about its
/// quorum.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    heard: BTreeMap<NodeId, Moment>,
    /// The nodes whose last connection has ended since they were heard.
    left: BTreeSet<NodeId>,
    /// When a quorum last stood behind what this node shows, as far as it was told.
    followed: Option<Moment>,
    /// A word that goes beyond what is applied here, with the index that it takes. Later ones
    /// are passed over until it counts: under load there is always a later one.
    ahead: Option<(u64, Moment)>,
}

impl Contact {
    /// Anything came from this node, directly or relayed.
    pub(crate) fn heard(&mut self, from: NodeId, members: &Members, now: Moment) {
        self.left.remove(&from);
        if self.heard.insert(from, now).is_none() {
            members.keep_known(&mut self.heard);
        }
    }

    /// The last connection with a node has ended. That proves nothing about it, and no vote depends on it.
    pub(crate) fn left(&mut self, peer: NodeId) {
        if self.heard.contains_key(&peer) {
            self.left.insert(peer);
        }
    }

    /// Whether a node seems to be there, for people who ask.
    pub(crate) fn hears(&self, id: NodeId, limit: Duration, now: Moment) -> bool {
        self.heard_within(id, limit, now) && !self.left.contains(&id)
    }

    /// A quorum stood behind the quorum leader at this moment, and the log was committed up to
    /// here. It counts when that much is applied by this node.
    pub(crate) fn stood(&mut self, at: Moment, committed: u64) {
        self.ahead.get_or_insert((committed, at));
    }

    /// This node has applied the log up to here.
    pub(crate) fn applied(&mut self, index: u64) {
        if let Some((_, at)) = self.ahead.take_if(|(committed, _)| *committed <= index) {
            self.followed = self.followed.max(Some(at));
        }
    }

    /// Whether this node must apply more before it knows anything newer.
    pub(crate) fn is_behind(&self) -> bool {
        self.ahead.is_some()
    }

    pub(crate) fn heard_within(&self, id: NodeId, limit: Duration, now: Moment) -> bool {
        self.heard.get(&id).is_some_and(|at| now.since(*at) <= limit)
    }

    /// Whether anything came from it later than this moment.
    pub(crate) fn heard_after(&self, id: NodeId, moment: Moment) -> bool {
        self.heard.get(&id).is_some_and(|at| *at > moment)
    }

    /// For the quorum leader: when it last had heard from enough voters to be a quorum with them.
    pub(crate) fn as_leader(&self, me: NodeId, voters: &[NodeId], now: Moment) -> Option<Moment> {
        let mut heard: Vec<Option<Moment>> = voters
            .iter()
            .map(|voter| if *voter == me { Some(now) } else { self.heard.get(voter).copied() })
            .collect();
        heard.sort_unstable_by(|a, b| b.cmp(a));
        heard.get(voters.len() / 2).copied().flatten()
    }

    /// For everybody else: the latest such moment that counts.
    pub(crate) fn as_follower(&self) -> Option<Moment> {
        self.followed
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::NodeName;

    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn of_senders_that_are_no_members_a_few_are_remembered() {
        let id = |number| NodeId::new(number).expect("not zero");
        let name = |name: &str| NodeName::new(name).expect("a name of letters");
        let members = ["a", "b"].map(|it| (name(it), format!("{it}:1")));
        let members = Members::founding(members);
        let mut contact = Contact::default();
        // A node that is trusted may write any sender into its frames.
        (1..1000).rev().for_each(|number| contact.heard(id(number), &members, at(number)));
        let kept: Vec<_> = (1..=2 + Members::STRANGERS as u64).map(id).collect();
        assert_eq!(contact.heard.keys().copied().collect::<Vec<_>>(), kept);
        assert!(contact.heard_after(id(2), at(1)));
    }

    #[test]
    fn a_node_whose_connection_ended_is_not_heard_until_something_comes() {
        let id = NodeId::new(2).expect("not zero");
        let (mut contact, limit) = (Contact::default(), Duration::from_secs(1));
        contact.heard(id, &Members::default(), at(1));
        contact.left(id);
        assert!(!contact.hears(id, limit, at(1)) && contact.heard_within(id, limit, at(1)));
        contact.heard(id, &Members::default(), at(2));
        assert!(contact.hears(id, limit, at(2)));
    }

    #[test]
    fn a_word_counts_when_what_it_speaks_of_is_applied() {
        let mut contact = Contact::default();
        contact.stood(at(9), 7);
        contact.applied(6);
        assert_eq!((contact.as_follower(), contact.is_behind()), (None, true));
        contact.stood(at(19), 9);
        contact.applied(7);
        assert_eq!((contact.as_follower(), contact.is_behind()), (Some(at(9)), false));
        contact.stood(at(29), 9);
        contact.applied(9);
        assert_eq!(contact.as_follower(), Some(at(29)));
    }
}

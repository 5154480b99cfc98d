//! Staleness tracking: how long ago a quorum last confirmed the state that this node serves.

use std::collections::{BTreeMap, BTreeSet};

use core::time::Duration;
use tenure_core::{Moment, NodeId, ledger::Members};

/// The last frame from each peer, and the last quorum contact that the leader reported.
#[derive(Debug, Default)]
pub(crate) struct QuorumContact {
    last_heard_at: BTreeMap<NodeId, Moment>,
    /// Peers whose last connection closed after their last frame.
    disconnected: BTreeSet<NodeId>,
    /// When a quorum last confirmed the applied state, as far as this node knows.
    confirmed_at: Option<Moment>,
    /// The commit index and time of a confirmation that is not applied yet. Later confirmations are
    /// ignored until it is: under load the latest would always be ahead.
    pending: Option<(u64, Moment)>,
}

impl QuorumContact {
    /// Records a frame from a peer, direct or forwarded.
    pub(crate) fn on_frame(&mut self, from: NodeId, members: &Members, now: Moment) {
        self.disconnected.remove(&from);
        if self.last_heard_at.insert(from, now).is_none() {
            members.retain_known(&mut self.last_heard_at);
        }
    }

    /// Records that the last connection to a peer closed. A closed connection is no proof of death,
    /// and no vote depends on it.
    pub(crate) fn on_disconnected(&mut self, peer: NodeId) {
        if self.last_heard_at.contains_key(&peer) {
            self.disconnected.insert(peer);
        }
    }

    /// Whether a peer appears reachable. For status output only.
    pub(crate) fn is_reachable(&self, id: NodeId, max_age: Duration, now: Moment) -> bool {
        self.heard_within(id, max_age, now) && !self.disconnected.contains(&id)
    }

    /// Records that a quorum confirmed the leader at `at`, with this commit index. Takes effect
    /// once this node has applied that index.
    pub(crate) fn on_quorum_confirmed(&mut self, at: Moment, committed: u64) {
        self.pending.get_or_insert((committed, at));
    }

    pub(crate) fn on_applied(&mut self, index: u64) {
        if let Some((_, at)) = self.pending.take_if(|(committed, _)| *committed <= index) {
            self.confirmed_at = self.confirmed_at.max(Some(at));
        }
    }

    /// Whether a confirmation is waiting for entries to be applied.
    pub(crate) fn is_behind(&self) -> bool {
        self.pending.is_some()
    }

    /// For how long a confirmation has been waiting.
    pub(crate) fn time_behind(&self, now: Moment) -> Duration {
        self.pending.map_or(Duration::ZERO, |(_, at)| now.since(at))
    }

    pub(crate) fn heard_within(&self, id: NodeId, max_age: Duration, now: Moment) -> bool {
        self.last_heard_at.get(&id).is_some_and(|at| now.since(*at) <= max_age)
    }

    /// Whether a frame from the peer arrived after `moment`.
    pub(crate) fn heard_after(&self, id: NodeId, moment: Moment) -> bool {
        self.last_heard_at.get(&id).is_some_and(|at| *at > moment)
    }

    /// On the quorum leader: the latest time since which it has heard from a majority, including
    /// itself.
    pub(crate) fn leader_contact(
        &self,
        me: NodeId,
        voters: &[NodeId],
        now: Moment,
    ) -> Option<Moment> {
        let mut contact_times: Vec<Option<Moment>> = voters
            .iter()
            .map(
                |voter| {
                    if *voter == me { Some(now) } else { self.last_heard_at.get(voter).copied() }
                },
            )
            .collect();
        contact_times.sort_unstable_by(|a, b| b.cmp(a));
        contact_times.get(voters.len() / 2).copied().flatten()
    }

    /// On a node other than the quorum leader: the time of the latest confirmation that has taken
    /// effect.
    pub(crate) fn follower_contact(&self) -> Option<Moment> {
        self.confirmed_at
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
    fn tracked_non_members_are_bounded() {
        let id = |number| NodeId::new(number).expect("not zero");
        let name = |name: &str| NodeName::new(name).expect("a name of letters");
        let members = ["a", "b"].map(|node| (name(node), format!("{node}:1")));
        let members = Members::founding(members);
        let mut contact = QuorumContact::default();
        // An authenticated peer can put any sender ID in its frames.
        (1..1000).rev().for_each(|number| contact.on_frame(id(number), &members, at(number)));
        let expected: Vec<_> = (1..=2 + Members::MAX_UNKNOWN_NODES as u64).map(id).collect();
        assert_eq!(contact.last_heard_at.keys().copied().collect::<Vec<_>>(), expected);
        assert!(contact.heard_after(id(2), at(1)));
    }

    #[test]
    fn disconnected_peer_is_unreachable_until_its_next_frame() {
        let id = NodeId::new(2).expect("not zero");
        let mut contact = QuorumContact::default();
        let max_age = Duration::from_secs(1);
        contact.on_frame(id, &Members::default(), at(1));
        contact.on_disconnected(id);
        assert!(
            !contact.is_reachable(id, max_age, at(1)) && contact.heard_within(id, max_age, at(1))
        );
        contact.on_frame(id, &Members::default(), at(2));
        assert!(contact.is_reachable(id, max_age, at(2)));
    }

    #[test]
    fn confirmation_counts_once_its_index_is_applied() {
        let mut contact = QuorumContact::default();
        contact.on_quorum_confirmed(at(9), 7);
        contact.on_applied(6);
        assert_eq!((contact.follower_contact(), contact.is_behind()), (None, true));
        contact.on_quorum_confirmed(at(19), 9);
        contact.on_applied(7);
        assert_eq!((contact.follower_contact(), contact.is_behind()), (Some(at(9)), false));
        contact.on_quorum_confirmed(at(29), 9);
        contact.on_applied(9);
        assert_eq!(contact.follower_contact(), Some(at(29)));
    }
}

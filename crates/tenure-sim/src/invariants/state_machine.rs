//! All nodes apply the same changes in the same order and come to the same state. Source: Raft,
//! ATC 2014, figure 3 (state machine safety); checksums as in T. Chandra et al., "Paxos Made
//! Live", PODC 2007.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    NodeId, Revision,
    ledger::{Event, EventKind},
};

use super::Verdict;
use crate::{trace::hash_bytes, world::Node};

pub(super) const NAME: &str = "state_machine_safety";
/// The whole state is compared at indices that are multiples of this.
const EVERY: u64 = 8;

#[derive(Debug, Default)]
pub(crate) struct StateMachine {
    pub(super) verdict: Verdict,
    /// The revision before the first change.
    before: u64,
    /// Changes in the order of their numbers.
    changes: Vec<Event>,
    states: BTreeMap<u64, u64>,
    looked_at: BTreeMap<NodeId, u64>,
    removed: BTreeSet<NodeId>,
}

impl StateMachine {
    /// Of a cluster that begins at a revision.
    pub(super) fn after(revision: Revision) -> Self {
        Self { before: revision.get(), ..Self::default() }
    }

    pub(super) fn latest(&self) -> u64 {
        self.before + self.changes.len() as u64
    }

    pub(super) fn was_removed(&self, id: NodeId) -> bool {
        self.removed.contains(&id)
    }

    /// A node applied a change. True when it is the first to do so.
    pub(super) fn change(&mut self, now: u64, id: NodeId, change: &Event) -> bool {
        let number = change.revision.get();
        let place = number.checked_sub(self.before + 1).and_then(|at| usize::try_from(at).ok());
        match self.changes.get(place.unwrap_or(usize::MAX)) {
            Some(known) if known == change => false,
            Some(known) => {
                let why = format!("change {number} is {known:?}, but at node {id} {change:?}");
                self.verdict.broken(NAME, now, why);
                false
            }
            None if number == self.latest() + 1 => {
                if let EventKind::MemberRemoved { id, .. } = change.kind {
                    self.removed.insert(id);
                }
                self.changes.push(change.clone());
                true
            }
            None => {
                let why = format!("node {id} applied change {number} after {}", self.latest());
                self.verdict.broken(NAME, now, why);
                false
            }
        }
    }

    /// A node has applied up to here.
    pub(super) fn applied(&mut self, now: u64, node: &Node, index: u64) {
        let last = self.looked_at.insert(node.id, index);
        if index.is_multiple_of(EVERY) && last != Some(index) {
            self.look(now, node);
        }
    }

    /// Compares the whole state.
    pub(super) fn look(&mut self, now: u64, node: &Node) {
        let Some(replica) = &node.replica else { return };
        let index = replica.position().applied;
        let state = hash_bytes(&tenure_replica::encode(replica.ledger()));
        let known = *self.states.entry(index).or_insert(state);
        // A node that joins has no state before its first snapshot.
        if known != state && index > 0 {
            let why = format!("node {} has another state at index {index} than others", node.id);
            self.verdict.broken(NAME, now, why);
        }
    }
}

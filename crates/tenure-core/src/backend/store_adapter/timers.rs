//! Per-election timers.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{ElectionName, Moment};

/// At most one deadline per election, ordered by time.
#[derive(Debug, Default)]
pub(super) struct Timers {
    by_election: BTreeMap<ElectionName, Moment>,
    by_deadline: BTreeSet<(Moment, ElectionName)>,
}

impl Timers {
    pub(super) fn set(&mut self, election: &ElectionName, deadline: Option<Moment>) {
        let old_deadline = match deadline {
            Some(deadline) => self.by_election.insert(election.clone(), deadline),
            None => self.by_election.remove(election),
        };
        if let Some(old_deadline) = old_deadline {
            let was_indexed = self.by_deadline.remove(&(old_deadline, election.clone()));
            debug_assert!(was_indexed, "both indexes hold the same timers");
        }
        if let Some(deadline) = deadline {
            self.by_deadline.insert((deadline, election.clone()));
        }
    }

    pub(super) fn get(&self, election: &ElectionName) -> Option<Moment> {
        self.by_election.get(election).copied()
    }

    pub(super) fn first(&self) -> Option<Moment> {
        self.by_deadline.first().map(|(deadline, _)| *deadline)
    }

    /// Removes and returns the elections that are due.
    pub(super) fn take_due(&mut self, now: Moment) -> Vec<ElectionName> {
        let mut due_elections = Vec::new();
        while self.first().is_some_and(|first| first <= now) {
            let Some((_, election)) = self.by_deadline.pop_first() else { break };
            let removed = self.by_election.remove(&election);
            debug_assert!(removed.is_some(), "both indexes hold the same timers");
            due_elections.push(election);
        }
        due_elections
    }
}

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
    pub(super) fn set(&mut self, election: &ElectionName, due: Option<Moment>) {
        let old = match due {
            Some(due) => self.by_election.insert(election.clone(), due),
            None => self.by_election.remove(election),
        };
        if let Some(old) = old {
            self.by_deadline.remove(&(old, election.clone()));
        }
        if let Some(due) = due {
            self.by_deadline.insert((due, election.clone()));
        }
    }

    pub(super) fn get(&self, election: &ElectionName) -> Option<Moment> {
        self.by_election.get(election).copied()
    }

    pub(super) fn first(&self) -> Option<Moment> {
        self.by_deadline.first().map(|(due, _)| *due)
    }

    /// Removes and returns the elections that are due.
    pub(super) fn take_due(&mut self, now: Moment) -> Vec<ElectionName> {
        let mut due = Vec::new();
        while self.first().is_some_and(|first| first <= now) {
            let Some((_, election)) = self.by_deadline.pop_first() else { break };
            self.by_election.remove(&election);
            due.push(election);
        }
        due
    }
}

//! Restores a store from a backup, which lowers its revisions and tokens.

use tenure_core::{ElectionName, Revision};

use super::{
    cas::CasStore,
    model::LeaseStore,
    world::{Event, MS, World},
};

/// A copy of the store's data.
pub(super) struct Backup(LeaseStore, CasStore);

impl World {
    pub(super) fn backup(&self) -> Backup {
        Backup(self.model.clone(), self.cas_store.clone())
    }

    /// Half of the restores follow the manual: the store stays down for a lease, and there must be
    /// one holder throughout. The others may have two for a while.
    pub(super) fn restore(&mut self, Backup(model, cas_store): Backup) {
        let lease = self.ttl_ns() * 11 / 10;
        let downtime = self.rng.below(2 * lease);
        if downtime < lease {
            self.rolled_back_at = Some(self.now);
        }
        self.trace.line(self.now, || format!("the store is restored within {} ms", downtime / MS));
        let previous = std::mem::replace(&mut self.model, model);
        self.model.fail_over(self.clock.at(self.now + downtime), None);
        self.record_lost_revisions(&previous);
        self.resume_elections();
        self.cas_store = cas_store;
        self.is_restored = true;
        self.store_up = false;
        self.schedule(downtime, Event::StoreUp);
    }

    /// Notes the elections whose revision is lower than it was in `previous`.
    pub(super) fn record_lost_revisions(&mut self, previous: &LeaseStore) {
        let now = self.clock.at(self.now);
        for election in &self.elections {
            let lost = previous.election_state(election, now).revision;
            if self.model.election_state(election, now).revision < lost {
                self.lost_revisions.push((election.clone(), lost));
            }
        }
    }

    /// A view may go back only from a revision that the store has lost (docs/stores.md).
    pub(super) fn check_view(&mut self, index: usize, election: &ElectionName, revision: Revision) {
        let observer = (index, self.processes[index].generation);
        for (_, lost) in self.lost_revisions.iter().filter(|(name, _)| name == election) {
            self.invariants.views.forget_up_to(observer, election, *lost);
        }
        self.invariants.views.on_observed(self.now, observer, election, revision);
    }
}

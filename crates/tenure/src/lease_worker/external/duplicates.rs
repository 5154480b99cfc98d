//! Warns if the leader is another live process with this candidate's id.
//!
//! A quorum refuses such a candidate. An external store tells the two apart by their sessions, so
//! that is safe, but `status`, `check` and `transfer` go by the id.

use std::collections::BTreeMap;

use tenure_core::{CandidateId, ElectionName, Incarnation, Moment, Token, backend::ElectionUpdate};

#[derive(Debug)]
struct Namesake {
    id: CandidateId,
    token: Token,
    /// Two leases after it was first seen. If this process only replaced a dead one, that lease has expired
    /// by then. `None` after the warning.
    warn_at: Option<Moment>,
}

#[derive(Debug)]
pub(super) struct DuplicateIds {
    process: Incarnation,
    leaders: BTreeMap<ElectionName, Namesake>,
}

impl DuplicateIds {
    pub(super) fn new(process: Incarnation) -> Self {
        Self { process, leaders: BTreeMap::new() }
    }

    /// `own_id` is the id under which this process contends for the election, if it does.
    pub(super) fn on_update(
        &mut self,
        update: &ElectionUpdate,
        own_id: Option<&CandidateId>,
        now: Moment,
    ) {
        let holder = update.seen.as_ref().and_then(|seen| seen.holder);
        let is_other = holder.is_some_and(|(session, _)| session.process != self.process);
        let leader =
            update.observation.view.leader().filter(|it| is_other && Some(&it.id) == own_id);
        let Some(leader) = leader else { return self.forget(&update.election) };
        if self.leaders.get(&update.election).is_none_or(|known| known.token != leader.token) {
            let warn_at = Some(now + 2 * leader.ttl.get());
            let namesake = Namesake { id: leader.id.clone(), token: leader.token, warn_at };
            self.leaders.insert(update.election.clone(), namesake);
        }
    }

    pub(super) fn forget(&mut self, election: &ElectionName) {
        self.leaders.remove(election);
    }

    /// Needs no timer, because a standby wakes to poll the store.
    pub(super) fn tick(&mut self, now: Moment) {
        for (election, Namesake { id, warn_at, .. }) in &mut self.leaders {
            if warn_at.take_if(|at| *at <= now).is_some() {
                tracing::warn!(%election, %id, "another process leads under the same id; give each instance its own");
            }
        }
    }
}

//! Determines whether the previous leader died, or lost its lease in an outage of the store.
//!
//! An external store keeps no record of its own outages. So only a process that watched a leader
//! disappear can tell a killed one from one that could not renew.

use std::collections::BTreeMap;

use core::time::Duration;
use tenure_core::{ElectionName, Incarnation, Moment, Token, backend::ElectionUpdate};

/// A slower response counts as an outage.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Holder {
    token: Token,
    ttl: Duration,
    ended_at: Option<Moment>,
}

#[derive(Debug)]
pub(in crate::lease_worker) struct Predecessors {
    process: Incarnation,
    /// The latest other leader of each followed election.
    holders: BTreeMap<ElectionName, Holder>,
    last_outage_at: Option<Moment>,
}

impl Predecessors {
    pub(super) fn new(process: Incarnation) -> Self {
        Self { process, holders: BTreeMap::new(), last_outage_at: None }
    }

    pub(super) fn on_response(&mut self, is_ok: bool, round_trip: Duration, now: Moment) {
        if !is_ok || round_trip > MAX_ROUND_TRIP {
            self.last_outage_at = Some(now);
        }
    }

    pub(super) fn on_update(&mut self, update: &ElectionUpdate, now: Moment) {
        let holder = update.seen.as_ref().and_then(|seen| seen.holder);
        let is_other = holder.is_some_and(|(session, _)| session.process != self.process);
        if let Some(leader) = update.observation.view.leader().filter(|_| is_other) {
            let holder = Holder { token: leader.token, ttl: leader.ttl.get(), ended_at: None };
            self.holders.insert(update.election.clone(), holder);
        } else if let Some(holder) = self.holders.get_mut(&update.election) {
            holder.ended_at.get_or_insert(now);
        }
    }

    /// Forgets the election's latest other leader, and returns its token. Returns `None` if there was an
    /// outage within two leases before its end, or since, because that may have cost it the lease.
    pub(in crate::lease_worker) fn take(
        &mut self,
        election: &ElectionName,
        now: Moment,
    ) -> Option<Token> {
        let Holder { token, ttl, ended_at } = self.holders.remove(election)?;
        self.last_outage_at
            .is_none_or(|at| ended_at.unwrap_or(now).since(at) > 2 * ttl)
            .then_some(token)
    }
}

//! Keeps the expiry of an etcd lease from closing a later lease with the same ID.
//!
//! Clients choose lease IDs and may reuse them. The timers know only the applied entries, while the
//! log may already hold a revocation and a new grant. An expiry appended after those would close
//! the new lease. So it waits until the revocation is applied, and is then due only if the old
//! lease still exists.
//!
//! A revocation itself names only the ID. If its retry arrives after the ledger has dropped the
//! cached outcome, it closes whichever lease has that ID by then.

use std::collections::{BTreeMap, VecDeque};

use tenure_core::{SessionId, ledger::Command};

/// The clients' revocations that the quorum leader has accepted but not yet applied.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    /// Accepted, and not appended yet.
    queued: Vec<SessionId>,
    /// For each lease, an index at or after its last revocation.
    unapplied: BTreeMap<SessionId, u64>,
    by_index: VecDeque<(u64, SessionId)>,
}

fn closed_lease(command: &Command) -> Option<SessionId> {
    match command {
        Command::CloseSession { session, .. } if session.is_lease() => Some(*session),
        _ => None,
    }
}

impl Revocations {
    pub(super) fn on_queued(&mut self, command: &Command) {
        self.queued.extend(closed_lease(command));
    }

    /// The queued writes were appended up to `last_index`, or dropped if that is `None`.
    pub(super) fn on_proposed(&mut self, last_index: Option<u64>) {
        let queued = self.queued.drain(..);
        let Some(index) = last_index else { return };
        for lease in queued {
            self.unapplied.insert(lease, index);
            self.by_index.push_back((index, lease));
        }
    }

    pub(super) fn on_applied(&mut self, applied: u64) {
        while let Some(&(index, lease)) = self.by_index.front()
            && index <= applied
        {
            self.by_index.pop_front();
            if self.unapplied.get(&lease) == Some(&index) {
                self.unapplied.remove(&lease);
            }
        }
    }

    /// Whether a timer's command closes a lease whose revocation is not applied yet.
    pub(super) fn must_wait(&self, command: &Command) -> bool {
        closed_lease(command).is_some_and(|lease| self.unapplied.contains_key(&lease))
    }
}

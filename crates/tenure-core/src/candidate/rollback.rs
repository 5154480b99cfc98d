//! Detects a quorum that has forgotten a change of leader, because disks were reverted.
//!
//! Such a quorum may still know the session, and would renew it forever beside another leader. An
//! outdated notification alone proves nothing, since the node may be catching up. But a node sends
//! the current state before it acknowledges a renewal. If the last notification is still outdated
//! then, the change is lost, and the contender gives up its session.

use super::{Contender, HolderStatus};
use crate::{ElectionName, Moment};

impl Contender {
    /// Like [`Contender::on_update`], for notifications that arrive in one ordered stream with the
    /// acknowledgements of renewals, as those of a node do.
    pub fn on_notification(&mut self, election: &ElectionName, status: &HolderStatus, now: Moment) {
        if let Some(contest) = self.contests.get_mut(election) {
            self.suspects_rollback |= contest.check_notification(status);
        }
        self.on_update(election, status, now);
    }

    /// Called when a renewal is acknowledged.
    pub(super) fn detect_rollback(&mut self, now: Moment) -> bool {
        let is_lease_valid = self.validity().is_some_and(|(_, deadline)| deadline > now);
        core::mem::take(&mut self.suspects_rollback)
            && self.contests.values().any(|contest| contest.is_store_behind(is_lease_valid))
    }
}

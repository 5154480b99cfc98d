//! An observer's view never goes backwards, and all nodes report the same history of an election.
//! Source: etcd's watch guarantees (ordered, no gaps).

use std::collections::BTreeMap;

use tenure_core::{ElectionName, Revision, candidate::HolderStatus};
use tenure_protocol::wire::Push;

use super::FirstViolation;

const NAME: &str = "views_forward";

#[derive(Debug, Default)]
pub(crate) struct MonotonicViews {
    pub(super) violation: FirstViolation,
    last_pushed: BTreeMap<(u64, ElectionName), Revision>,
    last_observed: BTreeMap<(usize, u32, ElectionName), Revision>,
    history: BTreeMap<(ElectionName, Revision), HolderStatus>,
}

impl MonotonicViews {
    /// Records that one generation of an observer saw an election at this revision.
    pub(crate) fn on_observed(
        &mut self,
        now: u64,
        (observer, generation): (usize, u32),
        election: &ElectionName,
        revision: Revision,
    ) {
        let key = (observer, generation, election.clone());
        let previous = self.last_observed.insert(key, revision).unwrap_or_default();
        if revision < previous {
            let message =
                format!("p{observer} saw {election} at revision {revision} after {previous}");
            self.violation.record(NAME, now, message);
        }
    }

    /// Lets an observer's next view go back, unless its last one is above the revision `lost`.
    pub(crate) fn forget_up_to(
        &mut self,
        (observer, generation): (usize, u32),
        election: &ElectionName,
        lost: Revision,
    ) {
        let key = (observer, generation, election.clone());
        if self.last_observed.get(&key).is_some_and(|last| *last <= lost) {
            self.last_observed.remove(&key);
        }
    }

    /// Checks a push to a watcher. Pushes with an unknown view are skipped.
    pub(crate) fn on_push(&mut self, now: u64, conn: u64, push: &Push) {
        let (election, Some(seen)) = (&push.election, push.seen()) else { return };
        let previous =
            self.last_pushed.insert((conn, election.clone()), seen.revision).unwrap_or_default();
        if seen.revision < previous {
            let message = format!(
                "{election} was shown at revision {} after {previous} on one connection",
                seen.revision
            );
            self.violation.record(NAME, now, message);
        }
        self.check_consistent(now, election, &seen);
    }

    /// Checks that all clients get the same election state for the same revision.
    pub(crate) fn check_consistent(
        &mut self,
        now: u64,
        election: &ElectionName,
        seen: &HolderStatus,
    ) {
        let key = (election.clone(), seen.revision);
        let expected = self.history.entry(key).or_insert_with(|| seen.clone());
        if expected != seen {
            let message = format!("{election} was shown as {expected:?} and as {seen:?}");
            self.violation.record(NAME, now, message);
        }
    }
}

//! Graceful shutdown. If the quorum leader just exits, the others must detect that and hold an
//! election. Transferring leadership first avoids the gap.

use tenure_core::{Moment, NodeId};

use super::{Now, Output, Replica};

/// A graceful shutdown in progress.
#[derive(Debug, Clone, Copy)]
pub(super) struct Handover {
    /// The target of the leadership transfer.
    pub(super) to: Option<NodeId>,
    /// The deadline, after which the others elect a leader on their own.
    deadline: Moment,
}

impl Handover {
    pub(super) fn deadline(&self) -> Moment {
        self.deadline
    }
}

impl Replica {
    pub(super) fn on_handover(&mut self, now: Now) {
        let deadline = now.moment + self.config.election_timeout;
        self.handover.get_or_insert(Handover { to: None, deadline });
    }

    /// Drives the transfer, and emits [`Output::HandedOver`] once the node may exit.
    pub(super) fn drive_handover(&mut self, now: Moment) {
        let Some(Handover { to, deadline }) = self.handover else { return };
        let keep_waiting = match to {
            _ if now >= deadline => false,
            _ if self.leader_state.is_some() => self.transfer_to_successor(to, now),
            // This node's vote may be needed until a new leader is known.
            Some(_) => self.leader().is_none(),
            None => false,
        };
        if !keep_waiting {
            self.handover = None;
            self.outputs.push_back(Output::HandedOver);
        }
    }

    /// Transfers leadership to the best voter, or to another if the target becomes unreachable.
    /// Returns whether any voter can take over.
    fn transfer_to_successor(&mut self, target: Option<NodeId>, now: Moment) -> bool {
        let is_reachable = |id| self.mesh.is_reachable(id, now);
        let reachable_count = self.voters.iter().filter(|id| is_reachable(**id)).count();
        let Some(successor) = self.choose_successor(is_reachable, now) else { return false };
        if reachable_count + 1 < self.voters.len() / 2 + 1 {
            // Without a reachable majority the target could not win.
            return false;
        }
        if target.is_none_or(|target| !is_reachable(target))
            && self.consensus.transfer_to(successor)
        {
            self.handover =
                self.handover.map(|handover| Handover { to: Some(successor), ..handover });
        }
        true
    }
}

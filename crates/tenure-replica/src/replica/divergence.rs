//! Detects that this node has applied a different log than the quorum leader.
//!
//! Raft rules that out as long as disks keep what they have acknowledged. A node whose disk was
//! reverted to a snapshot can vote twice in one term, and the log forks. The entries of the losing
//! branch cannot be saved, but a node that has applied them must not keep serving. It stops when:
//!
//! - its checksum of the applied entries differs from the leader's at the same index;
//! - a committed entry has a different term at the leader ([`crate::raft::StepError::Diverged`]);
//! - the leader reports that its log ends before what this node has committed.
//!
//! Each check concerns only entries that this node has committed, so no delay or reordering can
//! trigger it. The last two need no commit by the leader, which a fork can prevent.

use tenure_core::{NodeId, ledger::Ledger};

use super::{Output, Replica};
use crate::{Checkpoint, Entry, divergence_message};

#[derive(Debug)]
pub(super) struct Divergence {
    /// Index of the last entry that the ledger's checksum covers.
    applied_index: u64,
    /// A checkpoint of the leader that this node has not reached yet.
    pending: Option<Checkpoint>,
    state: State,
}

#[derive(Debug, PartialEq, Eq)]
enum State {
    Consistent,
    /// Holds the reason until [`Output::Stop`] has been emitted.
    Diverged(Option<String>),
}

impl Divergence {
    pub(super) fn new(applied: u64) -> Self {
        Self { applied_index: applied, pending: None, state: State::Consistent }
    }

    pub(super) fn is_detected(&self) -> bool {
        self.state != State::Consistent
    }

    /// The only output of a diverged replica.
    pub(super) fn take_stop(&mut self) -> Option<Output> {
        let State::Diverged(reason) = &mut self.state else { return None };
        reason.take().map(|reason| Output::Stop { why: reason.into(), outside: true })
    }
}

/// Adds an entry that was just applied to the ledger's checksum.
pub(crate) fn record_entry(ledger: &mut Ledger, entry: &Entry) {
    let revision = ledger.revision().get();
    ledger.record_entry(|checksum| {
        let mut hasher = crc32fast::Hasher::new_with_initial(checksum);
        for number in [entry.index, entry.term, revision] {
            hasher.update(&number.to_le_bytes());
        }
        hasher.update(&entry.data);
        hasher.finalize()
    });
}

impl Replica {
    pub(super) fn checkpoint(&self) -> Option<Checkpoint> {
        let checksum = self.ledger.lineage()?.checksum;
        Some(Checkpoint { index: self.divergence.applied_index, checksum })
    }

    /// Handles the leader's checkpoint. It is ignored if one is already pending: under load,
    /// replacing that one each time would mean never reaching any.
    pub(super) fn on_checkpoint(&mut self, checkpoint: Checkpoint) {
        self.divergence.pending.get_or_insert(checkpoint);
        self.verify_checksum(self.divergence.applied_index);
    }

    /// Records that the ledger reflects the log up to `applied`, and compares checksums if the
    /// pending checkpoint is at that index.
    pub(super) fn verify_checksum(&mut self, applied: u64) {
        self.divergence.applied_index = applied;
        let reached_checkpoint =
            self.divergence.pending.take_if(|pending| pending.index <= applied);
        if reached_checkpoint.is_some_and(|checkpoint| checkpoint.index == applied)
            && reached_checkpoint != self.checkpoint()
        {
            self.mark_diverged(applied);
        }
    }

    pub(super) fn on_diverged(&mut self, from: NodeId) {
        if self.leader() == Some(from) {
            self.mark_diverged(self.consensus.committed());
        }
    }

    pub(super) fn mark_diverged(&mut self, index: u64) {
        if self.divergence.is_detected() {
            return;
        }
        let name = self.name_of(self.config.id);
        let reason = divergence_message(&name, index);
        self.divergence.state = State::Diverged(Some(reason));
        self.unapplied.clear();
    }
}

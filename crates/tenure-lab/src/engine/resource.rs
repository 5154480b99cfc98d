//! The shared resource that leaders write to. It accepts every write, unless it is fenced.

use crate::trace::WriteOutcome;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PendingWrite {
    pub(super) node: usize,
    /// A sequence number that increases each time a node becomes leader.
    pub(super) tenure: u64,
    pub(super) token: Option<u64>,
    pub(super) sent_at: u64,
}

#[derive(Debug, Default)]
pub(super) struct Resource {
    fenced: bool,
    newest_tenure: u64,
    highest_token: Option<u64>,
}

impl Resource {
    pub(super) fn new(fenced: bool) -> Self {
        Self { fenced, ..Self::default() }
    }

    pub(super) fn apply(&mut self, write: PendingWrite) -> WriteOutcome {
        // A fence sees only tokens, not the true order of tenures.
        if self.fenced && write.token < self.highest_token {
            return WriteOutcome::Refused;
        }
        self.highest_token = self.highest_token.max(write.token);
        if write.tenure < self.newest_tenure {
            return WriteOutcome::Overwrote;
        }
        self.newest_tenure = write.tenure;
        WriteOutcome::Kept
    }
}

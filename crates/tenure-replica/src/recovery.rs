//! What one node remembers, and how a new quorum begins with it when the old one is lost for good.
//!
//! The whole log counts, also what this node does not know to be committed: it confirmed those
//! entries, so the others may have committed them and answered. A request that never had an answer
//! may be carried out that way, as always.

use core::time::Duration;
use tenure_core::{
    NodeId, Revision, WallTime,
    ledger::{Command, Ledger, Member},
};

use crate::{
    Entry, EntryKind, HardState, Membership, Persist, Restored, Snapshot,
    codec::{self, DecodeError},
    proposal::{MemberProposal, Proposal},
    replica::record_entry,
};

/// More changes in a second than any quorum makes.
const CHANGES_A_SECOND: u64 = 1_000_000;
/// What lost nodes can have changed when the clocks say that no time has passed: of the fastest
/// ever measured, four months. Eight thousand such steps fit below 2^53, where readers of JSON
/// begin to round.
const AT_LEAST: u64 = 1 << 40;
/// A longer silence is a wrong clock.
const LONGEST_SILENCE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Why nothing can begin with what a node has. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemainsError {
    /// The node had joined and never received anything.
    #[error("it never received anything from its cluster")]
    Nothing,
    /// Damaged, or written by a newer program.
    #[error("the {what} at index {index} cannot be read: {source}")]
    Unreadable {
        /// Snapshot or entry.
        what: &'static str,
        /// The place of the snapshot or entry in the log.
        index: u64,
        /// What is wrong with it.
        source: DecodeError,
    },
}

/// All that one node knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remains {
    ledger: Ledger,
    membership: Membership,
    /// Index and term of the last entry.
    last: (u64, u64),
    term: u64,
}

impl Remains {
    /// Puts together what the disk holds.
    ///
    /// # Errors
    /// [`RemainsError`] when there is nothing, or something that cannot be read.
    pub fn read(restored: Restored) -> Result<Self, RemainsError> {
        let Restored { hard_state, snapshot, entries } = restored;
        let Some(Snapshot { index, term, membership, data }) = snapshot else {
            return Err(RemainsError::Nothing);
        };
        let unreadable =
            |what, index| move |source| RemainsError::Unreadable { what, index, source };
        let ledger = codec::decode(&data).map_err(unreadable("snapshot", index))?;
        let mut remains = Self { ledger, membership, last: (index, term), term: hard_state.term };
        // A snapshot that came from the quorum leader takes the place of a log that contradicts it.
        let contradicts = |entry: &Entry| entry.index == index && entry.term != term;
        if !entries.iter().any(contradicts) {
            for entry in entries.iter().filter(|entry| entry.index > index) {
                remains.apply(entry).map_err(unreadable("entry", entry.index))?;
                record_entry(&mut remains.ledger, entry);
            }
        }
        Ok(remains)
    }

    fn apply(&mut self, entry: &Entry) -> Result<(), DecodeError> {
        let (request, at, command) = match entry.kind {
            EntryKind::Command if entry.data.is_empty() => {
                self.last = (entry.index, entry.term);
                return Ok(());
            }
            EntryKind::Command => {
                let Proposal { request, at, command } = codec::decode(&entry.data)?;
                (request, at, command)
            }
            EntryKind::Membership => {
                let MemberProposal { request, at, change } = codec::decode(&entry.data)?;
                (request, at, Command::Member(change))
            }
        };
        self.ledger.apply(request, at, command);
        self.last = (entry.index, entry.term);
        Ok(())
    }

    /// The ledger as the node knew it.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Index and term of the last entry: of two nodes, the one with the later term, and then the
    /// higher index, knows more.
    #[must_use]
    pub fn last_entry(&self) -> (u64, u64) {
        self.last
    }

    /// A revision that no lost node can have reached, when it is `at` by the wall clock. It grows
    /// with the time, so it is also beyond the reach of an earlier restore of the same backup.
    #[must_use]
    pub fn beyond_all(&self, at: WallTime) -> Revision {
        let silence = at.since(self.ledger.last_change()).min(LONGEST_SILENCE);
        let millis = u64::try_from(silence.as_millis()).unwrap_or_default();
        let changes = AT_LEAST + millis * (CHANGES_A_SECOND / 1000);
        Revision::new(self.ledger.revision().get().saturating_add(changes))
    }

    /// The remains in one piece, as a backup has them.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let (index, term) = self.last;
        let data = codec::encode_for(self.ledger.version(), &self.ledger).into();
        let membership = self.membership.clone();
        Snapshot { index, term, membership, data }
    }

    /// What a backup holds.
    ///
    /// # Errors
    /// [`RemainsError::Unreadable`] when it cannot be read.
    pub fn of_snapshot(snapshot: Snapshot) -> Result<Self, RemainsError> {
        let hard_state = HardState { term: snapshot.term, vote: None, commit: snapshot.index };
        Self::read(Restored { hard_state, snapshot: Some(snapshot), entries: Vec::new() })
    }

    /// What the disk of this node must hold for a quorum of it alone, behind all that is there; see
    /// [`Ledger::begin_anew`].
    #[must_use]
    pub fn begin_anew(self, id: NodeId, node: Member, above: Revision, at: WallTime) -> Persist {
        let Self { mut ledger, last, term, .. } = self;
        ledger.begin_anew(id, node, above, at);
        let (index, term) = (last.0 + 1, term.max(last.1) + 1);
        let membership = Membership { voters: vec![id], learners: Vec::new() };
        let data = codec::encode_for(ledger.version(), &ledger).into();
        Persist {
            hard_state: Some(HardState { term, vote: None, commit: index }),
            snapshot: Some(Snapshot { index, term, membership, data }),
            must_sync: true,
            ..Persist::default()
        }
    }
}

#[cfg(test)]
mod tests;

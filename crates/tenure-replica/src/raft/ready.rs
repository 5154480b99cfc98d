//! Raft output, in the order in which it may take effect.

use ::raft::eraftpb::{Message, MessageType};

use super::convert;
use super::message::RaftMessage;
use super::{Consensus, READ_CONTEXT_LEN, RaftState};
use crate::log::{Entry, Persist, Snapshot};

/// A read barrier that a quorum has confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadBarrier {
    /// As given to [`Consensus::read_barrier`].
    pub(crate) ctx: u64,
    /// The read is valid once the state machine has applied this index.
    pub(crate) index: u64,
}

/// One round of output. Use the fields in the order in which they are declared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ready {
    /// Write in sequence order, then call [`Consensus::persisted`].
    pub(crate) persist: Option<Persist>,
    /// Can be sent immediately. Messages that depend on a write are held back until a later round.
    pub(crate) messages: Vec<RaftMessage>,
    /// Replace the state machine with this before applying anything else. Counts as applied.
    pub(crate) install: Option<Snapshot>,
    /// Apply in order, then call [`Consensus::applied_to`]. Each entry is committed *and* persisted
    /// locally, so a leader with a slow disk applies late, but a restart never loses an applied
    /// entry.
    pub(crate) committed: Vec<Entry>,
    /// Read barriers confirmed since the last round.
    pub(crate) barriers: Vec<ReadBarrier>,
    /// The new state, if the role, leader or term changed.
    pub(crate) state: Option<RaftState>,
}

impl Ready {
    fn is_empty(&self) -> bool {
        let Self { persist, messages, install, committed, barriers, state } = self;
        let lists_are_empty = messages.is_empty() && committed.is_empty() && barriers.is_empty();
        lists_are_empty && persist.is_none() && install.is_none() && state.is_none()
    }
}

impl Consensus {
    /// Returns the next round of output. After each input, call it until it returns `None`.
    pub(crate) fn ready(&mut self) -> Option<Ready> {
        loop {
            let has_ready = self.node.has_ready();
            let has_output = has_ready
                || self.local_snapshot.is_some()
                || self.writes.has_released()
                || self.must_persist_commit
                || self.must_persist_hard_state();
            if !has_output {
                self.override_election_timeout();
                return None;
            }
            let ready = self.collect(has_ready);
            self.override_election_timeout();
            if !ready.is_empty() {
                return Some(ready);
            }
            if !has_ready {
                return None;
            }
        }
    }

    /// Builds one round of output: takes the library's `Ready` if it has one, issues at most one write batch,
    /// and releases the messages that need not wait for the disk.
    fn collect(&mut self, has_ready: bool) -> Ready {
        let mut out = Ready::default();
        let mut write = Persist::default();
        let number = has_ready.then(|| self.collect_from_library(&mut out, &mut write));
        let received_snapshot = write.snapshot.is_some();
        if let Some((snapshot, compact_to)) = self.local_snapshot.take()
            && !received_snapshot
        {
            write.snapshot = Some(snapshot);
            write.compact_to = compact_to;
        }
        let blocks_messages =
            received_snapshot || !write.entries.is_empty() || self.must_persist_hard_state();
        let must_persist_commit = std::mem::take(&mut self.must_persist_commit);
        if blocks_messages || write.snapshot.is_some() || must_persist_commit {
            // Every batch includes the commit index, and not just to speed up restarts: a node
            // whose log has a second membership change must know that the first is committed, or it
            // could campaign with a membership that is two changes old.
            let hard_state = convert::hard_state_from_raft(&self.node.raft.hard_state());
            if hard_state != self.writes.hard_state {
                self.writes.hard_state = hard_state;
                write.hard_state = Some(hard_state);
            }
            write.must_sync = true;
            let bytes = write.entries.iter().map(|entry| entry.data.len()).sum();
            let writes_log = write.snapshot.is_some() || !write.entries.is_empty();
            let log_bytes = writes_log.then_some(bytes);
            write.number = self.writes.issue(number.unwrap_or(0), blocks_messages, log_bytes);
            out.persist = Some(write);
        } else if let Some(number) = number
            && self.writes.nothing_to_write(number)
        {
            self.node.on_persist_ready(number);
        }
        // Do this after issuing the batch, so that the messages that depend on it are held back.
        for message in std::mem::take(&mut out.messages) {
            self.writes.send(message);
        }
        out.messages = self.writes.take_released();
        let state = self.state();
        if state != self.reported_state {
            self.reported_state = state;
            out.state = Some(state);
        }
        out
    }

    /// Takes one `Ready` from the library, copies it into the store and advances. Returns its
    /// number.
    fn collect_from_library(&mut self, out: &mut Ready, write: &mut Persist) -> u64 {
        let mut ready = self.node.ready();
        let number = ready.number();
        // The library classifies messages by the role at the end of the round. We classify each one
        // separately, see `PendingWrites::send`.
        let messages = ready.take_messages().into_iter().chain(ready.take_persisted_messages());
        let mut heartbeats = Vec::new();
        let messages = messages.filter(|message| is_not_duplicate(message, &mut heartbeats));
        out.messages = messages.filter_map(convert::message_from_raft).collect();
        out.barriers = ready.take_read_states().iter().filter_map(to_read_barrier).collect();
        let committed = ready.take_committed_entries();
        out.committed = committed.into_iter().map(convert::entry_from_raft).collect();
        if !ready.snapshot().is_empty() {
            let snapshot = convert::snapshot_from_raft(ready.snapshot());
            self.node.mut_store().install(ready.snapshot().clone());
            self.delivered_index = self.delivered_index.max(snapshot.index);
            self.applied_index = self.applied_index.max(snapshot.index);
            write.compact_to = Some(snapshot.index);
            write.snapshot = Some(snapshot.clone());
            out.install = Some(snapshot);
        }
        let entries = ready.take_entries();
        self.node.mut_store().append(&entries);
        write.entries = entries.into_iter().map(convert::entry_from_raft).collect();
        if let Some(last) = out.committed.last() {
            debug_assert!(
                last.index <= self.node.raft.raft_log.persisted,
                "an entry is durable on this node before it is applied"
            );
            self.delivered_index = self.delivered_index.max(last.index);
        }
        self.node.advance_append_async(ready);
        number
    }

    /// A new commit index alone is not persisted: losing it is harmless, and it is written with the
    /// next entry. The exception is a membership change, see [`Consensus::applied_to`].
    pub(super) fn must_persist_hard_state(&self) -> bool {
        let raft = &self.node.raft;
        let written = &self.writes.hard_state;
        raft.term != written.term || raft.vote != written.vote.map_or(0, tenure_core::NodeId::get)
    }

    /// All batches up to this number are durable.
    pub(crate) fn persisted(&mut self, number: u64) {
        let was_persisting_vote = self.is_persisting_vote();
        if let Some(ready) = self.writes.finish(number) {
            self.node.on_persist_ready(ready);
        }
        if was_persisting_vote && !self.is_persisting_vote() && self.state().leader.is_none() {
            // Do not count the time spent on the disk towards the election timeout.
            self.node.raft.election_elapsed = 0;
        }
        self.catch_up_applied();
        self.count_early_votes();
        self.override_election_timeout();
    }

    /// The state machine has applied everything up to this index.
    pub(crate) fn applied_to(&mut self, index: u64) {
        debug_assert!(index <= self.delivered_index, "applied an entry that was never delivered");
        self.applied_index = self.applied_index.max(index.min(self.delivered_index));
        if std::mem::take(&mut self.membership_ahead) {
            // After a restart, only changes that are known to be committed take effect. A node that
            // forgot a removal would need the removed node's vote, and there may be no peer left to
            // correct it.
            self.must_persist_commit |= self.writes.hard_state.commit < self.applied_index;
        }
        self.catch_up_applied();
    }

    /// We apply an installed snapshot before it is persisted, which the library does not allow.
    /// Advance its applied index only as far as it permits.
    fn catch_up_applied(&mut self) {
        let log = &self.node.raft.raft_log;
        let target = self.applied_index.min(log.committed).min(log.persisted);
        if target > log.applied {
            self.node.advance_apply_to(target);
        }
    }
}

/// Returns `false` for a heartbeat that is identical to another in the same output, as when a read
/// barrier starts right before a regular heartbeat.
fn is_not_duplicate(message: &Message, heartbeats: &mut Vec<Message>) -> bool {
    if message.get_msg_type() != MessageType::MsgHeartbeat {
        return true;
    }
    let is_new = !heartbeats.contains(message);
    if is_new {
        heartbeats.push(message.clone());
    }
    is_new
}

fn to_read_barrier(state: &::raft::ReadState) -> Option<ReadBarrier> {
    debug_assert!(state.request_ctx.len() == READ_CONTEXT_LEN, "only `read_barrier` starts reads");
    let context: &[u8; READ_CONTEXT_LEN] = state.request_ctx.as_slice().try_into().ok()?;
    let (_, ctx) = context.split_at(READ_CONTEXT_LEN / 2);
    Some(ReadBarrier { ctx: u64::from_be_bytes(ctx.try_into().ok()?), index: state.index })
}

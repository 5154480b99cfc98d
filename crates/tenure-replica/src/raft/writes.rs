//! In-flight disk writes, and the messages that wait for them.

use super::message::{MessageKind, RaftMessage};
use crate::log::HardState;
use std::collections::VecDeque;

/// Maximum bytes of unwritten entries at which a node still responds to heartbeats. This is more
/// than a leader sends unacknowledged, but each heartbeat response lets it send a little more,
/// without bound.
const MAX_UNWRITTEN_BYTES: usize = 32 << 20;
/// Maximum number of messages that wait for the disk, which may hang forever. Raft tolerates the
/// loss of the oldest.
const MAX_HELD_MESSAGES: usize = 4096;

/// A write batch that is in flight.
struct Batch {
    number: u64,
    /// The number of the latest library `Ready` that this batch completes: the one it came from, or
    /// a later one with nothing to persist. 0 if the batch did not come from the library.
    ready: u64,
    term: u64,
    /// Total size of its entries.
    bytes: usize,
}

/// Enforces persist before send.
///
/// A message that depends on the disk is tagged with the last batch issued so far, and waits here.
/// Tagging it with the batch of its own round is not enough: a duplicate append is acknowledged
/// again while the write of the original is still in flight.
pub(super) struct PendingWrites {
    last_issued: u64,
    in_flight: VecDeque<Batch>,
    /// Total size of all entries in flight.
    unwritten_bytes: usize,
    /// The last batch that blocks messages: one with a term, a vote, entries or a snapshot from the
    /// leader. A local snapshot blocks nothing.
    last_blocking: u64,
    /// The last batch with entries or a snapshot.
    last_log_batch: u64,
    /// The last batch that is durable. Batches are numbered from 1, and complete in order.
    completed_number: u64,
    /// Messages that wait for the disk, each with the batch that must complete first.
    held_messages: VecDeque<(u64, RaftMessage)>,
    released_messages: Vec<RaftMessage>,
    /// The hard state as of the last issued batch.
    pub(super) hard_state: HardState,
    /// The highest term that would survive a crash.
    durable_term: u64,
}

impl PendingWrites {
    pub(super) fn new(durable: HardState) -> Self {
        Self {
            last_issued: 0,
            in_flight: VecDeque::new(),
            unwritten_bytes: 0,
            last_blocking: 0,
            last_log_batch: 0,
            completed_number: 0,
            held_messages: VecDeque::new(),
            released_messages: Vec::new(),
            hard_state: durable,
            durable_term: durable.term,
        }
    }

    /// Assigns a number to a new batch. `log_bytes` is the size of its entries, if it writes to the
    /// log.
    pub(super) fn issue(
        &mut self,
        ready: u64,
        blocks_messages: bool,
        log_bytes: Option<usize>,
    ) -> u64 {
        self.last_issued += 1;
        if blocks_messages {
            self.last_blocking = self.last_issued;
        }
        if log_bytes.is_some() {
            self.last_log_batch = self.last_issued;
        }
        let term = self.hard_state.term;
        let bytes = log_bytes.unwrap_or(0);
        self.unwritten_bytes += bytes;
        self.in_flight.push_back(Batch { number: self.last_issued, ready, term, bytes });
        self.last_issued
    }

    /// Records a library `Ready` with nothing to persist. Returns whether it is complete now;
    /// otherwise it completes with the last batch in flight.
    pub(super) fn nothing_to_write(&mut self, ready: u64) -> bool {
        match self.in_flight.back_mut() {
            Some(batch) => {
                batch.ready = ready;
                false
            }
            None => true,
        }
    }

    /// Releases a message now, or holds it until the pending writes finish. A leader's messages may
    /// overtake its writes, which is safe because it counts itself towards a commit only after its
    /// own write. But its *term* must be durable first. That matters for a single voter, which
    /// elects itself: after a crash it would lead the same term again and write different entries
    /// at indexes that its learners already have.
    ///
    /// The same applies to a heartbeat response, which only states a term and says nothing about
    /// the log. It is still held if the disk is far behind, as backpressure. A pre-vote promises
    /// nothing, so it is never held.
    ///
    /// A candidate requests votes while its own vote is being written. It counts none before that
    /// finishes, and the others' votes stay valid after a crash, because they were granted for the
    /// log that is on its disk.
    pub(super) fn send(&mut self, message: RaftMessage) {
        let kind = message.kind;
        let is_pre_vote = matches!(kind, MessageKind::PreVote | MessageKind::PreVoteResponse);
        let disk_keeps_up = self.unwritten_bytes <= MAX_UNWRITTEN_BYTES;
        let needs_durable_term =
            kind.is_from_leader() || (kind == MessageKind::HeartbeatResponse && disk_keeps_up);
        let needs_durable_log = kind == MessageKind::Vote;
        let may_overtake = is_pre_vote
            || (needs_durable_term && message.term <= self.durable_term)
            || (needs_durable_log && self.last_log_batch <= self.completed_number);
        debug_assert!(
            !may_overtake
                || !matches!(kind, MessageKind::VoteResponse | MessageKind::AppendResponse),
            "votes and acknowledgements of entries wait for the disk"
        );
        if may_overtake || self.is_unblocked() {
            self.released_messages.push(message);
        } else {
            if self.held_messages.len() == MAX_HELD_MESSAGES {
                self.held_messages.pop_front();
            }
            self.held_messages.push_back((self.last_blocking, message));
        }
    }

    /// Marks all batches up to this number as durable. Returns the number of the last library
    /// `Ready` that this completes.
    pub(super) fn finish(&mut self, number: u64) -> Option<u64> {
        let mut completed = None;
        while self.in_flight.front().is_some_and(|batch| batch.number <= number) {
            let Some(batch) = self.in_flight.pop_front() else { break };
            debug_assert!(batch.number == self.completed_number + 1, "batches complete in order");
            debug_assert!(batch.term >= self.durable_term, "the stored term never decreases");
            self.completed_number = batch.number;
            self.durable_term = batch.term;
            self.unwritten_bytes -= batch.bytes;
            completed = completed.max(Some(batch.ready));
        }
        while self
            .held_messages
            .front()
            .is_some_and(|(required_batch, _)| *required_batch <= self.completed_number)
        {
            let Some((_, message)) = self.held_messages.pop_front() else { break };
            self.released_messages.push(message);
        }
        completed
    }

    pub(super) fn take_released(&mut self) -> Vec<RaftMessage> {
        std::mem::take(&mut self.released_messages)
    }

    pub(super) fn has_released(&self) -> bool {
        !self.released_messages.is_empty()
    }

    /// Whether `term` is not durable yet.
    pub(super) fn is_term_volatile(&self, term: u64) -> bool {
        term > self.durable_term
    }

    /// Whether no write in flight blocks messages.
    pub(super) fn is_unblocked(&self) -> bool {
        self.last_blocking <= self.completed_number
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{Membership, Snapshot};
    use tenure_core::NodeId;

    #[test]
    fn heartbeat_responses_are_held_while_disk_backlog_is_large() {
        let id = |number| NodeId::new(number).expect("not zero");
        let membership = Membership { voters: Vec::new(), learners: Vec::new() };
        let snapshot = Snapshot { index: 1, term: 1, membership, data: Vec::new().into() };
        let message = RaftMessage::with_snapshot(id(2), id(1), 3, snapshot);
        let kind = MessageKind::HeartbeatResponse;
        let response = RaftMessage { kind, snapshot: None, ..message };
        let mut writes = PendingWrites::new(HardState { term: 3, vote: None, commit: 0 });
        writes.issue(1, true, Some(MAX_UNWRITTEN_BYTES));
        writes.send(response.clone());
        assert_eq!(writes.take_released().len(), 1);
        writes.issue(2, true, Some(1));
        writes.send(response.clone());
        assert!(!writes.has_released());
        writes.finish(1);
        writes.send(response.clone());
        assert_eq!(writes.take_released().len(), 1, "the disk has caught up");
        writes.finish(2);
        assert_eq!(writes.take_released().len(), 1, "the held response");
        writes.issue(3, true, Some(MAX_UNWRITTEN_BYTES + 1));
        (0..=MAX_HELD_MESSAGES).for_each(|_| writes.send(response.clone()));
        assert_eq!(writes.held_messages.len(), MAX_HELD_MESSAGES);
    }
}

//! Validation of network messages before they reach the Raft library.
//!
//! The library trusts its peers, and panics on an out-of-range index, a zero term or a gap between
//! entries. Peers are authenticated, but one may run another version, be restored from an old disk
//! or have a bug, and one bad frame must not crash a voter.

use super::message::{MessageKind, RaftMessage};
use crate::log::{Entry, MAX_INDEX_OR_TERM, Snapshot};
use tenure_core::NodeId;

/// Terms grow by one per election. A jump larger than a century of one election per second means
/// corruption, and accepting it would bring `MAX_INDEX_OR_TERM` within reach.
const MAX_TERM_JUMP: u64 = 1 << 32;

/// The context of vote requests during a leadership transfer. They bypass the leader lease.
pub(super) const TRANSFER_CONTEXT: &[u8] = ::raft::CAMPAIGN_TRANSFER;

/// Length of the context that [`super::Consensus::read_barrier`] puts into heartbeats.
pub(super) const READ_CONTEXT_LEN: usize = 16;

/// Why a message was rejected. The state is unchanged in every case.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StepError {
    /// The sender is at fault, or the transport delivered to the wrong node.
    #[error("a Raft message for node {to} from node {from} arrived here")]
    Misdelivered {
        /// The intended recipient.
        to: NodeId,
        /// The sender.
        from: NodeId,
    },
    /// The sender is at fault: an incompatible version or a corrupt frame.
    #[error("node {from} sent an invalid Raft message: {problem}")]
    Malformed {
        /// The sender.
        from: NodeId,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// A response from a node that is not a member, for example a removed one. Harmless.
    #[error("node {0} answered but is not a member")]
    NotMember(NodeId),
    /// **This node is at fault.** Its log is shorter than what it acknowledged, so its disk lost
    /// entries. It must stop and rejoin under a new ID.
    #[error(
        "node {leader} has recorded that this node stored entries up to {confirmed}, but the log \
         ends at {last}: this node's disk has lost acknowledged entries"
    )]
    LogLost {
        /// The leader that reported it.
        leader: NodeId,
        /// The index that this node had acknowledged.
        confirmed: u64,
        /// The current last index of its log.
        last: u64,
    },
    /// The leader lacks an entry that this node has committed. This node must stop.
    #[error("the leader has a different entry at index {index}")]
    Diverged {
        /// An index at which the terms differ.
        index: u64,
    },
}

/// The receiver's state that validation needs.
pub(super) struct Receiver {
    pub(super) me: NodeId,
    pub(super) term: u64,
    pub(super) last_index: u64,
    pub(super) leader: Option<NodeId>,
}

impl Receiver {
    /// Rejects messages that would make the library panic or misbehave.
    pub(super) fn check(&self, message: &RaftMessage) -> Result<(), StepError> {
        let from = message.from;
        if message.to != self.me || from == self.me {
            return Err(StepError::Misdelivered { to: message.to, from });
        }
        self.check_shape(message).map_err(|problem| StepError::Malformed { from, problem })?;
        // The library ignores everything but the term in messages from earlier terms.
        let is_current_leader = self.leader == Some(self.me) && message.term == self.term;
        if message.kind == MessageKind::Heartbeat
            && message.term >= self.term
            && !is_current_leader
            && message.commit > self.last_index
        {
            let leader = from;
            let confirmed = message.commit;
            let last = self.last_index;
            return Err(StepError::LogLost { leader, confirmed, last });
        }
        Ok(())
    }

    fn check_shape(&self, message: &RaftMessage) -> Result<(), &'static str> {
        if message.term == 0
            || message.term > MAX_INDEX_OR_TERM
            || message.term > self.term.saturating_add(MAX_TERM_JUMP)
        {
            return Err("its term is out of range");
        }
        let largest = message
            .log_term
            .max(message.index)
            .max(message.commit)
            .max(message.commit_term)
            .max(message.reject_hint);
        if largest > MAX_INDEX_OR_TERM {
            return Err("an index is out of range");
        }
        if message.kind != MessageKind::Append && !message.entries.is_empty() {
            return Err("it carries entries");
        }
        if (message.kind == MessageKind::Snapshot) != message.snapshot.is_some() {
            return Err("a snapshot is missing or out of place");
        }
        match message.kind {
            MessageKind::Append => check_entries(message),
            MessageKind::Snapshot => match &message.snapshot {
                Some(snapshot) if snapshot.term <= message.term => check_snapshot(snapshot),
                _ => Err("its snapshot is from a later term"),
            },
            MessageKind::AppendResponse => self.check_append_response(message),
            MessageKind::Vote | MessageKind::PreVote => {
                let is_valid_context =
                    message.context.is_empty() || message.context == TRANSFER_CONTEXT;
                is_valid_context.then_some(()).ok_or("its campaign is of an unknown kind")
            }
            MessageKind::Heartbeat | MessageKind::HeartbeatResponse => {
                let is_valid_context =
                    message.context.is_empty() || message.context.len() == READ_CONTEXT_LEN;
                is_valid_context.then_some(()).ok_or("its read context is of an unknown kind")
            }
            MessageKind::VoteResponse | MessageKind::PreVoteResponse | MessageKind::TimeoutNow => {
                Ok(())
            }
        }
    }

    fn check_append_response(&self, message: &RaftMessage) -> Result<(), &'static str> {
        let is_current_leader = self.leader == Some(self.me) && message.term == self.term;
        // A leader's log only grows within a term, so no valid response points beyond its end.
        if is_current_leader
            && (message.index > self.last_index || message.reject_hint > self.last_index)
        {
            return Err("it confirms entries that this leader does not have");
        }
        Ok(())
    }
}

fn check_entries(message: &RaftMessage) -> Result<(), &'static str> {
    // Every log starts after a snapshot (see `Consensus::new`), so no entry follows index 0. The
    // library would match term 0 against any index that it does not have.
    if message.index == 0 || message.log_term == 0 {
        return Err("its entries start before the first position");
    }
    check_contiguous(&message.entries, message.index, message.log_term)?;
    if message.entries.last().is_some_and(|last| last.term > message.term)
        || message.log_term > message.term
    {
        return Err("its entries are from a later term");
    }
    Ok(())
}

/// Checks that the entries follow `(index, term)` without gaps and with non-decreasing terms.
pub(super) fn check_contiguous(
    entries: &[Entry],
    index: u64,
    term: u64,
) -> Result<(), &'static str> {
    let mut previous = (index, term);
    for entry in entries {
        if Some(entry.index) != previous.0.checked_add(1) {
            return Err("its entries are not contiguous");
        }
        if entry.term < previous.1 {
            return Err("the terms of its entries decrease");
        }
        previous = (entry.index, entry.term);
    }
    Ok(())
}

/// Checks that the library can restore the snapshot.
pub(super) fn check_snapshot(snapshot: &Snapshot) -> Result<(), &'static str> {
    if snapshot.index == 0 || snapshot.index > MAX_INDEX_OR_TERM {
        return Err("its snapshot has an invalid index");
    }
    if snapshot.term == 0 || snapshot.term > MAX_INDEX_OR_TERM {
        return Err("its snapshot has an invalid term");
    }
    check_membership(&snapshot.membership.voters, &snapshot.membership.learners)
}

/// Checks that there is at least one voter and no duplicate.
pub(super) fn check_membership(voters: &[NodeId], learners: &[NodeId]) -> Result<(), &'static str> {
    if voters.is_empty() {
        return Err("its membership has no voter");
    }
    let mut all: Vec<NodeId> = voters.iter().chain(learners).copied().collect();
    all.sort_unstable();
    if all.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err("its membership names a node twice");
    }
    Ok(())
}

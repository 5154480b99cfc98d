//! Inputs to Raft: ticks, peer messages, proposals and failure reports.

use super::check::{READ_CONTEXT_LEN, Receiver};
use super::message::{MessageKind, RaftMessage};
use super::{Consensus, StepError, convert};
use crate::RaftRole;
use crate::log::Snapshot;
use ::raft::eraftpb::{Entry, Message, MessageType};
use ::raft::{ProgressState, SnapshotStatus, StateRole, Storage};
use bytes::Bytes;
use tenure_core::NodeId;

/// Why a proposal was rejected. Nothing was appended, so it is safe to retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProposeError {
    /// Retry at the leader.
    #[error("this node is not the leader")]
    NotLeader,
    /// A leadership transfer is in progress. Retry shortly.
    #[error("the leadership is being transferred")]
    Transferring,
    /// Too many uncommitted bytes. Retry shortly.
    #[error("too many proposals are waiting to be committed")]
    Overloaded,
    /// Only one membership change may be pending. Retry shortly.
    #[error("another membership change is in progress")]
    ChangePending,
    /// The change is invalid for the current membership.
    #[error("the membership change does not fit the current membership")]
    ChangeRefused,
}

impl Consensus {
    pub(crate) fn tick(&mut self) {
        let raft = &self.node.raft;
        let timer_expires = raft.election_elapsed + 1 >= raft.randomized_election_timeout();
        let would_campaign = raft.state != StateRole::Leader && raft.promotable() && timer_expires;
        if would_campaign && (!self.may_campaign() || self.is_persisting_vote()) {
            return; // The timer stays expired, or restarts once the vote is durable: usually one write.
        }
        self.node.tick();
        self.retry_snapshots();
        self.override_election_timeout();
    }

    /// Whether this node's vote in the current term, for itself or another candidate, is not
    /// durable yet. Starting a new term now would waste that vote and wait for the same slow disk.
    pub(crate) fn is_persisting_vote(&self) -> bool {
        self.writes.is_term_volatile(self.node.raft.term)
    }

    /// Handles a pre-vote that this node would grant. If two nodes campaign at once, the one with
    /// the lower ID continues, to avoid a split vote. Returns whether this node should wait.
    pub(crate) fn yield_to_pre_vote(&mut self, message: &RaftMessage) -> bool {
        let raft = &mut self.node.raft;
        let is_pre_vote = message.kind == MessageKind::PreVote && message.term > raft.term;
        let has_no_leader = matches!(raft.state, StateRole::Follower | StateRole::PreCandidate)
            && raft.leader_id == ::raft::INVALID_ID;
        let sender_has_priority =
            message.from < self.me && raft.raft_log.is_up_to_date(message.index, message.log_term);
        let yields = is_pre_vote && has_no_leader && sender_has_priority;
        if yields && raft.state == StateRole::PreCandidate {
            raft.become_follower(raft.term, ::raft::INVALID_ID);
            self.override_election_timeout();
        }
        yields
    }

    /// Whether the library can campaign now without panicking. A campaign scans all committed but
    /// unapplied entries, which after a received snapshot exist only once it is applied. A single
    /// voter becomes leader as soon as it campaigns, and the library then requires its whole log to
    /// be persisted.
    fn may_campaign(&self) -> bool {
        let raft = &self.node.raft;
        let log = &raft.raft_log;
        raft.promotable()
            && log.applied + 1 >= log.first_index()
            && (self.is_fully_persisted() || !raft.prs().is_singleton())
    }

    fn is_fully_persisted(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let nothing_unstable =
            log.unstable_entries().is_empty() && log.unstable_snapshot().is_none();
        nothing_unstable && self.writes.is_unblocked()
    }

    /// Processes a message from a peer, direct or forwarded.
    ///
    /// # Errors
    ///
    /// If the message is rejected; the state is unchanged. [`StepError`] says which side is at
    /// fault.
    pub(crate) fn step(&mut self, message: RaftMessage) -> Result<(), StepError> {
        let raft = &self.node.raft;
        let receiver = Receiver {
            me: self.me,
            term: raft.term,
            last_index: raft.raft_log.last_index(),
            leader: NodeId::new(raft.leader_id),
        };
        receiver.check(&message)?;
        if self.contradicts_committed(&message) {
            return Err(StepError::Diverged { index: message.index });
        }
        let from = message.from;
        if message.kind == MessageKind::TimeoutNow {
            // Only the current leader may transfer leadership: from another node, or delayed, this
            // would depose a leader. Ignoring it is safe, because the leader aborts the transfer
            // after a timeout.
            let from_leader = receiver.leader == Some(from) && message.term == receiver.term;
            if !from_leader || !self.may_campaign() {
                return Ok(());
            }
        }
        if message.kind == MessageKind::VoteResponse && !self.is_vote_durable() {
            self.buffer_early_vote(message);
            return Ok(());
        }
        let committed = self.committed();
        // A pre-vote request carries the term after its sender's.
        let sender_term = message.term - u64::from(message.kind == MessageKind::PreVote);
        let outcome = self.node.step(convert::message_to_raft(message));
        // The library takes the commit index from a pre-vote without adopting the sender's term.
        // Adopt it, so that every entry known to be committed was committed in this node's term or
        // an earlier one.
        if self.committed() > committed && sender_term > self.node.raft.term {
            self.node.raft.become_follower(sender_term, ::raft::INVALID_ID);
        }
        self.override_election_timeout();
        match outcome {
            Ok(()) => Ok(()),
            Err(::raft::Error::StepPeerNotFound) => Err(StepError::NotMember(from)),
            Err(_) => Err(StepError::Malformed { from, problem: "the Raft library rejected it" }),
        }
    }

    /// Whether an append follows an entry that this node has committed with a different term. By
    /// Leader Completeness, a leader of this node's term or a later one has all such entries.
    fn contradicts_committed(&self, message: &RaftMessage) -> bool {
        let raft = &self.node.raft;
        message.kind == MessageKind::Append
            && message.term >= raft.term
            && message.index <= raft.raft_log.committed
            // The library returns 0 for an entry that was compacted.
            && raft.raft_log.term(message.index).is_ok_and(|term| term != 0 && term != message.log_term)
    }

    /// Whether a follower reports a commit index beyond the end of this leader's log, which
    /// contradicts Leader Completeness too.
    pub(crate) fn is_beyond_log(&self, message: &RaftMessage) -> bool {
        message.kind == MessageKind::AppendResponse
            && !message.reject
            && message.index > self.last_index()
            && message.term == self.node.raft.term
            && self.is_leader()
    }

    /// Whether everything is persisted, including a vote that `ready` has not returned yet. A
    /// response can arrive before the request is sent, if this node campaigned in the same term
    /// before a crash.
    fn is_vote_durable(&self) -> bool {
        let is_candidate = self.node.raft.state == StateRole::Candidate;
        self.is_fully_persisted() && !(is_candidate && self.must_persist_hard_state())
    }

    /// A candidate must not count votes before its own is durable: after a crash it could vote for
    /// another candidate in the same term, and both would become leader.
    fn buffer_early_vote(&mut self, vote: RaftMessage) {
        let raft = &self.node.raft;
        let is_current_campaign = raft.state == StateRole::Candidate && raft.term == vote.term;
        if is_current_campaign && raft.prs().get(vote.from.get()).is_some() {
            self.early_votes.insert(vote.from, vote);
        }
    }

    /// Call after each completed write.
    pub(super) fn count_early_votes(&mut self) {
        if !self.is_vote_durable() {
            return;
        }
        for vote in std::mem::take(&mut self.early_votes).into_values() {
            // Fails only if the sender is no longer a member.
            let _ = self.node.step(convert::message_to_raft(vote));
        }
    }

    /// Appends commands if this node is the leader, and sends them in one message per follower.
    /// Returns the term and index that the last one will have *if* it commits; another leader may
    /// still overwrite it.
    ///
    /// # Errors
    ///
    /// If nothing was appended.
    pub(crate) fn propose(&mut self, commands: Vec<Vec<u8>>) -> Result<(u64, u64), ProposeError> {
        self.check_can_propose()?;
        let entry = |data: Vec<u8>| Entry { data: data.into(), ..Entry::default() };
        let entries: Vec<_> = commands.into_iter().map(entry).collect();
        // The library's own `propose` builds the same message, but with a single entry.
        let mut message = Message { from: self.me.get(), ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(entries.into());
        let outcome = self.node.raft.step(message);
        if self.reported_state.role != RaftRole::Leader {
            self.rebuild_first_append();
        }
        self.proposal_result(outcome)
    }

    /// A new leader builds its first append, with the empty entry, as soon as it is elected, and
    /// the library sends no second append until the first is acknowledged. The first has not been
    /// sent yet, so rebuild it to include the entries proposed since.
    fn rebuild_first_append(&mut self) {
        let raft = &mut self.node.raft;
        raft.msgs.retain(|message| message.get_msg_type() != MessageType::MsgAppend);
        for (_, progress) in raft.mut_prs().iter_mut() {
            if progress.state == ProgressState::Probe {
                progress.resume();
            }
        }
        raft.bcast_append();
    }

    pub(super) fn check_can_propose(&self) -> Result<(), ProposeError> {
        // On a follower the library would forward the proposal, and the proposer would never learn
        // the result.
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        match self.node.raft.lead_transferee {
            Some(_) => Err(ProposeError::Transferring),
            None => Ok(()),
        }
    }

    pub(super) fn proposal_result(
        &mut self,
        outcome: ::raft::Result<()>,
    ) -> Result<(u64, u64), ProposeError> {
        outcome.map_err(|_| ProposeError::Overloaded)?;
        Ok((self.node.raft.term, self.last_index()))
    }

    /// Starts a read-index round, in which a quorum confirms that this node is still the leader.
    /// `ready` returns the result as a `ReadBarrier` with this `ctx`, no earlier than all previous
    /// barriers. Pending barriers are retried with each heartbeat, and silently dropped if this
    /// node steps down. Returns `false` if this node is not the leader or has not committed an
    /// entry of its term yet; retry later.
    pub(crate) fn read_barrier(&mut self, ctx: u64) -> bool {
        if !self.is_leader() || !self.committed_in_term() {
            return false;
        }
        // Contexts must be unique: a late response to one round would otherwise confirm another.
        self.read_counter += 1;
        let mut context = [0; READ_CONTEXT_LEN];
        let (count, caller_ctx) = context.split_at_mut(READ_CONTEXT_LEN / 2);
        count.copy_from_slice(&self.read_counter.to_be_bytes());
        caller_ctx.copy_from_slice(&ctx.to_be_bytes());
        self.node.read_index(context.to_vec());
        true
    }

    /// The best transfer target among the eligible voters: recently active, with the highest match
    /// index.
    pub(crate) fn best_transferee(&self, is_eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let candidates = self.peers().into_iter();
        let candidates =
            candidates.filter(|peer| peer.voter && peer.id != self.me && is_eligible(peer.id));
        let rank = |peer: &super::PeerProgress| {
            (peer.recent_active, peer.matched, core::cmp::Reverse(peer.id))
        };
        candidates.max_by_key(rank).map(|peer| peer.id)
    }

    /// Starts a leadership transfer. Proposals are rejected until it completes or an election
    /// timeout passes. Returns `false` if this node is not the leader or the target is not another
    /// voter.
    pub(crate) fn transfer_to(&mut self, to: NodeId) -> bool {
        let is_voter = self.node.raft.prs().conf().voters().contains(to.get());
        if !self.is_leader() || !is_voter || to == self.me {
            return false;
        }
        self.node.transfer_leader(to.get());
        true
    }

    /// Called when the connection to a peer closes. If the peer is the current leader, forgets it
    /// and returns `true`. This node then responds to pre-votes, which it ignores while it has a
    /// leader. Call it after stepping all frames of that connection, since each would restore the
    /// leader.
    pub(crate) fn forget_leader(&mut self, peer: NodeId) -> bool {
        let raft = &mut self.node.raft;
        let was_leader = raft.leader_id == peer.get() && raft.state != StateRole::Leader;
        if was_leader {
            raft.leader_id = ::raft::INVALID_ID;
        }
        was_leader
    }

    /// Starts an election with a pre-vote. It cannot depose a live leader: nodes that still hear
    /// one ignore the request. They send no rejection, so repeat this while the node is a
    /// pre-candidate. A candidate starts over, as after a split vote. Returns whether a campaign
    /// was started.
    pub(crate) fn campaign(&mut self) -> bool {
        if self.is_leader() || !self.may_campaign() {
            return false;
        }
        let outcome = self.node.campaign();
        self.override_election_timeout();
        outcome.is_ok() && self.node.raft.state != StateRole::Follower
    }

    /// Starts an election that even nodes with a leader take part in. Use it only if the leader is
    /// *proven* dead, because it deposes a live one, and only once per death, because each call
    /// starts a new term.
    pub(crate) fn campaign_forced(&mut self) -> bool {
        if self.is_leader() || !self.may_campaign() {
            return false;
        }
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Follower {
            // Candidates ignore `MsgTimeoutNow`.
            raft.become_follower(raft.term, ::raft::INVALID_ID);
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgTimeoutNow);
        message.from = self.me.get();
        let outcome = raft.step(message);
        self.override_election_timeout();
        outcome.is_ok() && self.node.raft.state != StateRole::Follower
    }

    /// Frames to this peer are being lost, so the leader goes back to probing it.
    pub(crate) fn report_unreachable(&mut self, peer: NodeId) {
        self.node.report_unreachable(peer.get());
        self.report_snapshot(peer, false);
    }

    /// Reports whether a snapshot for this peer was sent.
    pub(crate) fn report_snapshot(&mut self, peer: NodeId, ok: bool) {
        let status = if ok { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(peer.get(), status);
    }

    /// A snapshot is being sent to this peer, possibly an older one than the library asked for.
    pub(crate) fn on_snapshot_started(&mut self, to: NodeId, index: u64) {
        if let Some(progress) = self.node.raft.mut_prs().get_mut(to.get())
            && progress.state == ProgressState::Snapshot
        {
            progress.pending_snapshot = index;
        }
    }

    /// The peer acknowledged more of a snapshot, so restart its retry timer.
    pub(crate) fn on_snapshot_progress(&mut self, to: NodeId) {
        self.snapshot_wait_ticks.remove(&to.get());
    }

    /// The library waits forever for a follower to acknowledge a snapshot. Resend after two
    /// election timeouts.
    fn retry_snapshots(&mut self) {
        if !self.is_leader() {
            self.snapshot_wait_ticks.clear();
            return;
        }
        let mut overdue = Vec::new();
        let wait_ticks = &mut self.snapshot_wait_ticks;
        let prs = self.node.raft.prs();
        wait_ticks.retain(|id, _| prs.get(*id).is_some_and(|p| p.state == ProgressState::Snapshot));
        for (id, _) in prs.iter().filter(|(_, p)| p.state == ProgressState::Snapshot) {
            let ticks = wait_ticks.entry(*id).or_insert(0);
            *ticks += 1;
            if *ticks > 2 * self.election_ticks {
                *ticks = 0;
                overdue.push(*id);
            }
        }
        overdue.sort_unstable();
        for id in overdue {
            self.node.report_snapshot(id, SnapshotStatus::Failure);
        }
    }

    /// Returns a snapshot of the current state without its data. `None` if a snapshot cannot be
    /// taken now: nothing new is applied, or a snapshot from the leader is still being written.
    pub(crate) fn snapshot_metadata(&self) -> Option<Snapshot> {
        let index = self.node.raft.raft_log.applied;
        let store = self.node.store();
        let is_newer = index > store.snapshot_index() && index == self.applied_index;
        if !is_newer || self.membership_ahead {
            return None;
        }
        debug_assert!(
            store.term(index).is_ok(),
            "the log has every applied entry after the snapshot"
        );
        let term = store.term(index).ok()?;
        Some(Snapshot { index, term, membership: self.membership(), data: Bytes::new() })
    }

    /// Stores a snapshot that was started with [`Consensus::snapshot_metadata`], possibly a while
    /// ago. It is kept for lagging followers and returned by `ready` to be persisted. The log
    /// before it is compacted except for a tail: `log_tail` entries or `tail_bytes`, whichever is
    /// more, and all entries after `keep_after`. Returns `false` if a newer snapshot has arrived from
    /// the leader.
    pub(crate) fn offer_snapshot(
        &mut self,
        snapshot: Snapshot,
        tail_bytes: usize,
        keep_after: Option<u64>,
    ) -> bool {
        let store = self.node.store();
        if snapshot.index <= store.snapshot_index() {
            return false;
        }
        let was_requested = store.wants_snapshot();
        let compact_to = store.compaction_index(snapshot.index, self.log_tail, tail_bytes);
        let compact_to = compact_to.min(keep_after.unwrap_or(u64::MAX));
        let first = store.first_index().unwrap_or(0);
        let compaction = (compact_to >= first).then_some(compact_to);
        self.local_snapshot = Some((snapshot.clone(), compaction));
        let store = self.node.mut_store();
        store.compact(convert::snapshot_to_raft(snapshot), compact_to);
        if was_requested && self.is_leader() {
            self.send_to_lagging_followers();
        }
        true
    }

    /// Retries followers that were waiting for a snapshot, instead of waiting for the next
    /// heartbeat.
    fn send_to_lagging_followers(&mut self) {
        let first = self.node.raft.raft_log.first_index();
        let mut lagging: Vec<u64> = Vec::new();
        for (id, progress) in self.node.raft.prs().iter() {
            if *id != self.me.get() && progress.next_idx < first {
                lagging.push(*id);
            }
        }
        lagging.sort_unstable();
        for id in lagging {
            self.node.raft.send_append(id);
        }
    }
}

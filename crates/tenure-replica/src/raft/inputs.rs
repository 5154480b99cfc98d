//! What drives consensus: time, peers, proposals and what is known about the dead.

use super::check::{BARRIER_BYTES, Receiver};
use super::message::{MessageKind, RaftMessage};
use super::{Consensus, StepError, convert};
use crate::RaftRole;
use crate::log::Snapshot;
use ::raft::eraftpb::{Entry, Message, MessageType};
use ::raft::{ProgressState, SnapshotStatus, StateRole, Storage};
use bytes::Bytes;
use tenure_core::NodeId;

/// Why a proposal was not taken. Nothing was appended: it may be proposed again, elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProposeError {
    /// Ask the leader.
    #[error("this node is not the leader")]
    NotLeader,
    /// The leadership is being handed over; ask again in a moment.
    #[error("the leadership is being transferred")]
    Transferring,
    /// Too much is proposed and not committed; ask again in a moment.
    #[error("too many proposals are waiting to be committed")]
    Overloaded,
    /// One membership change at a time; ask again in a moment.
    #[error("another membership change is under way")]
    ChangePending,
    /// The change makes no sense for the present membership.
    #[error("the membership change does not fit the present membership")]
    ChangeRefused,
}

impl Consensus {
    /// One tick of the clock.
    pub(crate) fn tick(&mut self) {
        let raft = &self.node.raft;
        let due = raft.election_elapsed + 1 >= raft.randomized_election_timeout();
        let would_campaign = raft.state != StateRole::Leader && raft.promotable() && due;
        if would_campaign && (!self.may_campaign() || self.is_writing_its_vote()) {
            return; // It stays due, or begins anew with the vote written: seldom more than one write away.
        }
        self.node.tick();
        self.retry_snapshots();
        self.settle();
    }

    /// Whether this node's word in the present election is still on its way to the disk: its own
    /// campaign, or its vote for another one. A new term now would undo that, and find the same disk.
    pub(crate) fn is_writing_its_vote(&self) -> bool {
        self.writes.forgets(self.node.raft.term)
    }

    /// Another node asks whether it would be elected, and this one would vote for it. Of two that
    /// ask at the same time, the one with the lower id goes on: the votes would be split. Returns
    /// whether this one is to wait.
    pub(crate) fn stands_back(&mut self, message: &RaftMessage) -> bool {
        let raft = &mut self.node.raft;
        let asks = message.kind == MessageKind::PreVote && message.term > raft.term;
        let is_free = matches!(raft.state, StateRole::Follower | StateRole::PreCandidate)
            && raft.leader_id == ::raft::INVALID_ID;
        let is_better =
            message.from < self.me && raft.raft_log.is_up_to_date(message.index, message.log_term);
        let stands_back = asks && is_free && is_better;
        if stands_back && raft.state == StateRole::PreCandidate {
            raft.become_follower(raft.term, ::raft::INVALID_ID);
            self.settle();
        }
        stands_back
    }

    /// Whether the library survives a campaign now. A campaign looks at all entries that are
    /// committed but not applied, which after a received snapshot exist only once that is
    /// applied; and a single voter leads as soon as it campaigns, for which the library wants
    /// its whole log persisted.
    fn may_campaign(&self) -> bool {
        let raft = &self.node.raft;
        let log = &raft.raft_log;
        raft.promotable()
            && log.applied + 1 >= log.first_index()
            && (self.is_all_written() || !raft.prs().is_singleton())
    }

    fn is_all_written(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let handed_out = log.unstable_entries().is_empty() && log.unstable_snapshot().is_none();
        handed_out && self.writes.is_settled()
    }

    /// A message from a peer, direct or relayed.
    ///
    /// # Errors
    ///
    /// When it cannot be taken; the state is as before. [`StepError`] says which side is at fault.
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
            // Only the leader can hand over: from another node, or late, this would depose a
            // leader. If it is not taken nothing is lost: the leader takes its offer back after a
            // while.
            let handed_over = receiver.leader == Some(from) && message.term == receiver.term;
            if !handed_over || !self.may_campaign() {
                return Ok(());
            }
        }
        if message.kind == MessageKind::VoteResponse && !self.has_written_its_vote() {
            self.keep_early_vote(message);
            return Ok(());
        }
        let outcome = self.node.step(convert::message_in(message));
        self.settle();
        match outcome {
            Ok(()) => Ok(()),
            Err(::raft::Error::StepPeerNotFound) => Err(StepError::NotMember(from)),
            Err(_) => Err(StepError::Malformed { from, problem: "the library refused it" }),
        }
    }

    /// Whether an append follows an entry that both ends have committed, with different terms.
    fn contradicts_committed(&self, message: &RaftMessage) -> bool {
        let raft = &self.node.raft;
        message.kind == MessageKind::Append
            && message.term >= raft.term
            && message.index <= message.commit.min(raft.raft_log.committed)
            // The library returns 0 for an entry that was compacted.
            && raft.raft_log.term(message.index).is_ok_and(|term| term != 0 && term != message.log_term)
    }

    /// Whether a follower reports a commit index beyond the end of this leader's log. Once a leader
    /// has committed in its term, every committed entry that a follower of that term has is in its log.
    pub(crate) fn is_beyond_log(&self, message: &RaftMessage) -> bool {
        message.kind == MessageKind::AppendResponse
            && !message.reject
            && message.index > self.last_index()
            && message.term == self.node.raft.term
            && self.is_leader()
            && self.committed_in_term()
    }

    /// Whether everything is written, also a vote that was not even handed out yet: an answer can be
    /// there before this node asks, when it asks in the term in which it did before a crash.
    fn has_written_its_vote(&self) -> bool {
        let is_candidate = self.node.raft.state == StateRole::Candidate;
        self.is_all_written() && !(is_candidate && self.hard_state_is_due())
    }

    /// A candidate counts no vote before its own is on the disk: after a crash it could give that
    /// one to another candidate of the same term, and both would lead.
    fn keep_early_vote(&mut self, vote: RaftMessage) {
        let raft = &self.node.raft;
        let asked = raft.state == StateRole::Candidate && raft.term == vote.term;
        if asked && raft.prs().get(vote.from.get()).is_some() {
            self.early_votes.insert(vote.from, vote);
        }
    }

    /// To be called when something was written.
    pub(super) fn count_early_votes(&mut self) {
        if !self.has_written_its_vote() {
            return;
        }
        for vote in std::mem::take(&mut self.early_votes).into_values() {
            // Refused only when its sender is no member any more.
            let _ = self.node.step(convert::message_in(vote));
        }
    }

    /// Appends commands, if this node leads; they travel in one message to each node. Returns the
    /// term and index that the last will have *if* it is committed: another leader can still put
    /// something else there.
    ///
    /// # Errors
    ///
    /// When none was appended.
    pub(crate) fn propose(&mut self, commands: Vec<Vec<u8>>) -> Result<(u64, u64), ProposeError> {
        self.may_propose()?;
        let entry = |data: Vec<u8>| Entry { data: data.into(), ..Entry::default() };
        let entries: Vec<_> = commands.into_iter().map(entry).collect();
        // The library proposes one at a time; that is the same message with one entry.
        let mut message = Message { from: self.me.get(), ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(entries.into());
        let outcome = self.node.raft.step(message);
        if self.reported.role != RaftRole::Leader {
            self.send_first_entries_together();
        }
        self.proposed(outcome)
    }

    /// A new leader's first append is made with its empty entry in the moment of its election,
    /// and the library sends no second one before the first is answered. Nothing has left yet:
    /// the append is made again, with what was proposed since.
    fn send_first_entries_together(&mut self) {
        let raft = &mut self.node.raft;
        raft.msgs.retain(|message| message.get_msg_type() != MessageType::MsgAppend);
        for (_, progress) in raft.mut_prs().iter_mut() {
            if progress.state == ProgressState::Probe {
                progress.resume();
            }
        }
        raft.bcast_append();
    }

    pub(super) fn may_propose(&self) -> Result<(), ProposeError> {
        // A follower's library would forward the proposal on its own, with an outcome that
        // nobody could ever tell its proposer.
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        match self.node.raft.lead_transferee {
            Some(_) => Err(ProposeError::Transferring),
            None => Ok(()),
        }
    }

    pub(super) fn proposed(
        &mut self,
        outcome: ::raft::Result<()>,
    ) -> Result<(u64, u64), ProposeError> {
        outcome.map_err(|_| ProposeError::Overloaded)?;
        Ok((self.node.raft.term, self.last_index()))
    }

    /// Asks a quorum to confirm that this node still leads. The answer comes out of `ready` as a
    /// [`super::Barrier`] with this `ctx`; every barrier asked for before it comes with it at
    /// the latest. Unanswered ones are asked again with each heartbeat, and are dropped without
    /// a word when this node stops leading. False when it does not lead, or has not committed an
    /// entry of its term yet: ask again later.
    pub(crate) fn read_barrier(&mut self, ctx: u64) -> bool {
        if !self.is_leader() || !self.committed_in_term() {
            return false;
        }
        // Never the same context twice: a late answer to the first would confirm the second.
        self.barriers += 1;
        let mut context = [0; BARRIER_BYTES];
        let (count, own) = context.split_at_mut(BARRIER_BYTES / 2);
        count.copy_from_slice(&self.barriers.to_be_bytes());
        own.copy_from_slice(&ctx.to_be_bytes());
        self.node.read_index(context.to_vec());
        true
    }

    /// The best next leader among the voters that may lead: heard from lately, with the longest
    /// log.
    pub(crate) fn heir(&self, may: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let others = self.peers().into_iter();
        let others = others.filter(|peer| peer.voter && peer.id != self.me && may(peer.id));
        let best = |peer: &super::PeerProgress| {
            (peer.recent_active, peer.matched, core::cmp::Reverse(peer.id))
        };
        others.max_by_key(best).map(|peer| peer.id)
    }

    /// Starts to hand the leadership to a voter. Proposals are refused until it has it, or until
    /// an election time-out has passed. False when this node does not lead or the other one is
    /// no voter.
    pub(crate) fn transfer_to(&mut self, to: NodeId) -> bool {
        let voter = self.node.raft.prs().conf().voters().contains(to.get());
        if !self.is_leader() || !voter || to == self.me {
            return false;
        }
        self.node.transfer_leader(to.get());
        true
    }

    /// The connection to a peer ended. If that peer is the leader this node believes in, it
    /// believes in none any more: it then answers other nodes' pre-votes, which it would not
    /// while it hears a leader. Returns whether that was so. Call it after every frame of that
    /// connection has been stepped, as each would bring the belief back.
    pub(crate) fn forget_leader(&mut self, peer: NodeId) -> bool {
        let raft = &mut self.node.raft;
        let was = raft.leader_id == peer.get() && raft.state != StateRole::Leader;
        if was {
            raft.leader_id = ::raft::INVALID_ID;
        }
        was
    }

    /// Asks the others whether they would elect this node, and if a majority would, to do so. It
    /// deposes nobody: nodes that still hear a leader refuse. They do so without a word, so repeat
    /// it while this node is a pre-candidate. A candidate starts over, as after votes that were
    /// split. Returns whether a campaign was started.
    pub(crate) fn campaign(&mut self) -> bool {
        if self.is_leader() || !self.may_campaign() {
            return false;
        }
        let outcome = self.node.campaign();
        self.settle();
        outcome.is_ok() && self.node.raft.state != StateRole::Follower
    }

    /// Asks to be elected even by nodes that still hear a leader. Only where that leader's death is
    /// *proved*: it deposes a living one. Once per death: every call starts a new term.
    pub(crate) fn campaign_forced(&mut self) -> bool {
        if self.is_leader() || !self.may_campaign() {
            return false;
        }
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Follower {
            // Candidates ignore what comes next.
            raft.become_follower(raft.term, ::raft::INVALID_ID);
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgTimeoutNow);
        message.from = self.me.get();
        let outcome = raft.step(message);
        self.settle();
        outcome.is_ok() && self.node.raft.state != StateRole::Follower
    }

    /// Frames to this peer are being lost: the leader goes back to probing where it is.
    pub(crate) fn report_unreachable(&mut self, peer: NodeId) {
        self.node.report_unreachable(peer.get());
        self.report_snapshot(peer, false);
    }

    /// A snapshot sent to this peer has left this node, or could not be sent.
    pub(crate) fn report_snapshot(&mut self, peer: NodeId, ok: bool) {
        let status = if ok { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.node.report_snapshot(peer.get(), status);
    }

    /// A snapshot is on its way to this peer, perhaps an older one than the library asked for.
    pub(crate) fn sends_snapshot(&mut self, to: NodeId, index: u64) {
        if let Some(progress) = self.node.raft.mut_prs().get_mut(to.get())
            && progress.state == ProgressState::Snapshot
        {
            progress.pending_snapshot = index;
        }
    }

    /// More of a snapshot has arrived: it is not lost.
    pub(crate) fn snapshot_gets_on(&mut self, to: NodeId) {
        self.snapshot_waits.remove(&to.get());
    }

    /// The library waits for ever for a follower to confirm a snapshot. A lost one is sent again
    /// after two election time-outs.
    fn retry_snapshots(&mut self) {
        if !self.is_leader() {
            self.snapshot_waits.clear();
            return;
        }
        let mut overdue = Vec::new();
        let waits = &mut self.snapshot_waits;
        let prs = self.node.raft.prs();
        waits.retain(|id, _| prs.get(*id).is_some_and(|p| p.state == ProgressState::Snapshot));
        for (id, _) in prs.iter().filter(|(_, p)| p.state == ProgressState::Snapshot) {
            let ticks = waits.entry(*id).or_insert(0);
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

    /// What a snapshot of the state machine as it is now says of itself, without its data. None
    /// when the log cannot take one now: nothing new is applied, or a snapshot from the leader is
    /// still being written.
    pub(crate) fn blank_snapshot(&self) -> Option<Snapshot> {
        let index = self.node.raft.raft_log.applied;
        let store = self.node.store();
        let newer = index > store.snapshot_index() && index == self.state_at;
        if !newer || self.membership_ahead {
            return None;
        }
        let term = store.term(index).ok()?;
        Some(Snapshot { index, term, membership: self.membership(), data: Bytes::new() })
    }

    /// A snapshot that began as [`Consensus::blank_snapshot`], perhaps a while ago. It is kept for
    /// followers that are far behind, comes out of `ready` to be persisted, and lets the log before
    /// it be cut but for a tail: of `log_tail` entries, or of `tail_bytes` where that is more, and
    /// of all behind `needed`. False when there is a newer one from the leader by now.
    pub(crate) fn offer_snapshot(
        &mut self,
        snapshot: Snapshot,
        tail_bytes: usize,
        needed: Option<u64>,
    ) -> bool {
        let store = self.node.store();
        if snapshot.index <= store.snapshot_index() {
            return false;
        }
        let wanted = store.wants_snapshot();
        let compact_to = store.before_tail(snapshot.index, self.log_tail, tail_bytes);
        let compact_to = compact_to.min(needed.unwrap_or(u64::MAX));
        let first = store.first_index().unwrap_or(0);
        let cut = (compact_to >= first).then_some(compact_to);
        self.made = Some((snapshot.clone(), cut));
        let store = self.node.mut_store();
        store.compact(convert::snapshot_in(snapshot), compact_to);
        if wanted && self.is_leader() {
            self.offer_to_waiting();
        }
        true
    }

    /// Followers that could not be sent a snapshot would be tried again with a heartbeat.
    fn offer_to_waiting(&mut self) {
        let first = self.node.raft.raft_log.first_index();
        let mut waiting: Vec<u64> = Vec::new();
        for (id, progress) in self.node.raft.prs().iter() {
            if *id != self.me.get() && progress.next_idx < first {
                waiting.push(*id);
            }
        }
        waiting.sort_unstable();
        for id in waiting {
            self.node.raft.send_append(id);
        }
    }
}

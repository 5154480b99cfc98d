//! What Raft peers say to each other, in our own words.

use crate::log::{Entry, Snapshot};
use bytes::Bytes;
use core::time::Duration;
use serde::{Deserialize, Serialize};
use tenure_core::NodeId;

/// What a [`RaftMessage`] asks or answers. Only what travels between nodes has a name here, so
/// the library's local kinds cannot arrive from the network at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MessageKind {
    /// The leader's entries, possibly none.
    Append,
    /// Answer to [`MessageKind::Append`] and to [`MessageKind::Snapshot`].
    AppendResponse,
    /// A candidate asks for a vote.
    Vote,
    /// Answer to [`MessageKind::Vote`].
    VoteResponse,
    /// A node asks whether it would get a vote.
    PreVote,
    /// Answer to [`MessageKind::PreVote`].
    PreVoteResponse,
    /// The whole state, for a follower that is behind the leader's log.
    Snapshot,
    /// The leader is alive; carries the context of a read barrier.
    Heartbeat,
    /// Answer to [`MessageKind::Heartbeat`].
    HeartbeatResponse,
    /// The leader hands over: campaign at once.
    TimeoutNow,
}

impl MessageKind {
    /// Whether only the leader of the message's term sends this.
    pub(crate) fn is_leaders(self) -> bool {
        matches!(self, Self::Append | Self::Snapshot | Self::Heartbeat | Self::TimeoutNow)
    }
}

/// One message from one Raft peer to another. Opaque to everybody but the consensus module,
/// which checks all of it before the library sees any of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftMessage {
    pub(crate) kind: MessageKind,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    /// Term of the sender, or the term it campaigns for.
    pub(crate) term: u64,
    /// Term of the entry at `index`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) log_term: u64,
    /// Append: position before `entries`. Vote: end of the candidate's log. Response: position
    /// accepted or refused.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) index: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) entries: Vec<Entry>,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) commit: u64,
    /// Term of the entry at `commit`, in votes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) commit_term: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) snapshot: Option<Box<Snapshot>>,
    #[serde(default, skip_serializing_if = "is_false")]
    pub(crate) reject: bool,
    /// Where the refusing follower suggests to go on.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) reject_hint: u64,
    /// Votes that are given: for how long the voter had heard no leader. Older nodes do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) silent_ms: Option<u64>,
    /// Heartbeats: the read barrier asked for. Votes: whether the leader itself handed over.
    #[serde(default, with = "serde_bytes", skip_serializing_if = "Vec::is_empty")]
    pub(crate) context: Vec<u8>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn is_false(flag: &bool) -> bool {
    !*flag
}

impl RaftMessage {
    /// What the message is, in a word or two, for people.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self.kind {
            MessageKind::Append => "log",
            MessageKind::AppendResponse => "log taken",
            MessageKind::Vote => "vote for me",
            MessageKind::VoteResponse if self.reject => "no vote",
            MessageKind::VoteResponse => "my vote",
            MessageKind::PreVote => "would you vote for me?",
            MessageKind::PreVoteResponse if self.reject => "I would not",
            MessageKind::PreVoteResponse => "I would",
            MessageKind::Snapshot => "whole state",
            MessageKind::Heartbeat => "heartbeat",
            MessageKind::HeartbeatResponse => "heard",
            MessageKind::TimeoutNow => "take over",
        }
    }

    /// Whether the message only keeps the leader's place, in either direction.
    pub(crate) fn is_heartbeat(&self) -> bool {
        matches!(self.kind, MessageKind::Heartbeat | MessageKind::HeartbeatResponse)
    }

    /// Whether only a leader says this.
    pub(crate) fn is_leaders(&self) -> bool {
        self.kind.is_leaders()
    }

    fn gives_vote(&self) -> bool {
        self.kind == MessageKind::VoteResponse && !self.reject
    }

    /// A voter says with its vote for how long it has heard no leader.
    pub(crate) fn say_silence(&mut self, silent: Duration) {
        if self.gives_vote() {
            self.silent_ms = u64::try_from(silent.as_millis()).ok();
        }
    }

    /// The term of the vote that this gives, and what it says of that.
    pub(crate) fn vote(&self) -> Option<(u64, Option<Duration>)> {
        self.gives_vote().then_some((self.term, self.silent_ms.map(Duration::from_millis)))
    }

    /// The author. Passing it on does not change this.
    #[must_use]
    pub fn from(&self) -> NodeId {
        self.from
    }

    /// The receiver.
    #[must_use]
    pub fn to(&self) -> NodeId {
        self.to
    }

    /// Index and term of the snapshot that it carries.
    pub(crate) fn snapshot_id(&self) -> Option<(u64, u64)> {
        self.snapshot.as_ref().map(|snapshot| (snapshot.index, snapshot.term))
    }

    /// Takes the state out of a message with a snapshot, which is of no use until it is put back.
    pub(crate) fn take_state(&mut self) -> Option<Bytes> {
        self.snapshot.as_mut().map(|snapshot| std::mem::take(&mut snapshot.data))
    }

    pub(crate) fn put_state(&mut self, state: Bytes) {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.data = state;
        }
    }

    /// An older message is still meant by a sender that is in a later term now.
    pub(crate) fn follow_term_of(&mut self, newer: &Self) {
        self.term = self.term.max(newer.term);
    }

    #[cfg(test)]
    pub(crate) fn of_snapshot(from: NodeId, to: NodeId, term: u64, snapshot: Snapshot) -> Self {
        Self {
            kind: MessageKind::Snapshot,
            from,
            to,
            term,
            log_term: 0,
            index: 0,
            entries: Vec::new(),
            commit: 0,
            commit_term: 0,
            snapshot: Some(Box::new(snapshot)),
            reject: false,
            reject_hint: 0,
            silent_ms: None,
            context: Vec::new(),
        }
    }
}

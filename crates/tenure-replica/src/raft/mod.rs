//! A wrapper around the `raft` crate.
//!
//! **Invariant:** only this module uses the `raft` crate, so replacing the library means rewriting
//! this module and nothing else.
//!
//! What the wrapper adds, and why:
//! - pre-vote and check-quorum are always on: neither alone is live under partial partitions;
//! - persist before send ([`writes`]): a message that depends on a write is held until it is done;
//! - all input from the network or the disk is validated first ([`check`]), because the library
//!   panics on unexpected input;
//! - seeded election timeouts ([`timeouts`]), so that runs are deterministic;
//! - snapshots whose membership includes the recipient ([`store`]), and a leader that steps down
//!   when it is removed: the library leaves both to its user.

mod check;
mod convert;
mod inputs;
mod membership;
mod message;
mod ready;
mod store;
#[cfg(test)]
mod tests;
mod timeouts;
mod writes;

pub(crate) use check::StepError;
pub(crate) use inputs::ProposeError;
pub(crate) use membership::MembershipChange;
pub use message::RaftMessage;
pub(crate) use ready::Ready;

use crate::log::{HardState, Membership, Restored, Snapshot};
use crate::status::RaftRole;
use ::raft::{Config, RawNode, StateRole};
use check::READ_CONTEXT_LEN;
use std::collections::BTreeMap;
use store::LogStore;
use tenure_core::NodeId;
use timeouts::ElectionTimeouts;
use writes::PendingWrites;

/// Index and term of the snapshot that every founding node starts from. Not 0: a node that joins
/// later must receive the initial membership, and the library only sends a snapshot if it cannot
/// send the log from its first entry.
const BOOTSTRAP_INDEX: u64 = 1;

/// Maximum unacknowledged appends per follower. Heartbeats queue behind them, and frames that do
/// not fit into the connection's queue are dropped.
const MAX_INFLIGHT: usize = 32;

/// Maximum size of the entries in one append.
const MAX_APPEND_BYTES: u64 = 256 * 1024;

/// Proposals are rejected above this many uncommitted bytes. Bounds what a leader accumulates
/// before it notices that it has lost its quorum.
const MAX_UNCOMMITTED_BYTES: u64 = 32 * 1024 * 1024;

/// Maximum size of the committed entries in one [`Ready`].
const MAX_COMMITTED_BYTES: u64 = 4 * 1024 * 1024;

/// This node's ID and Raft settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConsensusConfig {
    /// This node.
    pub(crate) id: NodeId,
    /// Ticks between the leader's heartbeats.
    pub(crate) heartbeat_ticks: usize,
    /// Ticks without a leader before a follower campaigns; the actual value is drawn from
    /// `election_ticks..2 * election_ticks`. Also the leader's check-quorum interval. Must be
    /// greater than `heartbeat_ticks`; five to ten times is typical.
    pub(crate) election_ticks: usize,
    /// Entries to keep before a snapshot, so that a slightly lagging follower can catch up from the
    /// log.
    pub(crate) log_tail: u64,
}

/// Why a node cannot start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConsensusError {
    /// The configuration is invalid.
    #[error("invalid consensus settings: {0}")]
    Config(String),
    /// The stored state is inconsistent.
    #[error("the stored consensus state is damaged: {problem}")]
    Corrupt {
        /// The inconsistency.
        problem: &'static str,
    },
    /// The stored commit index is beyond the end of the log, so the disk lost acknowledged entries.
    /// The node must rejoin under a new ID.
    #[error("the log ends at {last}, but {committed} was known to be committed: entries are lost")]
    LogLost {
        /// The stored commit index.
        committed: u64,
        /// The last index of the log.
        last: u64,
    },
}

/// The initial state of a new cluster. Must be identical on every founding node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bootstrap {
    /// The founding voters; this node is one of them.
    pub(crate) membership: Membership,
    /// The encoded initial state machine.
    pub(crate) data: Vec<u8>,
}

/// Role, leader and term, as far as this node knows. This is not a lease: a deposed leader reports
/// itself as leader until it learns of its successor or fails check-quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RaftState {
    /// [`RaftRole::Learner`] for every non-voter: a learner, a removed node, or one that has not
    /// joined yet.
    pub(crate) role: RaftRole,
    pub(crate) leader: Option<NodeId>,
    pub(crate) term: u64,
}

/// The leader's replication state for one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerProgress {
    pub(crate) id: NodeId,
    pub(crate) voter: bool,
    /// Highest index known to be replicated and persisted on the member.
    pub(crate) matched: u64,
    /// Heard from since the leader last checked its quorum, which is every `election_ticks`.
    pub(crate) recent_active: bool,
    /// The member is being sent a snapshot.
    pub(crate) snapshotting: bool,
}

/// One node's Raft instance.
///
/// Methods are *inputs* (`tick`, `step`, `propose…`, `read_barrier`, `transfer_to`,
/// `forget_leader`, `campaign…`, `report_…`, `persisted`, `applied_to`, `apply_membership`,
/// `offer_snapshot`), the *output* (`ready`, to be drained after every input) or *getters*. The
/// numbers passed to `persisted` must not decrease, and `applied_to` must not exceed what `ready`
/// returned.
pub(crate) struct Consensus {
    me: NodeId,
    node: RawNode<LogStore>,
    timeouts: ElectionTimeouts,
    writes: PendingWrites,
    /// Vote responses that arrived before this candidate's own vote was durable, by sender.
    early_votes: BTreeMap<NodeId, RaftMessage>,
    /// A local snapshot that still has to be persisted, and the index to compact to.
    local_snapshot: Option<(Snapshot, Option<u64>)>,
    /// Last index returned in [`Ready::committed`] or [`Ready::install`].
    delivered_index: u64,
    /// Last index applied to the state machine. The library's applied index may lag.
    applied_index: u64,
    /// A membership change has taken effect at an index that `applied_index` has not reached yet.
    membership_ahead: bool,
    /// A membership change has taken effect, but the persisted commit index does not cover it yet.
    must_persist_commit: bool,
    /// Counts read barriers, to make their contexts unique.
    read_counter: u64,
    /// Ticks that each member has spent waiting for a snapshot to complete.
    snapshot_wait_ticks: BTreeMap<u64, usize>,
    election_ticks: usize,
    log_tail: u64,
    reported_state: RaftState,
}

impl Consensus {
    /// Starts a node from its persisted state.
    ///
    /// With `bootstrap` and an empty disk, the node bootstraps a cluster: it starts from a snapshot
    /// of that membership and data, which the first [`Consensus::ready`] returns to be persisted.
    /// `bootstrap` is ignored if the disk has a snapshot. With neither, the node has no membership
    /// and waits for a leader's snapshot. `seed` randomizes election timeouts and should differ
    /// between nodes.
    ///
    /// # Errors
    ///
    /// If the configuration or the stored state is invalid. Nothing was changed.
    pub(crate) fn new(
        config: ConsensusConfig,
        restored: Restored,
        bootstrap: Option<Bootstrap>,
        seed: u64,
    ) -> Result<Self, ConsensusError> {
        let bootstrap_state = match bootstrap {
            Some(bootstrap) if restored == Restored::default() => {
                Some(bootstrap_snapshot(config.id, bootstrap)?)
            }
            Some(_) if restored.snapshot.is_none() => {
                let problem = "a node that was waiting to join cannot found a cluster";
                return Err(ConsensusError::Corrupt { problem });
            }
            _ => None,
        };
        let durable = restored.hard_state;
        let restored = match &bootstrap_state {
            Some(snapshot) => Restored {
                hard_state: HardState {
                    term: BOOTSTRAP_INDEX,
                    vote: None,
                    commit: BOOTSTRAP_INDEX,
                },
                snapshot: Some(snapshot.clone()),
                entries: Vec::new(),
            },
            None => restored,
        };
        let store = LogStore::restore(restored)?;
        let applied_index = store.snapshot_index();
        let node = RawNode::new(&library_config(config, applied_index), store, &discard_logger())
            .map_err(|error| ConsensusError::Config(error.to_string()))?;
        let mut consensus = Self {
            me: config.id,
            node,
            timeouts: ElectionTimeouts::new(seed, config.election_ticks),
            writes: PendingWrites::new(durable),
            early_votes: BTreeMap::new(),
            local_snapshot: bootstrap_state.map(|snapshot| (snapshot, None)),
            delivered_index: applied_index,
            applied_index,
            membership_ahead: false,
            must_persist_commit: false,
            read_counter: 0,
            snapshot_wait_ticks: BTreeMap::new(),
            election_ticks: config.election_ticks,
            log_tail: config.log_tail,
            reported_state: RaftState { role: RaftRole::Learner, leader: None, term: 0 },
        };
        consensus.override_election_timeout();
        Ok(consensus)
    }

    /// Replaces the library's random election timeout with ours. Call after anything that may have
    /// reset the election timer.
    fn override_election_timeout(&mut self) {
        let raft = &mut self.node.raft;
        let timeout = self.timeouts.current(raft.term, raft.state);
        raft.set_randomized_election_timeout(timeout);
    }

    pub(crate) fn state(&self) -> RaftState {
        let raft = &self.node.raft;
        let role = match raft.state {
            StateRole::Leader => RaftRole::Leader,
            _ if !raft.promotable() => RaftRole::Learner,
            StateRole::Follower => RaftRole::Follower,
            StateRole::PreCandidate => RaftRole::PreCandidate,
            StateRole::Candidate => RaftRole::Candidate,
        };
        RaftState { role, leader: NodeId::new(raft.leader_id), term: raft.term }
    }

    /// Whether this node leads, as far as it knows.
    pub(crate) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Highest index known to be committed.
    pub(crate) fn committed(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    pub(crate) fn applied(&self) -> u64 {
        self.applied_index
    }

    /// Index of the last entry, persisted or not.
    pub(crate) fn last_index(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// Whether an entry of the current term is committed. Until then a new leader does not know the
    /// true commit index, and serves no reads.
    pub(crate) fn committed_in_term(&self) -> bool {
        self.node.raft.commit_to_current_term()
    }

    /// Bytes of the entries that the latest snapshot does not cover.
    pub(crate) fn bytes_since_snapshot(&self) -> usize {
        self.node.store().bytes_since_snapshot()
    }

    /// Whether a follower needs a newer snapshot than the latest one; see
    /// [`Consensus::snapshot_metadata`].
    pub(crate) fn wants_snapshot(&self) -> bool {
        self.node.store().wants_snapshot()
    }

    /// The members, as of the last applied change.
    pub(crate) fn membership(&self) -> Membership {
        convert::membership_from_raft(&self.node.raft.prs().conf().to_conf_state())
    }

    /// Whether a membership change may still be pending, in which case another is rejected. True on
    /// a new leader until it has applied all entries of earlier terms.
    pub(crate) fn has_pending_membership(&self) -> bool {
        self.node.raft.has_pending_conf()
    }

    /// Whether this node may become leader: it is a voter.
    pub(crate) fn promotable(&self) -> bool {
        self.node.raft.promotable()
    }

    /// Number of voters that have responded to this candidate, including itself.
    pub(crate) fn votes_counted(&self) -> usize {
        let (granted, rejected, _) = self.node.raft.prs().tally_votes();
        granted + rejected
    }

    /// A member's match index. `None` unless this node is the leader.
    pub(crate) fn matched(&self, id: NodeId) -> Option<u64> {
        let progress = self.node.raft.prs().get(id.get()).filter(|_| self.is_leader())?;
        Some(progress.matched)
    }

    /// Ticks after which [`Consensus::tick`] may have something to do; at least one.
    pub(crate) fn ticks_until_action(&self) -> usize {
        let raft = &self.node.raft;
        let ticks = match raft.state {
            StateRole::Leader => {
                let heartbeat = raft.heartbeat_timeout().saturating_sub(raft.heartbeat_elapsed());
                let quorum = raft.election_timeout().saturating_sub(raft.election_elapsed);
                heartbeat.min(quorum)
            }
            _ if raft.promotable() => {
                raft.randomized_election_timeout().saturating_sub(raft.election_elapsed)
            }
            _ => self.election_ticks,
        };
        ticks.max(1)
    }

    /// The progress of each member, including this node. Empty unless this node is the leader.
    pub(crate) fn peers(&self) -> Vec<PeerProgress> {
        if !self.is_leader() {
            return Vec::new();
        }
        let prs = self.node.raft.prs();
        let mut peers: Vec<PeerProgress> = prs
            .iter()
            .filter_map(|(id, progress)| {
                Some(PeerProgress {
                    id: NodeId::new(*id)?,
                    voter: prs.conf().voters().contains(*id),
                    matched: progress.matched,
                    recent_active: progress.recent_active || *id == self.me.get(),
                    snapshotting: progress.state == ::raft::ProgressState::Snapshot,
                })
            })
            .collect();
        peers.sort_unstable_by_key(|peer| peer.id);
        peers
    }
}

impl std::fmt::Debug for Consensus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consensus")
            .field("me", &self.me)
            .field("state", &self.state())
            .field("committed", &self.committed())
            .field("applied", &self.applied_index)
            .field("last_index", &self.last_index())
            .finish_non_exhaustive()
    }
}

fn bootstrap_snapshot(me: NodeId, bootstrap: Bootstrap) -> Result<Snapshot, ConsensusError> {
    let Bootstrap { membership, data } = bootstrap;
    check::check_membership(&membership.voters, &membership.learners)
        .map_err(|problem| ConsensusError::Config(format!("the founding cluster: {problem}")))?;
    if !membership.voters.contains(&me) {
        return Err(ConsensusError::Config(format!("node {me} is not a founding voter")));
    }
    Ok(Snapshot { index: BOOTSTRAP_INDEX, term: BOOTSTRAP_INDEX, membership, data: data.into() })
}

fn library_config(config: ConsensusConfig, applied: u64) -> Config {
    Config {
        id: config.id.get(),
        election_tick: config.election_ticks,
        heartbeat_tick: config.heartbeat_ticks,
        applied,
        max_size_per_msg: MAX_APPEND_BYTES,
        max_inflight_msgs: MAX_INFLIGHT,
        check_quorum: true,
        pre_vote: true,
        read_only_option: ::raft::ReadOnlyOption::Safe,
        // Broadcast a new commit index immediately instead of with the next heartbeat.
        skip_bcast_commit: false,
        // The library's batching can add entries to a queued append for a different index.
        batch_append: false,
        max_uncommitted_size: MAX_UNCOMMITTED_BYTES,
        max_committed_size_per_ready: MAX_COMMITTED_BYTES,
        ..Config::default()
    }
}

/// Discard the library's debug-oriented logs. We log from what `ready` reports.
fn discard_logger() -> slog::Logger {
    slog::Logger::root(slog::Discard, slog::o!())
}

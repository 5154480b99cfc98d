//! The supervisor's model of its nodes, built from their events and from its own actions. Pure:
//! timestamps are arguments. All of them are `CLOCK_MONOTONIC` in nanoseconds.
//!
//! To time a leader change, the model keeps the first event that may end the current tenure, such as a kill,
//! as the `cause`. When any node reports a higher token, it creates a `Handover` that starts at that event.
//! The handover is complete once every live node reports the same token.

use std::{collections::VecDeque, time::Duration};

use tenure_command::cluster_client::RaftRole;
use tenure_core::{CandidateId, ElectionName, NodeName, Token};

use crate::events::{ElectionView, LeaderIdentity, NodeEvent, NodeRecord, ViewKind};

/// Number of past handovers to keep.
const MAX_HANDOVERS: usize = 32;

/// The state of a node's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ProcessState {
    /// The process was started and has not reported anything yet.
    Starting,
    Running,
    /// The process is stopped with SIGSTOP.
    Paused,
    /// The process is not running. Holds its exit status.
    Down(String),
}

#[derive(Debug, Clone)]
pub(super) struct NodeState {
    pub(super) name: NodeName,
    pub(super) addr: String,
    pub(super) socket: Option<String>,
    /// The node's id in the cluster.
    pub(super) id: Option<u64>,
    pub(super) pid: Option<u32>,
    pub(super) process_state: ProcessState,
    pub(super) role: Option<RaftRole>,
    /// Whether the node was a voter when it last reported its role. Kept after the process exits.
    is_voter: bool,
    pub(super) term: u64,
    /// The node's own view of the election, with its timestamp.
    pub(super) view: Option<(u64, ElectionView)>,
    /// The node's lease deadline, in nanoseconds of CLOCK_MONOTONIC.
    pub(super) lease_deadline: Option<u64>,
}

impl NodeState {
    /// Creates a node that has not been started.
    pub(super) fn down(name: NodeName, addr: String) -> Self {
        Self {
            name,
            addr,
            socket: None,
            id: None,
            pid: None,
            process_state: ProcessState::Down(String::from("not started")),
            role: None,
            is_voter: false,
            term: 0,
            view: None,
            lease_deadline: None,
        }
    }

    /// Whether the node is running and can report events.
    pub(super) fn is_live(&self) -> bool {
        self.process_state == ProcessState::Running
    }

    fn token(&self) -> Option<Token> {
        self.view.as_ref()?.1.leader.as_ref().map(|leader| leader.token)
    }

    fn clear_view(&mut self) {
        self.role = None;
        self.view = None;
        self.lease_deadline = None;
    }
}

/// The cause of a leader change, and when it occurred.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HandoverCause {
    node: NodeName,
    at_ns: u64,
    reason: &'static str,
}

/// A leader change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Handover {
    /// The previous leader.
    pub(super) from: Option<CandidateId>,
    /// The new leader.
    pub(super) to: CandidateId,
    pub(super) token: Token,
    pub(super) cause: &'static str,
    /// When the change began, if known.
    pub(super) started_at: Option<u64>,
    /// When the successor learned that it leads.
    pub(super) granted_at: Option<u64>,
    /// When the first node reported the successor.
    pub(super) first_seen_at: Option<u64>,
    /// When the last live node reported the successor.
    pub(super) all_seen_at: Option<u64>,
}

impl Handover {
    /// Time until the first node reported the successor.
    pub(super) fn first_seen_after(&self) -> Option<Duration> {
        self.since_start(self.first_seen_at)
    }

    /// Time until the last live node reported the successor.
    pub(super) fn all_seen_after(&self) -> Option<Duration> {
        self.since_start(self.all_seen_at)
    }

    fn since_start(&self, end: Option<u64>) -> Option<Duration> {
        Some(Duration::from_nanos(end?.saturating_sub(self.started_at?)))
    }
}

/// The supervisor's view of the cluster.
#[derive(Debug, Clone)]
pub(super) struct ClusterModel {
    pub(super) election: ElectionName,
    pub(super) ttl: Duration,
    pub(super) nodes: Vec<NodeState>,
    /// Oldest first.
    pub(super) handovers: VecDeque<Handover>,
    /// The quorum (Raft) leader and its term.
    quorum_leader: Option<(NodeName, u64)>,
    /// The latest term whose leader was confirmed by a quorum, and when.
    last_confirmation: Option<(u64, u64)>,
    /// The latest leader that any node reported.
    leader: Option<LeaderIdentity>,
    /// Why `leader` may be about to lose its tenure. The next handover takes it.
    cause: Option<HandoverCause>,
}

impl ClusterModel {
    /// Creates a model in which no node is running yet.
    pub(super) fn new(election: ElectionName, ttl: Duration, nodes: Vec<NodeState>) -> Self {
        let handovers = VecDeque::new();
        Self {
            election,
            ttl,
            nodes,
            handovers,
            quorum_leader: None,
            last_confirmation: None,
            leader: None,
            cause: None,
        }
    }

    pub(super) fn node(&self, name: &NodeName) -> Option<&NodeState> {
        self.nodes.iter().find(|node| node.name == *name)
    }

    fn node_mut(&mut self, name: &NodeName) -> Option<&mut NodeState> {
        self.nodes.iter_mut().find(|node| node.name == *name)
    }

    pub(super) fn live_nodes(&self) -> impl Iterator<Item = &NodeState> {
        self.nodes.iter().filter(|node| node.is_live())
    }

    /// The leader with the highest token that a live node reports.
    pub(super) fn leader(&self) -> Option<&LeaderIdentity> {
        let reported = self.live_nodes().filter_map(|node| node.view.as_ref()?.1.leader.as_ref());
        reported.max_by_key(|leader| leader.token)
    }

    /// The highest token that any node has reported.
    pub(super) fn token(&self) -> Token {
        self.leader.as_ref().map_or(Token::new(0), |leader| leader.token)
    }

    /// The node that leads the election, if the leader is one of our nodes.
    pub(super) fn leader_node(&self) -> Option<&NodeState> {
        let leader = self.leader()?;
        self.nodes.iter().find(|node| node.name.as_str() == leader.id.as_str())
    }

    /// The node that leads the quorum, with its term.
    pub(super) fn quorum_leader(&self) -> Option<(&NodeState, u64)> {
        let confirmed =
            self.quorum_leader.as_ref().and_then(|(name, term)| Some((self.node(name)?, *term)));
        let claimants = self.nodes.iter().filter(|node| node.role == Some(RaftRole::Leader));
        let claimed = claimants.map(|node| (node, node.term)).max_by_key(|(_, term)| *term);
        // A paused node counts as the leader until another one is confirmed.
        confirmed.or(claimed)
    }

    /// When a quorum leader with a term above `term` was confirmed, if there is one.
    pub(super) fn quorum_confirmed_at(&self, term: u64) -> Option<u64> {
        self.quorum_leader.as_ref()?;
        self.last_confirmation
            .filter(|(confirmed, _)| *confirmed > term)
            .map(|(_, confirmed_at)| confirmed_at)
    }

    /// The leader, if all live nodes report the same one.
    pub(super) fn agreed_leader(&self) -> Option<&LeaderIdentity> {
        let mut live = self.live_nodes().peekable();
        let first = live.peek()?.view.as_ref()?.1.leader.as_ref()?;
        live.all(|node| node.token() == Some(first.token)).then_some(first)
    }

    /// The agreed leader, if that leader also knows that it leads. After all nodes restart, the
    /// session of a dead process may be reported as the leader for a while.
    pub(super) fn settled_leader(&self) -> Option<&LeaderIdentity> {
        let leader = self.agreed_leader()?;
        let is_local = self.nodes.iter().any(|node| node.name.as_str() == leader.id.as_str());
        let handover_to_leader =
            self.handovers.iter().rev().find(|handover| handover.token == leader.token);
        let leader_knows = handover_to_leader.is_some_and(|handover| handover.granted_at.is_some());
        (leader_knows || !is_local).then_some(leader)
    }

    /// Whether the node has a view, and knows the leader if any other live node does.
    pub(super) fn is_caught_up(&self, name: &NodeName) -> bool {
        let knows_leader = |node: &NodeState| {
            let view = node.view.as_ref().map(|(_, view)| view.view);
            view.map(|view| view != ViewKind::Unknown)
        };
        match self.node(name).and_then(knows_leader) {
            Some(true) => true,
            Some(false) => !self.live_nodes().any(|node| knows_leader(node) == Some(true)),
            None => false,
        }
    }

    /// If a live node does not know the leader, returns the reason.
    pub(super) fn unknown_leader_reason(&self) -> Option<String> {
        let unknown = |node: &&NodeState| {
            node.view.as_ref().is_some_and(|(_, view)| view.view == ViewKind::Unknown)
        };
        let view = &self.live_nodes().find(unknown)?.view.as_ref()?.1;
        // A node reports its reason only once, possibly before it noticed that the last voter
        // failed.
        let Some(missing) = self.missing_for_quorum() else { return view.reason.clone() };
        let verb = if missing.len() == 1 { "is" } else { "are" };
        Some(format!("no quorum: {} {verb} dead or paused", missing.join(", ")))
    }

    /// The dead or paused voters, if the remaining ones are not a majority.
    pub(super) fn missing_for_quorum(&self) -> Option<Vec<&str>> {
        let voters = self.nodes.iter().filter(|node| node.is_voter);
        let (unavailable, available): (Vec<_>, Vec<_>) = voters.partition(|node| {
            matches!(node.process_state, ProcessState::Down(_) | ProcessState::Paused)
        });
        let is_lost = !unavailable.is_empty() && available.len() <= unavailable.len();
        is_lost.then(|| unavailable.iter().map(|node| node.name.as_str()).collect())
    }

    // Supervisor actions

    pub(super) fn on_started(&mut self, name: &NodeName, pid: u32) {
        if let Some(node) = self.node_mut(name) {
            node.clear_view();
            node.id = None;
            node.pid = Some(pid);
            node.process_state = ProcessState::Starting;
        }
    }

    /// Records that a node's process exited or was killed.
    pub(super) fn on_exited(&mut self, name: &NodeName, status: String, now_ns: u64) {
        self.record_cause(name, "died", now_ns);
        if self.quorum_leader.as_ref().is_some_and(|(leader, _)| leader == name) {
            self.quorum_leader = None;
        }
        if let Some(node) = self.node_mut(name) {
            node.clear_view();
            node.pid = None;
            node.socket = None;
            node.process_state = ProcessState::Down(status);
        }
        self.check_handover_complete();
    }

    /// Records that a node is about to be killed for a restart, so its view no longer counts.
    pub(super) fn on_restarting(&mut self, name: &NodeName) {
        if let Some(node) = self.node_mut(name) {
            node.clear_view();
            node.id = None;
            node.process_state = ProcessState::Starting;
        }
    }

    /// Records that a node was stopped with SIGSTOP.
    pub(super) fn on_paused(&mut self, name: &NodeName, now_ns: u64) {
        self.record_cause(name, "paused", now_ns);
        if let Some(node) = self.node_mut(name) {
            node.process_state = ProcessState::Paused;
        }
        self.check_handover_complete();
    }

    /// Records that a node was resumed with SIGCONT. Its view is stale.
    pub(super) fn on_resumed(&mut self, name: &NodeName) {
        if let Some(node) = self.node_mut(name) {
            node.process_state = ProcessState::Running;
        }
    }

    /// Records an event that may cost the node its leadership. Only the first cause is kept.
    pub(super) fn record_cause(&mut self, name: &NodeName, reason: &'static str, now_ns: u64) {
        let is_leader =
            self.leader.as_ref().is_some_and(|leader| leader.id.as_str() == name.as_str());
        let has_cause = self.cause.as_ref().is_some_and(|cause| cause.node == *name);
        if is_leader && !has_cause {
            self.cause = Some(HandoverCause { node: name.clone(), at_ns: now_ns, reason });
        }
    }

    // Node events

    /// Applies one event from a node.
    pub(super) fn on_event(&mut self, line: &NodeRecord) {
        let NodeRecord { stamp, event } = line;
        let now_ns = stamp.mono_ns;
        let election = self.election.clone();
        let Some(node) = self.node_mut(&stamp.node) else { return };
        if node.pid != Some(stamp.pid) {
            // Late output from an earlier process of this node.
            return;
        }
        match event {
            NodeEvent::NodeStarted { id, addr, socket, .. } => {
                node.id = Some(*id);
                node.addr.clone_from(addr);
                node.socket.clone_from(socket);
                node.process_state = ProcessState::Running;
            }
            NodeEvent::Role { role, term, .. } => {
                node.role = Some(*role);
                node.is_voter = !matches!(role, RaftRole::Learner | RaftRole::Relay);
                node.term = *term;
                let name = node.name.clone();
                if *role != RaftRole::Leader
                    && self.quorum_leader.as_ref().is_some_and(|(leader, _)| *leader == name)
                {
                    self.quorum_leader = None;
                }
            }
            NodeEvent::QuorumLeader { term } => {
                let name = node.name.clone();
                if self.last_confirmation.is_none_or(|(known_term, _)| *term > known_term) {
                    self.quorum_leader = Some((name, *term));
                    self.last_confirmation = Some((*term, now_ns));
                }
            }
            NodeEvent::View { election: event_election, belief: view }
                if *event_election == election =>
            {
                node.view = Some((now_ns, view.clone()));
                if let Some(leader) = &view.leader {
                    self.record_seen(leader, now_ns);
                }
                self.check_handover_complete();
            }
            NodeEvent::Elected { election: event_election, token }
                if *event_election == election =>
            {
                let name = node.name.as_str().to_owned();
                if let Ok(id) = CandidateId::new(name) {
                    self.record_granted(&LeaderIdentity { id, token: *token }, now_ns);
                }
            }
            NodeEvent::HandOver { election: event_election, .. } if *event_election == election => {
                let name = node.name.clone();
                self.record_cause(&name, "handed over", now_ns);
            }
            NodeEvent::Lost { election: event_election, reason, .. }
                if *event_election == election =>
            {
                node.lease_deadline = None;
                let name = node.name.clone();
                if let Some(cause) = loss_cause(reason) {
                    self.record_cause(&name, cause, now_ns);
                }
            }
            NodeEvent::Lease { election: event_election, remaining_ms, .. }
                if *event_election == election =>
            {
                node.lease_deadline = Some(now_ns + remaining_ms * 1_000_000);
            }
            _ => {}
        }
    }

    /// Returns the handover to this leader, creating it if the leader is new.
    fn handover_to(&mut self, leader: &LeaderIdentity) -> Option<&mut Handover> {
        if leader.token > self.token() {
            let previous_leader = self.leader.replace(leader.clone());
            let from = previous_leader.map(|previous_leader| previous_leader.id);
            let cause = self.cause.take();
            let is_about_previous_leader = |cause: &HandoverCause| {
                from.as_ref().is_some_and(|from| from.as_str() == cause.node.as_str())
            };
            let cause = cause.filter(is_about_previous_leader);
            self.handovers.push_back(Handover {
                cause: match (&cause, &from) {
                    (Some(cause), _) => cause.reason,
                    (None, Some(_)) => "changed",
                    (None, None) => "first leader",
                },
                started_at: cause.map(|cause| cause.at_ns),
                from,
                to: leader.id.clone(),
                token: leader.token,
                granted_at: None,
                first_seen_at: None,
                all_seen_at: None,
            });
            if self.handovers.len() > MAX_HANDOVERS {
                self.handovers.pop_front();
            }
        }
        self.handovers.iter_mut().rev().find(|handover| handover.token == leader.token)
    }

    fn record_granted(&mut self, leader: &LeaderIdentity, now_ns: u64) {
        if let Some(handover) = self.handover_to(leader) {
            handover.granted_at.get_or_insert(now_ns);
        }
    }

    /// Keeps the earliest timestamp, because events of different nodes arrive out of order.
    fn record_seen(&mut self, leader: &LeaderIdentity, now_ns: u64) {
        if let Some(handover) = self.handover_to(leader)
            && handover.all_seen_at.is_none()
        {
            handover.first_seen_at =
                Some(handover.first_seen_at.map_or(now_ns, |first| first.min(now_ns)));
        }
    }

    /// Marks the latest handover complete once every live node reports it.
    fn check_handover_complete(&mut self) {
        let Some(token) = self.agreed_leader().map(|leader| leader.token) else { return };
        let last_view_at = self.live_nodes().filter_map(|node| Some(node.view.as_ref()?.0)).max();
        let current = self.handovers.back_mut().filter(|handover| handover.token == token);
        if let Some(handover) = current
            && handover.all_seen_at.is_none()
        {
            handover.all_seen_at = last_view_at;
        }
    }
}

/// Maps the reason of a `Lost` event to a handover cause, for losses that the supervisor did not
/// trigger.
fn loss_cause(reason: &str) -> Option<&'static str> {
    match reason {
        "evicted" => Some("evicted"),
        "resigned" => Some("resigned"),
        "expired" | "session_gone" => Some("expired"),
        _ => None,
    }
}

#[cfg(test)]
pub(super) mod tests;

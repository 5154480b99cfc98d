//! The replica's status and staleness.

use core::time::Duration;
use tenure_core::{Moment, NodeId, SessionId};

use super::Replica;
use crate::{LogPosition, PeerStatus, Status, raft::RaftState};

impl Replica {
    /// Time since a quorum last confirmed the state in [`Replica::ledger`]. `None` if that never
    /// happened.
    #[must_use]
    pub fn contact_age(&self, now: Moment) -> Option<Duration> {
        self.last_confirmed_at(now).map(|at| now.since(at))
    }

    /// A human-readable reason why this node cannot serve current state.
    #[must_use]
    pub fn unavailable_reason(&self, now: Moment) -> String {
        let missing: Vec<_> = self.founders.missing().map(|id| self.name_of(id)).collect();
        if self.founders.is_waiting() && missing.is_empty() {
            return String::from(
                "this node is waiting in case an existing cluster contacts it, and will then start alone",
            );
        }
        if self.founders.is_waiting() {
            return format!(
                "cluster bootstrap needs all initial peers, still waiting for: {}. If the cluster has \
                 run before, recover it from a node with data or from a backup; if it never has, and \
                 a peer is permanently gone, use `tenure node --founders-missing`",
                missing.join(", ")
            );
        }
        let voters = &self.voters;
        let max_age = self.config.election_timeout;
        let name = |id: &NodeId| self.name_of(*id);
        let is_live =
            |id: &&NodeId| **id == self.config.id || self.contact.is_reachable(**id, max_age, now);
        let reachable: Vec<_> = voters.iter().filter(is_live).map(name).collect();
        let quorum_size = voters.len() / 2 + 1;
        if voters.is_empty() {
            return String::from("this node has not joined a quorum yet");
        }
        if reachable.len() < quorum_size {
            return format!(
                "no quorum: {} of {} voters reachable ({}), {quorum_size} needed",
                reachable.len(),
                voters.len(),
                reachable.join(", "),
            );
        }
        if self.is_lagging() || self.is_disk_slow(self.config.id, now) {
            return format!("the disk of {} is slow or hung", name(&self.config.id));
        }
        if self.contact.is_behind() {
            return String::from("this node is still catching up with the others");
        }
        String::from("no quorum leader yet: an election is in progress")
    }

    pub(super) fn name_of(&self, id: NodeId) -> String {
        match self.ledger.members().get(id) {
            Some(member) => member.name.to_string(),
            None => format!("node {id}"),
        }
    }

    /// Time until a session expires unless it is renewed. `None` except on the quorum leader.
    #[must_use]
    pub fn session_left(&self, session: SessionId, now: Moment) -> Option<Duration> {
        self.leader_state.as_ref()?.timers.remaining(session, now)
    }

    /// The term and log indexes, without the rest of [`Replica::status`].
    #[must_use]
    pub fn position(&self) -> LogPosition {
        LogPosition {
            term: self.raft_state.term,
            committed: self.consensus.committed(),
            applied: self.consensus.applied(),
        }
    }

    /// The replica's current status.
    #[must_use]
    pub fn status(&self, now: Moment) -> Status {
        let RaftState { role, term, leader } = self.raft_state;
        let max_age = self.config.election_timeout;
        let peers = self
            .ledger
            .members()
            .iter()
            .filter(|(id, _)| *id != self.config.id || self.has_own_fault(now));
        Status {
            id: self.config.id,
            role,
            term,
            leader,
            committed: self.consensus.committed(),
            applied: self.consensus.applied(),
            last_index: self.consensus.last_index(),
            contact_age: self.contact_age(now),
            election_timeout: Some(self.adaptive_timeout.timeout()),
            longest_election_timeout: Some(self.config.election_timeout),
            heartbeat: self.leader_state.as_ref().map(|_| self.adaptive_timeout.heartbeat()),
            version: self.ledger.version(),
            versions: self.config.versions,
            peers: peers
                .map(|(id, _)| PeerStatus {
                    id,
                    reachable: id == self.config.id || self.contact.is_reachable(id, max_age, now),
                    matched: self.consensus.matched(id),
                    versions: self
                        .leader_state
                        .as_ref()
                        .and_then(|leader_state| leader_state.peer_versions.get(id, now)),
                    snapshot: self.transfers.progress(id),
                    hears: self.heard_by(id, now),
                })
                .collect(),
        }
    }

    /// See [`PeerStatus::hears`].
    fn heard_by(&self, id: NodeId, now: Moment) -> Option<Vec<NodeId>> {
        let mut hears = if id == self.config.id {
            self.mesh.live_peers(now).collect()
        } else {
            self.mesh.heard_by(id, now)?
        };
        // A node's own id in this list means that its disk is slow.
        hears.extend(self.is_disk_slow(id, now).then_some(id));
        Some(hears)
    }

    /// Whether this node has a fault that only its own entry in [`Status::peers`] can show.
    fn has_own_fault(&self, now: Moment) -> bool {
        let max_age = self.config.election_timeout;
        let is_indirect = |(id, heard_at): (NodeId, Moment)| {
            now.since(heard_at) > max_age && self.contact.is_reachable(id, max_age, now)
        };
        self.is_disk_slow(self.config.id, now) || self.mesh.last_heard().any(is_indirect)
    }

    fn last_confirmed_at(&self, now: Moment) -> Option<Moment> {
        let is_caught_up = self.consensus.applied() >= self.consensus.committed();
        let confirmed_as_leader = self.last_quorum_contact(now).filter(|_| is_caught_up);
        confirmed_as_leader
            .max(self.contact.follower_contact())
            .filter(|_| !self.divergence.is_detected())
    }

    /// Whether this node is the quorum leader and has committed an entry of its own term. Before
    /// that, a new leader does not know the true commit index.
    #[must_use]
    pub fn leads_quorum(&self) -> bool {
        self.leader_state.is_some() && self.consensus.committed_in_term()
    }

    /// When a quorum last confirmed this node as leader. `None` unless it leads the quorum now.
    pub(super) fn last_quorum_contact(&self, now: Moment) -> Option<Moment> {
        let is_leader = self.leads_quorum();
        is_leader.then(|| self.contact.leader_contact(self.config.id, &self.voters, now))?
    }

    /// Saves the last quorum contact, so that it is still known after this node steps down.
    pub(super) fn record_quorum_contact(&mut self, now: Moment) {
        if let Some(at) = self.last_quorum_contact(now) {
            self.contact.on_quorum_confirmed(at, self.consensus.committed());
        }
        self.contact.on_applied(self.consensus.applied());
        self.track_availability(now);
    }
}

//! Connects the adaptive election timeout to the replica.

use core::time::Duration;
use tenure_core::{Moment, NodeId};

use super::{Now, Replica};
use crate::{RaftRole, adaptive_timeout::TimeoutRole, raft::RaftState};

impl Replica {
    /// The current length of a Raft tick. The library's heartbeat interval and timeouts are fixed
    /// numbers of ticks.
    pub(super) fn tick_interval(&self) -> Duration {
        self.adaptive_timeout.scaled(self.config.tick(), self.leader_state.is_some())
    }

    /// Recomputes the timeout and advertises it to the other voters.
    pub(super) fn update_adaptive_timeout(&mut self, now: Now) {
        if !self.adaptive_timeout.is_adaptive() {
            return;
        }
        let advertised_timeout = |id| self.mesh.election_timeout_of(id, now.moment);
        let role = match self.leader_state {
            Some(_) => TimeoutRole::Leader(
                self.voters.iter().filter_map(|id| advertised_timeout(*id)).min(),
            ),
            None => self.leader().map_or(TimeoutRole::NoLeader, |leader| {
                TimeoutRole::Follower(advertised_timeout(leader))
            }),
        };
        self.adaptive_timeout.allow_for(self.mesh.fallback_round_trip(now.moment));
        self.adaptive_timeout.update(role);
        self.mesh.set_election_timeout(self.adaptive_timeout.timeout());
    }

    /// The round trip to the majority that would remain after losing one voter, if even the maximum
    /// election timeout is too short for it.
    #[must_use]
    pub fn excessive_round_trip(&self, now: Moment) -> Option<Duration> {
        let round_trip = self.mesh.fallback_round_trip(now);
        (round_trip * 3 / 2 > self.config.election_timeout).then_some(round_trip)
    }

    /// Samples the gap between Raft messages from the leader.
    pub(super) fn record_leader_message(&mut self, from: NodeId, now: Moment) {
        if self.adaptive_timeout.is_adaptive() && self.leader() == Some(from) {
            let leader_timeout = self.mesh.election_timeout_of(from, now);
            self.adaptive_timeout.on_leader_message(from, leader_timeout, now);
        }
    }

    /// Called after a Raft tick, to detect that the leader or an election timed out.
    pub(super) fn record_election_timeout(&mut self, now: Moment) {
        let RaftState { role, .. } = self.consensus.state();
        let previous = self.raft_state;
        if !matches!(role, RaftRole::PreCandidate | RaftRole::Candidate) {
            return;
        }
        match (previous.role, previous.leader) {
            (RaftRole::Follower, Some(leader)) => {
                self.adaptive_timeout.on_leader_timeout(leader, now);
            }
            (RaftRole::Candidate, _) if role == RaftRole::PreCandidate => {
                self.adaptive_timeout.on_votes_late();
            }
            _ => {}
        }
    }
}

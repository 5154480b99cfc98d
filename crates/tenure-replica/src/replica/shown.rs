//! What a replica tells about itself, and how fresh that is.

use core::time::Duration;
use tenure_core::{Moment, NodeId, SessionId};

use super::Replica;
use crate::{PeerStatus, Position, Status, raft::RaftState};

impl Replica {
    /// How long ago a quorum last stood behind what [`Replica::ledger`] shows; none when this
    /// node never knew.
    #[must_use]
    pub fn contact_age(&self, now: Moment) -> Option<Duration> {
        self.contact_moment(now).map(|at| now.since(at))
    }

    /// Why this node cannot know who leads, in words.
    #[must_use]
    pub fn why_unknown(&self, now: Moment) -> String {
        let silent: Vec<_> = self.founders.silent().map(|id| self.name_of(id)).collect();
        if self.founders.are_awaited() && silent.is_empty() {
            return String::from(
                "this node listens for others that may know this node, then it begins alone",
            );
        }
        if self.founders.are_awaited() {
            return format!(
                "the cluster is founded when all its founders have said that they are new; not heard yet: \
                 {}. One that is gone for good can be left out: `tenure node --founders-missing`",
                silent.join(", ")
            );
        }
        let voters = &self.voters;
        let limit = self.config.election_timeout;
        let name = |id: &NodeId| self.name_of(*id);
        let live = |id: &&NodeId| **id == self.config.id || self.contact.hears(**id, limit, now);
        let reachable: Vec<_> = voters.iter().filter(live).map(name).collect();
        let needed = voters.len() / 2 + 1;
        if voters.is_empty() {
            return String::from("this node has not joined a quorum yet");
        }
        if reachable.len() < needed {
            return format!(
                "no quorum: {} of {} voters reachable ({}), {needed} needed",
                reachable.len(),
                voters.len(),
                reachable.join(", "),
            );
        }
        if self.contact.is_behind() {
            return String::from("this node is still catching up with the others");
        }
        String::from("no quorum leader yet: an election is under way")
    }

    pub(super) fn name_of(&self, id: NodeId) -> String {
        match self.ledger.members().get(id) {
            Some(member) => member.name.to_string(),
            None => format!("node {id}"),
        }
    }

    /// How long a session lasts from now on if nobody renews it. Only the quorum leader knows.
    #[must_use]
    pub fn session_left(&self, session: SessionId, now: Moment) -> Option<Duration> {
        self.leading.as_ref()?.clocks.left(session, now)
    }

    /// How far it is, without the rest of [`Replica::status`].
    #[must_use]
    pub fn position(&self) -> Position {
        Position {
            term: self.standing.term,
            committed: self.consensus.committed(),
            applied: self.consensus.applied(),
        }
    }

    /// This replica at this moment.
    #[must_use]
    pub fn status(&self, now: Moment) -> Status {
        let RaftState { role, term, leader } = self.standing;
        let limit = self.config.election_timeout;
        let others = self.ledger.members().iter().filter(|(id, _)| *id != self.config.id);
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
            heartbeat: self.leading.as_ref().map(|_| self.adaptive_timeout.heartbeat()),
            version: self.ledger.version(),
            speaks: self.config.speaks,
            peers: others
                .map(|(id, _)| PeerStatus {
                    id,
                    reachable: self.contact.hears(id, limit, now),
                    matched: self.consensus.matched(id),
                    speaks: self.leading.as_ref().and_then(|it| it.spoken.lately(id, now)),
                    snapshot: self.transfers.progress(id),
                    hears: self.mesh.heard_by(id, now),
                })
                .collect(),
        }
    }

    fn contact_moment(&self, now: Moment) -> Option<Moment> {
        let shows_all = self.consensus.applied() >= self.consensus.committed();
        let leads = self.quorum_moment(now).filter(|_| shows_all);
        leads.max(self.contact.as_follower()).filter(|_| !self.divergence.is_detected())
    }

    /// Whether this node is the quorum leader and has committed an entry of its own term. Before
    /// that, a new one does not know how far the log is committed.
    #[must_use]
    pub fn leads_quorum(&self) -> bool {
        self.leading.is_some() && self.consensus.committed_in_term()
    }

    /// When a quorum last stood behind this node as quorum leader.
    pub(super) fn quorum_moment(&self, now: Moment) -> Option<Moment> {
        let leads = self.leads_quorum();
        leads.then(|| self.contact.as_leader(self.config.id, &self.voters, now))?
    }

    /// Remembers until when this node knew what it shows, for when it leads no more.
    pub(super) fn note_contact(&mut self, now: Moment) {
        if let Some(at) = self.quorum_moment(now) {
            self.contact.stood(at, self.consensus.committed());
        }
        self.contact.applied(self.consensus.applied());
    }
}

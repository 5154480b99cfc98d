//! Raft's election: a majority votes for one node in each term.
//!
//! Source: D. Ongaro, J. Ousterhout, "In Search of an Understandable Consensus Algorithm", USENIX
//! ATC 2014, with the pre-vote and the quorum check of Ongaro's thesis (2014). The code is the
//! replica that ships ([`tenure_replica::Replica`]), with the settings that ship.

use core::time::Duration;

use tenure_core::Moment;
use tenure_replica::RaftRole;

use super::voter::{Peer, Voter};
use crate::port::{Belief, Hands, Machine};

/// The shortest time-out of a voter that adapts: `--election-timeout 50ms..500ms --heartbeat 50ms`.
const SHORTEST: Duration = Duration::from_millis(50);

/// One voter.
#[derive(Debug)]
pub(crate) struct Raft {
    me: usize,
    voter: Voter,
}

impl Raft {
    /// A voter of so many.
    #[must_use]
    pub(crate) fn new(me: usize, nodes: usize, seed: u64) -> Self {
        Self { me, voter: Voter::new(me, nodes, seed) }
    }

    /// Like [`Self::new`], but with a time-out and a heartbeat that follow what the voter measures.
    #[must_use]
    pub(crate) fn adaptive(me: usize, nodes: usize, seed: u64) -> Self {
        let mut raft = Self::new(me, nodes, seed);
        raft.voter.shortest_timeout = Some(SHORTEST);
        raft
    }
}

impl Machine for Raft {
    type Message = Peer;
    const CONNECTED: bool = true;

    fn start(&mut self, hands: &mut Hands<Peer>) {
        self.voter.start(hands);
    }

    fn receive(&mut self, from: usize, message: Peer, hands: &mut Hands<Peer>) {
        self.voter.hear(from, message, hands);
        self.voter.said.clear();
    }

    fn wake(&mut self, hands: &mut Hands<Peer>) {
        self.voter.tick(hands);
        self.voter.said.clear();
    }

    fn leave(&mut self, hands: &mut Hands<Peer>) {
        self.voter.give(tenure_replica::Input::HandOver, hands);
    }

    fn next_deadline(&self) -> Option<Moment> {
        self.voter.next_deadline()
    }

    fn belief(&self, _now: Moment) -> Belief {
        let leads = self.voter.role == RaftRole::Leader;
        let leader = if leads { Some(self.me) } else { self.voter.leader };
        let stands = match self.voter.role {
            RaftRole::Leader => "leads",
            RaftRole::Candidate => "asks for votes",
            _ if leader.is_some() => "follows",
            _ => "waits",
        };
        let token = leads.then_some(self.voter.term);
        Belief { leader, leads, until: None, token, stands }
    }

    fn name(message: &Peer) -> &'static str {
        message.name()
    }
}

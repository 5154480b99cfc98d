//! Raft's election: a majority votes for one node in each term.
//!
//! Source: D. Ongaro, J. Ousterhout, "In Search of an Understandable Consensus Algorithm", USENIX
//! ATC 2014, with pre-vote and check-quorum from Ongaro's thesis (2014). This runs the production
//! replica ([`tenure_replica::Replica`]) with its default settings.

use core::time::Duration;

use tenure_core::Moment;
use tenure_replica::RaftRole;

use super::voter::{PeerMessage, Voter};
use crate::port::{Context, Machine, NodeView};

/// The minimum timeout of an adaptive voter, as in `--election-timeout 50ms..500ms --heartbeat
/// 50ms`.
const MIN_ELECTION_TIMEOUT: Duration = Duration::from_millis(50);

/// One voter.
#[derive(Debug)]
pub(crate) struct Raft {
    me: usize,
    voter: Voter,
}

impl Raft {
    /// Creates voter `me` of `nodes`.
    #[must_use]
    pub(crate) fn new(me: usize, nodes: usize, seed: u64) -> Self {
        Self { me, voter: Voter::new(me, nodes, seed) }
    }

    /// Like [`Self::new`], but the timeout and heartbeat adapt to the measured latency.
    #[must_use]
    pub(crate) fn adaptive(me: usize, nodes: usize, seed: u64) -> Self {
        let mut raft = Self::new(me, nodes, seed);
        raft.voter.min_election_timeout = Some(MIN_ELECTION_TIMEOUT);
        raft
    }
}

impl Machine for Raft {
    type Message = PeerMessage;
    const CONNECTED: bool = true;

    fn start(&mut self, ctx: &mut Context<PeerMessage>) {
        self.voter.start(ctx);
    }

    fn receive(&mut self, from: usize, message: PeerMessage, ctx: &mut Context<PeerMessage>) {
        self.voter.on_peer_message(from, message, ctx);
        self.voter.events.clear();
    }

    fn wake(&mut self, ctx: &mut Context<PeerMessage>) {
        self.voter.tick(ctx);
        self.voter.events.clear();
    }

    fn leave(&mut self, ctx: &mut Context<PeerMessage>) {
        self.voter.handle(tenure_replica::Input::HandOver, ctx);
    }

    fn next_deadline(&self) -> Option<Moment> {
        self.voter.next_deadline()
    }

    fn belief(&self, _now: Moment) -> NodeView {
        let leads = self.voter.role == RaftRole::Leader;
        let leader = if leads { Some(self.me) } else { self.voter.leader };
        let label = match self.voter.role {
            RaftRole::Leader => "leads",
            RaftRole::Candidate => "asks for votes",
            _ if leader.is_some() => "follows",
            _ => "waits",
        };
        let token = leads.then_some(self.voter.term);
        NodeView { leader, leads, until: None, token, stands: label }
    }

    fn name(message: &PeerMessage) -> &'static str {
        message.name()
    }
}

//! The server side: the quorum leader and the nodes.
//!
//! Raft is assumed to be correct, and reduced to what it guarantees: commands commit one at a time,
//! each node applies them in order, and a node responds only after it has applied everything that
//! was committed before the response.

use std::{collections::VecDeque, mem, time::Duration};

use tenure_core::{
    Moment, RequestId, SessionId, WallTime,
    ledger::{Command, Event, Ledger, Outcome},
    timing::Drift,
};
use tenure_explore::Shared;
use tenure_protocol::{
    server::{ClientRegistry, FrameSink, LocalReplica, Voter},
    wire::NodeFrame,
};
use tenure_replica::{Input, LeaseTimers, LogPosition, Now, ReplicaRequest, ReplicaResponse};

use crate::scenario::{Bug, DRIFT};

/// The committed state, and the timers of the quorum leader.
#[derive(Debug, Clone)]
pub(crate) struct Quorum {
    pub(crate) ledger: Shared<Ledger>,
    pub(crate) timers: LeaseTimers,
    /// When a majority last heard from the leader: the earliest time that a successor may assume.
    pub(crate) last_contact: Moment,
}

impl Quorum {
    /// Elects a quorum leader, whose timers start from the ledger alone.
    pub(crate) fn elect(
        ledger: Shared<Ledger>,
        last_contact: Moment,
        now: Moment,
        bug: Option<Bug>,
    ) -> Self {
        let drift = if bug == Some(Bug::QuorumIgnoresDrift) { Drift::from_ppm(0) } else { DRIFT };
        let timers = LeaseTimers::start(drift, &ledger, last_contact, now);
        Self { ledger, timers, last_contact: now }
    }

    pub(crate) fn commit(
        &mut self,
        request: Option<RequestId>,
        command: Command,
        now: Moment,
    ) -> (Outcome, Vec<Event>) {
        self.last_contact = now;
        let applied = self.ledger.make_mut().apply(request, WallTime::default(), command);
        for event in &applied.events {
            self.timers.on_event(&self.ledger, event, now);
        }
        (applied.outcome, applied.events)
    }

    pub(crate) fn renew(&mut self, mut sessions: Vec<SessionId>, now: Moment) -> ReplicaResponse {
        self.last_contact = now;
        sessions.retain(|session| !self.timers.renew(*session, now));
        ReplicaResponse::Confirmed { gone: sessions }
    }
}

/// What a node receives from the quorum, in order.
#[derive(Debug, Clone)]
pub(crate) enum Output {
    /// The ledger after a log entry, and the entry's events. A snapshot has no events.
    Applied(Shared<Ledger>, Vec<Event>),
    /// The response for a client and request number.
    Response((u64, u64), ReplicaResponse),
}

/// Collects the frames of one step.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sink {
    frames: Vec<(u64, NodeFrame)>,
    busy_clients: Vec<u64>,
}

impl FrameSink for Sink {
    fn send(&mut self, client: u64, frame: NodeFrame) {
        self.frames.push((client, frame));
    }

    fn is_busy(&self, client: u64) -> bool {
        self.busy_clients.contains(&client)
    }
}

/// A voter and its I/O shell.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) voter: Voter<Sink>,
    pub(crate) replica: Replica,
    pub(crate) outputs: VecDeque<Output>,
}

impl Node {
    pub(crate) fn new(ledger: Shared<Ledger>) -> Self {
        let voter = Voter::new(ClientRegistry::new(Sink::default()), Duration::from_secs(1));
        let replica = Replica { ledger, is_stale: false, request: None };
        Self { voter, replica, outputs: VecDeque::new() }
    }

    /// Passes all outputs to the voter as one batch, unless the node lags, and flushes. Returns the
    /// frames for the clients.
    pub(crate) fn run(
        &mut self,
        is_lagging: bool,
        busy_clients: Vec<u64>,
        now: Now,
        bug: Option<Bug>,
    ) -> Vec<(u64, NodeFrame)> {
        self.voter.sink().busy_clients = busy_clients;
        for output in mem::take(&mut self.outputs) {
            match output {
                Output::Applied(ledger, events) if !is_lagging => {
                    self.replica.ledger = ledger;
                    if !events.is_empty() || bug != Some(Bug::SnapshotNotPublished) {
                        self.voter.published(&self.replica, &events, now);
                    }
                }
                Output::Response(key, response)
                    if !is_lagging || bug == Some(Bug::RespondsBeforeApplying) =>
                {
                    self.voter.on_replica_response(&self.replica, key, response, now.moment);
                }
                output => self.outputs.push_back(output),
            }
        }
        self.voter.flush(&self.replica, now.moment);
        self.voter.flushed(now.moment);
        let mut frames = mem::take(self.voter.sink()).frames;
        if self.replica.is_stale && bug == Some(Bug::StaleNodeWithholds) {
            frames.retain(|(_, frame)| !matches!(frame, NodeFrame::Contests(_)));
        }
        frames
    }

    /// Replaces the log entries that this node has not applied with a snapshot.
    pub(crate) fn install_snapshot(&mut self, ledger: Shared<Ledger>) {
        self.outputs.retain(|output| matches!(output, Output::Response(..)));
        self.outputs.push_front(Output::Applied(ledger, Vec::new()));
    }
}

/// A node's replica, without Raft.
#[derive(Debug, Clone)]
pub(crate) struct Replica {
    ledger: Shared<Ledger>,
    pub(crate) is_stale: bool,
    /// The request that the voter has just made, with its client and number.
    pub(crate) request: Option<((u64, u64), ReplicaRequest)>,
}

impl LocalReplica for Replica {
    fn ask(&mut self, client: u64, number: u64, request: ReplicaRequest, _: Now) {
        self.request = Some(((client, number), request));
    }

    fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    fn contact_age(&self, _: Moment) -> Option<Duration> {
        (!self.is_stale).then_some(Duration::ZERO)
    }

    fn unavailable_reason(&self, _: Moment) -> String {
        String::from("stale")
    }

    fn has_unapplied_entries(&self) -> bool {
        false
    }

    fn position(&self) -> LogPosition {
        LogPosition { term: 1, committed: 0, applied: 0 }
    }

    fn session_left(&self, _: SessionId, _: Moment) -> Option<Duration> {
        unreachable!("no client asks for details")
    }

    fn handle(&mut self, _: Input, _: Now) {
        unreachable!("no relay reports a death")
    }
}

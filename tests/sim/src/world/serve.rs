//! The driver around a node's [`Voter`], and the mutants injected between the voter and its
//! clients.

use std::collections::BTreeSet;

use tenure_core::{
    ElectionName, Incarnation, RequestId, Revision, SessionId, Token,
    candidate::HolderStatus,
    ledger::{Command, Outcome, Refusal, SessionEnd},
};
use tenure_protocol::{
    server::{FrameSink, Voter},
    wire::{ClientFrame, ClientRequest, NodeFrame, Reply},
};
use tenure_replica::{Input, Now, Replica, ReplicaRequest, WriteRequest};

use super::{World, net::CloseMode, process::Role};
use crate::{
    event::{Actor, Packet},
    faults::Kind,
    mutant::Mutant,
};

/// The unsent frames of a voter or relay.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    frames: Vec<(u64, NodeFrame)>,
    /// Connections whose clients have a read backlog.
    backlogged: BTreeSet<u64>,
}

impl FrameSink for Outbox {
    fn send(&mut self, client: u64, frame: NodeFrame) {
        self.frames.push((client, frame));
    }

    fn is_busy(&self, client: u64) -> bool {
        self.backlogged.contains(&client)
    }
}

impl World {
    /// Takes the outgoing frames of a voter or relay. Occasionally marks a client as backlogged.
    pub(crate) fn take_frames(&mut self, actor: Actor) -> Vec<(u64, NodeFrame)> {
        let outbox = match actor {
            Actor::Node(index) => Some(self.nodes[index].voter.sink()),
            Actor::Process(index) => {
                self.processes[index].relay.as_mut().map(|relay| relay.machine.sink())
            }
        };
        let Some(outbox) = outbox else { return Vec::new() };
        if !outbox.backlogged.is_empty() && (self.faults_stopped || self.rng.percent(5)) {
            outbox.backlogged.clear();
        }
        if let Some((conn, _)) = outbox.frames.last()
            && self.rng.permille(self.faults.slow_reader_rate)
        {
            self.fault_counts.add(Kind::SlowReader);
            outbox.backlogged.insert(*conn);
        }
        std::mem::take(&mut outbox.frames)
    }

    /// Calls `action` on a node's voter, then sends the resulting frames.
    pub(crate) fn with_voter(
        &mut self,
        index: usize,
        action: impl FnOnce(&mut Voter<Outbox>, &mut Replica, Now),
    ) {
        let now = self.node_now(index);
        let node = &mut self.nodes[index];
        let Some(replica) = &mut node.replica else { return };
        action(&mut node.voter, replica, now);
        for (conn, frame) in self.take_frames(Actor::Node(index)) {
            if let Some(frame) = self.mutate_client_frame(index, conn, frame) {
                self.send_to_client(Actor::Node(index), conn, frame, self.revision(index));
            }
        }
    }

    /// The process at the other end of a client's connection.
    pub(crate) fn client_of(&self, conn: u64) -> Option<(Incarnation, Role)> {
        let Actor::Process(index) = self.net.conns.get(&conn)?.ends[0].actor else { return None };
        Some((self.processes[index].incarnation, self.processes[index].role))
    }

    pub(crate) fn on_client_connected(&mut self, index: usize, conn: u64) {
        let Some((process, role)) = self.client_of(conn) else { return };
        // Simulated relays are not in the ledger, so they are never promoted to keep the log.
        let relay = tenure_core::NodeId::new(u64::MAX).filter(|_| role == Role::Relay);
        self.nodes[index].clients.insert(conn);
        self.nodes[index].voter.client_up(conn, process, relay);
    }

    pub(crate) fn on_client_disconnected(&mut self, index: usize, conn: u64) {
        self.nodes[index].clients.remove(&conn);
        self.nodes[index].voter.client_down(conn);
        self.close(Actor::Node(index), conn, CloseMode::Graceful);
        if self.has_mutant(Mutant::EndOfFileIsDeath) {
            let client_process =
                self.processes.iter().find(|process| process.link.last_conn == Some(conn));
            if let Some(process) = client_process.map(|process| process.incarnation) {
                let observed_at = self.node_wall_time(index);
                self.feed_replica(index, Input::Died { process, observed: observed_at });
            }
        }
    }

    pub(crate) fn on_client_request(&mut self, index: usize, conn: u64, frame: ClientFrame) {
        if !self.nodes[index].clients.contains(&conn) || self.respond_as_mutant(index, conn, &frame)
        {
            return;
        }
        self.update_muted(index, conn, &frame.request);
        let mut has_work = false;
        self.with_voter(index, |voter, replica, now| {
            has_work = voter.on_request(replica, conn, frame, now);
        });
        if has_work {
            self.node_tick(index);
        }
    }

    fn revision(&self, index: usize) -> Revision {
        self.nodes[index].replica.as_ref().map_or(Revision::default(), |r| r.ledger().revision())
    }

    /// Checks and sends a frame from a voter or relay whose state is confirmed up to revision
    /// `confirmed_revision`.
    pub(crate) fn send_to_client(
        &mut self,
        from: Actor,
        conn: u64,
        frame: NodeFrame,
        confirmed_revision: Revision,
    ) {
        let invariants = &mut self.invariants;
        let now = self.now;
        match &frame {
            NodeFrame::Answer { number, reply } => match reply {
                Reply::Renewed | Reply::Alive { .. } => {
                    invariants.confirmed_renewals.on_response(
                        now,
                        conn,
                        *number,
                        confirmed_revision,
                    );
                }
                Reply::Confirmed => {
                    invariants.linearizable_reads.on_response(
                        now,
                        conn,
                        *number,
                        confirmed_revision,
                    );
                }
                Reply::Outcome(_) if matches!(from, Actor::Node(_)) => {
                    invariants.acknowledged.on_response(confirmed_revision);
                }
                _ => {}
            },
            NodeFrame::Push(push) => invariants.views.on_push(now, conn, push),
            NodeFrame::Contests(contests) => {
                contests.iter().for_each(|(election, seen)| {
                    invariants.views.check_consistent(now, election, seen);
                });
            }
        }
        self.transmit(from, conn, Packet::ToClient(Box::new(frame)));
    }

    pub(crate) fn has_quorum_contact(&self, index: usize) -> bool {
        let Some(replica) = &self.nodes[index].replica else { return false };
        let age = replica.contact_age(self.node_moment(index));
        age.is_some_and(|age| age <= self.setup.election_timeout)
    }

    // Mutants

    /// Lets the active mutant respond without the voter. Returns whether it did.
    fn respond_as_mutant(&mut self, index: usize, conn: u64, frame: &ClientFrame) -> bool {
        let number = frame.number;
        let reply = match (self.mutant, &frame.request) {
            (Some(Mutant::AckBeforeCommit), ClientRequest::Write { .. }) if self.rng.percent(5) => {
                Reply::Outcome(Outcome::Done)
            }
            (Some(Mutant::RenewedWithoutRound), ClientRequest::Renew { session })
                if self.nodes[index].is_leader =>
            {
                let replica_request = ReplicaRequest::Confirm(vec![*session]);
                self.feed_replica(
                    index,
                    Input::Asked { client: u64::MAX, number, ask: replica_request },
                );
                Reply::Renewed
            }
            (Some(Mutant::StaleNodeRenews), ClientRequest::Renew { session })
                if self.nodes[index].disk.is_hung =>
            {
                if let Some(leader) = self.leading_node() {
                    let ask = ReplicaRequest::Confirm(vec![*session]);
                    self.feed_replica(leader, Input::Asked { client: u64::MAX, number, ask });
                }
                return false;
            }
            (Some(Mutant::ConfirmedFromMemory), ClientRequest::Confirm) => {
                self.invariants.linearizable_reads.on_response(
                    self.now,
                    conn,
                    number,
                    self.revision(index),
                );
                Reply::Confirmed
            }
            _ => return false,
        };
        let response = NodeFrame::Answer { number, reply };
        self.transmit(Actor::Node(index), conn, Packet::ToClient(Box::new(response)));
        true
    }

    /// A campaign or subscription unmutes the election for that client. With the `CampaignClearsNotification`
    /// mutant, a campaign instead mutes everything up to the current revision.
    fn update_muted(&mut self, index: usize, conn: u64, request: &ClientRequest) {
        let is_mutant = self.has_mutant(Mutant::CampaignClearsNotification);
        let muted_until = self.revision(index);
        let muted = &mut self.nodes[index].muted_until;
        match request {
            ClientRequest::Write {
                write: WriteRequest::Command(Command::Campaign { election, .. }),
                ..
            } => {
                if is_mutant {
                    muted.insert((conn, election.clone()), muted_until)
                } else {
                    muted.remove(&(conn, election.clone()))
                };
            }
            ClientRequest::Subscribe { elections, .. } => {
                muted.retain(|(to, election), _| *to != conn || !elections.contains(election));
            }
            _ => {}
        }
    }

    /// Mutant: stops notifying all clients about this election.
    pub(crate) fn mute_election(&mut self, index: usize, election: &ElectionName) {
        let node = &mut self.nodes[index];
        let clients = node.clients.iter().map(|conn| (*conn, election.clone()));
        node.muted_until.extend(clients.map(|key| (key, Revision::new(u64::MAX))));
    }

    /// Lets the active mutant alter or drop a frame for a client.
    fn mutate_client_frame(
        &mut self,
        index: usize,
        conn: u64,
        frame: NodeFrame,
    ) -> Option<NodeFrame> {
        let Some(mutant) = self.mutant else { return Some(frame) };
        match frame {
            NodeFrame::Answer { number, reply: Reply::Unavailable { .. } }
                if mutant == Mutant::UnknownReportedAsRefused =>
            {
                let refusal = Refusal::NoElection { election: self.setup.elections[0].clone() };
                Some(NodeFrame::Answer { number, reply: Reply::Outcome(Outcome::Refused(refusal)) })
            }
            NodeFrame::Contests(mut contests) => {
                contests.retain(|(election, seen)| !self.withholds(index, conn, election, seen));
                Some(NodeFrame::Contests(contests))
            }
            NodeFrame::Push(push) if mutant == Mutant::RevocationWithheld && push.revoked => None,
            NodeFrame::Push(mut push) => {
                if mutant == Mutant::WatchGoesBack && self.rng.percent(5) {
                    push.observation.revision = Revision::new(push.observation.revision.get() / 2);
                }
                Some(NodeFrame::Push(push))
            }
            frame => Some(frame),
        }
    }

    fn withholds(
        &self,
        index: usize,
        conn: u64,
        election: &ElectionName,
        seen: &HolderStatus,
    ) -> bool {
        let muted = self.nodes[index].muted_until.get(&(conn, election.clone()));
        muted.is_some_and(|muted_until| seen.revision <= *muted_until)
            || (self.has_mutant(Mutant::RevocationWithheld) && seen.revoked)
            || (self.has_mutant(Mutant::RenewsWithoutNotifying) && !self.has_quorum_contact(index))
    }

    /// Mutant: a deposed quorum leader expires all sessions that it knows.
    pub(crate) fn expire_as_deposed(&mut self, index: usize) {
        let Some(replica) = &self.nodes[index].replica else { return };
        let sessions: Vec<SessionId> = replica.ledger().sessions().map(|(id, _)| id).collect();
        for session in sessions {
            let reason = SessionEnd::Expired { silent: self.setup.ttl.get() };
            self.propose_on_node(index, Command::CloseSession { session, reason });
        }
    }

    /// Mutant: the successor of an evicted leader does not wait.
    pub(crate) fn finish_eviction_at_once(
        &mut self,
        index: usize,
        election: &ElectionName,
        token: Token,
    ) {
        self.propose_on_node(index, Command::FinishEviction { election: election.clone(), token });
    }

    pub(crate) fn propose_on_node(&mut self, index: usize, command: Command) {
        let process = self.new_incarnation();
        let request = RequestId { process, number: 1 };
        let replica_request = ReplicaRequest::Write(request, WriteRequest::Command(command));
        self.feed_replica(
            index,
            Input::Asked { client: u64::MAX, number: 0, ask: replica_request },
        );
    }
}

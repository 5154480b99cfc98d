//! Handles a replica's outputs, in order.

use tenure_core::NodeId;
use tenure_core::ledger::{Event as Change, EventKind};
use tenure_replica::{Input, Output, PeerBody, PeerFrame, RaftRole, Replica};

use super::{World, records::RECORD_CLIENT_ID};
use crate::{
    event::{Actor, Packet},
    faults::Kind,
    mutant::{self, Mutant},
};

impl World {
    pub(crate) fn drive_node(&mut self, index: usize) {
        let mut is_idle = true;
        while let Some(output) = self.nodes[index].replica.as_mut().and_then(Replica::poll) {
            is_idle = false;
            self.handle_output(index, output);
        }
        if self.nodes[index].replica.is_none() {
            return;
        }
        self.observe_job(index);
        self.with_voter(index, |voter, replica, now| voter.flush(replica, now.moment));
        if !is_idle {
            self.invariants.check_node_position(self.now, &self.nodes[index]);
        }
        self.stop_if_requested(index);
        self.arm_node_timer(index);
    }

    fn handle_output(&mut self, index: usize, output: Output) {
        match output {
            Output::Persist(batch) => {
                self.trace.mix(&[
                    2,
                    self.now,
                    index as u64,
                    batch.number,
                    batch.entries.len() as u64,
                ]);
                self.persist(index, batch);
            }
            Output::Encode(pending_snapshot) => self.encode_snapshot(index, *pending_snapshot),
            Output::Open(transfer) => {
                self.fault_counts.add(Kind::ChunkedSnapshot);
                self.decode_snapshot(index, *transfer);
            }
            Output::Founded(founders) => self.nodes[index].founders = Some(founders),
            Output::Send { to, frame } => {
                let Some(frame) = self.mutate_peer_frame(index, to, frame) else { return };
                let outbound_conn = self.nodes[index].peers.get(&to).and_then(|peer| peer.outbound);
                if let Some(conn) = outbound_conn {
                    self.transmit(Actor::Node(index), conn, Packet::Peer(Box::new(frame)));
                }
            }
            Output::Reply { client: RECORD_CLIENT_ID, number, answer: response } => {
                self.on_record_response(number, &response);
            }
            Output::Reply { client, number, answer: response } => {
                self.with_voter(index, |voter, replica, now| {
                    voter.on_replica_response(replica, (client, number), response, now.moment);
                });
            }
            Output::Publish(changes) => self.publish(index, &changes),
            Output::Role { role, term, leader } => {
                self.trace.mix(&[3, self.now, index as u64, role as u64, term]);
                self.trace.line(self.now, || {
                    format!("n{} is {role:?} in term {term} (leader {leader:?})", index + 1)
                });
                let node = &self.nodes[index];
                let now = self.now;
                if role == RaftRole::Leader {
                    self.invariants.on_leader_elected(now, node, term);
                    // Skip this check for other mutants, which should be caught by their
                    // consequences.
                    if self.mutant.is_none_or(|mutant| mutant == Mutant::VotesCountedEarly) {
                        self.invariants.check_leader_vote(now, node, term);
                    }
                }
                let was_leader =
                    std::mem::replace(&mut self.nodes[index].is_leader, role == RaftRole::Leader);
                if was_leader && role != RaftRole::Leader && self.has_mutant(Mutant::DeposedExpires)
                {
                    self.expire_as_deposed(index);
                }
            }
            Output::HandedOver => self.finish_node_shutdown(index),
            Output::Stop { why: reason, .. } => {
                self.nodes[index].stop_reason = Some(reason.to_string());
            }
        }
    }

    /// Lets the active mutant alter or drop an outgoing frame.
    fn mutate_peer_frame(
        &mut self,
        index: usize,
        to: NodeId,
        mut frame: PeerFrame,
    ) -> Option<PeerFrame> {
        match self.mutant {
            Some(Mutant::AcceptsStaleResponse) => {
                mutant::renumber_outgoing(&mut self.nodes[index], &mut frame);
                if let Some(frame) = mutant::stale_response(&mut self.nodes[index], &frame) {
                    self.feed_replica(index, Input::Peer { link: to, frame });
                }
            }
            Some(Mutant::PreVoteOff) => {
                if let Some(grant) = mutant::granted_pre_vote(&frame) {
                    self.feed_replica(index, Input::Peer { link: to, frame: grant });
                    return None;
                }
            }
            Some(Mutant::SlowLeaderStays)
                if self.faults_stopped && mutant::is_timeout_now(&frame) =>
            {
                return None;
            }
            Some(Mutant::ChecksumsIgnored) if frame.body == PeerBody::Diverged => return None,
            Some(Mutant::ChecksumsIgnored) => frame.checkpoint = None,
            Some(Mutant::IgnoresUnknownPeers) => {
                let members = self.nodes[index].replica.as_ref()?.ledger().members();
                members.get(frame.to)?;
            }
            _ => {}
        }
        Some(frame)
    }

    fn publish(&mut self, index: usize, changes: &[Change]) {
        let is_membership_change = |change: &Change| {
            matches!(
                change.kind,
                EventKind::MemberAdded { .. }
                    | EventKind::MemberPromoted { .. }
                    | EventKind::MemberRemoved { .. }
            )
        };
        if changes.is_empty() {
            self.invariants.check_node_state(self.now, &self.nodes[index]);
        }
        for change in changes {
            self.on_change_applied(index, change);
        }
        if changes.is_empty() || changes.iter().any(is_membership_change) {
            self.sync_peers(index);
        }
        if !(changes.is_empty() && self.has_mutant(Mutant::SnapshotNotNotified)) {
            self.with_voter(index, |voter, replica, now| voter.published(replica, changes, now));
        }
        for change in changes {
            if let EventKind::CandidateLeft { election, .. } = &change.kind
                && self.has_mutant(Mutant::DropsPendingNotifications)
            {
                self.mute_election(index, election);
            }
        }
    }

    /// Checks a change that this node applied, possibly as the first node.
    fn on_change_applied(&mut self, index: usize, change: &Change) {
        self.trace.mix(&[4, self.now, index as u64, change.revision.get()]);
        if !self.invariants.on_apply(self.now, self.nodes[index].id, change) {
            return;
        }
        if let Some(replica) = &self.nodes[index].replica {
            self.invariants.records.on_applied(self.now, replica.ledger(), change);
        }
        self.trace.line(self.now, || format!("n{} first to apply {:?}", index + 1, change));
        match &change.kind {
            EventKind::Elected { election, leader, session, .. } => {
                self.invariants.on_grant(self.now, election, leader.token, *session);
                self.maybe_evict_before_grant(index, election, *session);
            }
            EventKind::Ended { election, token, reason, .. } => {
                self.check_ended(election, *token, *reason);
            }
            EventKind::Revoked { election, token, .. }
                if self.has_mutant(Mutant::EvictionAtOnce) =>
            {
                self.finish_eviction_at_once(index, election, *token);
            }
            _ => {}
        }
    }
}

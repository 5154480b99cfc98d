//! Sending and receiving peer frames.

use core::time::Duration;
use tenure_core::{NodeId, ledger::Lineage};

use super::{Now, Output, Replica};
use crate::{
    PeerBody, PeerFrame, REJOIN_ADVICE, RaftRole, mesh::Route, raft::StepError,
    takeover::CampaignKind,
};

impl Replica {
    pub(super) fn on_frame(&mut self, link: NodeId, frame: PeerFrame, now: Now) {
        self.mesh.on_received(link, now.moment);
        if frame.to != self.config.id {
            let to = frame.to;
            if frame.from == link && self.mesh.may_relay(link, to, frame.relayed) {
                let frame = PeerFrame { relayed: true, ..frame };
                self.outputs.push_back(Output::Send { to, frame });
            }
            return;
        }
        self.on_founder_status(frame.from, frame.founder, now);
        self.contact.on_frame(frame.from, self.ledger.members(), now.moment);
        self.adaptive_timeout.on_frame(frame.from, now.moment);
        if let Some((age, committed)) = frame.contact_ms.zip(frame.committed)
            && self.leader() == Some(frame.from)
        {
            let age = Duration::from_millis(u64::from(age));
            // A frame that waited unread while this process was stopped is treated as just sent, so
            // views can be stale for one election timeout. Leases are not affected: a response
            // carries its request's number.
            self.contact.on_quorum_confirmed(now.moment - age, committed);
        }
        // A ping is only meaningful for the link that it arrived on.
        if matches!(frame.body, PeerBody::Ping(_)) && (frame.relayed || frame.from != link) {
            return;
        }
        if matches!(frame.body, PeerBody::Raft(_)) {
            self.record_leader_message(frame.from, now.moment);
        }
        self.on_message(frame.from, frame.body, now);
        // Handle the checkpoint after the body, which may be the first message of a new leader.
        if let Some(checkpoint) = frame.checkpoint.filter(|_| self.leader() == Some(frame.from)) {
            self.on_checkpoint(checkpoint);
        }
    }

    pub(super) fn on_message(&mut self, from: NodeId, body: PeerBody, now: Now) {
        match body {
            // Drop a Raft message that names another sender, or arrives before bootstrap is complete.
            PeerBody::Raft(message) if message.from() != from || self.founders.is_waiting() => {}
            PeerBody::Raft(message) => {
                if message.is_from_leader() {
                    self.leader_contact.record_contact(now.moment);
                }
                if let Some((term, leader_silence)) = message.granted_vote() {
                    self.leader_contact.record_vote(term, leader_silence, now.moment);
                }
                if self.consensus.yield_to_pre_vote(&message) {
                    self.takeover.yield_to_other(now.moment);
                }
                if self.consensus.is_beyond_log(&message)
                    && self.ledger.version() >= Lineage::SINCE_VERSION
                {
                    self.send(from, PeerBody::Diverged, now);
                }
                match self.consensus.step(*message) {
                    Err(error @ StepError::LogLost { .. }) => {
                        let reason =
                            format!("{error}. It must not vote under its old id. {REJOIN_ADVICE}");
                        self.outputs.push_back(Output::Stop { why: reason.into(), outside: true });
                    }
                    Err(StepError::Diverged { index }) => self.mark_diverged(index),
                    // An invalid message is dropped as if it were lost.
                    Ok(()) | Err(_) => {}
                }
            }
            PeerBody::Diverged => self.on_diverged(from),
            PeerBody::Ping(rows) => self.mesh.on_ping(from, &rows, now.moment),
            PeerBody::Writes(writes) => {
                for write in writes {
                    self.on_write_request(from, write, now);
                }
            }
            PeerBody::Declined { request, refusal } => {
                // The request was also sent to the current leader. A former leader has older state
                // and does not know the outcome there.
                if self.leader() == Some(from) {
                    self.refuse(request, &refusal);
                }
            }
            PeerBody::Confirm { number, sessions } => {
                self.on_read_index_request(from, number, sessions, now);
            }
            PeerBody::Confirmed { number, index, gone } => {
                self.reads.on_response(number, index, gone);
            }
            PeerBody::Dead { process, observed } => self.on_dead(process, observed, now),
            PeerBody::Hello { directory } => self.on_hello(from, directory, now),
            PeerBody::Members(members) => self.on_members(members, now),
            PeerBody::Located(node_infos) => self.on_located(node_infos, now),
            PeerBody::TransferQuorum { to } => self.on_transfer_quorum(to, now.moment),
            PeerBody::Piece(chunk) => self.on_chunk(from, chunk, now),
            PeerBody::Received(ack) => {
                if self.transfers.on_ack(from, ack, now.moment) {
                    self.consensus.on_snapshot_progress(from);
                }
            }
        }
    }

    /// Sends on the direct link or, if that is down, through a voter that reaches both nodes. A
    /// message to this node is handled immediately.
    pub(super) fn send(&mut self, dst: NodeId, body: PeerBody, now: Now) {
        if dst == self.config.id {
            return self.on_message(dst, body, now);
        }
        let hop = match self.mesh.route(dst, now.moment) {
            Route::Via(hop) => hop,
            Route::Direct | Route::Unreachable => dst,
        };
        self.mesh.on_sent(hop, now.moment);
        let frame = self.build_frame(dst, body, now);
        // Duplicate frames are harmless.
        for hop in self.mesh.routes_to_unknown(dst) {
            self.outputs.push_back(Output::Send { to: hop, frame: frame.clone() });
        }
        self.outputs.push_back(Output::Send { to: hop, frame });
    }

    pub(super) fn build_frame(&self, to: NodeId, body: PeerBody, now: Now) -> PeerFrame {
        let contact_age = self.last_quorum_contact(now.moment).map(|at| now.moment.since(at));
        PeerFrame {
            from: self.config.id,
            to,
            relayed: false,
            contact_ms: contact_age.map(|age| u32::try_from(age.as_millis()).unwrap_or(u32::MAX)),
            committed: contact_age.map(|_| self.consensus.committed()),
            founder: self.founder_status(to),
            checkpoint: contact_age.and_then(|_| self.checkpoint()),
            body,
        }
    }

    pub(super) fn on_peer_lost(&mut self, peer: NodeId, is_proven_dead: bool, now: Now) {
        self.mesh.on_disconnected(peer);
        self.contact.on_disconnected(peer);
        self.consensus.report_unreachable(peer);
        let was_leader = self.leader() == Some(peer) || self.takeover.is_for_leader(peer);
        if !was_leader || !self.consensus.promotable() {
            return;
        }
        if self.takeover.begin(peer, self.config.id, &self.voters, is_proven_dead, now.moment) {
            self.consensus.forget_leader(peer);
            self.update_role(now);
        }
        if self.config.witness {
            // A witness votes immediately, but only campaigns after the election timeout.
            self.takeover.end();
        }
    }

    /// Campaigns if the connection to the quorum leader was lost and it is this node's turn: see `takeover.rs`.
    pub(super) fn attempt_takeover(&mut self, now: Now) {
        if self.leader().is_some() {
            self.takeover.end();
            return;
        }
        let is_candidate = self.consensus.state().role == RaftRole::Candidate;
        // The vote is split if everybody but the lost leader has voted and this node has not won. With two
        // voters, the lost leader's vote is required, so wait for it.
        let voter_count = self.voters.len();
        if is_candidate && voter_count > 2 && self.consensus.votes_counted() + 1 >= voter_count {
            self.takeover.on_split_vote(now.moment);
        }
        if self.consensus.is_persisting_vote() || self.awaits_slow_vote(now.moment) {
            self.takeover.back_off(now.moment);
        }
        match self.takeover.attempt(now.moment) {
            Some(CampaignKind::PreVote) => _ = self.consensus.campaign(),
            // Votes are already in flight, and a new term would waste them.
            Some(CampaignKind::RetryPreVote | CampaignKind::Forced) if is_candidate => {}
            Some(CampaignKind::RetryPreVote) => _ = self.consensus.campaign(),
            Some(CampaignKind::Forced) => _ = self.consensus.campaign_forced(),
            None => {}
        }
    }
}

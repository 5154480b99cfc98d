//! Carries out what a replica wants, in its order.

use tenure_core::NodeId;
use tenure_core::ledger::{Event as Change, EventKind};
use tenure_replica::{Input, Output, PeerBody, PeerFrame, RaftRole, Replica};

use super::{World, records::CLIENT};
use crate::{
    event::{Actor, Item},
    faults::Kind,
    mutant::{self, Mutant},
};

impl World {
    pub(crate) fn node_follow(&mut self, at: usize) {
        let mut quiet = true;
        while let Some(output) = self.nodes[at].replica.as_mut().and_then(Replica::poll) {
            quiet = false;
            self.carry_out(at, output);
        }
        if self.nodes[at].replica.is_none() {
            return;
        }
        self.serve(at, |voter, replica, now| voter.flush(replica, now.moment));
        if !quiet {
            self.law.node_stands(self.now, &self.nodes[at]);
        }
        self.stop_if_told(at);
        self.arm_node(at);
    }

    fn carry_out(&mut self, at: usize, output: Output) {
        match output {
            Output::Persist(unit) => {
                self.trace.note(&[2, self.now, at as u64, unit.number, unit.entries.len() as u64]);
                self.persist(at, unit);
            }
            Output::Encode(draft) => self.encode(at, *draft),
            Output::Open(parcel) => {
                self.counts.add(Kind::InPieces);
                self.open(at, *parcel);
            }
            Output::Founded(founders) => self.nodes[at].founders = Some(founders),
            Output::Send { to, frame } => {
                let Some(frame) = self.altered_frame(at, to, frame) else { return };
                let out = self.nodes[at].peers.get(&to).and_then(|peer| peer.out);
                if let Some(conn) = out {
                    self.transmit(Actor::Node(at), conn, Item::Frame(Box::new(frame)));
                }
            }
            Output::Reply { client: CLIENT, number, answer } => {
                self.records_answered(number, &answer);
            }
            Output::Reply { client, number, answer } => self.serve(at, |voter, replica, now| {
                voter.answered(replica, (client, number), answer, now.moment);
            }),
            Output::Publish(changes) => self.publish(at, &changes),
            Output::Role { role, term, leader } => {
                self.trace.note(&[3, self.now, at as u64, role as u64, term]);
                self.trace.line(self.now, || {
                    format!("n{} is {role:?} in term {term} (leader {leader:?})", at + 1)
                });
                let (node, now) = (&self.nodes[at], self.now);
                if role == RaftRole::Leader {
                    self.law.node_leads(now, node, term);
                    // Of other bugs, what follows from them is looked for.
                    if self.mutant.is_none_or(|it| it == Mutant::VotesCountedEarly) {
                        self.law.node_won(now, node, term);
                    }
                }
                let led = std::mem::replace(&mut self.nodes[at].leads, role == RaftRole::Leader);
                if led && role != RaftRole::Leader && self.mutated(Mutant::DeposedExpires) {
                    self.expire_as_deposed(at);
                }
            }
            Output::HandedOver => self.node_ends(at),
            Output::Stop { why, .. } => self.nodes[at].stop = Some(why),
        }
    }

    /// What a shell with a bug does with a frame instead of sending it.
    fn altered_frame(&mut self, at: usize, to: NodeId, mut frame: PeerFrame) -> Option<PeerFrame> {
        match self.mutant {
            Some(Mutant::AnswersFormerStart) => {
                mutant::count_from_one(&mut self.nodes[at], &mut frame);
                if let Some(frame) = mutant::late_answer(&mut self.nodes[at], &frame) {
                    self.give(at, Input::Peer { link: to, frame });
                }
            }
            Some(Mutant::PreVoteOff) => {
                if let Some(grant) = mutant::granted_pre_vote(&frame) {
                    self.give(at, Input::Peer { link: to, frame: grant });
                    return None;
                }
            }
            Some(Mutant::ChecksumsIgnored) if frame.body == PeerBody::Diverged => return None,
            Some(Mutant::ChecksumsIgnored) => frame.checkpoint = None,
            Some(Mutant::StrangersUnanswered) => {
                let members = self.nodes[at].replica.as_ref()?.ledger().members();
                members.get(frame.to)?;
            }
            _ => {}
        }
        Some(frame)
    }

    fn publish(&mut self, at: usize, changes: &[Change]) {
        let members = |change: &Change| {
            matches!(
                change.kind,
                EventKind::MemberAdded { .. }
                    | EventKind::MemberPromoted { .. }
                    | EventKind::MemberRemoved { .. }
            )
        };
        if changes.is_empty() {
            self.law.node_installed(self.now, &self.nodes[at]);
        }
        for change in changes {
            self.new_change(at, change);
        }
        if changes.is_empty() || changes.iter().any(members) {
            self.meet_members(at);
        }
        if !(changes.is_empty() && self.mutated(Mutant::InstallUntold)) {
            self.serve(at, |voter, replica, now| voter.published(replica, changes, now));
        }
        for change in changes {
            if let EventKind::CandidateLeft { election, .. } = &change.kind
                && self.mutated(Mutant::ForgottenUntold)
            {
                self.forget_as_bug(at, election);
            }
        }
    }

    /// A change as this node applied it: perhaps the first to do so.
    fn new_change(&mut self, at: usize, change: &Change) {
        self.trace.note(&[4, self.now, at as u64, change.revision.get()]);
        if !self.law.node_applies(self.now, self.nodes[at].id, change) {
            return;
        }
        if let Some(replica) = &self.nodes[at].replica {
            self.law.records.happened(self.now, replica.ledger(), change);
        }
        self.trace.line(self.now, || format!("n{} first to apply {:?}", at + 1, change));
        match &change.kind {
            EventKind::Elected { election, leader, session, .. } => {
                self.law.granted(self.now, election, leader.token, *session);
                self.evict_unanswered(at, election, *session);
            }
            EventKind::Ended { election, token, reason, .. } => {
                self.check_ended(election, *token, *reason);
            }
            EventKind::Revoked { election, token, .. } if self.mutated(Mutant::EvictionAtOnce) => {
                self.finish_eviction_at_once(at, election, *token);
            }
            _ => {}
        }
    }
}

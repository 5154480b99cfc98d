//! Handles Raft output, and applies committed entries to the ledger.

use tenure_core::{
    NodeId,
    ledger::{self, Command, Event, EventKind, Ledger, MemberChange, Outcome},
};

use super::{Now, Output, Replica, record_entry, snapshots::CHUNKED_SNAPSHOT_VERSION};
use crate::{
    Entry, EntryKind, Membership, PeerBody, ReplicaResponse, Snapshot, StopReason,
    codec::{self, DecodeError},
    proposal::{MemberProposal, Proposal},
    raft::{MembershipChange, Ready},
};

impl Replica {
    pub(super) fn handle_ready(&mut self, ready: Ready, now: Now) {
        if let Some(snapshot) = &ready.install {
            self.unapplied.clear();
            self.install(snapshot, now);
        }
        self.update_role(now);
        // These messages may be sent before the write below is durable. `Consensus` holds back all
        // other messages until `Persisted`.
        for mut message in ready.messages {
            message.set_leader_idle_time(self.leader_contact.elapsed(now.moment));
            if message.snapshot_id().is_some() && self.ledger.version() >= CHUNKED_SNAPSHOT_VERSION
            {
                self.begin_transfer(message, now.moment);
            } else {
                self.send(message.to(), PeerBody::Raft(Box::new(message)), now);
            }
        }
        if let Some(persist) = ready.persist {
            self.disk_latency.on_write_started(persist.number, now.moment);
            self.outputs.push_back(Output::Persist(persist));
        }
        self.unapplied.extend(ready.committed);
        if let Some(leader_state) = &mut self.leader_state {
            for barrier in &ready.barriers {
                if let Some(started_at) = leader_state.read_index.started_at(barrier.ctx) {
                    self.adaptive_timeout.on_quorum_ack(now.moment.since(started_at), now.moment);
                }
                leader_state.confirmed_rounds.push_back((barrier.ctx, barrier.index));
            }
        }
    }

    fn install(&mut self, snapshot: &Snapshot, now: Now) {
        let decoded =
            self.decoded_snapshot.take_if(|(id, _)| *id == (snapshot.index, snapshot.term));
        let ledger = decoded.map(|(_, ledger)| Ok(ledger));
        match ledger.unwrap_or_else(|| codec::decode::<Ledger>(&snapshot.data)) {
            Ok(ledger) => {
                self.ledger = ledger;
                self.verify_checksum(snapshot.index);
                self.sync_membership();
                self.snapshots.reset(snapshot.data.len());
                self.dead_processes.report_all_again(now.moment);
                self.outputs.push_back(Output::Publish(Vec::new()));
                self.stop_if_version_unsupported();
            }
            Err(error) => self.stop_unreadable("snapshot", snapshot.index, &error),
        }
    }

    /// Applies committed entries until the apply budget is used up.
    pub(super) fn apply_committed(&mut self, now: Now) {
        let mut last_applied = None;
        while self.apply_budget > 0 && !self.divergence.is_detected() {
            let Some(entry) = self.unapplied.pop_front() else { break };
            debug_assert!(
                entry.index == last_applied.unwrap_or(self.consensus.applied()) + 1,
                "entries are applied in order, without gaps"
            );
            let revision_before = self.ledger.revision().get();
            self.apply(&entry, now);
            record_entry(&mut self.ledger, &entry);
            self.verify_checksum(entry.index);
            let changes = self.ledger.revision().get() - revision_before;
            self.apply_budget = self.apply_budget.saturating_sub(1 + changes);
            last_applied = Some(entry.index);
            if let Some(leader_state) = &mut self.leader_state {
                // Entries of earlier terms show when the quorum was last available.
                if let Some(outage) =
                    leader_state.outage.as_mut().filter(|_| !leader_state.has_applied_own_term)
                {
                    outage.since = outage.since.max(self.ledger.last_timestamp());
                }
                leader_state.has_applied_own_term |= entry.term == self.raft_state.term;
            }
        }
        if let Some(last_applied) = last_applied {
            self.consensus.applied_to(last_applied);
        }
    }

    fn apply(&mut self, entry: &Entry, now: Now) {
        self.snapshots.on_entry_applied();
        match entry.kind {
            // A new quorum leader's first entry.
            EntryKind::Command if entry.data.is_empty() => {}
            EntryKind::Command => match codec::decode::<Proposal>(&entry.data) {
                Ok(proposal) => {
                    let Proposal { request, at, command } = proposal;
                    let applied = self.ledger.apply(request, at, command);
                    self.publish(applied.events, now);
                    self.respond(request, &applied.outcome);
                }
                Err(error) => self.stop_unreadable("entry", entry.index, &error),
            },
            EntryKind::Membership => match codec::decode::<MemberProposal>(&entry.data) {
                Ok(proposal) => self.apply_member(proposal, now),
                Err(error) => self.stop_unreadable("entry", entry.index, &error),
            },
        }
    }

    fn apply_member(&mut self, proposal: MemberProposal, now: Now) {
        let MemberProposal { request, at, change } = proposal;
        let raft_change = match change {
            MemberChange::Add { id, .. } | MemberChange::Enrol { id } => {
                Some(MembershipChange::AddLearner(id))
            }
            MemberChange::Promote { id, .. } => Some(MembershipChange::AddVoter(id)),
            MemberChange::Demote { id } => Some(MembershipChange::DropVote(id)),
            MemberChange::Remove { id } => Some(MembershipChange::Remove(id)),
            MemberChange::Seen { .. }
            | MemberChange::Locate { .. }
            | MemberChange::Raise { .. } => None,
        };
        let applied = self.ledger.apply(request, at, Command::Member(change));
        let is_refused = matches!(applied.outcome, Outcome::Refused(_));
        self.consensus.apply_membership(raft_change.filter(|_| !is_refused));
        self.sync_membership();
        self.on_member_changed();
        self.publish(applied.events, now);
        self.respond(request, &applied.outcome);
    }

    fn respond(&mut self, request: Option<tenure_core::RequestId>, outcome: &Outcome) {
        for waiter in request.map(|id| self.requests.take(id)).unwrap_or_default() {
            self.reply(waiter, ReplicaResponse::Outcome(outcome.clone()));
        }
    }

    fn publish(&mut self, events: Vec<Event>, now: Now) {
        if events.is_empty() {
            return;
        }
        for event in &events {
            if let Some(leader_state) = &mut self.leader_state {
                leader_state.timers.on_event(&self.ledger, event, now.moment);
            }
            match &event.kind {
                // The process may have died in the meantime.
                EventKind::SessionOpened { session, .. } => {
                    self.dead_processes.on_session_opened(session.process);
                }
                EventKind::MemberRemoved { id, name } if *id == self.config.id => {
                    self.outputs.push_back(Output::Stop {
                        why: StopReason::Removed(name.clone()),
                        outside: true,
                    });
                }
                EventKind::VersionRaised { .. } => self.stop_if_version_unsupported(),
                _ => {}
            }
        }
        self.outputs.push_back(Output::Publish(events));
    }

    pub(super) fn sync_membership(&mut self) {
        let membership = self.consensus.membership();
        self.mesh.set_members(&membership.voters, &membership.learners);
        self.voters = membership.voters;
    }

    pub(super) fn stop_unreadable(&mut self, kind: &str, index: u64, error: &DecodeError) {
        let reason = format!(
            "the {kind} at index {index} of the committed log cannot be read: {error}. Continuing \
             would make this node differ from the others"
        );
        self.outputs.push_back(Output::Stop { why: reason.into(), outside: false });
    }
}

/// Derives the Raft membership from the ledger's members.
pub(super) fn membership_of(ledger: &Ledger) -> Option<Membership> {
    let ids_with_role = |role: ledger::Role| -> Vec<NodeId> {
        let members = ledger.members().iter();
        members.filter(|(_, member)| member.role == role).map(|(id, _)| id).collect()
    };
    let membership = Membership {
        voters: ids_with_role(ledger::Role::Voter),
        learners: ids_with_role(ledger::Role::Learner),
    };
    (!membership.voters.is_empty()).then_some(membership)
}

//! From the log into the ledger, and out to disk, peers and clients.

use tenure_core::{
    NodeId,
    ledger::{self, Command, Event, EventKind, Ledger, MemberChange, Outcome},
};

use super::{Now, Output, Replica, record_entry, snapshots::PIECES};
use crate::{
    Answer, Entry, EntryKind, Membership, PeerBody, Snapshot,
    codec::{self, DecodeError},
    proposal::{MemberProposal, Proposal},
    raft::{MembershipChange, Ready},
    status::removed,
};

impl Replica {
    /// Carries out what the Raft library has ready.
    pub(super) fn carry_out(&mut self, ready: Ready, now: Now) {
        if let Some(snapshot) = &ready.install {
            self.to_apply.clear();
            self.install(snapshot, now);
        }
        self.note_role(now);
        // These may leave before the write below is durable; what may not is held back inside
        // the consensus until `Persisted`.
        for mut message in ready.messages {
            message.say_silence(self.silence.length(now.moment));
            if message.snapshot_id().is_some() && self.ledger.version() >= PIECES {
                self.begin_transfer(message, now.moment);
            } else {
                self.send(message.to(), PeerBody::Raft(Box::new(message)), now);
            }
        }
        if let Some(persist) = ready.persist {
            self.outputs.push_back(Output::Persist(persist));
        }
        self.to_apply.extend(ready.committed);
        if let Some(leading) = &mut self.leading {
            for barrier in &ready.barriers {
                if let Some(begun) = leading.read_index.begun_at(barrier.ctx) {
                    self.adaptive_timeout.answered(now.moment.since(begun), now.moment);
                }
                leading.confirmed.push_back((barrier.ctx, barrier.index));
            }
        }
    }

    fn install(&mut self, snapshot: &Snapshot, now: Now) {
        let opened = self.opened.take_if(|(id, _)| *id == (snapshot.index, snapshot.term));
        let ledger = opened.map(|(_, ledger)| Ok(ledger));
        match ledger.unwrap_or_else(|| codec::decode::<Ledger>(&snapshot.data)) {
            Ok(ledger) => {
                self.ledger = ledger;
                self.verify(snapshot.index);
                self.members_changed();
                self.snapshots.restored(snapshot.data.len());
                self.dead.begin_again(now.moment);
                self.outputs.push_back(Output::Publish(Vec::new()));
                self.stop_if_unfit();
            }
            Err(error) => self.stop_unreadable("snapshot", snapshot.index, &error),
        }
    }

    /// Applies what is committed, as long as there is room for more changes.
    pub(super) fn apply_some(&mut self, now: Now) {
        let mut last = None;
        while self.room > 0 && !self.divergence.is_detected() {
            let Some(entry) = self.to_apply.pop_front() else { break };
            let before = self.ledger.revision().get();
            self.apply(&entry, now);
            record_entry(&mut self.ledger, &entry);
            self.verify(entry.index);
            let changes = self.ledger.revision().get() - before;
            self.room = self.room.saturating_sub(1 + changes);
            last = Some(entry.index);
            if let Some(leading) = &mut self.leading {
                // The entries of earlier terms show until when a quorum worked.
                if let Some(outage) = leading.outage.as_mut().filter(|_| !leading.up_to_date) {
                    outage.since = outage.since.max(self.ledger.last_timestamp());
                }
                leading.up_to_date |= entry.term == self.standing.term;
            }
        }
        if let Some(last) = last {
            self.consensus.applied_to(last);
        }
    }

    fn apply(&mut self, entry: &Entry, now: Now) {
        self.snapshots.applied_one();
        match entry.kind {
            // A new quorum leader's first entry.
            EntryKind::Command if entry.data.is_empty() => {}
            EntryKind::Command => match codec::decode::<Proposal>(&entry.data) {
                Ok(proposal) => {
                    let Proposal { request, at, command } = proposal;
                    let applied = self.ledger.apply(request, at, command);
                    self.publish(applied.events, now);
                    self.answer(request, &applied.outcome);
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
        let refused = matches!(applied.outcome, Outcome::Refused(_));
        self.consensus.apply_membership(raft_change.filter(|_| !refused));
        self.members_changed();
        self.note_member();
        self.publish(applied.events, now);
        self.answer(request, &applied.outcome);
    }

    fn answer(&mut self, request: Option<tenure_core::RequestId>, outcome: &Outcome) {
        for waiter in request.map(|id| self.requests.take(id)).unwrap_or_default() {
            self.reply(waiter, Answer::Outcome(outcome.clone()));
        }
    }

    fn publish(&mut self, events: Vec<Event>, now: Now) {
        if events.is_empty() {
            return;
        }
        for event in &events {
            if let Some(leading) = &mut self.leading {
                leading.clocks.applied(&self.ledger, event, now.moment);
            }
            match &event.kind {
                // Perhaps by a process that is dead by now.
                EventKind::SessionOpened { session, .. } => self.dead.opened(session.process),
                EventKind::MemberRemoved { id, name } if *id == self.config.id => {
                    self.outputs.push_back(Output::Stop { why: removed(name), outside: true });
                }
                EventKind::VersionRaised { .. } => self.stop_if_unfit(),
                _ => {}
            }
        }
        self.outputs.push_back(Output::Publish(events));
    }

    pub(super) fn members_changed(&mut self) {
        let membership = self.consensus.membership();
        self.mesh.set_members(&membership.voters, &membership.learners);
        self.voters = membership.voters;
    }

    pub(super) fn stop_unreadable(&mut self, what: &str, index: u64, error: &DecodeError) {
        let why = format!(
            "the {what} at index {index} of the committed log cannot be read: {error}. Going on \
             would make this node differ from the others"
        );
        self.outputs.push_back(Output::Stop { why, outside: false });
    }
}

/// The Raft membership that a ledger's members stand for.
pub(super) fn membership_of(ledger: &Ledger) -> Option<Membership> {
    let of_role = |role: ledger::Role| -> Vec<NodeId> {
        let members = ledger.members().iter();
        members.filter(|(_, member)| member.role == role).map(|(id, _)| id).collect()
    };
    let membership = Membership {
        voters: of_role(ledger::Role::Voter),
        learners: of_role(ledger::Role::Learner),
    };
    (!membership.voters.is_empty()).then_some(membership)
}

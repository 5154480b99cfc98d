//! Commands sent by an operator.

use core::time::Duration;

use super::{Applier, CommandResult};
use crate::{
    CandidateId, ElectionName, Token,
    ledger::{Candidate, Election, EndReason, EventKind, Handover, Outcome, Revocation, Tenure},
};

impl Applier<'_> {
    pub(super) fn request_handover(
        &mut self,
        name: &ElectionName,
        successor_id: Option<CandidateId>,
        if_token: Option<Token>,
    ) -> CommandResult {
        let (session, token) = self.require_tenure(name, if_token)?;
        self.require_successor(session, name, successor_id.as_ref())?;
        let handover = Some(Handover { to: successor_id.clone() });
        let election = self.election(name)?;
        if let Some(tenure) = election.tenure.as_mut().filter(|t| t.handover != handover) {
            tenure.handover = handover;
            self.emit(EventKind::HandoverAsked { election: name.clone(), token, to: successor_id });
        }
        Ok(Outcome::Asked { token })
    }

    pub(super) fn preempt(
        &mut self,
        name: &ElectionName,
        candidate: &CandidateId,
    ) -> CommandResult {
        let (session, token) = self.require_tenure(name, None)?;
        self.require_successor(session, name, Some(candidate))?;
        let election = self.election(name)?;
        let priority = |entry: Option<&Candidate>| entry.map(|entry| entry.precedence.priority);
        let has_higher_priority =
            priority(election.candidate_named(candidate)) > priority(election.candidate(session));
        let handover_pending = election.tenure.as_ref().is_some_and(|t| t.handover.is_some());
        if has_higher_priority && !handover_pending {
            self.request_handover(name, Some(candidate.clone()), Some(token))
        } else {
            Ok(Outcome::Done)
        }
    }

    pub(super) fn cancel_handover(&mut self, name: &ElectionName) -> CommandResult {
        let election = self.election(name)?;
        let cancelled_token =
            election.tenure.as_mut().and_then(|t| t.handover.take().map(|_| t.token));
        if let Some(token) = cancelled_token {
            self.emit(EventKind::HandoverCancelled { election: name.clone(), token });
        }
        Ok(Outcome::Done)
    }

    pub(super) fn evict(
        &mut self,
        name: &ElectionName,
        if_token: Option<Token>,
        ban: Option<Duration>,
    ) -> CommandResult {
        let (_, token) = self.require_tenure(name, if_token)?;
        let election = self.election(name)?;
        let tenure = election.tenure.as_mut();
        // Repeating an eviction changes nothing, but a ban may be added to it.
        let would_change =
            |t: &&mut Tenure| t.revoked.as_ref().is_none_or(|r| ban.is_some() && r.ban != ban);
        if let Some(tenure) = tenure.filter(would_change) {
            tenure.revoked = Some(Revocation { ban });
            let candidate = tenure.candidate.clone();
            self.emit(EventKind::Revoked { election: name.clone(), candidate, token });
        }
        Ok(Outcome::Asked { token })
    }

    pub(super) fn finish_eviction(&mut self, name: &ElectionName, token: Token) {
        let tenure = self.ledger.elections.get(name).and_then(Election::tenure);
        let revoked_tenure =
            tenure.filter(|tenure| tenure.token == token && tenure.revoked.is_some());
        let Some(session) = revoked_tenure.map(|tenure| tenure.session) else { return };
        let now = self.ledger.now;
        let successor = self.end_tenure(session, name, EndReason::Evicted, now);
        debug_assert!(successor.is_some(), "the session holds the revoked tenure");
        self.elect_if_vacant(name, successor.flatten().as_ref(), None);
    }

    pub(super) fn lift_ban(&mut self, name: &ElectionName, candidate: &CandidateId) {
        let Some(election) = self.ledger.elections.get_mut(name) else { return };
        let ban_count = election.bans.len();
        election.bans.retain(|ban| ban.candidate != *candidate);
        if election.bans.len() != ban_count {
            let candidate = candidate.clone();
            self.emit(EventKind::BanLifted { election: name.clone(), candidate });
            self.update_idle(name);
        }
    }

    pub(super) fn pause(&mut self, name: &ElectionName) -> CommandResult {
        let election = self.election(name)?;
        if !election.paused {
            election.paused = true;
            self.emit(EventKind::Paused { election: name.clone() });
            self.update_idle(name);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn resume(&mut self, name: &ElectionName) -> CommandResult {
        let election = self.election(name)?;
        if election.paused {
            election.paused = false;
            self.emit(EventKind::Resumed { election: name.clone() });
            self.elect_if_vacant(name, None, None);
            self.update_idle(name);
        }
        Ok(Outcome::Done)
    }
}

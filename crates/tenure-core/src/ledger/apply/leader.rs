//! Commands sent by the leader.

use super::{Applier, CommandResult};
use crate::{
    CandidateId, ElectionName, SessionId, Token, Value,
    ledger::{EndReason, EventKind, Outcome, Refusal, Tenure},
    slot::Slot,
};

impl Applier<'_> {
    pub(super) fn resign(
        &mut self,
        session: SessionId,
        name: &ElectionName,
        token: Token,
    ) -> CommandResult {
        match self.require_leader(session, name, token) {
            Ok(()) => {}
            Err(refusal) => {
                let past = self.ledger.elections.get(name).and_then(|e| e.past_tenure(token));
                let has_already_left = past.is_some_and(|past| {
                    matches!(past.reason, EndReason::Resigned | EndReason::Evicted)
                });
                return if has_already_left { Ok(Outcome::Done) } else { Err(refusal) };
            }
        }
        let now = self.ledger.now;
        let reason = self.end_reason(session, name, EndReason::Resigned);
        let successor = self.end_tenure(session, name, reason, now);
        debug_assert!(successor.is_some(), "`require_leader` found the tenure");
        self.remove_candidate(session, name);
        self.elect_if_vacant(name, successor.flatten().as_ref(), None);
        Ok(Outcome::Done)
    }

    pub(super) fn transfer(
        &mut self,
        session: SessionId,
        name: &ElectionName,
        token: Token,
        successor_id: &CandidateId,
    ) -> CommandResult {
        self.require_leader(session, name, token)?;
        self.require_successor(session, name, Some(successor_id))?;
        let now = self.ledger.now;
        let reason = self.end_reason(session, name, EndReason::Transferred);
        self.end_tenure(session, name, reason, now);
        self.requeue(session, name);
        self.elect_if_vacant(name, Some(successor_id), Some(session));
        Ok(Outcome::Done)
    }

    pub(super) fn yield_tenure(
        &mut self,
        session: SessionId,
        name: &ElectionName,
        token: Token,
    ) -> CommandResult {
        self.require_leader(session, name, token)?;
        let must_yield = |tenure: &Tenure| tenure.handover.is_some() || tenure.revoked.is_some();
        if !self.tenure_of(session, name).is_some_and(must_yield) {
            return Err(Refusal::NothingReserved { election: name.clone() });
        }
        let now = self.ledger.now;
        let reason = self.end_reason(session, name, EndReason::Transferred);
        let successor = self.end_tenure(session, name, reason, now);
        debug_assert!(successor.is_some(), "`require_leader` found the tenure");
        self.requeue(session, name);
        self.elect_if_vacant(name, successor.flatten().as_ref(), Some(session));
        Ok(Outcome::Done)
    }

    pub(super) fn proclaim(
        &mut self,
        session: SessionId,
        name: &ElectionName,
        token: Token,
        value: Value,
    ) -> CommandResult {
        self.require_leader(session, name, token)?;
        let election = self.election(name)?;
        let candidate = election.candidates.iter_mut().find(|c| c.session == session);
        if let Some(candidate) = candidate.filter(|candidate| candidate.value != value) {
            candidate.value = value.clone();
            self.emit(EventKind::Proclaimed { election: name.clone(), token, value });
        }
        Ok(Outcome::Done)
    }

    pub(super) fn claim_slot(
        &mut self,
        name: &ElectionName,
        token: Token,
        slot: Value,
    ) -> CommandResult {
        let election = self.election(name)?;
        let current_token = election.token();
        // A former leader that retries still gets the slot that it claimed.
        let requested = Slot { election: name.clone(), name: slot, token };
        if current_token != Some(token)
            && election.slot.as_ref() != Some(&(requested.name.clone(), token))
        {
            return Err(Refusal::NotLeader {
                election: name.clone(),
                given: token,
                current: current_token,
            });
        }
        let recorded = election.slot.take();
        let recorded = recorded.map(|(name, token)| Slot { name, token, ..requested.clone() });
        let Slot { name: slot, token, .. } = requested.after(recorded);
        election.slot = Some((slot.clone(), token));
        Ok(Outcome::Taken { slot, token })
    }

    /// Returns `reason`, or `Evicted` if the tenure is revoked: any command that ends a revoked
    /// tenure confirms the eviction.
    pub(super) fn end_reason(
        &self,
        session: SessionId,
        name: &ElectionName,
        reason: EndReason,
    ) -> EndReason {
        let is_revoked = |tenure: &Tenure| tenure.revoked.is_some();
        if self.tenure_of(session, name).is_some_and(is_revoked) {
            EndReason::Evicted
        } else {
            reason
        }
    }
}

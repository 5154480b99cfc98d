//! How a contest handles the responses to its own requests.

use alloc::collections::VecDeque;

use super::{Contest, EndKind, State, Transition};
use crate::{
    SessionId, Token,
    candidate::{Action, Notice},
    ledger::{Outcome, Refusal},
};

impl Contest {
    /// Handles a response. `is_lease_valid` is whether the session's deadline is still in the future.
    pub(in crate::candidate) fn on_response(
        &mut self,
        request: u64,
        session: SessionId,
        is_lease_valid: bool,
        outcome: &Outcome,
        actions: &mut VecDeque<Action>,
    ) -> Transition {
        if self.pending_request != Some(request) {
            return Transition::Wait;
        }
        self.pending_request = None;
        match self.state {
            State::Joining { leaving: false } => {
                self.on_campaign_response(session, is_lease_valid, outcome, actions)
            }
            State::Joining { leaving: true } => self.on_cancelled_campaign_response(outcome),
            State::Stopping { .. } => self.on_end_response(outcome),
            _ => Transition::Wait,
        }
    }

    fn on_campaign_response(
        &mut self,
        session: SessionId,
        is_lease_valid: bool,
        outcome: &Outcome,
        actions: &mut VecDeque<Action>,
    ) -> Transition {
        if let Outcome::Leading { token } = *outcome
            && (self.response_may_be_stale || !is_lease_valid)
            && self.late_grant.replace(token) == Some(token)
        {
            // The lease keeps expiring before the response arrives, yet its renewals block all other
            // candidates.
            return self.give_back(token);
        }
        self.state = State::Waiting;
        let election = self.election.clone();
        match outcome {
            Outcome::Waiting { .. } | Outcome::Leading { .. } if self.response_may_be_stale => {
                self.rejoin()
            }
            Outcome::Leading { token } => {
                self.joined_as_leader(session, *token, is_lease_valid, actions)
            }
            Outcome::Waiting { position } => {
                actions.push_back(Action::Tell(Notice::Waiting { election, position: *position }));
                let update = self.latest_update.as_ref();
                match update.and_then(|update| update.token_of(session)) {
                    Some(token) if token > self.last_token => {
                        self.reconcile(session, is_lease_valid, actions)
                    }
                    _ => Transition::Wait,
                }
            }
            Outcome::Refused(refusal) => {
                let refusal = refusal.clone();
                actions.push_back(Action::Tell(Notice::Refused { election, refusal }));
                Transition::Forget
            }
            Outcome::Done
            | Outcome::Asked { .. }
            | Outcome::Taken { .. }
            | Outcome::Member { .. }
            | Outcome::Transacted(_)
            | Outcome::NotTransacted(_) => Transition::Wait,
        }
    }

    fn joined_as_leader(
        &mut self,
        session: SessionId,
        token: Token,
        is_lease_valid: bool,
        actions: &mut VecDeque<Action>,
    ) -> Transition {
        let newer_update =
            self.latest_update.as_ref().filter(|update| update.revision.get() > token.get());
        let has_ended = newer_update.is_some_and(|update| update.holder != Some((session, token)));
        if has_ended || token <= self.last_token {
            // The response is stale, or the store still has a tenure that this process gave up. No
            // work runs under it.
            return self.give_back(token);
        }
        if newer_update.is_some() {
            return self.reconcile(session, is_lease_valid, actions);
        }
        self.on_grant(token, is_lease_valid, actions)
    }

    /// Handles a campaign response that arrived after the application resigned. No work ran.
    fn on_cancelled_campaign_response(&mut self, outcome: &Outcome) -> Transition {
        match *outcome {
            Outcome::Leading { token } => {
                self.last_token = self.last_token.max(token);
                self.state = State::Stopping { token: Some(token), ending: EndKind::Resign };
                Transition::End(EndKind::Resign)
            }
            Outcome::Refused(_) => Transition::Leave,
            _ => Transition::End(EndKind::Resign),
        }
    }

    /// Handles the response to a resignation, withdrawal or handover.
    fn on_end_response(&mut self, outcome: &Outcome) -> Transition {
        let State::Stopping { token, ending } = &mut self.state else {
            debug_assert!(false, "the caller matched the state");
            return Transition::Wait;
        };
        let had_tenure = token.is_some();
        match (outcome, &ending) {
            // The withdrawal raced with a grant: release the unused tenure.
            (Outcome::Refused(Refusal::Leads { token: granted_token, .. }), _) => {
                self.last_token = self.last_token.max(*granted_token);
                *token = Some(*granted_token);
                Transition::End(EndKind::Resign)
            }
            // The tenure ended in another way, which may have left the candidate queued.
            (Outcome::Refused(Refusal::NotLeader { .. }), EndKind::Resign) if had_tenure => {
                *token = None;
                Transition::End(EndKind::Resign)
            }
            (_, EndKind::Resign) => Transition::Leave,
            (Outcome::Refused(Refusal::NotLeader { .. }), _) => self.rejoin(),
            // The work has stopped, so keeping the tenure would block all other candidates.
            (Outcome::Refused(_), EndKind::Transfer(_) | EndKind::Yield) => {
                Transition::End(EndKind::Requeue)
            }
            // A handover leaves the candidate queued unless it was evicted meanwhile. Rejoin in
            // either case: a repeated campaign is a no-op.
            _ => self.rejoin(),
        }
    }
}

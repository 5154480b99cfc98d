//! A contest: a contender's state in one election.
//!
//! A contest sends nothing else until its campaign is answered, so a withdrawal can never overtake
//! the campaign that it cancels. **Invariant:** a tenure that this process gave up, or that was
//! reported as ended or revoked, is never resumed, whatever arrives late: tokens up to the last one
//! seen are not accepted again.
//!
//! **Invariant:** no grant is accepted while the campaign is unanswered. A lagging node can report a
//! tenure that began and ended without this process knowing. The response follows the election's
//! current state, which supersedes such a report.
//!
//! [`Action::Tell`] notifies the application.

mod responses;

use alloc::collections::VecDeque;

use super::{Action, HolderStatus, Loss, Notice, Phase};
use crate::{
    CandidateId, ElectionName, SessionId, Token, Value,
    ledger::{Command, Precedence},
};

/// How this process voluntarily ends a tenure or campaign.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EndKind {
    /// Resign and leave the election.
    Resign,
    /// Resign and rejoin at the end of the queue.
    Requeue,
    /// Hand over to a candidate and stay in the queue.
    Transfer(CandidateId),
    /// Yield to a handover request and stay in the queue.
    Yield,
    /// Confirm an eviction. The store removes this process from the queue.
    Confirm,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    /// The campaign has not been sent yet.
    Idle,
    /// The campaign is pending. `leaving` is set if the application has resigned since.
    Joining {
        leaving: bool,
    },
    Waiting,
    /// Resuming a tenure that was granted to another contender. Its work may be running.
    Resuming {
        token: Token,
    },
    Leading {
        token: Token,
        handover_requested: bool,
    },
    Stopping {
        token: Option<Token>,
        ending: EndKind,
    },
    /// Evicted: the work must stop before the eviction is confirmed to the store.
    Revoked {
        token: Token,
    },
    /// The application has not yet reported that its work has stopped.
    Lost,
}

/// What the contender does next for a contest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Transition {
    Wait,
    /// The grant arrived after local expiry: renew now to learn whether it still holds.
    RenewNow,
    /// The candidate has left, as the application requested.
    Leave,
    /// The candidate was removed, and the application has been notified.
    Forget,
    Rejoin,
    End(EndKind),
}

#[derive(Debug, Clone)]
pub(super) struct Contest {
    election: ElectionName,
    candidate: CandidateId,
    value: Value,
    precedence: Precedence,
    state: State,
    /// The latest request. Responses to earlier ones are ignored.
    pending_request: Option<u64>,
    /// This session accepts no new grant with a token up to this one.
    last_token: Token,
    /// The latest update from the store. It may be newer than a response that arrives after it.
    latest_update: Option<HolderStatus>,
    /// Since the campaign was sent, the lease has expired and recovered, or a whole tenure has passed.
    /// The candidate may no longer be queued, whatever the response says.
    response_may_be_stale: bool,
    /// The last grant whose response came too late to be accepted.
    late_grant: Option<Token>,
    /// The last notification predates a change of leader that this contest has seen.
    is_store_behind: bool,
}

impl Contest {
    pub(super) fn new(
        election: ElectionName,
        candidate: CandidateId,
        value: Value,
        precedence: Precedence,
        last_token: Token,
    ) -> Self {
        Self {
            election,
            candidate,
            value,
            precedence,
            state: State::Idle,
            pending_request: None,
            last_token,
            latest_update: None,
            response_may_be_stale: false,
            late_grant: None,
            is_store_behind: false,
        }
    }

    /// Resumes the tenure with the last known token.
    pub(super) fn resuming(self) -> Self {
        Self { state: State::Resuming { token: self.last_token }, ..self }
    }

    pub(super) fn phase(&self) -> Phase {
        match self.state {
            State::Idle => Phase::Observing,
            State::Joining { leaving: false } | State::Waiting => Phase::Waiting,
            State::Leading { .. } => Phase::Leading,
            State::Joining { leaving: true } | State::Stopping { .. } => Phase::Stopping,
            State::Resuming { .. } | State::Revoked { .. } | State::Lost => Phase::Lost,
        }
    }

    pub(super) fn last_token(&self) -> Token {
        self.last_token
    }

    /// Whether no application work runs under a tenure of this contest.
    pub(super) fn is_stopped(&self) -> bool {
        !matches!(self.phase(), Phase::Leading | Phase::Lost)
    }

    /// Whether the application has asked to leave the election.
    pub(super) fn is_leaving(&self) -> bool {
        let resigning = matches!(self.state, State::Stopping { ending: EndKind::Resign, .. });
        resigning || self.state == State::Joining { leaving: true }
    }

    /// From now on, only the response to this request is accepted.
    pub(super) fn set_pending_request(&mut self, request: u64) {
        self.pending_request = Some(request);
    }

    // Commands

    pub(super) fn join(&mut self, session: SessionId) -> Option<Command> {
        if self.state != State::Idle {
            return None;
        }
        self.state = State::Joining { leaving: false };
        self.response_may_be_stale = false;
        Some(Command::Campaign {
            session,
            election: self.election.clone(),
            candidate: self.candidate.clone(),
            value: self.value.clone(),
            precedence: self.precedence,
        })
    }

    pub(super) fn end(&mut self, session: SessionId, ending: EndKind) -> Command {
        debug_assert!(
            !matches!(self.state, State::Joining { .. }) || self.pending_request.is_none(),
            "a withdrawal never overtakes the campaign that it cancels"
        );
        let election = self.election.clone();
        let token = match self.state {
            State::Resuming { token } | State::Leading { token, .. } | State::Revoked { token } => {
                Some(token)
            }
            State::Stopping { token, .. } => token,
            State::Idle | State::Joining { .. } | State::Waiting | State::Lost => None,
        };
        self.state = State::Stopping { token, ending: ending.clone() };
        let Some(token) = token else { return Command::Withdraw { session, election } };
        match ending {
            EndKind::Resign | EndKind::Requeue => Command::Resign { session, election, token },
            EndKind::Transfer(successor) => {
                Command::Transfer { session, election, token, to: successor }
            }
            EndKind::Yield | EndKind::Confirm => Command::Yield { session, election, token },
        }
    }

    // Application requests

    /// The application leaves the election. Its work has stopped.
    pub(super) fn resign(&mut self) -> Transition {
        match &mut self.state {
            State::Idle => Transition::Leave,
            State::Joining { leaving } => {
                *leaving = true;
                Transition::Wait
            }
            State::Stopping { ending: EndKind::Resign, .. } => Transition::Wait,
            State::Waiting
            | State::Resuming { .. }
            | State::Leading { .. }
            | State::Stopping { .. }
            | State::Revoked { .. }
            | State::Lost => Transition::End(EndKind::Resign),
        }
    }

    /// The application wants to hand over, and its work has stopped.
    pub(super) fn transfer(&mut self, successor: CandidateId) -> Transition {
        match self.state {
            State::Resuming { .. } | State::Leading { .. } => {
                Transition::End(EndKind::Transfer(successor))
            }
            // Too late for a handover, but the work has stopped.
            _ => self.work_stopped(),
        }
    }

    /// The application's work has stopped.
    pub(super) fn work_stopped(&mut self) -> Transition {
        match self.state {
            State::Leading { handover_requested: true, .. } => Transition::End(EndKind::Yield),
            State::Revoked { .. } => Transition::End(EndKind::Confirm),
            State::Lost => self.rejoin(),
            _ => Transition::Wait,
        }
    }

    // Store events

    /// Resigns a tenure under which no work runs, and rejoins.
    fn give_back(&mut self, token: Token) -> Transition {
        self.last_token = self.last_token.max(token);
        self.state = State::Stopping { token: Some(token), ending: EndKind::Requeue };
        Transition::End(EndKind::Requeue)
    }

    fn on_grant(
        &mut self,
        token: Token,
        is_lease_valid: bool,
        actions: &mut VecDeque<Action>,
    ) -> Transition {
        debug_assert!(
            token > self.last_token || self.state == State::Resuming { token },
            "a tenure that has ended is never resumed"
        );
        // A grant that arrives after the lease expired does not make this process the leader.
        if !is_lease_valid {
            return Transition::RenewNow;
        }
        self.last_token = token;
        self.state = State::Leading { token, handover_requested: false };
        actions.push_back(Action::Tell(Notice::Elected { election: self.election.clone(), token }));
        Transition::Wait
    }

    /// Handles an update. `is_lease_valid` is whether the session's deadline is still in the future.
    pub(super) fn on_update(
        &mut self,
        session: SessionId,
        is_lease_valid: bool,
        update: &HolderStatus,
        actions: &mut VecDeque<Action>,
    ) -> Transition {
        if self
            .latest_update
            .as_ref()
            .is_some_and(|latest_update| latest_update.revision > update.revision)
        {
            return Transition::Wait;
        }
        let previous = self.latest_update.replace(update.clone());
        let unaccepted_token = previous
            .and_then(|previous| previous.token_of(session))
            .filter(|token| *token > self.last_token);
        if matches!(self.state, State::Joining { .. })
            && unaccepted_token.is_some()
            && update.token_of(session).is_none()
        {
            self.response_may_be_stale = true;
        }
        self.reconcile(session, is_lease_valid, actions)
    }

    /// Records and returns whether a notification predates a known change of leader. Revisions alone
    /// cannot tell, because contenders are not notified of other changes.
    pub(super) fn check_notification(&mut self, status: &HolderStatus) -> bool {
        let predates_grant =
            self.phase() == Phase::Leading && status.revision.get() < self.last_token.get();
        let is_newer =
            |seen: &HolderStatus| seen.revision > status.revision && seen.holder != status.holder;
        self.is_store_behind = predates_grant || self.latest_update.as_ref().is_some_and(is_newer);
        self.is_store_behind
    }

    /// Whether a notification is missing. The store owes none to a candidate that is not queued.
    /// One whose lease has expired may have been elected and evicted without knowing.
    pub(super) fn is_store_behind(&self, is_lease_valid: bool) -> bool {
        match self.state {
            State::Waiting => self.is_store_behind && is_lease_valid,
            State::Resuming { .. } | State::Leading { .. } => self.is_store_behind,
            _ => false,
        }
    }

    /// The lease is valid again after local expiry. No work ran, but the store may have elected
    /// this process and removed it from the queue meanwhile. Campaign again, which is a no-op if it
    /// is still queued.
    pub(super) fn on_session_recovered(
        &mut self,
        session: SessionId,
        actions: &mut VecDeque<Action>,
    ) -> Transition {
        match self.state {
            State::Resuming { .. } => self.reconcile(session, true, actions),
            State::Waiting => self.rejoin(),
            State::Joining { .. } => {
                self.response_may_be_stale = true;
                Transition::Wait
            }
            _ => Transition::Wait,
        }
    }

    /// Reconciles the state with the latest update from the store.
    fn reconcile(
        &mut self,
        session: SessionId,
        is_lease_valid: bool,
        actions: &mut VecDeque<Action>,
    ) -> Transition {
        let Some(update) = self.latest_update.clone() else { return Transition::Wait };
        let own_token = update.token_of(session);
        if self.state == State::Waiting
            && let Some(token) = own_token.filter(|token| *token > self.last_token)
        {
            if update.revoked {
                // No work has started yet, so the eviction can be confirmed immediately.
                self.last_token = token;
                self.state = State::Revoked { token };
                return Transition::End(EndKind::Confirm);
            }
            let transition = self.on_grant(token, is_lease_valid, actions);
            if transition != Transition::Wait {
                return transition;
            }
        }
        if self.state == State::Waiting
            && let Some(token) = own_token.filter(|token| *token <= self.last_token)
        {
            // The store rolled back to before this tenure was given up. No work runs under the
            // tenure, and no other candidate is elected while its lease is renewed.
            return self.give_back(token);
        }
        if let State::Resuming { token } = self.state
            && update.revision.get() >= token.get()
        {
            if own_token != Some(token) || update.revoked {
                self.reconcile_tenure(token, false, own_token, &update, actions);
            } else if is_lease_valid {
                self.on_grant(token, is_lease_valid, actions);
            }
        }
        if let State::Leading { token, handover_requested } = self.state
            // Ignore updates that are older than the grant.
            && update.revision.get() >= token.get()
        {
            self.reconcile_tenure(token, handover_requested, own_token, &update, actions);
        }
        Transition::Wait
    }

    fn reconcile_tenure(
        &mut self,
        token: Token,
        handover_requested: bool,
        own_token: Option<Token>,
        update: &HolderStatus,
        actions: &mut VecDeque<Action>,
    ) {
        let election = self.election.clone();
        let notice = if own_token != Some(token) {
            self.state = State::Lost;
            Notice::Lost { election, token, loss: Loss::Ended }
        } else if update.revoked {
            self.state = State::Revoked { token };
            Notice::Lost { election, token, loss: Loss::Evicted }
        } else if update.handover && !handover_requested {
            self.state = State::Leading { token, handover_requested: true };
            Notice::HandoverAsked { election, token }
        } else {
            return;
        };
        actions.push_back(Action::Tell(notice));
    }

    fn rejoin(&mut self) -> Transition {
        debug_assert!(
            self.is_stopped() || self.state == State::Lost,
            "a tenure ends before a rejoin"
        );
        self.state = State::Idle;
        Transition::Rejoin
    }

    /// Handles the loss of the session, and with it of any tenure.
    pub(super) fn on_session_lost(&mut self, loss: Loss) -> Option<Notice> {
        // Late messages for the lost session are recognized by its id, so the state can be reset.
        self.pending_request = None;
        self.last_token = Token::default();
        self.latest_update = None;
        self.is_store_behind = false;
        self.response_may_be_stale = false;
        match core::mem::replace(&mut self.state, State::Idle) {
            State::Resuming { token } | State::Leading { token, .. } => {
                self.state = State::Lost;
                Some(Notice::Lost { election: self.election.clone(), token, loss })
            }
            // The application was already notified, and has not reported that its work has stopped.
            State::Revoked { .. } | State::Lost => {
                self.state = State::Lost;
                None
            }
            State::Idle | State::Joining { .. } | State::Waiting | State::Stopping { .. } => None,
        }
    }
}

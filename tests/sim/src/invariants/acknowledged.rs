//! Acknowledged outcomes are permanent: a successful request stays applied, a refused one never
//! takes effect, and retries get the same response. Nothing is asserted about a request without a
//! response. Source: internals/safety.md; the oracle of openraft's tests-turmoil.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    NodeId, RequestId, Revision, SessionId, Token,
    ledger::{Command, Event, EventKind, Outcome, Refusal},
};
use tenure_replica::WriteRequest;

use super::FirstViolation;

const NAME: &str = "acknowledged";

#[derive(Debug, Default)]
pub(crate) struct AcknowledgedOutcomes {
    pub(super) violation: FirstViolation,
    outcomes: BTreeMap<RequestId, Outcome>,
    highest_acknowledged: Revision,
    opened_sessions: BTreeSet<SessionId>,
    /// Sessions that were opened and have ended since.
    closed_sessions: BTreeSet<SessionId>,
    refused_sessions: BTreeSet<SessionId>,
    token_owners: BTreeMap<Token, SessionId>,
    ended_tokens: BTreeSet<Token>,
    members: BTreeSet<NodeId>,
    pending: BTreeSet<RequestId>,
    /// All tenures up to this revision ended when the cluster was recovered.
    recovery_revision: Revision,
    /// Revision of the last applied change.
    latest_revision: Revision,
}

impl AcknowledgedOutcomes {
    /// Forgets the responses, which were lost with the nodes, but keeps the history of applied
    /// changes.
    pub(super) fn reset_for_new_cluster(&mut self, recovery_revision: Revision) {
        let Self { opened_sessions, token_owners, ended_tokens, members, .. } =
            std::mem::take(self);
        let closed_sessions = opened_sessions.clone();
        let latest_revision = recovery_revision;
        *self = Self {
            opened_sessions,
            closed_sessions,
            token_owners,
            ended_tokens,
            members,
            recovery_revision,
            latest_revision,
            ..Self::default()
        };
    }

    pub(crate) fn on_request(&mut self, request: RequestId) {
        self.pending.insert(request);
    }

    /// Records that a node whose ledger is at this revision has responded to a client.
    pub(crate) fn on_response(&mut self, revision: Revision) {
        self.highest_acknowledged = self.highest_acknowledged.max(revision);
    }

    /// Records an applied change.
    pub(super) fn on_applied(&mut self, now: u64, change: &Event) {
        self.latest_revision = change.revision;
        match &change.kind {
            EventKind::SessionOpened { session, .. } => {
                self.opened_sessions.insert(*session);
                if self.refused_sessions.contains(session) {
                    let message = format!("session {session} was opened after that was refused");
                    self.violation.record(NAME, now, message);
                }
            }
            EventKind::SessionClosed { session, .. } => _ = self.closed_sessions.insert(*session),
            EventKind::Elected { leader, session, .. } => {
                self.token_owners.insert(leader.token, *session);
            }
            EventKind::Ended { token, .. } => _ = self.ended_tokens.insert(*token),
            EventKind::MemberAdded { id, .. } => _ = self.members.insert(*id),
            _ => {}
        }
    }

    /// Checks the outcome that a client received for its write request.
    pub(crate) fn check_outcome(
        &mut self,
        now: u64,
        request: RequestId,
        write: &WriteRequest,
        outcome: &Outcome,
    ) {
        // `Later` is not final: an earlier copy of the request may still be in flight.
        if matches!(outcome, Outcome::Refused(Refusal::Later { .. })) {
            return;
        }
        self.pending.remove(&request);
        let first_outcome = self.outcomes.entry(request).or_insert_with(|| outcome.clone());
        if first_outcome != outcome {
            let message = format!("{request} was answered {first_outcome:?}, then {outcome:?}");
            self.violation.record(NAME, now, message);
        }
        if let Some(message) = self.find_contradiction(write, outcome) {
            self.violation.record(
                NAME,
                now,
                format!("{request} returned {outcome:?}, but {message}"),
            );
        }
    }

    fn find_contradiction(&mut self, write: &WriteRequest, outcome: &Outcome) -> Option<String> {
        match (write, outcome) {
            (WriteRequest::Command(Command::OpenSession { session, .. }), Outcome::Done) => {
                let was_opened = self.opened_sessions.contains(session);
                (!was_opened).then(|| format!("session {session} was never opened"))
            }
            (WriteRequest::Command(Command::OpenSession { session, .. }), Outcome::Refused(_)) => {
                self.refused_sessions.insert(*session);
                // A session's cached responses are dropped when it ends, so a retry after that is
                // refused as already used.
                let is_open = self.opened_sessions.contains(session)
                    && !self.closed_sessions.contains(session);
                is_open.then(|| format!("session {session} was opened"))
            }
            (
                WriteRequest::Command(Command::Campaign { session, .. }),
                Outcome::Leading { token },
            ) => {
                let owner = self.token_owners.get(token);
                (owner != Some(session)).then(|| format!("token {token} went to {owner:?}"))
            }
            (
                WriteRequest::Command(
                    Command::Resign { token, .. }
                    | Command::Yield { token, .. }
                    | Command::Transfer { token, .. },
                ),
                Outcome::Done,
            ) => {
                let has_ended = self.ended_tokens.contains(token)
                    || token.get() <= self.recovery_revision.get();
                (!has_ended).then(|| format!("token {token} never ended"))
            }
            (WriteRequest::Command(Command::Transact(_)), Outcome::Transacted(result)) => {
                let latest_revision = self.latest_revision;
                (result.revision > latest_revision)
                    .then(|| format!("the last change was {latest_revision}"))
            }
            (WriteRequest::Member(_), Outcome::Member { id }) => {
                // Founding members are not added by a change.
                let is_member = self.members.contains(id) || id.get() <= 8;
                (!is_member).then(|| format!("node {id} was never added"))
            }
            _ => None,
        }
    }

    /// Final check: an up-to-date node has everything that was acknowledged.
    pub(crate) fn check_durable(&mut self, now: u64, node: usize, revision: Revision) {
        if revision < self.highest_acknowledged {
            let message = format!(
                "change {} was acknowledged, but n{} only knows {revision}",
                self.highest_acknowledged,
                node + 1
            );
            self.violation.record(NAME, now, message);
        }
    }
}

//! Acknowledged outcomes are permanent: a successful request stays applied, a refused one never
//! takes effect, and retries get the same response. Nothing is asserted about a request without a
//! response. Source: docs/safety.md; the oracle of openraft's tests-turmoil.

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
    highest: Revision,
    opened: BTreeSet<SessionId>,
    /// Sessions that were opened and have ended since.
    closed: BTreeSet<SessionId>,
    refused: BTreeSet<SessionId>,
    granted: BTreeMap<Token, SessionId>,
    ended: BTreeSet<Token>,
    members: BTreeSet<NodeId>,
    pending: BTreeSet<RequestId>,
    /// All tenures up to this revision ended when the cluster was recovered.
    recovered_at: Revision,
    /// Revision of the last applied change.
    latest: Revision,
}

impl AcknowledgedOutcomes {
    /// Forgets the responses, which were lost with the nodes, but keeps the history of applied
    /// changes.
    pub(super) fn reset_for_new_cluster(&mut self, recovered_at: Revision) {
        let Self { opened, granted, ended, members, .. } = std::mem::take(self);
        let closed = opened.clone();
        let latest = recovered_at;
        *self = Self {
            opened,
            closed,
            granted,
            ended,
            members,
            recovered_at,
            latest,
            ..Self::default()
        };
    }

    pub(crate) fn on_request(&mut self, request: RequestId) {
        self.pending.insert(request);
    }

    /// Records that a node whose ledger is at this revision has responded to a client.
    pub(crate) fn on_response(&mut self, revision: Revision) {
        self.highest = self.highest.max(revision);
    }

    /// Records an applied change.
    pub(super) fn on_applied(&mut self, now: u64, change: &Event) {
        self.latest = change.revision;
        match &change.kind {
            EventKind::SessionOpened { session, .. } => {
                self.opened.insert(*session);
                if self.refused.contains(session) {
                    let message = format!("session {session} was opened after that was refused");
                    self.violation.record(NAME, now, message);
                }
            }
            EventKind::SessionClosed { session, .. } => _ = self.closed.insert(*session),
            EventKind::Elected { leader, session, .. } => {
                self.granted.insert(leader.token, *session);
            }
            EventKind::Ended { token, .. } => _ = self.ended.insert(*token),
            EventKind::MemberAdded { id, .. } => _ = self.members.insert(*id),
            _ => {}
        }
    }

    /// Checks the outcome that a client received for its write request.
    pub(crate) fn outcome(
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
        let known = self.outcomes.entry(request).or_insert_with(|| outcome.clone());
        if known != outcome {
            let message = format!("{request} was answered {known:?}, then {outcome:?}");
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
                let opened = self.opened.contains(session);
                (!opened).then(|| format!("session {session} was never opened"))
            }
            (WriteRequest::Command(Command::OpenSession { session, .. }), Outcome::Refused(_)) => {
                self.refused.insert(*session);
                // A session's cached responses are dropped when it ends, so a retry after that is
                // refused as already used.
                let open = self.opened.contains(session) && !self.closed.contains(session);
                open.then(|| format!("session {session} was opened"))
            }
            (
                WriteRequest::Command(Command::Campaign { session, .. }),
                Outcome::Leading { token },
            ) => {
                let owner = self.granted.get(token);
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
                let ended = self.ended.contains(token) || token.get() <= self.recovered_at.get();
                (!ended).then(|| format!("token {token} never ended"))
            }
            (WriteRequest::Command(Command::Transact(_)), Outcome::Transacted(result)) => {
                let latest = self.latest;
                (result.revision > latest).then(|| format!("the last change was {latest}"))
            }
            (WriteRequest::Member(_), Outcome::Member { id }) => {
                // Founding members are not added by a change.
                let known = self.members.contains(id) || id.get() <= 8;
                (!known).then(|| format!("node {id} was never added"))
            }
            _ => None,
        }
    }

    /// Final check: an up-to-date node has everything that was acknowledged.
    pub(crate) fn check_durable(&mut self, now: u64, node: usize, revision: Revision) {
        if revision < self.highest {
            let message = format!(
                "change {} was acknowledged, but n{} only knows {revision}",
                self.highest,
                node + 1
            );
            self.violation.record(NAME, now, message);
        }
    }
}

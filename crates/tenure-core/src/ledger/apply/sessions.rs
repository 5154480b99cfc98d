//! Sessions: opened, superseded, closed.

use super::{Applier, CommandResult, limit};
use crate::{
    SessionId,
    ledger::{EndReason, EventKind, MAX_SESSIONS, Outcome, Refusal, Session, SessionEnd},
    timing::Ttl,
};

impl Applier<'_> {
    pub(super) fn open_session(
        &mut self,
        session: SessionId,
        ttl: Ttl,
        supersedes: Option<SessionId>,
    ) -> CommandResult {
        // A delayed request must not revive this session if the process has had the same or a later
        // one, even if that is closed by now.
        let last = SessionId { process: session.process, number: u32::MAX };
        // A client chooses its lease number, and may reuse it after the lease has ended. A lease
        // revived by a late request holds nothing, and expires.
        let used = if session.is_lease() {
            self.ledger.sessions.contains_key(&session)
        } else {
            self.ledger.sessions.range(session..=last).next().is_some()
                || self.ledger.retired.covers(session)
        };
        if used {
            return Err(Refusal::SessionUsed { session });
        }
        let old = supersedes
            .filter(|old| old.process == session.process && self.ledger.sessions.contains_key(old));
        if self.ledger.sessions.len() - usize::from(old.is_some()) >= MAX_SESSIONS {
            return Err(limit("open sessions", MAX_SESSIONS));
        }
        if let Some(old) = old {
            self.close_session(old, SessionEnd::Closed);
        }
        self.emit(EventKind::SessionOpened { session, ttl });
        let opened = self.ledger.revision;
        self.ledger.sessions.insert(session, Session::new(ttl, opened).into());
        Ok(Outcome::Done)
    }

    pub(super) fn retime(&mut self, id: SessionId, ttl: Ttl, number: u32) -> CommandResult {
        let Some(session) = self.ledger.sessions.get_mut(&id) else {
            return Err(Refusal::NoSession { session: id });
        };
        // A delayed duplicate of an earlier request.
        if number < session.retimed || (number == session.retimed && session.ttl != ttl) {
            return Err(Refusal::Overtaken { session: id });
        }
        session.retimed = number;
        if core::mem::replace(&mut session.ttl, ttl) != ttl {
            self.emit(EventKind::SessionRetimed { session: id, ttl });
        }
        Ok(Outcome::Done)
    }

    pub(super) fn close_session(&mut self, id: SessionId, reason: SessionEnd) {
        let Some(session) = self.ledger.sessions.remove(&id) else { return };
        self.emit(EventKind::SessionClosed { session: id, reason });
        let now = self.ledger.now;
        let (end, last_alive) = match reason {
            SessionEnd::Closed => (EndReason::Closed, now),
            SessionEnd::Expired { silent } => (EndReason::Expired, now.before(silent)),
            SessionEnd::Died { observed } => (EndReason::Died, observed.min(now)),
        };
        if !id.is_lease() {
            self.ledger.retired.push(id);
        }
        // Usually three events per election: the tenure ends, the candidate leaves, a successor is
        // elected.
        self.events.reserve(3 * session.elections.len());
        for name in &session.elections {
            let Some(mut election) = self.election_mut(name) else { continue };
            let successor = election.end_tenure(id, end, last_alive);
            election.remove_candidate(id);
            if let Some(successor) = successor {
                election.elect_if_vacant(successor.as_ref(), None);
            }
        }
    }
}

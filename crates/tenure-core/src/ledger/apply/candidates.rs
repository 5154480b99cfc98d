//! Candidates: joining, leaving and changing their precedence (eligibility, priority and rank).

use super::{Applier, CommandResult, limit_refusal};
use crate::{
    CandidateId, ElectionName, Revision, SessionId, Value,
    ledger::{
        Candidate, EndReason, EventKind, Ledger, MAX_CANDIDATES, MAX_ELECTIONS, Outcome,
        Precedence, Refusal, Versions,
    },
};

impl Applier<'_> {
    pub(super) fn campaign(
        &mut self,
        session: SessionId,
        name: ElectionName,
        id: CandidateId,
        value: Value,
        precedence: Precedence,
    ) -> CommandResult {
        if !self.ledger.sessions.contains_key(&session) {
            return Err(Refusal::NoSession { session });
        }
        self.make_room(&name)?;
        self.replace_older_candidacy(session, &name, &id)?;
        let election = self.ledger.elections.get_or_default(&name);
        if let Some(existing) =
            election.candidate_named(&id).filter(|existing| existing.session != session)
        {
            return Err(Refusal::DuplicateCandidate { candidate: id, holder: existing.session });
        }
        if election.bans.iter().any(|ban| ban.candidate == id) {
            return Err(Refusal::Banned { election: name, candidate: id });
        }
        if election.candidate(session).is_none() {
            if election.candidates.len() >= MAX_CANDIDATES {
                return Err(limit_refusal("candidates of one election", MAX_CANDIDATES));
            }
            self.join(session, &name, id, value, precedence);
        }
        self.elect_if_vacant(&name, None, None);
        Ok(self.campaign_outcome(session, &name))
    }

    /// A process that lost its session may campaign under a new one before the ledger has closed
    /// the old one. Replace its old candidacy, so that it does not compete with itself.
    fn replace_older_candidacy(
        &mut self,
        session: SessionId,
        name: &ElectionName,
        id: &CandidateId,
    ) -> Result<(), Refusal> {
        let election = self.ledger.elections.get(name);
        let old_session = election
            .and_then(|e| e.candidate_named(id))
            .map(|c| c.session)
            .filter(|old| old.process == session.process && old.number < session.number);
        let Some(old_session) = old_session else { return Ok(()) };
        let revocation =
            self.tenure_of(old_session, name).and_then(|tenure| tenure.revoked.as_ref());
        if revocation.is_some_and(|revocation| revocation.ban.is_some()) {
            return Err(Refusal::Banned { election: name.clone(), candidate: id.clone() });
        }
        let now = self.ledger.now;
        let successor = self.end_tenure(old_session, name, EndReason::Closed, now);
        self.remove_candidate(old_session, name);
        if let Some(successor) = successor {
            self.elect_if_vacant(name, successor.as_ref(), None);
        }
        Ok(())
    }

    pub(super) fn join(
        &mut self,
        session: SessionId,
        name: &ElectionName,
        id: CandidateId,
        value: Value,
        precedence: Precedence,
    ) {
        self.emit(EventKind::CandidateJoined { election: name.clone(), candidate: id.clone() });
        let arrival_revision = self.ledger.revision;
        debug_assert!(self.ledger.elections.contains(name), "the caller created the election");
        let Some(election) = self.ledger.elections.get_mut(name) else { return };
        election.candidates.push(Candidate {
            id,
            session,
            value,
            precedence,
            arrived: arrival_revision,
            key: None,
        });
        if let Some(idle_since) = election.idle_since.take() {
            self.unmark_idle(&(idle_since, name.clone()));
        }
        if let Some(session) = self.ledger.sessions.get_mut(&session) {
            session.elections.insert(name.clone());
        }
    }

    /// Whether the candidate leads, or its queue position.
    pub(super) fn campaign_outcome(&self, session: SessionId, name: &ElectionName) -> Outcome {
        debug_assert!(self.ledger.elections.contains(name), "the caller found its candidate there");
        let Some(election) = self.ledger.elections.get(name) else { return Outcome::Done };
        if let Some(tenure) = election.tenure.as_ref().filter(|tenure| tenure.session == session) {
            return Outcome::Leading { token: tenure.token };
        }
        let ahead_count = election.count_ahead_of(session);
        Outcome::Waiting { position: u32::try_from(ahead_count + 1).unwrap_or(u32::MAX) }
    }

    pub(super) fn withdraw(&mut self, session: SessionId, name: &ElectionName) -> CommandResult {
        self.require_session(session)?;
        if let Some(token) = self.tenure_of(session, name).map(|tenure| tenure.token) {
            return Err(Refusal::Leads { election: name.clone(), token });
        }
        // Idempotent: succeeds even if the session is not a candidate.
        self.remove_candidate(session, name);
        Ok(Outcome::Done)
    }

    pub(super) fn update_precedence(
        &mut self,
        session: SessionId,
        name: &ElectionName,
        precedence: Precedence,
    ) -> CommandResult {
        self.require_session(session)?;
        let election = self.election(name)?;
        let candidate = election
            .candidates
            .iter_mut()
            .find(|candidate| candidate.session == session)
            .ok_or_else(|| Refusal::NotCandidate { election: name.clone() })?;
        if candidate.precedence != precedence {
            candidate.precedence = precedence;
            let candidate = candidate.id.clone();
            self.emit(EventKind::Requeued { election: name.clone(), candidate });
            self.elect_if_vacant(name, None, None);
        }
        Ok(self.campaign_outcome(session, name))
    }

    // Keeping the number of elections bounded

    pub(super) fn make_room(&mut self, name: &ElectionName) -> Result<(), Refusal> {
        if self.ledger.elections.contains(name) || self.ledger.elections.len() < MAX_ELECTIONS {
            return Ok(());
        }
        let oldest =
            self.pop_oldest_idle().ok_or_else(|| limit_refusal("elections", MAX_ELECTIONS))?;
        self.remove(&oldest);
        Ok(())
    }

    /// Pops the election that has been idle longest. Elections with a claimed slot move to the
    /// `kept` set and go last, because dropping the slot would let finished work run again. So
    /// do jobs without a slot and stopped services, whose alerts would end.
    fn pop_oldest_idle(&mut self) -> Option<ElectionName> {
        let keeps_slots = self.ledger.version() >= Versions::KEEPS_SLOTS;
        let keeps_jobs = self.ledger.version() >= Versions::JOB_RUNS;
        let keeps_services = self.ledger.version() >= Versions::KEEPS_SERVICES;
        let Ledger { idle, kept, elections, .. } = &mut *self.ledger;
        while let Some(oldest) = idle.pop_first() {
            // Services that come and go must not fill the ledger, and so displace the slots.
            let has_room = kept.len() < MAX_ELECTIONS / 2;
            let is_kept = elections.get(&oldest.1).is_some_and(|election| {
                let is_job = election.work().is_some_and(|work| work.job.is_some());
                let status = election.work().and_then(|work| work.service.as_ref());
                let is_service = status.is_some_and(|status| !status.is_finished());
                (keeps_slots && election.slot.is_some())
                    || (keeps_jobs && is_job)
                    || (keeps_services && is_service && has_room)
            });
            if !is_kept {
                return Some(oldest.1);
            }
            kept.insert(oldest);
        }
        kept.pop_first().map(|(_, oldest)| oldest)
    }

    /// Removes an election from the idle sets.
    fn unmark_idle(&mut self, idle: &(Revision, ElectionName)) {
        self.ledger.idle.remove(idle);
        self.ledger.kept.remove(idle);
    }

    /// Deletes an election at an operator's request, if it is idle.
    pub(super) fn forget(&mut self, name: &ElectionName) -> CommandResult {
        let idle_since = self.election(name)?.idle_since;
        let idle_revision = idle_since.ok_or_else(|| Refusal::InUse { election: name.clone() })?;
        self.unmark_idle(&(idle_revision, name.clone()));
        self.remove(name);
        Ok(Outcome::Done)
    }

    fn remove(&mut self, name: &ElectionName) {
        if let Some(dropped) = self.ledger.elections.remove(name) {
            self.ledger.forgotten = self.ledger.forgotten.max(dropped.revision);
            self.ledger.runs.remove(name, dropped.work().and_then(|work| work.job.as_ref()));
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use core::time::Duration;

    use super::*;
    use crate::{
        Incarnation, WallTime,
        ledger::{Command, Members},
        timing::Ttl,
        work::{Run, ServiceState, ServiceStatus, WorkReport},
    };

    /// Regression: a migration ran again after 200 000 newer elections had displaced it.
    #[test]
    fn jobs_and_services_are_dropped_last() {
        let name = |name: &str| ElectionName::new(name).expect("a valid name");
        for (version, expected) in [
            (1, ["web", "done", "a", "b", "more"]),
            (3, ["web", "a", "b", "done", "more"]),
            (4, ["web", "a", "b", "done", "more"]),
            (5, ["web", "b", "done", "a", "more"]),
            (9, ["web", "b", "done", "a", "more"]),
            (10, ["b", "web", "done", "a", "more"]),
        ] {
            let mut ledger = Ledger::new(Members::default());
            let mut apply = |command| ledger.apply(None, WallTime::default(), command).outcome;
            let session = SessionId { process: Incarnation::from_random(7), number: 1 };
            let ttl = Ttl::new(Duration::from_secs(1)).expect("a valid ttl");
            apply(Command::OpenSession { session, ttl, supersedes: None });
            for election in ["web", "done", "a", "b", "more"].map(name) {
                let candidate = CandidateId::new("c").expect("a name");
                let value = Value::default();
                let precedence = Precedence::default();
                let slot = Value::new("v1").expect("a text");
                let campaign = Command::Campaign {
                    session,
                    election: election.clone(),
                    candidate,
                    value,
                    precedence,
                };
                let Outcome::Leading { token } = apply(campaign) else {
                    panic!("the only candidate should lead")
                };
                if ["done", "more"].contains(&election.as_str()) {
                    apply(Command::Take { election: election.clone(), token, slot });
                }
                if election.as_str() == "a" {
                    let run = Run::start("", 1, "host", token, WallTime::default());
                    let report = WorkReport::Run { run, expect_every: None };
                    apply(Command::Report { election: election.clone(), token, report });
                }
                if election.as_str() == "web" {
                    let report = WorkReport::Service(ServiceStatus {
                        token,
                        sequence: 1,
                        state: ServiceState::Running,
                        since: WallTime::default(),
                        restarts: 0,
                        failures: 0,
                        last_exit: None,
                    });
                    apply(Command::Report { election: election.clone(), token, report });
                }
                apply(Command::Resign { session, election: election.clone(), token });
                apply(Command::Withdraw { session, election });
            }
            let raise = ledger.members().raise_to(version);
            ledger.apply(None, WallTime::default(), Command::Member(raise));
            let mut dropped = Vec::new();
            while let Some(oldest) = Applier::new(&mut ledger).pop_oldest_idle() {
                dropped.push(oldest);
            }
            assert_eq!(dropped, expected.map(name), "version {version}");
        }
    }
}

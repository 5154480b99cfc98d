//! Starting and ending tenures.

use alloc::{collections::BTreeMap, collections::BTreeSet, vec::Vec};
use core::time::Duration;

use super::Applier;
use crate::{
    CandidateId, ElectionName, Leader, Revision, SessionId, Token, WallTime,
    ledger::{
        Ban, Candidate, Election, EndReason, Event, EventKind, Outage, PastTenure, Session, Tenure,
        Versions, copy_on_write::CopyOnWrite,
    },
    work::{EndCause, MergeRules, ServiceFailure},
};

/// A lock that is granted and given back this soon still counts as a lock, although that tenure did not
/// report it as one. A semaphore's caller gives back all slots but one, and cannot report on grants that it
/// never sees.
const MAX_UNUSED_TENURE: Duration = Duration::from_secs(2);

/// Mutable access to one election and the related state, with a single lookup: a closing session
/// may have led 100 000 elections.
pub(super) struct ElectionMut<'a> {
    name: &'a ElectionName,
    election: &'a mut Election,
    sessions: &'a mut BTreeMap<SessionId, CopyOnWrite<Session>>,
    /// The ledger's `idle` and `kept` sets, in that order.
    idle_sets: [&'a mut BTreeSet<(Revision, ElectionName)>; 2],
    revision: &'a mut Revision,
    now: WallTime,
    rules: MergeRules,
    version: u16,
    /// The cluster's outages. `None` if its version records no causes.
    outages: Option<&'a [Outage]>,
    events: &'a mut Vec<Event>,
}

impl Applier<'_> {
    /// Returns `None` if the election does not exist.
    pub(super) fn election_mut<'a>(
        &'a mut self,
        name: &'a ElectionName,
    ) -> Option<ElectionMut<'a>> {
        let Self { ledger, events } = self;
        let rules = ledger.merge_rules();
        let version = ledger.version();
        let outages = (ledger.version() >= Versions::END_CAUSES).then_some(&*ledger.outages);
        let election = ledger.elections.get_mut(name)?;
        let sessions = &mut ledger.sessions;
        let idle_sets = [&mut ledger.idle, &mut ledger.kept];
        let revision = &mut ledger.revision;
        let now = ledger.now;
        Some(ElectionMut {
            name,
            election,
            sessions,
            idle_sets,
            revision,
            now,
            rules,
            version,
            outages,
            events,
        })
    }

    /// See [`ElectionMut::end_tenure`].
    pub(super) fn end_tenure(
        &mut self,
        session: SessionId,
        name: &ElectionName,
        reason: EndReason,
        last_alive_at: WallTime,
    ) -> Option<Option<CandidateId>> {
        debug_assert!(self.ledger.elections.contains(name), "the caller found a candidate there");
        self.election_mut(name)?.end_tenure(session, reason, last_alive_at)
    }

    /// See [`ElectionMut::elect_if_vacant`].
    pub(super) fn elect_if_vacant(
        &mut self,
        name: &ElectionName,
        preferred: Option<&CandidateId>,
        avoid: Option<SessionId>,
    ) {
        debug_assert!(self.ledger.elections.contains(name), "the caller looked up the election");
        if let Some(mut election) = self.election_mut(name) {
            election.elect_if_vacant(preferred, avoid);
        }
    }

    pub(super) fn requeue(&mut self, session: SessionId, name: &ElectionName) {
        let arrival_revision = self.ledger.revision;
        if let Some(election) = self.ledger.elections.get_mut(name)
            && let Some(candidate) = election.candidates.iter_mut().find(|c| c.session == session)
        {
            candidate.arrived = arrival_revision;
        }
    }

    pub(super) fn remove_candidate(&mut self, session: SessionId, name: &ElectionName) {
        if let Some(mut election) = self.election_mut(name) {
            election.remove_candidate(session);
        }
    }

    pub(super) fn update_idle(&mut self, name: &ElectionName) {
        debug_assert!(self.ledger.elections.contains(name), "the caller changed the election");
        if let Some(mut election) = self.election_mut(name) {
            election.update_idle();
        }
    }
}

impl ElectionMut<'_> {
    /// Increments the revision and records an event.
    fn emit(&mut self, kind: EventKind) {
        *self.revision = self.revision.next();
        self.election.revision = *self.revision;
        self.events.push(Event { revision: *self.revision, at: self.now, kind });
    }

    /// Ends the session's tenure. If the tenure was revoked, also removes the candidate, whatever
    /// the reason. Returns `None` if the session does not lead, and otherwise the successor that a
    /// pending handover names, if any.
    pub(super) fn end_tenure(
        &mut self,
        session: SessionId,
        reason: EndReason,
        last_alive_at: WallTime,
    ) -> Option<Option<CandidateId>> {
        let election = &mut *self.election;
        let joined = election.leader_joined(self.version);
        let tenure = election.tenure.take_if(|tenure| tenure.session == session)?;
        election.was_lease = tenure.session.is_lease();
        if let Some(work) = election.work.as_mut().filter(|work| work.was_lock) {
            work.was_lock = false;
            work.is_lock |= matches!(reason, EndReason::Resigned | EndReason::Closed)
                && self.now.since(tenure.since) < MAX_UNUSED_TENURE;
        }
        let past = PastTenure {
            candidate: tenure.candidate.clone(),
            token: tenure.token,
            started: tenure.since,
            ended: self.now,
            reason,
            gap: tenure.gap,
        };
        let vacant_since = self.record_cause(&past, last_alive_at);
        if self.version >= Versions::DECLARED_JOBS
            && matches!(reason, EndReason::Died | EndReason::Expired)
            && tenure.revoked.is_none()
            && let Some(work) = &mut self.election.work
            && work.was_serving(past.token)
            && work.downtime.cause_of(past.token) != Some(EndCause::QuorumOutage)
        {
            let failure = ServiceFailure::vanished(past.token, past.candidate.as_str(), self.now);
            work.failures.record_vanished(failure, joined, self.revision.get());
        }
        self.election.vacant_since = Some(vacant_since.max(tenure.since));
        self.election.push_history(past);
        self.emit(EventKind::Ended {
            election: self.name.clone(),
            candidate: tenure.candidate.clone(),
            token: tenure.token,
            reason,
        });
        if let Some(revocation) = tenure.revoked {
            self.remove_candidate(session);
            self.ban(tenure.candidate, revocation.ban);
        }
        Some(tenure.handover.and_then(|handover| handover.to))
    }

    /// Records the fault that ended a tenure, if any. Returns until when its leader could work.
    fn record_cause(&mut self, past: &PastTenure, last_alive_at: WallTime) -> WallTime {
        let Some(outages) = self.outages else { return last_alive_at };
        let is_voluntary = matches!(past.reason, EndReason::Resigned | EndReason::Closed);
        let work = self.election.work().filter(|_| is_voluntary);
        let mut cause = work.and_then(|work| work.failure_at_end(past.token));
        let worked_until = cause.and_then(|_| work?.downtime.worked_until(past.token));
        let mut led_until = worked_until.unwrap_or(last_alive_at);
        // The quorum may have come back only for a moment between two outages. So go back through all outages
        // that explain this end, and count the gap from the earliest.
        for outage in outages.iter().rev() {
            if !outage.has_ended(past, led_until) {
                break;
            }
            (cause, led_until) = (Some(EndCause::QuorumOutage), led_until.min(outage.since));
        }
        if let Some(cause) = cause.or(self.lacks_standby(past).then_some(EndCause::NoStandby)) {
            self.election.work.get_or_insert_default().downtime.record_end(past.token, cause);
        }
        led_until
    }

    /// Whether this end leaves a service without a leader that it meant to keep, and no eligible candidate
    /// can take over.
    fn lacks_standby(&self, past: &PastTenure) -> bool {
        let election = &*self.election;
        let service_token = election.work().and_then(|work| Some(work.service.as_ref()?.token));
        let Some(service_token) = service_token else { return false };
        let is_involuntary = if service_token == past.token {
            matches!(past.reason, EndReason::Died | EndReason::Expired)
        } else {
            // The service's successor has passed the election on without starting.
            election.history.as_slice().last().is_some_and(|last| last.token == service_token)
        };
        let can_follow =
            |other: &Candidate| other.precedence.eligible && other.id != past.candidate;
        is_involuntary && election.expects_leader() && !election.candidates.iter().any(can_follow)
    }

    /// Grants a vacant election to the next candidate, unless the election is paused.
    pub(super) fn elect_if_vacant(
        &mut self,
        preferred: Option<&CandidateId>,
        avoid: Option<SessionId>,
    ) {
        let election = &mut *self.election;
        // Candidates with keys are elected later, once all records are written.
        if election.tenure.is_some() || election.has_campaign_keys() {
            return;
        }
        if election.paused {
            election.heir = preferred.cloned().or_else(|| election.heir.take());
            return;
        }
        let deferred_successor = election.heir.take();
        let preferred = preferred.or(deferred_successor.as_ref());
        let Some(successor) = election.successor(preferred, avoid).cloned() else { return };
        self.grant(successor);
    }

    /// Grants a vacant election.
    pub(super) fn grant(&mut self, successor: Candidate) {
        let election = &*self.election;
        debug_assert!(election.tenure.is_none(), "only a vacant election is granted");
        let Some(ttl) = self.sessions.get(&successor.session).map(|session| session.ttl()) else {
            return;
        };
        let gap = election.vacant_since.map(|vacant_since| self.now.since(vacant_since));
        let previous = election.history.as_slice().last();
        let cause = previous.and_then(|past| election.work()?.downtime.cause_of(past.token));
        let downtime = cause.filter(|_| election.expects_leader()).zip(gap);
        let previous = previous.map(|past| (past.candidate.clone(), past.reason));
        // The grant has its own revision, so the token is unique.
        let token = Token::from(self.revision.next());
        let leader = Leader {
            id: successor.id.clone(),
            value: successor.value,
            token,
            ttl,
            since: self.now,
        };
        let candidate_count = u32::try_from(election.candidates.len()).unwrap_or(u32::MAX);
        self.emit(EventKind::Elected {
            election: self.name.clone(),
            leader,
            session: successor.session,
            reason: previous.as_ref().map(|(_, reason)| *reason),
            previous: previous.map(|(candidate, _)| candidate),
            gap,
            candidates: candidate_count,
        });
        debug_assert!(
            token == Token::from(*self.revision),
            "a token is the ledger's highest revision"
        );
        self.election.vacant_since = None;
        if let Some((cause, gap)) = downtime {
            self.election.work.get_or_insert_default().downtime.record_vacancy(cause, gap);
        }
        // A new tenure must report again that it is a lock. `was_lock` lets `end_tenure` restore the flag if
        // this grant is not used.
        if self.rules != MergeRules::Version4
            && let Some(work) = self.election.work.as_mut().filter(|work| work.is_lock)
        {
            work.is_lock = false;
            work.was_lock = true;
        }
        self.election.tenure = Some(Tenure {
            token,
            candidate: successor.id,
            session: successor.session,
            since: self.now,
            gap,
            handover: None,
            revoked: None,
        });
    }

    pub(super) fn remove_candidate(&mut self, session: SessionId) {
        if let Some(session) = self.sessions.get_mut(&session) {
            session.elections.remove(self.name);
        }
        let candidates = &mut self.election.candidates;
        let Some(index) = candidates.iter().position(|c| c.session == session) else { return };
        let candidate = candidates.remove(index).id;
        self.emit(EventKind::CandidateLeft { election: self.name.clone(), candidate });
        self.update_idle();
    }

    fn ban(&mut self, candidate: CandidateId, duration: Option<Duration>) {
        let Some(duration) = duration else { return };
        self.election.bans.retain(|ban| ban.candidate != candidate);
        self.election.bans.push(Ban { candidate, length: duration, since: Some(self.now) });
        self.update_idle();
    }

    /// Updates the idle sets, from which elections are dropped when the limit is reached.
    fn update_idle(&mut self) {
        let election = &mut *self.election;
        if let Some(idle_since) = election.idle_since.take() {
            let idle_key = (idle_since, self.name.clone());
            self.idle_sets.iter_mut().for_each(|set| _ = set.remove(&idle_key));
        }
        if election.candidates.is_empty() && !election.paused && election.bans.is_empty() {
            election.idle_since = Some(election.revision);
            self.idle_sets[0].insert((election.revision, self.name.clone()));
        }
    }
}

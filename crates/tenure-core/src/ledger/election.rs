//! One contest: its candidates in order, its present tenure, its past ones.

use alloc::vec::Vec;
use core::{cmp::Reverse, time::Duration};
use serde::{Deserialize, Serialize};

use super::{PastTenure, Standing, history::History, shared::CopyOnWrite};
use crate::{
    CandidateId, Leader, Revision, SessionId, Token, Value, WallTime, timing::Ttl, work::Work,
};

/// One contender, waiting or leading.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// The name under which the candidate contends.
    pub id: CandidateId,
    /// The session that carries it.
    pub session: SessionId,
    /// What observers are told about it.
    pub value: Value,
    /// The candidate's place in the order of succession.
    pub standing: Standing,
    /// Revision since which it waits; a leader that handed over starts again at the end.
    pub arrived: Revision,
    /// When the record by which it contends was created, if it contends as clients of etcd do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Revision>,
}

/// A hand-over that the leader was asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The next leader; without a name, the first in the order of succession.
    pub to: Option<CandidateId>,
}

/// An eviction under way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// For how long the evicted candidate may not contend.
    pub ban: Option<Duration>,
}

/// The present hold on an election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenure {
    /// The tenure's fencing token.
    pub token: Token,
    /// The leader.
    pub candidate: CandidateId,
    /// The session that carries it.
    pub session: SessionId,
    /// Wall time of the grant.
    pub since: WallTime,
    /// For how long nobody led before this tenure; none when it is the first.
    pub gap: Option<Duration>,
    /// Whether the leader was asked to hand over.
    pub handover: Option<Handover>,
    /// Whether the tenure was revoked. The leader must stop; the successor waits until it has, or
    /// until the leader can no longer believe in its lease.
    pub revoked: Option<Revocation>,
}

/// A candidate that may not contend for now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    /// The banned candidate.
    pub candidate: CandidateId,
    /// For how long in all; the keeper of the clocks counts it.
    pub length: Duration,
    /// When the ban began, for people; none from an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<WallTime>,
}

/// One contest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Election {
    pub(super) revision: Revision,
    pub(super) candidates: CopyOnWrite<Vec<Candidate>>,
    pub(super) tenure: Option<Tenure>,
    pub(super) paused: bool,
    pub(super) bans: Vec<Ban>,
    /// The candidate that a hand-over named while the election was paused: it is next when that is
    /// over.
    pub(super) heir: Option<CandidateId>,
    pub(super) history: History,
    /// Since when nobody leads, after somebody did.
    pub(super) vacant_since: Option<WallTime>,
    /// The last slot of its work that was taken, and the tenure that took it.
    #[serde(default)]
    pub(super) slot: Option<(Value, Token)>,
    /// Since when nobody contends.
    pub(super) idle_since: Option<Revision>,
    /// Whether the last leader was a lease without a process, as clients of etcd have. For those who look
    /// only: a node that has its state from an older one does not know.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) was_lease: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) work: Option<CopyOnWrite<Work>>,
}

impl Election {
    /// Number of the last change to this election.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The present tenure.
    #[must_use]
    pub fn tenure(&self) -> Option<&Tenure> {
        self.tenure.as_ref()
    }

    /// Whether no new leader is granted for now.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// Candidates that may not contend for now.
    #[must_use]
    pub fn bans(&self) -> &[Ban] {
        &self.bans
    }

    /// Past tenures, oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &PastTenure> + ExactSizeIterator {
        self.history.as_slice().iter()
    }

    /// The last slot of its work that was taken, and the tenure that took it.
    #[must_use]
    pub fn slot(&self) -> Option<(&Value, Token)> {
        self.slot.as_ref().map(|(slot, token)| (slot, *token))
    }

    /// What its leaders have reported about their work.
    #[must_use]
    pub fn work(&self) -> Option<&Work> {
        self.work.as_deref()
    }

    /// How much it matters that somebody leads: as much as can be while somebody contends, or an operator has
    /// it paused. Afterwards as much as the last leader led for long: it may be missed. None when nobody is
    /// expected back: it is a job or a lock, or it was held by a client of etcd, whose locks are free
    /// most of the time.
    #[must_use]
    pub fn matters(&self) -> Option<Duration> {
        if !self.candidates.is_empty() || self.paused {
            return Some(Duration::MAX);
        }
        let last = self.history().next_back()?;
        let is_done =
            self.slot.is_some() || self.was_lease || self.work().is_some_and(Work::is_intermittent);
        (!is_done).then(|| last.ended.since(last.started))
    }

    /// The waiting candidates, the next leader first.
    #[must_use]
    pub fn waiting(&self) -> Vec<&Candidate> {
        let leads = self.tenure.as_ref().map(|tenure| tenure.session);
        let mut waiting: Vec<_> =
            self.candidates.iter().filter(|candidate| Some(candidate.session) != leads).collect();
        waiting.sort_by_key(|candidate| succession(candidate));
        waiting
    }

    /// How many waiting candidates come before that of a session.
    pub(super) fn ahead_of(&self, session: SessionId) -> usize {
        let leads = self.tenure.as_ref().map(|tenure| tenure.session);
        let Some(own) = self.candidate(session).map(succession) else { return 0 };
        let waiting = self.candidates.iter().filter(|other| Some(other.session) != leads);
        waiting.filter(|other| succession(other) < own).count()
    }

    /// How many contend, the leader included.
    #[must_use]
    pub fn candidates(&self) -> usize {
        self.candidates.len()
    }

    /// The contender that a session carries.
    #[must_use]
    pub fn candidate(&self, session: SessionId) -> Option<&Candidate> {
        self.candidates.iter().find(|candidate| candidate.session == session)
    }

    /// The contender of that name.
    #[must_use]
    pub fn candidate_named(&self, id: &CandidateId) -> Option<&Candidate> {
        // Mostly it has just joined.
        self.candidates.iter().rfind(|candidate| candidate.id == *id)
    }

    /// The leader as observers are told.
    pub(super) fn leader(&self, ttl: impl Fn(SessionId) -> Option<Ttl>) -> Option<Leader> {
        let tenure = self.tenure.as_ref()?;
        let candidate = self.candidate(tenure.session)?;
        Some(Leader {
            id: candidate.id.clone(),
            value: candidate.value.clone(),
            token: tenure.token,
            ttl: ttl(tenure.session)?,
            since: tenure.since,
        })
    }

    /// The next leader: the one that a hand-over names if it may lead, else the first in the order
    /// of succession. `avoid` is passed over as long as there is somebody else.
    pub(super) fn successor(
        &self,
        named: Option<&CandidateId>,
        avoid: Option<SessionId>,
    ) -> Option<&Candidate> {
        let eligible = || self.candidates.iter().filter(|candidate| candidate.standing.eligible);
        named
            .and_then(|id| eligible().find(|candidate| candidate.id == *id))
            .or_else(|| {
                eligible()
                    .filter(|candidate| Some(candidate.session) != avoid)
                    .min_by_key(|candidate| succession(candidate))
            })
            .or_else(|| eligible().min_by_key(|candidate| succession(candidate)))
    }

    /// The session whose candidate leads next if the present leader is gone, as things stand now.
    #[must_use]
    pub fn next_in_line(&self) -> Option<SessionId> {
        let leads = self.tenure.as_ref().map(|tenure| tenure.session);
        let next = self.successor(None, leads)?.session;
        (Some(next) != leads).then_some(next)
    }

    /// Whether somebody contends by a key: nobody else may be granted the election then.
    pub(super) fn is_contested_by_key(&self) -> bool {
        self.candidates.iter().any(|candidate| candidate.key.is_some())
    }

    /// Adds a tenure that has ended to the history. Its run is lost unless it has a result.
    pub(super) fn remember(&mut self, past: PastTenure) {
        if let Some(job) = self.work.as_mut().and_then(|work| work.job.as_mut()) {
            job.end_tenure(past.token, Some(past.ended));
        }
        self.history.push(past);
    }

    pub(super) fn past(&self, token: Token) -> Option<&PastTenure> {
        self.history.as_slice().iter().rev().find(|past| past.token == token)
    }

    pub(super) fn token(&self) -> Option<Token> {
        self.tenure.as_ref().map(|tenure| tenure.token)
    }
}

/// Sort key of the order of succession: first candidates with keys, in the order of these; then
/// eligible ones, then priority, then rank, then arrival.
fn succession(candidate: &Candidate) -> (bool, Option<Revision>, Reverse<Standing>, Revision) {
    let Candidate { key, standing, arrived, .. } = candidate;
    (key.is_none(), *key, Reverse(*standing), *arrived)
}

//! One election: its candidates, current tenure and history.

use alloc::vec::Vec;
use core::{cmp::Reverse, time::Duration};
use serde::{Deserialize, Serialize};

use super::{PastTenure, Precedence, copy_on_write::CopyOnWrite, history::History};
use crate::{
    CandidateId, Leader, Revision, SessionId, Token, Value, WallTime, timing::Ttl, work::Work,
};

/// A candidate, waiting or leading.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// The candidate's id.
    pub id: CandidateId,
    /// The candidate's session.
    pub session: SessionId,
    /// The value published to observers.
    pub value: Value,
    /// The candidate's eligibility, priority and rank.
    #[serde(rename = "standing")]
    pub precedence: Precedence,
    /// The revision at which the candidate was queued. A leader that hands over is queued again.
    pub arrived: Revision,
    /// The creation revision of the candidate's key, if it campaigns by writing a key as etcd
    /// clients do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Revision>,
}

/// A pending handover request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The next leader. Defaults to the first in the order of succession.
    pub to: Option<CandidateId>,
}

/// A pending eviction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// How long the evicted candidate is banned.
    pub ban: Option<Duration>,
}

/// The current tenure of an election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenure {
    /// The tenure's fencing token.
    pub token: Token,
    /// The leader.
    pub candidate: CandidateId,
    /// The leader's session.
    pub session: SessionId,
    /// Wall time of the grant.
    pub since: WallTime,
    /// How long the election was vacant before this tenure. `None` for the first.
    pub gap: Option<Duration>,
    /// The pending handover request.
    pub handover: Option<Handover>,
    /// Set if the tenure was revoked. The leader must stop. The successor waits until the leader
    /// has stopped, or until the leader's lease can no longer be valid.
    pub revoked: Option<Revocation>,
}

/// A temporary ban of a candidate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    /// The banned candidate.
    pub candidate: CandidateId,
    /// The total duration. The quorum leader runs the timer.
    pub length: Duration,
    /// When the ban began, for display. `None` if written by an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<WallTime>,
}

/// The state of one election.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Election {
    pub(super) revision: Revision,
    pub(super) candidates: CopyOnWrite<Vec<Candidate>>,
    pub(super) tenure: Option<Tenure>,
    pub(super) paused: bool,
    pub(super) bans: Vec<Ban>,
    /// The successor named by a handover while the election was paused. It is elected on resume.
    pub(super) heir: Option<CandidateId>,
    pub(super) history: History,
    /// Since when the election is vacant, if it has had a leader.
    pub(super) vacant_since: Option<WallTime>,
    /// The last claimed slot, and the token that claimed it.
    #[serde(default)]
    pub(super) slot: Option<(Value, Token)>,
    /// The revision since which the election has had no candidates.
    pub(super) idle_since: Option<Revision>,
    /// Whether the last leader was a lease without a process, as etcd clients use. For display
    /// only: a node that got its state from an older version does not have it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) was_lease: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) work: Option<CopyOnWrite<Work>>,
}

impl Election {
    /// The revision at which the leader was queued. `None` below the cluster version that uses this to tell a
    /// deploy from a crash loop: see `FailureHistory::record_vanished`.
    pub(super) fn leader_joined(&self, version: u16) -> Option<u64> {
        let tenure =
            self.tenure.as_ref().filter(|_| version >= super::Versions::VANISHED_SERIES)?;
        Some(self.candidates.iter().find(|it| it.session == tenure.session)?.arrived.get())
    }

    /// The revision of the last change to this election.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The current tenure.
    #[must_use]
    pub fn tenure(&self) -> Option<&Tenure> {
        self.tenure.as_ref()
    }

    /// Whether electing a new leader is paused.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// The active bans.
    #[must_use]
    pub fn bans(&self) -> &[Ban] {
        &self.bans
    }

    /// Past tenures, oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &PastTenure> + ExactSizeIterator {
        self.history.as_slice().iter()
    }

    /// The last claimed slot, and the token that claimed it.
    #[must_use]
    pub fn slot(&self) -> Option<(&Value, Token)> {
        self.slot.as_ref().map(|(slot, token)| (slot, *token))
    }

    /// What the election's leaders have reported about their work.
    #[must_use]
    pub fn work(&self) -> Option<&Work> {
        self.work.as_deref()
    }

    /// Ranks how important it is that this election has a leader. The maximum while it has
    /// candidates or is paused; otherwise the length of the last tenure, since a long-running
    /// leader may be missed. `None` if [no leader is expected](Self::expects_leader).
    #[must_use]
    pub fn importance(&self) -> Option<Duration> {
        if !self.candidates.is_empty() || self.paused {
            return Some(Duration::MAX);
        }
        let last = self.history().next_back()?;
        self.expects_leader().then(|| last.ended.since(last.started))
    }

    /// Whether a vacancy after the latest tenure is a problem. A vacancy is normal after a job, a lock, or an
    /// etcd client, whose locks are free most of the time.
    #[must_use]
    pub fn expects_leader(&self) -> bool {
        // Older clients claim slots without recording runs.
        let is_job = self.slot().is_some_and(|(_, token)| {
            !self.work().is_some_and(|work| work.has_service_after(token))
        });
        !(is_job || self.was_lease || self.work().is_some_and(Work::is_intermittent))
    }

    /// The waiting candidates, the next leader first.
    #[must_use]
    pub fn waiting(&self) -> Vec<&Candidate> {
        let leader_session = self.tenure.as_ref().map(|tenure| tenure.session);
        let mut waiting: Vec<_> = self
            .candidates
            .iter()
            .filter(|candidate| Some(candidate.session) != leader_session)
            .collect();
        waiting.sort_by_key(|candidate| succession_key(candidate));
        waiting
    }

    /// The number of waiting candidates ahead of this session's.
    pub(super) fn count_ahead_of(&self, session: SessionId) -> usize {
        let leader_session = self.tenure.as_ref().map(|tenure| tenure.session);
        let Some(own_key) = self.candidate(session).map(succession_key) else {
            debug_assert!(false, "a position is computed only for a candidate");
            return 0;
        };
        let waiting = self.candidates.iter().filter(|other| Some(other.session) != leader_session);
        waiting.filter(|other| succession_key(other) < own_key).count()
    }

    /// The number of candidates, including the leader.
    #[must_use]
    pub fn candidates(&self) -> usize {
        self.candidates.len()
    }

    /// This session's candidate.
    #[must_use]
    pub fn candidate(&self, session: SessionId) -> Option<&Candidate> {
        self.candidates.iter().find(|candidate| candidate.session == session)
    }

    /// The candidate with this id.
    #[must_use]
    pub fn candidate_named(&self, id: &CandidateId) -> Option<&Candidate> {
        // Search from the end: usually the candidate has just joined.
        self.candidates.iter().rfind(|candidate| candidate.id == *id)
    }

    /// The leader as published to observers.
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

    /// The next leader: the handover's target if it is eligible, otherwise the first in the order
    /// of succession. `last_resort` is chosen only if there is no other eligible candidate.
    pub(super) fn successor(
        &self,
        preferred: Option<&CandidateId>,
        last_resort: Option<SessionId>,
    ) -> Option<&Candidate> {
        let eligible = || self.candidates.iter().filter(|candidate| candidate.precedence.eligible);
        preferred
            .and_then(|id| eligible().find(|candidate| candidate.id == *id))
            .or_else(|| {
                eligible()
                    .filter(|candidate| Some(candidate.session) != last_resort)
                    .min_by_key(|candidate| succession_key(candidate))
            })
            .or_else(|| eligible().min_by_key(|candidate| succession_key(candidate)))
    }

    /// The session that would be elected if the current leader left now.
    #[must_use]
    pub fn next_in_line(&self) -> Option<SessionId> {
        let leader_session = self.tenure.as_ref().map(|tenure| tenure.session);
        let next = self.successor(None, leader_session)?.session;
        (Some(next) != leader_session).then_some(next)
    }

    /// Whether a candidate campaigns by key. If so, only such a candidate may be elected.
    pub(super) fn has_campaign_keys(&self) -> bool {
        self.candidates.iter().any(|candidate| candidate.key.is_some())
    }

    /// Adds a tenure that has ended to the history. Its job run is marked lost unless it has a
    /// result.
    pub(super) fn push_history(&mut self, past: PastTenure) {
        if let Some(job) = self.work.as_mut().and_then(|work| work.job.as_mut()) {
            job.end_tenure(past.token, Some(past.ended));
        }
        self.history.push(past);
    }

    pub(super) fn past_tenure(&self, token: Token) -> Option<&PastTenure> {
        self.history.as_slice().iter().rev().find(|past| past.token == token)
    }

    pub(super) fn token(&self) -> Option<Token> {
        self.tenure.as_ref().map(|tenure| tenure.token)
    }
}

/// Sort key for the order of succession: candidates with keys first, by creation revision; then
/// eligibility, priority, rank and arrival.
fn succession_key(
    candidate: &Candidate,
) -> (bool, Option<Revision>, Reverse<Precedence>, Revision) {
    let Candidate { key, precedence, arrived, .. } = candidate;
    (key.is_none(), *key, Reverse(*precedence), *arrived)
}

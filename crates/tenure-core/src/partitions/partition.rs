//! What one participant knows about one partition.

use super::failures::Failures;
use crate::{CandidateId, Moment};

/// What this participant does about a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Idle,
    /// Do not contend again before this moment.
    Backoff(Moment),
    Contending,
    Leading,
    /// Leading, but assigned to another participant since this moment.
    Surplus(Moment),
    HandingOver,
}

/// The state of one partition.
#[derive(Debug, Clone, Default)]
pub(super) struct Partition {
    pub(super) phase: Phase,
    /// Since when this participant leads it.
    pub(super) led_since: Option<Moment>,
    /// The leader that the store reported. The outer `None` means not yet reported.
    pub(super) leader: Option<Option<CandidateId>>,
    /// That report is out of date, as during an outage.
    pub(super) is_stale: bool,
    /// It is vacant because an operator has paused it.
    pub(super) is_paused: bool,
    pub(super) last_leader: Option<CandidateId>,
    /// While it is vacant: the participant that the plan assigns it to, and since when.
    pub(super) vacancy: Option<(Option<CandidateId>, Moment)>,
    /// The participant that left it vacant, if this one has taken it over.
    pub(super) taken_from: Option<CandidateId>,
    /// Its last ready check failed.
    pub(super) is_unready: bool,
    /// This participant leads it, or its eligibility check allows it to.
    pub(super) is_eligible: bool,
    /// Set to `PROBATION_CHECKS` when the eligibility check fails after having passed. Each pass counts it
    /// down. Until it is zero, a pass makes the participant eligible only for a vacant partition.
    pub(super) passes_needed: u32,
    pub(super) failures: Failures,
}

impl Partition {
    pub(super) fn is_leading(&self) -> bool {
        matches!(self.phase, Phase::Leading | Phase::Surplus(_) | Phase::HandingOver)
    }

    /// When the work will have run here for long enough to count as healthy.
    pub(super) fn stable_at(&self) -> Option<Moment> {
        Some(self.led_since? + self.failures.stable_after())
    }

    pub(super) fn is_stable(&self, now: Moment) -> bool {
        self.stable_at().is_some_and(|at| at <= now)
    }

    /// The leader. Local state overrides a report about `own_id`, which may be of an ended tenure.
    pub(super) fn current_leader<'a>(&'a self, own_id: &'a CandidateId) -> Option<&'a CandidateId> {
        match self.phase {
            // An evicted leader may wait out the pause without reporting its end. It must plan like the others.
            _ if self.is_paused => None,
            Phase::Leading | Phase::Surplus(_) => Some(own_id),
            _ => self.leader.as_ref()?.as_ref().filter(|leader| *leader != own_id),
        }
    }

    /// Ends this participant's campaign or tenure.
    pub(super) fn end(&mut self, retry_at: Option<Moment>) {
        self.phase = retry_at.map_or(Phase::Idle, Phase::Backoff);
        (self.led_since, self.vacancy, self.taken_from) = (None, None, None);
    }
}

//! `--eligible-check`: when an instance joins the queue, leaves it, and accepts a grant.

use super::{Effect, Phase, StateMachine, StopCause};

impl StateMachine {
    /// Whether a result of the eligibility check is needed now.
    pub(crate) fn needs_eligibility(&self) -> bool {
        match self.phase {
            Phase::Ineligible => true,
            Phase::Campaigning => self.has_pending_grant || self.repeats_eligible_check(),
            _ => false,
        }
    }

    /// For a partition, the parent process repeats the check.
    fn repeats_eligible_check(&self) -> bool {
        self.config.has_eligible_check && !self.config.is_partition
    }

    pub(super) fn on_prepared(&mut self) {
        if self.repeats_eligible_check() {
            self.phase = Phase::Ineligible;
        } else {
            self.campaign();
        }
    }

    pub(super) fn on_granted(&mut self) {
        self.has_pending_grant = true;
        self.emit(Effect::Recheck);
    }

    pub(super) fn on_eligibility(&mut self, is_eligible: bool) {
        match (self.phase, is_eligible) {
            (Phase::Ineligible, true) => self.campaign(),
            (Phase::Campaigning, true) if std::mem::take(&mut self.has_pending_grant) => {
                self.emit(Effect::Accept);
            }
            // No work has started, so nothing is stopped: a background hook may be what brings
            // this instance back in sync.
            (Phase::Campaigning, false) => {
                self.cause = Some(StopCause::Ineligible);
                self.release();
            }
            _ => {}
        }
    }

    fn campaign(&mut self) {
        self.phase = Phase::Campaigning;
        self.emit(Effect::Campaign);
    }
}

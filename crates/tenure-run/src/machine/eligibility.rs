//! `--eligible-check`: when an instance joins the queue, leaves it, accepts a grant, and
//! restarts its command.

use tenure_core::Moment;

use super::{Effect, Phase, StateMachine, StopCause};

impl StateMachine {
    /// Whether a result of the eligibility check is needed now.
    pub(crate) fn needs_eligibility(&self) -> bool {
        match self.phase {
            Phase::Ineligible => true,
            Phase::Campaigning => self.awaits_check || self.repeats_eligible_check(),
            Phase::RestartPending { .. } => self.awaits_check,
            _ => false,
        }
    }

    /// Whether this instance holds the election, and passes it on if the check fails.
    pub(crate) fn awaits_check(&self) -> bool {
        self.awaits_check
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
        if self.config.has_eligible_check {
            self.request_check();
        } else {
            self.emit(Effect::Accept);
        }
    }

    fn request_check(&mut self) {
        self.awaits_check = true;
        self.emit(Effect::Recheck);
    }

    pub(crate) fn checks_before_restart(&self) -> bool {
        self.config.has_eligible_check && !self.is_job()
    }

    /// The backoff is over. The crash may have cost a database its data, and if it came back as an empty
    /// primary, its replicas would copy that. So the check must pass before the restart.
    pub(super) fn restart_if_eligible(&mut self, now: Moment) {
        if !self.checks_before_restart() {
            self.start(now);
        } else if !self.awaits_check {
            self.request_check();
        }
    }

    pub(super) fn on_eligibility(&mut self, is_eligible: bool, now: Moment) {
        match (self.phase, is_eligible) {
            (Phase::Ineligible, true) => self.campaign(),
            (Phase::Campaigning, true) if std::mem::take(&mut self.awaits_check) => {
                self.emit(Effect::Accept);
            }
            // No work has started, so nothing is stopped: a background hook may be what brings
            // this instance back in sync.
            (Phase::Campaigning, false) => {
                self.tenure.cause = Some(StopCause::Ineligible);
                self.release();
            }
            // If the lease is at risk, `advance` stops everything.
            (Phase::RestartPending { .. }, true) if self.awaits_check && !self.is_at_risk(now) => {
                self.awaits_check = false;
                self.failures.restarts = self.failures.restarts.saturating_add(1);
                self.start(now);
            }
            (Phase::RestartPending { .. }, false) if self.awaits_check => {
                self.stop(StopCause::Ineligible, now);
            }
            _ => {}
        }
    }

    fn campaign(&mut self) {
        self.phase = Phase::Campaigning;
        self.emit(Effect::Campaign);
    }
}

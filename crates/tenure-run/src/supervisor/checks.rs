//! Runs the health and ready checks, and waits for the link of an address.

use std::{io, time::Duration};

use tenure_core::Moment;
use tenure_quorum::clock;

use super::Supervisor;
use crate::{
    address::no_link_message,
    checks::{CheckExit, CheckOutcome, check_error},
    children::ChildKind,
    machine::{Input, Phase},
    partitions::{CheckPermit, Instance},
    report::Event,
};

/// How often a partition's process tests whether it is its turn to run the ready check.
const INSTANCE_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Supervisor {
    pub(super) fn prepare(&mut self) {
        self.reset_eligible_check();
        if !self.machine.waits_for_failed_check() {
            self.health.clear_failures();
        }
        if self.health.next_deadline(Phase::Preparing).is_none() {
            self.campaign_if_link_up();
        }
    }

    /// Starts campaigning, unless an `--address` device has no link; then it waits for the link.
    pub(super) fn campaign_if_link_up(&mut self) {
        let link_error = self.workload.addresses.device_without_link().map(no_link_message);
        let was_reported = std::mem::replace(&mut self.health.link_down, link_error.is_some());
        match link_error {
            None => self.handle(Input::Prepared),
            Some(reason) if !was_reported => {
                self.event_log.emit(&self.candidacy.on_refused(reason, false));
            }
            Some(_) => {}
        }
    }

    pub(super) fn waits_for_link(&self) -> bool {
        self.health.link_down && self.machine.phase() == Phase::Preparing
    }

    pub(super) fn start_check(&mut self, now: Moment) {
        let phase = self.machine.phase();
        let is_waiting = matches!(phase, Phase::Preparing | Phase::Campaigning);
        if is_waiting
            && self.health.next_deadline(phase).is_some_and(|at| at <= now)
            && !self.take_turn(phase)
        {
            self.health.next_check_at = now + INSTANCE_POLL_INTERVAL;
        }
        let Some(deadline) = self.health.start_if_due(phase, now) else { return };
        let kind = self.health.kind(phase);
        let context = self.hook_context(kind.event(), !is_waiting);
        match self.workload.children.start_hook(kind, &context, Some(deadline)) {
            Some(Ok(_)) => self.handle(Input::HookStarted),
            Some(Err(error)) => self.on_check_result(kind, Err(error)),
            None => self.on_check_result(kind, Err(io::ErrorKind::NotFound.into())),
        }
    }

    /// Whether a partition's check may start now. It waits while the parent process runs the same check. After
    /// a grant it also needs a permit, because the end of a grace period grants all partitions at once.
    fn take_turn(&mut self, phase: Phase) -> bool {
        if Instance::of(&self.settings).is_some_and(|instance| instance.is_checking()) {
            return false;
        }
        if phase != Phase::Campaigning {
            return true;
        }
        self.eligibility.permit = CheckPermit::try_acquire(&self.settings);
        self.eligibility.permit.is_some()
    }

    /// After a failed `--check`, a job, `tenure address` and `tenure campaign` contend again only when it passes.
    /// A service cannot wait for that, because its command runs only on the leader.
    pub(super) fn on_check_result(&mut self, kind: ChildKind, result: CheckExit) {
        let error = check_error(result, clock::moment() >= self.health.next_check_at);
        let (succeeded, error) = (error.is_none(), error.unwrap_or_default());
        if kind == ChildKind::ReadyCheck
            && !succeeded
            && let Some(instance) = Instance::of(&self.settings)
        {
            // If this report is lost, the next failed check sends another.
            let _ = instance.report_failure();
        }
        let phase = self.machine.phase();
        // A ready check runs during a campaign only while a grant waits for it.
        let has_grant = kind == ChildKind::ReadyCheck && phase == Phase::Campaigning;
        self.eligibility.permit.take_if(|_| kind == ChildKind::ReadyCheck);
        match self.health.on_result(kind, phase, succeeded, clock::moment()) {
            None => {}
            Some(CheckOutcome::Ready) if has_grant => self.handle(Input::Granted),
            Some(CheckOutcome::Ready) => self.campaign_if_link_up(),
            Some(CheckOutcome::NotReady) => {
                self.event_log
                    .emit(&self.candidacy.on_refused(format!("--ready-check {error}"), false));
                if has_grant {
                    self.handle(Input::Eligible(false));
                }
            }
            Some(CheckOutcome::Failures(failures)) => {
                self.event_log.emit(&Event::CheckFailed { failures, error });
                if self.health.has_failed() {
                    self.handle(Input::CheckFailed);
                }
            }
        }
    }
}

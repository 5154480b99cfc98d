//! Runs `--eligible-check` while the state machine needs its result.

use std::{io, time::Duration};

use tenure_core::Moment;
use tenure_quorum::clock;
use tokio::sync::oneshot;

use super::Supervisor;
use crate::{
    checks::{CheckExit, check_error},
    children::ChildKind,
    ipc::Message,
    machine::{Input, Phase},
    partitions::CheckPermit,
    store::StoreCommand,
};

/// How often the holder of a partition tries to get its permit.
const PERMIT_RETRY_DELAY: Duration = Duration::from_millis(20);

/// The state of the eligibility check.
#[derive(Default)]
pub(super) struct Eligibility {
    next_check_at: Moment,
    /// Set while this check runs, or a ready check at a grant.
    pub(super) permit: Option<CheckPermit>,
    /// The last check has failed, and that was reported.
    is_failing: bool,
    /// Lets the store thread go on with a grant.
    pub(super) accept_tx: Option<oneshot::Sender<()>>,
}

impl Supervisor {
    pub(super) fn next_eligible_check_at(&self) -> Option<Moment> {
        let Eligibility { next_check_at, permit, .. } = &self.eligibility;
        (permit.is_none() && self.machine.needs_eligibility()).then_some(*next_check_at)
    }

    /// Discards a running check, and makes the next one due.
    pub(super) fn reset_eligible_check(&mut self) {
        self.workload.children.discard(ChildKind::EligibleCheck);
        (self.eligibility.permit, self.eligibility.next_check_at) = (None, Moment::default());
    }

    pub(super) fn start_eligible_check(&mut self, now: Moment) {
        if self.next_eligible_check_at().is_none_or(|at| at > now) {
            return;
        }
        self.eligibility.permit = CheckPermit::try_acquire(&self.settings);
        if self.eligibility.permit.is_none() {
            self.eligibility.next_check_at = now + PERMIT_RETRY_DELAY;
            return;
        }
        let kind = ChildKind::EligibleCheck;
        let deadline = now + self.settings.options.health.check_interval;
        self.eligibility.next_check_at = deadline;
        let context = self.hook_context(kind.event(), false);
        match self.workload.children.start_hook(kind, &context, Some(deadline)) {
            Some(Ok(_)) => self.handle(Input::HookStarted),
            Some(Err(error)) => self.on_eligible_check_result(Err(error)),
            None => self.on_eligible_check_result(Err(io::ErrorKind::NotFound.into())),
        }
    }

    pub(super) fn on_eligible_check_result(&mut self, result: CheckExit) {
        self.eligibility.permit = None;
        if !self.machine.needs_eligibility() {
            return;
        }
        let error = check_error(result, clock::moment() >= self.eligibility.next_check_at);
        let passed = error.is_none();
        let was_failing = std::mem::replace(&mut self.eligibility.is_failing, !passed);
        if passed && was_failing {
            tracing::info!("--eligible-check passed");
        } else if let (false, Some(error)) = (was_failing, error) {
            let action = if self.machine.awaits_check() { ", releasing leadership" } else { "" };
            let reason = format!("--eligible-check {error}{action}");
            self.event_log.emit(&self.candidacy.on_refused(reason, false));
            // A replica that is catching up has started.
            self.workload.front.send(&Message::Standby);
            self.workload.front.notify("READY=1\nSTATUS=not eligible to lead");
        }
        self.handle(Input::Eligible(passed));
        if self.machine.phase() == Phase::Ineligible && self.candidacy.is_connected() {
            self.send_command(StoreCommand::ReadSlot);
        }
    }
}

//! The state of the work as others see it: on this process's HTTP ports, and in the store.

use tenure_core::{
    job::RunEnd,
    work::{RunResult, ServiceStatus},
};
use tenure_quorum::clock;

use super::Supervisor;
use crate::{
    environment::{FAILURE_EVENT, HookContext},
    machine::{FAILED, Phase, StopCause},
    store_thread::StoreCommand,
};

impl Supervisor {
    pub(super) fn publish_status(&mut self) {
        if let Some(failure) = self.tenure.take_failure(&self.machine) {
            self.candidacy.publish_failure(failure);
        }
        let phase = self.machine.phase();
        let command_pid = self.workload.children.command_pid();
        let is_serving = match phase {
            Phase::Running | Phase::Holding => true,
            Phase::Stopping { .. } => command_pid.is_some(),
            _ => false,
        };
        let service = self.candidacy.publish_service(is_serving, |last| self.next_status(last));
        let mut status = self.status.lock();
        status.election = self.tenure.election.clone();
        status.command_pid = command_pid;
        status.is_serving = is_serving;
        status.service = service;
        status.is_campaigning = phase == Phase::Campaigning;
        status.connected = self.candidacy.is_connected && self.candidacy.knows_leader;
        status.not_voting_reason.clone_from(&self.candidacy.not_voting_reason);
    }

    /// The status that follows `last`, if anything has changed in the current tenure.
    fn next_status(&self, last: Option<&ServiceStatus>) -> Option<ServiceStatus> {
        let token = self.tenure.token?;
        let state = self.machine.service_state()?;
        let failures = self.machine.failures();
        let last = last.filter(|last| last.token == token);
        let status = ServiceStatus {
            token,
            sequence: last.map_or(0, |last| last.sequence),
            state,
            since: last
                .filter(|last| last.state == state)
                .map_or_else(clock::wall_time, |last| last.since),
            restarts: failures.restarts,
            failures: failures.consecutive,
            last_exit: failures.last_exit,
        };
        let sequence = status.sequence.saturating_add(1);
        (last != Some(&status)).then_some(ServiceStatus { sequence, ..status })
    }

    /// The context for `--on-failure`, if this tenure's run has failed and is not tried again.
    pub(super) fn final_failure(&self, end: RunEnd) -> Option<HookContext> {
        use StopCause::{Exited, PromoteFailed, StartFailed};
        let run = self.tenure.run.as_ref().filter(|_| self.tenure.token.is_some())?;
        let tick = self.settings.options.tick.as_ref();
        let is_final = if self.tenure.has_started {
            // No attempt starts after the next tick.
            let retry_at = clock::wall_time().after(self.machine.step_aside_delay());
            !run.has_attempts_left || tick.is_some_and(|tick| retry_at >= tick.next)
        } else {
            let has_failed =
                matches!(self.machine.cause(), Some(Exited | PromoteFailed | StartFailed(FAILED)));
            has_failed && !tick.is_some_and(|tick| tick.has_failed_to_start)
        };
        let result = self.tenure.result.unwrap_or(end.result);
        (is_final && result != RunResult::Succeeded)
            .then(|| self.hook_context(FAILURE_EVENT, false).into_failure(result))
    }

    /// Records a job's result once the command and all its descendants have exited on their own.
    /// This does not wait for the release, which a hook or `--on-exit hold` can delay.
    pub(super) fn finish_run(&mut self) {
        let has_exited =
            self.machine.cause() == Some(StopCause::Exited) && self.machine.exit_status().is_some();
        if !has_exited || self.tenure.result.is_some() {
            return;
        }
        let end = self.tenure.run_end(&self.machine);
        self.tenure.result = Some(end.result);
        if let Some(token) = self.tenure.token.filter(|_| end.result == RunResult::Succeeded) {
            // Do this before the release, because this same instance may be elected next.
            self.workload.safeguards.shm.record_slot_done(token);
        }
        if self.tenure.run.is_some() {
            self.send_command(StoreCommand::Finished(end));
        }
    }
}

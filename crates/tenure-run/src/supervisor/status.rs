//! The state of the work as others see it: on this process's HTTP ports, and in the store.

use tenure_core::{
    WallTime,
    job::{Mode, RunEnd},
    work::{Run, RunResult, ServiceStatus},
};
use tenure_quorum::clock;

use super::Supervisor;
use crate::{
    children::environment::{FAILURE_EVENT, HookContext},
    machine::{FAILED, Input, Phase, StopCause},
    report::Event,
    store::StoreCommand,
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
        status.connected = self.candidacy.is_connected() && self.candidacy.knows_leader;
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

    /// Returns how and when the run ended. The job machine records the retry that follows from both.
    pub(super) fn end_run(&mut self) -> (RunEnd, WallTime) {
        let (end, now) = (self.tenure.run_end(&self.machine), clock::wall_time());
        if self.tenure.token.is_some() && self.tenure.result.is_none() {
            self.tenure.retry_at = self.tenure.retry_policy.retry_at(end.result, now);
        }
        (end, now)
    }

    /// At a release: gives up the slots that have failed for good, and prepares their `--on-failure`.
    pub(super) fn report_failures(&mut self, end: RunEnd) {
        if let Some(run) = self.tenure.abandoned_run.take() {
            let slot = run.slot.as_str();
            tracing::warn!(slot, host = %run.host, "an earlier slot has failed, and its retry did not start in time");
            let context = self.earlier_run_context(&run, StopCause::SlotSuperseded);
            self.pending_failures.push(context.into_failure(run.result));
        }
        if let Some(context) = self.final_failure(end) {
            self.pending_failures.push(context);
            if self.tenure.has_started {
                self.machine.handle(Input::AttemptsLeft(false), clock::moment());
            }
        }
    }

    /// The context for `--on-failure` about a run of another tenure.
    pub(super) fn earlier_run_context(&self, run: &Run, cause: StopCause) -> HookContext {
        HookContext {
            token: Some(run.token),
            attempt: Some((run.slot.as_str().to_owned(), run.attempt)),
            reason: Some(cause.as_str()),
            ..HookContext::new(FAILURE_EVENT, self.tenure.election.clone())
        }
    }

    /// The context for `--on-failure`, if this tenure's run has failed and is not tried again.
    fn final_failure(&self, end: RunEnd) -> Option<HookContext> {
        use StopCause::{Exited, PromoteFailed, StartFailed};
        let tick = self.settings.options.tick.as_ref();
        let is_repeat = tick.is_some_and(|tick| tick.has_failed_to_start);
        if self.tenure.run.is_none() {
            // A store that refuses the start does not record it either, so only the hook can report it.
            let is_refused = self.machine.cause() == Some(StopCause::Failed)
                && self.settings.job.mode == Mode::Scheduled;
            return (is_refused && !is_repeat)
                .then(|| self.hook_context(FAILURE_EVENT, false).into_failure(end.result));
        }
        self.tenure.token?;
        let is_final = if self.tenure.has_started {
            self.tenure.retry_at.is_none()
        } else {
            let has_failed =
                matches!(self.machine.cause(), Some(Exited | PromoteFailed | StartFailed(FAILED)));
            has_failed && !is_repeat
        };
        let result = self.tenure.result.unwrap_or(end.result);
        (is_final && result != RunResult::Succeeded)
            .then(|| self.hook_context(FAILURE_EVENT, false).into_failure(result))
    }

    /// Neither `--on-failure` nor a requested exit waits for a delayed result or release. The lease then expires.
    pub(super) fn poll_delayed_end(&mut self) {
        if !self.tenure.is_end_delayed() {
            return;
        }
        self.run_effects();
        // Act as if the store had responded. The machine may then release once more, to leave the queue.
        while self.machine.is_exit_requested() && self.machine.phase() == Phase::Releasing {
            if let Some(result) = self.tenure.delayed_result.take() {
                let reason = format!("stopped before the store responded. Result: {result}");
                self.event_log.emit(&Event::RunNotRecorded { reason });
            }
            self.handle(Input::Released);
        }
    }

    /// Records a job's result once the command and all its descendants have exited on their own.
    /// This does not wait for the release, which a hook or `--on-exit hold` can delay.
    pub(super) fn finish_run(&mut self) {
        let has_exited =
            self.machine.cause() == Some(StopCause::Exited) && self.machine.exit_status().is_some();
        if !has_exited || self.tenure.result.is_some() {
            return;
        }
        let (end, ended_at) = self.end_run();
        self.tenure.result = Some(end.result);
        if let Some(token) = self.tenure.token.filter(|_| end.result == RunResult::Succeeded) {
            // Do this before the release, because this same instance may be elected next.
            self.workload.safeguards.shm.record_slot_done(token);
        }
        if self.tenure.run.is_some() {
            self.send_command(StoreCommand::Finished(end, ended_at));
        }
    }
}

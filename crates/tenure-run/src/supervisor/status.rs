//! The state of the work as others see it: on this process's HTTP ports, and in the store.

use tenure_core::work::{RunResult, ServiceStatus};
use tenure_quorum::clock;

use super::Supervisor;
use crate::{
    machine::{Phase, StopCause},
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

    /// Records a job's result once the command and all its descendants have exited on their own.
    /// This does not wait for the release, which a hook or `--on-exit hold` can delay.
    pub(super) fn finish_run(&mut self) {
        let has_exited =
            self.machine.cause() == Some(StopCause::Exited) && self.machine.exit_status().is_some();
        if !has_exited || std::mem::replace(&mut self.tenure.is_finished, true) {
            return;
        }
        let end = self.tenure.run_end(&self.machine);
        if let Some(token) = self.tenure.token.filter(|_| end.result == RunResult::Succeeded) {
            // Do this before the release, because this same instance may be elected next.
            self.workload.safeguards.shm.record_slot_done(token);
        }
        if self.tenure.run.is_some() {
            self.send_command(StoreCommand::Finished(end));
        }
    }
}

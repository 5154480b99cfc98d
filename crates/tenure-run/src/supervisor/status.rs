//! The state of the work as others see it: on this process's HTTP ports, and in the store.

use tenure_core::work::{RunResult, ServiceStatus};
use tenure_quorum::clock;

use super::Supervisor;
use crate::{
    machine::{Phase, StopCause},
    settings::WorkKind,
    store_thread::StoreCommand,
};

impl Supervisor {
    pub(super) fn publish(&self) {
        let phase = self.machine.phase();
        let child = self.workload.children.command();
        let is_serving = match phase {
            Phase::Running | Phase::Holding => true,
            Phase::Stopping { .. } => child.is_some(),
            _ => false,
        };
        let service = self.candidacy.publish_service(is_serving, |last| self.next_status(last));
        let mut status = self.status.lock();
        status.election = self.tenure.election.clone();
        status.child = child;
        status.is_serving = is_serving;
        status.service = service;
        status.is_campaigning = phase == Phase::Campaigning;
        status.connected = self.candidacy.is_connected && self.candidacy.knows_leader;
        status.no_vote.clone_from(&self.candidacy.no_vote);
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
                .map_or_else(clock::wall, |last| last.since),
            restarts: failures.restarts,
            failures: failures.consecutive,
            last_exit: failures.last_exit,
        };
        let sequence = status.sequence.saturating_add(1);
        (last != Some(&status)).then_some(ServiceStatus { sequence, ..status })
    }

    /// The command has exited by itself, and nothing of it is left. A job's result is recorded now,
    /// because a hook or `--on-exit hold` can delay the release.
    pub(super) fn finish_run(&mut self) {
        let has_exited =
            self.machine.cause() == Some(StopCause::Exited) && self.machine.exit_status().is_some();
        if !has_exited || std::mem::replace(&mut self.tenure.is_finished, true) {
            return;
        }
        let result = self.machine.run_result();
        if result == RunResult::Succeeded {
            // Before the release: this very instance may be elected next.
            self.workload.safeguards.shm.finish_slot();
        }
        if self.settings.work_kind() == WorkKind::Job {
            self.send_command(StoreCommand::Finished(result));
        }
    }
}

//! Calls `--on-failure` for runs whose own host could not, even while this instance's command runs.

use tenure_core::{
    Token,
    job::scheduler::Progress,
    work::{Run, RunResult},
};

use super::Supervisor;
use crate::machine::StopCause;

impl Supervisor {
    pub(super) fn on_run_lost(&mut self, run: Run) {
        // The wait for a late result must not hold up the scheduler's other starts.
        self.report_progress(Progress::Waiting);
        self.lost_runs.insert(run.token, run);
    }

    pub(super) fn on_lost_run_checked(&mut self, token: Token, is_lost: bool) {
        if let Some(run) = self.lost_runs.remove(&token).filter(|_| is_lost) {
            self.report_lost_run(&run);
        }
    }

    /// A stop signal ends the wait. The run is then reported, because no other host will do so.
    pub(super) fn awaits_late_result(&self) -> bool {
        !self.machine.is_exit_requested() && !self.lost_runs.is_empty()
    }

    pub(super) fn report_unchecked_runs(&mut self) {
        for run in std::mem::take(&mut self.lost_runs).into_values() {
            self.report_lost_run(&run);
        }
    }

    /// Queues the hook. If the end of the job's next run interrupts it, it is called again.
    fn report_lost_run(&mut self, run: &Run) {
        tracing::warn!(slot = run.slot.as_str(), host = %run.host, "a run was lost with its host");
        let context = self.earlier_run_context(run, StopCause::Lost);
        self.workload.children.queue_hook(context.into_failure(RunResult::Lost));
    }
}

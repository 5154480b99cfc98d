//! Whether a surviving host reports a run that another host has lost.

use alloc::vec::Vec;
use core::time::Duration;

use crate::work::{Job, Run, RunResult};

/// A run without a result, which is not retried. Its host has died, or has not reached the store yet.
#[derive(Debug, Clone)]
pub struct LostRun {
    /// The run.
    pub run: Run,
    /// The run's own host expected a retry, so it does not call `--on-failure` even if it is alive.
    pub(super) had_attempts_left: bool,
    /// An earlier run found this one lost, but was itself lost before it could report that.
    pub(super) is_inherited: bool,
}

impl LostRun {
    /// How long to wait before reporting the run, in case its host is alive and delivers a result. The run
    /// is reported as lost even with a live host, if that host stays cut off for longer.
    pub const GRACE_PERIOD: Duration = Duration::from_secs(10);

    /// The lost runs that nobody may have reported, because every run since was lost too. Oldest first.
    ///
    /// This covers a survivor that died during its wait, but only if it had started a run too.
    pub(super) fn inherited(job: &Job) -> Vec<Self> {
        let runs: Vec<_> = job.runs().iter().filter(|run| run.took_slot()).collect();
        let has_no_result = |run: &Run| matches!(run.result, RunResult::Running | RunResult::Lost);
        let lost = runs.rsplit(|run| !has_no_result(run)).next().unwrap_or_default();
        let last_attempts = lost.windows(2).filter(|pair| pair[0].slot != pair[1].slot);
        last_attempts
            .map(|pair| Self { run: pair[0].clone(), had_attempts_left: false, is_inherited: true })
            .filter(|lost| !lost.is_settled_by(job))
            .collect()
    }

    /// Whether a later record shows that the run needs no report from another host.
    #[must_use]
    pub fn is_settled_by(&self, job: &Job) -> bool {
        let mut runs = job.runs().iter().chain(job.last_success());
        job.is_reported(self.run.token)
            // The record keeps only the latest report. A host reports the inherited runs first, so a later
            // report covers this one.
            || (self.is_inherited && job.last_reported() > Some(self.run.token))
            || match runs.find(|run| run.token == self.run.token).map(|run| run.result) {
                Some(RunResult::Succeeded) => true,
                Some(RunResult::Failed(_) | RunResult::TimedOut) => !self.had_attempts_left,
                Some(RunResult::Running | RunResult::Lost) | None => false,
            }
    }
}

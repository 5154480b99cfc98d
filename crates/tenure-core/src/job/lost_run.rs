//! Whether a surviving host reports a run that another host has lost.

// A survivor reports a lost run only for a job with slots. If it dies during its 10 s wait, the
// next survivor reports that run only if the first one had started a run too. A survivor also calls
// the hook if the run's host is alive, but has 0.1.8 or stays cut off for 10 s longer.

use alloc::vec::Vec;
use core::time::Duration;

use crate::work::{Job, Run, RunResult};

/// A run without a result, which is not retried. Its host has died, or has not reached the store yet.
#[derive(Debug, Clone)]
pub struct LostRun {
    /// The run.
    pub run: Run,
    /// Its own host expected a retry, and so reports no failure.
    pub(super) had_attempts_left: bool,
    /// An earlier tenure found it, and was lost too.
    pub(super) is_inherited: bool,
}

impl LostRun {
    /// How long a host that is alive gets to deliver its result.
    pub const GRACE_PERIOD: Duration = Duration::from_secs(10);

    /// The lost runs that nobody may have reported, because every run since was lost too. Oldest first.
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
            // The record keeps only the latest report, whose host has made the earlier ones too.
            || (self.is_inherited && job.last_reported() > Some(self.run.token))
            || match runs.find(|run| run.token == self.run.token).map(|run| run.result) {
                Some(RunResult::Succeeded) => true,
                Some(RunResult::Failed(_) | RunResult::TimedOut) => !self.had_attempts_left,
                Some(RunResult::Running | RunResult::Lost) | None => false,
            }
    }
}

//! Whether a surviving host reports a run that another host has lost.

use core::time::Duration;

use crate::work::{Job, Run, RunResult};

/// A run without a result, which is not retried. Its host has died, or has not reached the store yet.
#[derive(Debug, Clone)]
pub struct LostRun {
    /// The run.
    pub run: Run,
    /// Its own host expected a retry, and so reports no failure.
    pub(super) had_attempts_left: bool,
}

impl LostRun {
    /// How long a host that is alive gets to deliver its result.
    pub const GRACE_PERIOD: Duration = Duration::from_secs(10);

    /// Whether a later record shows that the run needs no report from another host.
    #[must_use]
    pub fn is_settled_by(&self, job: &Job) -> bool {
        let mut runs = job.runs().iter().chain(job.last_success());
        job.is_reported(self.run.token)
            || match runs.find(|run| run.token == self.run.token).map(|run| run.result) {
                Some(RunResult::Succeeded) => true,
                Some(RunResult::Failed(_) | RunResult::TimedOut) => !self.had_attempts_left,
                Some(RunResult::Running | RunResult::Lost) | None => false,
            }
    }
}

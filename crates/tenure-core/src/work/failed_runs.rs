//! The count of a job's failed runs, which outlasts the runs themselves.

use serde::{Deserialize, Serialize};

use super::{Run, RunResult};
use crate::{Token, WallTime};

/// The runs that failed, timed out or were lost. Backfills do not count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FailedRuns {
    /// How many there were. It falls by one if a lost run reports a success after all. In a record
    /// from 0.1.6 or earlier, it starts with the runs that the record had kept.
    pub count: u64,
    /// The token of the latest one, and its end, or its start if the end is unknown.
    pub last: Option<(Token, WallTime)>,
}

impl FailedRuns {
    /// Adds a run, if it failed.
    pub(super) fn with(self, run: &Run) -> Self {
        if run.is_backfill || matches!(run.result, RunResult::Running | RunResult::Succeeded) {
            return self;
        }
        let last = self.last.max(Some((run.token, run.ended.unwrap_or(run.started))));
        Self { count: self.count.saturating_add(1), last }
    }
}

//! The request for a list of jobs.

use serde::{Deserialize, Serialize};
use tenure_core::{ElectionName, WallTime};

/// Which jobs to list. The response has the elections that have run records, in the order of their
/// names, and says whether any were left out.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct JobQuery {
    /// Only names with this prefix.
    pub prefix: String,
    /// Only names after this one, with which the previous page ended.
    pub after: Option<ElectionName>,
    /// At most this many jobs. Those with a problem are chosen first.
    pub limit: Option<u32>,
    /// The time at which a job counts as overdue, for `limit`.
    pub now: WallTime,
    /// All runs of each job, instead of the last two.
    pub with_runs: bool,
}

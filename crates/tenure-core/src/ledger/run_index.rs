//! The bound on the run records of all jobs together.

use alloc::collections::BTreeSet;
use serde::{Deserialize, Serialize};

use crate::{ElectionName, Token, work::Job};

/// Counts the runs in the ledger, and finds the oldest one that may be dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunIndex {
    count: usize,
    /// For each job with more than [`Job::MIN_RUNS`] runs, the token of its oldest run.
    oldest: BTreeSet<(Token, ElectionName)>,
}

impl RunIndex {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Call after a job has changed.
    pub(super) fn insert(&mut self, name: &ElectionName, job: Option<&Job>) {
        self.count += job.map_or(0, |job| job.runs().len());
        self.oldest.extend(key(name, job));
    }

    /// Call before a job is changed or removed.
    pub(super) fn remove(&mut self, name: &ElectionName, job: Option<&Job>) {
        self.count -= job.map_or(0, |job| job.runs().len());
        if let Some(key) = key(name, job) {
            self.oldest.remove(&key);
        }
    }

    /// The job that must drop its oldest run, if there are more than `max` runs.
    pub(super) fn next_to_trim(&self, max: usize) -> Option<ElectionName> {
        self.oldest.first().filter(|_| self.count > max).map(|(_, name)| name.clone())
    }
}

fn key(name: &ElectionName, job: Option<&Job>) -> Option<(Token, ElectionName)> {
    let runs = job?.runs();
    (runs.len() > Job::MIN_RUNS).then(|| (runs[0].token, name.clone()))
}

//! What the store knows of other versions of a crontab.
//!
//! Unless a job is named explicitly, its name is derived from its entry, so an edit renames it. After a
//! rollback, the old name seems to have missed the latest tick, although the edited entry ran it. This
//! module detects that, so that the tick is not run again as a catch-up.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    ElectionName, WallTime,
    job::Schedule,
    work::{Job, RunResult},
};

use super::names;

/// The jobs of one application that have derived names.
#[derive(Debug, Default)]
pub(super) struct Versions {
    /// The latest start of any job that is not in this version of the file.
    other_started_at: Option<WallTime>,
    /// When each job that is in this version last ran. `Schedule::NEVER`, which is later than every
    /// tick, if it is still running.
    active_at: BTreeMap<ElectionName, WallTime>,
}

impl Versions {
    pub(super) fn new(
        prefix: &str,
        current: &BTreeSet<ElectionName>,
        jobs: Vec<(ElectionName, Job)>,
    ) -> Self {
        let mut versions = Self::default();
        let is_derived =
            |name: &ElectionName| name.as_str().strip_prefix(prefix).is_some_and(names::is_derived);
        for (name, job) in jobs.into_iter().filter(|(name, _)| is_derived(name)) {
            if current.contains(&name) {
                let active_at = job.runs().iter().map(|run| match run.result {
                    RunResult::Running => Schedule::NEVER,
                    _ => run.ended.unwrap_or(run.started),
                });
                versions.active_at.extend(active_at.max().map(|at| (name, at)));
            } else {
                let started_at = job.runs().iter().map(|run| run.started).max();
                versions.other_started_at = versions.other_started_at.max(started_at);
            }
        }
        versions
    }

    /// Whether this tick was left to another version of the file: a job of that version has started since the
    /// tick, and this job last ran before it. If this job was still running at the tick, the tick only had to
    /// wait.
    pub(super) fn was_replaced(&self, name: &ElectionName, tick: WallTime) -> bool {
        self.other_started_at >= Some(tick) && self.active_at.get(name).is_some_and(|at| *at < tick)
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{Token, work::Run};

    use super::*;

    #[test]
    fn only_a_run_of_a_removed_entry_at_or_after_the_tick_prevents_the_catch_up() {
        let at = WallTime::from_micros;
        let job = |name: &str, started| {
            let run = Run::start("", 1, "host", Token::new(1), at(started));
            let run = run.finish(RunResult::Succeeded, at(started + 2));
            let job = serde_json::json!({ "runs": [run], "first_started": at(started) });
            let job: Job = serde_json::from_value(job).unwrap();
            (ElectionName::new(name).unwrap(), job)
        };
        let was_replaced = |own_start, other: &str, other_start| {
            let own = job("app/a-00000001", own_start);
            let (name, current) = (own.0.clone(), [own.0.clone()].into());
            Versions::new("app/", &current, vec![own, job(other, other_start)])
                .was_replaced(&name, at(10))
        };
        assert!(was_replaced(5, "app/a-00000002", 10));
        assert!(!was_replaced(5, "app/a-00000002", 9), "all replicas were down at the tick");
        assert!(!was_replaced(11, "app/a-00000002", 10), "the tick has attempts left");
        assert!(!was_replaced(9, "app/a-00000002", 10), "the tick waited for the previous run");
        assert!(!was_replaced(5, "app/report", 10), "that job may be from anywhere");
    }
}

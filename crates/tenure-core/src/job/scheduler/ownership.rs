//! Which jobs a crontab may retire.
//!
//! A crontab's id is `APP/FILE`: its `--name`, and a hash of its path. 0.1.8 recorded only `APP`.
//!
//! A crontab retires the jobs that its previous version had and it lacks, also if they have failed.
//! That version has the same `--name`, and either the same path or an entry in common.

use alloc::collections::BTreeSet;

use super::reconcile::MAX_DEPLOY_TIME;
use crate::{ElectionName, WallTime, work::Job};

/// What a crontab knows of its own past, from the records at the time of loading.
#[derive(Debug, Clone)]
pub struct Ownership {
    app: ElectionName,
    id: ElectionName,
    /// The ids that this file has probably had before, as a deploy may change its path.
    former_ids: BTreeSet<ElectionName>,
    loaded_at: WallTime,
}

impl Ownership {
    /// `jobs` are all jobs of the store, each with whether the file has it.
    pub fn new<'a>(
        app: ElectionName,
        id: ElectionName,
        jobs: impl Iterator<Item = (&'a Job, bool)> + Clone,
        now: WallTime,
    ) -> Self {
        // If this id has no jobs yet, the file may have moved, and its jobs' ids are its former ones.
        // Otherwise a job with another id is only an entry that was moved here from another file.
        let is_new =
            jobs.clone().all(|(job, _)| job.crontab() != Some(&id) || job.removed_at().is_some());
        let inherited = jobs.filter(|(_, is_in_file)| is_new && *is_in_file);
        let former_ids =
            inherited.filter_map(|(job, _)| job.crontab()).chain([&app]).cloned().collect();
        Self { app, id, former_ids, loaded_at: now }
    }

    /// Whether a crontab with this `--name` has scheduled the job. `None` if the record names none.
    #[must_use]
    pub fn is_of_app(&self, job: &Job) -> Option<bool> {
        let id = job.crontab()?.as_str();
        Some(
            id.rsplit_once("/cron-").is_some_and(|(app, _)| app == self.app.as_str())
                || id == self.app.as_str(),
        )
    }

    /// Whether to retire a job of this `--name` that is not in the file.
    #[must_use]
    pub fn may_retire(&self, job: &Job, now: WallTime) -> bool {
        // A file that still runs jobs long after this one was loaded is another crontab.
        let is_from_former_file = self.is_of_app(job) != Some(false)
            && job.crontab().is_none_or(|id| self.former_ids.contains(id))
            && job.last_run().is_none_or(|run| run.started.since(self.loaded_at) < MAX_DEPLOY_TIME);
        // A record without a path may belong to any file of this `--name`, so it is not retired while it may
        // alert.
        let keeps_alarm = job.crontab().is_none_or(|id| *id == self.app) && job.may_alert(now);
        !job.was_run_elsewhere()
            && (job.crontab() == Some(&self.id) || (is_from_former_file && !keeps_alarm))
    }
}

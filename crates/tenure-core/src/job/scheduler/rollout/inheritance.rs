//! Which ticks the previous version of a crontab has left to a new entry.
//!
//! Nothing says which job an edited entry was. So its *predecessors* are the retired jobs with the same
//! schedule. If there is none, they are all the others, except a job of another program for which a new entry
//! has both the program and the schedule. It runs no tick up to the latest that they have taken.

use alloc::{collections::BTreeSet, string::String, vec::Vec};
use core::time::Duration;

use super::Entry;
use crate::{
    ElectionName, WallTime,
    job::scheduler::{CronJob, Past},
    work::Job,
};

/// How far the hosts' clocks may differ. A tick that is further ahead was taken by a wrong clock.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(60);

/// The program and the schedule of each entry that a version adds.
pub(super) struct Additions(BTreeSet<(String, u32)>);

impl Additions {
    pub(super) fn new<'a>(entries: impl Iterator<Item = &'a CronJob>) -> Self {
        Self(entries.map(|it| (program(&it.name).into(), it.schedule.fingerprint)).collect())
    }

    /// Either alone proves little: many entries run `python`, and many are hourly.
    fn have_successor(&self, name: &ElectionName, job: &Job) -> bool {
        job.schedule().is_some_and(|it| self.0.contains(&(program(name).into(), it)))
    }
}

/// A derived name without its hash: `shop/backup`.
fn program(name: &ElectionName) -> &str {
    name.as_str().rsplit_once('-').map_or(name.as_str(), |(program, _)| program)
}

pub(super) struct Inheritance {
    pub(super) past: Past,
    /// The first tick that the entry owes.
    pub(super) first_tick: WallTime,
}

impl Inheritance {
    /// `retired` are the application's jobs that this version lacks.
    pub(super) fn new<'a>(
        entry: &Entry,
        retired: impl Iterator<Item = (&'a ElectionName, &'a Job)>,
        additions: &Additions,
        wall: WallTime,
    ) -> Self {
        let schedule = &entry.job.schedule;
        let tick = schedule.latest(wall);
        let was_removed_before = |job: &Job, at| job.removed_at().is_some_and(|it| it < at);
        let (mut alike, mut others) = (Vec::new(), Vec::new());
        let since = tick.before(MAX_CLOCK_SKEW);
        for (name, job) in retired.filter(|(_, job)| !was_removed_before(job, since)) {
            if job.schedule() == Some(schedule.fingerprint) {
                alike.push(job);
            } else if program(name) == program(&entry.job.name)
                || !additions.have_successor(name, job)
            {
                others.push(job);
            }
        }
        let latest = |jobs: &[&Job]| {
            let ticks = jobs.iter().filter_map(|job| job.latest_tick());
            ticks.filter(|at| at.since(wall) <= MAX_CLOCK_SKEW).max().unwrap_or_default()
        };
        let is_owed = alike.iter().any(|job| {
            !was_removed_before(job, tick)
                && (job.latest_tick().is_some() || job.was_declared_by(schedule, tick))
        });
        let done_until = if is_owed { latest(&alike) } else { latest(&alike).max(latest(&others)) };
        let is_catch_up = tick < entry.loaded_at && !is_owed;
        let is_due = tick > done_until && !is_catch_up && wall < tick.after(entry.job.max_delay);
        let first_tick = if is_due { tick } else { schedule.next(wall.max(done_until)) };
        Self { past: Past { done_until, is_catch_up }, first_tick }
    }
}

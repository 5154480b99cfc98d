//! Which ticks the previous version of a crontab has left to a new entry.
//!
//! Nothing says which job an edited entry was. So its *predecessors* are the retired jobs with the same
//! schedule, or all retired jobs if there is none. It runs no tick up to the latest that they have taken.

use alloc::vec::Vec;
use core::time::Duration;

use super::Entry;
use crate::{WallTime, job::scheduler::Past, work::Job};

/// How far the hosts' clocks may differ. A tick that is further ahead was taken by a wrong clock.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(60);

pub(super) struct Inheritance {
    pub(super) past: Past,
    /// The first tick that the entry owes.
    pub(super) first_tick: WallTime,
}

impl Inheritance {
    /// `retired` are the application's jobs that this version lacks.
    pub(super) fn new<'a>(
        entry: &Entry,
        retired: impl Iterator<Item = &'a Job>,
        wall: WallTime,
    ) -> Self {
        let schedule = &entry.job.schedule;
        let tick = schedule.latest(wall);
        let was_removed_before = |job: &Job, at| job.removed_at().is_some_and(|it| it < at);
        let (alike, others): (Vec<_>, Vec<_>) = retired
            .filter(|job| !was_removed_before(job, tick.before(MAX_CLOCK_SKEW)))
            .partition(|job| job.schedule() == Some(schedule.fingerprint));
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

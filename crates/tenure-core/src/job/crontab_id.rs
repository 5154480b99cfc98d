//! The id of a crontab in a job's record, which also says whether an unnamed job may run. This is a stored format.
//!
//! | id | meaning |
//! |---|---|
//! | `APP` | the version in force has the job |
//! | `APP/cron-after-MICROS` | the same, and another version has taken the ticks up to that time |
//! | `APP/cron-new` | a tick has created the record, and no version has declared the job yet |
//! | `APP/cron-HASH` | 0.1.9 to 0.1.11 has run the job, which it does in any version |
//!
//! The longer ids share the form of the last, so 0.1.11 reads them, and its nodes store them.

use alloc::format;

use crate::{ElectionName, WallTime, work::Job};

const PROVISIONAL_SUFFIX: &str = "/cron-new";
const RESTORED_INFIX: &str = "/cron-after-";

pub(super) fn provisional(app: &ElectionName) -> Option<ElectionName> {
    ElectionName::new(format!("{app}{PROVISIONAL_SUFFIX}")).ok()
}

pub(super) fn is_provisional(id: &ElectionName) -> bool {
    id.as_str().ends_with(PROVISIONAL_SUFFIX)
}

/// The id for a job that a takeover restores. A replica that has missed both its removal and its return would
/// otherwise repeat the ticks between them.
pub(super) fn restored(app: &ElectionName, done_until: WallTime) -> ElectionName {
    let id = ElectionName::new(format!("{app}{RESTORED_INFIX}{}", done_until.as_micros()));
    id.ok().filter(|_| done_until != WallTime::default()).unwrap_or_else(|| app.clone())
}

/// The arguments of [`restored`].
fn split_restored(id: &ElectionName) -> Option<(&str, WallTime)> {
    let (app, micros) = id.as_str().rsplit_once(RESTORED_INFIX)?;
    Some((app, WallTime::from_micros(micros.parse().ok()?)))
}

impl Job {
    /// Whether the crontab with this `--name` may retire the job: it has scheduled it, and nothing else has
    /// run it since.
    #[must_use]
    pub fn belongs_to(&self, app: &ElectionName) -> bool {
        let suffix = self.crontab().and_then(|id| id.as_str().strip_prefix(app.as_str()));
        let is_own = suffix.is_some_and(|suffix| {
            suffix.is_empty() || suffix.strip_prefix("/cron-").is_some_and(|it| !it.contains('/'))
        });
        is_own && !self.was_run_elsewhere()
    }

    /// Whether the version in force of the crontab with this `--name` has the job.
    #[must_use]
    pub fn is_in_force(&self, app: &ElectionName) -> bool {
        let is_own = |id| id == app || split_restored(id).is_some_and(|it| it.0 == app.as_str());
        self.crontab().is_some_and(is_own) && self.removed_at().is_none()
    }

    /// Whether this tick of an unnamed job is left to another version of its crontab.
    pub(super) fn is_left_to_other_version(&self, tick: WallTime) -> bool {
        self.removed_at().is_some()
            || self.crontab().and_then(split_restored).is_some_and(|(_, until)| tick <= until)
    }
}

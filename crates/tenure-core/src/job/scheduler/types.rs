//! The scheduler's configuration, inputs and effects.

use alloc::{format, string::String};
use core::time::Duration;

use crate::{ElectionName, Token, WallTime, backend::Slot, job::Schedule, work::Job};

/// An entry of a crontab, without its command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CronJob {
    /// The job's election.
    pub name: ElectionName,
    /// When it is due.
    pub schedule: Schedule,
    /// How late a tick's first attempt may start.
    pub max_delay: Duration,
    /// As in [`JobSpec`](crate::job::JobSpec).
    pub max_attempts: u16,
    /// As in [`JobSpec`](crate::job::JobSpec).
    pub backoff: (Duration, Duration),
    /// Every replica must contend for every tick, for example to compare priorities.
    pub needs_candidate: bool,
    /// Its name is derived from its text, so an edit makes it another job.
    pub is_unnamed: bool,
}

impl CronJob {
    /// The default of [`CronJob::max_delay`].
    pub const DEFAULT_MAX_DELAY: Duration = Duration::from_secs(3600);
}

/// What a job inherits from the previous version of its crontab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Past {
    /// That version has run the ticks up to this time, under another name.
    pub done_until: WallTime,
    /// The latest tick is due only if the job's own record says so.
    pub is_catch_up: bool,
}

/// A job's state in the store, as read without leading.
#[derive(Debug, Clone, Default)]
pub struct JobView {
    /// The token of the leader, if there is one.
    pub holder: Option<Token>,
    /// Whether an operator has paused the election.
    pub is_paused: bool,
    /// The slot record.
    pub slot: Option<Slot>,
    /// The run record.
    pub job: Option<Job>,
}

/// What a process reports before it exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// It is queued, or sleeps.
    Waiting,
    /// It has taken the slot.
    Running,
    /// Nothing is left to do for its tick. If the tick did not run, the process has logged why.
    Settled,
}

/// What to do about a tick.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effect {
    /// The job.
    pub name: ElectionName,
    /// The tick.
    pub tick: WallTime,
    /// What to do.
    pub action: Action,
}

/// The content of an [`Effect`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Read the job's view with a timeout, and respond with this id.
    Read(u64),
    /// Say when the tenure with this token ends. This replaces the job's earlier watch.
    Watch(Token),
    /// Start a process.
    Start {
        /// Identifies its reports and its exit.
        id: u64,
        /// The tick passed before this replica knew the schedule.
        is_catch_up: bool,
        /// The process waits behind another leader, instead of exiting.
        stays_queued: bool,
    },
    /// Tell this process to begin no further attempt.
    Cancel(u64),
    /// Log why the tick has to wait.
    Delay(Cause),
    /// Log that this replica does not run the tick, and knows of none that has.
    GiveUp(Cause),
}

/// Why a tick has not been started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// Its turn has not come, or its process was too slow.
    Late,
    /// The election has a leader.
    Held,
    /// The election is paused.
    Paused,
    /// The store does not respond, for this reason.
    Unavailable(String),
    /// This replica could not start the command.
    StartFailed,
    /// Its process waited, and was not elected.
    NotElected,
    /// The tick passed before the job first ran on this schedule.
    NewSchedule,
    /// The tick belongs to another version of the crontab.
    OtherVersion,
    /// The replica is shutting down.
    Stopped,
}

impl Cause {
    /// The cause for programs, and for people.
    #[must_use]
    pub fn describe(&self, name: &ElectionName) -> (&'static str, String) {
        match self {
        Self::Late => {
            ("late", "start deadline missed: too many jobs are due, or the store is slow or in its grace period".into())
        }
        Self::Held => {
            ("held", "previous run is still in progress, or another process holds the lease".into())
        }
        Self::Paused => ("paused", format!("the election is paused; run tenure resume {name}")),
        Self::Unavailable(why) => ("unavailable", format!("the store is unavailable: {why}")),
        Self::StartFailed => ("start_failed", "the command could not be started".into()),
        Self::NotElected => ("not_elected", "not elected in time".into()),
        Self::NewSchedule => ("new_schedule", "the schedule is new".into()),
        Self::OtherVersion => {
            ("other_version", "another version of the crontab was in force at that time".into())
        }
        Self::Stopped => {
            ("stopped", "shutting down; a pending start or another replica may still run it".into())
        }
    }
    }
}

//! The job machine's configuration and results.

use alloc::string::String;
use core::time::Duration;

use super::{Schedule, SlotRequest};
use crate::{
    Token,
    backend::StoreError,
    work::{Deadline, ExitStatus, RunReason, RunResult},
};

/// One start of a job on one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobSpec {
    /// Without a slot, the job is always due.
    pub slot: Option<SlotRequest>,
    /// Whether a schedule or a person started it.
    pub mode: Mode,
    /// Maximum number of scheduled runs of one slot, on all hosts together.
    pub max_attempts: u16,
    /// Minimum and maximum delay after a failed attempt. It doubles with each attempt.
    pub backoff: (Duration, Duration),
    /// When the job is overdue.
    pub deadline: Deadline,
    /// Who takes the slot, for messages.
    pub owner: String,
    /// The host, for the run record.
    pub host: String,
    /// Set if the work is known not to start. A due run is then recorded with this status, and the
    /// slot is never taken.
    pub start_failure: Option<ExitStatus>,
}

impl Default for JobSpec {
    fn default() -> Self {
        Self {
            slot: None,
            mode: Mode::Scheduled,
            max_attempts: 1,
            backoff: (Duration::from_secs(1), Duration::from_secs(30)),
            deadline: Deadline::Unchanged,
            owner: String::new(),
            host: String::new(),
            start_failure: None,
        }
    }
}

/// How the caller of a job runs it.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RunOptions {
    /// Nobody waits for the run, as with a tick of a crontab.
    pub is_background: bool,
    /// The caller reports final failures, as `--on-failure` does.
    pub has_failure_hook: bool,
    /// For a run without a slot: the schedule of the crontab's entry that it belongs to.
    pub schedule: Option<Schedule>,
    /// The slot's last permitted attempt was seen to start, in this tenure or a later one. If the
    /// slot record is older, the store has lost that attempt, and the slot is skipped.
    pub final_attempt: Option<Token>,
}

/// Why a job was started. A start by a person makes one run, without backoff or retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Run the slot if it is due.
    Scheduled,
    /// Run the current slot even if it was taken, and replace a record that blocks it.
    Again,
    /// Run the slot that [`SlotRequest::select`] chose, whatever its result was.
    Rerun,
    /// Run the newest slot, if it failed.
    RerunFailed,
}

/// What a tenure does about the job. Except after `Start`, the caller releases the tenure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Do the work, and then call [`JobMachine::finish`](super::JobMachine::finish).
    Start(Start),
    /// The slot is not due.
    Skip(Skip),
    /// Contend again after [`JobMachine::wait_time`](super::JobMachine::wait_time).
    Wait(Wait),
    /// The work must not start. Call [`JobMachine::finish`](super::JobMachine::finish), which gives
    /// back a slot that may have been taken.
    Failed(StartError),
}

/// A run that may start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Start {
    /// The slot's name; empty if the job has no slots.
    pub slot: String,
    /// The attempt at this slot, from 1.
    pub attempt: u16,
    /// Whether the slot is retried if this run does not succeed.
    pub has_attempts_left: bool,
    /// Whether a later slot is the newest.
    pub is_backfill: bool,
    /// What the user should know.
    pub warning: Option<Warning>,
    /// Why the start is missing from the run record.
    pub record_error: Option<StoreError>,
}

/// A remark on a run that starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// The slot has succeeded before, or a later one was taken.
    Repeats(SlotHolder),
    /// [`Mode::Again`] took a new slot instead of repeating this failed one.
    SkipsFailedSlot(String),
    /// A person named a slot of a job that the store does not know.
    UnknownJob,
    /// The previous run was for this slot, which is not a period of this host's calendar.
    OtherCalendar(String),
}

/// The newest slot, and who took it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SlotHolder {
    /// The slot's name or, for a slot of time, when its job was started.
    pub slot: String,
    /// The tenure that took it.
    pub token: Token,
    /// Empty if not recorded.
    pub owner: String,
}

/// A slot that is not due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skip {
    /// Why not.
    pub reason: SkipReason,
    /// The slot that was taken instead. Empty for a tick that is too late or of a removed job
    /// ([`SkipReason::Superseded`]), or older than its schedule ([`SkipReason::Done`]).
    pub holder: SlotHolder,
}

/// Why a slot is not due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipReason {
    /// The work is done, as far as the version that recorded it knows.
    Done,
    /// The work did not succeed, and no attempt is left.
    Unfinished,
    /// A later slot was taken, so this one may never have run.
    Superseded,
    /// The recorded slot is in the future or of another kind. [`Mode::Again`] replaces it.
    Blocked,
    /// The recorded slot is of another kind and has succeeded. Replacing it would reopen it.
    OtherKind,
}

/// Why an instance contends again later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// The last attempt failed, and the next is due after this long.
    Backoff(Duration),
    /// Instances with earlier slots may be waiting.
    Yield,
    /// The lease was lost before the work started.
    LeaseLost,
}

/// Why a run must not start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartError {
    /// A record could not be read. Nothing was written.
    Read(StoreError),
    /// The store did not confirm the slot, which may be taken. Even a refusal is ambiguous: it may
    /// respond to a retry whose first request succeeded.
    Take(StoreError),
    /// This retry could not be recorded, and only the record bounds the number of attempts.
    Attempt(u16, StoreError),
    /// [`Mode::RerunFailed`] found no failed slot. Contains the newest slot, if there is one.
    NothingFailed(Option<String>),
    /// A rerun would change this recorded slot, which is later than the caller's own, or of another
    /// period or time zone.
    ForeignSlot(String),
    /// This machine's time zone is not that of the job's newest run, which was for this slot.
    OtherZone(String),
    /// The job has never run under this [constant name](SlotRequest::only_if_known).
    ConstantName(String),
    /// See [`JobSpec::start_failure`].
    CannotStart,
}

/// How the work of a tenure ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunEnd {
    /// The result.
    pub result: RunResult,
    /// With [`RunReason::StartFailed`], the slot is given back.
    pub reason: Option<RunReason>,
}

impl RunEnd {
    /// The work never started.
    pub const NOT_STARTED: Self =
        Self { result: RunResult::Failed(None), reason: Some(RunReason::StartFailed) };
}

impl From<RunResult> for RunEnd {
    fn from(result: RunResult) -> Self {
        Self { result, reason: None }
    }
}

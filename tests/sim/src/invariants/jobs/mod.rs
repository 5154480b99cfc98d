//! The rules of docs/reference/jobs.md, judged from what each tenure really did.
//!
//! | rule | invariants |
//! |---|---|
//! | 1 | `true_record`, `result_delivered` |
//! | 2 | `no_false_success` |
//! | 3 | `success_is_final`, `slots_independent` |
//! | 4 | `attempts_spaced`, `attempts_bounded` |
//! | 5 | `job_persists` |
//! | 6 | `true_record`, `due_slot_runs` |
//! | 7 | `vacancy` |
//! | 8 | `overdue_reported` |
//! | alarms | `no_false_alarm`, `failure_reported`, `hook_once` |
//! | schedules | `tick_in_window`, `missed_reported`, `no_invented_past` |
//!
//! Exit codes and messages (rules 1 and 2), whether a plain run counts as a job (5) and cut lists
//! (8) are decided outside the simulated code. Each other exemption is stated at its check.

mod alarms;
mod decisions;
mod records;
mod ticks;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    Moment, Token, WallTime,
    job::{Mode, Now, RunEnd},
    work::{Deadline, RunReason, RunResult},
};

use super::{FirstViolation, Violation};
use crate::jobs::{JobConfig, Purpose, Records};

/// What one tenure did. Times are true times.
#[derive(Debug, Clone, Default)]
struct Tenure {
    mode: Option<Mode>,
    /// The slot of its command. For a rerun of whatever failed, it is known only once that starts.
    slot: Option<u64>,
    /// The name of its slot, with a minimum interval.
    slot_name: String,
    /// The store acknowledged its start before the work began.
    is_start_recorded: bool,
    deadline: Deadline,
    elected_at: u64,
    released_at: Option<u64>,
    /// It tried to take a slot.
    has_claimed: bool,
    /// Its work never started, and the store has confirmed that within its lease.
    has_given_back: bool,
    /// The attempt that its work was started as.
    attempt: Option<u16>,
    is_command_missing: bool,
    /// A later slot had run before.
    is_backfill: bool,
    end: Option<Ended>,
    /// Number of requests since the end of its work.
    result_requests: u32,
    /// What it wrote to the slot record after its work.
    final_slot_text: Option<String>,
    start_stored_at: Option<u64>,
    /// When its result reached the run record.
    result_stored_at: Option<u64>,
    /// When its result reached the slot record.
    slot_stored_at: Option<u64>,
    /// The store has acknowledged its last report.
    has_reported: bool,
    /// It could read the run record. A new period or name also starts without that.
    has_read_runs: bool,
    /// The tenure that called `--on-failure` for its run.
    reported_by: Option<Token>,
    /// The run record was removed during or after it.
    is_forgotten: bool,
    /// The store has dropped its writes, or may have let it overlap with another tenure.
    is_erased: bool,
}

#[derive(Debug, Clone, Copy)]
struct Ended {
    how: RunEnd,
    at: u64,
    /// By the clock of its host.
    moment: Moment,
    wall: WallTime,
}

impl Tenure {
    fn result(&self) -> Option<RunResult> {
        self.end.map(|end| end.how.result)
    }

    fn has_succeeded(&self) -> bool {
        self.result() == Some(RunResult::Succeeded)
    }

    fn has_run(&self) -> bool {
        self.attempt.is_some()
            && self.end.is_none_or(|end| end.how.reason != Some(RunReason::StartFailed))
    }

    /// Whether every later leader can know of its run.
    fn has_recorded_run(&self) -> bool {
        self.has_run() && self.is_start_recorded && !self.is_erased && !self.is_forgotten
    }

    /// Whether it may have used up an attempt, even if it died before its work started.
    fn may_hold_slot(&self) -> bool {
        self.has_claimed && (!self.has_given_back || self.is_erased)
    }

    fn may_be_for(&self, slot: u64) -> bool {
        self.mode.is_some() && self.slot.is_none_or(|own| own == slot)
    }
}

pub(crate) struct JobRules {
    violation: FirstViolation,
    config: JobConfig,
    now: u64,
    tenures: BTreeMap<Token, Tenure>,
    purposes: BTreeMap<Token, Purpose>,
    stored: Records,
    /// The slots that were ever reported as missed.
    missed: BTreeSet<u64>,
    /// The deadline that was last declared.
    deadline: Option<Duration>,
    /// When the present run record got its first run that is not a backfill.
    created_at: Option<u64>,
    is_forget_requested: bool,
    /// The next state of the store does not follow from the previous one.
    has_lost_data: bool,
    /// Until then, a grant that the store has lost may still arrive or be valid.
    overlap_until: u64,
}

impl JobRules {
    pub(crate) fn new(config: JobConfig) -> Self {
        Self {
            violation: FirstViolation::default(),
            config,
            now: 0,
            tenures: BTreeMap::new(),
            purposes: BTreeMap::new(),
            stored: Records::default(),
            missed: BTreeSet::new(),
            deadline: None,
            created_at: None,
            is_forget_requested: false,
            has_lost_data: false,
            overlap_until: 0,
        }
    }

    pub(crate) fn set_time(&mut self, now: u64) {
        self.now = now;
    }

    pub(crate) fn first_violation(&self) -> Option<Violation> {
        self.violation.0.clone()
    }

    pub(crate) fn has_success_after(&self, slot: u64) -> bool {
        self.tenures.values().filter(|tenure| tenure.has_succeeded()).any(|tenure| {
            tenure.slot > Some(slot)
                || (!tenure.slot_name.is_empty()
                    && tenure.elected_at > self.config.start_of(slot + 1))
        })
    }

    pub(crate) fn is_success_in_run_record_only(&self) -> bool {
        self.tenures.values().rfind(|tenure| tenure.has_claimed).is_some_and(|last| {
            last.has_succeeded()
                && last.result_stored_at.is_some()
                && last.slot_stored_at.is_none()
                && !last.is_forgotten
        })
    }

    pub(crate) fn on_elected(&mut self, token: Token, purpose: Purpose, deadline: Deadline) {
        let (mode, slot) = match purpose {
            Purpose::Slot(mode, slot) => (Some(mode), (mode != Mode::RerunFailed).then_some(slot)),
            _ => (None, None),
        };
        let (elected_at, is_erased) = (self.now, self.now < self.overlap_until);
        let tenure = Tenure { mode, slot, deadline, elected_at, is_erased, ..Tenure::default() };
        self.purposes.insert(token, purpose);
        if self.tenures.insert(token, tenure).is_some() {
            self.fail("tokens_rise", format!("token {token} began a second tenure"));
        }
    }

    pub(crate) fn on_ended(&mut self, token: Token, how: RunEnd, now: Now) {
        self.tenure(token).end =
            Some(Ended { how, at: self.now, moment: now.moment, wall: now.wall });
    }

    pub(crate) fn on_released(&mut self, token: Token) {
        if let Some(tenure) = self.tenures.get_mut(&token) {
            tenure.released_at.get_or_insert(self.now);
        }
    }

    pub(crate) fn on_forget_requested(&mut self) {
        self.is_forget_requested = true;
    }

    /// The tenures that were complete before the lost writes still count.
    pub(crate) fn on_data_lost(&mut self, since: u64) {
        self.has_lost_data = true;
        self.overlap_until = self.now + self.config.ttl;
        for tenure in self.tenures.values_mut() {
            let stored_at =
                [tenure.start_stored_at, tenure.result_stored_at, tenure.slot_stored_at];
            tenure.is_erased |= tenure.released_at.is_none_or(|at| at >= since)
                || stored_at.iter().any(|at| *at >= Some(since));
        }
    }

    fn tenure(&mut self, token: Token) -> &mut Tenure {
        self.tenures.get_mut(&token).expect("a host was elected with this token")
    }

    fn fail(&mut self, invariant: &'static str, message: String) {
        self.violation.record(invariant, self.now, message);
    }
}

//! The supervisor's state machine: start, soft stop, hard kill, resign, exit.
//!
//! It has no clock and does no I/O. Every input comes with the current time. The caller,
//! `supervisor`, must execute the effects from [`StateMachine::poll`] in order before the next
//! input.
//!
//! ```text
//! ┌───> Preparing ──Prepared, with --eligible-check──> Ineligible <─────────────────┐
//! │         │ Prepared                                     │ Eligible(true)         │
//! │         v                                              │                        │
//! │     Campaigning <──────────────────────────────────────┘                        │
//! │         │ Elected                                                               │
//! │         v                                                                       │
//! │     Elected                                                                     │
//! │         │ now < soft_stop_at, and no older hook delays the promote hook         │
//! │         v                                                                       │
//! │     [Promoting] ──HookDone──> [Delaying] ──timer──> Running <───────┐           │
//! │                                                        │            │ timer     │
//! │         ┌─────────────── ChildExited, or a stop ───────┘            │           │
//! │         v                                                           │           │
//! │     Stopping ──TreeEmpty after the command's own exit──┬──> RestartPending      │
//! │         │ TreeEmpty, otherwise                         └──> Holding             │
//! │         v                                                                       │
//! │     [Demoting]                                                                  │
//! │         │ TreeEmpty                                                             │
//! │         v                                                                       │
//! │     Releasing ──Released──┬── after Eligible(false), if no work had started ────┘
//! │                           ├── to exit ──> Done
//! │                           ├── to step aside ──> BackingOff ──timer──┐
//! │                           │ to campaign again                       │
//! └───────────────────────────┴─────────────────────────────────────────┘
//!
//! kill_at      = deadline - kill_margin             Stopping and Demoting kill by then
//! soft_stop_at = kill_at - at_risk_stop_timeout     a leader stops, unless it is only Elected
//! ```
//!
//! A phase in brackets is skipped without its hook or delay. A *stop* is any [`StopCause`], such as a
//! signal or a lost lease. It leads from every earlier phase to `Stopping`, or past it if no process is
//! alive. `Eligible(false)` leads from `Campaigning` straight to `Releasing`.
//!
//! **Invariant:** leadership is released only after [`Input::TreeEmpty`], the kernel's proof that
//! every process that could act as the leader is dead.
//!
//! **Invariant:** nothing is started unless there is time left to stop it.
//!
//! **Invariant:** a grant is accepted, and a service restarted, only if an eligibility check that
//! began after the grant or the backoff has passed.

mod eligibility;
mod exit;
pub(crate) mod recipients;
mod restart;
mod stop;
#[cfg(test)]
pub(crate) mod tests;
mod timers;
mod types;

use std::{collections::VecDeque, time::Duration};

use tenure_core::Moment;

use exit::NextStep;
pub(crate) use exit::{
    ALARM, End, FAILED, INELIGIBLE, LEADER_UNKNOWN, LOST, LOST_KILLED, StopCause, TIME_LIMIT,
};
use restart::Failures;
use stop::Stop;
pub(crate) use stop::workers_delay;
pub(crate) use types::{Config, Effect, Input, OnExit, Phase};

/// SIGINT, SIGQUIT and SIGTERM.
pub(crate) const STOP_SIGNALS: [i32; 3] = [2, 3, 15];
const SIGHUP: i32 = 1;
const SIGINT: i32 = 2;
/// A stop signal this soon after the first is the same request: `timeout` and service managers
/// signal both the process and its group.
pub(crate) const SIGNAL_DEBOUNCE: Duration = Duration::from_millis(200);

/// What has happened in one tenure, or in the wait for one.
#[derive(Debug, Clone, Default)]
struct TenureRun {
    /// Why it is ending.
    cause: Option<StopCause>,
    work_started: bool,
    /// When the command last started.
    started_at: Moment,
    /// How the command last exited.
    exit_status: Option<End>,
    /// The command last ran for long enough to count as a successful start.
    ran_stably: bool,
    restarts: u32,
    /// A job has ended by itself. Nothing that happens later changes its result.
    has_finished: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Work {
    Command,
    /// The command is a run of a job, whose exit code must agree with its record.
    Job {
        has_attempts_left: bool,
    },
}

/// The state of one supervisor, from its start to its exit.
#[derive(Debug, Clone)]
pub(crate) struct StateMachine {
    config: Config,
    phase: Phase,
    effects: VecDeque<Effect>,

    // What the inputs have reported.
    work: Work,
    /// Until when the lease is valid locally.
    deadline: Option<Moment>,
    /// A child or descendant may be alive.
    has_processes: bool,
    /// Another candidate is known to lead.
    has_other_leader: bool,
    /// The store has answered a campaign of this process.
    has_store_answered: bool,
    /// A background hook must end before the promote hook starts.
    has_older_hook: bool,

    // The current campaign, tenure and stop.
    wait_started_at: Moment,
    /// A grant or a restart waits for the result of the eligibility check.
    awaits_check: bool,
    tenure: TenureRun,
    stop: Stop,
    /// The last release kept the queue position.
    stays_queued: bool,
    /// The command had to be killed, so a loss exits with 121 instead of 120. This is kept until the next
    /// election, because a job learns only in its next campaign that it will not retry its lost slot.
    was_killed: bool,

    // These outlive every tenure.
    failures: Failures,
    /// The exit code of this instance's last attempt, which failed.
    failed_attempt_code: Option<u8>,
    /// The user requested an exit, which overrides other causes.
    exit_request: Option<StopCause>,
    /// When the first stop signal arrived.
    first_signal_at: Option<Moment>,
    alarm_raised: bool,
}

impl StateMachine {
    pub(crate) fn new(config: Config, now: Moment) -> Self {
        Self {
            config,
            phase: Phase::Preparing,
            effects: VecDeque::from([Effect::Prepare]),
            work: Work::Command,
            deadline: None,
            has_processes: false,
            has_other_leader: false,
            has_store_answered: false,
            has_older_hook: false,
            wait_started_at: now,
            awaits_check: false,
            tenure: TenureRun::default(),
            stop: Stop::default(),
            stays_queued: false,
            was_killed: false,
            failures: Failures::default(),
            failed_attempt_code: None,
            exit_request: None,
            first_signal_at: None,
            alarm_raised: false,
        }
    }

    /// Returns the next effect, if any.
    pub(crate) fn poll(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Whether a hard kill is under way.
    pub(crate) fn is_killing(&self) -> bool {
        self.stop.last_kill_at.is_some()
    }

    /// The number of hard kills in the current stop.
    pub(crate) fn kill_count(&self) -> u32 {
        self.stop.kill_count
    }

    /// How the command of this tenure last exited.
    pub(crate) fn exit_status(&self) -> Option<End> {
        self.tenure.exit_status
    }

    /// While waiting to restart: the number of restarts, and the delay.
    pub(crate) fn restart_backoff(&self) -> (u32, Duration) {
        match self.phase {
            Phase::RestartPending { .. } => (self.tenure.restarts, self.restart_delay()),
            _ => (0, Duration::ZERO),
        }
    }

    /// Whether the user has asked this instance to exit.
    pub(crate) fn is_exit_requested(&self) -> bool {
        self.exit_request.is_some()
    }

    /// Whether the release is under way or over, and the exit follows it.
    pub(crate) fn is_exiting(&self) -> bool {
        matches!(self.phase, Phase::Releasing | Phase::Done)
            && matches!(self.next_step(), NextStep::Exit(_))
    }

    /// True from the election until the release begins.
    pub(crate) fn has_tenure(&self) -> bool {
        self.deadline.is_some()
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    /// Why the current tenure ended or is ending.
    pub(crate) fn cause(&self) -> Option<StopCause> {
        self.tenure.cause
    }

    /// Extends the deadline like [`Input::Renewed`], but does not advance the state. The caller's
    /// next input was observed before this call, so it would be wrongly attributed to any process
    /// that this call started.
    pub(crate) fn extend_deadline(&mut self, deadline: Moment) {
        if let Some(current) = &mut self.deadline {
            *current = deadline;
        }
    }

    /// Handles one input.
    pub(crate) fn handle(&mut self, input: Input, now: Moment) {
        match input {
            Input::Prepared if self.phase == Phase::Preparing => self.on_prepared(),
            Input::Eligible(is_eligible) => self.on_eligibility(is_eligible, now),
            Input::Granted if self.phase == Phase::Campaigning => self.on_granted(),
            Input::AttemptsLeft(has_attempts_left) => self.work = Work::Job { has_attempts_left },
            Input::Elected(deadline) => self.on_elected(deadline, now),
            Input::Renewed(deadline) => self.extend_deadline(deadline),
            Input::Lost(valid_until) => self.on_lost(valid_until, now),
            Input::HandoverRequested if self.is_leading() => self.stop(StopCause::Handover, now),
            Input::Failed => self.stop(StopCause::Failed, now),
            Input::StoreUnavailable => self.stop(StopCause::LeaderUnknown, now),
            Input::StoreAnswered => self.has_store_answered = true,
            Input::OtherLeaderKnown(is_known) => self.has_other_leader = is_known,
            Input::SlotDone if self.is_waiting() => self.stop(StopCause::SlotDone, now),
            Input::SlotLost if self.is_waiting() => self.stop(StopCause::SlotLost, now),
            Input::SlotSuperseded if self.is_waiting() => self.stop(StopCause::SlotSuperseded, now),
            Input::GiveUp if self.phase == Phase::Campaigning => self.give_up(now),
            Input::HookDone { succeeded } => self.on_hook(succeeded, now),
            Input::StartFailed(code)
                if matches!(self.phase, Phase::Running | Phase::Promoting { .. }) =>
            {
                self.stop(StopCause::StartFailed(code), now);
            }
            Input::HookStarted => self.has_processes = true,
            Input::OlderHook(is_pending) => self.has_older_hook = is_pending,
            Input::ChildExited(end) => self.on_child_exited(end, now),
            Input::ChildrenAdopted if self.is_stopping_softly() => self.emit(Effect::StopLeftovers),
            Input::TreeEmpty => self.on_tree_empty(now),
            Input::Signal(signal) => self.on_signal(signal, false, now),
            Input::Interrupted => self.on_signal(SIGINT, true, now),
            Input::ForceStop(signal) if self.has_processes => self.force_stop(signal, now),
            Input::CheckFailed if self.is_leading() => self.stop(StopCause::CheckFailed, now),
            Input::AddressLost if self.is_leading() => self.stop(StopCause::AddressLost, now),
            Input::FrontGone => self.on_front_gone(now),
            Input::Released if self.phase == Phase::Releasing => self.on_released(now),
            _ => {}
        }
        self.advance(now, input == Input::Tick);
        debug_assert!(!self.is_leading() || self.deadline.is_some(), "a leader has a deadline");
    }

    fn emit(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    fn is_job(&self) -> bool {
        matches!(self.work, Work::Job { .. })
    }

    fn has_attempts_left(&self) -> bool {
        self.work == Work::Job { has_attempts_left: true }
    }

    fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Ineligible | Phase::Campaigning)
    }

    /// Whether this process leads and is not stopping.
    fn is_leading(&self) -> bool {
        matches!(
            self.phase,
            Phase::Elected
                | Phase::Promoting { .. }
                | Phase::Delaying { .. }
                | Phase::Running
                | Phase::RestartPending { .. }
                | Phase::Holding
        )
    }

    fn on_elected(&mut self, deadline: Moment, now: Moment) {
        if self.phase != Phase::Campaigning {
            // Too late: the campaign is already being withdrawn.
            return;
        }
        debug_assert!(self.deadline.is_none(), "the previous tenure was released");
        self.deadline = Some(deadline);
        self.tenure = TenureRun::default();
        self.was_killed = false;
        self.phase = Phase::Elected;
        if self.may_start_work(now) {
            self.start_work(now);
        }
    }

    fn may_start_work(&self, now: Moment) -> bool {
        !(self.is_at_risk(now) || (self.config.has_promote_hook && self.has_older_hook))
    }

    /// Call only when enough of the lease remains to start and stop the work.
    pub(super) fn start_work(&mut self, now: Moment) {
        debug_assert!(self.has_time_to_stop(now), "work starts only with time left to stop it");
        self.tenure.work_started = true;
        if self.config.has_promote_hook {
            self.has_processes = true;
            self.phase = Phase::Promoting { until: now + self.config.hook_timeout };
            self.emit(Effect::Promote);
        } else {
            self.start_after_delay(now);
        }
    }

    fn start_after_delay(&mut self, now: Moment) {
        if self.config.start_delay.is_zero() {
            self.start(now);
        } else {
            self.phase = Phase::Delaying { until: now + self.config.start_delay };
        }
    }

    fn start(&mut self, now: Moment) {
        debug_assert!(
            self.has_time_to_stop(now),
            "the command starts only with time left to stop it"
        );
        self.has_processes = true;
        self.tenure.started_at = now;
        self.phase = Phase::Running;
        self.tenure.exit_status = None;
        self.emit(Effect::Start);
    }

    fn on_hook(&mut self, succeeded: bool, now: Moment) {
        match self.phase {
            // Too late to start; `advance` stops everything.
            Phase::Promoting { .. } if succeeded && self.is_at_risk(now) => {}
            Phase::Promoting { .. } if succeeded => self.start_after_delay(now),
            Phase::Promoting { .. } => self.stop(StopCause::PromoteFailed, now),
            // Kill the hook's leftovers before releasing leadership.
            Phase::Demoting { .. } if self.has_processes => self.kill(now),
            _ => {}
        }
    }

    fn on_child_exited(&mut self, status: End, now: Moment) {
        self.tenure.exit_status = Some(status);
        self.failures.last_exit = Some(status);
        match self.phase {
            // The supervisor woke after its lease expired, and a safeguard killed the command in
            // time.
            Phase::Running if self.deadline.is_some_and(|at| now >= at) => {
                self.stop(StopCause::Lost, now);
            }
            Phase::Running if self.is_at_risk(now) => self.stop(StopCause::AtRisk, now),
            Phase::Running => self.stop(StopCause::Exited, now),
            _ => {}
        }
    }

    /// A store may end a lease early, after a failover or if its data is deleted. Running processes
    /// are then killed at once, and count as late only if they outlive the kill margin.
    fn on_lost(&mut self, valid_until: Option<Moment>, now: Moment) {
        let Some(current) = self.deadline else { return };
        let early_deadline = current.min(now + self.config.budget.kill_margin);
        self.deadline = Some(valid_until.unwrap_or(early_deadline));
        self.stop(StopCause::Lost, now);
    }

    /// Ends the wait. Reports a timeout only if another candidate is known to lead, because callers
    /// take that to mean that the job is being done.
    fn give_up(&mut self, now: Moment) {
        self.stop(
            if self.has_other_leader { StopCause::TimedOut } else { StopCause::LeaderUnknown },
            now,
        );
    }

    fn on_tree_empty(&mut self, now: Moment) {
        self.has_processes = false;
        match self.phase {
            Phase::Stopping { .. } => self.on_work_stopped(now),
            // The command's exit was never reported. Do not keep leading without it.
            Phase::Running => self.on_child_exited(End::Code(FAILED), now),
            Phase::Demoting { .. } => self.release(),
            _ => {}
        }
    }

    /// All processes have exited: restart, hold, run the demote hook or release.
    fn on_work_stopped(&mut self, now: Moment) {
        self.stop = Stop::default();
        self.tenure.has_finished |= self.is_job() && self.tenure.cause == Some(StopCause::Exited);
        if let Some(phase) = self.after_work(now) {
            self.phase = phase;
            return;
        }
        let has_time = self.deadline.is_some_and(|at| now < self.config.budget.kill_at(at));
        if self.config.has_demote_hook && self.tenure.work_started && has_time {
            self.has_processes = true;
            self.phase = Phase::Demoting { until: now + self.config.hook_timeout };
            self.emit(Effect::Demote);
        } else {
            self.release();
        }
    }

    fn release(&mut self) {
        debug_assert!(
            !self.has_processes || self.deadline.is_none(),
            "an accepted tenure is released only when no process is left"
        );
        self.awaits_check = false;
        self.deadline = None;
        self.stop = Stop::default();
        self.phase = Phase::Releasing;
        let has_new_priority = self.update_priority();
        // Keeping the queue position continues the old campaign. That is wrong if a check may have to pass
        // first, the priority has changed, the address was lost, or another instance should get a turn.
        let may_contend = !self.config.has_checks
            && !self.config.has_eligible_check
            && !has_new_priority
            && self.tenure.cause != Some(StopCause::AddressLost)
            && !self.steps_aside();
        self.stays_queued = matches!(self.next_step(), NextStep::CampaignAgain) && may_contend;
        self.emit(Effect::Release { stay_queued: self.stays_queued });
    }

    fn on_released(&mut self, now: Moment) {
        match self.next_step() {
            // An exit was requested meanwhile. Leave the queue, so that a dead process is not
            // elected.
            NextStep::Exit(_) if std::mem::take(&mut self.stays_queued) => {
                self.emit(Effect::Release { stay_queued: false });
            }
            NextStep::Exit(code) => {
                self.phase = Phase::Done;
                self.emit(Effect::Exit(code));
            }
            // Skip `Preparing`, which would repeat the ready check. That check may depend on a live leader,
            // and would then keep this instance from replacing a dead one.
            NextStep::CampaignAgain
                if self.tenure.cause == Some(StopCause::Ineligible)
                    && !self.tenure.work_started =>
            {
                self.tenure = TenureRun::default();
                self.phase = Phase::Ineligible;
            }
            NextStep::CampaignAgain => {
                if self.tenure.work_started {
                    self.wait_started_at = now;
                }
                if !self.steps_aside() {
                    return self.prepare();
                }
                if self.has_attempts_left()
                    && let NextStep::Exit(code) = self.next_step_without_retry()
                {
                    self.failed_attempt_code = Some(code);
                }
                self.tenure = TenureRun::default();
                self.phase = Phase::BackingOff { until: now + self.step_aside_delay() };
            }
        }
    }

    fn prepare(&mut self) {
        self.tenure = TenureRun::default();
        self.phase = Phase::Preparing;
        self.emit(Effect::Prepare);
    }
}

//! Stop causes and exit codes.

pub(crate) use tenure_core::work::ExitStatus as End;

use super::{OnExit, StateMachine};

/// The command was stopped at `--time-limit`.
pub(crate) const TIME_LIMIT: u8 = 118;
/// A later `--once-per` slot was already taken, so this one may never have run.
pub(crate) const SLOT_SUPERSEDED: u8 = 119;
/// The holder of a partition has passed its grant on. Only its parent sees this code, and a
/// partition has no slots.
pub(crate) const INELIGIBLE: u8 = SLOT_SUPERSEDED;
/// Leadership was lost, and the command had stopped in time.
pub(crate) const LOST: u8 = 120;
/// Leadership was lost, and the command had to be killed.
pub(crate) const LOST_KILLED: u8 = 121;
/// The command could not be confirmed dead before the lease expired.
pub(crate) const ALARM: u8 = 122;
/// Not elected, and no other leader is known.
pub(crate) const LEADER_UNKNOWN: u8 = 123;
/// Tenure itself failed.
pub(crate) const FAILED: u8 = 125;

/// Why a tenure, or the wait for it, ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum StopCause {
    /// The command has exited.
    Exited,
    /// The command keeps exiting.
    CrashLoop,
    /// The command has run for longer than `--time-limit`.
    TimeLimit,
    /// The command could not be started. The code is [`LOST`] if too little of the lease remained.
    StartFailed(u8),
    /// A stop signal arrived.
    Signal(i32),
    /// The front process, which is the supervisor's parent, has died.
    FrontGone,
    /// The store ended the tenure, or the lease expired.
    Lost,
    /// Renewals are not acknowledged, and the lease is about to expire.
    AtRisk,
    /// The leader was asked to hand over.
    Handover,
    /// The health check failed.
    CheckFailed,
    /// This host cannot keep the address of the leader.
    AddressLost,
    /// The eligibility check failed, before the command was started or restarted.
    Ineligible,
    /// The promote hook failed.
    PromoteFailed,
    /// The campaign failed permanently.
    Failed,
    /// Not elected in time, and another candidate leads.
    TimedOut,
    /// Not elected, and no other leader is known.
    LeaderUnknown,
    /// The slot's work is already done.
    SlotDone,
    /// This instance took the slot in a tenure that it lost.
    SlotLost,
    /// A later slot was already taken.
    SlotSuperseded,
}

impl StopCause {
    /// Whether the lease was lost, or is about to be: `--on-loss`.
    pub(crate) fn is_loss(self) -> bool {
        matches!(self, Self::Lost | Self::AtRisk | Self::StartFailed(LOST))
    }

    /// Whether the command gets `--drain-timeout` to stop: nothing is wrong with it or the lease.
    pub(crate) fn is_orderly(self) -> bool {
        matches!(self, Self::Signal(_) | Self::Handover | Self::TimeLimit)
    }

    /// The message for an exit that neither the command nor a signal caused.
    pub(crate) fn early_exit_message(self) -> Option<&'static str> {
        Some(match self {
            Self::Lost | Self::AtRisk | Self::StartFailed(LOST) => "leadership was lost",
            Self::Handover => "leadership was handed over",
            Self::CheckFailed => "health check failed",
            Self::TimeLimit => "command exceeded --time-limit",
            Self::AddressLost => "this host lost the leader's address",
            _ => return None,
        })
    }

    /// The name used in events and hook environments.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Exited => "exited",
            Self::CrashLoop => "crash_loop",
            Self::TimeLimit => "time_limit",
            Self::StartFailed(_) => "start_failed",
            Self::Signal(_) => "signal",
            Self::FrontGone => "front_gone",
            Self::Lost | Self::SlotLost => "lost",
            Self::AtRisk => "at_risk",
            Self::Handover => "handover",
            Self::CheckFailed => "check_failed",
            Self::AddressLost => "address_lost",
            Self::Ineligible => "ineligible",
            Self::PromoteFailed => "promote_failed",
            Self::Failed => "failed",
            Self::TimedOut => "timed_out",
            Self::LeaderUnknown => "unknown",
            Self::SlotDone => "slot_taken",
            Self::SlotSuperseded => "slot_passed",
        }
    }
}

/// What follows a tenure, or the wait for one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    Exit(u8),
    CampaignAgain,
}

impl StateMachine {
    /// The cause that determines the exit code. A user's request takes precedence.
    pub(crate) fn effective_cause(&self) -> Option<StopCause> {
        let has_exited = self.tenure.has_finished && self.config.on_exit == OnExit::Resign;
        self.exit_request.or(has_exited.then_some(StopCause::Exited)).or(self.tenure.cause)
    }

    pub(super) fn next_step(&self) -> NextStep {
        if self.steps_aside() { NextStep::CampaignAgain } else { self.next_step_without_retry() }
    }

    /// The next step if the work is not retried.
    pub(super) fn next_step_without_retry(&self) -> NextStep {
        if self.alarm_raised {
            return NextStep::Exit(ALARM);
        }
        let command_code = self.tenure.exit_status.map(End::code);
        // If this instance's own attempt failed, exit with that attempt's code instead of one that
        // means "nothing ran".
        let exit_without_run = |code| NextStep::Exit(self.failed_attempt_code.unwrap_or(code));
        match self.effective_cause() {
            Some(StopCause::Signal(signal)) => {
                // No signal has a number above 64.
                let number = u8::try_from(signal).unwrap_or(0);
                let is_interrupted_job = self.is_job() && !self.tenure.has_finished;
                let code = command_code.filter(|code| *code != 0 || !is_interrupted_job);
                NextStep::Exit(code.unwrap_or(128 | number))
            }
            // Nothing was started, so keep waiting.
            Some(StopCause::Lost) if !self.tenure.work_started => NextStep::CampaignAgain,
            Some(StopCause::Ineligible) if self.config.is_partition => NextStep::Exit(INELIGIBLE),
            Some(StopCause::Ineligible) => NextStep::CampaignAgain,
            Some(StopCause::SlotDone) => NextStep::Exit(0),
            Some(StopCause::SlotLost) => exit_without_run(self.loss_code()),
            Some(StopCause::SlotSuperseded) => exit_without_run(SLOT_SUPERSEDED),
            Some(StopCause::Exited) => NextStep::Exit(command_code.unwrap_or(0)),
            Some(StopCause::StartFailed(LOST)) => self.after_loss(),
            Some(StopCause::StartFailed(code)) => NextStep::Exit(code),
            Some(StopCause::TimedOut) => exit_without_run(self.config.timeout_code),
            Some(StopCause::LeaderUnknown) => exit_without_run(LEADER_UNKNOWN),
            Some(StopCause::TimeLimit) => NextStep::Exit(TIME_LIMIT),
            Some(StopCause::CheckFailed) if self.config.is_partition => {
                NextStep::Exit(self.loss_code())
            }
            Some(StopCause::CrashLoop) => {
                NextStep::Exit(command_code.filter(|code| *code != 0).unwrap_or(FAILED))
            }
            Some(StopCause::PromoteFailed | StopCause::Failed | StopCause::FrontGone) | None => {
                NextStep::Exit(FAILED)
            }
            Some(
                StopCause::Lost
                | StopCause::AtRisk
                | StopCause::Handover
                | StopCause::CheckFailed
                | StopCause::AddressLost,
            ) => self.after_loss(),
        }
    }

    fn after_loss(&self) -> NextStep {
        if self.config.standby_after_loss {
            NextStep::CampaignAgain
        } else {
            NextStep::Exit(self.loss_code())
        }
    }

    fn loss_code(&self) -> u8 {
        // A safeguard may have killed the command while this process could not run.
        let killed = self.was_killed || self.tenure.exit_status == Some(End::Signal(9));
        let code = if killed { LOST_KILLED } else { LOST };
        self.config.lost_code.unwrap_or(code)
    }
}

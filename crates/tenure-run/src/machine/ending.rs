//! Why things end, and with which exit code.

pub(crate) use tenure_core::work::ExitStatus as End;

use super::Machine;

/// The command was stopped at `--time-limit`.
pub(crate) const TIME_LIMIT: u8 = 118;
/// The slot of `--once-per` comes before one that was taken: it was perhaps never run.
pub(crate) const PASSED: u8 = 119;
/// Leadership was lost, and the command had stopped in time.
pub(crate) const LOST: u8 = 120;
/// Leadership was lost, and the command had to be killed.
pub(crate) const LOST_KILLED: u8 = 121;
/// The command could not be confirmed dead before the lease was over.
pub(crate) const ALARM: u8 = 122;
/// Not elected, and it is not known that somebody else leads.
pub(crate) const UNKNOWN: u8 = 123;
/// Tenure itself failed.
pub(crate) const FAILED: u8 = 125;

/// Why a tenure, or the wait for it, ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The command has ended.
    Exited,
    /// The command keeps exiting soon after its start.
    CrashLoop,
    /// The command has run for longer than `--time-limit`.
    TimeLimit,
    /// The command could not be started; with [`LOST`] because too little was left of the lease.
    StartFailed(u8),
    /// A signal asked for it.
    Signal(i32),
    /// The process that the user started is gone.
    FrontGone,
    /// The store said so, or the lease ran out.
    Lost,
    /// The store does not acknowledge renewals, and the lease is nearly over.
    AtRisk,
    /// The leader was asked to hand over.
    Handover,
    /// The health check failed.
    CheckFailed,
    /// This host cannot keep the address of the leader.
    AddressLost,
    /// The hook before the command failed.
    PromoteFailed,
    /// The campaign cannot go on.
    Failed,
    /// Not elected in time: somebody else leads.
    TimedOut,
    /// Not elected, and it is not known that somebody else leads.
    Unknown,
    /// Somebody has done the work of the slot before.
    NothingToDo,
    /// The slot was this instance's to do, in a tenure that it lost.
    SlotLost,
    /// Something later was done before.
    SlotPassed,
}

impl Cause {
    /// Whether the lease was lost, or is about to be: `--on-loss`.
    pub(crate) fn is_loss(self) -> bool {
        matches!(self, Self::Lost | Self::AtRisk | Self::StartFailed(LOST))
    }

    /// Whether the command gets `--drain-timeout` to stop: nothing is wrong with it or the lease.
    pub(crate) fn is_orderly(self) -> bool {
        matches!(self, Self::Signal(_) | Self::Handover | Self::TimeLimit)
    }

    /// What people are told when an instance ends although its command had not, and nobody had asked
    /// this process to.
    pub(crate) fn ends_early(self) -> Option<&'static str> {
        Some(match self {
            Self::Lost | Self::AtRisk | Self::StartFailed(LOST) => "leadership was lost",
            Self::Handover => "leadership was handed over",
            Self::CheckFailed => "the health check failed",
            Self::TimeLimit => "the command ran for longer than --time-limit",
            Self::AddressLost => "this host lost the leader's address",
            _ => return None,
        })
    }

    /// In one word, for machines.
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
            Self::PromoteFailed => "promote_failed",
            Self::Failed => "failed",
            Self::TimedOut => "timed_out",
            Self::Unknown => "unknown",
            Self::NothingToDo => "slot_taken",
            Self::SlotPassed => "slot_passed",
        }
    }
}

/// What comes after a tenure, or after the wait for one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Exit(u8),
    Again,
}

impl Machine {
    /// What decides how it ends: somebody's wish comes first.
    pub(crate) fn ends_for(&self) -> Option<Cause> {
        self.leave.or(self.why)
    }

    pub(super) fn verdict(&self) -> Verdict {
        if self.steps_aside() { Verdict::Again } else { self.final_verdict() }
    }

    /// What follows if the work is not tried again.
    pub(super) fn final_verdict(&self) -> Verdict {
        if self.alarmed {
            return Verdict::Exit(ALARM);
        }
        let command = self.end.map(End::code);
        // An instance whose own attempt failed does not claim that nothing ran.
        let not_run = |code| Verdict::Exit(self.failed_attempt.unwrap_or(code));
        match self.ends_for() {
            Some(Cause::Signal(signal)) => {
                // No signal has a number above 64.
                let number = u8::try_from(signal).unwrap_or(0);
                Verdict::Exit(command.unwrap_or(128 | number))
            }
            // Nothing was begun, so the wait goes on.
            Some(Cause::Lost) if !self.begun => Verdict::Again,
            Some(Cause::NothingToDo) => Verdict::Exit(0),
            Some(Cause::SlotLost) => not_run(self.loss_code()),
            Some(Cause::SlotPassed) => not_run(PASSED),
            Some(Cause::Exited) => Verdict::Exit(command.unwrap_or(0)),
            Some(Cause::StartFailed(LOST)) => self.after_loss(),
            Some(Cause::StartFailed(code)) => Verdict::Exit(code),
            Some(Cause::TimedOut) => not_run(self.rules.timeout_code),
            Some(Cause::Unknown) => not_run(UNKNOWN),
            Some(Cause::TimeLimit) => Verdict::Exit(TIME_LIMIT),
            Some(Cause::CrashLoop) => {
                Verdict::Exit(command.filter(|code| *code != 0).unwrap_or(FAILED))
            }
            Some(Cause::PromoteFailed | Cause::Failed | Cause::FrontGone) | None => {
                Verdict::Exit(FAILED)
            }
            Some(
                Cause::Lost
                | Cause::AtRisk
                | Cause::Handover
                | Cause::CheckFailed
                | Cause::AddressLost,
            ) => self.after_loss(),
        }
    }

    fn after_loss(&self) -> Verdict {
        if self.rules.standby_after_loss { Verdict::Again } else { Verdict::Exit(self.loss_code()) }
    }

    fn loss_code(&self) -> u8 {
        // Somebody else may have killed it in time, when this process could not.
        let killed = self.killed || self.end == Some(End::Signal(9));
        let code = if killed { LOST_KILLED } else { LOST };
        self.rules.lost_code.unwrap_or(code)
    }
}

//! Why things end, and with which exit code.

use super::Machine;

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

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// With this exit code.
    Code(u8),
    /// By this signal.
    Signal(u8),
}

impl End {
    /// As shells put it.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Code(code) => code,
            Self::Signal(signal) => 128 | signal,
        }
    }
}

/// Why a tenure, or the wait for it, ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The command has ended.
    Exited,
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

    /// What people are told when an instance ends although its command had not, and nobody had asked
    /// this process to.
    pub(crate) fn ends_early(self) -> Option<&'static str> {
        Some(match self {
            Self::Lost | Self::AtRisk | Self::StartFailed(LOST) => "leadership was lost",
            Self::Handover => "leadership was handed over",
            Self::CheckFailed => "the health check failed",
            Self::AddressLost => "this host lost the leader's address",
            _ => return None,
        })
    }

    /// In one word, for machines.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Exited => "exited",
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
        if self.alarmed {
            return Verdict::Exit(ALARM);
        }
        let command = self.end.map(End::code);
        match self.ends_for() {
            Some(Cause::Signal(signal)) => {
                // No signal has a number above 64.
                let number = u8::try_from(signal).unwrap_or(0);
                Verdict::Exit(command.unwrap_or(128 | number))
            }
            // Nothing was begun, so the wait goes on.
            Some(Cause::Lost) if !self.begun => Verdict::Again,
            Some(Cause::NothingToDo) => Verdict::Exit(0),
            Some(Cause::SlotLost) => Verdict::Exit(self.loss_code()),
            Some(Cause::SlotPassed) => Verdict::Exit(PASSED),
            Some(Cause::Exited) => Verdict::Exit(command.unwrap_or(0)),
            Some(Cause::StartFailed(LOST)) => self.after_loss(),
            Some(Cause::StartFailed(code)) => Verdict::Exit(code),
            Some(Cause::TimedOut) => Verdict::Exit(self.rules.timeout_code),
            Some(Cause::Unknown) => Verdict::Exit(UNKNOWN),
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

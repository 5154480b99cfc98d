//! What the supervisor does differently when `tenure cron` has started it for a tick.

use rustix::process::Signal;
use tenure_core::job::scheduler::Progress;

use super::Supervisor;
use crate::machine::{Input, Phase, StopCause};

/// This process's latest try to take the slot.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Claim {
    #[default]
    None,
    /// The claim is under way. It is never cancelled, because that would record a failed start.
    InProgress,
    /// The claim is over. This process may now know something that the records do not show, so it keeps
    /// waiting behind another leader instead of leaving that to the scheduler.
    Ended,
}

#[derive(Debug, Default)]
pub(super) struct TickState {
    /// The scheduler wants no further attempt to start.
    pub(super) is_cancelled: bool,
    pub(super) claim: Claim,
    reported: Option<Progress>,
}

impl Supervisor {
    pub(super) fn report_progress(&mut self, progress: Progress) {
        if let Some(tick) = &self.settings.options.tick
            && self.tick.reported.replace(progress) != Some(progress)
        {
            tick.report(self.workload.children.stdin(), progress);
        }
    }

    /// Exits if this process is only waiting, and the tick was cancelled or the scheduler can wait in its
    /// place. Otherwise reports its progress to the scheduler.
    pub(super) fn poll_tick(&mut self) {
        let Some(tick) = &self.settings.options.tick else { return };
        let stays_queued = tick.stays_queued;
        let has_lost_race = !stays_queued
            && self.tick.claim == Claim::None
            && self.candidacy.leader_tracker.can_give_up();
        let is_waiting = self.tick.claim != Claim::InProgress
            && matches!(
                self.machine.phase(),
                Phase::Preparing
                    | Phase::Ineligible
                    | Phase::Campaigning
                    | Phase::BackingOff { .. }
            );
        if is_waiting && (self.tick.is_cancelled || has_lost_race) {
            self.handle(Input::Signal(Signal::TERM.as_raw()));
        } else if is_waiting && stays_queued && self.candidacy.has_tried_store() {
            self.report_progress(Progress::Waiting);
        } else if self.tenure.token.is_some() {
            self.report_progress(Progress::Running);
        }
    }

    /// Tells the scheduler if the tick needs no further start. The exit code cannot say that, because it may
    /// be the command's own.
    pub(super) fn report_exit(&mut self, code: u8) {
        use StopCause::{SlotDone, SlotLost, SlotSuperseded, TimedOut};
        let run = self.tenure.run.as_ref().filter(|_| self.tenure.has_started);
        if (run.is_some() && (code == 0 || self.tenure.retry_at.is_none()))
            || matches!(self.machine.cause(), Some(SlotDone | SlotLost | SlotSuperseded | TimedOut))
        {
            self.report_progress(Progress::Settled);
        }
    }
}

//! The state of one tenure, shared by the lease worker and the application's handles.
//!
//! The lease worker says whether the tenure is still valid ([`TenureStatus`]), and the application
//! whether its work may still run ([`Ownership`]). Neither follows from the other: work can outlive a loss.

mod stall;

use core::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use std::sync::OnceLock;

use tenure_core::{
    CandidateId, ElectionName, Moment, SessionId, Token, WallTime, candidate::Loss,
    ledger::EndReason,
};
use tokio::sync::watch;

use stall::StallDetector;

/// A tenure's status, as set by the lease worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TenureStatus {
    Leading,
    /// The leader is asked to hand over.
    HandoverRequested,
    /// The work must have stopped by the given time, after which a successor may start.
    Lost(Loss, Moment),
}

/// Who keeps the tenure from being released.
///
/// It normally goes from `Unclaimed` to `Leadership` to `Released`. While blocking work runs it is `Both`,
/// and the tenure is released only when the `Leadership` and the thread are both gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// The grant is on its way to the application.
    Unclaimed,
    Leadership,
    /// The `Leadership`, and the thread of blocking work.
    Both,
    /// The `Leadership` was dropped, so checks fail, but the thread has not ended yet.
    Thread,
    Released,
}

/// The work has not called `check` within `stall_after`, so the lease worker has ended the tenure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stall {
    Detected,
    /// The service record has it as a failure.
    Recorded,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct TenureState {
    pub(crate) status: TenureStatus,
    pub(crate) ownership: Ownership,
    stall: Option<Stall>,
    /// This process has asked the work to stop, for example because it is shutting down.
    pub(crate) is_stop_requested: bool,
    /// A service record has the tenure's start, and should get its end.
    pub(crate) has_history: bool,
}

impl TenureState {
    /// Whether the `Leadership` was dropped.
    pub(crate) fn is_given_up(&self) -> bool {
        matches!(self.ownership, Ownership::Thread | Ownership::Released)
    }

    pub(crate) fn is_lost(&self) -> bool {
        matches!(self.status, TenureStatus::Lost(..))
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.stall.is_some()
    }

    pub(crate) fn should_stop(&self) -> bool {
        self.is_stop_requested || self.status == TenureStatus::HandoverRequested
    }

    /// Why the tenure ends if it is released now. `None` if it has been lost.
    pub(crate) fn end_reason(&self, has_successor: bool) -> Option<EndReason> {
        match self.status {
            TenureStatus::Leading if !has_successor => Some(EndReason::Resigned),
            TenureStatus::Leading | TenureStatus::HandoverRequested => Some(EndReason::Transferred),
            // The stall is already recorded as a failure. If the history had no end for this tenure, its
            // leader would seem to have vanished, which counts as a second failure.
            TenureStatus::Lost(..) if self.stall == Some(Stall::Recorded) => {
                Some(EndReason::Resigned)
            }
            TenureStatus::Lost(loss, _) => (loss == Loss::Evicted).then_some(EndReason::Evicted),
        }
    }
}

/// One unbroken period of leadership of an election.
#[derive(Debug)]
pub(crate) struct Tenure {
    pub(crate) election: ElectionName,
    pub(crate) candidate: CandidateId,
    pub(crate) token: Token,
    pub(crate) session: SessionId,
    /// On an external store: the tenure before this one, if it was seen to end without an outage.
    pub(crate) predecessor: OnceLock<Token>,
    /// When the campaign began or, if it has led before, when its previous tenure began.
    pub(crate) joined_at: WallTime,
    state: watch::Sender<TenureState>,
    /// Only with `stall_after`.
    stall_detector: Option<StallDetector>,
    /// The work has seen a reason to stop, so it has not finished, whatever it returns.
    is_stop_observed: AtomicBool,
    /// The work of a lock has seen such a reason. Its result stands, so its caller needs no error.
    pub(crate) is_stop_seen_by_lock: AtomicBool,
}

impl Tenure {
    pub(crate) fn new(
        election: ElectionName,
        candidate: CandidateId,
        (session, token): (SessionId, Token),
        predecessor: Option<Token>,
        joined_at: WallTime,
        stall_after: Option<Duration>,
    ) -> Self {
        let state = watch::Sender::new(TenureState {
            status: TenureStatus::Leading,
            ownership: Ownership::Unclaimed,
            stall: None,
            is_stop_requested: false,
            has_history: false,
        });
        Self {
            election,
            candidate,
            token,
            session,
            predecessor: predecessor.map(OnceLock::from).unwrap_or_default(),
            joined_at,
            state,
            stall_detector: stall_after.map(StallDetector::new),
            is_stop_observed: AtomicBool::new(false),
            is_stop_seen_by_lock: AtomicBool::new(false),
        }
    }

    /// Returns true for the first caller only.
    pub(crate) fn claim(&self) -> bool {
        self.change_ownership(Ownership::Unclaimed, Ownership::Leadership)
    }

    /// Records that the `Leadership` is gone, in one step, so that no thread can start meanwhile.
    pub(crate) fn give_up(&self) -> Ownership {
        let mut ownership = Ownership::Released;
        self.state.send_modify(|state| {
            if state.ownership == Ownership::Both {
                ownership = Ownership::Thread;
            }
            state.ownership = ownership;
        });
        ownership
    }

    /// Returns false, and changes nothing, unless the ownership is `from`.
    pub(crate) fn change_ownership(&self, from: Ownership, to: Ownership) -> bool {
        self.state.send_if_modified(|state| {
            let is_expected = state.ownership == from;
            if is_expected {
                state.ownership = to;
            }
            is_expected
        })
    }

    pub(crate) fn state(&self) -> TenureState {
        *self.state.borrow()
    }

    /// Waits until the state satisfies the predicate. Cancel safe.
    pub(crate) async fn wait_for(&self, predicate: impl FnMut(&TenureState) -> bool) {
        // The sender lives as long as `self`.
        let _ = self.state.subscribe().wait_for(predicate).await;
    }

    /// Updates the status, and returns whether it changed. The first loss is final.
    pub(crate) fn set_status(&self, status: TenureStatus) -> bool {
        self.state.send_if_modified(|state| {
            let changed = !state.is_lost() && state.status != status;
            if changed {
                state.status = status;
            }
            changed
        })
    }

    /// Ends the tenure because its work has stalled, unless it has already ended.
    pub(crate) fn mark_stalled(&self, deadline: Moment) -> bool {
        self.state.send_if_modified(|state| {
            let is_active = state.ownership != Ownership::Released && !state.is_lost();
            if is_active {
                state.status = TenureStatus::Lost(Loss::Expired, deadline);
                state.stall = Some(Stall::Detected);
            }
            is_active
        })
    }

    /// When the work counts as stalled, unless it calls `Lead::check` before then.
    pub(crate) fn stalls_at(&self) -> Option<Moment> {
        self.stall_detector.as_ref().map(StallDetector::stalls_at)
    }

    /// `is_own` means that the work itself has made the check.
    pub(crate) fn record_check(&self, is_own: bool) {
        if let Some(detector) = &self.stall_detector {
            detector.on_check(is_own);
        }
    }

    pub(crate) fn set_has_history(&self, has_history: bool) {
        self.state.send_modify(|state| state.has_history = has_history);
    }

    pub(crate) fn mark_stall_recorded(&self) {
        self.state.send_modify(|state| state.stall = Some(Stall::Recorded));
    }

    pub(crate) fn mark_released(&self) {
        self.state.send_modify(|state| state.ownership = Ownership::Released);
    }

    pub(crate) fn request_stop(&self) {
        self.state.send_modify(|state| state.is_stop_requested = true);
    }

    /// The library runs the work, and so can tell its checks from others.
    pub(crate) fn mark_work_known(&self) {
        if let Some(detector) = &self.stall_detector {
            detector.on_work_known();
        }
    }

    /// Ignored once the tenure is given up. That wakes the tasks that wait for a stop, even if the work
    /// has finished, and they must not turn its success into an interruption.
    pub(crate) fn mark_stop_observed(&self) {
        if !self.state().is_given_up() {
            self.is_stop_observed.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_stop_observed(&self) -> bool {
        self.is_stop_observed.load(Ordering::Relaxed)
    }
}

//! The state of one tenure, shared by the lease worker and the application's handles.

use core::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};
use std::sync::OnceLock;

use tenure_core::{
    CandidateId, ElectionName, Moment, SessionId, Token, WallTime, candidate::Loss,
    ledger::EndReason,
};
use tokio::sync::watch;

use crate::system;

/// A tenure's status, as set by the lease worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TenureStatus {
    Leading,
    /// The leader is asked to hand over.
    HandoverRequested,
    /// The work must have stopped by the given time, after which a successor may start.
    Lost(Loss, Moment),
}

/// The state of a tenure.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TenureState {
    pub(crate) status: TenureStatus,
    /// The tenure's `Leadership` was dropped.
    pub(crate) is_released: bool,
    /// The application has asked the work to stop.
    is_stop_requested: bool,
    /// The lease worker has ended the tenure because the work stopped calling `check`.
    pub(crate) is_stalled: bool,
    /// The stall is recorded as a failure. Without an end, it would count again, as a vanished leader.
    is_stall_reported: bool,
    /// A service record has the tenure's start, and should get its end.
    pub(crate) has_history: bool,
}

impl TenureState {
    pub(crate) fn should_stop(&self) -> bool {
        self.is_stop_requested || self.status == TenureStatus::HandoverRequested
    }

    /// Why the tenure ends if it is released now. `None` if it has been lost.
    pub(crate) fn end_reason(&self, has_successor: bool) -> Option<EndReason> {
        match self.status {
            TenureStatus::Leading if !has_successor => Some(EndReason::Resigned),
            TenureStatus::Leading | TenureStatus::HandoverRequested => Some(EndReason::Transferred),
            TenureStatus::Lost(..) if self.is_stall_reported => Some(EndReason::Resigned),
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
    /// When the campaign began, or its previous tenure.
    pub(crate) joined_at: WallTime,
    state: watch::Sender<TenureState>,
    /// The stall timeout, and the time of the last check.
    stall_detection: Option<(Duration, AtomicU64)>,
    /// Whether the work has observed a request to stop.
    is_stop_observed: AtomicBool,
    /// Whether the tenure's `Leadership` has been created.
    is_claimed: AtomicBool,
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
            is_released: false,
            is_stop_requested: false,
            is_stalled: false,
            is_stall_reported: false,
            has_history: false,
        });
        let stall_detection =
            stall_after.map(|timeout| (timeout, AtomicU64::new(system::moment().as_nanos())));
        let (is_stop_observed, is_claimed) = Default::default();
        Self {
            election,
            candidate,
            token,
            session,
            predecessor: predecessor.map(OnceLock::from).unwrap_or_default(),
            joined_at,
            state,
            stall_detection,
            is_stop_observed,
            is_claimed,
        }
    }

    /// Returns true for the first caller only.
    pub(crate) fn claim(&self) -> bool {
        !self.is_claimed.swap(true, Ordering::Relaxed)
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
            let changed = !matches!(state.status, TenureStatus::Lost(..)) && state.status != status;
            if changed {
                state.status = status;
            }
            changed
        })
    }

    /// Ends the tenure because its work has stalled, unless it has already ended.
    pub(crate) fn mark_stalled(&self, deadline: Moment) -> bool {
        self.state.send_if_modified(|state| {
            let is_active = !state.is_released && !matches!(state.status, TenureStatus::Lost(..));
            if is_active {
                (state.status, state.is_stalled) =
                    (TenureStatus::Lost(Loss::Expired, deadline), true);
            }
            is_active
        })
    }

    /// When the work counts as stalled, unless it calls `Lead::check` before then.
    pub(crate) fn stalls_at(&self) -> Option<Moment> {
        let (timeout, last_check) = self.stall_detection.as_ref()?;
        Some(Moment::from_nanos(last_check.load(Ordering::Relaxed)) + *timeout)
    }

    pub(crate) fn record_check(&self) {
        if let Some((_, last_check)) = &self.stall_detection {
            last_check.fetch_max(system::moment().as_nanos(), Ordering::Relaxed);
        }
    }

    pub(crate) fn set_has_history(&self, has_history: bool) {
        self.state.send_modify(|state| state.has_history = has_history);
    }

    pub(crate) fn mark_stall_reported(&self) {
        self.state.send_modify(|state| state.is_stall_reported = true);
    }

    pub(crate) fn mark_released(&self) {
        self.state.send_modify(|state| state.is_released = true);
    }

    pub(crate) fn request_stop(&self) {
        self.state.send_modify(|state| state.is_stop_requested = true);
    }

    pub(crate) fn mark_stop_observed(&self) {
        self.is_stop_observed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stop_observed(&self) -> bool {
        self.is_stop_observed.load(Ordering::Relaxed)
    }
}

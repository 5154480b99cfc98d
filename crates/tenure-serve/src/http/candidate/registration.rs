//! The status of one candidate, which its task shares with other requests.
//!
//! A client's checks and its release arrive on other connections than its campaign. They find the
//! [`Registration`] by its id and change its [`Status`], while the candidate's task waits for its [`Flags`]. A
//! shutdown reaches the candidate in the same way.

use std::ops::Deref;

use parking_lot::Mutex;
use tenure::{
    Lead, Obstacle,
    internal::{ObstacleWatch, Ticket},
};
use tenure_core::{Moment, Token};
use tokio::sync::Notify;

use super::{error::CandidateError, request::CandidateKey, run_result::ReportedResult};
use crate::http::access::{Credential, Process};

/// One candidate's entry in the registry.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(super) key: CandidateKey,
    status: Mutex<Status>,
    changed: Notify,
}

/// Where a candidate is in the diagram of `mod.rs`. Only the candidate itself changes its phase.
#[derive(Debug, Default)]
pub(super) enum Phase {
    /// It is being admitted, or its response has not started yet.
    #[default]
    Starting,
    /// The last step in the start of a job, which a shutdown must not interrupt.
    TakingSlot,
    Waiting,
    Leading(Lead),
    /// The client gets no more time, but may still be working.
    Ending(Lead),
    /// Its id is about to become free.
    Leaving,
}

/// The events for which the candidate or another request may wait. Each flag is set once, and never cleared.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Flags {
    /// The client has released, or a shutdown has done that for a waiting one.
    pub(super) is_released: bool,
    /// The client itself has released. A shutdown may take a dead leader for a waiting one, because it runs on
    /// another thread, so only this flag tells a release from a death.
    pub(super) is_released_by_client: bool,
    /// The client has released only because an uncaught error ends its process.
    pub(super) is_dying: bool,
    /// The leader is about to exit after an uncaught error. Its work may still be running.
    pub(super) has_crashed: bool,
    /// The client has resumed this tenure on a new connection to this port.
    pub(super) has_reconnected: bool,
    /// This port shuts down, and wants the leader to stop.
    pub(super) should_hand_over: bool,
    /// The candidate is gone, and its id is free.
    pub(super) has_left: bool,
}

#[derive(Debug, Default)]
pub(super) struct Status {
    pub(super) phase: Phase,
    pub(super) flags: Flags,
    /// What the client reported with its release.
    pub(super) result: Option<ReportedResult>,
    pub(super) last_check_at: Moment,
    /// The credential of the last check, or before the first one, of the campaign.
    pub(super) credential: Credential,
    /// When the client first reported a crash, if [`Flags::has_crashed`] is set.
    pub(super) crashed_at: Moment,
    /// The latest deadline that the client was promised.
    pub(super) promised_until: Moment,
    /// Set once its campaign has started.
    pub(super) obstacle: Option<ObstacleWatch>,
    pub(super) wants_ticket: bool,
    /// The ticket for the current tenure, if the client came with one or a check has issued one.
    pub(super) ticket: Option<Ticket>,
}

impl Status {
    /// The tenure, from its election until its work has stopped.
    pub(super) fn lead(&self) -> Option<&Lead> {
        match &self.phase {
            Phase::Leading(lead) | Phase::Ending(lead) => Some(lead),
            _ => None,
        }
    }

    /// The tenure, unless it has begun to end.
    pub(super) fn active_lead(&self) -> Option<&Lead> {
        match &self.phase {
            Phase::Leading(lead) if !self.flags.is_released => Some(lead),
            _ => None,
        }
    }

    pub(super) fn holds_valid_lease(&self) -> bool {
        !self.flags.is_released && self.lead().is_some_and(|lead| lead.check().is_ok())
    }

    /// What this candidate shows of the election to one behind it.
    pub(super) fn obstacle_for_others(&self) -> Obstacle {
        match self.obstacle.as_ref().map(ObstacleWatch::current).unwrap_or_default() {
            _ if self.holds_valid_lease() => Obstacle::Held,
            // A grant has cleared its obstacle.
            Obstacle::NoResponse if !matches!(self.phase, Phase::Starting) => Obstacle::Held,
            obstacle => obstacle,
        }
    }

    pub(super) fn is_taking_slot(&self) -> bool {
        matches!(self.phase, Phase::TakingSlot)
    }

    pub(super) fn is_released_or_leaving(&self) -> bool {
        self.flags.is_released || matches!(self.phase, Phase::Leaving)
    }
}

impl Registration {
    pub(super) fn new(key: CandidateKey, ticket: Option<Ticket>) -> Self {
        let status = Mutex::new(Status { ticket, ..Status::default() });
        Self { key, status, changed: Notify::new() }
    }

    /// The status stays locked until the result is dropped.
    pub(super) fn status(&self) -> impl Deref<Target = Status> {
        self.status.lock()
    }

    pub(super) fn flags(&self) -> Flags {
        self.status().flags
    }

    /// Changes the status. If that sets a flag, it wakes all who wait.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Status) -> T) -> T {
        let mut status = self.status.lock();
        let flags = status.flags;
        let result = change(&mut status);
        if status.flags != flags {
            self.changed.notify_waiters();
        }
        result
    }

    pub(super) fn set_phase(&self, phase: Phase) {
        self.update(|status| status.phase = phase);
    }

    /// Returns at once if the condition holds already. Cancel safe.
    pub(super) async fn wait_until(&self, condition: impl Fn(Flags) -> bool) {
        loop {
            // This comes first, so that no change is missed between the test and the wait.
            let changed = self.changed.notified();
            if condition(self.flags()) {
                return;
            }
            changed.await;
        }
    }

    pub(crate) async fn wait_until_left(&self) {
        self.wait_until(|flags| flags.has_left).await;
    }

    /// Returns when the work has certainly stopped: the client has released, or its `process` has died.
    pub(super) async fn wait_for_stop(&self, process: Option<&Process>) {
        let released = self.wait_until(|flags| flags.is_released);
        let Some(process) = process else { return released.await };
        tokio::select! {
            biased;
            () = released => {}
            () = process.exited() => {}
        }
    }

    /// Handles a release, with which the client reports that its work has stopped. It must name the
    /// current tenure, or none while it waits: a late release says nothing about later work.
    pub(crate) fn release(
        &self,
        token: Option<Token>,
        result: Option<ReportedResult>,
    ) -> Result<(), CandidateError> {
        self.release_with(token, |status| status.result = result)
    }

    /// Like [`Self::release`], but a service records it as the death of its leader.
    pub(crate) fn release_dying(&self, token: Option<Token>) -> Result<(), CandidateError> {
        self.release_with(token, |status| status.flags.is_dying = true)
    }

    fn release_with(
        &self,
        token: Option<Token>,
        note: impl FnOnce(&mut Status),
    ) -> Result<(), CandidateError> {
        self.update(|status| {
            // While a tenure is being resumed or abandoned, the status has no lead, so the token comes from
            // its ticket.
            let held = status.lead().map(Lead::token).or(status.ticket.map(|ticket| ticket.token));
            if held != token {
                return Err(CandidateError::TokenChanged(self.key.clone(), held));
            }
            status.flags.is_released = true;
            status.flags.is_released_by_client = true;
            note(status);
            Ok(())
        })
    }
}

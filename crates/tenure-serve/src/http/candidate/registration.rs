//! The state that a candidate's task shares with its client's checks and release, which arrive on other
//! connections, and with a shutdown.
//!
//! The candidate's own steps change the phase and the tenure:
//!
//! | after | phase | `lead` | a check promises time |
//! |---|---|---|---|
//! | `new` | `Active` | none | no |
//! | `start_taking_slot`, for a job | `TakingSlot` | none yet | no |
//! | `start_response`, `start_leading` | `Active` | the tenure, once elected | yes, unless released or crashed |
//! | `start_ending` | `Ending` | the tenure | no |
//! | `finish_ending`, unless abandoned | `Active` | none | no |
//! | `start_leaving` | `Leaving` | none, or the abandoned tenure | no |
//!
//! A release and a crash can be reported in any phase. They set a flag that is never cleared, and wake the
//! candidate. Each `Notify` wakes one waiter, which suffices because only the candidate awaits them.

use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tenure::{Lead, Ticket};
use tenure_core::{
    Moment, Token,
    timing::{Drift, Ttl, holder_deadline},
};
use tenure_quorum::clock;
use tokio::sync::{Notify, watch};

use super::{error::CandidateError, request::CandidateKey, run_result::ReportedResult};
use crate::{http::access::Process, json::millis, own_tenure::OwnTenure};

/// One candidate's entry in the registry.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(super) key: CandidateKey,
    state: Mutex<State>,
    release_notify: Notify,
    crash_notify: Notify,
    /// Notified when the client resumes this tenure on a new connection to this port.
    pub(super) reconnect_notify: Notify,
    /// Notified when this port shuts down, and the leader should hand over.
    pub(super) drain_notify: Notify,
    progress: watch::Sender<Progress>,
}

/// What other requests for the same id wait for.
#[derive(Debug, Default)]
struct Progress {
    /// Its position is known: it leads, or waits behind another candidate, at the store or in this port's
    /// election queue. Either way, the election is busy.
    has_position: bool,
    /// It has left this port, and its id is free.
    is_unregistered: bool,
}

/// The states of the diagram in `mod.rs`, as far as other requests have to tell them apart.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The states from `Admitting` to `Leading`. `lead` says whether it has been elected.
    #[default]
    Active,
    /// A job that has been elected records its slot. A shutdown waits for that, so that it can still run.
    TakingSlot,
    /// The tenure ends at this port, so checks promise no more time.
    Ending,
    /// The candidate is withdrawn or abandoned, and its id is about to become free.
    Leaving,
}

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    /// The current tenure, from its election until its work has stopped.
    lead: Option<Lead>,
    /// The latest deadline that the client was promised.
    promised_until: Moment,
    last_check_at: Moment,
    /// Checks give the client a ticket.
    wants_ticket: bool,
    /// The ticket that the client may have, from its request or a check, until `finish_ending`.
    ticket: Option<Ticket>,
    /// The client has released, or a shutdown has done that for a waiting one. This can happen in any phase.
    is_released: bool,
    /// What the client reported with its release.
    result: Option<ReportedResult>,
    /// The client is about to exit after an uncaught error. Its work may still be running.
    has_crashed: bool,
}

impl State {
    fn is_leaving(&self) -> bool {
        self.is_released || self.phase == Phase::Leaving
    }

    /// The tenure, unless it has begun to end.
    fn active_lead(&self) -> Option<&Lead> {
        self.lead.as_ref().filter(|_| self.phase != Phase::Ending && !self.is_leaving())
    }
}

/// A deadline until which a client may act.
#[derive(Debug)]
pub(super) struct Promise {
    pub(super) token: Token,
    pub(super) deadline: Moment,
    ttl: Duration,
    ticket: Option<Ticket>,
}

impl Promise {
    /// Adds the token, the validity and the ticket to a response.
    ///
    /// The client has another clock, so it gets a duration. It counts that from when it *sent* its
    /// request, which is safe whatever the network's delay. `start` may be any moment after that request
    /// arrived.
    pub(super) fn add_to(&self, response: &mut Value, start: Moment, drift: Drift) {
        response["token"] = json!(self.token);
        response["valid_ms"] = json!(millis(adjust_for_drift(self.deadline.since(start), drift)));
        if let Some(ticket) = self.ticket {
            response["resume"] = json!(ticket.to_string());
        }
    }
}

/// The client's requests.
impl Registration {
    /// Handles a check: responds with how long the client may act.
    pub(crate) fn check(&self, drift: Drift) -> Value {
        self.state.lock().last_check_at = clock::moment();
        let Some(promise) = self.promise() else {
            return json!({ "leads": false, "token": null, "valid_ms": 0 });
        };
        let mut response = json!({ "leads": true, "ttl_ms": millis(promise.ttl) });
        promise.add_to(&mut response, clock::moment(), drift);
        response
    }

    /// Promises the client the rest of its lease, and records that. `None` if it may not act.
    ///
    /// If the client wants a ticket, this also issues it. From then on, no deadline releases the tenure.
    pub(super) fn promise(&self) -> Option<Promise> {
        let mut state = self.state.lock();
        let lead = state.active_lead().filter(|_| !state.has_crashed)?;
        let now = clock::moment();
        let token = lead.check().ok()?;
        let (deadline, ttl) = (now + lead.remaining()?, lead.ttl());
        if state.wants_ticket {
            state.ticket = Some(lead.ticket()?);
        }
        state.promised_until = state.promised_until.max(deadline);
        Some(Promise { token, deadline, ttl, ticket: state.ticket })
    }

    /// Handles a release, with which the client reports that its work has stopped. It must name the
    /// current tenure, or none while it waits: a late release says nothing about later work.
    pub(crate) fn release(
        &self,
        token: Option<Token>,
        result: Option<ReportedResult>,
    ) -> Result<(), CandidateError> {
        let mut state = self.state.lock();
        // A tenure that is being resumed has no `Lead` yet.
        let held = state.lead.as_ref().map(Lead::token).or(state.ticket.map(|ticket| ticket.token));
        if held != token {
            return Err(CandidateError::TokenChanged(self.key.clone(), held));
        }
        (state.is_released, state.result) = (true, result);
        self.release_notify.notify_one();
        Ok(())
    }

    /// Handles the client's report that it has crashed and is about to exit. It gets no more time, and is
    /// withdrawn at its last deadline. If it runs a service, that is recorded as failed.
    pub(crate) fn mark_crashed(&self) {
        self.state.lock().has_crashed = true;
        self.crash_notify.notify_one();
    }
}

/// The candidate's own steps, in their order.
impl Registration {
    pub(super) fn new(key: CandidateKey, ticket: Option<Ticket>) -> Self {
        Self {
            key,
            state: Mutex::new(State { ticket, ..State::default() }),
            release_notify: Notify::new(),
            crash_notify: Notify::new(),
            reconnect_notify: Notify::new(),
            drain_notify: Notify::new(),
            progress: watch::Sender::default(),
        }
    }

    pub(super) fn mark_has_position(&self) {
        self.progress.send_modify(|it| it.has_position = true);
    }

    /// Returns false if the candidate has been released, and so must not take its slot.
    pub(super) fn start_taking_slot(&self) -> bool {
        let mut state = self.state.lock();
        if !state.is_released {
            state.phase = Phase::TakingSlot;
        }
        !state.is_released
    }

    /// The client could not send a check before its response started, so its silence counts from here.
    pub(super) fn start_response(&self, lead: Option<Lead>, wants_ticket: bool) {
        let mut state = self.state.lock();
        (state.phase, state.lead, state.wants_ticket) = (Phase::Active, lead, wants_ticket);
        state.last_check_at = clock::moment();
    }

    pub(super) fn start_leading(&self, lead: Lead) {
        self.state.lock().lead = Some(lead);
    }

    /// Returns the last deadline that the client was promised. It gets no later one, and no new ticket.
    pub(super) fn start_ending(&self) -> Moment {
        let mut state = self.state.lock();
        state.phase = Phase::Ending;
        state.promised_until
    }

    /// The tenure's work has stopped, and the candidate may be elected again.
    pub(super) fn finish_ending(&self) {
        let mut state = self.state.lock();
        (state.phase, state.lead, state.ticket) = (Phase::Active, None, None);
    }

    pub(super) fn start_leaving(&self) {
        self.state.lock().phase = Phase::Leaving;
    }

    pub(super) fn mark_unregistered(&self) {
        self.progress.send_modify(|it| it.is_unregistered = true);
    }
}

/// What the candidate's task asks.
impl Registration {
    pub(super) fn is_released(&self) -> bool {
        self.state.lock().is_released
    }

    pub(super) fn has_crashed(&self) -> bool {
        self.state.lock().has_crashed
    }

    pub(super) fn has_ticket(&self) -> bool {
        self.state.lock().ticket.is_some()
    }

    pub(super) fn is_taking_slot(&self) -> bool {
        self.state.lock().phase == Phase::TakingSlot
    }

    pub(super) fn take_result(&self) -> Option<ReportedResult> {
        self.state.lock().result.take()
    }

    pub(super) fn time_since_check(&self) -> Duration {
        clock::moment().since(self.state.lock().last_check_at)
    }

    /// Returns when the client releases, or when the process that does its work dies.
    pub(super) async fn wait_for_stop(&self, process: Option<&Process>) {
        if self.is_released() {
            return;
        }
        match process {
            Some(process) => tokio::select! {
                () = process.exited() => {}
                () = self.release_notify.notified() => {}
            },
            None => self.release_notify.notified().await,
        }
    }

    /// Returns when the client has reported a crash, and its last deadline has passed. Until then its
    /// exit or release may still end the tenure sooner.
    pub(super) async fn wait_for_crash(&self) {
        if !self.has_crashed() {
            self.crash_notify.notified().await;
        }
        let remaining = self.state.lock().promised_until.since(clock::moment());
        tokio::time::sleep(remaining).await;
    }
}

/// What other requests and a shutdown ask.
impl Registration {
    pub(super) fn is_leaving(&self) -> bool {
        self.state.lock().is_leaving()
    }

    /// Whether this is the ticket of this candidate's tenure, so that its sender is the same client.
    pub(super) fn has_this_ticket(&self, ticket: Ticket) -> bool {
        self.state.lock().ticket == Some(ticket)
    }

    /// Returns false if the candidate leaves before it has a position.
    pub(super) async fn wait_for_position(&self) -> bool {
        let mut progress = self.progress.subscribe();
        let progress = progress.wait_for(|it| it.has_position || it.is_unregistered).await;
        progress.is_ok_and(|it| it.has_position)
    }

    pub(crate) async fn wait_until_unregistered(&self) {
        // Cannot fail: `self` is the sender.
        let _ = self.progress.subscribe().wait_for(|it| it.is_unregistered).await;
    }

    /// Whether the client may be working under a valid lease, even one that is ending.
    pub(super) fn leads(&self) -> bool {
        let state = self.state.lock();
        !state.is_leaving() && state.lead.as_ref().is_some_and(|lead| lead.check().is_ok())
    }

    pub(super) fn held_tenure(&self) -> Option<OwnTenure> {
        OwnTenure::of(self.key.id.as_str(), self.state.lock().active_lead()?)
    }

    /// For a shutdown: releases the candidate if it only waits.
    pub(super) fn release_if_waiting(&self) {
        let mut state = self.state.lock();
        if state.lead.is_none() && state.ticket.is_none() && state.phase != Phase::TakingSlot {
            state.is_released = true;
            self.release_notify.notify_one();
        }
    }

    /// Whether a shutdown has to wait for this candidate, because it is leaving or taking its slot.
    pub(super) fn delays_shutdown(&self) -> bool {
        let state = self.state.lock();
        state.is_leaving() || state.phase == Phase::TakingSlot
    }

    /// For a shutdown: asks a leader to hand over, and returns the length of its lease. One that can
    /// resume at another port is asked only if `even_if_resumable`.
    pub(super) fn ask_to_hand_over(&self, even_if_resumable: bool) -> Option<Duration> {
        let state = self.state.lock();
        let is_resumable = state.wants_ticket || state.ticket.is_some();
        let lead = state.lead.as_ref().filter(|_| even_if_resumable || !is_resumable)?;
        self.drain_notify.notify_one();
        Some(lead.ttl())
    }
}

/// Shortens a duration so that it is safe on a clock with another rate. That is the core's rule for the
/// validity of a lease, so this treats the duration as one. What is too short for a lease becomes zero.
fn adjust_for_drift(duration: Duration, drift: Drift) -> Duration {
    let Ok(duration) = Ttl::new(duration.min(Ttl::MAX.get())) else { return Duration::ZERO };
    let origin = Moment::default();
    holder_deadline(origin, duration, drift.of_both_sides()).since(origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_adjustment_never_lengthens_a_lease() {
        let drift = Drift::default();
        assert_eq!(adjust_for_drift(Duration::from_millis(9), drift), Duration::ZERO);
        let adjusted = adjust_for_drift(Duration::from_secs(1), drift);
        // One clock runs 1 % too fast, the other 1 % too slow.
        assert!(adjusted.as_secs_f64() * 1.01 / 0.99 <= 1.0, "{adjusted:?}");
        assert!(adjusted > Duration::from_millis(970), "{adjusted:?}");
    }
}

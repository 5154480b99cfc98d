//! The state that a candidate's task shares with its client's checks and release, which arrive on other
//! connections.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tenure::{Lead, Ticket};
use tenure_core::{
    Moment, Token,
    timing::{Drift, Ttl, holder_deadline},
};
use tenure_quorum::clock;
use tokio::sync::{Notify, watch};

use super::{error::CandidateError, request::CandidateKey, run_result::ReportedResult};
use crate::{http::access::Process, json::millis};

/// One candidate's entry in the registry.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(super) key: CandidateKey,
    state: Mutex<CandidateState>,
    /// Notified when the client releases, or a shutdown withdraws the candidate.
    pub(super) stop_notify: Notify,
    /// Notified when the client reports a crash.
    crash_notify: Notify,
    /// Notified when the client resumes this tenure on a new connection to this port.
    pub(super) replace_notify: Notify,
    /// Notified when this port shuts down, and the leader should hand over.
    pub(super) drain_notify: Notify,
    progress: watch::Sender<Progress>,
}

/// What other requests for the same id wait for.
#[derive(Debug, Default)]
struct Progress {
    /// The candidate has been elected, or is known to wait behind another.
    is_queued: bool,
    /// It has left this port, and its id is free.
    is_unregistered: bool,
}

#[derive(Debug, Default)]
pub(super) struct CandidateState {
    /// The current tenure, from its election until its work has stopped.
    pub(super) lead: Option<Lead>,
    /// The latest deadline that the client was promised.
    pub(super) promised_until: Moment,
    pub(super) last_check_at: Moment,
    /// The tenure is ending at this port, so checks promise no more time.
    pub(super) is_ending: bool,
    /// The client does no more work under this registration, which is about to end.
    pub(super) has_stopped: bool,
    /// The client is about to exit after an uncaught error. Its work may still be running.
    pub(super) has_crashed: bool,
    /// The slot is being recorded. A shutdown waits for that, so that the work can still start.
    pub(super) is_taking_slot: bool,
    /// Checks give the client a ticket.
    pub(super) wants_ticket: bool,
    /// The ticket that the client may have.
    pub(super) ticket: Option<Ticket>,
    /// What the client reported with its release.
    pub(super) result: Option<ReportedResult>,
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

impl Registration {
    pub(super) fn new(key: CandidateKey, ticket: Option<Ticket>) -> Self {
        Self {
            key,
            state: Mutex::new(CandidateState { ticket, ..CandidateState::default() }),
            stop_notify: Notify::new(),
            crash_notify: Notify::new(),
            replace_notify: Notify::new(),
            drain_notify: Notify::new(),
            progress: watch::Sender::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, CandidateState> {
        self.state.lock()
    }

    /// Handles a check: responds with how long the client may act.
    pub(crate) fn check(&self, drift: Drift) -> Value {
        self.lock().last_check_at = clock::moment();
        let Some(promise) = self.promise() else {
            return json!({ "leads": false, "token": null, "valid_ms": 0 });
        };
        let mut response = json!({ "leads": true, "ttl_ms": millis(promise.ttl) });
        promise.add_to(&mut response, clock::moment(), drift);
        response
    }

    /// Promises the client the rest of its lease, and records that. `None` if it may not act.
    pub(super) fn promise(&self) -> Option<Promise> {
        let mut state = self.lock();
        if state.is_ending || state.has_stopped || state.has_crashed {
            return None;
        }
        let lead = state.lead.as_ref()?;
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
        let mut state = self.lock();
        // A tenure that is being resumed has no `Lead` yet.
        let held = state.lead.as_ref().map(Lead::token).or(state.ticket.map(|ticket| ticket.token));
        if held != token {
            return Err(CandidateError::TokenChanged(self.key.clone(), held));
        }
        (state.has_stopped, state.result) = (true, result);
        self.stop_notify.notify_one();
        Ok(())
    }

    /// Makes the coming end of the client a failure of its service. It gets no more time, and is
    /// withdrawn at its last deadline.
    pub(crate) fn mark_crashed(&self) {
        self.lock().has_crashed = true;
        self.crash_notify.notify_one();
    }

    /// Returns when the client releases, or when the process that does its work dies.
    pub(super) async fn wait_for_stop(&self, process: Option<&Process>) {
        match process {
            Some(process) => tokio::select! {
                () = process.exited() => {}
                () = self.stop_notify.notified() => {}
            },
            None => self.stop_notify.notified().await,
        }
    }

    /// Returns when the client has reported a crash, and its last deadline has passed. Until then its
    /// exit or release may still end the tenure sooner.
    pub(super) async fn wait_for_crash(&self) {
        if !self.lock().has_crashed {
            self.crash_notify.notified().await;
        }
        let remaining = self.lock().promised_until.since(clock::moment());
        tokio::time::sleep(remaining).await;
    }

    pub(super) fn mark_queued(&self) {
        self.progress.send_modify(|it| it.is_queued = true);
    }

    /// Returns false if the candidate leaves before it is elected or queued.
    pub(super) async fn wait_until_queued(&self) -> bool {
        let mut progress = self.progress.subscribe();
        let progress = progress.wait_for(|it| it.is_queued || it.is_unregistered).await;
        progress.is_ok_and(|it| it.is_queued)
    }

    pub(super) fn mark_unregistered(&self) {
        self.progress.send_modify(|it| it.is_unregistered = true);
    }

    pub(crate) async fn wait_until_unregistered(&self) {
        // Cannot fail: `self` is the sender.
        let _ = self.progress.subscribe().wait_for(|it| it.is_unregistered).await;
    }

    /// Whether the client may be working under a valid lease.
    pub(super) fn leads(&self) -> bool {
        let state = self.lock();
        !state.has_stopped && state.lead.as_ref().is_some_and(|lead| lead.check().is_ok())
    }

    /// Marks the slot as being taken. Returns false if the candidate has been released or
    /// withdrawn, and must not take its slot.
    pub(super) fn start_taking_slot(&self) -> bool {
        let mut state = self.lock();
        state.is_taking_slot = !state.has_stopped;
        state.is_taking_slot
    }
}

/// Shortens a duration so that it is safe on a clock with another rate.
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

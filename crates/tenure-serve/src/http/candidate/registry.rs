//! The registry of the HTTP candidates on this port. A client's checks (requests for its remaining
//! lease time) and releases use it to find their candidate.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, RandomState},
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use hyper::{
    Response, StatusCode,
    header::{CONNECTION, HeaderValue},
};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tenure::{Lead, Ticket};
use tenure_core::{
    CandidateId, ElectionName, Moment, Token,
    timing::{Drift, Ttl, holder_deadline},
};
use tenure_quorum::{clock, transport::this_host};
use tokio::sync::{Notify, watch};

use crate::http::{
    access::process::Process,
    candidate::run_recorder::PendingResults,
    candidate::run_result::ReportedResult,
    store::leads::OwnTenure,
    wire::body::Body,
    wire::problem::{DUPLICATE_ADVICE, Problem},
    wire::target::RequestTarget,
};
use crate::json::millis;

/// How often to poll for the store's first response, or for a free id.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long to wait for the store to confirm a withdrawal.
pub(crate) const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);

/// Identifies this process among the ports behind one address.
pub(crate) static PORT_ID: OnceLock<String> = OnceLock::new();
/// Length of the part of a port's id that survives a restart.
const PORT_ID_PREFIX_LEN: usize = 6;

/// Limits a shutdown: a lock's lease can last for hours.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(30);
/// Time for the response to the last release, which is written after its candidate has left.
const RESPONSE_GRACE: Duration = Duration::from_millis(100);

/// A hash of where the port listens, and a random part.
pub(crate) fn new_port_id(address: Option<SocketAddr>) -> String {
    let host = this_host();
    let place = (&host.boot, &host.pid_namespace, address);
    let place = BuildHasherDefault::<DefaultHasher>::default().hash_one(place) >> 40;
    format!("{place:06x}{:010x}", RandomState::new().hash_one(std::process::id()) >> 24)
}

/// The 421 response if the request is meant for another port. The client retries, and closing the
/// connection makes a load balancer that routes by connection choose again.
pub(crate) fn reject_if_misdirected(target: &RequestTarget) -> Option<Response<Body>> {
    let own_id = PORT_ID.get()?;
    let wanted_id = target.text("port").filter(|port| *port != *own_id)?;
    let (title, detail, hint) = if wanted_id.starts_with(&own_id[..PORT_ID_PREFIX_LEN]) {
        (
            "the agent or node has restarted",
            "it no longer holds the candidate",
            "contend again; a former tenure ends with its lease",
        )
    } else {
        (
            "the request reached another port than the one that holds the candidate",
            "the port has restarted, or a load balancer spreads this address over several ports",
            "retry on a new connection. If retries never reach the right port, balance by round \
             robin or by source address, or give the client the ports' own addresses",
        )
    };
    let problem = Problem::new(StatusCode::MISDIRECTED_REQUEST, "wrong_port", title, detail, hint);
    let mut response = Problem { retryable: true, ..problem }.response();
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    Some(response)
}

/// The state that a candidate's connection shares with other requests.
#[derive(Debug, Default)]
pub(crate) struct Registration {
    state: Mutex<CandidateState>,
    /// Notified when the client reports that its work has stopped.
    stop_notify: Notify,
    /// Notified when the client reports a crash.
    crash_notify: Notify,
    /// Notified when the client reconnects with the ticket of this tenure. A ticket lets a client
    /// resume its tenure on a new connection.
    pub(crate) replace_notify: Notify,
    /// Notified when this port shuts down, and the leader should hand over.
    pub(crate) drain_notify: Notify,
    progress: watch::Sender<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// The candidate has been elected, or is known to wait behind another.
    is_queued: bool,
    /// It has left this port.
    is_unregistered: bool,
}

#[derive(Debug, Default)]
pub(crate) struct CandidateState {
    pub(crate) lead: Option<Lead>,
    /// The latest deadline that the client was given.
    pub(crate) promised_until: Moment,
    /// When the client last sent a check.
    pub(crate) last_check_at: Moment,
    /// The tenure is ending at this port: checks grant no more time.
    pub(crate) is_closing: bool,
    /// The client's work has stopped, whichever tenure it ran under.
    pub(crate) has_stopped: bool,
    /// The client is about to exit after an uncaught error. Its work may still be running.
    pub(crate) has_crashed: bool,
    /// The slot is being recorded. A shutdown waits for that, so that the work can still start.
    pub(crate) is_taking_slot: bool,
    /// Checks give the client a ticket.
    pub(crate) wants_ticket: bool,
    /// The ticket that the client may have.
    pub(crate) ticket: Option<Ticket>,
    /// What the client reported with its release.
    pub(crate) result: Option<ReportedResult>,
}

/// A deadline that is given to a client.
#[derive(Debug)]
pub(crate) struct PromisedDeadline {
    pub(crate) token: Token,
    pub(crate) deadline: Moment,
    ttl: Duration,
    ticket: Option<Ticket>,
}

impl PromisedDeadline {
    /// Adds the token, the validity and the resume key to a response.
    ///
    /// The client counts the validity from when it sent its request, so `start` may be any moment
    /// after that request arrived.
    pub(crate) fn add_to(&self, response: &mut Value, start: Moment, drift: Drift) {
        response["token"] = json!(self.token);
        response["valid_ms"] = json!(millis(adjust_for_drift(self.deadline.since(start), drift)));
        if let Some(ticket) = self.ticket {
            response["resume"] = json!(ticket.to_string());
        }
    }
}

/// Candidates of this port, by election and id.
#[derive(Debug, Default)]
pub(crate) struct Candidates {
    registrations: Mutex<BTreeMap<(ElectionName, CandidateId), Arc<Registration>>>,
    /// This process is about to end.
    is_closed: watch::Sender<bool>,
    pub(crate) pending_results: PendingResults,
}

impl Registration {
    pub(crate) fn lock(&self) -> MutexGuard<'_, CandidateState> {
        self.state.lock()
    }

    /// Returns when the client releases, or when the process that does its work dies.
    pub(crate) async fn wait_for_stop(&self, process: Option<&Process>) {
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
    pub(crate) async fn wait_for_crash(&self) {
        if !self.lock().has_crashed {
            self.crash_notify.notified().await;
        }
        let remaining = self.lock().promised_until.since(clock::moment());
        tokio::time::sleep(remaining).await;
    }

    pub(crate) async fn wait_until_unregistered(&self) {
        // Cannot fail: `self` is the sender.
        let _ = self.progress.subscribe().wait_for(|it| it.is_unregistered).await;
    }

    pub(crate) fn mark_queued(&self) {
        self.progress.send_modify(|it| it.is_queued = true);
    }

    /// Returns false if the candidate leaves before it is elected or queued.
    pub(crate) async fn wait_until_queued(&self) -> bool {
        let mut progress = self.progress.subscribe();
        progress
            .wait_for(|it| it.is_queued || it.is_unregistered)
            .await
            .is_ok_and(|it| it.is_queued)
    }

    /// Whether the client may be working under a valid lease.
    pub(crate) fn leads(&self) -> bool {
        let status = self.lock();
        !status.has_stopped && status.lead.as_ref().is_some_and(|lead| lead.check().is_ok())
    }

    /// Marks the slot as being taken. Returns false if the candidate has been released or
    /// withdrawn, and must not take its slot.
    pub(crate) fn start_taking_slot(&self) -> bool {
        let mut status = self.lock();
        status.is_taking_slot = !status.has_stopped;
        status.is_taking_slot
    }

    /// The current tenure and its deadline, which is recorded as promised to the client.
    pub(crate) fn promise_deadline(&self) -> Option<PromisedDeadline> {
        let mut status = self.lock();
        if status.is_closing || status.has_stopped || status.has_crashed {
            return None;
        }
        let lead = status.lead.as_ref()?;
        let now = clock::moment();
        let token = lead.check().ok()?;
        let remaining = lead.remaining()?;
        let ttl = lead.ttl();
        if status.wants_ticket {
            status.ticket = Some(lead.ticket()?);
        }
        status.promised_until = status.promised_until.max(now + remaining);
        Some(PromisedDeadline { token, deadline: now + remaining, ttl, ticket: status.ticket })
    }
}

impl Candidates {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(ElectionName, CandidateId), Arc<Registration>>> {
        self.registrations.lock()
    }

    pub(crate) fn find(
        &self,
        election: &ElectionName,
        id: &CandidateId,
    ) -> Result<Arc<Registration>, Problem> {
        let found = self.lock().get(&(election.clone(), id.clone())).cloned();
        found.ok_or_else(|| {
            Problem::new(
                StatusCode::NOT_FOUND,
                "no_candidate",
                format!("{id} is not a candidate of {election} on this port"),
                "its connection is gone, or a load balancer sent this request to another port",
                "contend: PUT this path, and keep the connection open",
            )
        })
    }

    /// Waits until no candidate has this id, or the port shuts down.
    pub(crate) async fn wait_until_free(&self, (election, id): &(ElectionName, CandidateId)) {
        let mut is_closed = self.is_closed.subscribe();
        while let Ok(holder) = self.find(election, id) {
            tokio::select! {
                () = holder.wait_until_unregistered() => {}
                _ = is_closed.wait_for(|is_closed| *is_closed) => return,
            }
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.lock().len()
    }

    /// Reserves an id. If its holder is being withdrawn, waits for that.
    pub(crate) async fn register(
        &self,
        key: &(ElectionName, CandidateId),
        ticket: Option<Ticket>,
    ) -> Result<Arc<Registration>, Problem> {
        let deadline = tokio::time::Instant::now() + 3 * WITHDRAW_TIMEOUT;
        // A client that reconnects may arrive before this port has seen its old connection close.
        let grace_deadline = tokio::time::Instant::now() + 2 * POLL_INTERVAL;
        loop {
            self.ensure_open()?;
            match self.try_register(key, ticket) {
                Ok(registration) => return Ok(registration),
                Err(is_leaving)
                    if tokio::time::Instant::now()
                        < if is_leaving { deadline } else { grace_deadline } =>
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(_) => break,
            }
        }
        Err(Problem::new(
            StatusCode::CONFLICT,
            "duplicate",
            format!("{} is already a candidate of {}", key.1, key.0),
            "another connection to this port has that id, or had it and its lease has not \
             expired",
            DUPLICATE_ADVICE,
        ))
    }

    /// Reserves an id without waiting. The error is true if the id's holder is about to leave.
    fn try_register(
        &self,
        key: &(ElectionName, CandidateId),
        ticket: Option<Ticket>,
    ) -> Result<Arc<Registration>, bool> {
        let mut registrations = self.lock();
        if let Some(other) = registrations.get(key) {
            let status = other.lock();
            let is_resume = ticket.is_some() && status.ticket == ticket;
            if is_resume {
                other.replace_notify.notify_one();
            }
            return Err(status.has_stopped || is_resume);
        }
        let registration = Arc::new(Registration::default());
        registration.lock().ticket = ticket;
        registrations.insert(key.clone(), Arc::clone(&registration));
        Ok(registration)
    }

    /// Fails during shutdown, with an error that sends the client to another port.
    pub(crate) fn ensure_open(&self) -> Result<(), Problem> {
        if *self.is_closed.borrow() {
            Err(Problem {
                title: String::from("the agent or node is shutting down"),
                hint: String::from("retry when it has restarted, or at another port"),
                ..Problem::no_quorum("this port is stopping")
            })
        } else {
            Ok(())
        }
    }

    /// Withdraws all waiting candidates, and waits for the store to confirm.
    pub(crate) async fn withdraw_waiting(&self) {
        self.is_closed.send_replace(true);
        while self.withdraw_once() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Tells the waiting candidates to leave. Returns whether any is still leaving or taking a slot.
    fn withdraw_once(&self) -> bool {
        let withdraw_if_waiting = |registration: &&Arc<Registration>| {
            let mut status = registration.lock();
            if status.lead.is_none() && status.ticket.is_none() && !status.is_taking_slot {
                status.has_stopped = true;
                registration.stop_notify.notify_one();
            }
            status.has_stopped || status.is_taking_slot
        };
        self.lock().values().filter(withdraw_if_waiting).count() > 0
    }

    /// Withdraws the waiting candidates, asks the leaders to hand over, and waits until they have
    /// left, for the longest of their leases at most.
    pub(crate) async fn drain(&self, stops_resumable: bool) {
        self.is_closed.send_replace(true);
        let started_at = tokio::time::Instant::now();
        let mut limit = WITHDRAW_TIMEOUT;
        let mut needs_grace = false;
        while started_at.elapsed() < limit {
            let mut has_leaders = false;
            for registration in self.lock().values() {
                let status = registration.lock();
                let is_resumable = status.wants_ticket || status.ticket.is_some();
                if let Some(lead) =
                    status.lead.as_ref().filter(|_| stops_resumable || !is_resumable)
                {
                    registration.drain_notify.notify_one();
                    limit = limit.max(lead.ttl().min(MAX_DRAIN_TIME));
                    has_leaders = true;
                }
            }
            needs_grace |= has_leaders;
            if !self.withdraw_once() && !has_leaders {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        if needs_grace {
            tokio::time::sleep(RESPONSE_GRACE).await;
        }
    }

    /// Frees the id.
    pub(crate) fn unregister(&self, key: &(ElectionName, CandidateId)) {
        if let Some(registration) = self.lock().remove(key) {
            registration.progress.send_modify(|it| it.is_unregistered = true);
        }
    }

    /// All registered candidates.
    pub(crate) fn list(&self) -> Vec<(ElectionName, String)> {
        self.lock().keys().map(|(election, id)| (election.clone(), id.to_string())).collect()
    }

    /// The tenures of connected clients.
    pub(crate) fn held_tenures(&self) -> Vec<OwnTenure> {
        let registrations = self.lock();
        let held = registrations.iter().filter_map(|((_, id), registration)| {
            let status = registration.lock();
            let lead =
                status.lead.as_ref().filter(|_| !status.is_closing && !status.has_stopped)?;
            OwnTenure::of(id.as_str(), lead)
        });
        held.collect()
    }

    /// Handles a check: returns how long the candidate may act, counted from when it sent the
    /// request.
    pub(crate) fn check(
        &self,
        election: &ElectionName,
        id: &CandidateId,
        drift: Drift,
    ) -> Result<Value, Problem> {
        let registration = self.find(election, id)?;
        registration.lock().last_check_at = clock::moment();
        let Some(promise_deadline) = registration.promise_deadline() else {
            return Ok(json!({ "leads": false, "token": null, "valid_ms": 0 }));
        };
        let mut response = json!({ "leads": true, "ttl_ms": millis(promise_deadline.ttl) });
        promise_deadline.add_to(&mut response, clock::moment(), drift);
        Ok(response)
    }

    /// Makes the coming end of the client a failure of its service. It gets no more time, and is
    /// withdrawn at its last deadline.
    pub(crate) fn mark_crashed(
        &self,
        election: &ElectionName,
        id: &CandidateId,
    ) -> Result<(), Problem> {
        let registration = self.find(election, id)?;
        registration.lock().has_crashed = true;
        registration.crash_notify.notify_one();
        Ok(())
    }

    /// Handles a release, with which the client reports that its work has stopped.
    pub(crate) fn release(
        &self,
        election: &ElectionName,
        id: &CandidateId,
        token: Option<Token>,
        result: Option<ReportedResult>,
    ) -> Result<Arc<Registration>, Problem> {
        let registration = self.find(election, id)?;
        let mut status = registration.lock();
        // A tenure that is being resumed has no handle yet.
        let held_token =
            status.lead.as_ref().map(Lead::token).or(status.ticket.map(|ticket| ticket.token));
        if held_token != token {
            let held_token = held_token
                .map_or_else(|| String::from("none"), |held_token| held_token.to_string());
            return Err(Problem::new(
                StatusCode::CONFLICT,
                "token_changed",
                "request refused",
                format!("the tenure of {id} has another token: {held_token}"),
                "stop the work of that tenure, then confirm with its token: ?token=N",
            ));
        }
        status.has_stopped = true;
        status.result = result;
        drop(status);
        registration.stop_notify.notify_one();
        Ok(registration)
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

    #[tokio::test]
    async fn shutdown_waits_for_a_slot_that_is_being_taken_and_allows_no_new_one() {
        let candidates = Candidates::default();
        let key = |id| (ElectionName::new("jobs").unwrap(), CandidateId::new(id).unwrap());
        let taking = candidates.register(&key("a"), None).await.unwrap();
        let waiting = candidates.register(&key("b"), None).await.unwrap();
        assert!(taking.start_taking_slot());
        assert!(tokio::time::timeout(Duration::ZERO, candidates.withdraw_waiting()).await.is_err());
        assert!(!taking.lock().has_stopped);
        assert!(!waiting.start_taking_slot());
    }

    #[tokio::test]
    async fn register_waits_for_an_id_that_is_being_released() {
        let candidates = Candidates::default();
        let key = (ElectionName::new("jobs").unwrap(), CandidateId::new("a").unwrap());
        let previous = candidates.register(&key, None).await.unwrap();
        assert_eq!(candidates.register(&key, None).await.unwrap_err().code, "duplicate");
        candidates.release(&key.0, &key.1, None, None).unwrap();
        let leaves = async {
            tokio::task::yield_now().await;
            candidates.unregister(&key);
        };
        let (next, ()) = tokio::join!(candidates.register(&key, None), leaves);
        assert!(!Arc::ptr_eq(&next.unwrap(), &previous));
    }
}

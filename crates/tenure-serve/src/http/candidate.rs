//! A candidate that is an HTTP connection: it contends for as long as the connection lives.
//!
//! This process holds the lease, and the client acts until the deadline that it was given. So the
//! tenure is released only after the latest such deadline, unless the client reports that its work
//! has stopped, or its process is dead and the work ends with it (`ends=process`). Until then this
//! process keeps renewing. Its own death proves nothing about the client's work, so its sessions
//! use `local_proof(false)` and expire by the quorum's clock.
//!
//! A client with a ticket may have got a later deadline from another port. Its tenure is therefore
//! released only by its request or its death; when it disconnects, this process only stops renewing.
//!
//! The client can use its own clock because it counts from *sending*: a check sent at `t` is valid
//! until `t + valid_ms`, whatever the network delay. A client on this machine can instead compare
//! each event's `until_uptime` with `/proc/uptime`.

use std::{pin::pin, sync::Arc, time::Duration};

use hyper::Response;
use serde_json::json;
use tenure::{Campaign, Elector, Error, Leadership};
use tenure_core::{CandidateId, ElectionName, Moment, Token, View};
use tenure_quorum::{clock, transport::this_host};
use tokio::sync::OwnedSemaphorePermit;

use super::{
    body::Body,
    candidate_request::{CandidateRequest, by_deadline},
    candidate_start::{begin, failed, not_elected},
    candidates::{POLL_INTERVAL, PORT_ID, Registration, WITHDRAW_TIMEOUT},
    lines::JsonLinesWriter,
    problem::Problem,
    runs::Recorder,
    state::ServerState,
};
use crate::{json::millis, local_node::PROBE_TIMEOUT};

/// Maximum time between two lines: clients and proxies close idle connections.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// How long to wait for a release after a client with a ticket has disconnected.
const RELEASE_GRACE: Duration = Duration::from_millis(500);

/// Seconds of `/proc/uptime`, rounded down to its two decimals.
fn uptime(at: Moment) -> f64 {
    #[allow(clippy::cast_precision_loss)] // hundredths of seconds since the machine was started
    let hundredths = (at.as_nanos() / 10_000_000) as f64;
    hundredths / 100.0
}

/// Starts a candidate. The response starts once the store has replied.
pub(super) async fn contend(
    state: Arc<ServerState>,
    request: CandidateRequest,
    permit: OwnedSemaphorePermit,
) -> Result<Response<Body>, Problem> {
    // A single attempt under the holder's id, for example from a second thread, is simply not elected.
    // A client that fails over needs to know, because the duplicate may be its own earlier request.
    let tries_once = request.wait.is_some_and(|wait| wait.is_zero());
    let refused = |problem: Problem| match problem.code {
        "duplicate" if tries_once && !request.fails_over => not_elected(&request),
        _ => problem,
    };
    let key = (request.election.clone(), request.id.clone());
    let registration = state.candidates.enter(&key, request.ticket).await.map_err(refused)?;
    // From here on, every exit path frees the id.
    let id_guard = IdGuard { state, key };
    let elector = id_guard.state.elector(request.ttl, request.ticket);
    let elector =
        by_deadline(request.store_deadline, elector).await?.map_err(|error| failed(&error))?;
    id_guard.state.leads.count_renewals(&elector);
    let campaign = elector
        .campaign(request.election.as_str(), request.id.as_str())
        .value(request.value.as_str())
        .priority(request.priority)
        .rank(request.rank)
        .start()
        .map_err(|error| failed(&error))?;
    let started = begin(campaign, &request, &registration, &elector).await;
    let (campaign, first) =
        started.map_err(|problem| match id_guard.state.candidates.is_open() {
            // A candidate that was dismissed at shutdown must retry elsewhere, and not skip its work.
            // But that 503 also promises that no slot was taken.
            Err(stopping) if !registration.lock().is_taking_slot => stopping,
            _ => refused(problem),
        })?;
    {
        let mut status = registration.lock();
        // The client could not send a check before the response started.
        status.last_check = clock::moment();
        status.wants_ticket = request.wants_ticket;
        status.is_taking_slot = false;
        status.lead = first.as_ref().map(Leadership::lead);
    }
    let (lines, response) = JsonLinesWriter::begin();
    let task = CandidateTask { request, registration, lines, id_guard, _permit: permit };
    tokio::spawn(task.run(elector, campaign, first));
    Ok(response)
}

/// Frees the id of a candidate.
struct IdGuard {
    state: Arc<ServerState>,
    key: (ElectionName, CandidateId),
}

impl Drop for IdGuard {
    fn drop(&mut self) {
        self.state.candidates.leave(&self.key);
    }
}

/// One candidate, from its first line to its last.
struct CandidateTask {
    request: CandidateRequest,
    registration: Arc<Registration>,
    lines: JsonLinesWriter,
    id_guard: IdGuard,
    _permit: OwnedSemaphorePermit,
}

/// How a wait ended.
enum Wakeup {
    Elected(Result<Leadership, Error>),
    Lost(&'static str),
    HandoverRequested,
    Renewal,
    /// The client said that its work has stopped, or died and its work ends with it.
    Stopped,
    /// The connection is gone.
    Disconnected,
    /// The client has stopped sending checks.
    ChecksStopped,
    /// The client has reconnected with its ticket.
    Replaced,
    /// This port cannot get a waiting candidate elected, and another one may.
    NoQuorum,
}

/// What follows a tenure.
enum NextStep {
    Contend,
    Leave,
    /// The tenure is left to another port, or to the end of its lease.
    Abandon,
}

impl CandidateTask {
    async fn run(mut self, elector: Elector, mut campaign: Campaign, first: Option<Leadership>) {
        let CandidateRequest { election, id, ttl, hang_timeout: hang, process, .. } = &self.request;
        let ends = if process.is_some() { "process" } else { "lease" };
        let mut first_line = json!({ "event": "contends", "election": election, "id": id,
            "ttl_ms": millis(ttl.get()), "hang_ms": hang.map(millis), "ends": ends,
            "position": campaign.position(), "boot": this_host().boot, "port": *PORT_ID });
        if let Some(received) = self.request.grant_from
            && let Some(promise) = self.registration.promise()
        {
            promise.add_to(&mut first_line, received, self.id_guard.state.drift);
        }
        self.lines.send(&first_line);
        let mut next = first;
        let next_step = loop {
            let leadership = match next.take() {
                Some(leadership) => leadership,
                None => match self.wait(&mut campaign).await {
                    Wakeup::Elected(Ok(leadership)) => leadership,
                    Wakeup::Elected(Err(error)) => {
                        self.lines.send(&json!({ "event": "refused", "why": error.to_string() }));
                        break NextStep::Leave;
                    }
                    _ => break NextStep::Leave,
                },
            };
            match self.lead(leadership, &elector).await {
                NextStep::Contend if self.request.wait.is_none() => {}
                next_step => break next_step,
            }
        };
        // A client that reconnects now waits for the withdrawal, instead of being a duplicate.
        self.registration.lock().stopped = true;
        if !matches!(next_step, NextStep::Abandon) {
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
            self.lines.send(&json!({ "event": "left" }));
        }
        drop((elector, self.id_guard));
        let _ = tokio::time::timeout(WITHDRAW_TIMEOUT, self.lines.finish()).await;
    }

    async fn wait(&mut self, campaign: &mut Campaign) -> Wakeup {
        let mut keepalive = tokio::time::interval(KEEPALIVE);
        keepalive.tick().await;
        let Self { request, registration, lines, id_guard, .. } = self;
        let mut no_quorum = pin!(quorum_lost(&id_guard.state, request));
        loop {
            tokio::select! {
                elected = campaign.elected() => return Wakeup::Elected(elected),
                wakeup = client_ended(request, registration, lines) => return wakeup,
                () = &mut no_quorum, if request.fails_over => return Wakeup::NoQuorum,
                _ = keepalive.tick() => {}
            }
            lines.send(&json!({ "event": "waits", "position": campaign.position() }));
        }
    }

    /// One tenure.
    async fn lead(&mut self, leadership: Leadership, elector: &Elector) -> NextStep {
        let recorder = Recorder::start(leadership.lead(), &self.request);
        let token = leadership.token();
        self.registration.lock().lead = Some(leadership.lead());
        let mut renewals = tokio::time::interval(self.request.ttl.renew_interval().min(KEEPALIVE));
        renewals.tick().await;
        self.send_lease_event("elected", token);
        let mut handover_sent = false;
        let ending = loop {
            let event = {
                let Self { request, registration, lines, .. } = self;
                tokio::select! {
                    lost = leadership.lost() => Wakeup::Lost(lost.loss.as_str()),
                    () = leadership.handover_asked(), if !handover_sent => Wakeup::HandoverRequested,
                    wakeup = client_ended(request, registration, lines) => wakeup,
                    _ = renewals.tick() => Wakeup::Renewal,
                }
            };
            match event {
                Wakeup::Renewal | Wakeup::Elected(_) => self.send_lease_event("renewed", token),
                Wakeup::HandoverRequested => {
                    handover_sent = true;
                    let next = format!("stop the work, then DELETE this path with ?token={token}");
                    self.lines.send(&json!({ "event": "hand_over", "token": token, "next": next }));
                }
                ending => break ending,
            }
        };
        if let Wakeup::Lost(reason) = ending {
            self.lines.send(&json!({ "event": "lost", "token": token, "reason": reason }));
        }
        let next_step = self.await_stop(&ending).await;
        if !matches!(next_step, NextStep::Abandon) {
            let result = self.registration.lock().result.take();
            recorder.finish(result, elector).await;
            leadership.resign();
        }
        next_step
    }

    /// Waits until the work has certainly stopped, or the tenure must be left to another port.
    async fn await_stop(&self, ending: &Wakeup) -> NextStep {
        let is_lost = matches!(ending, Wakeup::Lost(_));
        let (promised_until, has_ticket) = {
            let mut status = self.registration.lock();
            // From here on no check promises time or gives a ticket.
            status.closing = true;
            (status.promised_until, status.ticket.is_some())
        };
        let until = match ending {
            Wakeup::ChecksStopped | Wakeup::Replaced if has_ticket => Moment::default(),
            // The successor of a process that was killed elsewhere would wait for each renewal.
            Wakeup::Disconnected if has_ticket && self.request.process.is_none() => {
                promised_until.min(clock::moment() + RELEASE_GRACE)
            }
            // Even an evicted leader may treat its lease as valid until it expires.
            _ => promised_until,
        };
        let has_stopped = matches!(ending, Wakeup::Stopped) || self.wait_for_stop(until).await;
        let mut status = self.registration.lock();
        if has_ticket && !has_stopped && !status.stopped {
            let CandidateRequest { election, id, .. } = &self.request;
            tracing::info!(%election, %id, "leader left this port: it will resume on another one, or its lease will expire");
            return NextStep::Abandon;
        }
        status.lead = None;
        status.ticket = None;
        status.closing = false;
        if is_lost && !has_stopped && !status.stopped { NextStep::Contend } else { NextStep::Leave }
    }

    /// A client that sends checks gets deadlines only from those, so one that stops checking gets no
    /// more time.
    fn send_lease_event(&mut self, event: &str, token: Token) {
        if self.request.hang_timeout.is_some() {
            self.lines.send(&json!({ "event": event, "token": token }));
        } else if let Some(promise) = self.registration.promise() {
            let token = promise.token;
            let until = uptime(promise.until);
            self.lines.send(&json!({ "event": event, "token": token, "until_uptime": until }));
        }
    }

    /// Waits until the deadline. Returns true if the client releases or dies before it.
    async fn wait_for_stop(&self, until: Moment) -> bool {
        let expired = async {
            loop {
                let remaining = until.since(clock::moment());
                if remaining.is_zero() {
                    return;
                }
                // Loop, because the runtime's clock stops during a suspend and the deadline's does not.
                tokio::time::sleep(remaining).await;
            }
        };
        tokio::select! {
            biased;
            () = self.registration.stopped(self.request.process.as_ref()) => true,
            () = self.registration.replace.notified() => false,
            () = expired => false,
        }
    }
}

/// Returns when this port has had no view of the election at two polls, a lease apart.
async fn quorum_lost(state: &ServerState, request: &CandidateRequest) {
    let mut failures = 0;
    while failures < 2 {
        tokio::time::sleep(request.ttl.get()).await;
        let sighting =
            tokio::time::timeout(PROBE_TIMEOUT, state.source.view(&request.election)).await;
        let has_view = matches!(sighting, Ok(Ok(sighting)) if sighting.view != View::Unknown);
        failures = if has_view { 0 } else { failures + 1 };
    }
}

/// Returns when the client has released, died, disconnected, reconnected or stopped checking.
async fn client_ended(
    request: &CandidateRequest,
    registration: &Registration,
    lines: &mut JsonLinesWriter,
) -> Wakeup {
    let checks_stopped = async {
        let Some(hang) = request.hang_timeout else { return std::future::pending().await };
        // With a ticket, the lease still has to expire after this. A client that is only slow
        // resumes and loses nothing.
        let limit_with_ticket = hang.saturating_sub(request.ttl.get()).max(request.ttl.get() / 2);
        loop {
            let (last_check, ticket) = {
                let status = registration.lock();
                (status.last_check, status.ticket)
            };
            let idle = clock::moment().since(last_check);
            let limit = if ticket.is_some() { limit_with_ticket } else { hang };
            let Some(remaining) = limit.checked_sub(idle) else { return };
            tokio::time::sleep(remaining.min(limit_with_ticket).max(POLL_INTERVAL)).await;
        }
    };
    tokio::select! {
        biased;
        () = registration.stopped(request.process.as_ref()) => Wakeup::Stopped,
        () = registration.replace.notified() => Wakeup::Replaced,
        () = lines.disconnected() => Wakeup::Disconnected,
        () = checks_stopped => Wakeup::ChecksStopped,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uptime_is_rounded_down() {
        assert!((uptime(Moment::from_nanos(12_349_999_999)) - 12.34).abs() < 1e-9);
    }
}

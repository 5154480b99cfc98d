//! A candidate that is an HTTP connection: it contends for as long as the connection lives.
//!
//! This process holds the lease, and the client acts until the deadline that it was given. So the
//! tenure is released only after the latest such deadline, unless the client reports that its work
//! has stopped, or its process is dead and the work ends with that process (`ends=process`). Until
//! then this process keeps renewing. The death of this process proves nothing about the client's
//! work, so its sessions use `local_proof(false)` and expire by the quorum's clock.
//!
//! A ticket lets a client resume its tenure on another server's port. A client with a ticket may
//! therefore have a later deadline from another port, so its tenure is released only by its request
//! or its death. When such a client disconnects, this process only stops renewing.
//!
//! A check is a request for the remaining lease time. The client can use its own clock because it
//! counts from *sending*: a check sent at `t` is valid until `t + valid_ms`, whatever the network
//! delay. A client on this machine can instead compare each event's `until_uptime` with
//! `/proc/uptime`.

use std::{pin::pin, sync::Arc, time::Duration};

use hyper::Response;
use serde_json::json;
use tenure::{Campaign, Elector, Error, Leadership, Loss, ServiceEnd, ServiceRecorder};
use tenure_core::{
    ElectionName, Moment, Token,
    backend::Guarantee,
    work::{ServiceFailure, WorkReport},
};
use tenure_quorum::{clock, transport::this_host};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use crate::http::{
    api::state::ServerState,
    candidate::admission::start_limit::Admitted,
    candidate::admission::{self as candidate_queue, IdGuard},
    candidate::registry::{POLL_INTERVAL, PORT_ID, Registration, WITHDRAW_TIMEOUT},
    candidate::request::{CandidateRequest, store_timed_out, with_store_deadline},
    candidate::run_recorder::RunRecorder,
    candidate::run_result::ReportedResult,
    candidate::start::start_candidate,
    store::elector_pool::Claim,
    wire::body::Body,
    wire::json_lines::JsonLinesWriter,
    wire::problem::{Problem, to_problem},
};
use crate::{json::millis, local_node::PROBE_TIMEOUT};

/// Maximum time between two lines: clients and proxies close idle connections.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// How long to wait for a release after a client with a ticket has disconnected.
const RELEASE_GRACE: Duration = Duration::from_millis(500);

/// Seconds of `/proc/uptime`, rounded down to its two decimals.
fn uptime(at: Moment) -> f64 {
    #[allow(clippy::cast_precision_loss)] // hundredths of seconds since the machine was started
    let hundredths = (at.as_nanos() / 10_000_000) as f64;
    hundredths / 100.0
}

/// Starts a candidate. The response starts once the store has replied.
pub(crate) async fn contend(
    state: Arc<ServerState>,
    mut request: CandidateRequest,
    permit: OwnedSemaphorePermit,
    admitted: Admitted,
) -> Result<Response<Body>, Problem> {
    // A single attempt under the current holder's id, for example from a second thread, is reported
    // as "not elected". A client that fails over needs the "duplicate" error, because the duplicate
    // may be its own earlier request.
    let tries_once = request.wait_timeout.is_some_and(|wait| wait.is_zero());
    let not_elected = (tries_once && !request.fails_over).then(|| request.not_elected());
    let map_duplicate = |problem: Problem| {
        not_elected.clone().filter(|_| problem.code == "duplicate").unwrap_or(problem)
    };
    // From here on, every exit path frees the id.
    let (id_guard, mut admitted) =
        candidate_queue::enter(&state, &mut request, admitted).await.map_err(map_duplicate)?;
    let registration = Arc::clone(&id_guard.registration);
    let elector = state.elector(&request.election, request.ttl, request.ticket);
    let (elector, claim) = with_store_deadline(request.store_deadline, elector).await??;
    admitted.descriptors = None;
    let campaign = elector
        .campaign(request.election.as_str(), request.id.as_str())
        .value(request.value.as_str())
        .priority(request.priority)
        .rank(request.rank)
        .take_turns(request.may_wait() && request.slot.is_none())
        .start()
        .map_err(|error| to_problem(&error))?;
    // The holder may be an attempt that timed out, and does no work. "Busy" would make its retry skip it too.
    let doubts_busy = tries_once && state.abandoned.is_in_use(&request.election);
    let started = start_candidate(campaign, &request, &id_guard, &elector, admitted).await;
    let (campaign, initial_leadership) =
        started.map_err(|problem| match id_guard.state.candidates.ensure_open() {
            // A candidate that was withdrawn at shutdown must retry elsewhere, and not skip its
            // work. But the 503 response for that case also promises that no slot was taken.
            Err(shutdown_problem) if !registration.lock().is_taking_slot => shutdown_problem,
            _ if doubts_busy && matches!(problem.code, "not_elected" | "duplicate") => {
                store_timed_out()
            }
            _ => map_duplicate(problem),
        })?;
    {
        let mut status = registration.lock();
        // The client could not send a check before the response started.
        status.last_check_at = clock::moment();
        status.wants_ticket = request.wants_ticket;
        status.is_taking_slot = false;
        status.lead = initial_leadership.as_ref().map(Leadership::lead);
    }
    let (lines, response) = JsonLinesWriter::new();
    let task = CandidateTask {
        request,
        registration,
        lines,
        id_guard,
        claim,
        was_moved: false,
        _permit: permit,
    };
    tokio::spawn(task.run(elector, campaign, initial_leadership));
    Ok(response)
}

/// Waits while the election is vacant and has a standby. A client contends again as soon as its id
/// is free, and would otherwise beat a standby that has to poll.
async fn wait_for_successor(elector: &Elector, election: &ElectionName) {
    while let Ok([marks]) = elector.marks(vec![election.clone()]).await.as_deref()
        && marks.holder.is_none()
        && marks.standbys().next().is_some()
    {
        tokio::time::sleep(10 * POLL_INTERVAL).await;
    }
}

/// One candidate, from its first line to its last.
struct CandidateTask {
    request: CandidateRequest,
    registration: Arc<Registration>,
    lines: JsonLinesWriter,
    id_guard: IdGuard,
    claim: Option<Claim>,
    /// Whether an operator ended its last tenure.
    was_moved: bool,
    _permit: OwnedSemaphorePermit,
}

/// How a wait ended.
enum Wakeup {
    Elected(Result<Leadership, Error>),
    Lost(Loss),
    HandoverRequested,
    Renewal,
    /// The client said that its work has stopped, or died and its work ends with it.
    WorkStopped,
    /// The connection is gone.
    Disconnected,
    /// The client has reported a crash, and lingers beyond its last deadline.
    Crashed,
    /// The client has stopped sending checks.
    ChecksStopped,
    /// The client has reconnected with its ticket.
    Replaced,
    /// This port has no quorum, so it cannot get a waiting candidate elected. Another port may be
    /// able to.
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
    async fn run(
        mut self,
        elector: Elector,
        mut campaign: Campaign,
        initial_leadership: Option<Leadership>,
    ) {
        let CandidateRequest { election, id, ttl, hang_timeout, process, .. } = &self.request;
        let ends = if process.is_some() { "process" } else { "lease" };
        let mut first_line = json!({ "event": "contends", "election": election, "id": id,
            "ttl_ms": millis(ttl.get()), "hang_ms": hang_timeout.map(millis), "ends": ends,
            "position": campaign.position(), "boot": this_host().boot, "port": PORT_ID.get() });
        if let Some(received_at) = self.request.validity_start
            && let Some(promise) = self.registration.promise_deadline()
        {
            promise.add_to(&mut first_line, received_at, self.id_guard.state.drift);
        }
        if elector.client().is_none() && (self.request.priority, self.request.rank) != (0, 0) {
            let store = elector.capabilities().store;
            first_line["warning"] = json!(format!("{store} ignores priority and rank"));
        }
        self.lines.send(&first_line);
        let mut pending_leadership = initial_leadership;
        let mut held_since = None;
        let next_step = loop {
            let leadership = match pending_leadership.take() {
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
            held_since = Some(Instant::now());
            match self.lead(leadership, &elector).await {
                NextStep::Contend if self.request.wait_timeout.is_none() => held_since = None,
                next_step => break next_step,
            }
        };
        // A client that reconnects now waits for the withdrawal, instead of being a duplicate.
        self.registration.lock().has_stopped = true;
        if !matches!(next_step, NextStep::Abandon) {
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
            if let Some(since) = held_since
                && elector.has_controls()
                && elector.capabilities().pushed != Guarantee::Yes
            {
                self.id_guard.state.vacancies.on_release(&self.request.election, since.elapsed());
            }
            self.lines.send(&json!({ "event": "left" }));
        }
        if self.was_moved && elector.has_controls() {
            let successor = wait_for_successor(&elector, &self.request.election);
            // A standby polls twice in each lease.
            drop(tokio::time::timeout(self.request.ttl.get() * 3 / 4, successor).await);
        }
        drop((elector, self.claim, self.id_guard));
        let _ = tokio::time::timeout(WITHDRAW_TIMEOUT, self.lines.finish()).await;
    }

    async fn wait(&mut self, campaign: &mut Campaign) -> Wakeup {
        let mut keepalive = tokio::time::interval(KEEPALIVE_INTERVAL);
        keepalive.tick().await;
        let Self { request, registration, lines, id_guard, .. } = self;
        let mut no_quorum = pin!(wait_for_quorum_loss(&id_guard.state, request));
        loop {
            tokio::select! {
                elected = campaign.elected() => return Wakeup::Elected(elected),
                wakeup = wait_for_client_exit(request, registration, lines) => return wakeup,
                () = &mut no_quorum, if request.fails_over => return Wakeup::NoQuorum,
                _ = keepalive.tick() => {}
            }
            lines.send(&json!({ "event": "waits", "position": campaign.position() }));
        }
    }

    /// Runs one tenure, from the election until the release.
    async fn lead(&mut self, leadership: Leadership, elector: &Elector) -> NextStep {
        let recorder = RunRecorder::start(leadership.lead(), &self.request, elector);
        let is_service = self.request.is_service;
        let mut service = ServiceRecorder::start(elector, leadership.lead(), is_service);
        let token = leadership.token();
        self.registration.lock().lead = Some(leadership.lead());
        let mut renewals =
            tokio::time::interval(self.request.ttl.renew_interval().min(KEEPALIVE_INTERVAL));
        renewals.tick().await;
        self.send_lease_event("elected", token);
        let mut handover_sent = false;
        self.was_moved = false;
        let end_reason = loop {
            let event = {
                let Self { request, registration, lines, was_moved, id_guard, .. } = self;
                tokio::select! {
                    lost = leadership.lost() => {
                        *was_moved |= lost.loss == Loss::Evicted;
                        Wakeup::Lost(lost.loss)
                    }
                    () = leadership.handover_asked(), if !handover_sent => {
                        *was_moved = true;
                        Wakeup::HandoverRequested
                    }
                    () = registration.drain_notify.notified(), if !handover_sent => {
                        Wakeup::HandoverRequested
                    }
                    wakeup = wait_for_client_exit(request, registration, lines) => wakeup,
                    due_at = renewals.tick() => {
                        let ServerState { admission, candidates, .. } = &*id_guard.state;
                        let (remaining, lag) = (leadership.remaining().unwrap_or_default(), due_at.elapsed());
                        admission.on_leader_tick(request.ttl, remaining, lag, candidates.count());
                        Wakeup::Renewal
                    }
                }
            };
            match event {
                Wakeup::Renewal | Wakeup::Elected(_) => self.send_lease_event("renewed", token),
                Wakeup::HandoverRequested => {
                    handover_sent = true;
                    let hint = format!("stop the work, then DELETE this path with ?token={token}");
                    self.lines.send(&json!({ "event": "hand_over", "token": token, "next": hint }));
                }
                end_reason => break end_reason,
            }
        };
        let ended_at = clock::wall_time();
        if let Wakeup::Lost(loss) = end_reason {
            let reason = loss.as_str();
            self.lines.send(&json!({ "event": "lost", "token": token, "reason": reason }));
        }
        let has_crashed = self.registration.lock().has_crashed && self.has_vanished(&end_reason);
        if has_crashed {
            service.finish(ServiceEnd::Failed).await;
        }
        // A client that released through another port must not find its id in use here.
        let has_moved =
            matches!(end_reason, Wakeup::Disconnected) && self.registration.lock().ticket.is_some();
        let next_step = tokio::select! {
            biased;
            next_step = self.wait_for_tenure_end(&end_reason) => next_step,
            Loss::Ended | Loss::SessionGone = async { leadership.lost().await.loss }, if has_moved => {
                NextStep::Abandon
            }
        };
        if !matches!(next_step, NextStep::Abandon) {
            let has_vanished = self.has_vanished(&end_reason) && !has_crashed;
            let result = self.registration.lock().result.take();
            let pending = &self.id_guard.state.candidates.pending_results;
            recorder.finish(result.filter(|_| !is_service), elector, pending).await;
            service.finish(result.map_or(ServiceEnd::Stopped, ReportedResult::service_end)).await;
            // Without a valid lease, the client may have left because the store was down.
            if is_service && has_vanished && leadership.check().is_ok() {
                let failure = ServiceFailure::vanished(token, self.request.id.as_str(), ended_at);
                let report = leadership.report(WorkReport::ServiceFailure(failure));
                let _ = tokio::time::timeout(WITHDRAW_TIMEOUT, report).await;
            }
            if matches!(end_reason, Wakeup::ChecksStopped) {
                leadership.mark_stalled();
            }
            leadership.resign();
        }
        next_step
    }

    /// Whether the client died, crashed or disconnected without a release, and no operator had asked
    /// it to stop.
    fn has_vanished(&self, end_reason: &Wakeup) -> bool {
        matches!(end_reason, Wakeup::WorkStopped | Wakeup::Disconnected | Wakeup::Crashed)
            && !self.was_moved
            && !self.registration.lock().has_stopped
    }

    /// Waits until the work has certainly stopped, or the tenure must be left to another port.
    async fn wait_for_tenure_end(&self, end_reason: &Wakeup) -> NextStep {
        let is_lost = matches!(end_reason, Wakeup::Lost(_));
        let (promised_until, has_ticket) = {
            let mut status = self.registration.lock();
            // From here on, checks neither extend the client's deadline nor return a ticket.
            status.is_closing = true;
            (status.promised_until, status.ticket.is_some())
        };
        let deadline = match end_reason {
            Wakeup::ChecksStopped | Wakeup::Replaced if has_ticket => Moment::default(),
            // The client may be a remote process that was killed. Stop renewing soon, because each
            // renewal would delay its successor.
            Wakeup::Disconnected if has_ticket && self.request.process.is_none() => {
                promised_until.min(clock::moment() + RELEASE_GRACE)
            }
            // The tenure was released through another port, so its id must become free here.
            Wakeup::Lost(Loss::Ended | Loss::SessionGone) if has_ticket => {
                promised_until.min(clock::moment() + RELEASE_GRACE)
            }
            // Even an evicted leader may treat its lease as valid until it expires.
            _ => promised_until,
        };
        let has_stopped =
            matches!(end_reason, Wakeup::WorkStopped) || self.wait_for_stop(deadline).await;
        let mut status = self.registration.lock();
        if has_ticket && !has_stopped && !status.has_stopped {
            let CandidateRequest { election, id, .. } = &self.request;
            let is_frozen = matches!(end_reason, Wakeup::ChecksStopped);
            let cause = if is_frozen { "froze or is unreachable" } else { "disconnected" };
            tracing::info!(%election, %id, "leader {cause}; its lease expires unless it resumes on another port");
            return NextStep::Abandon;
        }
        status.lead = None;
        status.ticket = None;
        status.is_closing = false;
        if is_lost && !has_stopped && !status.has_stopped && !status.has_crashed {
            NextStep::Contend
        } else {
            NextStep::Leave
        }
    }

    /// Sends an event about the lease. A client that sends checks gets deadlines only from the
    /// check responses, so a client that stops checking gets no more time.
    fn send_lease_event(&mut self, event: &str, token: Token) {
        if self.request.hang_timeout.is_some() {
            self.lines.send(&json!({ "event": event, "token": token }));
        } else if let Some(promise) = self.registration.promise_deadline() {
            let token = promise.token;
            let deadline = uptime(promise.deadline);
            self.lines.send(&json!({ "event": event, "token": token, "until_uptime": deadline }));
        }
    }

    /// Waits until the deadline. Returns true if the client releases or dies before it.
    async fn wait_for_stop(&self, deadline: Moment) -> bool {
        let expired = async {
            loop {
                let remaining = deadline.since(clock::moment());
                if remaining.is_zero() {
                    return;
                }
                // Loop, because the runtime's clock stops during a suspend and the deadline's does not.
                tokio::time::sleep(remaining).await;
            }
        };
        tokio::select! {
            biased;
            () = self.registration.wait_for_stop(self.request.process.as_ref()) => true,
            () = self.registration.replace_notify.notified() => false,
            () = expired => false,
        }
    }
}

/// Returns when the store has not responded to two polls, a lease apart.
async fn wait_for_quorum_loss(state: &ServerState, request: &CandidateRequest) {
    let mut failures = 0;
    while failures < 2 {
        tokio::time::sleep(request.ttl.get()).await;
        let ping = tokio::time::timeout(PROBE_TIMEOUT, state.source.ping(&request.election)).await;
        failures = if ping == Ok(Ok(())) { 0 } else { failures + 1 };
    }
}

/// Returns when the client has released, died, crashed, disconnected, reconnected or stopped checking.
async fn wait_for_client_exit(
    request: &CandidateRequest,
    registration: &Registration,
    lines: &mut JsonLinesWriter,
) -> Wakeup {
    let checks_stopped = async {
        let Some(hang_timeout) = request.hang_timeout else { return std::future::pending().await };
        // With a ticket, the lease still has to expire after this timeout. A client that is only
        // slow resumes its tenure and loses nothing.
        let limit_with_ticket =
            hang_timeout.saturating_sub(request.ttl.get()).max(request.ttl.get() / 2);
        loop {
            let (last_check, ticket) = {
                let status = registration.lock();
                (status.last_check_at, status.ticket)
            };
            let idle_time = clock::moment().since(last_check);
            let limit = if ticket.is_some() { limit_with_ticket } else { hang_timeout };
            let Some(remaining) = limit.checked_sub(idle_time) else { return };
            tokio::time::sleep(remaining.min(limit_with_ticket).max(POLL_INTERVAL)).await;
        }
    };
    tokio::select! {
        biased;
        () = registration.wait_for_stop(request.process.as_ref()) => Wakeup::WorkStopped,
        () = registration.replace_notify.notified() => Wakeup::Replaced,
        () = lines.wait_for_disconnect() => Wakeup::Disconnected,
        () = registration.wait_for_crash() => Wakeup::Crashed,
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

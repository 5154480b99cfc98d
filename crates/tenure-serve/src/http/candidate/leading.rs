//! One tenure of a candidate, from its election to its release: the states `Leading` and `Ending`.

use std::time::Duration;

use serde_json::json;
use tenure::{Leadership, Loss, ServiceEnd, ServiceRecorder};
use tenure_core::{
    Moment, Token,
    work::{ServiceFailure, WorkReport},
};
use tenure_quorum::clock;
use tokio::time::{interval, timeout};

use super::{
    client::{self, ClientExit},
    request::{CandidateKey, Purpose},
    run_recorder::RunRecorder,
    run_result::ReportedResult,
    state::Candidate,
    timing::WITHDRAW_TIMEOUT,
};
use crate::http::wire::{JsonLinesWriter, KEEPALIVE_INTERVAL};

/// A client with a ticket may close its connection just before its release arrives. This is how long to
/// wait for that. It is short, because each renewal meanwhile delays the successor of a client that died.
const RELEASE_GRACE: Duration = Duration::from_millis(500);

/// What the candidate does after a tenure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    /// The lease was lost, and the client has not exited.
    Contend,
    Leave,
    /// The tenure is left to another port, or to the end of its lease.
    Abandon,
}

/// Why a tenure begins to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EndReason {
    Lost(Loss),
    Exit(ClientExit),
}

/// Runs one tenure. Also returns whether an operator ended it, by a handover or an eviction.
pub(super) async fn lead(
    candidate: &Candidate,
    leadership: Leadership,
    lines: &mut JsonLinesWriter,
) -> (NextStep, bool) {
    let Candidate { elector, request, .. } = candidate;
    let (registration, token) = (candidate.registration(), leadership.token());
    let is_service = matches!(request.purpose, Purpose::Campaign { is_service: true, .. });
    let run = RunRecorder::start(leadership.lead(), request, elector);
    let mut service = ServiceRecorder::start(elector, leadership.lead(), is_service);
    registration.lock().lead = Some(leadership.lead());

    let (reason, by_operator) = serve_client(candidate, &leadership, lines).await;
    let ended_at = clock::wall_time();
    // A service has failed if its client left without a release, and no operator had asked it to stop.
    let has_vanished = || {
        use ClientExit::{Crashed, Disconnected, WorkStopped};
        matches!(reason, EndReason::Exit(WorkStopped | Disconnected | Crashed))
            && !by_operator
            && !registration.lock().has_stopped
    };
    // A reported crash is recorded at once, since a tenure that is abandoned below records nothing.
    let has_crashed = registration.lock().has_crashed && has_vanished();
    if has_crashed {
        service.finish(ServiceEnd::Failed).await;
    }

    // A client with a ticket may resume and release at another port. Its id must then be free here at once.
    let may_have_moved =
        reason == EndReason::Exit(ClientExit::Disconnected) && registration.lock().ticket.is_some();
    let next_step = tokio::select! {
        biased;
        next_step = wait_for_work_to_end(candidate, reason) => next_step,
        Loss::Ended | Loss::SessionGone = async { leadership.lost().await.loss }, if may_have_moved => {
            NextStep::Abandon
        }
    };
    if next_step == NextStep::Abandon {
        return (next_step, by_operator);
    }

    let reports_vanishing = is_service && has_vanished() && !has_crashed;
    let result = registration.lock().result.take();
    if let Some(result) = result.filter(|_| !is_service) {
        run.finish(result, elector, &candidate.shared.pending_results).await;
    }
    service.finish(result.map_or(ServiceEnd::Stopped, ReportedResult::service_end)).await;
    // Without a valid lease, the client may have left because the store was down.
    if reports_vanishing && leadership.check().is_ok() {
        let failure = ServiceFailure::vanished(token, request.key.id.as_str(), ended_at);
        let _ =
            timeout(WITHDRAW_TIMEOUT, leadership.report(WorkReport::ServiceFailure(failure))).await;
    }
    if reason == EndReason::Exit(ClientExit::ChecksStopped) {
        leadership.mark_stalled();
    }
    leadership.resign();
    (next_step, by_operator)
}

/// `Leading`: sends the client the events of its tenure, until the client exits or the lease is lost. Also
/// returns whether an operator asked for that.
async fn serve_client(
    candidate: &Candidate,
    leadership: &Leadership,
    lines: &mut JsonLinesWriter,
) -> (EndReason, bool) {
    let (token, ttl) = (leadership.token(), candidate.terms.ttl);
    let mut renewals = interval(ttl.renew_interval().min(KEEPALIVE_INTERVAL));
    renewals.tick().await;
    send_lease_event(candidate, lines, "elected", token);
    let (mut handover_sent, mut by_operator) = (false, false);
    loop {
        tokio::select! {
            lost = leadership.lost() => {
                lines.send(&json!({ "event": "lost", "token": token, "reason": lost.loss.as_str() }));
                return (EndReason::Lost(lost.loss), by_operator || lost.loss == Loss::Evicted);
            }
            exit = client::wait_for_exit(candidate, lines) => return (EndReason::Exit(exit), by_operator),
            is_operator = wait_for_handover_request(candidate, leadership), if !handover_sent => {
                (handover_sent, by_operator) = (true, is_operator);
                let hint = format!("stop the work, then DELETE this path with ?token={token}");
                lines.send(&json!({ "event": "hand_over", "token": token, "next": hint }));
            }
            due_at = renewals.tick() => {
                let remaining = leadership.remaining().unwrap_or_default();
                candidate.shared.admission.on_leader_tick(ttl, remaining, due_at.elapsed());
                send_lease_event(candidate, lines, "renewed", token);
            }
        }
    }
}

/// Returns true if an operator asks the leader to hand over, and false if a shutdown of this port does.
async fn wait_for_handover_request(candidate: &Candidate, leadership: &Leadership) -> bool {
    tokio::select! {
        () = leadership.handover_asked() => true,
        () = candidate.registration().drain_notify.notified() => false,
    }
}

/// A client that sends checks gets its deadlines only from them, so that it gets no more time once it
/// freezes. Any other client gets them in these events. It must be on this machine, and compare
/// `until_uptime` with `/proc/uptime`, unless its container has an uptime of its own.
fn send_lease_event(candidate: &Candidate, lines: &mut JsonLinesWriter, event: &str, token: Token) {
    if candidate.request.checks.is_some() {
        lines.send(&json!({ "event": event, "token": token }));
    } else if let Some(promise) = candidate.registration().promise() {
        let deadline = uptime(promise.deadline);
        lines.send(&json!({ "event": event, "token": promise.token, "until_uptime": deadline }));
    }
}

/// `Ending`: waits until the work has certainly stopped, or the tenure must be left to another port.
async fn wait_for_work_to_end(candidate: &Candidate, reason: EndReason) -> NextStep {
    use ClientExit::{ChecksStopped, Disconnected, Reconnected, WorkStopped};
    use EndReason::{Exit, Lost};

    let (promised_until, has_ticket) = {
        let mut state = candidate.registration().lock();
        // From here on, checks neither extend the client's deadline nor return a ticket.
        state.is_ending = true;
        (state.promised_until, state.ticket.is_some())
    };
    // Without a ticket the deadline makes the release safe, even after an eviction, which the client may
    // not have noticed. With a ticket no deadline does, so waiting only gives its release time to arrive.
    let grace_end = promised_until.min(clock::moment() + RELEASE_GRACE);
    let deadline = match reason {
        Exit(ChecksStopped | Reconnected) if has_ticket => Moment::default(),
        // No death of this client can be proved, so it is not worth waiting for one.
        Exit(Disconnected) if has_ticket && candidate.terms.process.is_none() => grace_end,
        // The tenure was released through another port, so its id must become free here.
        Lost(Loss::Ended | Loss::SessionGone) if has_ticket => grace_end,
        _ => promised_until,
    };
    let has_stopped =
        reason == Exit(WorkStopped) || client::work_stops_before(candidate, deadline).await;

    let mut state = candidate.registration().lock();
    let has_stopped = has_stopped || state.has_stopped;
    if has_ticket && !has_stopped {
        let CandidateKey { election, id } = &candidate.request.key;
        let cause =
            if reason == Exit(ChecksStopped) { "froze or is unreachable" } else { "disconnected" };
        tracing::info!(%election, %id, "leader {cause}; its lease expires unless it resumes on another port");
        return NextStep::Abandon;
    }
    (state.lead, state.ticket, state.is_ending) = (None, None, false);
    let is_client_present = matches!(reason, Lost(_)) && !has_stopped && !state.has_crashed;
    if is_client_present { NextStep::Contend } else { NextStep::Leave }
}

/// Seconds of `/proc/uptime`, rounded down to its two decimals.
fn uptime(at: Moment) -> f64 {
    #[allow(clippy::cast_precision_loss)] // hundredths of seconds since the machine was started
    let hundredths = (at.as_nanos() / 10_000_000) as f64;
    hundredths / 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uptime_is_rounded_down() {
        assert!((uptime(Moment::from_nanos(12_349_999_999)) - 12.34).abs() < 1e-9);
    }
}

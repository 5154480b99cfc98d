//! One tenure of a candidate, from its election to its release.

use serde_json::json;
use tenure::{Leadership, Loss, internal::LeadershipExt};
use tenure_core::{Moment, Token};
use tenure_quorum::clock;
use tokio::time::interval;

use super::{
    client::{self, ClientExit},
    ending::{self, EndReason, NextStep, TenureEnd},
    registration::Phase,
    state::Candidate,
    work_recorder::WorkRecorder,
};
use crate::http::wire::{JsonLinesWriter, KEEPALIVE_INTERVAL};

/// Who asks a leader to hand over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HandoverCause {
    Operator,
    Shutdown,
}

/// Takes a tenure through `Leading` and `Ending`. Returns how it ended, and what follows.
pub(super) async fn lead(
    candidate: &Candidate,
    leadership: Leadership,
    lines: &mut JsonLinesWriter,
) -> (TenureEnd, NextStep) {
    let mut recorder = WorkRecorder::start(candidate, &leadership);
    candidate.registration().set_phase(Phase::Leading(leadership.lead()));

    let end = serve_client(candidate, &leadership, lines).await;
    recorder.on_ending(end).await;

    let next_step = ending::wait_for_work_to_end(candidate, &leadership, end.reason).await;
    if next_step != NextStep::Abandon {
        // The successor must find the result, so it is recorded before the release.
        recorder.finish(end).await;
        if end.reason == EndReason::Exit(ClientExit::ChecksStopped) {
            // The log then says that the leader stalled, and not that it resigned.
            leadership.mark_stalled();
        }
        leadership.resign();
    }
    (end, next_step)
}

/// `Leading`: sends the client the events of its tenure, until the client exits or the lease is lost.
async fn serve_client(
    candidate: &Candidate,
    leadership: &Leadership,
    lines: &mut JsonLinesWriter,
) -> TenureEnd {
    let (token, ttl) = (leadership.token(), candidate.terms.ttl);
    // The elector renews the lease on its own thread. This timer reports that to the client, and tells
    // admission whether the renewals keep up.
    let mut ticks = interval(ttl.renew_interval().min(KEEPALIVE_INTERVAL));
    ticks.tick().await;
    send_lease_event(candidate, lines, "elected", token);
    let mut handover = None;
    let reason = loop {
        tokio::select! {
            lost = leadership.lost() => {
                lines.send(&json!({ "event": "lost", "token": token, "reason": lost.loss.as_str() }));
                break EndReason::Lost(lost.loss);
            }
            exit = client::wait_for_exit(candidate, lines) => break EndReason::Exit(exit),
            cause = wait_for_handover_request(candidate, leadership), if handover.is_none() => {
                handover = Some(cause);
                let hint = format!("stop the work, then DELETE this path with ?token={token}");
                lines.send(&json!({ "event": "hand_over", "token": token, "next": hint }));
            }
            due_at = ticks.tick() => {
                let remaining = leadership.remaining().unwrap_or_default();
                candidate.shared.admission.on_leader_tick(ttl, remaining, due_at.elapsed());
                send_lease_event(candidate, lines, "renewed", token);
            }
        }
    };
    let by_operator =
        handover == Some(HandoverCause::Operator) || reason == EndReason::Lost(Loss::Evicted);
    TenureEnd { reason, by_operator, at: clock::wall_time() }
}

async fn wait_for_handover_request(
    candidate: &Candidate,
    leadership: &Leadership,
) -> HandoverCause {
    tokio::select! {
        () = leadership.handover_asked() => HandoverCause::Operator,
        () = candidate.registration().wait_until(|flags| flags.should_hand_over) => HandoverCause::Shutdown,
    }
}

/// A client that sends checks gets its deadlines only from them, so that it gets no more time once it
/// freezes. Any other client gets them in these events. It compares `until_uptime` with `/proc/uptime`,
/// which only works on this machine, and not in a container with an uptime of its own.
fn send_lease_event(candidate: &Candidate, lines: &mut JsonLinesWriter, event: &str, token: Token) {
    if candidate.request.checks.is_some() {
        lines.send(&json!({ "event": event, "token": token }));
    } else if let Some(promise) = candidate.registration().issue_promise() {
        let deadline = uptime(promise.deadline);
        lines.send(&json!({ "event": event, "token": promise.token, "until_uptime": deadline }));
    }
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

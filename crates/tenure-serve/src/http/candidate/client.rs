//! Notices that a candidate's client has exited, in any of the ways in which it can.

use std::future::pending;

use tenure_core::Moment;
use tenure_quorum::clock;
use tokio::time::sleep;

use super::{state::Candidate, timing::POLL_INTERVAL};
use crate::http::wire::JsonLinesWriter;

/// How a client has stopped using its connection. Only the first two prove that its work has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientExit {
    Released,
    /// The process with which its work ends has died.
    Died,
    /// It has resumed its tenure on a new connection to this port.
    Reconnected,
    /// Its connection has closed, or it has stopped reading.
    Disconnected,
    /// It has reported a crash, and has then lingered for a lease, or stopped sending checks.
    Crashed,
    /// It has stopped sending checks: it is frozen, or unreachable.
    ChecksStopped,
}

/// Returns when the client exits. Until then it also sends the buffered lines. Cancel safe.
pub(super) async fn wait_for_exit(
    candidate: &Candidate,
    lines: &mut JsonLinesWriter,
) -> ClientExit {
    let registration = candidate.registration();
    let work_stopped = async {
        candidate.wait_for_stop().await;
        if registration.flags().is_released { ClientExit::Released } else { ClientExit::Died }
    };
    tokio::select! {
        biased;
        exit = work_stopped => exit,
        () = registration.wait_until(|flags| flags.has_reconnected) => ClientExit::Reconnected,
        () = lines.wait_for_disconnect() => ClientExit::Disconnected,
        () = wait_for_lease_after_crash(candidate) => ClientExit::Crashed,
        () = wait_until_checks_stop(candidate) => {
            if registration.flags().has_crashed { ClientExit::Crashed } else { ClientExit::ChecksStopped }
        }
    }
}

/// A client that has reported a crash can never work again, but its checks may go on. So it gets one lease
/// from its report in which to release or exit.
async fn wait_for_lease_after_crash(candidate: &Candidate) {
    let registration = candidate.registration();
    registration.wait_until(|flags| flags.has_crashed).await;
    let deadline = registration.status().crashed_at + candidate.terms.ttl.get();
    sleep(deadline.since(clock::moment())).await;
}

async fn wait_until_checks_stop(candidate: &Candidate) {
    let Some(hang_timeout) = candidate.terms.hang_timeout else { return pending().await };
    // A tenure with a ticket is not released, so its successor waits one more lease. To make up for that,
    // the hang timeout is a lease shorter, but at least half a lease. A client that was only slow can resume.
    // With a lease of 5 s, a hang timeout of 30 s becomes 25 s, and one of 5 s becomes 2.5 s.
    let ttl = candidate.terms.ttl.get();
    let limit_with_ticket = hang_timeout.saturating_sub(ttl).max(ttl / 2);
    loop {
        let remaining = {
            let status = candidate.registration().status();
            let limit = if status.ticket.is_some() { limit_with_ticket } else { hang_timeout };
            limit.checked_sub(clock::moment().since(status.last_check_at))
        };
        let Some(remaining) = remaining else { return };
        // The client may get a ticket during this sleep, so it must not exceed the shorter limit.
        sleep(remaining.min(limit_with_ticket).max(POLL_INTERVAL)).await;
    }
}

/// Waits until the deadline at most, and returns whether the work has stopped. A client that reconnects
/// ends the wait too, because its new connection needs the id.
pub(super) async fn work_stops_before(candidate: &Candidate, deadline: Moment) -> bool {
    let expired = async {
        // The runtime's clock stops during a suspend and the deadline's does not, so ask again.
        while clock::moment() < deadline {
            sleep(deadline.since(clock::moment())).await;
        }
    };
    tokio::select! {
        biased;
        () = candidate.wait_for_stop() => true,
        () = candidate.registration().wait_until(|flags| flags.has_reconnected) => false,
        () = expired => false,
    }
}

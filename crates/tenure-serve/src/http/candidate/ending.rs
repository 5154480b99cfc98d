//! The state `Ending`: decides when a tenure may be released, once its client has exited or its lease is
//! lost. This file upholds the two invariants of `mod.rs`, in three steps:
//!
//! 1. Unless the client has released or died already, [`choose_wait`] says how long to wait for that.
//! 2. [`wait_for_work_to_end`] waits. It gives up early if the tenure is released through another port.
//! 3. [`choose_next_step`] says whether to release the tenure or to abandon it.

use std::time::Duration;

use tenure::{Leadership, Loss};
use tenure_core::WallTime;
use tenure_quorum::clock;

use super::{
    client::{self, ClientExit},
    registration::Phase,
    request::CandidateKey,
    state::Candidate,
};

/// A client with a ticket may close its connection just before its release arrives. This is how long to
/// wait for that. It is short, because each renewal meanwhile delays the successor of a client that died.
const RELEASE_GRACE: Duration = Duration::from_millis(500);

/// Why a tenure begins to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EndReason {
    Lost(Loss),
    Exit(ClientExit),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct TenureEnd {
    pub(super) reason: EndReason,
    /// An operator had asked for a handover, or has evicted the leader.
    pub(super) by_operator: bool,
    pub(super) at: WallTime,
}

/// What the candidate does after a tenure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Release the tenure. A campaign then contends again, while a lock or job leaves.
    Contend,
    /// Release the tenure, and leave.
    Leave,
    /// Leave without a release. The tenure goes on at another port, or ends with its lease.
    Abandon,
}

/// How long to wait for the client's release or death.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    No,
    /// For [`RELEASE_GRACE`], or until the promised deadline if that is sooner.
    Briefly,
    UntilPromisedDeadline,
}

/// Without a ticket, the promised deadline is what makes a release safe. That holds even after an eviction,
/// which the client may not have noticed. With a ticket, no deadline makes a release safe. So this then waits
/// only while the client's release or death is still likely.
fn choose_wait(reason: EndReason, has_ticket: bool, is_process_watched: bool) -> Wait {
    use ClientExit::{ChecksStopped, Crashed, Disconnected, Reconnected};
    use EndReason::{Exit, Lost};

    if !has_ticket {
        return Wait::UntilPromisedDeadline;
    }
    match reason {
        // A frozen or crashed client has had its time, and one that has reconnected needs its id at once.
        Exit(ChecksStopped | Crashed | Reconnected) => Wait::No,
        // This port cannot see the client die, so only a release that is on its way can still arrive.
        Exit(Disconnected) if !is_process_watched => Wait::Briefly,
        // The client has released through another port, and may be about to tell this one too.
        Lost(loss) if has_ended_in_store(loss) => Wait::Briefly,
        // The client is watched, about to exit, or still connected. Its death or release may well arrive.
        Exit(_) | Lost(_) => Wait::UntilPromisedDeadline,
    }
}

/// Decides what follows the wait. `has_stopped` says that the client has released or died by then.
fn choose_next_step(
    reason: EndReason,
    has_stopped: bool,
    has_ticket: bool,
    has_crashed: bool,
) -> NextStep {
    if has_stopped {
        NextStep::Leave
    } else if has_ticket {
        // The client may be working under another port's promise. That holds even if it is still connected,
        // and only the lease was lost here. It then contends again with a new request.
        NextStep::Abandon
    } else if matches!(reason, EndReason::Lost(_)) && !has_crashed {
        // The promised deadline has passed, and the client is still there.
        NextStep::Contend
    } else {
        NextStep::Leave
    }
}

/// Waits until the work has certainly stopped, or the tenure must be left to another port.
pub(super) async fn wait_for_work_to_end(
    candidate: &Candidate,
    leadership: &Leadership,
    reason: EndReason,
) -> NextStep {
    let registration = candidate.registration();
    // From now on the client gets no later deadline, and no ticket.
    let (promised_until, has_ticket) = registration.update(|status| {
        status.phase = Phase::Ending(leadership.lead());
        (status.promised_until, status.ticket.is_some())
    });
    let has_stopped = if let EndReason::Exit(ClientExit::Released | ClientExit::Died) = reason {
        true
    } else {
        let deadline = match choose_wait(reason, has_ticket, candidate.terms.process.is_some()) {
            Wait::No => clock::moment(),
            Wait::Briefly => promised_until.min(clock::moment() + RELEASE_GRACE),
            Wait::UntilPromisedDeadline => promised_until,
        };
        // During this wait, a client that has disconnected may resume and release its tenure at another
        // port. It may then contend here again at once, so its id must not stay in use.
        let may_have_moved = has_ticket && reason == EndReason::Exit(ClientExit::Disconnected);
        tokio::select! {
            biased;
            has_stopped = client::work_stops_before(candidate, deadline) => has_stopped,
            () = wait_for_end_in_store(leadership), if may_have_moved => return NextStep::Abandon,
        }
    };

    let has_crashed = registration.flags().has_crashed;
    let next_step = choose_next_step(reason, has_stopped, has_ticket, has_crashed);
    if next_step == NextStep::Abandon {
        let CandidateKey { election, id } = &candidate.request.key;
        let cause = match reason {
            EndReason::Lost(_) => "lost its lease at this port",
            EndReason::Exit(ClientExit::ChecksStopped) => "froze or is unreachable",
            EndReason::Exit(ClientExit::Crashed) => "reported a crash",
            EndReason::Exit(ClientExit::Reconnected) => "opened a new connection",
            EndReason::Exit(_) => "disconnected",
        };
        tracing::info!(%election, %id, "leader {cause}; its lease expires unless it resumes on another port");
    } else {
        registration.update(|status| (status.phase, status.ticket) = (Phase::Waiting, None));
    }
    next_step
}

async fn wait_for_end_in_store(leadership: &Leadership) {
    if !has_ended_in_store(leadership.lost().await.loss) {
        std::future::pending::<()>().await;
    }
}

/// Whether the store has said that the tenure is over, as opposed to a lease that ran out by our own clock
/// or was revoked by an operator.
fn has_ended_in_store(loss: Loss) -> bool {
    matches!(loss, Loss::Ended | Loss::SessionGone)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tenure_with_a_ticket_ends_before_its_promised_deadline() {
        use {ClientExit::*, EndReason::*, Wait::*};
        // The waits with a ticket: if the process is not watched, and if it is.
        for (reason, expected) in [
            (Exit(ChecksStopped), [No, No]),
            (Exit(Reconnected), [No, No]),
            (Exit(Disconnected), [Briefly, UntilPromisedDeadline]),
            (Exit(Crashed), [No, No]),
            (Lost(Loss::Ended), [Briefly; 2]),
            (Lost(Loss::SessionGone), [Briefly; 2]),
            (Lost(Loss::Evicted), [UntilPromisedDeadline; 2]),
            (Lost(Loss::Expired), [UntilPromisedDeadline; 2]),
        ] {
            let waits = |has_ticket| {
                [false, true].map(|is_watched| choose_wait(reason, has_ticket, is_watched))
            };
            assert_eq!(waits(true), expected, "{reason:?}");
            assert_eq!(waits(false), [UntilPromisedDeadline; 2], "{reason:?}");
        }
    }

    #[test]
    fn tenure_with_a_ticket_is_released_only_after_its_work_has_stopped() {
        use {ClientExit::*, EndReason::*, NextStep::*};
        // The step without a ticket, if the work is not known to have stopped.
        for (reason, has_crashed, expected) in [
            (Lost(Loss::Expired), false, Contend),
            (Lost(Loss::Evicted), false, Contend),
            (Lost(Loss::Expired), true, Leave),
            (Exit(Disconnected), false, Leave),
            (Exit(ChecksStopped), false, Leave),
            (Exit(Crashed), true, Leave),
        ] {
            let step = |has_stopped, has_ticket| {
                choose_next_step(reason, has_stopped, has_ticket, has_crashed)
            };
            assert_eq!([step(false, false), step(false, true)], [expected, Abandon], "{reason:?}");
            assert_eq!([step(true, false), step(true, true)], [Leave; 2], "{reason:?}");
        }
    }
}

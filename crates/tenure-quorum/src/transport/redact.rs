//! Hides the process ids of sessions from other local users.
//!
//! Without certificates, a process is authenticated by its incarnation (a random id) alone. Another
//! user who learned the incarnation could release that process's tenures.

use tenure_core::{
    Incarnation, SessionId,
    ledger::{Event, EventKind},
};

use crate::wire::{NodeFrame, Push};

/// Replaces the incarnation of every process except the recipient.
pub(crate) const REDACTED_PROCESS: Incarnation = Incarnation::from_random(0);

/// Redacts all sessions in a frame except those of `process`.
pub(crate) fn redact(frame: NodeFrame, process: Incarnation) -> NodeFrame {
    let hide = |session: &mut SessionId| {
        if session.process != process {
            *session = SessionId { process: REDACTED_PROCESS, number: 0 };
        }
    };
    match frame {
        NodeFrame::Push(mut push) => {
            let Push { holder, next, events, .. } = &mut *push;
            holder.iter_mut().chain(next).for_each(hide);
            events.iter_mut().filter_map(session_of).for_each(hide);
            NodeFrame::Push(push)
        }
        NodeFrame::Contests(mut contests) => {
            let holders = contests.iter_mut().filter_map(|(_, contest)| contest.holder.as_mut());
            holders.for_each(|(session, _)| hide(session));
            NodeFrame::Contests(contests)
        }
        frame @ NodeFrame::Answer { .. } => frame,
    }
}

fn session_of(event: &mut Event) -> Option<&mut SessionId> {
    match &mut event.kind {
        EventKind::SessionOpened { session, .. }
        | EventKind::SessionRetimed { session, .. }
        | EventKind::SessionClosed { session, .. }
        | EventKind::Elected { session, .. } => Some(session),
        _ => None,
    }
}

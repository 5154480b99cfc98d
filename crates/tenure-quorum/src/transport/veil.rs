//! What processes of other users are told: everything but the processes behind sessions.
//!
//! Without certificates, a process proves itself by its number alone. Another user that knew it
//! could give up what that process holds.

use tenure_core::{
    Incarnation, SessionId,
    ledger::{Event, EventKind},
};

use crate::wire::{NodeFrame, Push};

/// Stands for every process but the one that is told.
pub(crate) const NOBODY: Incarnation = Incarnation::from_random(0);

/// A frame as this process may see it: the sessions of all others are hidden.
pub(crate) fn veil(frame: NodeFrame, process: Incarnation) -> NodeFrame {
    let hide = |session: &mut SessionId| {
        if session.process != process {
            *session = SessionId { process: NOBODY, number: 0 };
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
            let holders = contests.iter_mut().filter_map(|(_, seen)| seen.holder.as_mut());
            holders.for_each(|(session, _)| hide(session));
            NodeFrame::Contests(contests)
        }
        frame @ (NodeFrame::Answer { .. } | NodeFrame::Board { .. }) => frame,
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

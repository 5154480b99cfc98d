//! An elector's campaign events, for metrics and logs.

mod deferred;
mod dispatcher;

use core::{
    pin::Pin,
    sync::atomic::{AtomicU64, Ordering},
    task::{Context, Poll},
};
use std::sync::Arc;

use futures_core::Stream;
use tenure_core::{CandidateId, ElectionName, Token, candidate::Loss, ledger::Refusal};
use tokio::sync::mpsc::Receiver;

pub(crate) use dispatcher::EventDispatcher;

/// An event in one of this process's campaigns.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// The election.
    pub election: ElectionName,
    /// The id under which this process contends.
    pub candidate: CandidateId,
    /// The tenure's token, if the event concerns a tenure.
    pub token: Option<Token>,
}

/// The kind of an event. Each variant documents its log level.
///
/// Every `Elected` is followed by exactly one of `Resigned`, `HandedOver`, `Lost` and `Stalled`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The candidate has joined the queue. `INFO`.
    Waiting,
    /// The candidate was elected. `INFO`.
    Elected,
    /// A handover was requested. `INFO`.
    HandoverAsked,
    /// The leader has stopped its work and handed over. `INFO`.
    HandedOver {
        /// The successor, when the leader itself named one.
        to: Option<CandidateId>,
    },
    /// The leader has stopped its work and given leadership up. `INFO`.
    Resigned,
    /// Leadership is lost. `WARN`.
    Lost(Loss),
    /// Leadership is lost, because the work did not check it within
    /// [`Candidate::stall_after`](crate::Candidate::stall_after). `WARN`.
    Stalled,
    /// The work returned an error after leadership had ended, and there was no
    /// [`Candidate::on_lost`](crate::Candidate::on_lost) hook to receive it. `WARN`.
    ErrorDropped {
        /// The name of the error's type.
        of_type: &'static str,
    },
    /// The elector started another campaign for this election, which ends this one. `WARN`.
    Replaced {
        /// The candidate id of the later campaign.
        by: CandidateId,
    },
    /// The store rejected the candidate. `DEBUG`, because the campaign returns an error.
    Refused(Refusal),
    /// The quorum or other store has not responded for half the TTL (0.25 to 2 s). Emitted for
    /// every campaign, but logged only once. `WARN`.
    Unanswered {
        /// The reason, as far as it is known.
        why: String,
    },
    /// The store is responding again. Emitted and logged like `Unanswered`. `INFO`.
    Answered,
    /// The candidate has left the election. `DEBUG`.
    Left,
}

impl EventKind {
    /// The kind in snake case, for metric labels and the `event` log field.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Elected => "elected",
            Self::HandoverAsked => "handover_asked",
            Self::HandedOver { .. } => "handed_over",
            Self::Resigned => "resigned",
            Self::Lost(_) => "lost",
            Self::Stalled => "stalled",
            Self::ErrorDropped { .. } => "error_dropped",
            Self::Replaced { .. } => "replaced",
            Self::Refused(_) => "refused",
            Self::Unanswered { .. } => "unanswered",
            Self::Answered => "answered",
            Self::Left => "left",
        }
    }
}

/// An elector's events, in order. Implements `Stream`. See
/// [`Elector::events`](crate::Elector::events).
#[derive(Debug)]
pub struct Events {
    events: Receiver<Event>,
    missed_count: Arc<AtomicU64>,
}

impl Events {
    /// Waits for the next event. Returns `None` once the elector has shut down.
    ///
    /// # Cancel safety
    /// Safe: the next call returns an event that arrived in the meantime.
    pub async fn next(&mut self) -> Option<Event> {
        self.events.recv().await
    }

    /// The number of events dropped because the buffer of 65 536 was full. The elector never waits
    /// for a slow reader.
    #[must_use]
    pub fn missed(&self) -> u64 {
        self.missed_count.load(Ordering::Relaxed)
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        self.events.poll_recv(context)
    }
}

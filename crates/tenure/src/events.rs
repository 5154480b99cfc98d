//! What happens to the campaigns of one elector, for metrics and for the log.

mod journal;

use core::{
    pin::Pin,
    sync::atomic::{AtomicU64, Ordering},
    task::{Context, Poll},
};
use std::sync::Arc;

use futures_core::Stream;
use tenure_core::{CandidateId, ElectionName, Token, candidate::Loss, ledger::Refusal};
use tokio::sync::mpsc::Receiver;

pub(crate) use journal::Journal;

/// One step of a campaign of this process.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// The election.
    pub election: ElectionName,
    /// The id under which this process contends.
    pub candidate: CandidateId,
    /// The tenure, when the event is about one.
    pub token: Option<Token>,
}

/// What happened to a campaign. Each variant names the level of its line in the log.
///
/// Every `Elected` is followed by exactly one of `Resigned`, `HandedOver`, `Lost` and `Stalled`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventKind {
    /// The candidate has joined the queue. `INFO`.
    Waiting,
    /// The candidate leads. `INFO`.
    Elected,
    /// The leader is asked to hand over. `INFO`.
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
    /// The work ended with an error after leadership had ended, and no
    /// [`Candidate::on_lost`](crate::Candidate::on_lost) was there to take it. `WARN`.
    ErrorDropped {
        /// The name of the error's type.
        of_type: &'static str,
    },
    /// The elector has begun another campaign for this election, which ends this one. `WARN`.
    Replaced {
        /// The id of the later campaign.
        by: CandidateId,
    },
    /// The store does not let the candidate contend. `DEBUG`, since the campaign gets an error.
    Refused(Refusal),
    /// No quorum, or no other store, has answered for half a lease (0.25 to 2 s). Every campaign
    /// has this event, and the log has one line for all. `WARN`.
    Unanswered {
        /// The reason, as far as this process knows it.
        why: String,
    },
    /// The store answers again. Told like `Unanswered`. `INFO`.
    Answered,
    /// The candidate has left the contest. `DEBUG`.
    Left,
}

impl EventKind {
    /// The kind as one lower-case word: a label for a metric, and the field `event` in the log.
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

/// The events of one elector, in their order: see [`Elector::events`](crate::Elector::events).
/// Also a `Stream`.
#[derive(Debug)]
pub struct Events {
    events: Receiver<Event>,
    missed: Arc<AtomicU64>,
}

impl Events {
    /// Waits for the next event. None when the elector has ended.
    ///
    /// # Cancel safety
    /// Safe: an event that arrives meanwhile is given by the next call.
    pub async fn next(&mut self) -> Option<Event> {
        self.events.recv().await
    }

    /// How many events were left out because 65 536 were waiting to be read. The elector never
    /// waits for a reader.
    #[must_use]
    pub fn missed(&self) -> u64 {
        self.missed.load(Ordering::Relaxed)
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        self.events.poll_recv(context)
    }
}

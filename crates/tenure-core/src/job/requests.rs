//! A job's requests to the store, and the one rule for retrying them: after a temporary error,
//! while the lease lasts, for one ttl.

use alloc::{collections::VecDeque, string::String, vec::Vec};
use core::time::Duration;

use crate::{
    Backoff, Moment, WallTime,
    backend::{Slot, StoreError},
    work::{Job, WorkReport},
};

/// The lower limit of a timeout, however short the ttl. A new cluster needs a second to accept reports.
const MIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The upper limit of the first timeout, however long the ttl. A connection may hang after a failover.
const MAX_FIRST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(400));

/// The clocks and the lease, as the caller sees them.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// The monotonic clock.
    pub moment: Moment,
    /// The wall clock.
    pub wall: WallTime,
    /// Whether the tenure's lease is valid.
    pub is_leader: bool,
}

/// A request under the tenure's election and token. Each is safe to repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Store this text in the slot record, unless that sorts higher.
    TakeSlot(String),
    /// Read the run record, including every write that was acknowledged before.
    ReadRuns,
    /// Merge a run into the run record.
    Report(WorkReport),
}

/// The response to the [`Request`] in the same position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// The slot record after the request.
    Slot(Slot),
    /// The run record, if there is one.
    Runs(Option<Job>),
    /// The run is recorded.
    Reported,
}

/// What the caller of a [`Machine`] does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step<T> {
    /// Send the request, and pass on its response, or [`StoreError::Unavailable`] after the timeout.
    Send(Request, Duration),
    /// Poll again after this long.
    Sleep(Duration),
    /// The machine has finished.
    Done(T),
}

/// A state machine that sends one request at a time.
pub trait Machine {
    /// The result.
    type Output;

    /// Returns the next step.
    fn poll(&mut self, now: Now) -> Step<Self::Output>;

    /// Handles the response to the last [`Step::Send`].
    fn on_response(&mut self, response: Result<Response, StoreError>);
}

/// Requests that are retried in turns, so that one that keeps failing does not block the others.
#[derive(Debug, Clone)]
pub(super) struct Requests {
    /// The requests to send, each with its last error. `None` means that it has not failed yet.
    pending: VecDeque<(Request, Option<StoreError>)>,
    completed: Vec<(Request, Result<Response, StoreError>)>,
    ttl: Duration,
    started_at: Option<Moment>,
    /// Doubles after a timeout, because the store may only be slow.
    timeout: Duration,
    sent_at: Moment,
    backoff: Backoff,
    /// Set after a temporary error: how long to sleep before the next request.
    delay: Option<Duration>,
}

impl Requests {
    pub(super) fn new(requests: impl IntoIterator<Item = Request>, ttl: Duration) -> Self {
        Self {
            pending: requests.into_iter().map(|request| (request, None)).collect(),
            completed: Vec::new(),
            ttl,
            started_at: None,
            timeout: (ttl / 3).clamp(MIN_TIMEOUT, MAX_FIRST_TIMEOUT),
            sent_at: Moment::default(),
            backoff: RETRY_BACKOFF,
            delay: None,
        }
    }

    /// Returns the next step, or `None` once every request has completed.
    pub(super) fn poll<T>(&mut self, now: Now) -> Option<Step<T>> {
        if let Some(delay) = self.delay.take() {
            if now.moment.since(self.sent_at) >= self.timeout {
                self.timeout *= 2;
            }
            return Some(Step::Sleep(delay));
        }
        let deadline = *self.started_at.get_or_insert(now.moment) + self.ttl.max(MIN_TIMEOUT);
        let remaining = deadline.since(now.moment);
        loop {
            // A first attempt gets the full timeout, and a retry only the time left until `deadline`. Zero
            // means that the request is given up.
            let timeout = match self.pending.front()? {
                (_, None) if now.is_leader => self.timeout,
                _ if now.is_leader => self.timeout.min(remaining),
                // After the lease is lost, a result is still sent. The slot record belongs to the next leader
                // by then.
                (Request::Report(_), None) => MIN_TIMEOUT,
                _ => Duration::ZERO,
            };
            if !timeout.is_zero() {
                self.sent_at = now.moment;
                return Some(Step::Send(self.pending[0].0.clone(), timeout));
            }
            let (request, error) = self.pending.pop_front()?;
            let lost = || StoreError::Unavailable { why: String::from("the lease was lost") };
            self.completed.push((request, Err(error.unwrap_or_else(lost))));
        }
    }

    pub(super) fn on_response(&mut self, response: Result<Response, StoreError>) {
        let Some((request, _)) = self.pending.pop_front() else { return };
        match response {
            Err(error @ StoreError::Unavailable { .. }) => {
                self.pending.push_back((request, Some(error)));
                self.delay = Some(self.backoff.next_delay());
            }
            response => self.completed.push((request, response)),
        }
    }

    /// Removes a completed request, with its final response.
    pub(super) fn pop(&mut self) -> Option<(Request, Result<Response, StoreError>)> {
        self.completed.pop()
    }
}

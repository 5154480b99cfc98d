//! Writes the result of a run to both records.
//!
//! A run's result is still worth recording after its lease is lost. Such a *late result* goes only to the
//! run record. The slot record belongs to the next leader by then, which copies the result into it.

use alloc::format;
use core::{mem, time::Duration};

use super::requests::{Machine, Now, Request, Requests, Response, Step};
use crate::{Moment, backend::StoreError};

const LATE_TIMEOUT: Duration = Duration::from_secs(3);
/// Short, because another host may be about to repeat the work.
const LATE_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Writes to a job's records, with retries. Release the tenure only after it has finished.
#[derive(Debug, Clone)]
#[must_use = "nothing is written until it is polled"]
pub struct Recorder {
    requests: Requests,
    recorded: Recorded,
    started_at: Option<Moment>,
    max_delay: Duration,
    late: Option<(Request, LateStep)>,
}

#[derive(Debug, Clone, Copy)]
enum LateStep {
    Sleep,
    /// Check that the run record still exists. A late result must not bring back a job that was forgotten.
    Read,
    Report,
}

/// The outcome of a [`Recorder`]'s writes. `None` if there was nothing to write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recorded {
    /// The write to the run record.
    pub run: Option<Result<(), StoreError>>,
    /// The write to the slot record.
    pub slot: Option<Result<(), StoreError>>,
}

impl Recorder {
    /// Sends these writes for a tenure with this ttl.
    pub fn new(writes: impl IntoIterator<Item = Request>, ttl: Duration) -> Self {
        Self {
            requests: Requests::new(writes, ttl),
            recorded: Recorded::default(),
            started_at: None,
            max_delay: Duration::ZERO,
            late: None,
        }
    }

    /// Retries a late result for long enough to outlast a failover. Use this if nobody waits for it.
    pub fn in_background(self) -> Self {
        self.with_max_delay(super::machine::MAX_BACKGROUND_RESULT_DELAY)
    }

    /// If the lease is lost, retries the report until this long after the first poll.
    pub(super) fn with_max_delay(self, max_delay: Duration) -> Self {
        Self { max_delay, ..self }
    }
}

impl Machine for Recorder {
    type Output = Recorded;

    fn poll(&mut self, now: Now) -> Step<Recorded> {
        let elapsed = now.moment.since(*self.started_at.get_or_insert(now.moment));
        if let Some(step) = self.requests.poll(now) {
            return step;
        }
        while let Some(completed) = self.requests.pop() {
            match completed {
                (Request::TakeSlot(text), Ok(Response::Slot(slot)))
                    if slot.name.as_str() != text =>
                {
                    let why = format!("token {} has changed the slot record", slot.token);
                    self.recorded.slot = Some(Err(StoreError::Refused { why }));
                }
                (Request::TakeSlot(_), response) => self.recorded.slot = Some(response.map(drop)),
                (report, response) => {
                    let is_late =
                        !now.is_leader && matches!(response, Err(StoreError::Unavailable { .. }));
                    self.late = is_late.then_some((report, LateStep::Read));
                    self.recorded.run = Some(response.map(drop));
                }
            }
        }
        match self.late.as_mut().filter(|_| elapsed < self.max_delay) {
            Some((_, step @ LateStep::Sleep)) => {
                *step = LateStep::Read;
                Step::Sleep(LATE_RETRY_DELAY)
            }
            Some((_, LateStep::Read)) => Step::Send(Request::ReadRuns, LATE_TIMEOUT),
            Some((report, LateStep::Report)) => Step::Send(report.clone(), LATE_TIMEOUT),
            None => Step::Done(mem::take(&mut self.recorded)),
        }
    }

    fn on_response(&mut self, response: Result<Response, StoreError>) {
        let Some((report, _)) = self.late.take() else {
            return self.requests.on_response(response);
        };
        match response {
            Err(StoreError::Unavailable { .. }) => self.late = Some((report, LateStep::Sleep)),
            Ok(Response::Runs(Some(_))) => self.late = Some((report, LateStep::Report)),
            Ok(Response::Runs(None)) => {
                let why = "the job's record no longer exists".into();
                self.recorded.run = Some(Err(StoreError::Refused { why }));
            }
            response => self.recorded.run = Some(response.map(drop)),
        }
    }
}

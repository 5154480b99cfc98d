//! Writes the result of a run to both records.

use alloc::format;
use core::time::Duration;

use super::requests::{Machine, Now, Request, Requests, Response, Step};
use crate::backend::StoreError;

/// Writes to a job's records, with retries. Release the tenure only after it has finished.
#[derive(Debug, Clone)]
#[must_use = "nothing is written until it is polled"]
pub struct Recorder(Requests);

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
        Self(Requests::new(writes, ttl))
    }
}

impl Machine for Recorder {
    type Output = Recorded;

    fn poll(&mut self, now: Now) -> Step<Recorded> {
        if let Some(step) = self.0.poll(now) {
            return step;
        }
        let mut recorded = Recorded::default();
        while let Some(completed) = self.0.pop() {
            match completed {
                (Request::TakeSlot(text), Ok(Response::Slot(slot)))
                    if slot.name.as_str() != text =>
                {
                    let why = format!("token {} has changed the slot record", slot.token);
                    recorded.slot = Some(Err(StoreError::Refused { why }));
                }
                (Request::TakeSlot(_), response) => recorded.slot = Some(response.map(drop)),
                (_, response) => recorded.run = Some(response.map(drop)),
            }
        }
        Step::Done(recorded)
    }

    fn on_response(&mut self, response: Result<Response, StoreError>) {
        self.0.on_response(response);
    }
}

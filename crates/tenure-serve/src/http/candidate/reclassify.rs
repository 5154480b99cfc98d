//! Chooses the error that makes a client do the right thing. A client skips its work on `NotElected`. On
//! `ShuttingDown` and `StoreTimedOut` it retries, at another port if it has one.
//!
//! The first row that fits counts. Only the last one can fit an error of admission. A *try* is a
//! lock or job that does not wait. One that waits keeps the error of a duplicate id, which the client libraries expect.
//!
//! | situation | error | becomes | why |
//! |---|---|---|---|
//! | the port shuts down during the campaign, and no slot was taken | any | `ShuttingDown` | the shutdown may have caused the error |
//! | a try, while an earlier request that timed out is being withdrawn | busy, or a duplicate id | `StoreTimedOut` | that request may be the holder, and does no work |
//! | a try by a client with only this port | a duplicate id | `NotElected` | another of its threads holds the lock |
//!
//! A client with several ports keeps the error of a duplicate id. The store may have refused the id because
//! of its own request to another port, which would not mean that the lock is busy.

use std::time::Duration;

use super::{error::CandidateError, request::CandidateRequest};

/// What was going on when a start failed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Circumstances {
    pub(super) is_shutting_down: bool,
    /// `ShuttingDown` promises the client that no slot was taken, so this rules it out.
    pub(super) may_have_taken_slot: bool,
    /// An earlier request for this election had timed out, and was still being withdrawn when this
    /// campaign began.
    pub(super) has_pending_withdrawal: bool,
}

pub(super) fn reclassify(
    error: CandidateError,
    request: &CandidateRequest,
    circumstances: Circumstances,
) -> CandidateError {
    let Circumstances { is_shutting_down, may_have_taken_slot, has_pending_withdrawal } =
        circumstances;
    let is_try = request.wait() == Some(Duration::ZERO);
    let is_busy = error.is_duplicate() || matches!(error, CandidateError::NotElected(_));
    if is_shutting_down && !may_have_taken_slot {
        CandidateError::ShuttingDown
    } else if is_try && is_busy && has_pending_withdrawal {
        CandidateError::StoreTimedOut
    } else if is_try && error.is_duplicate() && !request.fails_over() {
        CandidateError::NotElected(request.key.clone())
    } else {
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_is_told_that_an_election_is_busy_only_if_it_should_skip_its_work() {
        let usual = Circumstances::default();
        let shutdown = Circumstances { is_shutting_down: true, ..usual };
        let slot_at_shutdown = Circumstances { may_have_taken_slot: true, ..shutdown };
        let after_timeout = Circumstances { has_pending_withdrawal: true, ..usual };
        let (busy, duplicate): (fn(_) -> _, fn(_) -> _) =
            (CandidateError::NotElected, CandidateError::IdInUse);
        for (query, error, circumstances, expected) in [
            ("wait_ms=0", busy, usual, "NotElected"),
            ("wait_ms=500", busy, shutdown, "ShuttingDown"),
            ("slot=5", busy, slot_at_shutdown, "NotElected"),
            ("slot=5", busy, after_timeout, "StoreTimedOut"),
            ("wait_ms=0", duplicate, after_timeout, "StoreTimedOut"),
            ("wait_ms=500", busy, after_timeout, "NotElected"),
            ("wait_ms=0", duplicate, usual, "NotElected"),
            ("wait_ms=0&timeout_ms=500", duplicate, usual, "IdInUse"),
            ("wait_ms=500", duplicate, usual, "IdInUse"),
            ("", duplicate, usual, "IdInUse"),
        ] {
            let request = CandidateRequest::for_test("a", query).unwrap();
            let outcome =
                format!("{:?}", reclassify(error(request.key.clone()), &request, circumstances));
            assert!(outcome.starts_with(expected), "{query}, {circumstances:?}: {outcome}");
        }
    }
}

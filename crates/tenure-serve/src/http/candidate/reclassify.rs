//! Corrects the error of a failed start where it would mislead the client.
//!
//! On `NotElected` a client skips its work, because somebody else is doing it. On `ShuttingDown` and
//! `StoreTimedOut` it retries, at another port if it has one.

use std::time::Duration;

use super::{error::CandidateError, request::CandidateRequest};

/// What was going on when a start failed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Circumstances {
    pub(super) is_shutting_down: bool,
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
    // The shutdown may have caused the error. But `ShuttingDown` also promises that no slot was taken.
    if circumstances.is_shutting_down && !circumstances.may_have_taken_slot {
        return CandidateError::ShuttingDown;
    }
    // The rest concerns only a lock or job that does not wait, and has found the election or its id in use.
    let is_in_use = error.is_duplicate() || matches!(error, CandidateError::NotElected(_));
    if request.wait() != Some(Duration::ZERO) || !is_in_use {
        return error;
    }
    if circumstances.has_pending_withdrawal {
        // The holder may be that earlier request, which does no work. So this client must not skip its own.
        CandidateError::StoreTimedOut
    } else if request.fails_over() {
        // A duplicate id may be this client's own request to another port, so it does not show a busy lock.
        error
    } else {
        // A client with only this port finds its id in use because another of its threads holds the lock.
        CandidateError::NotElected(request.key.clone())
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

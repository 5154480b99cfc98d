//! Chooses the error that makes a client do the right thing. A client skips its work if it is told that
//! the election is busy, and retries, at another port if it has one, if the store seems unavailable.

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
    // The shutdown may be what has ended the attempt, and then the client should try another port. But
    // that error also promises that no slot was taken.
    if circumstances.is_shutting_down && !circumstances.may_have_taken_slot {
        return CandidateError::ShuttingDown;
    }
    // The other two rules concern holders that are about to leave, or that share the client's id. A client
    // that waits has given them time, so its error stands.
    if request.wait() != Some(Duration::ZERO) {
        return error;
    }
    // The holder may be the request that timed out, which does no work. If its retry were told that the
    // election is busy, nobody would do the work.
    let is_busy = error.is_duplicate() || matches!(error, CandidateError::NotElected(_));
    if is_busy && circumstances.has_pending_withdrawal {
        return CandidateError::StoreTimedOut;
    }
    // A second thread has tried a lock under the id of its holder, so the lock is simply busy. But for a
    // client that fails over, the duplicate may be its own earlier request, and it needs to know that.
    if error.is_duplicate() && !request.fails_over() {
        return CandidateError::NotElected(request.key.clone());
    }
    error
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

//! A holder gives up its tenure only after its work has stopped. Source: internals/safety.md, step 9;
//! client-go #139991.

use tenure_core::{ElectionName, Token, ledger::EndReason};

use super::FirstViolation;

const NAME: &str = "work_stopped";

#[derive(Debug, Default)]
pub(crate) struct WorkStopped {
    pub(super) violation: FirstViolation,
}

impl WorkStopped {
    /// Records that a holder gave up its tenure while its work was still running.
    pub(crate) fn record(
        &mut self,
        now: u64,
        process: usize,
        election: &ElectionName,
        token: Token,
        reason: EndReason,
    ) {
        let message = format!(
            "token {token} of {election} ended ({reason:?}), but the work of p{process} is running"
        );
        self.violation.record(NAME, now, message);
    }
}

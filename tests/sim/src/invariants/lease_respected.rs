//! No tenure ends in the ledger while its holder's lease is still valid locally. This is stronger
//! than `one_holder` and fails earlier, because the successor need not have been notified yet.
//! Nor does a process accept a tenure that has already ended.
//! Source: internals/safety.md, steps 3 to 9.

use std::collections::BTreeSet;

use tenure_core::{ElectionName, Token, ledger::EndReason};

use super::FirstViolation;

const NAME: &str = "lease_respected";

#[derive(Debug)]
pub(crate) struct LeaseRespected {
    pub(super) violation: FirstViolation,
    bad_clocks: bool,
    pub(super) ended_tokens: BTreeSet<Token>,
}

impl LeaseRespected {
    pub(super) fn new(bad_clocks: bool) -> Self {
        Self { violation: FirstViolation::default(), bad_clocks, ended_tokens: BTreeSet::new() }
    }

    pub(crate) fn on_ended(&mut self, token: Token) {
        self.ended_tokens.insert(token);
    }

    pub(crate) fn has_ended(&self, token: Token) -> bool {
        self.ended_tokens.contains(&token)
    }

    /// Checks a tenure that a process has just accepted or resumed.
    pub(crate) fn on_accepted(&mut self, now: u64, process: usize, token: Token) {
        if self.has_ended(token) && !self.bad_clocks {
            let message = format!("p{process} accepts token {token}, whose tenure has ended");
            self.violation.record(NAME, now, message);
        }
    }

    /// Records that a tenure ended while its holder's lease was still valid locally.
    pub(crate) fn record(
        &mut self,
        now: u64,
        process: usize,
        election: &ElectionName,
        token: Token,
        reason: EndReason,
    ) {
        if !self.bad_clocks {
            let message = format!(
                "token {token} of {election} ended ({reason:?}) while it is still valid at p{process}"
            );
            self.violation.record(NAME, now, message);
        }
    }
}

//! An operator's request reaches only the tenure that it names. Source: internals/safety.md.

use std::collections::BTreeSet;

use tenure_core::Token;

use super::FirstViolation;

const NAME: &str = "named_tenure";

#[derive(Debug, Default)]
pub(crate) struct NamedTenure {
    pub(super) violation: FirstViolation,
    requested: BTreeSet<Token>,
}

impl NamedTenure {
    pub(crate) fn on_request(&mut self, token: Token) {
        self.requested.insert(token);
    }

    /// Checks a tenure that is asked to hand over, or evicted.
    pub(crate) fn on_stop_requested(&mut self, now: u64, process: usize, token: Token) {
        if !self.requested.contains(&token) {
            let message = format!("p{process} is told to end token {token}, which nobody named");
            self.violation.record(NAME, now, message);
        }
    }
}

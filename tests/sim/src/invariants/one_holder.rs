//! At any instant of true time, at most one process holds a locally valid lease on an election.
//! Source: internals/safety.md; C. Gray, D. Cheriton, "Leases", SOSP 1989.

use std::collections::BTreeMap;

use tenure_core::{ElectionName, Token};

use super::FirstViolation;

const NAME: &str = "one_holder";

#[derive(Debug)]
pub(crate) struct OneHolder {
    pub(super) violation: FirstViolation,
    bad_clocks: bool,
}

impl OneHolder {
    pub(super) fn new(bad_clocks: bool) -> Self {
        Self { violation: FirstViolation::default(), bad_clocks }
    }

    pub(crate) fn check(&mut self, now: u64, leaders: &[(ElectionName, usize, Token)]) {
        if self.bad_clocks || leaders.len() < 2 {
            return;
        }
        let mut holders: BTreeMap<&ElectionName, (usize, Token)> = BTreeMap::new();
        for (election, process, token) in leaders {
            if let Some((other, other_token)) = holders.insert(election, (*process, *token)) {
                let message = format!(
                    "p{other} (token {other_token}) and p{process} (token {token}) both believe that \
                     they hold {election}"
                );
                self.violation.record(NAME, now, message);
            }
        }
    }
}

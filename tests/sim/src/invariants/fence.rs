//! A fenced resource never accepts a write under a lower token than one it has accepted, nor
//! the same token from two processes. Source: internals/safety.md; M. Kleppmann, "How to do distributed
//! locking", 2016.

use std::collections::BTreeMap;

use tenure_core::{ElectionName, Incarnation, Token};

use super::FirstViolation;
use crate::event::Write;

const NAME: &str = "fence";

#[derive(Debug, Default)]
pub(crate) struct Fence {
    pub(super) violation: FirstViolation,
    highest: BTreeMap<ElectionName, (Token, Option<Incarnation>)>,
    /// Writes that the resources rejected.
    pub(crate) rejected_writes: u64,
    pub(crate) accepted_writes: u64,
}

impl Fence {
    pub(crate) fn on_accepted(&mut self, now: u64, write: &Write) {
        self.accepted_writes += 1;
        let highest = self.highest.entry(write.election.clone()).or_default();
        if write.token < highest.0 {
            let message = format!(
                "{} accepted a write under token {} after one under {}",
                write.election, write.token, highest.0
            );
            self.violation.record(NAME, now, message);
        } else if write.token == highest.0 && highest.1 != Some(write.process) {
            let message = format!(
                "{} accepted writes of {:?} and {} under token {}",
                write.election, highest.1, write.process, write.token
            );
            self.violation.record(NAME, now, message);
        }
        *highest = (highest.0.max(write.token), Some(write.process));
    }
}

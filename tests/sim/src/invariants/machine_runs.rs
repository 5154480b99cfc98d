//! A replica starts from any state that its own disk may hold, never stops unprompted, and does not
//! busy-loop on its timer. Source: the safety rule "anything else stops the node with an
//! explanation"; no injected fault falls under that rule.

use super::FirstViolation;

const NAME: &str = "machine_runs";

#[derive(Debug, Default)]
pub(crate) struct MachineRuns {
    pub(super) violation: FirstViolation,
}

impl MachineRuns {
    pub(crate) fn record(&mut self, now: u64, message: String) {
        self.violation.record(NAME, now, message);
    }
}

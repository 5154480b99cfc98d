//! A replica starts from any state that its own disk may hold, never stops unprompted, and does not
//! busy-loop on its timer. A node may stop on damage that it cannot repair, but no injected fault
//! causes such damage.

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

//! Once faults stop, each election with a live candidate gets a leader within the reported bound,
//! every live node shows that leader, and it does not change. Source: docs/how-it-works.md;
//! TigerBeetle's liveness mode.

use super::FirstViolation;

const NAME: &str = "liveness";
const PROGRESS: &str = "progress";
const STABILITY: &str = "stability";

#[derive(Debug, Default)]
pub(crate) struct Liveness {
    pub(super) violation: FirstViolation,
}

impl Liveness {
    pub(crate) fn record(&mut self, now: u64, message: String) {
        self.violation.record(NAME, now, message);
    }

    /// The work did not run while a minority stayed broken.
    pub(crate) fn record_degraded(&mut self, now: u64, message: String) {
        self.violation.record(PROGRESS, now, message);
    }

    pub(crate) fn record_unstable(&mut self, now: u64, message: String) {
        self.violation.record(STABILITY, now, message);
    }
}

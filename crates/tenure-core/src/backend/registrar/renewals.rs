//! Maps store responses to the renewals that they acknowledge.

use alloc::collections::VecDeque;

/// Maximum number of unacknowledged renewals that are tracked.
const MAX_PENDING: usize = 8;

/// The step and number of each renewal not yet acknowledged to the contender, in send order.
#[derive(Debug, Default)]
pub(super) struct Renewals {
    sent: VecDeque<(u64, u64)>,
    acknowledged_step: u64,
}

impl Renewals {
    /// Records that a renewal was sent in this step.
    pub(super) fn sent(&mut self, step: u64, renewal: u64) {
        if self.sent.len() >= MAX_PENDING {
            self.sent.pop_front();
        }
        self.sent.push_back((step, renewal));
    }

    /// Records that every hold was confirmed by this step or a later one. Returns the latest
    /// renewal that this acknowledges, unless it was acknowledged before.
    pub(super) fn confirmed(&mut self, step: u64) -> Option<u64> {
        let until = self.sent.partition_point(|(sent, _)| *sent <= step);
        let (step, renewal) = self.sent.drain(..until).next_back()?;
        self.acknowledged_step = step;
        Some(renewal)
    }

    /// The step of the latest acknowledged renewal. From now on, a hold confirmed only by an
    /// earlier step must not be treated as valid.
    pub(super) fn acknowledged_step(&self) -> u64 {
        self.acknowledged_step
    }
}

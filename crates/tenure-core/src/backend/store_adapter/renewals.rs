//! Maps store responses to the renewals that they acknowledge.

use alloc::collections::VecDeque;

/// Maximum number of unacknowledged renewals that are tracked, as in the contender. A long lease is
/// renewed every 1.5 s, so its responses count for 48 s.
const MAX_PENDING: usize = 32;

#[derive(Debug)]
struct PendingRenewal {
    /// The first store operation that was sent after the contender requested this renewal.
    operation_id: u64,
    number: u64,
    /// No store operation was sent for this renewal, so a later one has to acknowledge it.
    is_skipped: bool,
}

/// The renewals that are not yet acknowledged to the contender, in the order of their requests.
#[derive(Debug, Default)]
pub(super) struct RenewalTracker {
    pending: VecDeque<PendingRenewal>,
    acknowledged_operation: u64,
}

impl RenewalTracker {
    /// Records a renewal. `operation_id` is the id of the next store operation.
    pub(super) fn record(&mut self, operation_id: u64, number: u64, is_skipped: bool) {
        debug_assert!(
            self.pending.back().is_none_or(|last| last.operation_id <= operation_id),
            "`confirm_through` needs the renewals in send order"
        );
        if self.pending.len() >= MAX_PENDING {
            self.pending.pop_front();
        }
        self.pending.push_back(PendingRenewal { operation_id, number, is_skipped });
    }

    pub(super) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Whether a renewal was skipped before this operation was sent, and is still pending.
    pub(super) fn has_skipped_before(&self, operation_id: u64) -> bool {
        self.pending.iter().any(|it| it.is_skipped && it.operation_id <= operation_id)
    }

    /// The number of pending renewals that were requested after this operation was sent.
    pub(super) fn count_pending_after(&self, operation_id: u64) -> u32 {
        self.pending.iter().map(|it| u32::from(it.operation_id > operation_id)).sum()
    }

    /// Records that every held tenure was confirmed by this operation or a later one. Returns the
    /// latest renewal that is newly acknowledged as a result.
    pub(super) fn confirm_through(&mut self, operation_id: u64) -> Option<u64> {
        let confirmed_count = self.pending.partition_point(|it| it.operation_id <= operation_id);
        let latest = self.pending.drain(..confirmed_count).next_back()?;
        self.acknowledged_operation = latest.operation_id;
        Some(latest.number)
    }

    /// The operation id of the latest acknowledged renewal. From now on, a tenure confirmed only by
    /// an earlier operation must not be treated as valid.
    pub(super) fn acknowledged_operation(&self) -> u64 {
        self.acknowledged_operation
    }
}

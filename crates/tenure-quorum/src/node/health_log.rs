//! Logs when a node's faults begin and end.

use std::time::Duration;

use tenure_core::Moment;

/// A shorter time without a quorum is an ordinary election.
const MIN_OUTAGE: Duration = Duration::from_secs(2);

/// The faults that were logged and have not ended.
#[derive(Debug, Default)]
pub(super) struct HealthLog {
    last_contact_at: Option<Moment>,
    is_quorum_lost: bool,
    is_disk_slow: bool,
}

impl HealthLog {
    /// `reason` says why there is no quorum.
    pub(super) fn on_quorum(
        &mut self,
        has_quorum: bool,
        now: Moment,
        reason: impl FnOnce() -> String,
    ) {
        let outage = self.last_contact_at.map_or(Duration::ZERO, |at| now.since(at));
        if has_quorum {
            self.last_contact_at = Some(now);
            if std::mem::take(&mut self.is_quorum_lost) {
                tracing::warn!("this node has regained the quorum after {outage:.1?}");
            }
        } else if outage >= MIN_OUTAGE && !std::mem::replace(&mut self.is_quorum_lost, true) {
            tracing::warn!("this node has lost the quorum: {}", reason());
        }
    }

    pub(super) fn on_disk(&mut self, is_slow: bool) {
        match (std::mem::replace(&mut self.is_disk_slow, is_slow), is_slow) {
            (false, true) => tracing::warn!("the disk of this node is slow or hung"),
            (true, false) => tracing::warn!("the disk of this node is fast again"),
            _ => {}
        }
    }
}

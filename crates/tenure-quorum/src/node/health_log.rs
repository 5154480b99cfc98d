//! Logs when a node's faults begin and end.

use std::time::Duration;

use tenure_core::Moment;

/// A shorter time without a quorum is an ordinary election.
const MIN_OUTAGE: Duration = Duration::from_secs(2);
/// A long round trip that passes sooner was a stall.
const MIN_DISTANCE_TIME: Duration = Duration::from_secs(5);

/// The faults that were logged and have not ended.
#[derive(Debug, Default)]
pub(super) struct HealthLog {
    last_contact_at: Option<Moment>,
    is_quorum_lost: bool,
    is_disk_slow: bool,
    far_since: Option<Moment>,
    has_logged_distance: bool,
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

    /// Warns once of a round trip that is too long for the election timeout.
    pub(super) fn on_distance(&mut self, round_trip: Option<Duration>, now: Moment) {
        self.far_since = round_trip.map(|_| self.far_since.unwrap_or(now));
        if let Some((round_trip, since)) = round_trip.zip(self.far_since)
            && now.since(since) >= MIN_DISTANCE_TIME
            && !std::mem::replace(&mut self.has_logged_distance, true)
        {
            tracing::warn!(
                "the election timeout is too short to survive the loss of a voter: the remaining \
                 majority is at least {round_trip:.0?} away; set --election-timeout to twice the round \
                 trip on all voters"
            );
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

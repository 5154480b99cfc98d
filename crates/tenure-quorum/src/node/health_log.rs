//! Logs when a node's faults begin and end.

use std::{collections::BTreeSet, time::Duration};

use tenure_core::{Incarnation, Moment, NodeId};

/// A shorter time without a quorum is an ordinary election.
const MIN_OUTAGE: Duration = Duration::from_secs(2);
/// A round trip must stay too long for this time before it is logged. A shorter episode is a stall, not a
/// distant voter.
const MIN_DISTANCE_TIME: Duration = Duration::from_secs(5);
/// A quorum leader contacts a new node within a heartbeat, or after an election.
const MAX_FIRST_CONTACT_DELAY: Duration = Duration::from_secs(10);

/// The faults that were logged and have not ended.
#[derive(Debug, Default)]
pub(super) struct HealthLog {
    last_contact_at: Option<Moment>,
    is_quorum_lost: bool,
    is_disk_slow: bool,
    /// Since when the round trip has been too long for the election timeout.
    far_since: Option<Moment>,
    has_logged_distance: bool,
    uncontacted_since: Option<Moment>,
    has_logged_no_contact: bool,
    down_peers: BTreeSet<NodeId>,
    /// When `on_voters` last ran. Heartbeats wake this node regularly, so a long gap means that it was
    /// paused. `None` if there were no other voters, and so no heartbeats.
    checked_at: Option<Moment>,
    /// When the last such pause ended.
    resumed_at: Moment,
}

impl HealthLog {
    pub(super) fn on_peer_exit(&mut self, id: NodeId, peer: &str, process: Incarnation) {
        self.down_peers.insert(id);
        tracing::warn!(peer, %process, "peer is down: its process exited");
    }

    /// Logs peers that have become unreachable or reachable. `voters` has the time of each peer's last
    /// frame. If this process was paused, a peer's silence counts only from the end of the pause.
    pub(super) fn on_voters(
        &mut self,
        voters: impl Iterator<Item = (NodeId, Moment)>,
        max_silence: Duration,
        now: Moment,
        name: impl Fn(NodeId) -> String,
    ) {
        let timeout = max_silence.max(MIN_OUTAGE);
        if let Some(gap) =
            self.checked_at.take().map(|at| now.since(at)).filter(|gap| *gap >= timeout / 2)
        {
            self.resumed_at = now;
            tracing::warn!(duration = %format!("{gap:.1?}"), "this process was paused or starved of CPU");
        }
        for (id, heard_at) in voters {
            self.checked_at = Some(now);
            if now.since(heard_at) < timeout && self.down_peers.remove(&id) {
                tracing::info!(peer = name(id), "peer is reachable again");
            } else if now.since(heard_at.max(self.resumed_at)) >= timeout
                && self.down_peers.insert(id)
            {
                tracing::warn!(peer = name(id), ?timeout, "peer is unreachable: no heartbeat");
            }
        }
    }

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
                tracing::warn!(outage = %format!("{outage:.1?}"), "quorum restored");
            }
        } else if outage >= MIN_OUTAGE && !std::mem::replace(&mut self.is_quorum_lost, true) {
            tracing::warn!(reason = reason(), "quorum lost");
        }
    }

    /// Joining needs only a connection from the new node, so it succeeds with a wrong `address` too.
    /// Warns once if no quorum leader contacts the node afterwards.
    pub(super) fn on_first_contact(&mut self, is_awaited: bool, address: &str, now: Moment) {
        if is_awaited
            && now.since(*self.uncontacted_since.get_or_insert(now)) >= MAX_FIRST_CONTACT_DELAY
            && !std::mem::replace(&mut self.has_logged_no_contact, true)
        {
            tracing::warn!(
                address,
                "joined the cluster, but no quorum leader has contacted this node; let the other \
                 nodes reach this address, or restart with the right one in --advertise"
            );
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
            (false, true) => tracing::warn!("disk is slow or hung"),
            (true, false) => tracing::warn!("disk latency is back to normal"),
            _ => {}
        }
    }
}

//! Reachability between voters, and routing around broken links.
//!
//! Every voter pings every other on the direct link, even if that link is down. Each ping carries
//! the sender's table of which voters hear each other. On a link with other traffic, some pings are
//! skipped while nothing changes. A voter that is awake anyway pings slightly early unless it has
//! urgent work, so that idle voters converge on a single wakeup instead of one per peer. If two
//! voters cannot reach each other but a third reaches both, it forwards their frames (one hop at
//! most). A partial partition that leaves the voters connected through one of them therefore causes
//! no outage. Source: M. Alfatafta et al., "Toward a Generic Fault Tolerance Technique for Partial
//! Network Partitioning" (Nifty), OSDI 2020.
//!
//! Routing rules for a frame from S to D. Links are directed: S→D is up if **D** hears S, which
//! only D can report.
//! 1. If D's row is fresh (its version advanced within twice the link timeout, by any path), the
//!    link is up exactly if the row lists S. D reports a one-way failure through a third voter, or
//!    directly if the reverse link is up.
//! 2. If D's row is stale, D is dead or no voter that S hears can hear it. The link is then up if S
//!    has received a frame on the reverse link within the link timeout.
//! 3. A voter V can forward if V's fresh row lists S and D's fresh row lists V. While D's row is
//!    stale, it is enough for the last hop that V's row lists D.
//! 4. At startup, every link is assumed to be up for one link timeout.
//!
//! Wrong information costs a lost frame or an extra hop and cannot affect safety. Learners have no
//! rows; frames to and from them are sent directly.
//!
//! A node that was down while others joined or were promoted may be contacted by a member that it
//! does not know, or that it considers a learner like itself. The shell dials back, but may not get
//! through. Responses are therefore also sent through every connected node. Without them the node
//! would never be sent the missing entries, and would never learn about that member.

use core::time::Duration;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};
use tenure_core::{Moment, NodeId};

/// Versions count pings, so a valid one never gets this high. Limits the effect of a corrupt frame.
const MAX_ROW_VERSION: u64 = 1 << 62;

/// On a link with traffic in both directions, send only every nth ping. Rows stay fresh for twice
/// the link timeout, which is at least four ping intervals.
const BUSY_PING_RATIO: u32 = 3;

/// Changes are sent promptly, but the minimum gap between pings is `ping_interval` divided by this
/// value.
const URGENT_PING_DIVISOR: u32 = 10;

/// A node that is awake may ping early by up to `ping_interval` divided by this value.
const EARLY_PING_DIVISOR: u32 = 4;
/// How much one sample can raise the estimate of a round trip.
const ROUND_TRIP_STEP: Duration = Duration::from_millis(10);

/// The peers that one voter hears, as reported by that voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ReachabilityRow {
    node: NodeId,
    /// Incremented with each of that voter's pings.
    version: u64,
    /// The voters it has heard directly within the link timeout, sorted.
    hears: Vec<NodeId>,
    /// The voter's election timeout in microseconds, so that adaptive timeouts can be coordinated.
    /// `None` if the timeout is fixed.
    #[serde(rename = "patience_us", default, skip_serializing_if = "Option::is_none")]
    election_timeout_us: Option<u32>,
    /// The latency of the voter's disk in milliseconds. Older nodes omit it.
    #[serde(default)]
    disk_latency_ms: u32,
    /// The voter's clock when it sent the row, plus the time that other nodes have held it. When the
    /// row returns to that voter, the rest is the round trip. Older nodes omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    clock_ns: Option<u64>,
}

/// All rows that the sender knows, shared between its pings to all peers. Opaque outside this
/// module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReachabilityTable(#[serde(with = "shared")] Arc<Vec<ReachabilityRow>>);

mod shared {
    use super::{Arc, ReachabilityRow};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(
        rows: &Arc<Vec<ReachabilityRow>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        rows.as_ref().serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Arc<Vec<ReachabilityRow>>, D::Error> {
        Vec::deserialize(deserializer).map(Arc::new)
    }
}

/// How to send a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// On the direct link.
    Direct,
    /// Through this voter, which forwards it.
    Via(NodeId),
    /// No route is known. Send directly if there is a connection, and expect the frame to be lost.
    Unreachable,
}

/// A voter's row as this node knows it.
#[derive(Clone, Debug)]
struct KnownRow {
    version: u64,
    reachable_peers: Vec<NodeId>,
    election_timeout_us: Option<u32>,
    disk_latency_ms: u32,
    clock_ns: Option<u64>,
    /// When the version last advanced, by this node's clock.
    updated_at: Moment,
}

/// Another voter.
#[derive(Clone, Debug)]
struct Peer {
    id: NodeId,
    /// When the voter was last heard on the direct link.
    last_heard_at: Option<Moment>,
    /// When a frame other than a ping was last sent on that link.
    last_sent_at: Option<Moment>,
    /// When a ping last went out on that link.
    last_ping_at: Option<Moment>,
    row: Option<KnownRow>,
    round_trip: Duration,
}

/// One voter's view of reachability between voters.
///
/// Inputs: `set_voters`, `on_received`, `on_ping`; outputs: `pings_due`, `route`, `next_deadline`.
/// Time must be monotonic.
#[derive(Clone, Debug)]
pub(crate) struct Mesh {
    me: NodeId,
    link_timeout: Duration,
    ping_interval: Duration,
    /// The other voters, sorted. A `Vec` because there are rarely more than seven and every frame
    /// looks one up.
    peers: Vec<Peer>,
    is_voter: bool,
    version: u64,
    election_timeout_us: Option<u32>,
    disk_latency_ms: u32,
    /// The live peers listed in the last ping.
    advertised_peers: Vec<NodeId>,
    last_ping_at: Option<Moment>,
    /// A row changed, and should be sent before the next regular ping.
    is_urgent: bool,
    /// Frames from learners are also forwarded when they cannot be sent directly.
    learners: BTreeSet<NodeId>,
    /// Nodes with a connection in either direction.
    connected: BTreeSet<NodeId>,
}

impl Mesh {
    /// A link is down after `link_timeout` without a frame. Use two to three times `ping_interval`,
    /// and less than the election timeout, so that a route is found before the leader times out.
    pub(crate) fn new(me: NodeId, link_timeout: Duration, ping_interval: Duration) -> Self {
        Self {
            me,
            link_timeout,
            ping_interval,
            peers: Vec::new(),
            is_voter: false,
            version: 0,
            election_timeout_us: None,
            disk_latency_ms: 0,
            advertised_peers: Vec::new(),
            last_ping_at: None,
            is_urgent: false,
            learners: BTreeSet::new(),
            connected: BTreeSet::new(),
        }
    }

    pub(crate) fn set_members(&mut self, voters: &[NodeId], learners: &[NodeId]) {
        self.set_voters(voters);
        self.learners = learners.iter().copied().collect();
    }

    /// A connection to a peer was established, in either direction.
    pub(crate) fn on_connected(&mut self, peer: NodeId, now: Moment) {
        self.connected.insert(peer);
        self.on_received(peer, now);
    }

    /// The last connection with a node ended.
    pub(crate) fn on_disconnected(&mut self, peer: NodeId) {
        self.connected.remove(&peer);
    }

    /// Whether a voter is connected and its link is up.
    pub(crate) fn is_reachable(&self, voter: NodeId, now: Moment) -> bool {
        let link_up = self.peer(voter).is_some_and(|peer| !self.is_link_down(peer, now));
        link_up && self.connected.contains(&voter)
    }

    /// Sets the current voters. Other nodes are only reached directly.
    pub(crate) fn set_voters(&mut self, voters: &[NodeId]) {
        self.is_voter = voters.contains(&self.me);
        self.peers.retain(|peer| voters.contains(&peer.id));
        for &id in voters.iter().filter(|id| **id != self.me) {
            if self.peer(id).is_none() {
                self.peers.push(Peer {
                    id,
                    last_heard_at: None,
                    last_sent_at: None,
                    last_ping_at: None,
                    row: None,
                    round_trip: Duration::ZERO,
                });
            }
        }
        self.peers.sort_unstable_by_key(|peer| peer.id);
    }

    /// Sets the election timeout that this node advertises. A change triggers an early ping.
    pub(crate) fn set_election_timeout(&mut self, timeout: Duration) {
        let timeout = u32::try_from(timeout.as_micros()).unwrap_or(u32::MAX);
        self.is_urgent |= self.election_timeout_us.replace(timeout) != Some(timeout);
    }

    /// The election timeout that another voter advertised recently.
    pub(crate) fn election_timeout_of(&self, node: NodeId, now: Moment) -> Option<Duration> {
        let row = self.fresh_row(node, now)?;
        row.election_timeout_us.map(|micros| Duration::from_micros(micros.into()))
    }

    /// Sets the disk latency that this node advertises.
    pub(crate) fn set_disk_latency(&mut self, latency: Duration) {
        self.disk_latency_ms = u32::try_from(latency.as_millis()).unwrap_or(u32::MAX);
    }

    /// The disk latency that another voter advertised recently, or zero.
    pub(crate) fn disk_latency_of(&self, node: NodeId, now: Moment) -> Duration {
        Duration::from_millis(self.fresh_row(node, now).map_or(0, |row| row.disk_latency_ms.into()))
    }

    /// The round trip to the majority that would remain without the nearest voter. With five voters, this
    /// node needs two peers, so that is the round trip to the third nearest.
    pub(crate) fn fallback_round_trip(&self, now: Moment) -> Duration {
        let live = self.peers.iter().filter(|peer| !self.is_link_down(peer, now));
        let mut round_trips: Vec<_> = live.map(|peer| peer.round_trip).collect();
        round_trips.sort_unstable();
        let needed_peers = self.peers.len().div_ceil(2);
        round_trips.get(needed_peers).or(round_trips.last()).copied().unwrap_or_default()
    }

    /// The voters that another voter recently reported hearing.
    pub(crate) fn heard_by(&self, node: NodeId, now: Moment) -> Option<Vec<NodeId>> {
        self.fresh_row(node, now).map(|row| row.reachable_peers.clone())
    }

    /// When each other voter was last heard on its direct link. Empty on a non-voter, which does
    /// not expect regular traffic.
    pub(crate) fn last_heard(&self) -> impl Iterator<Item = (NodeId, Moment)> {
        let peers: &[Peer] = if self.is_voter { &self.peers } else { &[] };
        peers.iter().filter_map(|peer| Some((peer.id, peer.last_heard_at?)))
    }

    fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    fn peer_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        self.peers.iter_mut().find(|peer| peer.id == id)
    }

    /// Records a frame on the direct link. A forwarded frame counts for the forwarder and says
    /// nothing about the original sender.
    pub(crate) fn on_received(&mut self, from: NodeId, now: Moment) {
        if let Some(peer) = self.peer_mut(from) {
            peer.last_heard_at = peer.last_heard_at.max(Some(now));
        }
    }

    /// Records that a frame other than a ping was sent on the direct link.
    pub(crate) fn on_sent(&mut self, to: NodeId, now: Moment) {
        if let Some(peer) = self.peer_mut(to) {
            peer.last_sent_at = Some(now);
        }
    }

    /// Handles a ping that arrived on the direct link from `from`.
    pub(crate) fn on_ping(&mut self, from: NodeId, rows: &ReachabilityTable, now: Moment) {
        self.on_received(from, now);
        if !self.is_voter || self.peer(from).is_none() {
            return;
        }
        // A valid ping has at most one row per voter.
        for row in rows.0.iter().take(self.peers.len() + 1) {
            if row.version > MAX_ROW_VERSION {
                continue;
            }
            if row.node == self.me {
                if let Some(sent_at) = row.clock_ns.filter(|_| row.version <= self.version)
                    && let Some(peer) = self.peer_mut(from)
                {
                    peer.record_round_trip(now.since(Moment::from_nanos(sent_at)));
                }
                // Our own row from before a restart. Continue from its version, or peers would
                // ignore new rows.
                self.version = self.version.max(row.version);
            } else {
                self.merge_row(row, now);
            }
        }
    }

    fn merge_row(&mut self, row: &ReachabilityRow, now: Moment) {
        let Some(index) = self.peers.iter().position(|peer| peer.id == row.node) else { return };
        if self.peers[index].row.as_ref().is_some_and(|previous| previous.version >= row.version) {
            return;
        }
        let is_known = |id: &NodeId| *id == self.me || self.peer(*id).is_some();
        let mut hears: Vec<NodeId> = row.hears.iter().copied().filter(is_known).collect();
        hears.sort_unstable();
        hears.dedup();
        let ReachabilityRow { version, election_timeout_us, disk_latency_ms, clock_ns, .. } = *row;
        let row = KnownRow {
            version,
            reachable_peers: hears,
            election_timeout_us,
            disk_latency_ms,
            clock_ns,
            updated_at: now,
        };
        let previous = self.peers[index].row.replace(row);
        let has_changed = previous.is_some_and(|previous| {
            self.peers[index]
                .row
                .as_ref()
                .is_some_and(|row| row.reachable_peers != previous.reachable_peers)
        });
        self.is_urgent |= has_changed;
    }

    /// Returns the pings to send now; with `allow_early`, also those that are almost due. Send each
    /// on the direct link regardless of [`Mesh::route`]: pings are how a recovered link is
    /// detected.
    pub(crate) fn pings_due(
        &mut self,
        allow_early: bool,
        now: Moment,
    ) -> Vec<(NodeId, ReachabilityTable)> {
        // Start the link timeout of peers that have not been heard yet.
        for peer in &mut self.peers {
            peer.last_heard_at.get_or_insert(now);
        }
        let regular_interval = self.ping_interval
            - if allow_early { self.ping_interval / EARLY_PING_DIVISOR } else { Duration::ZERO };
        if !self.is_voter || self.peers.is_empty() || now < self.next_ping_at(now, regular_interval)
        {
            return Vec::new();
        }
        let hears: Vec<NodeId> = self.live_peers(now).collect();
        let has_changed = self.is_urgent || hears != self.advertised_peers;
        self.version = self.version.saturating_add(1).min(MAX_ROW_VERSION);
        self.advertised_peers.clone_from(&hears);
        self.last_ping_at = Some(now);
        self.is_urgent = false;
        let mut rows = Vec::with_capacity(self.peers.len() + 1);
        rows.push(ReachabilityRow {
            node: self.me,
            version: self.version,
            hears,
            election_timeout_us: self.election_timeout_us,
            disk_latency_ms: self.disk_latency_ms,
            clock_ns: Some(now.as_nanos()),
        });
        rows.extend(self.peers.iter().filter_map(|peer| {
            let row = peer.row.as_ref()?;
            Some(ReachabilityRow {
                node: peer.id,
                version: row.version,
                hears: row.reachable_peers.clone(),
                election_timeout_us: row.election_timeout_us,
                disk_latency_ms: row.disk_latency_ms,
                clock_ns: self.fresh_row(peer.id, now).and_then(|row| {
                    row.clock_ns?
                        .checked_add(now.as_nanos().saturating_sub(row.updated_at.as_nanos()))
                }),
            })
        }));
        let rows = ReachabilityTable(Arc::new(rows));
        let mut pings = Vec::with_capacity(self.peers.len());
        for peer in &mut self.peers {
            if has_changed || !peer.is_busy(self.ping_interval, now) {
                peer.last_ping_at = Some(now);
                pings.push((peer.id, rows.clone()));
            }
        }
        pings
    }

    /// When the next ping is due: soon after a change, `regular_interval` after the last one otherwise.
    fn next_ping_at(&self, now: Moment, regular_interval: Duration) -> Moment {
        let Some(last_ping_time) = self.last_ping_at else { return Moment::default() };
        let is_urgent =
            self.is_urgent || !self.live_peers(now).eq(self.advertised_peers.iter().copied());
        last_ping_time
            + if is_urgent { self.ping_interval / URGENT_PING_DIVISOR } else { regular_interval }
    }

    /// The latest time to call [`Mesh::pings_due`]. `None` if this node is not a voter, or the only
    /// one.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        if !self.is_voter || self.peers.is_empty() {
            return None;
        }
        let Some(last_ping_time) = self.last_ping_at else { return Some(Moment::default()) };
        let ping = self.next_ping_at(last_ping_time, self.ping_interval);
        // If a link times out before that, report it immediately.
        let advertised_peers =
            self.peers.iter().filter(|peer| self.advertised_peers.contains(&peer.id));
        let Some(oldest_heard_at) = advertised_peers.filter_map(|peer| peer.last_heard_at).min()
        else {
            return Some(ping);
        };
        let earliest_ping_at = last_ping_time + self.ping_interval / URGENT_PING_DIVISOR;
        let expires_at = oldest_heard_at + self.link_timeout + Duration::from_nanos(1);
        Some(ping.min(expires_at.max(earliest_ping_at)))
    }

    fn is_link_down(&self, peer: &Peer, now: Moment) -> bool {
        peer.last_heard_at.is_some_and(|at| now.since(at) > self.link_timeout)
    }

    /// The voters that this node hears on their direct links.
    pub(crate) fn live_peers(&self, now: Moment) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(move |peer| !self.is_link_down(peer, now)).map(|peer| peer.id)
    }

    /// Chooses the route for a frame that originates at this node.
    pub(crate) fn route(&self, to: NodeId, now: Moment) -> Route {
        let Some(peer) = self.peer(to).filter(|_| self.is_voter) else { return Route::Direct };
        let is_link_up = match self.fresh_row(to, now) {
            Some(row) => row.reachable_peers.contains(&self.me),
            None => !self.is_link_down(peer, now),
        };
        if is_link_up {
            return Route::Direct;
        }
        let mut candidates = self.peers.iter().map(|peer| peer.id).filter(|via| *via != to);
        let next_hop = candidates.find(|via| self.reaches_via(*via, to, now));
        next_hop.map_or(Route::Unreachable, Route::Via)
    }

    /// Additional next hops for a node that this node does not expect to be connected to, because
    /// it joined or was promoted while this node was down. Returns all connected nodes, since any
    /// of them may also lack the route or not know the destination. Round-robin does not work:
    /// responses to heartbeats and to the appends that they trigger alternate in a fixed pattern,
    /// so one kind could miss the only working route forever.
    pub(crate) fn routes_to_unknown(&self, to: NodeId) -> impl Iterator<Item = NodeId> {
        let is_known = self.peer(to).is_some() || (self.is_voter && self.learners.contains(&to));
        self.connected.iter().copied().filter(move |id| !is_known && *id != to)
    }

    /// Whether `via` can forward a frame from this node to `to`.
    fn reaches_via(&self, via: NodeId, to: NodeId, now: Moment) -> bool {
        let Some(via_row) = self.fresh_row(via, now) else { return false };
        let is_last_hop_up = match self.fresh_row(to, now) {
            Some(row) => row.reachable_peers.contains(&via),
            None => via_row.reachable_peers.contains(&to),
        };
        via_row.reachable_peers.contains(&self.me) && is_last_hop_up
    }

    fn fresh_row(&self, node: NodeId, now: Moment) -> Option<&KnownRow> {
        let row = self.peer(node)?.row.as_ref();
        row.filter(|row| now.since(row.updated_at) <= self.link_timeout * 2)
    }

    /// Whether this node may forward a frame from another member to another voter. `relayed` frames
    /// have used up their one hop.
    pub(crate) fn may_relay(&self, from: NodeId, to: NodeId, relayed: bool) -> bool {
        let from_member = self.peer(from).is_some() || self.learners.contains(&from);
        self.is_voter && !relayed && from != to && from_member && self.peer(to).is_some()
    }
}

impl Peer {
    /// The estimate falls at once and rises slowly: it measures the distance, not a stall.
    fn record_round_trip(&mut self, sample: Duration) {
        self.round_trip = sample.min(self.round_trip + ROUND_TRIP_STEP);
    }

    /// Whether a ping can be skipped: the link has had traffic in both directions within 1.5 ping intervals,
    /// and the last ping is recent. With a `BUSY_PING_RATIO` of 3, recent means 2.5 intervals, so two pings
    /// are skipped and the third is sent.
    fn is_busy(&self, ping_interval: Duration, now: Moment) -> bool {
        let within = |at: Option<Moment>, limit| at.is_some_and(|at| now.since(at) < limit);
        within(self.last_sent_at, ping_interval * 3 / 2)
            && within(self.last_heard_at, ping_interval * 3 / 2)
            && within(self.last_ping_at, ping_interval * (2 * BUSY_PING_RATIO - 1) / 2)
    }
}

#[cfg(test)]
mod tests;

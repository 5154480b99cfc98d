//! Tests with meshes connected by links that can be cut in either direction.

use super::*;
use std::collections::BTreeMap;

const MS: Duration = Duration::from_millis(1);

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("test ids are not zero")
}

/// Meshes on links without delay; pings are the only traffic.
struct Net {
    now: Moment,
    meshes: BTreeMap<NodeId, Mesh>,
    cut_links: BTreeSet<(u64, u64)>,
}

impl Net {
    fn new(count: u64) -> Self {
        let voters: Vec<NodeId> = (1..=count).map(id).collect();
        let mut meshes = BTreeMap::new();
        for voter in &voters {
            let mut mesh = Mesh::new(*voter, MS * 150, MS * 50);
            mesh.set_voters(&voters);
            meshes.insert(*voter, mesh);
        }
        Self { now: Moment::from_nanos(1_000_000_000), meshes, cut_links: BTreeSet::new() }
    }

    fn run(&mut self, millis: u32) {
        for _ in 0..millis {
            self.now = self.now + MS;
            let all: Vec<NodeId> = self.meshes.keys().copied().collect();
            for from in all {
                let mesh = self.meshes.get_mut(&from).expect("known");
                let due = mesh.next_deadline().is_some_and(|at| at <= self.now);
                let pings = mesh.pings_due(true, self.now);
                assert!(!due || !pings.is_empty(), "no pings at the reported deadline");
                for (to, rows) in pings {
                    let is_up = !self.cut_links.contains(&(from.get(), to.get()));
                    if let Some(mesh) = self.meshes.get_mut(&to).filter(|_| is_up) {
                        mesh.on_ping(from, &rows, self.now);
                    }
                }
            }
        }
    }

    fn route(&self, from: u64, to: u64) -> Route {
        self.meshes[&id(from)].route(id(to), self.now)
    }

    fn cut_both(&mut self, a: u64, b: u64) {
        self.cut_links.insert((a, b));
        self.cut_links.insert((b, a));
    }
}

#[test]
fn links_are_up_by_default() {
    let net = Net::new(3);
    assert_eq!(net.route(1, 2), Route::Direct);
    let mut net = Net::new(3);
    net.run(1_000);
    for (from, to) in [(1, 2), (2, 3), (3, 1)] {
        assert_eq!(net.route(from, to), Route::Direct);
    }
}

#[test]
fn cut_link_is_bypassed_after_timeout_until_it_heals() {
    let mut net = Net::new(3);
    net.run(1_000);
    net.cut_both(1, 2);
    // The last pings before the cut are up to one interval old.
    net.run(95);
    assert_eq!(net.route(1, 2), Route::Direct);
    net.run(75);
    assert_eq!(net.route(1, 2), Route::Via(id(3)));
    assert_eq!(net.route(2, 1), Route::Via(id(3)));
    assert_eq!(net.route(1, 3), Route::Direct);
    net.cut_links.clear();
    net.run(60);
    assert_eq!(net.route(1, 2), Route::Direct);
    assert_eq!(net.route(2, 1), Route::Direct);
}

#[test]
fn one_way_cut_affects_only_that_direction() {
    let mut net = Net::new(3);
    net.run(1_000);
    net.cut_links.insert((1, 2));
    net.run(170);
    // 2 no longer hears 1 and reports that on the reverse link, which is up.
    assert_eq!(net.route(1, 2), Route::Via(id(3)));
    assert_eq!(net.route(2, 1), Route::Direct);
    net.run(2_000);
    assert_eq!(net.route(1, 2), Route::Via(id(3)));
    assert_eq!(net.route(2, 1), Route::Direct);
}

#[test]
fn two_one_way_cuts_in_a_ring_leave_a_route() {
    // 1→2 and 2→3 are cut: 1 reaches 2 by 3, whose link to 2 is open; 2 reaches 3 by 1.
    let mut net = Net::new(3);
    net.run(1_000);
    net.cut_links.insert((1, 2));
    net.cut_links.insert((2, 3));
    net.run(400);
    assert_eq!(net.route(1, 2), Route::Via(id(3)));
    assert_eq!(net.route(2, 3), Route::Via(id(1)));
    assert_eq!(net.route(3, 1), Route::Direct);
}

#[test]
fn dead_node_is_unreachable_from_all_voters() {
    let mut net = Net::new(3);
    net.run(1_000);
    net.meshes.remove(&id(2));
    net.run(1_000);
    assert_eq!(net.route(1, 2), Route::Unreachable);
    assert_eq!(net.route(3, 2), Route::Unreachable);
    assert_eq!(net.route(1, 3), Route::Direct);
}

#[test]
fn node_with_no_inbound_links_still_sends_directly() {
    let mut net = Net::new(3);
    net.run(1_000);
    net.cut_links.insert((2, 1));
    net.cut_links.insert((3, 1));
    net.run(400);
    assert_eq!(net.route(2, 1), Route::Unreachable);
    // 1 cannot know, because it hears no voter. Its frames still arrive.
    assert_ne!(net.route(1, 2), Route::Via(id(3)));
}

#[test]
fn rows_of_a_restarted_node_are_accepted() {
    let mut net = Net::new(3);
    net.run(3_000);
    let voters: Vec<NodeId> = (1..=3).map(id).collect();
    let mut restarted = Mesh::new(id(2), MS * 150, MS * 50);
    restarted.set_voters(&voters);
    net.meshes.insert(id(2), restarted);
    net.run(200);
    net.cut_both(1, 2);
    net.run(200);
    assert_eq!(net.route(1, 2), Route::Via(id(3)));
}

#[test]
fn learners_are_reached_directly_and_relay_nothing() {
    let mut mesh = Mesh::new(id(1), MS * 150, MS * 50);
    mesh.set_voters(&[id(1), id(2), id(3)]);
    let later = Moment::from_nanos(10_000_000_000);
    assert_eq!(mesh.route(id(9), later), Route::Direct);
    assert!(mesh.may_relay(id(2), id(3), false));
    assert!(!mesh.may_relay(id(2), id(3), true));
    assert!(!mesh.may_relay(id(2), id(9), false));
    assert!(!mesh.may_relay(id(9), id(3), false));
    assert!(!mesh.may_relay(id(2), id(2), false));
    assert!(!mesh.may_relay(id(2), id(1), false));
    mesh.set_voters(&[id(2), id(3)]);
    assert!(!mesh.may_relay(id(2), id(3), false));
    assert_eq!(mesh.next_deadline(), None);
    assert_eq!(mesh.pings_due(true, later), Vec::new());
    let mut sole_voter = Mesh::new(id(1), MS * 150, MS * 50);
    sole_voter.set_voters(&[id(1)]);
    assert_eq!(sole_voter.next_deadline(), None);
}

#[test]
fn learner_frames_are_forwarded_to_voters() {
    let mut mesh = Mesh::new(id(1), MS * 150, MS * 50);
    mesh.set_members(&[id(1), id(2), id(3)], &[id(9)]);
    assert!(mesh.may_relay(id(9), id(3), false));
    assert!(!mesh.may_relay(id(9), id(3), true));
    assert!(!mesh.may_relay(id(3), id(9), false), "learners are reached directly");
    assert!(!mesh.may_relay(id(8), id(3), false), "the sender is not a member");
}

/// Regression (simulator 0.1, seeds 100357 and 100550): a node that was down while the current
/// quorum leader joined could not respond to it, and was never sent the missing entries.
#[test]
fn unknown_peer_is_routed_through_all_connected_nodes() {
    let mut mesh = Mesh::new(id(1), MS * 150, MS * 50);
    let now = Moment::from_nanos(1);
    assert_eq!(fallback_routes(&mesh, 7), [], "no node is connected");
    mesh.on_connected(id(7), now);
    assert_eq!(fallback_routes(&mesh, 7), [], "only the destination is connected");
    mesh.on_connected(id(2), now);
    mesh.on_connected(id(3), now);
    assert_eq!(fallback_routes(&mesh, 7), [id(2), id(3)]);
    mesh.on_disconnected(id(2));
    assert_eq!(fallback_routes(&mesh, 7), [id(3)]);
}

fn fallback_routes(mesh: &Mesh, to: u64) -> Vec<NodeId> {
    mesh.routes_to_unknown(id(to)).collect()
}

#[test]
fn only_learner_pairs_need_fallback_routes() {
    let mut mesh = Mesh::new(id(1), MS * 150, MS * 50);
    mesh.on_connected(id(2), Moment::from_nanos(1));
    mesh.set_members(&[id(2), id(3)], &[id(1), id(4)]);
    assert_eq!(fallback_routes(&mesh, 4), [id(2)], "two learners keep no connection");
    assert_eq!(fallback_routes(&mesh, 3), [], "a learner dials every voter");
    mesh.set_members(&[id(1), id(2)], &[id(4)]);
    assert_eq!(fallback_routes(&mesh, 4), [], "a voter dials every member");
}

#[test]
fn corrupt_rows_are_ignored() {
    let mut net = Net::new(3);
    net.run(500);
    let now = net.now;
    let mesh = net.meshes.get_mut(&id(1)).expect("known");
    let row = |node, version| ReachabilityRow {
        clock_ns: None,
        node: id(node),
        version,
        hears: Vec::new(),
        disk_latency_ms: 0,
        election_timeout_us: None,
    };
    let ping = |rows| ReachabilityTable(Arc::new(rows));
    mesh.on_ping(id(2), &ping(vec![row(1, u64::MAX), row(3, u64::MAX), row(7, 5)]), now);
    mesh.on_ping(id(8), &ping(vec![row(3, 1 << 40)]), now);
    net.run(500);
    assert_eq!(net.route(1, 3), Route::Direct);
    assert!(net.meshes[&id(1)].version < 1 << 30);
}

#[test]
fn busy_link_skips_pings_unless_a_row_changes() {
    let peers = [id(2), id(3)];
    let mut mesh = Mesh::new(id(1), MS * 150, MS * 50);
    mesh.set_voters(&[id(1), id(2), id(3)]);
    let mut now = Moment::from_nanos(1_000_000_000);
    let mut pings = BTreeMap::from(peers.map(|peer| (peer, 0)));
    let mut tick = |mesh: &mut Mesh, heard: &[NodeId]| {
        now = now + MS * 50;
        for peer in heard {
            mesh.on_sent(*peer, now);
            mesh.on_received(*peer, now);
        }
        let due = mesh.pings_due(true, now);
        due.iter().for_each(|(peer, _)| *pings.get_mut(peer).expect("a peer") += 1);
        due.len()
    };
    // Only node 2 has traffic. The link to node 3 soon times out, which is reported to both.
    let count: usize = (0..30).map(|_| tick(&mut mesh, &[id(2)])).sum();
    assert_eq!(pings[&id(3)], 30);
    assert!((10..=12).contains(&pings[&id(2)]), "{count} pings: {pings:?}");
    // Rows stay fresh at a peer that gets one ping in three.
    assert!(MS * 50 * BUSY_PING_RATIO <= MS * 150 * 2 - MS * 50);
}

#[test]
fn awake_node_pings_early_but_never_late() {
    let mut mesh = Mesh::new(id(1), MS * 150, MS * 50);
    mesh.set_voters(&[id(1), id(2), id(3)]);
    let start = Moment::from_nanos(1_000_000_000);
    assert_eq!(mesh.pings_due(true, start).len(), 2);
    // Another frame wakes the node.
    assert!(mesh.pings_due(true, start + MS * 37).is_empty());
    assert_eq!(mesh.next_deadline(), Some(start + MS * 50));
    assert_eq!(mesh.pings_due(true, start + MS * 38).len(), 2);
    assert_eq!(mesh.next_deadline(), Some(start + MS * 88));
    // Woken by urgent work, it does not ping early.
    assert!(mesh.pings_due(false, start + MS * 87).is_empty());
    assert_eq!(mesh.pings_due(false, start + MS * 88).len(), 2);
}

#[test]
fn last_heard_is_reported_only_on_voters() {
    let mut net = Net::new(3);
    net.run(1_000);
    net.meshes.remove(&id(2));
    net.run(200);
    let mesh = net.meshes.get_mut(&id(1)).expect("known");
    let idle: BTreeMap<_, _> =
        mesh.last_heard().map(|(peer, heard)| (peer, net.now.since(heard))).collect();
    assert!(idle[&id(2)] >= MS * 200 && idle[&id(3)] <= MS * 51, "{idle:?}");
    mesh.set_voters(&[id(2), id(3)]);
    assert_eq!(mesh.last_heard().count(), 0);
}

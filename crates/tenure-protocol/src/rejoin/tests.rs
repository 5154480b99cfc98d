//! Tests of the decision to join, for node `a` of the peers `a`, `b` and `c`.

use tenure_core::{
    NodeId,
    ledger::{Members, Versions},
};
use tenure_replica::{PeerStatus, RaftRole};

use super::{Decision::*, WaitReason::*, *};

const CLUSTER: ClusterId = ClusterId::new(1);
const FOUNDING: ClusterId = ClusterId::new(2);
const OTHER: ClusterId = ClusterId::new(3);

fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

fn node() -> EmptyNode {
    let peers = vec![name("b"), name("c")];
    let address = String::from("a:1");
    EmptyNode { name: name("a"), address, peers, cluster: CLUSTER, has_cluster_name: false }
}

/// The report of a healthy node that has lost contact with `a`.
fn report(node: &str) -> PeerReport {
    let members = Members::founding(["a", "b", "c"].map(|node| (name(node), format!("{node}:1"))));
    let [a, b] = [1, 2].map(|id| NodeId::new(id).unwrap());
    let lost = PeerStatus {
        id: a,
        reachable: false,
        matched: None,
        versions: None,
        snapshot: None,
        hears: None,
    };
    let status = Status {
        id: b,
        role: RaftRole::Follower,
        term: 2,
        leader: Some(b),
        committed: 9,
        applied: 9,
        last_index: 9,
        contact_age: Some(Duration::ZERO),
        election_timeout: None,
        longest_election_timeout: None,
        heartbeat: None,
        version: Versions::SUPPORTED.max,
        versions: Versions::SUPPORTED,
        peers: vec![lost],
    };
    let members = MemberView::all(&members);
    PeerReport {
        node: name(node),
        cluster: CLUSTER,
        replaces: Vec::new(),
        founding: Some(FOUNDING),
        members,
        status,
    }
}

fn both(change: impl Fn(&mut PeerReport)) -> [PeerReport; 2] {
    let mut reports = ["b", "c"].map(report);
    reports.iter_mut().for_each(change);
    reports
}

#[test]
fn both_peers_must_confirm_the_cluster_and_the_lost_member() {
    let decide = |change: fn(&mut PeerReport)| {
        let mut changed = report("c");
        change(&mut changed);
        node().decide(&[report("b"), changed])
    };
    assert_eq!(decide(|_| {}), Join(FOUNDING));
    assert_eq!(decide(|c| c.founding = None), Wait(NoQuorum));
    assert_eq!(decide(|c| c.founding = Some(OTHER)), Wait(TwoClusters));
    assert_eq!(decide(|c| c.node = name("b")), Wait(NoQuorum));
    assert_eq!(decide(|c| c.members[0].address.push('0')), Wait(NotListed));
    assert_eq!(decide(|c| c.members[0].name = name("d")), Wait(NotListed));
    assert_eq!(decide(|c| c.status.peers[0].reachable = true), Wait(StillRunning));
    assert_eq!(node().decide(&both(|peer| peer.status.contact_age = None)), Wait(NoQuorum));
}

#[test]
fn new_or_silent_peers_leave_bootstrap_alone() {
    assert_eq!(node().decide(&[]), Bootstrap);
    assert_eq!(node().decide(&both(|peer| peer.founding = None)), Bootstrap);
}

#[test]
fn majority_counts_the_node_itself_as_missing() {
    let node = EmptyNode { peers: ["b", "c", "d"].map(name).into(), ..node() };
    assert_eq!(node.decide(&["b", "c"].map(report)), Wait(NoQuorum));
    assert_eq!(node.decide(&["b", "c", "d"].map(report)), Join(FOUNDING));
}

#[test]
fn cluster_id_may_differ_unless_the_cluster_is_named() {
    let reports = both(|peer| peer.cluster = OTHER);
    assert_eq!(node().decide(&reports), Join(FOUNDING));
    assert_eq!(EmptyNode { has_cluster_name: true, ..node() }.decide(&reports), Wait(NotListed));
}

#[test]
fn recovered_cluster_is_joined_only_by_its_members() {
    let mut reports = both(|peer| (peer.cluster, peer.replaces) = (OTHER, vec![CLUSTER]));
    assert_eq!(EmptyNode { has_cluster_name: true, ..node() }.decide(&reports), Join(FOUNDING));
    reports[0].members.remove(0);
    assert_eq!(node().decide(&reports[..1]), Replaced(OTHER));
    // The recovered cluster may be a twin of the one that lists the node.
    reports[0].founding = Some(OTHER);
    assert_eq!(node().decide(&[reports[0].clone(), report("c")]), Wait(TwoClusters));
}

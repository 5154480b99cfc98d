//! Tests of nodes whose disks are slow.

use super::*;
use tenure_core::ledger::Outcome;

const HUNG: u32 = 1_000_000;

/// Node 1 leads the quorum.
fn with_slow_disks(nodes: &[u64], millis: u32) -> Cluster {
    let mut cluster =
        Cluster::with_settings(3, MS * 50, |_, config| Config { voters: 3, ..config });
    cluster.run(3000);
    cluster.slow_nodes = nodes.iter().copied().map(id).collect();
    cluster.fsync_latency = MS * millis;
    cluster
}

fn open_session(cluster: &mut Cluster, number: u32) -> SessionId {
    let session = SessionId { process: Incarnation::from_random(7), number };
    let open = Command::OpenSession { session, ttl: Ttl::DEFAULT, supersedes: None };
    cluster.write(1, WriteRequest::Command(open));
    session
}

#[test]
fn leader_hands_over_within_an_election_timeout() {
    for millis in [600, HUNG] {
        let mut cluster = with_slow_disks(&[1], millis);
        let session = open_session(&mut cluster, 1);
        let renewal = cluster.request(2, ReplicaRequest::Confirm(vec![session]));
        cluster.run(500);
        assert!(cluster.is_leader(2) && cluster.has_response(renewal), "{millis} ms");
        assert!(cluster.replicas[&id(1)].is_lagging());
    }
}

#[test]
fn leader_stays_unless_a_majority_is_faster() {
    for (slow_nodes, down) in [(&[1, 2, 3][..], None), (&[1, 2], None), (&[1], Some(id(3)))] {
        let mut cluster = with_slow_disks(slow_nodes, 1500);
        cluster.partitioned.extend(down);
        for number in 1..20 {
            open_session(&mut cluster, number);
            cluster.run(400);
            assert!(cluster.is_leader(1), "{slow_nodes:?}");
            assert!(!cluster.replicas.values().any(Replica::is_lagging), "{slow_nodes:?}");
        }
    }
}

#[test]
fn node_that_cannot_respond_keeps_no_session_open() {
    let mut cluster = with_slow_disks(&[3], HUNG);
    let sessions = [2, 3].map(|node| (node, open_session(&mut cluster, node)));
    for _ in 0..22 {
        for (node, session) in sessions {
            cluster.request(node.into(), ReplicaRequest::Confirm(vec![session]));
        }
        cluster.run(500);
    }
    let ledger = cluster.replicas[&id(1)].ledger();
    assert_eq!(sessions.map(|(_, session)| ledger.session(session).is_some()), [true, false]);
}

#[test]
fn stopping_leader_passes_over_a_slow_voter_that_has_caught_up() {
    let mut cluster = with_slow_disks(&[2], 600);
    open_session(&mut cluster, 1);
    cluster.run(1000);
    cluster.input(id(1), Input::HandOver);
    cluster.run(100);
    assert!(cluster.is_leader(3));
}

#[test]
fn removal_does_not_count_on_a_hung_disk() {
    let mut cluster = with_slow_disks(&[3], HUNG);
    open_session(&mut cluster, 1);
    cluster.run(2000);
    cluster.write(1, WriteRequest::Member(MemberRequest::Remove { name: name(2) }));
    cluster.run(2000);
    let response = cluster.responses.last();
    assert!(
        matches!(response, Some((_, ReplicaResponse::Outcome(Outcome::Refused(_))))),
        "{response:?}"
    );
}

/// Regression: the fast voter began a new term before each vote of the slow one was durable.
#[test]
fn election_waits_for_a_slow_vote_that_it_needs() {
    for millis in [900, 1500, 3000] {
        let mut cluster = with_slow_disks(&[2], millis);
        cluster.partitioned.extend([id(1)]);
        cluster.run(2000 + 3 * millis);
        assert!(cluster.is_leader(2) || cluster.is_leader(3), "{millis} ms");
    }
}

//! Tests with two regular voters and a witness.

use super::*;

const WITNESS: u64 = 1;

fn two_and_a_witness() -> Cluster {
    let settings = |number, config| Config { voters: 3, witness: number == WITNESS, ..config };
    let mut cluster = Cluster::with(3, MS * 50, settings);
    cluster.run(3000);
    assert_eq!(cluster.replicas[&id(WITNESS)].voters.len(), 3);
    cluster
}

fn leader(cluster: &Cluster) -> Option<u64> {
    (1..=3).find(|number| !cluster.partitioned.contains(&id(*number)) && cluster.is_leader(*number))
}

#[test]
fn witness_transfers_leadership_and_votes_for_the_survivor() {
    // The witness bootstrapped the cluster and was its first leader.
    let mut cluster = two_and_a_witness();
    let first = leader(&cluster).expect("a leader");
    assert_ne!(first, WITNESS);
    cluster.partitioned.insert(id(first));
    cluster.run(3000);
    let second = leader(&cluster).expect("the other one leads with the vote of the witness");
    assert!(![first, WITNESS].contains(&second));
}

/// Regression: a witness kept the lost leader for an election timeout, and ignored pre-votes until
/// then.
#[test]
fn a_witness_votes_as_soon_as_it_sees_the_connection_break() {
    let mut cluster = two_and_a_witness();
    let first = leader(&cluster).expect("a leader");
    cluster.partitioned.insert(id(first));
    cluster.run(100);
    assert!(leader(&cluster).is_some_and(|second| ![first, WITNESS].contains(&second)));
}

#[test]
fn witness_with_a_longer_log_leads_until_the_other_voter_catches_up() {
    let mut cluster = two_and_a_witness();
    let first = leader(&cluster).expect("a leader");
    let second = if first == 2 { 3 } else { 2 };
    // Commit an entry that the other voter does not receive.
    cluster.drop_inbound.insert(id(second));
    let session = SessionId { process: Incarnation::from_random(7), number: 1 };
    let ttl = Ttl::new(Duration::from_secs(60)).expect("in range");
    let open = Command::OpenSession { session, ttl, supersedes: None };
    cluster.write(first, WriteRequest::Command(open));
    cluster.run(100);
    cluster.partitioned.insert(id(first));
    cluster.drop_inbound.clear();
    cluster.run(6000);
    assert_eq!(leader(&cluster), Some(second));
    assert!(cluster.replicas[&id(second)].ledger().session(session).is_some());
}

//! Two machines, and a third vote that does not lead.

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
    (1..=3).find(|number| !cluster.away.contains(&id(*number)) && cluster.leads(*number))
}

#[test]
fn a_witness_gives_the_lead_away_and_votes_for_whoever_is_left() {
    // The witness founded the cluster, and led it alone.
    let mut cluster = two_and_a_witness();
    let first = leader(&cluster).expect("a leader");
    assert_ne!(first, WITNESS);
    cluster.away.insert(id(first));
    cluster.run(3000);
    let second = leader(&cluster).expect("the other one leads with the vote of the witness");
    assert!(![first, WITNESS].contains(&second));
}

/// Regression: a witness believed in the lost leader for an election timeout, and answered nobody
/// until then.
#[test]
fn a_witness_votes_as_soon_as_it_sees_the_connection_break() {
    let mut cluster = two_and_a_witness();
    let first = leader(&cluster).expect("a leader");
    cluster.away.insert(id(first));
    cluster.run(100);
    assert!(leader(&cluster).is_some_and(|second| ![first, WITNESS].contains(&second)));
}

#[test]
fn only_a_witness_that_knows_more_leads_until_the_other_one_knows_it_too() {
    let mut cluster = two_and_a_witness();
    let first = leader(&cluster).expect("a leader");
    let second = if first == 2 { 3 } else { 2 };
    // Something is committed that the other one never hears of.
    cluster.deaf.insert(id(second));
    let session = SessionId { process: Incarnation::from_random(7), number: 1 };
    let ttl = Ttl::new(Duration::from_secs(60)).expect("in range");
    let open = Command::OpenSession { session, ttl, supersedes: None };
    cluster.wish(first, Wish::Command(open));
    cluster.run(100);
    cluster.away.insert(id(first));
    cluster.deaf.clear();
    cluster.run(6000);
    assert_eq!(leader(&cluster), Some(second));
    assert!(cluster.replicas[&id(second)].ledger().session(session).is_some());
}

//! Tests for removing nodes at an operator's request.

use super::*;
use tenure_core::ledger::Outcome;

fn three_voters(_: u64, config: Config) -> Config {
    Config { voters: 3, ..config }
}

fn three_node_cluster() -> Cluster {
    let cluster = Cluster::with_settings(3, MS * 50, three_voters);
    assert_eq!(voters(&cluster), [1, 2, 3]);
    cluster
}

fn voters(cluster: &Cluster) -> Vec<u64> {
    cluster.replicas[&id(1)].voters.iter().map(|id| id.get()).collect()
}

/// Sends a removal request to node 1 and returns the outcome.
fn remove(cluster: &mut Cluster, number: u64) -> Outcome {
    let before = cluster.responses.len();
    cluster.write(1, WriteRequest::Member(MemberRequest::Remove { name: name(number) }));
    cluster.run(2000);
    let Some((_, ReplicaResponse::Outcome(outcome))) = cluster.responses.get(before) else {
        panic!("{:?}", cluster.responses.get(before))
    };
    outcome.clone()
}

#[test]
fn removal_that_would_break_quorum_is_rejected() {
    // A node that has been down for long, and one that just went down.
    for downtime in [3000, 0] {
        let mut cluster = three_node_cluster();
        cluster.partitioned.insert(id(3));
        cluster.run(downtime);
        let Outcome::Refused(refusal) = remove(&mut cluster, 2) else { panic!("removed") };
        assert_eq!(
            refusal.to_string(),
            "without n2 there would be no quorum: of the 2 voters that remain, 2 are needed and \
             1 would respond. No response from n3: start it again, repair its disk, or remove it first (tenure \
             cluster remove)"
        );
        assert_eq!(voters(&cluster), [1, 2, 3]);
        assert_eq!(remove(&mut cluster, 3), Outcome::Member { id: id(3) });
        assert_eq!(remove(&mut cluster, 2), Outcome::Member { id: id(2) });
        assert_eq!(voters(&cluster), [1]);
        assert!(cluster.is_leader(1));
    }
}

#[test]
fn leader_removal_that_would_break_quorum_is_rejected() {
    let mut cluster = three_node_cluster();
    assert!(cluster.is_leader(1));
    cluster.partitioned.insert(id(3));
    assert!(matches!(remove(&mut cluster, 1), Outcome::Refused(_)));
    assert!(cluster.is_leader(1));
}

#[test]
fn removal_rejection_arrives_before_the_request_times_out() {
    let mut cluster = Cluster::with_settings(3, MS * 50, |_, config| Config {
        voters: 3,
        request_timeout: config.election_timeout,
        ..config
    });
    cluster.partitioned.insert(id(3));
    assert!(matches!(remove(&mut cluster, 2), Outcome::Refused(_)));
}

/// The node that got the request is the one removed, so its response is lost.
#[test]
fn removal_retried_at_another_node_returns_the_original_outcome() {
    let mut cluster = three_node_cluster();
    let request = RequestId { process: Incarnation::from_random(99), number: 1000 };
    let remove_request = || {
        ReplicaRequest::Write(
            request,
            WriteRequest::Member(MemberRequest::Remove { name: name(2) }),
        )
    };
    cluster.request(2, remove_request());
    cluster.run(1000);
    assert_eq!(voters(&cluster), [1, 3]);
    // The name is reused in the meantime. The retry must not remove the new node.
    let address = String::from("a:1");
    let directory = 4;
    let reused_name = name(2);
    let versions = Versions::SUPPORTED;
    cluster.change_members(MemberRequest::Add {
        name: reused_name,
        address,
        directory,
        zone: None,
        versions,
    });
    for at in [1, 3] {
        let number = cluster.request(at, remove_request());
        cluster.run(1000);
        let response =
            cluster.responses.iter().find(|(response_number, _)| *response_number == number);
        let outcome = Outcome::Member { id: id(2) };
        assert_eq!(response, Some(&(number, ReplicaResponse::Outcome(outcome))));
    }
    assert!(cluster.replicas[&id(1)].ledger().members().find(&name(2)).is_some());
}

/// Regression: a voter whose reboot took longer than `replace_after` was removed from the cluster.
#[test]
fn a_voter_that_was_replaced_comes_back_and_may_vote_again() {
    let replace = |_, config| Config { voters: 3, replace_after: Some(MS * 1000), ..config };
    let mut cluster = Cluster::with_settings(4, MS * 50, replace);
    assert_eq!(voters(&cluster), [1, 2, 3]);
    cluster.partitioned.insert(id(3));
    cluster.run(3000);
    assert_eq!(voters(&cluster), [1, 2, 4]);
    cluster.partitioned.clear();
    cluster.run(1000);
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert_eq!(revision(3), revision(1));
    cluster.partitioned.insert(id(2));
    cluster.run(3000);
    assert_eq!(voters(&cluster), [1, 3, 4]);
}

/// Regression: a node that lost its data could not reuse its name until its old member was removed
/// by hand.
#[test]
fn joining_node_replaces_member_of_same_name_only_if_it_is_down() {
    let mut cluster = three_node_cluster();
    let join_request = |directory| MemberRequest::Add {
        name: name(3),
        address: String::from("a:1"),
        directory,
        zone: None,
        versions: Versions::SUPPORTED,
    };
    let member_n3 = |cluster: &Cluster| {
        let (id, member) = cluster.replicas[&id(1)].ledger().members().find(&name(3)).expect("one");
        (id.get(), member.directory)
    };
    let before = member_n3(&cluster);
    cluster.change_members(join_request(33));
    cluster.run(2000);
    assert_eq!(member_n3(&cluster), before);
    let Some((_, ReplicaResponse::Outcome(Outcome::Refused(refusal)))) = cluster.responses.last()
    else {
        panic!("{:?}", cluster.responses.last())
    };
    assert!(refusal.to_string().contains("and is running"), "{refusal}");
    cluster.partitioned.insert(id(3));
    cluster.run(1000);
    cluster.change_members(join_request(34));
    cluster.run(2000);
    assert_eq!(member_n3(&cluster), (4, Some(34)));
    assert_eq!(
        cluster.responses.last().map(|entry| &entry.1),
        Some(&ReplicaResponse::Outcome(Outcome::Member { id: id(4) }))
    );
}

//! A refused membership change leaves the ledger and the Raft configuration as they were.

use super::{
    version::{add, outcome},
    *,
};
use tenure_core::ledger::{MemberChange, Outcome};

/// The request of a node with a new data directory.
fn join(number: u64, versions: Versions) -> WriteRequest {
    let (name, address, directory) = (name(number), String::from("a:2"), 100 + number);
    WriteRequest::Member(MemberRequest::Add { name, address, directory, zone: None, versions })
}

/// The voters 1 to 3, the learner 4 and the relay 5, at the latest cluster version.
fn cluster_with_every_role() -> Cluster {
    let settings = |_, config| Config { voters: 3, keepers: 4, ..config };
    let mut cluster = Cluster::with_settings(4, MS * 50, settings);
    cluster.run(3000);
    outcome(&mut cluster, 1, add(5, Versions::SUPPORTED));
    let members = cluster.replicas[&id(1)].ledger().members();
    let roles: Vec<_> = members.iter().map(|(_, member)| member.role).collect();
    assert_eq!(roles, [Role::Voter, Role::Voter, Role::Voter, Role::Learner, Role::Relay]);
    assert_eq!(members.version(), Versions::SUPPORTED.max);
    cluster
}

/// Regression: the member of the same name was removed before the joining node's version was
/// checked.
#[test]
fn refused_request_changes_nothing() {
    let (old, current) = (Versions::FIRST, Versions::SUPPORTED);
    let future = Versions { min: current.max + 1, max: current.max + 1 };
    let request = WriteRequest::Member;
    let remove = |number| request(MemberRequest::Remove { name: name(number) });
    let vote = |number, other: Option<u64>| {
        request(MemberRequest::Vote { name: name(number), instead_of: other.map(name) })
    };
    let entry = |change| WriteRequest::Command(Command::Member(change));
    let promote =
        |number, other| MemberChange::Promote { id: id(number), instead_of: Some(id(other)) };
    let addition = |number, name, role| {
        let address = String::from("a:2");
        MemberChange::Add { id: id(number), name, address, directory: 9, role, zone: None }
    };
    for (down, write, reason) in [
        (Some(3), join(3, old), "start a newer tenure"),
        (Some(3), join(3, future), "intermediate release"),
        (Some(4), join(4, old), "start a newer tenure"),
        (None, join(5, old), "start a newer tenure"),
        (None, join(6, old), "start a newer tenure"),
        (None, join(1, current), "and is running"),
        (None, join(3, current), "and is running"),
        (None, remove(9), "no node is named"),
        (Some(3), remove(2), "no quorum"),
        (Some(3), remove(1), "no quorum"),
        (None, vote(9, None), "no node is named"),
        (None, vote(2, None), "already a voter"),
        (None, vote(5, Some(9)), "no node is named"),
        (None, vote(5, Some(4)), "is not a voter"),
        (Some(4), vote(4, Some(3)), "not responding"),
        (None, request(MemberRequest::Promote { id: id(5) }), "must receive the log"),
        (None, request(MemberRequest::Enrol { id: id(9) }), "not a member"),
        // These are refused only when their log entry is applied.
        (None, entry(addition(6, name(2), Role::Relay)), "already a member"),
        (None, entry(addition(6, name(6), Role::Voter)), "must receive the log"),
        (None, entry(addition(5, name(6), Role::Learner)), "used before"),
        (None, entry(promote(5, 3)), "must receive the log"),
        (None, entry(promote(4, 5)), "does not vote"),
        (None, entry(promote(3, 3)), "its own place"),
        (None, entry(MemberChange::Demote { id: id(5) }), "does not vote"),
        (None, entry(MemberChange::Seen { id: id(2), directory: 9 }), "another data directory"),
        (None, entry(MemberChange::Raise { version: current.max, highest: 4 }), "has joined"),
    ] {
        let mut cluster = cluster_with_every_role();
        cluster.partitioned.extend(down.map(id));
        cluster.run(1000);
        let state = |cluster: &Cluster| {
            let replica = &cluster.replicas[&id(1)];
            let members = replica.ledger().members().clone();
            (members, replica.consensus.membership(), cluster.is_leader(1))
        };
        let (before, situation) = (state(&cluster), format!("{write:?}"));
        cluster.write(1, write);
        cluster.run(5000);
        let response = cluster.responses.last();
        let Some((_, ReplicaResponse::Outcome(Outcome::Refused(refusal)))) = response else {
            panic!("{situation}: {response:?}")
        };
        assert!(refusal.to_string().contains(reason), "{situation}: {refusal}");
        assert_eq!(state(&cluster), before, "{situation}");
    }
}

/// The first join waits behind the second one's removal, and no member blocks the upgrade meanwhile.
#[test]
fn version_is_not_raised_between_a_removal_and_its_join() {
    let mut cluster = Cluster::with_settings(5, MS * 50, |number, config| {
        let versions = if number == 1 { Versions::FIRST } else { Versions::SUPPORTED };
        Config { voters: 5, keepers: 5, versions, ..config }
    });
    cluster.request(1, ReplicaRequest::TransferQuorum(Some(id(2))));
    cluster.run(3000);
    cluster.partitioned.extend([id(1), id(5)]);
    cluster.link_latency = MS * 5;
    let before = cluster.responses.len();
    cluster.write(2, join(1, Versions::FIRST));
    cluster.write(2, join(5, Versions::SUPPORTED));
    for _ in 0..2000 {
        cluster.run(1);
        let now = cluster.time();
        cluster.replicas.get_mut(&id(2)).expect("it runs").raise_version(now);
    }
    let responses: Vec<_> = cluster.responses[before..].iter().map(|(_, it)| it.clone()).collect();
    let joined = [6, 7].map(|number| ReplicaResponse::Outcome(Outcome::Member { id: id(number) }));
    assert_eq!(responses, joined);
}

#[test]
fn join_is_not_refused_once_the_removal_of_a_relay_is_proposed() {
    let mut cluster = cluster_with_every_role();
    cluster.link_latency = MS * 20;
    cluster.write(1, join(5, Versions::SUPPORTED));
    // The removal is proposed at the first heartbeat after three seconds, and needs a round trip.
    cluster.run(2999);
    let disk = |cluster: &Cluster| format!("{:?}", cluster.disks[&id(1)]);
    let before = disk(&cluster);
    while disk(&cluster) == before {
        cluster.run(1);
    }
    let now = cluster.time();
    cluster.replicas.get_mut(&id(1)).expect("it runs").on_members(BTreeSet::from([id(5)]), now);
    cluster.input(id(1), Input::Tick);
    cluster.run(1000);
    let response = cluster.responses.last().map(|(_, response)| response);
    assert_eq!(response, Some(&ReplicaResponse::Outcome(Outcome::Member { id: id(6) })));
}

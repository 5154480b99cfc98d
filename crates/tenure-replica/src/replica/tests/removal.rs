//! Nodes leave for good, by an operator's word.

use super::*;
use tenure_core::ledger::Outcome;

fn plain(_: u64, config: Config) -> Config {
    Config { voters: 3, ..config }
}

fn three() -> Cluster {
    let cluster = Cluster::with(3, MS * 50, plain);
    assert_eq!(voters(&cluster), [1, 2, 3]);
    cluster
}

fn voters(cluster: &Cluster) -> Vec<u64> {
    cluster.replicas[&id(1)].voters.iter().map(|id| id.get()).collect()
}

/// Asks node 1 to remove a node, and gives what it is answered.
fn remove(cluster: &mut Cluster, number: u64) -> Outcome {
    let before = cluster.answers.len();
    cluster.wish(1, Wish::Member(MemberWish::Remove { name: name(number) }));
    cluster.run(2000);
    let Some((_, Answer::Outcome(outcome))) = cluster.answers.get(before) else {
        panic!("{:?}", cluster.answers.get(before))
    };
    outcome.clone()
}

#[test]
fn nobody_is_removed_whom_a_quorum_needs() {
    // Dead for long, and dead since this very moment.
    for silence in [3000, 0] {
        let mut cluster = three();
        cluster.away.insert(id(3));
        cluster.run(silence);
        let Outcome::Refused(refusal) = remove(&mut cluster, 2) else { panic!("removed") };
        assert_eq!(
            refusal.to_string(),
            "without n2 there would be no quorum: of the 2 voters that remain, 2 are needed and \
             1 would answer. Nothing is heard from n3: start it again, or remove it first (tenure \
             cluster remove)"
        );
        assert_eq!(voters(&cluster), [1, 2, 3]);
        assert_eq!(remove(&mut cluster, 3), Outcome::Member { id: id(3) });
        assert_eq!(remove(&mut cluster, 2), Outcome::Member { id: id(2) });
        assert_eq!(voters(&cluster), [1]);
        assert!(cluster.leads(1));
    }
}

#[test]
fn the_quorums_leader_does_not_leave_without_a_quorum_either() {
    let mut cluster = three();
    assert!(cluster.leads(1));
    cluster.away.insert(id(3));
    assert!(matches!(remove(&mut cluster, 1), Outcome::Refused(_)));
    assert!(cluster.leads(1));
}

#[test]
fn whoever_asks_hears_why_not_however_long_the_proof_of_life_takes() {
    let mut cluster = Cluster::with(3, MS * 50, |_, config| Config {
        voters: 3,
        patience: config.election_timeout,
        ..config
    });
    cluster.away.insert(id(3));
    assert!(matches!(remove(&mut cluster, 2), Outcome::Refused(_)));
}

/// The node that was asked is the one that went, and its answer with it.
#[test]
fn a_removal_that_is_asked_for_again_elsewhere_has_its_first_outcome() {
    let mut cluster = three();
    let request = RequestId { process: Incarnation::from_random(99), number: 1000 };
    let ask = || Ask::Wish(request, Wish::Member(MemberWish::Remove { name: name(2) }));
    cluster.ask(2, ask());
    cluster.run(1000);
    assert_eq!(voters(&cluster), [1, 3]);
    // The name is used again meanwhile; that node is not meant.
    let (address, directory) = (String::from("a:1"), 4);
    let (same, speaks) = (name(2), Versions::HERE);
    cluster.change(MemberWish::Add { name: same, address, directory, zone: None, speaks });
    for at in [1, 3] {
        let number = cluster.ask(at, ask());
        cluster.run(1000);
        let answer = cluster.answers.iter().find(|(known, _)| *known == number);
        let outcome = Outcome::Member { id: id(2) };
        assert_eq!(answer, Some(&(number, Answer::Outcome(outcome))));
    }
    assert!(cluster.replicas[&id(1)].ledger().members().find(&name(2)).is_some());
}

/// A reboot of its host took longer than that, and it was out of the cluster.
#[test]
fn a_voter_that_was_replaced_comes_back_and_may_vote_again() {
    let replace = |_, config| Config { voters: 3, replace_after: Some(MS * 1000), ..config };
    let mut cluster = Cluster::with(4, MS * 50, replace);
    assert_eq!(voters(&cluster), [1, 2, 3]);
    cluster.away.insert(id(3));
    cluster.run(3000);
    assert_eq!(voters(&cluster), [1, 2, 4]);
    cluster.away.clear();
    cluster.run(1000);
    let revision = |number| cluster.replicas[&id(number)].ledger().revision();
    assert_eq!(revision(3), revision(1));
    cluster.away.insert(id(2));
    cluster.run(3000);
    assert_eq!(voters(&cluster), [1, 3, 4]);
}

/// Regression: the name of a node that had lost its data was taken until somebody removed the
/// member that it had been.
#[test]
fn a_node_that_lost_its_data_takes_its_own_place_and_nobody_elses() {
    let mut cluster = three();
    let joins = |directory| MemberWish::Add {
        name: name(3),
        address: String::from("a:1"),
        directory,
        zone: None,
        speaks: Versions::HERE,
    };
    let known = |cluster: &Cluster| {
        let (id, member) = cluster.replicas[&id(1)].ledger().members().find(&name(3)).expect("one");
        (id.get(), member.directory)
    };
    let before = known(&cluster);
    cluster.change(joins(33));
    cluster.run(2000);
    assert_eq!(known(&cluster), before);
    let Some((_, Answer::Outcome(Outcome::Refused(refusal)))) = cluster.answers.last() else {
        panic!("{:?}", cluster.answers.last())
    };
    assert!(refusal.to_string().contains("and it runs"), "{refusal}");
    cluster.away.insert(id(3));
    cluster.run(1000);
    cluster.change(joins(34));
    cluster.run(2000);
    assert_eq!(known(&cluster), (4, Some(34)));
    assert_eq!(
        cluster.answers.last().map(|it| &it.1),
        Some(&Answer::Outcome(Outcome::Member { id: id(4) }))
    );
}

//! Clusters whose nodes run programs of different versions.

use super::*;
use crate::{NamedWish, Presence};
use tenure_core::ledger::{MemberChange, Outcome, Refusal, records::Transaction};

/// Node 1 runs an older program.
fn mixed(number: u64, config: Config) -> Config {
    let speaks = if number == 1 { Versions::FIRST } else { Versions::HERE };
    Config { voters: 3, keepers: 3, speaks, ..config }
}

pub(super) fn outcome(cluster: &mut Cluster, at: u64, wish: Wish) -> Outcome {
    let before = cluster.answers.len();
    cluster.wish(at, wish);
    cluster.run(2000);
    let answers = &cluster.answers[before..];
    let [(_, Answer::Outcome(outcome))] = answers else { panic!("{answers:?}") };
    outcome.clone()
}

fn add(number: u64, speaks: Versions) -> Wish {
    let (name, address) = (name(number), String::from("a:1"));
    Wish::Member(MemberWish::Add { name, address, directory: number, zone: None, speaks })
}

#[test]
fn the_version_waits_for_every_node_and_is_never_given_up() {
    let mut cluster = Cluster::with(3, MS * 50, mixed);
    let versions = |cluster: &Cluster| -> Vec<u16> {
        cluster.replicas.values().map(|replica| replica.ledger().version()).collect()
    };
    assert_eq!(outcome(&mut cluster, 1, add(4, Versions::HERE)), Outcome::Member { id: id(4) });
    cluster.ask(1, Ask::TransferQuorum(Some(id(2))));
    cluster.run(10_000);
    assert!(cluster.leads(2));
    assert_eq!(versions(&cluster), [1, 1, 1], "node 1 cannot read more");
    let status = cluster.replicas[&id(2)].status(cluster.now);
    let speaks: Vec<_> = status.peers.iter().map(|peer| (peer.id.get(), peer.speaks)).collect();
    assert_eq!(speaks, [(1, None), (3, Some(Versions::HERE)), (4, None)]);

    // What the log must not hold yet is refused wherever it is asked for.
    let newer = || Wish::Command(Command::Member(MemberChange::Raise { version: 2, highest: 4 }));
    for at in [2, 3] {
        let refused = outcome(&mut cluster, at, newer());
        assert!(matches!(refused, Outcome::Refused(Refusal::Later { .. })), "{refused:?}");
    }

    // Without the older node, what holds the version back is a member that nobody has heard.
    let old = Wish::Member(MemberWish::Remove { name: name(1) });
    assert_eq!(outcome(&mut cluster, 2, old), Outcome::Member { id: id(1) });
    // The removed node's shell hears of the removal when the others refuse it.
    cluster.replicas.remove(&id(1));
    cluster.run(10_000);
    assert_eq!(versions(&cluster), [1, 1]);
    for (speaks, version) in [Versions::FIRST, Versions::HERE].map(|it| (it, it.most)) {
        let member = Presence { speaks, ..Presence::default() };
        cluster.give(id(3), Input::Members(BTreeMap::from([(id(4), member)])));
        cluster.run(3000);
        assert_eq!(versions(&cluster), [version, version]);
    }

    // From now on no older program gets in, and the log is not for one.
    let refused = outcome(&mut cluster, 3, add(5, Versions::FIRST));
    let Outcome::Refused(Refusal::Member { why }) = refused else { panic!("{refused:?}") };
    assert!(why.contains("n5 cannot join") && why.contains("start a newer tenure"), "{why}");
    assert_eq!(outcome(&mut cluster, 3, add(5, Versions::HERE)), Outcome::Member { id: id(5) });
}

#[test]
fn a_node_that_comes_back_with_an_older_program_is_told_and_changes_nothing() {
    let founding = Members::founding([(name(1), String::from("a:1"))]);
    let mut ledger = Ledger::new(founding);
    let raise = Command::Member(ledger.members().raise_to(2));
    ledger.apply(None, WallTime::default(), raise);
    let now = Now { moment: Moment::from_nanos(1), wall: WallTime::default() };
    let start = |speaks| {
        let config = Config { speaks, ..Config::new(id(1), 1) };
        Replica::start(config, Restored::default(), Some(ledger.clone()), 1, now)
    };
    let why = start(Versions::FIRST).expect_err("an older program").to_string();
    assert!(why.contains("up to 1") && why.contains("has version 2"), "{why}");
    assert!(start(Versions::HERE).is_ok());
    // The released program knows nothing of versions, but refuses a first byte that it does not
    // know.
    let mut replica = start(Versions::HERE).expect("this program");
    let persisted = std::iter::from_fn(|| replica.poll()).find_map(|output| match output {
        Output::Persist(unit) => unit.snapshot,
        _ => None,
    });
    assert_eq!(persisted.expect("the founding state").data[0], 2);
}

/// A frame from this node to another one.
fn frame(from: u64, to: u64, body: PeerBody) -> Input {
    let (link, to) = (id(from), id(to));
    let (relayed, contact_ms, committed, founder) = (false, None, None, None);
    let frame = PeerFrame {
        from: link,
        to,
        relayed,
        contact_ms,
        committed,
        founder,
        checkpoint: None,
        body,
    };
    Input::Peer { link, frame }
}

/// After a restart a node leads, and has not applied yet that the version was raised. What the node
/// before it had taken and carried out was refused when it was asked for again.
#[test]
fn a_node_that_is_behind_does_not_say_that_the_version_is_too_low() {
    let founding = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let (mut disk, mut moment) = (Restored::default(), Moment::from_nanos(1_000_000_000));
    let now = |moment| Now { moment, wall: WallTime::default() };
    let start = |disk: &Restored, moment| {
        let (config, disk) = (Config::new(id(1), 1), disk.clone());
        Replica::start(config, disk, Some(founding.clone()), 1, now(moment)).expect("its own disk")
    };
    let mut replica = start(&disk, moment);
    while replica.ledger().version() == 1 {
        write_all(&mut replica, &mut disk, moment);
        moment = moment + MS * 20;
        replica.handle(Input::Tick, now(moment));
    }
    write_all(&mut replica, &mut disk, moment);

    let mut replica = start(&disk, moment);
    lead_behind_a_slow_disk(&mut replica, &mut moment);
    let leader = replica.status(moment).leader;
    assert_eq!((leader, replica.ledger().version()), (Some(id(1)), 1), "it leads, and is behind");
    while replica.poll().is_some() {}
    let request = RequestId { process: Incarnation::from_random(99), number: 1 };
    let wish = Wish::Command(Command::Transact(Transaction::default()));
    let ask = Ask::Wish(request, wish.clone());
    replica.handle(Input::Asked { client: 1, number: 1, ask }, now(moment));
    let named = NamedWish { request, at: WallTime::default(), wish };
    replica.handle(frame(2, 1, PeerBody::Wishes(vec![named])), now(moment));
    let told = |output: &Output| matches!(output, Output::Reply { .. } | Output::Send { .. });
    let said: Vec<_> = std::iter::from_fn(|| replica.poll()).filter(told).collect();
    let [Output::Reply { answer: Answer::Unavailable { .. }, .. }] = &said[..] else {
        panic!("{said:?}")
    };
}

/// A node that led the quorum until now knows nothing of what the present leader has carried out.
#[test]
fn only_the_present_quorum_leader_declines_a_wish() {
    let mut cluster = Cluster::new(3, MS * 50);
    // Node 2 hears no answer but those that the test gives it.
    cluster.deaf.insert(id(2));
    let request = RequestId { process: Incarnation::from_random(98), number: 1 };
    let wish = Wish::Member(MemberWish::Remove { name: name(9) });
    let asked = cluster.ask(2, Ask::Wish(request, wish));
    for (from, counts) in [(3, false), (1, true)] {
        let refusal = Refusal::Member { why: String::from("no node is named n9") };
        cluster.give(id(2), frame(from, 2, PeerBody::Declined { request, refusal }));
        cluster.deliver();
        assert_eq!(cluster.answered(asked), counts, "from node {from}");
    }
}

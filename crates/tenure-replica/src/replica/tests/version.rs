//! Tests for mixed-version clusters.

use super::*;
use crate::{ForwardedWrite, NodeInfo};
use tenure_core::ledger::{MemberChange, Outcome, Refusal, records::Transaction};

/// Node 1 runs an older build.
fn mixed_versions(number: u64, config: Config) -> Config {
    let versions = if number == 1 { Versions::FIRST } else { Versions::SUPPORTED };
    Config { voters: 3, keepers: 3, versions, ..config }
}

pub(super) fn outcome(cluster: &mut Cluster, at: u64, write: WriteRequest) -> Outcome {
    let before = cluster.responses.len();
    cluster.write(at, write);
    cluster.run(2000);
    let responses = &cluster.responses[before..];
    let [(_, ReplicaResponse::Outcome(outcome))] = responses else { panic!("{responses:?}") };
    outcome.clone()
}

pub(super) fn add(number: u64, versions: Versions) -> WriteRequest {
    let name = name(number);
    let address = String::from("a:1");
    WriteRequest::Member(MemberRequest::Add {
        name,
        address,
        directory: number,
        zone: None,
        versions,
    })
}

#[test]
fn version_is_raised_only_when_all_nodes_support_it_and_never_lowered() {
    let mut cluster = Cluster::with_settings(3, MS * 50, mixed_versions);
    let cluster_versions = |cluster: &Cluster| -> Vec<u16> {
        cluster.replicas.values().map(|replica| replica.ledger().version()).collect()
    };
    assert_eq!(
        outcome(&mut cluster, 1, add(4, Versions::SUPPORTED)),
        Outcome::Member { id: id(4) }
    );
    cluster.request(1, ReplicaRequest::TransferQuorum(Some(id(2))));
    cluster.run(10_000);
    assert!(cluster.is_leader(2));
    assert_eq!(cluster_versions(&cluster), [1, 1, 1], "node 1 cannot read more");
    let status = cluster.replicas[&id(2)].status(cluster.now);
    let versions: Vec<_> = status.peers.iter().map(|peer| (peer.id.get(), peer.versions)).collect();
    assert_eq!(versions, [(1, None), (3, Some(Versions::SUPPORTED)), (4, None)]);

    // Every node rejects a command that needs a newer cluster version.
    let newer_command =
        || WriteRequest::Command(Command::Member(MemberChange::Raise { version: 2, highest: 4 }));
    for at in [2, 3] {
        let refused = outcome(&mut cluster, at, newer_command());
        assert!(matches!(refused, Outcome::Refused(Refusal::Later { .. })), "{refused:?}");
    }

    // With the older node gone, a member that has never reported still blocks the upgrade.
    let remove_old_node = WriteRequest::Member(MemberRequest::Remove { name: name(1) });
    assert_eq!(outcome(&mut cluster, 2, remove_old_node), Outcome::Member { id: id(1) });
    // The removed node's shell learns of the removal when the others reject it.
    cluster.replicas.remove(&id(1));
    cluster.run(10_000);
    assert_eq!(cluster_versions(&cluster), [1, 1]);
    for (versions, version) in
        [Versions::FIRST, Versions::SUPPORTED].map(|supported| (supported, supported.max))
    {
        let member = NodeInfo { versions, ..NodeInfo::default() };
        cluster.input(id(3), Input::Members(BTreeMap::from([(id(4), member)])));
        cluster.run(3000);
        assert_eq!(cluster_versions(&cluster), [version, version]);
    }

    // From now on older builds cannot join.
    let refused = outcome(&mut cluster, 3, add(5, Versions::FIRST));
    let Outcome::Refused(Refusal::Member { why: reason }) = refused else { panic!("{refused:?}") };
    assert!(
        reason.contains("n5 cannot join") && reason.contains("start a newer tenure"),
        "{reason}"
    );
    assert_eq!(
        outcome(&mut cluster, 3, add(5, Versions::SUPPORTED)),
        Outcome::Member { id: id(5) }
    );
}

#[test]
fn restart_with_an_older_build_fails_with_a_clear_error() {
    let founding = Members::founding([(name(1), String::from("a:1"))]);
    let mut ledger = Ledger::new(founding);
    let raise = Command::Member(ledger.members().raise_to(2));
    ledger.apply(None, WallTime::default(), raise);
    let now = Now { moment: Moment::from_nanos(1), wall: WallTime::default() };
    let start = |versions| {
        let config = Config { versions, ..Config::new(id(1), 1) };
        Replica::start(config, Restored::default(), Some(ledger.clone()), 1, now)
    };
    let reason = start(Versions::FIRST).expect_err("an older program").to_string();
    assert!(reason.contains("up to 1") && reason.contains("has version 2"), "{reason}");
    assert!(start(Versions::SUPPORTED).is_ok());
    // The released build does not know about cluster versions, but rejects an unknown first byte.
    let mut replica = start(Versions::SUPPORTED).expect("this program");
    let persisted = std::iter::from_fn(|| replica.poll()).find_map(|output| match output {
        Output::Persist(batch) => batch.snapshot,
        _ => None,
    });
    assert_eq!(persisted.expect("the founding state").data[0], 2);
}

/// A frame from this node to another one.
fn frame(from: u64, to: u64, body: PeerBody) -> Input {
    let link = id(from);
    let to = id(to);
    let relayed = false;
    let contact_ms = None;
    let committed = None;
    let founder = None;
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

/// Regression: after a restart, a leader had not yet applied the version raise, and rejected the
/// retry of a write that its predecessor had already applied.
#[test]
fn lagging_node_does_not_reject_writes_for_their_version() {
    let founding = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let mut disk = Restored::default();
    let mut moment = Moment::from_nanos(1_000_000_000);
    let now = |moment| Now { moment, wall: WallTime::default() };
    let start = |disk: &Restored, moment| {
        let config = Config::new(id(1), 1);
        let disk = disk.clone();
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
    lead_with_stalled_disk(&mut replica, &mut moment);
    let leader = replica.status(moment).leader;
    assert_eq!(
        (leader, replica.ledger().version()),
        (Some(id(1)), 1),
        "leads, but has not applied the raise"
    );
    while replica.poll().is_some() {}
    let request = RequestId { process: Incarnation::from_random(99), number: 1 };
    let write = WriteRequest::Command(Command::Transact(Transaction::default()));
    let ask = ReplicaRequest::Write(request, write.clone());
    replica.handle(Input::Asked { client: 1, number: 1, ask }, now(moment));
    let forwarded = ForwardedWrite { request, at: WallTime::default(), write };
    replica.handle(frame(2, 1, PeerBody::Writes(vec![forwarded])), now(moment));
    let is_message = |output: &Output| matches!(output, Output::Reply { .. } | Output::Send { .. });
    let messages: Vec<_> = std::iter::from_fn(|| replica.poll()).filter(is_message).collect();
    let [Output::Reply { answer: ReplicaResponse::Unavailable { .. }, .. }] = &messages[..] else {
        panic!("{messages:?}")
    };
}

/// A former leader does not know what the current leader has applied.
#[test]
fn only_the_current_leader_can_decline_a_write() {
    let mut cluster = Cluster::new(3, MS * 50);
    // Node 2 only receives the responses that the test injects.
    cluster.drop_inbound.insert(id(2));
    let request = RequestId { process: Incarnation::from_random(98), number: 1 };
    let write = WriteRequest::Member(MemberRequest::Remove { name: name(9) });
    let number = cluster.request(2, ReplicaRequest::Write(request, write));
    for (from, is_accepted) in [(3, false), (1, true)] {
        let refusal = Refusal::Member { why: String::from("no node is named n9") };
        cluster.input(id(2), frame(from, 2, PeerBody::Declined { request, refusal }));
        cluster.deliver();
        assert_eq!(cluster.has_response(number), is_accepted, "from node {from}");
    }
}

//! Tests for when, in which order and at which rate the quorum leader closes sessions.

use super::*;
use crate::{Proposal, decode};
use tenure_core::{CandidateId, ElectionName, Value, ledger::Precedence};

/// The commands that a single voter with this initial state proposes within two seconds.
fn proposed_commands(ledger: Ledger) -> Vec<Command> {
    let mut moment = Moment::from_nanos(1_000_000_000);
    let now = |moment| Now { moment, wall: WallTime::default() };
    let config = Config::new(id(1), 1);
    let replica = Replica::start(config, Restored::default(), Some(ledger), 1, now(moment));
    let mut replica = replica.expect("an empty disk");
    let mut commands = Vec::new();
    for _ in 0..100 {
        while let Some(output) = replica.poll() {
            let Output::Persist(batch) = output else { continue };
            let proposals = batch.entries.iter().map(|entry| decode::<Proposal>(&entry.data));
            commands.extend(proposals.flatten().map(|proposal| proposal.command));
            replica.handle(Input::Persisted(batch.number), now(moment));
        }
        moment = moment + MS * 20;
        replica.handle(Input::Tick, now(moment));
    }
    commands
}

/// Regression: a new quorum leader starts both timers at the same time. If it finished the eviction
/// and failed before closing the lease, the next leader renewed the lease. The evicted holder only
/// sees renewals, so it kept acting as leader.
#[test]
fn evicted_lease_loses_its_tenure_only_by_expiring() {
    let mut ledger = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let election = ElectionName::new("x").expect("a name of letters");
    let candidate = CandidateId::new("c").expect("a name of letters");
    let session = SessionId::lease(7);
    let ttl = Ttl::try_from(100).expect("a ttl in range");
    let value = Value::default();
    let precedence = Precedence::default();
    for command in [
        Command::Member(ledger.members().raise_to(2)),
        Command::OpenSession { session, ttl, supersedes: None },
        Command::Campaign { session, election: election.clone(), candidate, value, precedence },
        Command::Evict { election, if_token: None, ban: None },
    ] {
        ledger.apply(None, WallTime::default(), command);
    }
    let mut commands = proposed_commands(ledger);
    commands.retain(|command| {
        matches!(command, Command::CloseSession { .. } | Command::FinishEviction { .. })
    });
    let [Command::CloseSession { .. }] = &commands[..] else { panic!("{commands:?}") };
}

/// Regression: all sessions of a dead process were closed at once. The successor's renewals were
/// only acknowledged after the last election was reassigned, which for 200 000 elections took
/// longer than its lease.
#[test]
fn renewal_does_not_wait_for_all_sessions_of_a_dead_process() {
    let mut ledger = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let [dead, alive] = [1, 2].map(Incarnation::from_random);
    let ttl = Ttl::try_from(60_000).expect("a ttl in range");
    let renewed = SessionId { process: alive, number: 1 };
    let dead_sessions = (1..=100).map(|number| SessionId { process: dead, number });
    for session in dead_sessions.chain([renewed]) {
        let open = Command::OpenSession { session, ttl, supersedes: None };
        ledger.apply(None, WallTime::default(), open);
        for number in 0..5 {
            let election = ElectionName::new(format!("{session}-{number}")).expect("a short name");
            let candidate = CandidateId::new("c").expect("a name of letters");
            let value = Value::default();
            let precedence = Precedence::default();
            let campaign = Command::Campaign { session, election, candidate, value, precedence };
            ledger.apply(None, WallTime::default(), campaign);
        }
    }

    let mut moment = Moment::from_nanos(1_000_000_000);
    let now = |moment| Now { moment, wall: WallTime::default() };
    let config = Config { changes_at_once: 10, ..Config::new(id(1), 1) };
    let replica = Replica::start(config, Restored::default(), Some(ledger), 1, now(moment));
    let mut replica = replica.expect("an empty disk");
    let mut has_response = false;
    let mut drain = |replica: &mut Replica, moment| {
        while let Some(output) = replica.poll() {
            has_response |= matches!(output, Output::Reply { .. });
            if let Output::Persist(batch) = output {
                replica.handle(Input::Persisted(batch.number), now(moment));
            }
        }
        has_response
    };
    for _ in 0..10 {
        drain(&mut replica, moment);
        moment = moment + MS * 20;
        replica.handle(Input::Tick, now(moment));
    }
    replica.handle(Input::Died { process: dead, observed: WallTime::default() }, now(moment));
    let ask = ReplicaRequest::Confirm(vec![renewed]);
    replica.handle(Input::Asked { client: 1, number: 1, ask }, now(moment));
    let open = |replica: &Replica| replica.ledger().sessions_of(dead).count();
    while !drain(&mut replica, moment) {
        moment = moment + MS;
        replica.handle(Input::Tick, now(moment));
    }
    assert!((1..100).contains(&open(&replica)), "{} are open", open(&replica));
    for _ in 0..1000 {
        drain(&mut replica, moment);
        moment = moment + MS;
        replica.handle(Input::Tick, now(moment));
    }
    assert_eq!(open(&replica), 0);
}

/// Regression: a session's close was queued behind those of a dead process. When proposals failed
/// during a leadership transfer, the session counted as open again. A renewal that had arrived
/// while it was closing was acknowledged, and the session was closed before that renewal expired.
#[test]
fn session_queued_for_close_is_not_renewed_during_leadership_transfer() {
    let settings = |_, config| Config { voters: 3, changes_at_once: 1, ..config };
    let mut cluster = Cluster::with_settings(3, MS * 50, settings);
    cluster.run(5000);
    let leader = (1..=3).find(|number| cluster.is_leader(*number)).expect("a leader");
    let ttl = |millis| Ttl::try_from(millis).expect("a ttl in range");
    let dead = Incarnation::from_random(1);
    for number in 1..=100 {
        let session = SessionId { process: dead, number };
        let open = Command::OpenSession { session, ttl: ttl(60_000), supersedes: None };
        cluster.write(leader, WriteRequest::Command(open));
    }
    cluster.run(500);
    let expiring_session = SessionId { process: Incarnation::from_random(2), number: 1 };
    let open = Command::OpenSession { session: expiring_session, ttl: ttl(1000), supersedes: None };
    cluster.write(leader, WriteRequest::Command(open));
    cluster.run(900);

    cluster.fsync_latency = MS * 50;
    cluster.input(id(leader), Input::Died { process: dead, observed: WallTime::default() });
    cluster.deliver();
    cluster.run(200);
    let is_open = |cluster: &Cluster| {
        let ledger = cluster.replicas[&id(leader)].ledger();
        (ledger.session(expiring_session).is_some(), ledger.sessions_of(dead).count())
    };
    let (is_still_open, open_dead_sessions) = is_open(&cluster);
    assert!(
        is_still_open && (9..100).contains(&open_dead_sessions),
        "its close is queued behind {open_dead_sessions} others"
    );
    let renewal = cluster.request(leader, ReplicaRequest::Confirm(vec![expiring_session]));
    // The transfer target receives nothing.
    let successor = (1..=3).find(|number| *number != leader).expect("there are three");
    cluster.drop_inbound.insert(id(successor));
    cluster.request(leader, ReplicaRequest::TransferQuorum(Some(id(successor))));
    while !cluster.has_response(renewal) {
        cluster.run(1);
    }
    let response = cluster.responses.iter().find(|(number, _)| *number == renewal);
    assert_eq!(
        response.map(|entry| &entry.1),
        Some(&ReplicaResponse::Confirmed { gone: vec![expiring_session] })
    );
    cluster.drop_inbound.clear();
    cluster.run(20_000);
    let open = cluster.replicas.values().map(|entry| entry.ledger().sessions().count());
    assert_eq!(open.collect::<Vec<_>>(), [0, 0, 0]);
}

/// Regression: failover from a lost host took one election longer if that host was the quorum
/// leader.
#[test]
fn quorum_leader_change_does_not_extend_leases() {
    let settings = |_, config| Config { voters: 3, ..config };
    let mut cluster = Cluster::with_settings(3, MS * 50, settings);
    cluster.run(5000);
    let leader = (1..=3).find(|number| cluster.is_leader(*number)).expect("a leader");
    let session = SessionId { process: Incarnation::from_random(1), number: 1 };
    let ttl = Ttl::try_from(4000).expect("a ttl in range");
    cluster.write(
        leader,
        WriteRequest::Command(Command::OpenSession { session, ttl, supersedes: None }),
    );
    cluster.run(100);
    // The quorum leader receives nothing, and eventually steps down.
    cluster.drop_inbound.insert(id(leader));
    while cluster.is_leader(leader) {
        cluster.run(1);
    }
    let stepped_down_at = cluster.now;
    let next = loop {
        cluster.run(1);
        if let Some(next) = (1..=3).find(|number| cluster.is_leader(*number)) {
            break next;
        }
    };
    assert!(
        cluster.now.since(stepped_down_at) > MS * 100,
        "the others wait for an election timeout"
    );
    while cluster.replicas[&id(next)].ledger().session(session).is_some() {
        cluster.run(1);
    }
    let lease_duration = cluster.now.since(stepped_down_at);
    assert!((MS * 3990..MS * 4100).contains(&lease_duration), "{lease_duration:?}");
}

/// The deposed leader is the only node that is both in the majority of the last renewal and in that
/// of the next election. It receives no leader's messages, so its own leadership must count.
#[test]
fn lease_renewed_by_a_deposed_leader_is_waited_out() {
    let mut cluster = Cluster::with_settings(3, MS * 50, |_, config| config);
    let session = SessionId { process: Incarnation::from_random(1), number: 1 };
    let ttl = Ttl::try_from(60_000).expect("a ttl in range");
    cluster
        .write(1, WriteRequest::Command(Command::OpenSession { session, ttl, supersedes: None }));
    cluster.partitioned.insert(id(2));
    cluster.run(3000);
    let valid_until = cluster.now + ttl.get();
    let renewal = cluster.request(1, ReplicaRequest::Confirm(vec![session]));
    cluster.run(100);
    assert!(cluster.responses.contains(&(renewal, ReplicaResponse::Confirmed { gone: vec![] })));

    cluster.partitioned.insert(id(3));
    cluster.run(2000);
    assert!(!cluster.is_leader(1));
    cluster.partitioned.remove(&id(2));
    cluster.run(3000);
    let left =
        cluster.replicas.values().find_map(|replica| replica.session_left(session, cluster.now));
    let expires_at = cluster.now + left.expect("a new quorum leader");
    assert!(expires_at >= valid_until, "{expires_at:?} is before {valid_until:?}");
}

//! In which order a quorum leader ends what runs out together, and how much of it at a time.

use super::*;
use crate::{Proposal, decode};
use tenure_core::{CandidateId, ElectionName, Value, ledger::Standing};

/// What a lone voter that begins with this state puts into the log within two seconds.
fn proposed(ledger: Ledger) -> Vec<Command> {
    let mut moment = Moment::from_nanos(1_000_000_000);
    let now = |moment| Now { moment, wall: WallTime::default() };
    let config = Config::new(id(1), 1);
    let replica = Replica::start(config, Restored::default(), Some(ledger), 1, now(moment));
    let mut replica = replica.expect("an empty disk");
    let mut commands = Vec::new();
    for _ in 0..100 {
        while let Some(output) = replica.poll() {
            let Output::Persist(unit) = output else { continue };
            let proposals = unit.entries.iter().map(|entry| decode::<Proposal>(&entry.data));
            commands.extend(proposals.flatten().map(|proposal| proposal.command));
            replica.handle(Input::Persisted(unit.number), now(moment));
        }
        moment = moment + MS * 20;
        replica.handle(Input::Tick, now(moment));
    }
    commands
}

/// A new quorum leader counts from one moment for both. If it let the next one lead and was gone
/// before it had ended the lease, the quorum leader after it renewed that. The evicted holder hears
/// of nothing else, and went on.
#[test]
fn a_lease_that_was_evicted_is_over_before_another_leads() {
    let mut ledger = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let election = ElectionName::new("x").expect("a name of letters");
    let candidate = CandidateId::new("c").expect("a name of letters");
    let (session, ttl) = (SessionId::lease(7), Ttl::try_from(100).expect("a ttl in range"));
    let (value, standing) = (Value::default(), Standing::default());
    for command in [
        Command::Member(ledger.members().raise_to(2)),
        Command::OpenSession { session, ttl, supersedes: None },
        Command::Campaign { session, election: election.clone(), candidate, value, standing },
        Command::Evict { election, if_token: None, ban: None },
    ] {
        ledger.apply(None, WallTime::default(), command);
    }
    let mut ends = proposed(ledger);
    ends.retain(|command| {
        matches!(command, Command::CloseSession { .. } | Command::FinishEviction { .. })
    });
    let [Command::CloseSession { .. }, Command::FinishEviction { .. }] = &ends[..] else {
        panic!("{ends:?}")
    };
}

/// All sessions of a dead process ended in the log at once. Whoever was to lead instead had its renewals answered when
/// the last election had changed hands, which for 200 000 took longer than its lease.
#[test]
fn a_renewal_does_not_wait_until_everything_that_a_dead_process_led_has_changed_hands() {
    let mut ledger = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let [dead, alive] = [1, 2].map(Incarnation::from_random);
    let ttl = Ttl::try_from(60_000).expect("a ttl in range");
    let renewed = SessionId { process: alive, number: 1 };
    let ended = (1..=100).map(|number| SessionId { process: dead, number });
    for session in ended.chain([renewed]) {
        let open = Command::OpenSession { session, ttl, supersedes: None };
        ledger.apply(None, WallTime::default(), open);
        for number in 0..5 {
            let election = ElectionName::new(format!("{session}-{number}")).expect("a short name");
            let candidate = CandidateId::new("c").expect("a name of letters");
            let (value, standing) = (Value::default(), Standing::default());
            let campaign = Command::Campaign { session, election, candidate, value, standing };
            ledger.apply(None, WallTime::default(), campaign);
        }
    }

    let mut moment = Moment::from_nanos(1_000_000_000);
    let now = |moment| Now { moment, wall: WallTime::default() };
    let config = Config { changes_at_once: 10, ..Config::new(id(1), 1) };
    let replica = Replica::start(config, Restored::default(), Some(ledger), 1, now(moment));
    let mut replica = replica.expect("an empty disk");
    let mut is_answered = false;
    let mut carry_out = |replica: &mut Replica, moment| {
        while let Some(output) = replica.poll() {
            is_answered |= matches!(output, Output::Reply { .. });
            if let Output::Persist(unit) = output {
                replica.handle(Input::Persisted(unit.number), now(moment));
            }
        }
        is_answered
    };
    for _ in 0..10 {
        carry_out(&mut replica, moment);
        moment = moment + MS * 20;
        replica.handle(Input::Tick, now(moment));
    }
    replica.handle(Input::Died { process: dead, observed: WallTime::default() }, now(moment));
    let ask = Ask::Confirm(vec![renewed]);
    replica.handle(Input::Asked { client: 1, number: 1, ask }, now(moment));
    let open = |replica: &Replica| replica.ledger().sessions_of(dead).count();
    while !carry_out(&mut replica, moment) {
        moment = moment + MS;
        replica.handle(Input::Tick, now(moment));
    }
    assert!((1..100).contains(&open(&replica)), "{} are open", open(&replica));
    for _ in 0..1000 {
        carry_out(&mut replica, moment);
        moment = moment + MS;
        replica.handle(Input::Tick, now(moment));
    }
    assert_eq!(open(&replica), 0);
}

/// Regression: a session's end waited behind those of a dead process. When the log took none, since
/// the quorum was being handed over, the session counted as open again: a renewal that had come
/// while it was ending was acknowledged, and the session ended before that renewal ran out.
#[test]
fn a_session_whose_end_waits_is_not_renewed_while_the_quorum_is_handed_over() {
    let settings = |_, config| Config { voters: 3, changes_at_once: 1, ..config };
    let mut cluster = Cluster::with(3, MS * 50, settings);
    cluster.run(5000);
    let leader = (1..=3).find(|number| cluster.leads(*number)).expect("one leads");
    let ttl = |millis| Ttl::try_from(millis).expect("a ttl in range");
    let dead = Incarnation::from_random(1);
    for number in 1..=100 {
        let session = SessionId { process: dead, number };
        let open = Command::OpenSession { session, ttl: ttl(60_000), supersedes: None };
        cluster.wish(leader, Wish::Command(open));
    }
    cluster.run(500);
    let late = SessionId { process: Incarnation::from_random(2), number: 1 };
    let open = Command::OpenSession { session: late, ttl: ttl(1000), supersedes: None };
    cluster.wish(leader, Wish::Command(open));
    cluster.run(900);

    cluster.flush = MS * 50;
    cluster.give(id(leader), Input::Died { process: dead, observed: WallTime::default() });
    cluster.deliver();
    cluster.run(200);
    let is_open = |cluster: &Cluster| {
        let ledger = cluster.replicas[&id(leader)].ledger();
        (ledger.session(late).is_some(), ledger.sessions_of(dead).count())
    };
    let (late_is_open, others) = is_open(&cluster);
    assert!(late_is_open && (9..100).contains(&others), "its end waits with {others} others");
    let renewal = cluster.ask(leader, Ask::Confirm(vec![late]));
    // The voter that is to take over hears nothing.
    let heir = (1..=3).find(|number| *number != leader).expect("there are three");
    cluster.deaf.insert(id(heir));
    cluster.ask(leader, Ask::TransferQuorum(Some(id(heir))));
    while !cluster.answered(renewal) {
        cluster.run(1);
    }
    let answer = cluster.answers.iter().find(|(number, _)| *number == renewal);
    assert_eq!(answer.map(|it| &it.1), Some(&Answer::Confirmed { gone: vec![late] }));
    cluster.deaf.clear();
    cluster.run(20_000);
    let open = cluster.replicas.values().map(|it| it.ledger().sessions().count());
    assert_eq!(open.collect::<Vec<_>>(), [0, 0, 0]);
}

/// Regression: a lost host was replaced later if it had led the quorum, by the time that the
/// election took.
#[test]
fn no_lease_lasts_longer_because_the_quorum_has_lost_its_leader() {
    let settings = |_, config| Config { voters: 3, ..config };
    let mut cluster = Cluster::with(3, MS * 50, settings);
    cluster.run(5000);
    let leader = (1..=3).find(|number| cluster.leads(*number)).expect("one leads");
    let session = SessionId { process: Incarnation::from_random(1), number: 1 };
    let ttl = Ttl::try_from(4000).expect("a ttl in range");
    cluster.wish(leader, Wish::Command(Command::OpenSession { session, ttl, supersedes: None }));
    cluster.run(100);
    // The quorum leader hears nobody, and gives up leading after a while.
    cluster.deaf.insert(id(leader));
    while cluster.leads(leader) {
        cluster.run(1);
    }
    let silent = cluster.now;
    let next = loop {
        cluster.run(1);
        if let Some(next) = (1..=3).find(|number| cluster.leads(*number)) {
            break next;
        }
    };
    assert!(cluster.now.since(silent) > MS * 100, "the others wait for an election timeout");
    while cluster.replicas[&id(next)].ledger().session(session).is_some() {
        cluster.run(1);
    }
    let lasted = cluster.now.since(silent);
    assert!((MS * 3990..MS * 4100).contains(&lasted), "{lasted:?}");
}

//! Tests of the ledger's limits, at their real values.

use std::time::Duration;

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Revision, SessionId, Token, Value, View, WallTime,
    ledger::{
        Command, HISTORY_LENGTH, Ledger, MAX_CANDIDATES, MAX_ELECTIONS, MAX_SESSIONS, Outcome,
        Precedence, Refusal, SessionEnd,
    },
    timing::Ttl,
};

fn session(process: u64, number: u32) -> SessionId {
    SessionId { process: Incarnation::from_random(process), number }
}

fn apply(ledger: &mut Ledger, command: Command) -> Outcome {
    ledger.apply(None, WallTime::default(), command).outcome
}

fn open(ledger: &mut Ledger, session: SessionId, supersedes: Option<SessionId>) -> Outcome {
    let ttl = Ttl::new(Duration::from_secs(1)).unwrap();
    apply(ledger, Command::OpenSession { session, ttl, supersedes })
}

fn election(name: impl Into<String>) -> ElectionName {
    ElectionName::new(name).unwrap()
}

fn campaign(ledger: &mut Ledger, session: SessionId, name: &ElectionName) -> Outcome {
    let candidate = CandidateId::new(format!("c{}", session.process.get())).unwrap();
    let value = Value::default();
    let precedence = Precedence::default();
    let election = name.clone();
    apply(ledger, Command::Campaign { session, election, candidate, value, precedence })
}

fn resign(ledger: &mut Ledger, session: SessionId, name: &ElectionName) -> Outcome {
    let token = ledger.election(name).and_then(|e| e.tenure()).map_or(Token::new(0), |t| t.token);
    apply(ledger, Command::Resign { session, election: name.clone(), token })
}

fn is_limit(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Refused(Refusal::Limit { .. }))
}

#[test]
fn full_ledger_rejects_new_sessions_but_allows_superseding() {
    let mut ledger = Ledger::default();
    for process in 0..MAX_SESSIONS as u64 {
        assert_eq!(open(&mut ledger, session(process, 1), None), Outcome::Done);
    }
    assert!(is_limit(&open(&mut ledger, session(1 << 40, 1), None)));
    // Superseding frees capacity only if the old session is open.
    assert!(is_limit(&open(&mut ledger, session(7, 3), Some(session(7, 2)))));
    assert_eq!(open(&mut ledger, session(7, 3), Some(session(7, 1))), Outcome::Done);
    let reason = SessionEnd::Closed;
    apply(&mut ledger, Command::CloseSession { session: session(8, 1), reason });
    assert_eq!(open(&mut ledger, session(1 << 40, 1), None), Outcome::Done);
}

/// Adding the candidates one by one takes seconds, so this builds the serialized state directly.
#[test]
fn candidates_of_one_election_are_bounded() {
    let mut ledger = Ledger::default();
    let name = election("demo");
    open(&mut ledger, session(0, 1), None);
    campaign(&mut ledger, session(0, 1), &name);
    open(&mut ledger, session(MAX_CANDIDATES as u64, 1), None);
    let mut json = serde_json::to_value(&ledger).unwrap();
    let candidates = json["elections"]["demo"]["candidates"].as_array_mut().unwrap();
    for number in 1..MAX_CANDIDATES {
        let mut next = candidates[0].clone();
        next["session"]["process"] = number.into();
        next["id"] = format!("c{number}").into();
        candidates.push(next);
    }
    let mut ledger: Ledger = serde_json::from_value(json).unwrap();
    assert!(is_limit(&campaign(&mut ledger, session(MAX_CANDIDATES as u64, 1), &name)));
    // An existing candidate is not rejected, and its resignation makes room for another.
    assert!(matches!(campaign(&mut ledger, session(0, 1), &name), Outcome::Leading { .. }));
    resign(&mut ledger, session(0, 1), &name);
    assert!(!is_limit(&campaign(&mut ledger, session(MAX_CANDIDATES as u64, 1), &name)));
}

/// The longest-idle election is evicted, but never one that has candidates, is paused or has bans.
/// The revision of an evicted election does not go backwards.
#[test]
fn longest_idle_election_is_evicted() {
    let mut ledger = Ledger::default();
    let first = session(1, 1);
    let second = session(2, 1);
    open(&mut ledger, first, None);
    open(&mut ledger, second, None);
    let [paused, banned, idle, idle_later] = ["paused", "banned", "idle", "later"].map(election);
    for name in [&paused, &idle, &idle_later] {
        campaign(&mut ledger, first, name);
        resign(&mut ledger, first, name);
    }
    apply(&mut ledger, Command::Pause { election: paused.clone() });
    campaign(&mut ledger, second, &banned);
    let ban = Some(Duration::from_secs(60));
    apply(&mut ledger, Command::Evict { election: banned.clone(), if_token: None, ban });
    resign(&mut ledger, second, &banned);

    for number in 4..MAX_ELECTIONS {
        campaign(&mut ledger, first, &election(format!("busy{number}")));
    }
    let (_, old_revision) = ledger.view(&idle);
    assert!(matches!(campaign(&mut ledger, first, &election("n1")), Outcome::Leading { .. }));
    assert!(ledger.election(&idle).is_none() && ledger.election(&idle_later).is_some());
    assert!(ledger.view(&idle).0 == View::Vacant && ledger.view(&idle).1 >= old_revision);
    assert!(matches!(campaign(&mut ledger, first, &election("n2")), Outcome::Leading { .. }));
    assert!(ledger.election(&idle_later).is_none());
    assert!(is_limit(&campaign(&mut ledger, first, &election("n3"))));
    assert!(ledger.election(&paused).is_some() && ledger.election(&banned).is_some());

    // An election can be evicted again once it is resumed and has no bans.
    apply(&mut ledger, Command::Resume { election: paused.clone() });
    assert!(matches!(campaign(&mut ledger, first, &election("n3")), Outcome::Leading { .. }));
    let candidate = CandidateId::new("c2").unwrap();
    apply(&mut ledger, Command::LiftBan { election: banned.clone(), candidate });
    // The evicted election is recreated, and its revision does not go backwards.
    let (_, old_revision) = ledger.view(&idle);
    assert!(matches!(campaign(&mut ledger, second, &idle), Outcome::Leading { .. }));
    assert!(ledger.election(&banned).is_none());
    assert!(ledger.view(&idle).1 > old_revision && old_revision > Revision::default());
}

#[test]
fn history_keeps_the_latest_tenures() {
    let mut ledger = Ledger::default();
    let first = session(1, 1);
    let name = election("demo");
    open(&mut ledger, first, None);
    let mut tokens = Vec::new();
    for _ in 0..HISTORY_LENGTH + 5 {
        if let Outcome::Leading { token } = campaign(&mut ledger, first, &name) {
            tokens.push(token);
        }
        resign(&mut ledger, first, &name);
    }
    let retained_tokens: Vec<_> =
        ledger.election(&name).unwrap().history().map(|past| past.token).collect();
    assert_eq!(retained_tokens, tokens[5..]);
}

//! What the registrar says, step by step.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use super::{Effect, Registrar, Report, Step};
use crate::{
    CandidateId, ElectionName, Incarnation, Leader, Moment, RequestId, Revision, SessionId, Token,
    Value, View, WallTime,
    backend::{Change, Holding, News, StoreError},
    ledger::{Command, Outcome, SessionEnd, Standing},
    timing::Ttl,
};

fn effects(registrar: &mut Registrar) -> Vec<Effect> {
    core::iter::from_fn(|| registrar.poll()).collect()
}

fn step(effects: &[Effect], wanted: fn(&Step) -> bool) -> u64 {
    let mut steps = effects.iter().filter_map(|effect| match effect {
        Effect::Run { number, step } if wanted(step) => Some(*number),
        _ => None,
    });
    steps.next().expect("the step is asked for")
}

/// The simulator found it (`cargo xtask sim --store lost-answers --seed 152`): an acquisition
/// that was sent twice took effect again after the release. The store then named this session
/// as the holder, the contender took the sighting for a grant, and no renewal named the hold.
#[test]
fn a_hold_that_nobody_here_asked_for_is_nothing_for_the_contender() {
    let now = Moment::from_nanos(1);
    let ttl = Ttl::MIN;
    let session = SessionId { process: Incarnation::from_random(1), number: 1 };
    let election = ElectionName::new("x").expect("a name of letters");
    let mut registrar = Registrar::new(ttl);
    let request = RequestId { process: session.process, number: 1 };
    registrar.ask(request, Command::OpenSession { session, ttl, supersedes: None }, now);
    let open = step(&effects(&mut registrar), |step| matches!(step, Step::Open { .. }));
    registrar.done(open, Ok(Report::Done), now);
    registrar.follow(&election, now);
    let look = step(&effects(&mut registrar), |step| matches!(step, Step::Look(_)));
    registrar.done(look, Ok(Report::Stood(Vec::from([held(session, Token::new(39))]))), now);
    let words = effects(&mut registrar).into_iter().filter_map(|effect| match effect {
        Effect::Say(News::Seen(word)) => Some(word),
        _ => None,
    });
    let words: Vec<_> = words.collect();
    assert_eq!(words.len(), 1);
    assert!(words[0].sighting.view.leader().is_some(), "observers are told");
    assert_eq!(words[0].seen, None);
}

/// A store that went silent between the connection and the first answer was silent to observers, too.
#[test]
fn whoever_follows_hears_that_nothing_was_ever_heard_and_why() {
    let (mut now, ttl) = (Moment::from_nanos(1), Ttl::MIN);
    let (mut registrar, _) = opened(ttl, now);
    let election = ElectionName::new("x").expect("a name of letters");
    registrar.follow(&election, now);
    let mut words = Vec::new();
    for _ in 0..100 {
        let effects = effects(&mut registrar);
        for effect in &effects {
            match effect {
                Effect::Say(News::Seen(word)) => words.push(word.sighting.clone()),
                Effect::Run { number, step: Step::Look(_) } => {
                    let why = String::from("the disk hangs");
                    registrar.done(*number, Err(StoreError::Unavailable { why }), now);
                }
                _ => {}
            }
        }
        now = registrar.next_deadline().unwrap_or(now);
        registrar.tick(now);
    }
    assert!(now > Moment::from_nanos(1) + ttl.get());
    let [word] = &words[..] else { panic!("{words:?}") };
    assert_eq!(word.view, View::Unknown);
    assert!(word.reason.as_deref().is_some_and(|why| why.contains("the disk hangs")), "{word:?}");
}

/// The wish to lead an election.
fn campaign(session: SessionId, election: &ElectionName) -> Command {
    Command::Campaign {
        session,
        election: election.clone(),
        candidate: CandidateId::new("p").expect("a name of letters"),
        value: Value::default(),
        standing: Standing::default(),
    }
}

/// What the store says of an election that this session holds.
fn held(session: SessionId, token: Token) -> Holding {
    let leader = Leader {
        id: CandidateId::new("p").expect("a name of letters"),
        value: Value::default(),
        token,
        ttl: Ttl::MIN,
        since: WallTime::default(),
    };
    let revision = Revision::new(token.get());
    Holding { holder: Some((session, leader)), revision, position: 1, again: None }
}

fn outcomes(effects: &[Effect]) -> Vec<(u64, bool)> {
    let outcome = |effect: &Effect| match effect {
        Effect::Say(News::Outcome(request, outcome)) => {
            Some((request.number, *outcome == Outcome::Done))
        }
        _ => None,
    };
    effects.iter().filter_map(outcome).collect()
}

/// A registrar whose session is open.
fn opened(ttl: Ttl, now: Moment) -> (Registrar, SessionId) {
    let session = SessionId { process: Incarnation::from_random(1), number: 1 };
    let mut registrar = Registrar::new(ttl);
    let request = RequestId { process: session.process, number: 1 };
    registrar.ask(request, Command::OpenSession { session, ttl, supersedes: None }, now);
    let open = step(&effects(&mut registrar), |step| matches!(step, Step::Open { .. }));
    registrar.done(open, Ok(Report::Done), now);
    effects(&mut registrar);
    (registrar, session)
}

/// A contender that changes its mind while its hand-over is under way was refused, asked again,
/// and was refused, as fast as it could, until the store had answered.
#[test]
fn a_release_under_way_answers_whoever_wants_to_leave_meanwhile() {
    let (now, ttl) = (Moment::from_nanos(1), Ttl::MIN);
    let (mut registrar, session) = opened(ttl, now);
    let election = ElectionName::new("x").expect("a name of letters");
    let candidate = CandidateId::new("p").expect("a name of letters");
    let request = |number| RequestId { process: session.process, number };
    registrar.ask(request(2), campaign(session, &election), now);
    let acquire = step(&effects(&mut registrar), |step| matches!(step, Step::Acquire(_)));
    let token = Token::new(5);
    registrar.done(acquire, Ok(Report::Stood(Vec::from([held(session, token)]))), now);
    effects(&mut registrar);
    let transfer = Command::Transfer { session, election: election.clone(), token, to: candidate };
    registrar.ask(request(3), transfer, now);
    let release = step(&effects(&mut registrar), |step| matches!(step, Step::Release { .. }));
    registrar.ask(request(4), Command::Resign { session, election: election.clone(), token }, now);
    registrar.ask(request(5), Command::Withdraw { session, election }, now);
    assert_eq!(outcomes(&effects(&mut registrar)), [(3, false), (4, false)]);
    registrar.done(release, Ok(Report::Released(true)), now);
    assert_eq!(outcomes(&effects(&mut registrar)), [(5, true)]);
    assert!(!registrar.has_open_requests());
}

/// The tenures that are given up, by election.
fn releases(effects: &[Effect]) -> Vec<(&str, u64)> {
    let steps = effects.iter().filter_map(|effect| match effect {
        Effect::Run { step: Step::Release { hold, .. }, .. } => Some(hold),
        _ => None,
    });
    steps.map(|hold| (hold.election.as_str(), hold.token.get())).collect()
}

/// A process was paused while it left one election and gave up another, and its work for a third
/// one went on. Its next session does not end the former one then, and files kept what that had for
/// as long as the process lived.
#[test]
fn what_a_former_session_gets_or_was_giving_up_is_given_back() {
    let (now, ttl) = (Moment::from_nanos(1), Ttl::MIN);
    let (mut registrar, former) = opened(ttl, now);
    let names = ["led", "given-up", "left"].map(|name| ElectionName::new(name).expect("a name"));
    let [led, given_up, left] = names;
    let request = |number| RequestId { process: former.process, number };
    for (number, election) in [(2, &led), (3, &given_up)] {
        registrar.ask(request(number), campaign(former, election), now);
        let acquire = step(&effects(&mut registrar), |step| matches!(step, Step::Acquire(_)));
        let stands = held(former, Token::new(number));
        registrar.done(acquire, Ok(Report::Stood(Vec::from([stands]))), now);
    }
    // The release waits for an answer about the same election.
    registrar.changed(Change::Elections(Vec::from([given_up.clone()])), now);
    let resign = Command::Resign { session: former, election: given_up, token: Token::new(3) };
    registrar.ask(request(4), resign, now);
    registrar.ask(request(5), campaign(former, &left), now);
    let said = effects(&mut registrar);
    assert!(releases(&said).is_empty());
    let acquire = step(&said, |step| matches!(step, Step::Acquire(_)));
    let session = SessionId { number: 2, ..former };
    registrar.ask(request(6), Command::OpenSession { session, ttl, supersedes: None }, now);
    assert_eq!(releases(&effects(&mut registrar)), [("given-up", 3)]);
    registrar.done(acquire, Ok(Report::Stood(Vec::from([held(former, Token::new(7))]))), now);
    assert_eq!(releases(&effects(&mut registrar)), [("left", 7)]);
}

/// A session whose close had no answer holds up everybody else until it runs out.
#[test]
fn a_close_without_an_answer_is_repeated_until_the_session_has_run_out() {
    let (begun, ttl) = (Moment::from_nanos(1), Ttl::new(Duration::from_secs(1)).expect("a ttl"));
    let (mut registrar, session) = opened(ttl, begun);
    let request = RequestId { process: session.process, number: 2 };
    let lost = || Err(StoreError::Unavailable { why: String::new() });
    registrar.ask(request, Command::CloseSession { session, reason: SessionEnd::Closed }, begun);
    let (mut now, mut asked) = (begun, 0);
    loop {
        let said = effects(&mut registrar);
        if outcomes(&said) == [(2, true)] {
            break;
        }
        assert!(registrar.has_open_requests());
        let close = step(&said, |step| matches!(step, Step::Close { .. }));
        asked += 1;
        registrar.done(close, lost(), now);
        if let Some(next) = registrar.next_deadline() {
            now = next;
            registrar.tick(now);
        }
    }
    assert!(asked > 3 && now <= begun + ttl.get(), "{asked} times until {now:?}");
    assert!(!registrar.has_open_requests());
}

/// A store that grants one after the other has more elections to grant than it can within a lease.
/// While grants flowed, no renewal named all that was believed, so none was acknowledged, and
/// everything was lost again.
#[test]
fn leases_are_kept_while_a_thousand_elections_are_granted_one_by_one() {
    const ELECTIONS: u64 = 1000;
    const SERVICE: Duration = Duration::from_millis(3);
    let ttl = Ttl::new(Duration::from_secs(1)).expect("a ttl");
    let mut now = Moment::from_nanos(1);
    let (mut registrar, session) = opened(ttl, now);
    for number in 0..ELECTIONS {
        let election = ElectionName::new(alloc::format!("e/{number}")).expect("a name");
        let request = RequestId { process: session.process, number: number + 2 };
        registrar.ask(request, campaign(session, &election), now);
    }
    let mut line = alloc::collections::VecDeque::new();
    let (mut granted, mut tokens) = (0, 0);
    let (mut sent, mut believed_until) = (Vec::new(), now + ttl.get());
    while granted < ELECTIONS {
        if sent.last().is_none_or(|sent| now.since(*sent) >= ttl.renew_interval()) {
            sent.push(now);
            registrar.renew(session, sent.len() as u64);
        }
        for effect in effects(&mut registrar) {
            match effect {
                Effect::Run { number, step } => line.push_back((number, step)),
                Effect::Say(News::Outcome(_, outcome)) => {
                    assert!(matches!(outcome, Outcome::Leading { .. }), "{outcome:?}");
                    granted += 1;
                }
                Effect::Say(News::Renewed(_, renewal)) => {
                    let sent = sent[usize::try_from(renewal).expect("a few") - 1];
                    believed_until = believed_until.max(sent + ttl.get());
                }
                _ => {}
            }
        }
        assert!(now < believed_until, "lost after {granted} grants");
        now = now + SERVICE;
        registrar.tick(now);
        let Some((number, step)) = line.pop_front() else { continue };
        let mut stands = || {
            tokens += 1;
            held(session, Token::new(tokens))
        };
        let report = match step {
            Step::Renew { .. } => Report::Lapsed(Vec::new()),
            Step::Look(elections) => Report::Stood(elections.iter().map(|_| stands()).collect()),
            _ => Report::Stood(Vec::from([stands()])),
        };
        registrar.done(number, Ok(report), now);
    }
    assert!(now.since(Moment::from_nanos(1)) > 2 * ttl.get(), "the store was not slow");
}

/// Regression: right after `run` had returned, `leader` could still name the caller, because a
/// new observer got the report from before the release.
#[test]
fn a_new_observer_does_not_see_a_tenure_that_was_released() {
    let now = Moment::from_nanos(1);
    let (mut registrar, session) = opened(Ttl::MIN, now);
    let election = ElectionName::new("x").expect("a name of letters");
    let request = |number| RequestId { process: session.process, number };
    let token = Token::new(5);
    registrar.ask(request(2), campaign(session, &election), now);
    let acquire = step(&effects(&mut registrar), |step| matches!(step, Step::Acquire(_)));
    registrar.done(acquire, Ok(Report::Stood(Vec::from([held(session, token)]))), now);
    registrar.follow(&election, now);
    registrar.ask(request(3), Command::Resign { session, election: election.clone(), token }, now);
    let release = step(&effects(&mut registrar), |step| matches!(step, Step::Release { .. }));
    registrar.done(release, Ok(Report::Released(true)), now);
    let look = step(&effects(&mut registrar), |step| matches!(step, Step::Look(_)));

    registrar.unfollow(&election);
    registrar.follow(&election, now);
    let vacant = Holding { holder: None, revision: Revision::new(6), position: 1, again: None };
    registrar.done(look, Ok(Report::Stood(Vec::from([vacant]))), now);
    let views = effects(&mut registrar).into_iter().filter_map(|effect| match effect {
        Effect::Say(News::Seen(word)) => Some(word.sighting.view),
        _ => None,
    });
    assert_eq!(views.collect::<Vec<_>>(), [View::Vacant]);
}

/// The views that followers were given.
fn views(effects: &[Effect]) -> Vec<View> {
    let views = effects.iter().filter_map(|effect| match effect {
        Effect::Say(News::Seen(word)) => Some(word.sighting.view.clone()),
        _ => None,
    });
    views.collect()
}

/// A registrar that follows an election, and has just read that another process leads it.
fn following(election: &ElectionName, now: Moment) -> (Registrar, SessionId, Holding) {
    let (mut registrar, session) = opened(Ttl::USUAL, now);
    let other = SessionId { process: Incarnation::from_random(2), number: 1 };
    let holding = held(other, Token::new(5));
    registrar.follow(election, now);
    let look = step(&effects(&mut registrar), |step| matches!(step, Step::Look(_)));
    registrar.done(look, Ok(Report::Stood(Vec::from([holding.clone()]))), now);
    effects(&mut registrar);
    (registrar, session, holding)
}

/// Regression: `Unknown` came only when a request failed, and only once: every later follower got
/// the former leader.
#[test]
fn a_view_expires_after_one_lease_for_present_and_later_followers() {
    let start = Moment::from_nanos(1);
    let election = ElectionName::new("x").expect("a name of letters");
    let (mut registrar, ..) = following(&election, start);
    // The next read hangs.
    let mut now = start;
    while views(&effects(&mut registrar)).is_empty() {
        now = registrar.next_deadline().expect("a timer for the expiry");
        registrar.tick(now);
    }
    assert_eq!(now, start + Ttl::USUAL.get());
    registrar.follow(&election, now);
    assert_eq!(views(&effects(&mut registrar)), [View::Unknown]);
    registrar.unfollow(&election);
    registrar.follow(&election, now);
    assert_eq!(views(&effects(&mut registrar)), [View::Unknown]);
}

/// A candidate that stands back for client-go must stay ready, or a rolling update never ends.
#[test]
fn a_candidate_whose_acquisitions_are_refused_still_knows_who_leads() {
    let start = Moment::from_nanos(1);
    let election = ElectionName::new("x").expect("a name of letters");
    let (mut registrar, session, holding) = following(&election, start);
    let request = RequestId { process: session.process, number: 2 };
    registrar.ask(request, campaign(session, &election), start);
    let mut now = start;
    while now < start + Ttl::USUAL.get() * 3 {
        while let Some(effect) = registrar.poll() {
            assert_ne!(views(core::slice::from_ref(&effect)), [View::Unknown]);
            let Effect::Run { number, step } = effect else { continue };
            let result = match step {
                Step::Look(_) => Ok(Report::Stood(Vec::from([holding.clone()]))),
                _ => Err(StoreError::Refused { why: String::from("the ttl is too long") }),
            };
            registrar.done(number, result, now);
        }
        now = registrar.next_deadline().expect("a retry");
        registrar.tick(now);
    }
}

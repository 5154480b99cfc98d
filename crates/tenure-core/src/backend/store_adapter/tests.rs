//! Tests of the store adapter's effects.

mod controls;
mod lock_queue;
mod reads;

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use super::{AdapterEffect, StoreAdapter, StoreOperation, StoreResponse};
use crate::{
    CandidateId, ElectionName, Incarnation, Leader, Moment, RequestId, Revision, SessionId, Token,
    Value, View, WallTime,
    backend::{Change, ElectionState, StoreError, StoreEvent},
    ledger::{Command, Outcome, Precedence, SessionEnd},
    timing::Ttl,
};

fn effects(adapter: &mut StoreAdapter) -> Vec<AdapterEffect> {
    core::iter::from_fn(|| adapter.poll()).collect()
}

fn find_operation(effects: &[AdapterEffect], predicate: fn(&StoreOperation) -> bool) -> u64 {
    let mut steps = effects.iter().filter_map(|effect| match effect {
        AdapterEffect::Run { number, step } if predicate(step) => Some(*number),
        _ => None,
    });
    steps.next().expect("the operation was started")
}

/// Sends all announcements, and answers each at once.
fn announce_all(adapter: &mut StoreAdapter, now: Moment) -> Vec<crate::backend::Announcement> {
    let announcements = core::iter::from_fn(|| {
        let announcement = adapter.poll_announcement()?;
        adapter.on_announced(&announcement.request.election, now);
        Some(announcement)
    });
    announcements.collect()
}

/// Regression (`cargo xtask sim --store lost-answers --seed 152`): a duplicated acquisition took
/// effect again after the release. The store then named this session as the holder, the contender
/// treated that as a grant, and no renewal included the tenure.
#[test]
fn unrequested_tenure_is_hidden_from_the_contender() {
    let now = Moment::from_nanos(1);
    let ttl = Ttl::MIN;
    let session = SessionId { process: Incarnation::from_random(1), number: 1 };
    let election = ElectionName::new("x").expect("a name of letters");
    let mut adapter = StoreAdapter::new(ttl);
    let request = RequestId { process: session.process, number: 1 };
    adapter.submit(request, Command::OpenSession { session, ttl, supersedes: None }, now);
    let open =
        find_operation(&effects(&mut adapter), |step| matches!(step, StoreOperation::Open { .. }));
    adapter.on_result(open, Ok(StoreResponse::Done), now);
    adapter.follow(&election, now);
    let read =
        find_operation(&effects(&mut adapter), |step| matches!(step, StoreOperation::Look(_)));
    adapter.on_result(
        read,
        Ok(StoreResponse::States(Vec::from([held_state(session, Token::new(39))]))),
        now,
    );
    let updates = effects(&mut adapter).into_iter().filter_map(|effect| match effect {
        AdapterEffect::Say(StoreEvent::Seen(update)) => Some(update),
        _ => None,
    });
    let updates: Vec<_> = updates.collect();
    assert_eq!(updates.len(), 1);
    assert!(updates[0].observation.view.leader().is_some(), "observers are notified");
    assert_eq!(updates[0].seen, None);
}

/// Regression: observers got no update if the store hung before its first response.
#[test]
fn follower_gets_unknown_with_reason_if_store_never_responds() {
    let mut now = Moment::from_nanos(1);
    let ttl = Ttl::MIN;
    let (mut adapter, _) = open_adapter(ttl, now);
    let election = ElectionName::new("x").expect("a name of letters");
    adapter.follow(&election, now);
    let mut updates = Vec::new();
    for _ in 0..100 {
        let effects = effects(&mut adapter);
        for effect in &effects {
            match effect {
                AdapterEffect::Say(StoreEvent::Seen(update)) => {
                    updates.push(update.observation.clone());
                }
                AdapterEffect::Run { number, step: StoreOperation::Look(_) } => {
                    let reason = String::from("the disk hangs");
                    adapter.on_result(*number, Err(StoreError::Unavailable { why: reason }), now);
                }
                _ => {}
            }
        }
        now = adapter.next_deadline().unwrap_or(now);
        adapter.tick(now);
    }
    assert!(now > Moment::from_nanos(1) + ttl.get());
    let [update] = &updates[..] else { panic!("{updates:?}") };
    assert_eq!(update.view, View::Unknown);
    assert!(
        update.reason.as_deref().is_some_and(|reason| reason.contains("the disk hangs")),
        "{update:?}"
    );
}

/// A campaign command.
fn campaign(session: SessionId, election: &ElectionName) -> Command {
    Command::Campaign {
        session,
        election: election.clone(),
        candidate: CandidateId::new("p").expect("a name of letters"),
        value: Value::default(),
        precedence: Precedence::default(),
    }
}

/// The state of an election that this session holds.
fn held_state(session: SessionId, token: Token) -> ElectionState {
    let leader = Leader {
        id: CandidateId::new("p").expect("a name of letters"),
        value: Value::default(),
        token,
        ttl: Ttl::MIN,
        since: WallTime::default(),
    };
    let revision = Revision::new(token.get());
    ElectionState { holder: Some((session, leader)), revision, position: 1, again: None }
}

fn outcomes(effects: &[AdapterEffect]) -> Vec<(u64, bool)> {
    let outcome = |effect: &AdapterEffect| match effect {
        AdapterEffect::Say(StoreEvent::Outcome(request, outcome)) => {
            Some((request.number, *outcome == Outcome::Done))
        }
        _ => None,
    };
    effects.iter().filter_map(outcome).collect()
}

/// An adapter with an open session.
fn open_adapter(ttl: Ttl, now: Moment) -> (StoreAdapter, SessionId) {
    let session = SessionId { process: Incarnation::from_random(1), number: 1 };
    let mut adapter = StoreAdapter::new(ttl);
    let request = RequestId { process: session.process, number: 1 };
    adapter.submit(request, Command::OpenSession { session, ttl, supersedes: None }, now);
    let open =
        find_operation(&effects(&mut adapter), |step| matches!(step, StoreOperation::Open { .. }));
    adapter.on_result(open, Ok(StoreResponse::Done), now);
    effects(&mut adapter);
    (adapter, session)
}

/// Regression: a contender that resigned during its handover was refused, and retried in a busy
/// loop until the store responded.
#[test]
fn in_flight_release_answers_a_later_leave_request() {
    let now = Moment::from_nanos(1);
    let ttl = Ttl::MIN;
    let (mut adapter, session) = open_adapter(ttl, now);
    let election = ElectionName::new("x").expect("a name of letters");
    let candidate = CandidateId::new("p").expect("a name of letters");
    let request = |number| RequestId { process: session.process, number };
    adapter.submit(request(2), campaign(session, &election), now);
    let acquire =
        find_operation(&effects(&mut adapter), |step| matches!(step, StoreOperation::Acquire(_)));
    let token = Token::new(5);
    adapter.on_result(
        acquire,
        Ok(StoreResponse::States(Vec::from([held_state(session, token)]))),
        now,
    );
    effects(&mut adapter);
    let transfer = Command::Transfer { session, election: election.clone(), token, to: candidate };
    adapter.submit(request(3), transfer, now);
    let release = find_operation(&effects(&mut adapter), |step| {
        matches!(step, StoreOperation::Release { .. })
    });
    adapter.submit(request(4), Command::Resign { session, election: election.clone(), token }, now);
    adapter.submit(request(5), Command::Withdraw { session, election }, now);
    assert_eq!(outcomes(&effects(&mut adapter)), [(3, false), (4, false)]);
    adapter.on_result(release, Ok(StoreResponse::Released(true)), now);
    assert_eq!(outcomes(&effects(&mut adapter)), [(5, true)]);
    assert!(!adapter.has_open_requests());
}

/// The election and token of each release.
fn releases(effects: &[AdapterEffect]) -> Vec<(&str, u64)> {
    let steps = effects.iter().filter_map(|effect| match effect {
        AdapterEffect::Run { step: StoreOperation::Release { lease, .. }, .. } => Some(lease),
        _ => None,
    });
    steps.map(|lease| (lease.election.as_str(), lease.token.get())).collect()
}

/// Regression: a process was paused while leaving one election and releasing another, with work for
/// a third still running. Its next session then does not close the former one, and the file store
/// kept that session's tenures for the life of the process.
#[test]
fn former_session_releases_late_grants_and_pending_releases() {
    let now = Moment::from_nanos(1);
    let ttl = Ttl::MIN;
    let (mut adapter, old_session) = open_adapter(ttl, now);
    let names = ["led", "given-up", "left"].map(|name| ElectionName::new(name).expect("a name"));
    let [led, resigned, left] = names;
    let request = |number| RequestId { process: old_session.process, number };
    for (number, election) in [(2, &led), (3, &resigned)] {
        adapter.submit(request(number), campaign(old_session, election), now);
        let acquire = find_operation(&effects(&mut adapter), |step| {
            matches!(step, StoreOperation::Acquire(_))
        });
        let state = held_state(old_session, Token::new(number));
        adapter.on_result(acquire, Ok(StoreResponse::States(Vec::from([state]))), now);
    }
    // The release is queued behind a request for the same election.
    adapter.changed(Change::Elections(Vec::from([resigned.clone()])), now);
    let resign = Command::Resign { session: old_session, election: resigned, token: Token::new(3) };
    adapter.submit(request(4), resign, now);
    adapter.submit(request(5), campaign(old_session, &left), now);
    let emitted = effects(&mut adapter);
    assert!(releases(&emitted).is_empty());
    let acquire = find_operation(&emitted, |step| matches!(step, StoreOperation::Acquire(_)));
    let session = SessionId { number: 2, ..old_session };
    adapter.submit(request(6), Command::OpenSession { session, ttl, supersedes: None }, now);
    assert_eq!(releases(&effects(&mut adapter)), [("given-up", 3)]);
    adapter.on_result(
        acquire,
        Ok(StoreResponse::States(Vec::from([held_state(old_session, Token::new(7))]))),
        now,
    );
    assert_eq!(releases(&effects(&mut adapter)), [("left", 7)]);
}

/// A session that was not closed blocks other candidates until it expires.
#[test]
fn failed_close_is_retried_until_the_session_expires() {
    let start = Moment::from_nanos(1);
    let ttl = Ttl::new(Duration::from_secs(1)).expect("a ttl");
    let (mut adapter, session) = open_adapter(ttl, start);
    let request = RequestId { process: session.process, number: 2 };
    let unavailable = || Err(StoreError::Unavailable { why: String::new() });
    adapter.submit(request, Command::CloseSession { session, reason: SessionEnd::Closed }, start);
    let mut now = start;
    let mut attempts = 0;
    loop {
        let emitted = effects(&mut adapter);
        if outcomes(&emitted) == [(2, true)] {
            break;
        }
        assert!(adapter.has_open_requests());
        let close = find_operation(&emitted, |step| matches!(step, StoreOperation::Close { .. }));
        attempts += 1;
        adapter.on_result(close, unavailable(), now);
        if let Some(next) = adapter.next_deadline() {
            now = next;
            adapter.tick(now);
        }
    }
    assert!(attempts > 3 && now <= start + ttl.get(), "{attempts} times until {now:?}");
    assert!(!adapter.has_open_requests());
}

/// Regression: a store that grants serially needed more than one ttl for all grants. Meanwhile no
/// renewal included every tenure, so none was acknowledged and all tenures were lost.
#[test]
fn leases_are_kept_while_a_thousand_elections_are_granted_one_by_one() {
    const ELECTIONS: u64 = 1000;
    const SERVICE_TIME: Duration = Duration::from_millis(3);
    let ttl = Ttl::new(Duration::from_secs(1)).expect("a ttl");
    let mut now = Moment::from_nanos(1);
    let (mut adapter, session) = open_adapter(ttl, now);
    for number in 0..ELECTIONS {
        let election = ElectionName::new(alloc::format!("e/{number}")).expect("a name");
        let request = RequestId { process: session.process, number: number + 2 };
        adapter.submit(request, campaign(session, &election), now);
    }
    let mut queue = alloc::collections::VecDeque::new();
    let mut grant_count = 0;
    let mut last_token = 0;
    let mut send_times = Vec::new();
    let mut valid_until = now + ttl.get();
    while grant_count < ELECTIONS {
        if send_times.last().is_none_or(|send_times| now.since(*send_times) >= ttl.renew_interval())
        {
            send_times.push(now);
            adapter.renew(session, send_times.len() as u64);
        }
        for effect in effects(&mut adapter) {
            match effect {
                AdapterEffect::Run { number, step } => queue.push_back((number, step)),
                AdapterEffect::Say(StoreEvent::Outcome(_, outcome)) => {
                    assert!(matches!(outcome, Outcome::Leading { .. }), "{outcome:?}");
                    grant_count += 1;
                }
                AdapterEffect::Say(StoreEvent::Renewed(_, renewal)) => {
                    let sent_at = send_times[usize::try_from(renewal).expect("fits in usize") - 1];
                    valid_until = valid_until.max(sent_at + ttl.get());
                }
                _ => {}
            }
        }
        assert!(now < valid_until, "lost after {grant_count} grants");
        now = now + SERVICE_TIME;
        adapter.tick(now);
        let Some((number, step)) = queue.pop_front() else { continue };
        let mut state = || {
            last_token += 1;
            held_state(session, Token::new(last_token))
        };
        let response = match step {
            StoreOperation::Renew { .. } => StoreResponse::Lapsed(Vec::new()),
            StoreOperation::Look(elections) => {
                StoreResponse::States(elections.iter().map(|_| state()).collect())
            }
            _ => StoreResponse::States(Vec::from([state()])),
        };
        adapter.on_result(number, Ok(response), now);
    }
    assert!(now.since(Moment::from_nanos(1)) > 2 * ttl.get(), "the store was not slow");
}

/// Regression: right after `run` had returned, `leader` could still name the caller, because a
/// new observer got the report from before the release.
#[test]
fn a_new_observer_does_not_see_a_tenure_that_was_released() {
    let now = Moment::from_nanos(1);
    let (mut adapter, session) = open_adapter(Ttl::MIN, now);
    let election = ElectionName::new("x").expect("a name of letters");
    let request = |number| RequestId { process: session.process, number };
    let token = Token::new(5);
    adapter.submit(request(2), campaign(session, &election), now);
    let acquire =
        find_operation(&effects(&mut adapter), |step| matches!(step, StoreOperation::Acquire(_)));
    adapter.on_result(
        acquire,
        Ok(StoreResponse::States(Vec::from([held_state(session, token)]))),
        now,
    );
    adapter.follow(&election, now);
    adapter.submit(request(3), Command::Resign { session, election: election.clone(), token }, now);
    let release = find_operation(&effects(&mut adapter), |step| {
        matches!(step, StoreOperation::Release { .. })
    });
    adapter.on_result(release, Ok(StoreResponse::Released(true)), now);
    let read =
        find_operation(&effects(&mut adapter), |step| matches!(step, StoreOperation::Look(_)));

    adapter.unfollow(&election);
    adapter.follow(&election, now);
    let vacant =
        ElectionState { holder: None, revision: Revision::new(6), position: 1, again: None };
    adapter.on_result(read, Ok(StoreResponse::States(Vec::from([vacant]))), now);
    let views = effects(&mut adapter).into_iter().filter_map(|effect| match effect {
        AdapterEffect::Say(StoreEvent::Seen(update)) => Some(update.observation.view),
        _ => None,
    });
    assert_eq!(views.collect::<Vec<_>>(), [View::Vacant]);
}

/// The views that followers were given.
fn views(effects: &[AdapterEffect]) -> Vec<View> {
    let views = effects.iter().filter_map(|effect| match effect {
        AdapterEffect::Say(StoreEvent::Seen(update)) => Some(update.observation.view.clone()),
        _ => None,
    });
    views.collect()
}

/// An adapter that follows an election, and has just read that another process leads it.
fn following_adapter(
    election: &ElectionName,
    now: Moment,
) -> (StoreAdapter, SessionId, ElectionState) {
    let (mut adapter, session) = open_adapter(Ttl::DEFAULT, now);
    let other = SessionId { process: Incarnation::from_random(2), number: 1 };
    let state = held_state(other, Token::new(5));
    adapter.follow(election, now);
    let read =
        find_operation(&effects(&mut adapter), |step| matches!(step, StoreOperation::Look(_)));
    adapter.on_result(read, Ok(StoreResponse::States(Vec::from([state.clone()]))), now);
    effects(&mut adapter);
    (adapter, session, state)
}

/// Regression: `Unknown` came only when a request failed, and only once: every later follower got
/// the former leader.
#[test]
fn a_view_expires_after_one_lease_for_present_and_later_followers() {
    let start = Moment::from_nanos(1);
    let election = ElectionName::new("x").expect("a name of letters");
    let (mut adapter, ..) = following_adapter(&election, start);
    // The next read hangs.
    let mut now = start;
    while views(&effects(&mut adapter)).is_empty() {
        now = adapter.next_deadline().expect("a timer for the expiry");
        adapter.tick(now);
    }
    assert_eq!(now, start + Ttl::DEFAULT.get());
    adapter.follow(&election, now);
    assert_eq!(views(&effects(&mut adapter)), [View::Unknown]);
    adapter.unfollow(&election);
    adapter.follow(&election, now);
    assert_eq!(views(&effects(&mut adapter)), [View::Unknown]);
}

/// A candidate that defers to client-go must stay ready, or a rolling update never ends.
#[test]
fn a_candidate_whose_acquisitions_are_refused_still_knows_who_leads() {
    let start = Moment::from_nanos(1);
    let election = ElectionName::new("x").expect("a name of letters");
    let (mut adapter, session, state) = following_adapter(&election, start);
    let request = RequestId { process: session.process, number: 2 };
    adapter.submit(request, campaign(session, &election), start);
    let mut now = start;
    while now < start + Ttl::DEFAULT.get() * 3 {
        while let Some(effect) = adapter.poll() {
            assert_ne!(views(core::slice::from_ref(&effect)), [View::Unknown]);
            let AdapterEffect::Run { number, step } = effect else { continue };
            let result = match step {
                StoreOperation::Look(_) => Ok(StoreResponse::States(Vec::from([state.clone()]))),
                _ => Err(StoreError::Refused { why: String::from("the ttl is too long") }),
            };
            adapter.on_result(number, result, now);
        }
        now = adapter.next_deadline().expect("a retry");
        adapter.tick(now);
    }
}

/// Regression: after a restore from a backup, every state was ignored as out of order.
#[test]
fn store_that_stays_behind_ends_the_session_and_is_followed_again() {
    let start = Moment::from_nanos(1);
    let election = ElectionName::new("x").expect("a name of letters");
    let (mut adapter, session, _) = following_adapter(&election, start);
    let restored =
        ElectionState { holder: None, revision: Revision::new(2), position: 1, again: None };
    let (mut now, mut gone_at, mut seen) = (start, Vec::new(), Vec::new());
    while now < start + Ttl::DEFAULT.get() * 4 {
        while let Some(effect) = adapter.poll() {
            seen.extend(views(core::slice::from_ref(&effect)));
            match effect {
                AdapterEffect::Run { number, .. } => {
                    let states = Vec::from([restored.clone()]);
                    adapter.on_result(number, Ok(StoreResponse::States(states)), now);
                }
                AdapterEffect::Say(StoreEvent::Gone(gone)) if gone == session => gone_at.push(now),
                _ => {}
            }
        }
        now = adapter.next_deadline().expect("a poll");
        adapter.tick(now);
    }
    assert!(matches!(gone_at[..], [at] if at > start + Ttl::DEFAULT.get()), "{gone_at:?}");
    assert_eq!(seen, [View::Unknown, View::Vacant]);
}

/// Regression: a restored store elected a standby in a state that was ignored as outdated. Renewals
/// then replaced the polls, and kept a tenure alive that the contender did not know of.
#[test]
fn unannounced_tenure_is_not_renewed_forever() {
    let start = Moment::from_nanos(1);
    let election = ElectionName::new("x").expect("a name of letters");
    let (mut adapter, session, state) = following_adapter(&election, start);
    adapter.submit(
        RequestId { process: session.process, number: 2 },
        campaign(session, &election),
        start,
    );
    let mut before_restore = Some(state);
    for renewal in 0..12 {
        let now = start + Ttl::DEFAULT.get() / 4 * renewal;
        adapter.renew(session, renewal.into());
        adapter.tick(now);
        while let Some(effect) = adapter.poll() {
            match effect {
                AdapterEffect::Run { number, step: StoreOperation::Renew { .. } } => {
                    adapter.on_result(number, Ok(StoreResponse::Lapsed(Vec::new())), now);
                }
                AdapterEffect::Run { number, .. } => {
                    let state = before_restore.take().unwrap_or(held_state(session, Token::new(2)));
                    adapter.on_result(number, Ok(StoreResponse::States(Vec::from([state]))), now);
                }
                AdapterEffect::Say(StoreEvent::Gone(_)) => return,
                _ => {}
            }
        }
    }
    panic!("the session still holds the election");
}

/// Regression: after one election was rolled back, an unknown view of any other had revision 0.
#[test]
fn view_goes_back_only_to_a_revision_that_the_store_reports() {
    let now = Moment::from_nanos(1);
    let election = ElectionName::new("x").expect("a name of letters");
    let (mut adapter, _, state) = following_adapter(&election, now);
    let entry = adapter.entry(&election);
    entry.reports.on_restored();
    assert_eq!(entry.unknown_update(&election, "", now).observation.revision, state.revision);
    let older = |revision| ElectionState { revision: Revision::new(revision), ..state.clone() };
    assert!(entry.record_state(older(2), now));
    assert!(!entry.record_state(older(1), now));
}

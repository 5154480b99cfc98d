//! Cases that the simulator does not cover: foreign holders, wall clocks and restores.

use alloc::string::ToString;

use super::*;
use crate::{ElectionName, Incarnation, Leader, SessionId, Value, WallTime, backend::HeldLease};

fn ttl(seconds: u64) -> Ttl {
    Ttl::new(Duration::from_secs(seconds)).unwrap()
}

fn at(millis: u64) -> Moment {
    Moment::from_nanos(millis * 1_000_000)
}

fn session(process: u64) -> SessionId {
    SessionId { process: Incarnation::from_random(process), number: 1 }
}

fn leader(seconds: u64) -> Leader {
    let id = CandidateId::new("other").unwrap();
    let value = Value::default();
    Leader { id, value, token: Token::new(7), ttl: ttl(seconds), since: WallTime::default() }
}

fn lease(version: u64, stamp: u64, holder: Holder) -> Lease<()> {
    let object = "first".to_string();
    let stamp = stamp.to_string();
    let token = Token::new(7);
    Lease {
        object,
        version,
        stamp,
        holder,
        token,
        slot: None,
        looks_abandoned: false,
        document: (),
    }
}

fn held_lease(version: u64, stamp: u64) -> Lease<()> {
    lease(version, stamp, Holder::Candidate(session(2), leader(10)))
}

/// The next action of a candidate with a 10 s ttl after reading `stored`.
fn contend(
    tracker: &mut ExpiryTracker<()>,
    stored: Option<Lease<()>>,
    millis: u64,
) -> CasAction<()> {
    let election = ElectionName::new("x").unwrap();
    let candidate = CandidateId::new("me").unwrap();
    let request = AcquireRequest {
        session: session(1),
        election,
        candidate,
        value: Value::default(),
        ttl: ttl(10),
    };
    let mut operation = CasOperation::from(LeaseRequest::Acquire(request));
    operation.next(tracker, at(millis));
    operation.on_response(tracker, CasResponse::Read(stored), at(millis));
    operation.next(tracker, at(millis))
}

fn granted_token(action: &CasAction<()>) -> Option<u64> {
    match action {
        CasAction::Write((), LeaseEdit::Grant(_, token)) => Some(token.get()),
        _ => None,
    }
}

#[test]
fn renewal_restarts_expiry_but_annotation_does_not() {
    let tracker = &mut ExpiryTracker::new(ttl(10));
    assert_eq!(granted_token(&contend(tracker, Some(held_lease(10, 1)), 1_000)), None);
    assert!(!tracker.on_watch_event(held_lease(11, 2), at(2_000)), "a renewal is no change");
    tracker.on_watch_event(held_lease(10, 1), at(3_000));
    tracker.on_watch_event(held_lease(12, 2), at(9_000));
    assert_eq!(granted_token(&contend(tracker, Some(held_lease(12, 2)), 11_999)), None);
    assert_eq!(granted_token(&contend(tracker, Some(held_lease(12, 2)), 12_000)), Some(13));
}

#[test]
fn abandoned_lease_is_shown_vacant_but_still_waited_out() {
    let abandoned = |version| Lease { looks_abandoned: true, ..held_lease(version, version) };
    let tracker = &mut ExpiryTracker::new(ttl(10));
    assert_eq!(granted_token(&contend(tracker, Some(abandoned(10)), 1_000)), None);
    let state = tracker.election_state(at(1_000));
    assert_eq!((state.holder, state.again), (None, Some(Duration::from_secs(10))));
    // The holder renews: only the wall clocks made the lease look abandoned.
    tracker.on_watch_event(abandoned(11), at(2_000));
    assert!(tracker.election_state(at(2_000)).holder.is_some());
}

#[test]
fn deleted_lease_is_waited_out_from_detection() {
    let tracker = &mut ExpiryTracker::new(ttl(10));
    contend(tracker, Some(held_lease(10, 1)), 1_000);
    let carried_over =
        CarriedOver { held_for: Some(ttl(10).get()), token: Token::new(7), slot: None };
    assert_eq!(contend(tracker, None, 9_000), CasAction::Create(carried_over));
    let recreated = Lease { object: "second".to_string(), ..lease(20, 0, Holder::Nobody(None)) };
    assert_eq!(granted_token(&contend(tracker, Some(recreated.clone()), 18_999)), None);
    assert_eq!(granted_token(&contend(tracker, Some(recreated), 19_000)), Some(21));
}

#[test]
fn tokens_increase_across_an_observed_restore() {
    let tracker = &mut ExpiryTracker::new(ttl(10));
    tracker.on_watch_event(Lease { token: Token::new(900), ..held_lease(901, 1) }, at(1_000));
    let restored = lease(20, 0, Holder::Nobody(None));
    assert_eq!(granted_token(&contend(tracker, Some(restored.clone()), 2_000)), None);
    assert_eq!(granted_token(&contend(tracker, Some(restored), 12_000)), Some(902));
}

#[test]
fn acquire_is_refused_if_foreign_lease_duration_is_too_short() {
    let foreign = |seconds| lease(10, 1, Holder::Stranger(session(3), leader(seconds)));
    let released = lease(11, 2, Holder::Nobody(None));
    let tracker = &mut ExpiryTracker::new(ttl(10));
    tracker.on_watch_event(foreign(10), at(1_000));
    let CasAction::End(Err(refusal)) = contend(tracker, Some(released.clone()), 20_999) else {
        panic!()
    };
    assert!(refusal.to_string().contains("a ttl of at most 9 s"), "{refusal}");
    assert_eq!(granted_token(&contend(tracker, Some(released.clone()), 21_000)), Some(12));

    let tracker = &mut ExpiryTracker::new(ttl(10));
    tracker.on_watch_event(foreign(11), at(1_000));
    assert_eq!(granted_token(&contend(tracker, Some(released), 2_000)), Some(12));
}

/// Regression: overlapping renewals conflicted, so a slow API server got three requests for each.
#[test]
fn one_write_satisfies_all_earlier_renewals() {
    let election = ElectionName::new("x").unwrap();
    let token = Token::new(7);
    let lease = HeldLease { session: session(2), election, token, ttl: ttl(10) };
    let [mut first, mut second, mut third] = [1_100, 1_200, 1_400].map(|requested_at| {
        CasOperation::from(LeaseRequest::Renew(lease.clone(), at(requested_at)))
    });
    let tracker = &mut ExpiryTracker::new(ttl(10));
    tracker.on_watch_event(held_lease(10, 1), at(1_000));
    assert_eq!(first.next(tracker, at(1_300)), CasAction::Write((), LeaseEdit::Renew));
    first.on_response(tracker, CasResponse::Written(held_lease(11, 2)), at(1_500));
    assert!(matches!(
        second.next(tracker, at(1_500)),
        CasAction::End(Ok(CasOutcome { written: true, .. }))
    ));
    assert_eq!(third.next(tracker, at(1_500)), CasAction::Write((), LeaseEdit::Renew));
}

#[test]
fn an_overwritten_lease_is_waited_out_and_gets_its_token_and_slot_back() {
    let election = ElectionName::new("x").unwrap();
    let slot = Some(Slot { election, name: Value::new("monday").unwrap(), token: Token::new(7) });
    let tracker = &mut ExpiryTracker::new(ttl(10));
    tracker.on_watch_event(Lease { slot: slot.clone(), ..held_lease(10, 1) }, at(1_000));
    let blank = Lease { token: Token::default(), ..lease(11, 0, Holder::Blank) };
    let carried_over =
        CarriedOver { held_for: Some(ttl(10).get()), token: Token::new(7), slot: slot.clone() };
    assert_eq!(
        contend(tracker, Some(blank), 2_000),
        CasAction::Write((), LeaseEdit::Restore(carried_over))
    );

    // A process that never saw the slot has taken the lease first.
    let action = contend(tracker, Some(held_lease(12, 2)), 3_000);
    assert_eq!(action, CasAction::Write((), LeaseEdit::Slot(slot.clone().unwrap())));
    let released = Lease { slot, ..lease(14, 3, Holder::Nobody(None)) };
    assert_eq!(granted_token(&contend(tracker, Some(released.clone()), 11_999)), None);
    assert_eq!(granted_token(&contend(tracker, Some(released), 12_000)), Some(15));
}

#[test]
fn a_blank_lease_that_was_never_seen_held_is_taken_at_once() {
    let tracker = &mut ExpiryTracker::new(ttl(10));
    tracker.on_watch_event(lease(10, 0, Holder::Blank), at(1_000));
    assert_eq!(
        granted_token(&contend(tracker, Some(lease(11, 0, Holder::Blank)), 1_001)),
        Some(12)
    );
}

#[test]
fn a_holder_of_another_elector_is_waited_out_for_two_leases() {
    let foreign = lease(10, 1, Holder::Stranger(session(3), leader(15)));
    let tracker = &mut ExpiryTracker::new(ttl(10));
    tracker.on_watch_event(foreign.clone(), at(1_000));
    assert_eq!(granted_token(&contend(tracker, Some(foreign.clone()), 30_999)), None);
    assert_eq!(granted_token(&contend(tracker, Some(foreign), 31_000)), Some(11));
}

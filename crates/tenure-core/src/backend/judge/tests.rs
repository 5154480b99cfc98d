//! The rules that the simulator's processes do not meet: strangers, wall clocks, restores.

use alloc::string::ToString;

use super::*;
use crate::{ElectionName, Incarnation, Leader, SessionId, Value, WallTime, backend::Hold};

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
    let (id, value) = (CandidateId::new("other").unwrap(), Value::default());
    Leader { id, value, token: Token::new(7), ttl: ttl(seconds), since: WallTime::default() }
}

fn lease(version: u64, stamp: u64, holder: Holder) -> Lease<()> {
    let (object, stamp, token) = ("first".to_string(), stamp.to_string(), Token::new(7));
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

fn held(version: u64, stamp: u64) -> Lease<()> {
    lease(version, stamp, Holder::Candidate(session(2), leader(10)))
}

/// What a candidate with a ttl of 10 s does when it has read this.
fn contend(judge: &mut Judge<()>, found: Option<Lease<()>>, millis: u64) -> Move<()> {
    let (election, candidate) = (ElectionName::new("x").unwrap(), CandidateId::new("me").unwrap());
    let bid =
        Bid { session: session(1), election, candidate, value: Value::default(), ttl: ttl(10) };
    let mut errand = Errand::from(Wish::Acquire(bid));
    errand.next(judge, at(millis));
    errand.heard(judge, Reply::Read(found), at(millis));
    errand.next(judge, at(millis))
}

fn granted(next: &Move<()>) -> Option<u64> {
    match next {
        Move::Write((), Edit::Grant(_, token)) => Some(token.get()),
        _ => None,
    }
}

#[test]
fn a_renewal_begins_the_time_anew_and_an_annotation_does_not() {
    let judge = &mut Judge::new(ttl(10));
    assert_eq!(granted(&contend(judge, Some(held(10, 1)), 1_000)), None);
    judge.told(held(11, 2), at(2_000));
    judge.told(held(10, 1), at(3_000));
    judge.told(held(12, 2), at(9_000));
    assert_eq!(granted(&contend(judge, Some(held(12, 2)), 11_999)), None);
    assert_eq!(granted(&contend(judge, Some(held(12, 2)), 12_000)), Some(13));
}

#[test]
fn what_looks_abandoned_is_shown_as_vacant_and_waited_out_all_the_same() {
    let old = |version| Lease { looks_abandoned: true, ..held(version, version) };
    let judge = &mut Judge::new(ttl(10));
    assert_eq!(granted(&contend(judge, Some(old(10)), 1_000)), None);
    let holding = judge.holding(at(1_000));
    assert_eq!((holding.holder, holding.again), (None, Some(Duration::from_secs(10))));
    // The holder renews: only the wall clocks made the lease look abandoned.
    judge.told(old(11), at(2_000));
    assert!(judge.holding(at(2_000)).holder.is_some());
}

#[test]
fn a_deleted_lease_is_waited_out_from_when_it_was_missed() {
    let judge = &mut Judge::new(ttl(10));
    contend(judge, Some(held(10, 1)), 1_000);
    let estate = Estate { held_for: Some(ttl(10).get()), token: Token::new(7), slot: None };
    assert_eq!(contend(judge, None, 9_000), Move::Create(estate));
    let new = Lease { object: "second".to_string(), ..lease(20, 0, Holder::Nobody(None)) };
    assert_eq!(granted(&contend(judge, Some(new.clone()), 18_999)), None);
    assert_eq!(granted(&contend(judge, Some(new), 19_000)), Some(21));
}

#[test]
fn tokens_rise_through_a_restore_for_those_who_remember() {
    let judge = &mut Judge::new(ttl(10));
    judge.told(Lease { token: Token::new(900), ..held(901, 1) }, at(1_000));
    let restored = lease(20, 0, Holder::Nobody(None));
    assert_eq!(granted(&contend(judge, Some(restored.clone()), 2_000)), None);
    assert_eq!(granted(&contend(judge, Some(restored), 12_000)), Some(902));
}

#[test]
fn nobody_contends_beside_strangers_that_would_not_wait_long_enough() {
    let stranger = |seconds| lease(10, 1, Holder::Stranger(session(3), leader(seconds)));
    let released = lease(11, 2, Holder::Nobody(None));
    let judge = &mut Judge::new(ttl(10));
    judge.told(stranger(10), at(1_000));
    let Move::End(Err(refusal)) = contend(judge, Some(released.clone()), 20_999) else { panic!() };
    assert!(refusal.to_string().contains("a ttl of at most 9 s"), "{refusal}");
    assert_eq!(granted(&contend(judge, Some(released.clone()), 21_000)), Some(12));

    let judge = &mut Judge::new(ttl(10));
    judge.told(stranger(11), at(1_000));
    assert_eq!(granted(&contend(judge, Some(released), 2_000)), Some(12));
}

/// Overlapping renewals refuted each other, and a slow API server got three requests for each.
#[test]
fn one_write_serves_the_renewals_that_were_asked_for_before_it() {
    let (election, token) = (ElectionName::new("x").unwrap(), Token::new(7));
    let hold = Hold { session: session(2), election, token, ttl: ttl(10) };
    let [mut first, mut second, mut third] =
        [1_100, 1_200, 1_400].map(|asked| Errand::from(Wish::Renew(hold.clone(), at(asked))));
    let judge = &mut Judge::new(ttl(10));
    judge.told(held(10, 1), at(1_000));
    assert_eq!(first.next(judge, at(1_300)), Move::Write((), Edit::Renew));
    first.heard(judge, Reply::Written(held(11, 2)), at(1_500));
    assert!(matches!(second.next(judge, at(1_500)), Move::End(Ok(Verdict { written: true, .. }))));
    assert_eq!(third.next(judge, at(1_500)), Move::Write((), Edit::Renew));
}

#[test]
fn an_overwritten_lease_is_waited_out_and_gets_its_token_and_slot_back() {
    let election = ElectionName::new("x").unwrap();
    let slot = Some(Slot { election, name: Value::new("monday").unwrap(), token: Token::new(7) });
    let judge = &mut Judge::new(ttl(10));
    judge.told(Lease { slot: slot.clone(), ..held(10, 1) }, at(1_000));
    let blank = Lease { token: Token::default(), ..lease(11, 0, Holder::Blank) };
    let estate = Estate { held_for: Some(ttl(10).get()), token: Token::new(7), slot: slot.clone() };
    assert_eq!(contend(judge, Some(blank), 2_000), Move::Write((), Edit::Restore(estate)));

    // A process that never saw the slot has taken the lease first.
    let next = contend(judge, Some(held(12, 2)), 3_000);
    assert_eq!(next, Move::Write((), Edit::Slot(slot.clone().unwrap())));
    let released = Lease { slot, ..lease(14, 3, Holder::Nobody(None)) };
    assert_eq!(granted(&contend(judge, Some(released.clone()), 11_999)), None);
    assert_eq!(granted(&contend(judge, Some(released), 12_000)), Some(15));
}

#[test]
fn a_blank_lease_that_was_never_seen_held_is_taken_at_once() {
    let judge = &mut Judge::new(ttl(10));
    judge.told(lease(10, 0, Holder::Blank), at(1_000));
    assert_eq!(granted(&contend(judge, Some(lease(11, 0, Holder::Blank)), 1_001)), Some(12));
}

#[test]
fn a_holder_of_another_elector_is_waited_out_for_two_leases() {
    let foreign = lease(10, 1, Holder::Stranger(session(3), leader(15)));
    let judge = &mut Judge::new(ttl(10));
    judge.told(foreign.clone(), at(1_000));
    assert_eq!(granted(&contend(judge, Some(foreign.clone()), 30_999)), None);
    assert_eq!(granted(&contend(judge, Some(foreign), 31_000)), Some(11));
}

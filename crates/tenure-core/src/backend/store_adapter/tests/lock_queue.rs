//! A waiter for a lock: its place, its polls, and what it tells its observers.

use super::*;
use crate::backend::{AnnouncementKind, Attempt, ElectionState, Obstacle, Queueing};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn name(text: &str) -> ElectionName {
    ElectionName::new(text).expect("a name of letters")
}

fn held(position: u32) -> Result<Attempt, StoreError> {
    let rival = SessionId { process: Incarnation::from_random(99), number: 1 };
    Ok(Attempt {
        state: ElectionState { position, ..held_state(rival, Token::new(7)) },
        blocked_by: None,
    })
}

fn free(position: u32) -> Result<Attempt, StoreError> {
    let state = ElectionState { holder: None, revision: Revision::new(8), position, again: None };
    Ok(Attempt { state, blocked_by: None })
}

fn blocked(response: Result<Attempt, StoreError>) -> Result<Attempt, StoreError> {
    response.map(|it| Attempt { blocked_by: Some(Obstacle::Paused), ..it })
}

struct Waiter {
    adapter: StoreAdapter,
    session: SessionId,
    now: Moment,
    obstacle: Obstacle,
    effects: Vec<AdapterEffect>,
}

impl Waiter {
    fn new() -> Self {
        let now = Moment::from_nanos(1);
        let (adapter, session) = open_adapter(Ttl::DEFAULT, now);
        Self {
            adapter: adapter.with_controls(),
            session,
            now,
            obstacle: Obstacle::NoResponse,
            effects: Vec::new(),
        }
    }

    /// A waiter for `x` whose first acquisition got this response.
    fn start(mode: Queueing, response: Result<Attempt, StoreError>) -> Self {
        let mut waiter = Self::new();
        waiter.contend("x", mode);
        assert_eq!(waiter.respond(response), ("acquire", ms(0)));
        waiter
    }

    fn submit(&mut self, command: Command) {
        let request = RequestId { process: self.session.process, number: 2 };
        self.adapter.submit(request, command, self.now);
    }

    fn contend(&mut self, election: &str, mode: Queueing) {
        self.adapter.follow_lazily(&name(election), self.now);
        self.adapter.set_queueing(&name(election), mode, self.now);
        self.submit(campaign(self.session, &name(election)));
    }

    /// Waits for the next request, and answers it. Returns its kind, and how long the wait was.
    fn respond(&mut self, response: Result<Attempt, StoreError>) -> (&'static str, Duration) {
        let started_at = self.now;
        self.collect_effects();
        while self.effects.is_empty() {
            self.now = self.adapter.next_deadline().expect("a poll").max(self.now);
            self.adapter.tick(self.now);
            self.collect_effects();
        }
        let AdapterEffect::Run { number, step } = self.effects.remove(0) else { unreachable!() };
        self.adapter.on_result(number, response.map(StoreResponse::from), self.now);
        self.collect_effects();
        let kind = if matches!(step, StoreOperation::Look(_)) { "read" } else { "acquire" };
        (kind, self.now.since(started_at))
    }

    fn collect_effects(&mut self) {
        for effect in effects(&mut self.adapter) {
            match effect {
                AdapterEffect::Run { .. } => self.effects.push(effect),
                AdapterEffect::Say(StoreEvent::Obstructed(_, obstacle)) => self.obstacle = obstacle,
                _ => {}
            }
        }
    }

    /// The elections for which it has announced a place since the last call.
    fn places(&mut self) -> Vec<ElectionName> {
        let announcements = announce_all(&mut self.adapter, self.now).into_iter();
        announcements
            .filter(|it| it.kind == AnnouncementKind::Place)
            .map(|it| it.request.election)
            .collect()
    }
}

#[test]
fn only_a_waiter_that_could_start_takes_a_place_and_finds_a_free_lock_busy() {
    use Obstacle::{Held, KeptForOthers, Outage, Paused, Refused, Vacant};
    let refused = Err(StoreError::Refused { why: "full".into() });
    let down = Err(StoreError::Unavailable { why: "down".into() });
    for (mode, response, has_place, obstacle) in [
        (Queueing::Join, held(1), true, Held),
        (Queueing::Join, free(2), true, KeptForOthers),
        (Queueing::Join, blocked(held(1)), false, Held),
        (Queueing::Join, blocked(free(1)), false, Paused),
        (Queueing::Join, refused, false, Refused("full".into())),
        (Queueing::Join, down, false, Outage("the store is unavailable: down".into())),
        (Queueing::Yield, free(2), false, KeptForOthers),
        (Queueing::Ignore, free(1), false, Vacant),
    ] {
        let mut waiter = Waiter::start(mode, response.clone());
        let outcome = (!waiter.places().is_empty(), waiter.obstacle);
        assert_eq!(outcome, (has_place, obstacle), "{mode:?}, {response:?}");
    }
}

#[test]
fn waiter_that_the_store_refuses_withdraws_its_place() {
    let mut waiter = Waiter::start(Queueing::Join, held(1));
    waiter.places();
    for _ in 0..20 {
        let is_read = matches!(
            waiter.effects[..],
            [AdapterEffect::Run { step: StoreOperation::Look(_), .. }]
        );
        let refused = Err(StoreError::Refused { why: "the lease is too long".into() });
        waiter.adapter.changed(Change::Everything, waiter.now);
        waiter.respond(if is_read { free(1) } else { refused });
    }
    let announcements = announce_all(&mut waiter.adapter, waiter.now);
    assert_eq!(
        Vec::from_iter(announcements.iter().map(|it| it.kind)),
        [AnnouncementKind::Withdrawal]
    );
    assert_eq!(waiter.obstacle, Obstacle::Refused("the lease is too long".into()));
}

#[test]
fn polls_slow_down_to_one_acquisition_a_second() {
    let mut waiter = Waiter::start(Queueing::Join, held(2));
    let first_polls = [(); 5].map(|()| waiter.respond(held(2)));
    assert_eq!(
        first_polls,
        [10_000, 10_000, 10_000, 15_000, 22_500].map(|us| ("read", Duration::from_micros(us)))
    );
    (0..20).for_each(|_| _ = waiter.respond(held(2)));
    waiter.places();
    for _ in 0..3 {
        assert_eq!(waiter.respond(held(2)), ("acquire", ms(1000)));
        assert_eq!(waiter.places().len(), 1);
    }
}

#[test]
fn notified_waiter_polls_quickly_only_while_the_lock_is_free() {
    let mut waiter = Waiter::new();
    waiter.adapter.set_notified(true);
    waiter.contend("x", Queueing::Join);
    waiter.respond(held(2));
    assert_eq!(waiter.respond(free(2)), ("acquire", ms(1000)));
    assert_eq!(waiter.respond(free(2)), ("read", ms(10)));
}

#[test]
fn withdrawal_is_confirmed_only_when_the_place_is_gone() {
    let mut waiter = Waiter::start(Queueing::Join, held(1));
    waiter.places();
    waiter.submit(Command::Withdraw { session: waiter.session, election: name("x") });
    waiter.respond(held(1));
    assert!(waiter.adapter.has_open_requests());
    waiter.places();
    assert!(!waiter.adapter.has_open_requests());
}

#[test]
fn notification_brings_the_poll_forward_by_position() {
    for (position, expected) in
        [(1, ("acquire", ms(0))), (2, ("read", ms(5))), (9, ("read", ms(40)))]
    {
        let mut waiter = Waiter::start(Queueing::Join, held(position));
        (0..50).for_each(|_| _ = waiter.respond(held(position)));
        waiter.adapter.changed(Change::Elections([name("x")].into()), waiter.now);
        assert_eq!(waiter.respond(held(position)), expected);
    }
}

#[test]
fn waiter_acquires_when_it_is_first_or_the_lock_stays_free() {
    let mut first = Waiter::start(Queueing::Join, held(1));
    assert_eq!(first.respond(free(1)), ("read", ms(5)));
    assert_eq!(
        first.obstacle,
        Obstacle::Held,
        "a caller that gives up now has found the lock busy"
    );
    assert_eq!(first.respond(held(1)), ("acquire", ms(0)));

    // A handover may name it.
    let mut third = Waiter::start(Queueing::Join, held(3));
    let polls = [(); 4].map(|()| third.respond(free(3)));
    assert_eq!(polls, [("read", ms(15)), ("read", ms(15)), ("acquire", ms(0)), ("read", ms(15))]);
}

/// Regression: behind a pooler, the requests of many waiters delayed an agent's free locks.
#[test]
fn ninth_waiter_of_a_process_takes_a_place_when_one_becomes_free() {
    let mut waiter = Waiter::new();
    let elections = ["j", "i", "h", "g", "f", "e", "d", "c", "b", "a"];
    for election in elections {
        waiter.contend(election, Queueing::Join);
        waiter.respond(held(1));
    }
    assert_eq!(waiter.places(), elections.map(name)[..8]);
    waiter.submit(Command::Withdraw { session: waiter.session, election: name("g") });
    waiter.collect_effects();
    waiter.effects.retain(|it| {
        !matches!(it, AdapterEffect::Run { step: StoreOperation::Withdraw { .. }, .. })
    });
    assert_eq!(waiter.respond(held(1)), ("acquire", ms(0)));
    assert_eq!(waiter.places(), [name("b")]);
}

/// Regression: eight standbys at an agent on Redis left no place for its other callers.
#[test]
fn process_has_more_places_on_a_store_with_notifications() {
    let mut waiter = Waiter::new();
    waiter.adapter.set_notified(true);
    for number in 0..70 {
        waiter.contend(&alloc::format!("lock-{number}"), Queueing::Join);
        waiter.respond(held(1));
    }
    assert_eq!(waiter.places().len(), 64);
}

//! Admission with each of its queues full, on paused time and without a store.

use std::{any::Any, cell::Cell, future::pending};

use tokio::time::{sleep, timeout};

use super::*;
use crate::http::{
    candidate::{CandidateKey, registration::Phase, shutdown, slot},
    wire::Problem,
};

const LIMITS: Limits = Limits { candidates: 6, starting: 2, attempts_at_store: Some(1) };
const LOCK: &str = "wait_ms=1000&timeout_ms=3000";
const UNLIMITED_LOCK: &str = "lock=true&timeout_ms=3000";
const TRY_LOCK: &str = "wait_ms=0&timeout_ms=3000";
const CAMPAIGN: &str = "timeout_ms=3000";
const RESUME: &str = "checks=true&resume=a-1-7-1388&timeout_ms=3000";

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A store on which every election has a slow standby.
#[derive(Debug, Clone, Copy)]
enum Store {
    Up,
    Silent,
}

impl StoreProbe for Store {
    async fn ping(&self, _: &ElectionName) -> Result<(), Problem> {
        match self {
            Self::Up => Ok(()),
            Self::Silent => pending().await,
        }
    }

    async fn is_paused(&self, _: &ElectionName) -> bool {
        false
    }
}

/// What stands in the way of the candidate `a`.
#[derive(Debug, Clone, Copy)]
enum Obstacle {
    None,
    Capacity,
    StartPermits,
    /// Leaders have fallen behind, which pauses newcomers for three seconds.
    LateLeaders,
    /// The id is in use, and so are all places for its waiters.
    WaitingRoom,
    /// Another candidate has the id, and waits at the store.
    Id,
    /// Another candidate has the id, and the store has not responded to it.
    StartingId,
    ElectionQueue,
}

struct Port(Admission);

impl Port {
    fn new() -> Self {
        Self(Admission::new(LIMITS, Arc::default(), Drift::default()))
    }

    async fn admit(
        &self,
        id: &str,
        query: &str,
        store: Store,
    ) -> Result<(AdmissionGuard, Terms, TimeBudget), CandidateError> {
        let request = CandidateRequest::for_test(id, query).unwrap();
        let terms = async { Ok(Terms { ttl: Ttl::DEFAULT, process: None, hang_timeout: None }) };
        self.0.admit(&request, TimeBudget::new(&request), terms, &store).await
    }

    /// Admits `a`, and returns the name of the outcome with the milliseconds that it took.
    async fn outcome(&self, query: &str, store: Store) -> (String, u128) {
        let started_at = Instant::now();
        let name = match self.admit("a", query, store).await {
            Ok(_) => String::from("admitted"),
            Err(error) => format!("{error:?}").split('(').next().unwrap().to_owned(),
        };
        (name, started_at.elapsed().as_millis())
    }

    /// A candidate that the store has queued.
    async fn queued(&self, id: &str, query: &str) -> AdmissionGuard {
        let (mut guard, ..) = self.admit(id, query, Store::Up).await.unwrap();
        guard.registration().set_phase(Phase::Waiting);
        guard.release_start_permit();
        guard
    }

    /// Dropping the result removes the obstacle, unless that ends by itself.
    async fn block(&self, obstacle: Obstacle) -> Box<dyn Any> {
        let take_all = |permits: &Arc<Semaphore>| {
            let count = u32::try_from(permits.available_permits()).unwrap();
            Box::new(Arc::clone(permits).try_acquire_many_owned(count).unwrap())
        };
        match obstacle {
            Obstacle::None => {}
            Obstacle::Capacity => return take_all(&self.0.capacity),
            Obstacle::StartPermits => return take_all(&self.0.start_limit.newcomers),
            Obstacle::LateLeaders => {
                let mut crowd = Vec::new();
                for number in 0..100 {
                    let key = CandidateKey::parse(&format!("other-{number}"), "a").unwrap();
                    crowd.push(self.0.registry.register(&key, None).await.unwrap());
                }
                self.0.on_leader_tick(Ttl::new(ms(15_000)).unwrap(), ms(1000), ms(0));
            }
            Obstacle::WaitingRoom => {
                return Box::new((
                    self.queued("a", CAMPAIGN).await,
                    take_all(&self.0.id_queue.waiting_room),
                ));
            }
            Obstacle::Id => return Box::new(self.queued("a", CAMPAIGN).await),
            Obstacle::StartingId => {
                let (mut guard, ..) = self.admit("a", CAMPAIGN, Store::Up).await.unwrap();
                guard.release_start_permit();
                return Box::new(guard);
            }
            Obstacle::ElectionQueue => return Box::new(self.queued("b", LOCK).await),
        }
        Box::new(())
    }

    fn free_start_permits(&self) -> usize {
        self.0.start_limit.newcomers.available_permits()
    }

    #[track_caller]
    fn assert_all_returned(&self, situation: &str) {
        let Admission { capacity, start_limit, id_queue, registry, election_queue } = &self.0;
        let permits =
            [capacity, &start_limit.newcomers, &start_limit.leaders, &id_queue.waiting_room];
        assert_eq!(permits.map(|it| it.available_permits()), [6, 2, 2, 3], "{situation}");
        assert!(
            id_queue.turns.is_empty() && election_queue.as_ref().unwrap().is_empty(),
            "{situation}"
        );
        assert_eq!(registry.count(), 0, "{situation}");
    }
}

#[tokio::test(start_paused = true)]
async fn newcomer_waits_or_is_refused_at_a_full_queue() {
    use Obstacle::*;
    for (obstacle, query, store, expected, expected_ms) in [
        (None, LOCK, Store::Silent, "admitted", 0),
        (Capacity, LOCK, Store::Up, "Full", 0),
        (Capacity, RESUME, Store::Up, "Full", 0),
        (StartPermits, LOCK, Store::Up, "Overloaded", 1167),
        (StartPermits, RESUME, Store::Up, "admitted", 0),
        (LateLeaders, CAMPAIGN, Store::Up, "Overloaded", 2000),
        (LateLeaders, "timeout_ms=9000", Store::Up, "admitted", 3000),
        (LateLeaders, RESUME, Store::Up, "admitted", 0),
        (WaitingRoom, LOCK, Store::Up, "IdInUse", 20),
        (Id, LOCK, Store::Up, "IdInUse", 1020),
        (Id, TRY_LOCK, Store::Up, "IdInUse", 20),
        // With only this port, the id can only be that of another thread.
        (Id, "wait_ms=0", Store::Up, "NotElected", 20),
        (Id, CAMPAIGN, Store::Silent, "IdInUse", 20),
        (ElectionQueue, LOCK, Store::Up, "NotElected", 1000),
        (ElectionQueue, "slot=5&wait_ms=1000", Store::Up, "NotElected", 1000),
        (ElectionQueue, TRY_LOCK, Store::Up, "admitted", 0),
        (ElectionQueue, CAMPAIGN, Store::Up, "admitted", 0),
        (None, UNLIMITED_LOCK, Store::Silent, "admitted", 0),
        (WaitingRoom, UNLIMITED_LOCK, Store::Up, "IdInUse", 20),
        (ElectionQueue, UNLIMITED_LOCK, Store::Up, "admitted", 0),
        // An outage must never look like a busy lock.
        (Id, LOCK, Store::Silent, "Unavailable", 1750),
        (StartingId, TRY_LOCK, Store::Up, "StoreTimedOut", 3000),
        (ElectionQueue, LOCK, Store::Silent, "Unavailable", 1750),
        (ElectionQueue, "slot=5&wait_ms=1000", Store::Silent, "StoreTimedOut", 6000),
    ] {
        let (port, situation) = (Port::new(), format!("{obstacle:?}, {query}, {store:?}"));
        let blocker = port.block(obstacle).await;
        assert_eq!(port.outcome(query, store).await, (expected.into(), expected_ms), "{situation}");
        drop(blocker);
        port.assert_all_returned(&situation);
    }
}

#[tokio::test(start_paused = true)]
async fn waiter_holds_no_start_permit_and_its_wait_is_charged_to_its_budget() {
    // The obstacle goes after 100 ms. Then: when it is admitted, the end of its wait, and its store deadline.
    for (obstacle, expected) in [
        (Obstacle::StartPermits, [100, 1000, 1500]),
        (Obstacle::Id, [100, 1000, 1600]),
        (Obstacle::ElectionQueue, [100, 1000, 1600]),
    ] {
        let port = Port::new();
        let (blocker, started_at) = (port.block(obstacle).await, Instant::now());
        let unblock = async {
            sleep(ms(100)).await;
            let is_for_permit = matches!(obstacle, Obstacle::StartPermits);
            assert_eq!(
                port.free_start_permits(),
                if is_for_permit { 0 } else { 2 },
                "{obstacle:?}"
            );
            drop(blocker);
        };
        let (admitted, ()) =
            tokio::join!(port.admit("a", "wait_ms=1000&timeout_ms=1500", Store::Up), unblock);
        let (guard, _, budget) = admitted.unwrap();
        let times = [
            started_at.elapsed(),
            budget.wait_end - started_at,
            budget.store_deadline - started_at,
        ];
        assert_eq!(times, expected.map(ms), "{obstacle:?}");
        assert_eq!(port.free_start_permits(), 1, "{obstacle:?}");
        drop(guard);
        port.assert_all_returned(&format!("{obstacle:?}"));
    }
}

#[tokio::test(start_paused = true)]
async fn threads_that_share_an_id_get_it_in_their_order_of_arrival() {
    let port = Port::new();
    let blocker = port.block(Obstacle::Id).await;
    // Each arrives at this time, and holds the id for 100 ms.
    let thread = async |arrives_at| {
        let started_at = Instant::now();
        sleep(ms(arrives_at)).await;
        let guard = port.queued("a", LOCK).await;
        let admitted_at = started_at.elapsed().as_millis();
        sleep(ms(100)).await;
        drop(guard);
        admitted_at
    };
    let unblock = async {
        sleep(ms(100)).await;
        drop(blocker);
    };
    let (third, second, first, ()) =
        tokio::join!(biased; thread(30), thread(20), thread(10), unblock);
    assert_eq!([first, second, third], [100, 200, 300]);
    port.assert_all_returned("three threads");
}

#[tokio::test(start_paused = true)]
async fn id_of_a_waiter_in_the_election_queue_is_known_to_be_busy() {
    let port = Port::new();
    let blocker = port.block(Obstacle::ElectionQueue).await;
    let try_lock = async {
        sleep(ms(100)).await;
        port.outcome(TRY_LOCK, Store::Up).await
    };
    let (waiter, outcome) = tokio::join!(port.outcome(LOCK, Store::Up), try_lock);
    assert_eq!([waiter, outcome], [("NotElected".into(), 1000), ("IdInUse".into(), 20)]);
    drop(blocker);
    port.assert_all_returned("a try-lock beside a waiter");
}

#[tokio::test(start_paused = true)]
async fn descriptors_are_reserved_only_until_the_elector_is_connected() {
    let port = Port::new();
    let (mut guard, ..) = port.admit("a", LOCK, Store::Up).await.unwrap();
    let has_reserved =
        |guard: &AdmissionGuard| guard.start_permit.as_ref().unwrap().descriptors.is_some();
    assert!(has_reserved(&guard));
    guard.on_connected();
    assert!(!has_reserved(&guard));
}

#[tokio::test(start_paused = true)]
async fn caller_that_leaves_at_any_step_gives_everything_back() {
    use Obstacle::*;
    for (obstacle, leaves_at_ms) in [
        (StartPermits, 100),
        (LateLeaders, 100),
        (Id, 100),
        // While it retries to register, while it pings the store, and while it awaits the holder's outcome.
        (Id, 1010),
        (Id, 1500),
        (StartingId, 1500),
        (ElectionQueue, 100),
        (ElectionQueue, 1500),
    ] {
        let (port, situation) = (Port::new(), format!("{obstacle:?} at {leaves_at_ms} ms"));
        let blocker = port.block(obstacle).await;
        let outcome = timeout(ms(leaves_at_ms), port.outcome(LOCK, Store::Silent)).await;
        assert!(outcome.is_err(), "{situation}: {outcome:?}");
        drop(blocker);
        port.assert_all_returned(&situation);
    }
}

#[tokio::test(start_paused = true)]
async fn terms_that_fail_or_hang_give_everything_back() {
    for hangs in [false, true] {
        let (port, request) = (Port::new(), CandidateRequest::for_test("a", LOCK).unwrap());
        let free_permits = Cell::new(None);
        let terms = async {
            free_permits.set(Some(port.free_start_permits()));
            if hangs { pending().await } else { Err(CandidateError::StoreTimedOut) }
        };
        let admitted = port.0.admit(&request, TimeBudget::new(&request), terms, &Store::Up);
        assert!(!matches!(timeout(ms(100), admitted).await, Ok(Ok(_))));
        assert_eq!(free_permits.get(), Some(1), "the terms are resolved under a start permit");
        port.assert_all_returned(&format!("hangs: {hangs}"));
    }
}

#[tokio::test(start_paused = true)]
async fn waiter_that_gets_no_second_start_permit_gives_its_id_and_turn_back() {
    let port = Port::new();
    let holder = port.block(Obstacle::ElectionQueue).await;
    let take_permits = async {
        sleep(ms(250)).await;
        let permits = port.block(Obstacle::StartPermits).await;
        drop(holder);
        permits
    };
    let (outcome, blocker) = tokio::join!(port.outcome(LOCK, Store::Up), take_permits);
    assert_eq!(outcome, ("Overloaded".into(), 1250));
    drop(blocker);
    port.assert_all_returned("no second permit");
}

#[tokio::test(start_paused = true)]
async fn release_ends_the_wait_in_the_election_queue() {
    let port = Port::new();
    let blocker = port.block(Obstacle::ElectionQueue).await;
    let release = async {
        sleep(ms(100)).await;
        let registration = port.0.registry.find(&CandidateKey::parse("e", "a").unwrap()).unwrap();
        registration.release(None, None).unwrap();
    };
    let (outcome, ()) = tokio::join!(port.outcome(LOCK, Store::Up), release);
    assert_eq!(outcome, ("NotElected".into(), 100));
    drop(blocker);
    port.assert_all_returned("released");
}

#[tokio::test(start_paused = true)]
async fn shutdown_sends_waiters_to_another_port() {
    // The shutdown begins after 100 ms, and the obstacle goes after 200 ms.
    for (obstacle, expected_ms) in
        [(Obstacle::StartPermits, 200), (Obstacle::Id, 100), (Obstacle::ElectionQueue, 100)]
    {
        let port = Port::new();
        let blocker = port.block(obstacle).await;
        let shut_down = async {
            sleep(ms(100)).await;
            shutdown::withdraw_waiting(&port.0.registry).await;
        };
        let unblock = async {
            sleep(ms(200)).await;
            drop(blocker);
        };
        let (outcome, (), ()) = tokio::join!(port.outcome(LOCK, Store::Up), shut_down, unblock);
        assert_eq!(outcome, ("ShuttingDown".into(), expected_ms), "{obstacle:?}");
        assert_eq!(port.outcome(CAMPAIGN, Store::Up).await, ("ShuttingDown".into(), 0));
        port.assert_all_returned(&format!("{obstacle:?}"));
    }
}

/// It has passed the last check of the shutdown, so it must find the order to stop when it starts.
#[tokio::test(start_paused = true)]
async fn shutdown_during_the_wait_for_a_second_start_permit_withdraws_the_candidate() {
    let port = Port::new();
    let holder = port.block(Obstacle::ElectionQueue).await;
    let candidate = async {
        let (guard, ..) = port.admit("a", LOCK, Store::Up).await.unwrap();
        timeout(ms(0), guard.registration().wait_for_stop(None)).await.unwrap();
        assert!(!slot::enter_taking_slot(guard.registration()));
    };
    let shut_down = async {
        sleep(ms(100)).await;
        let permits = port.block(Obstacle::StartPermits).await;
        drop(holder);
        sleep(ms(100)).await;
        tokio::join!(biased; shutdown::withdraw_waiting(&port.0.registry), async { drop(permits) });
    };
    tokio::join!(candidate, shut_down);
    port.assert_all_returned("shutdown before a second permit");
}

/// Regression: it was refused as a duplicate, and its retries never found the id free.
#[tokio::test(start_paused = true)]
async fn lock_without_a_limit_gets_its_id_in_turn_and_then_has_time_for_the_store() {
    const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);
    let port = Port::new();
    let holder = port.block(Obstacle::Id).await;
    let release = async {
        sleep(WEEK.saturating_sub(ms(500))).await;
        let release = async {
            sleep(ms(500)).await;
            drop(holder);
        };
        tokio::join!(port.outcome(LOCK, Store::Up), release).0
    };
    let waiter = async {
        let (guard, _, budget) = port.admit("a", UNLIMITED_LOCK, Store::Up).await.unwrap();
        guard.registration().set_phase(Phase::Waiting);
        (guard, budget.store_deadline - Instant::now())
    };
    let ((guard, time_for_store), later_outcome) = tokio::join!(waiter, release);
    assert_eq!((time_for_store, later_outcome), (ms(3000), ("IdInUse".into(), 1020)));
    drop(guard);
    port.assert_all_returned("unlimited wait");
}

//! The queue for a lock, as the SQL and Lua keep it.

use std::time::Duration;

use tenure_core::{
    CandidateId, ElectionName,
    backend::{
        AcquireRequest, Announcement, AnnouncementKind, Controls, HeldLease, MAX_QUEUE_LEN,
        MAX_STANDBYS, Obstacle,
    },
    timing::Ttl,
};
use tenure_testkit::servers::Postgres;

use super::{TTL, postgres, redis, withdrawals::Contender};
use crate::{connect_options, first_request};

const PLACE: AnnouncementKind = AnnouncementKind::Place;
const LEFT: AnnouncementKind = AnnouncementKind::Withdrawal;

/// One process under test, and the entries of others.
struct Queue {
    url: String,
    own: Contender,
}

impl Queue {
    /// The process under test is number 1.
    async fn connect(url: &str) -> Self {
        let own = Contender::connect_to(url, 1).await;
        own.acquire_until_elected().await;
        own.withdraw().await;
        Self { url: url.to_owned(), own }
    }

    fn controls(&self) -> &dyn Controls {
        self.own.backend.controls().expect("controls")
    }

    fn election(&self) -> ElectionName {
        self.own.request.election.clone()
    }

    async fn announce(&self, process: u64, kind: AnnouncementKind) {
        let request =
            first_request(&connect_options(&self.url, process, TTL, TTL), self.election().as_str());
        self.controls().announce(Announcement { request, kind }).await.expect("a response");
    }

    async fn read_position(&self) -> u32 {
        let states =
            self.controls().look_in_turn(self.own.request.session.process, vec![self.election()]);
        states.await.expect("a response")[0].position
    }

    /// Returns the position at a refusal, and gives a grant back.
    async fn try_in_turn(&self) -> Result<(), u32> {
        let attempt =
            self.controls().acquire_in_turn(self.own.request.clone()).await.expect("a response");
        self.own.withdraw().await;
        assert_eq!(attempt.blocked_by, None);
        attempt.state.holder.map(drop).ok_or(attempt.state.position)
    }

    async fn release(&self, lease: HeldLease, successor: Option<CandidateId>) {
        assert!(self.own.backend.release(lease, successor).await.expect("a response"));
    }
}

async fn check_order(queue: &Queue) {
    let usual = AnnouncementKind::Standby(Announcement::USUAL_LIFETIME);
    let standbys = Vec::from_iter((2..).take(MAX_STANDBYS).map(|process| (process, usual)));
    for (situation, announcements, expected) in [
        ("nobody waits", &[][..], Ok(())),
        ("it has no place", &[(2, PLACE), (3, PLACE)], Err(3)),
        ("it is first", &[(1, PLACE), (2, PLACE)], Ok(())),
        ("it is second", &[(2, PLACE), (1, PLACE), (3, PLACE)], Err(2)),
        ("a renewal keeps a place", &[(2, PLACE), (1, PLACE), (2, PLACE)], Err(2)),
        ("the first has left", &[(2, PLACE), (1, PLACE), (2, LEFT)], Ok(())),
        ("the first has come again", &[(2, PLACE), (1, PLACE), (2, LEFT), (2, PLACE)], Ok(())),
        ("a service's standby has no place", &[(2, usual), (1, PLACE)], Ok(())),
        (
            "the first gave up its place for a while",
            &[(2, PLACE), (1, PLACE), (2, usual), (2, PLACE)],
            Err(2),
        ),
        ("standbys leave room for places", &[&standbys[..], &[(99, PLACE)]].concat(), Err(2)),
    ] {
        for (process, kind) in announcements {
            queue.announce(*process, *kind).await;
        }
        assert_eq!(queue.read_position().await, expected.err().unwrap_or(1), "{situation}");
        assert_eq!(queue.try_in_turn().await, expected, "{situation}");
        for (process, _) in announcements {
            queue.announce(*process, LEFT).await;
        }
    }
}

async fn check_exceptions(queue: &Queue) {
    let AcquireRequest { session, candidate, ttl, .. } = queue.own.request.clone();
    queue.announce(2, PLACE).await;
    let state = queue.own.backend.acquire(queue.own.request.clone()).await.expect("a response");
    let token = state.token_of(session).expect("a service ignores the queue");
    let state = queue
        .controls()
        .acquire_in_turn(queue.own.request.clone())
        .await
        .expect("a response")
        .state;
    assert_eq!(state.token_of(session), Some(token), "a holder keeps its lease");

    let lease = HeldLease { session, election: queue.election(), token, ttl };
    queue.release(lease, Some(candidate)).await;
    assert_eq!(queue.try_in_turn().await, Ok(()), "a handover goes before the queue");

    queue.controls().set_paused(queue.election(), true).await.expect("a response");
    let attempt = queue.controls().acquire_in_turn(queue.own.request.clone()).await;
    assert!(
        attempt
            .is_ok_and(|it| it.blocked_by == Some(Obstacle::Paused) && it.state.holder.is_none())
    );
    queue.controls().set_paused(queue.election(), false).await.expect("a response");
    queue.announce(2, LEFT).await;
}

async fn check_dead_waiters(queue: &Queue) {
    for process in (2..).take(MAX_QUEUE_LEN + 1) {
        queue.announce(process, PLACE).await;
    }
    let marks = queue.controls().marks(vec![queue.election()]).await.expect("a response");
    assert_eq!(marks[0].announced.len(), MAX_QUEUE_LEN);
    assert_eq!(
        queue.try_in_turn().await,
        Err(u32::try_from(MAX_QUEUE_LEN + 1).expect("a small number"))
    );
    tokio::time::sleep(Announcement::PLACE_LIFETIME).await;
    assert_eq!(queue.try_in_turn().await, Ok(()), "all places expire together");
}

/// `delay_places` leaves what a dead waiter's place looks like after the clock was set back by an hour.
async fn check_queue(url: &str, delay_places: impl Fn()) {
    let queue = Queue::connect(url).await;
    check_order(&queue).await;
    check_exceptions(&queue).await;
    queue.announce(2, PLACE).await;
    delay_places();
    assert_eq!(queue.try_in_turn().await, Ok(()), "a place from the future blocks nobody");
    queue.announce(2, LEFT).await;
    check_dead_waiters(&queue).await;
}

#[tokio::test]
async fn queue_on_redis() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = redis(dir.path());
    let script = "for _, field in ipairs(redis.call('HKEYS', KEYS[1])) do \
          if string.find(field, '^standby ') then \
            local expiry, rest = string.match(redis.call('HGET', KEYS[1], field), '^(%d+)(.*)') \
            redis.call('HSET', KEYS[1], field, string.format('%.0f', expiry + 3.6e9) .. rest) \
          end \
        end";
    let delay_places =
        || drop(redis.cli(&["EVAL", script, "1", "{tenure}:record:withdrawn"]).expect("Redis"));
    check_queue(&redis.url_for(TTL), delay_places).await;
}

#[tokio::test]
async fn queue_on_postgres() {
    let postgres = postgres();
    let statement = "UPDATE tenure_lease SET expires_at = expires_at + '1h' WHERE ttl_ms = 3000";
    check_queue(&postgres.url(), || drop(postgres.sql(statement).expect("PostgreSQL"))).await;
}

/// After a failover, a waiter with a longer lease waits longer. With a place, it would block the others.
#[tokio::test]
async fn waiter_in_its_own_grace_period_is_blocked_on_postgres() {
    let postgres = Postgres::start(&[]).expect("PostgreSQL");
    let queue = Queue::connect(&postgres.url()).await;
    postgres.sql("UPDATE tenure_lease_line SET lineage = 'another server'").expect("PostgreSQL");
    queue.own.acquire_until_elected().await;
    let mut long = Contender::connect_to(&postgres.url(), 2).await;
    long.request.ttl = Ttl::new(Duration::from_secs(600)).expect("a lease");
    let attempt = long.backend.controls().expect("controls").acquire_in_turn(long.request.clone());
    assert_eq!(attempt.await.expect("a response").blocked_by, Some(Obstacle::GracePeriod));
}

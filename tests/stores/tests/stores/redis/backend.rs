//! The individual `Backend` operations against a real Redis.

mod eviction;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use tenure_core::{
    CandidateId, ElectionName, Incarnation, SessionId, Token, Value,
    backend::{AcquireRequest, Backend, Change, Connect, ElectionState, HeldLease, StoreError},
    timing::Ttl,
};
use tenure_testkit::{
    TEST_TIMEOUT, assert_safe, assert_safe_eq, proxy::Proxy, servers::Redis, suite::assert_expired,
};

use super::IN_MEMORY;

const TTL: Duration = Duration::from_millis(600);

fn ttl() -> Ttl {
    Ttl::new(TTL).expect("a ttl")
}

fn name(name: &str) -> ElectionName {
    ElectionName::new(name).expect("a name")
}

/// A simulated process: one backend and one session.
#[derive(Clone)]
struct Process {
    backend: Arc<dyn Backend>,
    session: SessionId,
    ttl: Ttl,
}

impl Process {
    async fn start(redis: &Redis, number: u64) -> Self {
        Self::with_ttl(redis, number, ttl()).await
    }

    async fn with_ttl(redis: &Redis, number: u64, ttl: Ttl) -> Self {
        Self::connect(&redis.url_for(ttl.get()), number, ttl).await
    }

    async fn connect(url: &str, number: u64, ttl: Ttl) -> Self {
        let (url, process) = (url.into(), Incarnation::from_random(number));
        let connect = Connect { url, process, ttl, timeout: TEST_TIMEOUT, only_looks: false };
        let backend = tenure_redis::connect(&connect).await.expect("Redis");
        let process = Self { backend, session: SessionId { process, number: 1 }, ttl };
        process.backend.open(process.session, ttl).await.expect("a session");
        process
    }

    fn later(&self) -> Self {
        let session = SessionId { number: self.session.number + 1, ..self.session };
        Self { session, ..self.clone() }
    }

    async fn acquire_request(&self, election: &str, id: &str) -> Result<ElectionState, StoreError> {
        let candidate = CandidateId::new(id).expect("an id");
        let value = Value::new(format!("value\u{e9} of {id}")).expect("a value");
        let session = self.session;
        let election = name(election);
        self.backend
            .acquire(AcquireRequest { session, election, candidate, value, ttl: self.ttl })
            .await
    }

    async fn token(&self, election: &str) -> Option<Token> {
        self.acquire_request(election, "c").await.ok()?.token_of(self.session)
    }

    /// Retries until the election is won.
    async fn elected(&self, election: &str) -> Token {
        let started = Instant::now();
        loop {
            if let Some(token) = self.token(election).await {
                return token;
            }
            assert!(started.elapsed() < TEST_TIMEOUT, "{election} stays vacant");
            tokio::time::sleep(TTL / 32).await;
        }
    }

    /// Asserts that a lease or grace period that began after `since` prevents a grant.
    async fn assert_waits(&self, election: &str, since: Instant) {
        if self.token(election).await.is_some() {
            assert_expired(since, self.ttl.get());
            panic!("the test took longer than a lease");
        }
    }

    fn lease(&self, election: &str, token: Token) -> HeldLease {
        HeldLease { session: self.session, election: name(election), token, ttl: self.ttl }
    }

    async fn state_of(&self, election: &str) -> ElectionState {
        self.backend.look(vec![name(election)]).await.expect("an answer").remove(0)
    }
}

fn start() -> (tempfile::TempDir, Redis) {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &IN_MEMORY).expect("Redis");
    (dir, redis)
}

/// Waits for the next change notification.
async fn next_change(backend: &dyn Backend) -> Change {
    tokio::time::timeout(TEST_TIMEOUT, backend.changed()).await.expect("a hint")
}

/// Regression: a release between the first request and the subscription was only noticed half a ttl
/// later.
#[tokio::test]
async fn follow_notifies_once_subscribed() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    assert_eq!(next_change(&*one.backend).await, Change::Everything);
    one.backend.follow(name("e"));
    assert_eq!(next_change(&*one.backend).await, Change::Elections(vec![name("e")]));
}

/// Regression: the backend also closed its command connection. A Redis at its client limit accepts
/// no new ones, so every lease was lost.
#[tokio::test]
async fn losing_pubsub_connection_keeps_command_connection() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    assert_eq!(next_change(&*one.backend).await, Change::Everything);
    one.backend.follow(name("e"));
    assert_eq!(next_change(&*one.backend).await, Change::Elections(vec![name("e")]));
    // Lists the backend's connection and that of `redis-cli`, which is new on each call.
    let connections = || {
        let listed = redis.cli(&["CLIENT", "LIST", "TYPE", "normal"]).expect("an answer");
        let ids = listed.lines().filter_map(|line| line.split(' ').next().map(str::to_owned));
        ids.collect::<BTreeSet<_>>()
    };
    let before = connections();
    assert_eq!(redis.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]).expect("an answer"), "1");
    assert_eq!(next_change(&*one.backend).await, Change::Everything);
    let after = connections();
    assert!(!before.is_disjoint(&after), "{before:?} and {after:?}");
}

/// Regression: after a failed subscription, for example at the client limit, no change was
/// delivered until the next reconnect.
#[tokio::test]
async fn notifications_resume_after_subscribe_failure() {
    let (_dir, redis) = start();
    let deny_channels = ["ACL", "SETUSER", "default", "resetchannels"];
    assert_eq!(redis.cli(&deny_channels).expect("an answer"), "OK");
    let one = Process::start(&redis, 1).await;
    assert_eq!(next_change(&*one.backend).await, Change::Everything);
    one.backend.follow(name("e"));
    // Wait for two denials: on the first connection, and on its replacement.
    while redis.cli(&["ACL", "LOG"]).expect("an answer").lines().nth(1).is_none_or(|n| n < "2") {
        // Notifications are fetched in the background meanwhile.
        tokio::time::sleep(TTL / 32).await;
    }
    assert_eq!(redis.cli(&["ACL", "SETUSER", "default", "allchannels"]).expect("an answer"), "OK");
    assert_eq!(next_change(&*one.backend).await, Change::Everything);
}

#[tokio::test]
async fn repeated_acquire_returns_same_token() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    let two = Process::start(&redis, u64::MAX).await;
    let token = one.elected("e").await;
    let renewed_at = Instant::now();
    assert_eq!(one.token("e").await, Some(token));
    let refused = two.acquire_request("e", "d").await.expect("an answer");
    let (holder, leader) = refused.holder.clone().expect("a holder");
    if holder == two.session {
        assert_expired(renewed_at, TTL);
    }
    assert_eq!((holder, leader.token), (one.session, token));
    assert_eq!((leader.id.as_str(), leader.value.as_str()), ("c", "value\u{e9} of c"));
    let retry_after = refused.again.expect("when to ask again");
    assert!(
        retry_after <= TTL + Duration::from_millis(1) && retry_after > TTL / 4,
        "{retry_after:?}"
    );
    // A later session of the same process implies that nothing runs under the earlier one.
    let later = one.later();
    let next = later.elected("e").await;
    assert_safe!(next > token);
    let gone =
        one.backend.renew(one.session, vec![one.lease("e", token)]).await.expect("an answer");
    assert_safe_eq!(gone, [name("e")]);
    // A late request from the older session does not take the election back.
    one.assert_waits("e", renewed_at).await;
    assert_eq!(later.token("e").await, Some(next));
}

/// After a network outage, TCP backoff delays retransmission on an old connection by seconds.
#[tokio::test]
async fn renewal_bypasses_stuck_connection() {
    let (_dir, redis) = start();
    let proxy = Proxy::start(redis.port()).expect("a proxy");
    let process = Incarnation::from_random(1);
    let long = Duration::from_secs(8);
    let url = proxy.url(&redis.url_for(long), redis.port()).into();
    let ttl = Ttl::new(long).expect("a ttl");
    let connect = Connect { url, process, ttl, timeout: TEST_TIMEOUT, only_looks: false };
    let backend = tenure_redis::connect(&connect).await.expect("Redis");
    proxy.hold_requests();
    let lapsed = backend.renew(SessionId { process, number: 1 }, Vec::new()).await;
    assert_eq!(lapsed.expect("an answer by another connection"), []);
}

#[tokio::test]
async fn bulk_renewal_reports_lost_elections() {
    let (_dir, redis) = start();
    // A hundred grants must fit between two renewals, also on a busy host.
    let ttl = Ttl::new(TTL * 5).expect("a ttl");
    let one = Process::with_ttl(&redis, 1, ttl).await;
    let mut leases = Vec::new();
    one.elected("many/0").await;
    // More elections than one script call can renew.
    for index in 0..1100 {
        let election = format!("many/{index}");
        let token = one.token(&election).await.expect("a grant");
        leases.push(one.lease(&election, token));
        if index % 100 == 0 {
            one.backend.renew(one.session, leases.clone()).await.expect("an answer");
        }
    }
    let lost = [name("many/7"), name("many/1099")];
    for election in &lost {
        let [lease, record] =
            ["lease", "record"].map(|kind| format!("{{tenure}}:{kind}:{election}"));
        redis.cli(&["DEL", &lease, &record]).expect("an answer");
    }
    let named = one.backend.renew(one.session, leases.clone()).await.expect("an answer");
    assert_safe!(lost.iter().all(|election| named.contains(election)), "{named:?}");
    assert_eq!(named, lost);
    // All the others were extended by a full ttl.
    let left = one.state_of("many/8").await.again.expect("a lease");
    assert!(left > ttl.get() / 2, "{left:?}");
    one.backend.close(one.session).await.expect("an answer");
    for election in ["many/0", "many/500", "many/1098"] {
        assert_eq!(one.state_of(election).await.holder, None, "{election} after the end");
    }
}

#[tokio::test]
async fn release_reserves_election_for_successor() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    let two = Process::start(&redis, 2).await;
    let token = one.elected("e").await;
    let successor = CandidateId::new("heir").expect("an id");
    let released = one.backend.release(one.lease("e", token), Some(successor.clone())).await;
    assert_eq!(released, Ok(true));
    assert_eq!(one.backend.release(one.lease("e", token), Some(successor)).await, Ok(false));
    let other = one.later().acquire_request("e", "other").await.expect("an answer");
    assert_eq!(other.holder, None);
    assert!(other.again.expect("when to ask again") <= TTL / 4 + Duration::from_millis(1));
    let state = two.acquire_request("e", "heir").await.expect("an answer");
    let next = state.token_of(two.session).expect("the election that was kept for it");
    assert_safe!(next > token);
    // A reservation for a candidate that never arrives expires quickly.
    let nobody = CandidateId::new("nobody").expect("an id");
    assert_eq!(two.backend.release(two.lease("e", next), Some(nobody)).await, Ok(true));
    let started = Instant::now();
    let last = one.later().elected("e").await;
    assert_safe!(last > next);
    assert!(started.elapsed() < TTL, "{:?}", started.elapsed());
}

/// Regression: after a backward clock jump, nobody led for the length of the jump. The same happens
/// with a promoted server whose clock is behind the old primary's, or with data that was copied
/// without key expiry times.
#[tokio::test]
async fn dead_leader_is_replaced_despite_wrong_key_expiry() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    let two = Process::start(&redis, 2).await;
    let lease = "{tenure}:lease:e";
    for extend_command in [["PEXPIRE", lease, "3600000"].as_slice(), &["PERSIST", lease]] {
        let dead = loop {
            let token = one.elected("e").await;
            // On a busy host, the lease may have expired already.
            if redis.cli(extend_command).expect("an answer") == "1" {
                break token;
            }
        };
        let started = Instant::now();
        let token = two.elected("e").await;
        assert_safe!(token > dead);
        assert_expired(started, TTL);
        // An observer must not be sent into a busy retry loop.
        redis.cli(&["PERSIST", lease]).expect("an answer");
        assert_eq!(one.state_of("e").await.again, None);
        two.backend.release(two.lease("e", token), None).await.expect("an answer");
    }
    redis.cli(&["SET", "{tenure}:next:e", "nobody", "PX", "3600000"]).expect("an answer");
    two.elected("e").await;
}

#[tokio::test]
async fn tokens_and_revisions_increase_after_data_loss() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    one.backend.follow(name("e"));
    let token = one.elected("e").await;
    // Put the highest token ahead of the server's clock, as after a failover to a host whose clock
    // is behind.
    let ahead = Token::new(token.get() + 3_600_000_000);
    assert_eq!(one.backend.release(one.lease("e", token), None).await, Ok(true));
    let ahead_text = ahead.get().to_string();
    redis.cli(&["HSET", "{tenure}:record:e", "token", &ahead_text]).expect("an answer");
    assert_eq!(one.state_of("e").await.revision.get(), ahead.get());
    let flushed_at = Instant::now();
    redis.cli(&["FLUSHALL"]).expect("an answer");
    let vacant = one.state_of("e").await;
    let next = one.elected("e").await;
    assert_safe!(next > ahead, "{next} after {ahead}");
    assert_expired(flushed_at, TTL);
    assert_eq!((vacant.holder, vacant.revision.get()), (None, ahead.get()));
}

#[tokio::test]
async fn restarted_server_delays_grants_but_renews_immediately() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut redis = Redis::start(dir.path(), &super::DURABLE).expect("Redis");
    let one = Process::start(&redis, 1).await;
    let two = Process::start(&redis, 2).await;
    let kept = one.elected("kept").await;
    let left = one.elected("left").await;
    assert_eq!(one.backend.release(one.lease("left", left), None).await, Ok(true));
    let killed_at = Instant::now();
    redis.kill();
    redis.restart().expect("Redis again");
    let restarted = Instant::now();
    // An existing grant is renewed as soon as the connection is back.
    let lease = one.lease("kept", kept);
    loop {
        match one.backend.renew(one.session, vec![lease.clone()]).await {
            Ok(lapsed) => break assert_eq!(lapsed, []),
            Err(_) => assert!(restarted.elapsed() < TTL, "no renewal within the lease"),
        }
        tokio::time::sleep(TTL / 64).await;
    }
    // The server cannot know that its data is complete: an election that looks free may be held.
    two.assert_waits("left", killed_at).await;
    // Likewise, one that looks held may have been granted to another candidate since.
    one.assert_waits("kept", killed_at).await;
    let error = one.acquire_request("kept", "c").await.expect_err("a grant from old data");
    assert!(error.to_string().contains("it elects no leader until"), "{error}");
    // Regression: the message contained a countdown, so every attempt logged it again.
    assert_eq!(one.acquire_request("kept", "c").await, Err(error));
    let next = two.elected("left").await;
    assert_safe!(next > left);
    assert_expired(killed_at, TTL);
}

/// An election's record doubles as the high-water mark of the built-in fence.
#[tokio::test]
async fn a_write_under_an_old_token_is_refused() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    let two = Process::start(&redis, 2).await;
    let fenced = |token: &str, command: &[&str]| {
        let guard = ["EVAL", tenure::fence::REDIS, "2", "{tenure}:record:e", "{tenure}:data"];
        let reply = redis.cli(&[&guard, &[token][..], command].concat());
        reply.expect("an answer")
    };
    let write = |token: Token, value: &str| {
        fenced(&token.get().to_string(), &["SET", "{tenure}:data", value])
    };
    let old = one.elected("e").await;
    assert_eq!(write(old, "first"), "OK");
    let new = two.elected("e").await;
    // Before the new leader has written anything.
    let refused = write(old, "stale");
    assert_safe_eq!(redis.cli(&["GET", "{tenure}:data"]).expect("an answer"), "first");
    assert!(refused.contains(&format!("{new} was presented since")), "{refused}");
    assert_eq!(write(new, "second"), "OK");
    assert_safe_eq!(redis.cli(&["GET", "{tenure}:data"]).expect("an answer"), "second");
    // A made-up token does not corrupt the election's own counter.
    let refused = fenced("18446744073709551614", &[]);
    assert!(refused.contains("NOTOKEN"), "{refused}");
    assert_safe!(one.elected("e").await > new);
}

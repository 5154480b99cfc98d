//! The operations of the port on a real Redis, one by one.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use tenure_core::{
    CandidateId, ElectionName, Incarnation, SessionId, Token, Value,
    backend::{Backend, Bid, Change, Connect, Hold, Holding, StoreError},
    timing::Ttl,
};
use tenure_testkit::{PATIENCE, assert_safe, proxy::Proxy, servers::Redis};

use crate::FLEETING;

const TTL: Duration = Duration::from_millis(600);

fn ttl() -> Ttl {
    Ttl::new(TTL).expect("a ttl")
}

fn name(name: &str) -> ElectionName {
    ElectionName::new(name).expect("a name")
}

/// One process.
#[derive(Clone)]
struct Process {
    backend: Arc<dyn Backend>,
    session: SessionId,
}

impl Process {
    async fn start(redis: &Redis, number: u64) -> Self {
        let process = Incarnation::from_random(number);
        let url = redis.url_for(TTL).into();
        let connect = Connect { url, process, ttl: ttl(), timeout: PATIENCE, only_looks: false };
        let backend = tenure_redis::connect(&connect).await.expect("Redis");
        let process = Self { backend, session: SessionId { process, number: 1 } };
        process.backend.open(process.session, ttl()).await.expect("a session");
        process
    }

    fn later(&self) -> Self {
        let session = SessionId { number: self.session.number + 1, ..self.session };
        Self { session, ..self.clone() }
    }

    async fn bid(&self, election: &str, id: &str) -> Result<Holding, StoreError> {
        let candidate = CandidateId::new(id).expect("an id");
        let value = Value::new(format!("value\u{e9} of {id}")).expect("a value");
        let (session, election) = (self.session, name(election));
        self.backend.acquire(Bid { session, election, candidate, value, ttl: ttl() }).await
    }

    async fn token(&self, election: &str) -> Option<Token> {
        self.bid(election, "c").await.ok()?.token_of(self.session)
    }

    /// Contends until it is elected, as the answers say when to ask again.
    async fn elected(&self, election: &str) -> Token {
        let begun = Instant::now();
        loop {
            if let Some(token) = self.token(election).await {
                return token;
            }
            assert!(begun.elapsed() < PATIENCE, "{election} stays vacant");
            tokio::time::sleep(TTL / 32).await;
        }
    }

    fn hold(&self, election: &str, token: Token) -> Hold {
        Hold { session: self.session, election: name(election), token, ttl: ttl() }
    }

    async fn stands(&self, election: &str) -> Holding {
        self.backend.look(vec![name(election)]).await.expect("an answer").remove(0)
    }
}

fn start() -> (tempfile::TempDir, Redis) {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = Redis::start(dir.path(), &FLEETING).expect("Redis");
    (dir, redis)
}

/// The next thing that the store pushes.
async fn pushed(backend: &dyn Backend) -> Change {
    tokio::time::timeout(PATIENCE, backend.changed()).await.expect("a hint")
}

/// A release between the first question and the subscription was found half a ttl later.
#[tokio::test]
async fn who_begins_to_follow_is_told_from_when_on_it_hears() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    assert_eq!(pushed(&*one.backend).await, Change::Everything);
    one.backend.follow(name("e"));
    assert_eq!(pushed(&*one.backend).await, Change::Elections(vec![name("e")]));
}

/// Regression: the backend gave up its other connection as well. Redis with too many clients lets
/// no new one in, and every lease was lost.
#[tokio::test]
async fn the_end_of_the_connection_for_hints_costs_no_other_one() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    assert_eq!(pushed(&*one.backend).await, Change::Everything);
    one.backend.follow(name("e"));
    assert_eq!(pushed(&*one.backend).await, Change::Elections(vec![name("e")]));
    // The backend's own connection, and that of whoever asks, which is another one each time.
    let connections = || {
        let listed = redis.ask(&["CLIENT", "LIST", "TYPE", "normal"]).expect("an answer");
        let ids = listed.lines().filter_map(|line| line.split(' ').next().map(str::to_owned));
        ids.collect::<BTreeSet<_>>()
    };
    let before = connections();
    assert_eq!(redis.ask(&["CLIENT", "KILL", "TYPE", "pubsub"]).expect("an answer"), "1");
    assert_eq!(pushed(&*one.backend).await, Change::Everything);
    let after = connections();
    assert!(!before.is_disjoint(&after), "{before:?} and {after:?}");
}

/// Regression: when Redis had too many clients, say, no change was told until the next connection.
#[tokio::test]
async fn changes_are_told_again_when_what_was_in_the_way_has_passed() {
    let (_dir, redis) = start();
    let deaf = ["ACL", "SETUSER", "default", "resetchannels"];
    assert_eq!(redis.ask(&deaf).expect("an answer"), "OK");
    let one = Process::start(&redis, 1).await;
    assert_eq!(pushed(&*one.backend).await, Change::Everything);
    one.backend.follow(name("e"));
    // On the first connection, and on the one that took its place.
    while redis.ask(&["ACL", "LOG"]).expect("an answer").lines().nth(1).is_none_or(|n| n < "2") {
        // The hints are fetched meanwhile, too.
        tokio::time::sleep(TTL / 32).await;
    }
    assert_eq!(redis.ask(&["ACL", "SETUSER", "default", "allchannels"]).expect("an answer"), "OK");
    assert_eq!(pushed(&*one.backend).await, Change::Everything);
}

#[tokio::test]
async fn asked_again_the_same_token_is_given() {
    let (_dir, redis) = start();
    let (one, two) = (Process::start(&redis, 1).await, Process::start(&redis, u64::MAX).await);
    let token = one.elected("e").await;
    assert_eq!(one.token("e").await, Some(token));
    let refused = two.bid("e", "d").await.expect("an answer");
    let (holder, leader) = refused.holder.clone().expect("a holder");
    assert_eq!((holder, leader.token), (one.session, token));
    assert_eq!((leader.id.as_str(), leader.value.as_str()), ("c", "value\u{e9} of c"));
    let again = refused.again.expect("when to ask again");
    assert!(again <= TTL + Duration::from_millis(1) && again > TTL / 4, "{again:?}");
    // A later session of the same process says that nothing runs under the former.
    let later = one.later();
    let next = later.elected("e").await;
    assert_safe!(next > token);
    let gone = one.backend.renew(one.session, vec![one.hold("e", token)]).await.expect("an answer");
    assert_eq!(gone, [name("e")]);
    // And an older one that comes late takes nothing back.
    assert_eq!(one.token("e").await, None);
    assert_eq!(later.token("e").await, Some(next));
}

/// After a network has stood still, the kernel sends again on an old connection only seconds later.
#[tokio::test]
async fn a_renewal_does_not_wait_for_a_connection_that_is_stuck() {
    let (_dir, redis) = start();
    let proxy = Proxy::before(redis.port()).expect("a proxy");
    let (process, long) = (Incarnation::from_random(1), Duration::from_secs(8));
    let (url, ttl) =
        (proxy.url(&redis.url_for(long), redis.port()).into(), Ttl::new(long).expect("a ttl"));
    let connect = Connect { url, process, ttl, timeout: PATIENCE, only_looks: false };
    let backend = tenure_redis::connect(&connect).await.expect("Redis");
    proxy.hold_back();
    let lapsed = backend.renew(SessionId { process, number: 1 }, Vec::new()).await;
    assert_eq!(lapsed.expect("an answer by another connection"), []);
}

#[tokio::test]
async fn a_renewal_names_what_is_lost_among_many() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    let mut holds = Vec::new();
    one.elected("many/0").await;
    // More than one script call renews.
    for at in 0..1100 {
        let election = format!("many/{at}");
        let token = one.token(&election).await.expect("a grant");
        holds.push(one.hold(&election, token));
        if at % 100 == 0 {
            one.backend.renew(one.session, holds.clone()).await.expect("an answer");
        }
    }
    let lost = [name("many/7"), name("many/1099")];
    for election in &lost {
        redis.ask(&["DEL", &format!("{{tenure}}:lease:{election}")]).expect("an answer");
    }
    let named = one.backend.renew(one.session, holds.clone()).await.expect("an answer");
    assert_eq!(named, lost);
    // Extended by a whole ttl, all of them.
    let left = one.stands("many/8").await.again.expect("a lease");
    assert!(left > TTL / 2, "{left:?}");
    one.backend.close(one.session).await.expect("an answer");
    for election in ["many/0", "many/500", "many/1098"] {
        assert_eq!(one.stands(election).await.holder, None, "{election} after the end");
    }
}

#[tokio::test]
async fn a_released_election_is_kept_for_whom_it_was_given_to() {
    let (_dir, redis) = start();
    let (one, two) = (Process::start(&redis, 1).await, Process::start(&redis, 2).await);
    let token = one.elected("e").await;
    let heir = CandidateId::new("heir").expect("an id");
    let released = one.backend.release(one.hold("e", token), Some(heir.clone())).await;
    assert_eq!(released, Ok(true));
    assert_eq!(one.backend.release(one.hold("e", token), Some(heir)).await, Ok(false));
    let other = one.later().bid("e", "other").await.expect("an answer");
    assert_eq!(other.holder, None);
    assert!(other.again.expect("when to ask again") <= TTL / 4 + Duration::from_millis(1));
    let holding = two.bid("e", "heir").await.expect("an answer");
    let next = holding.token_of(two.session).expect("the election that was kept for it");
    assert_safe!(next > token);
    // Kept for somebody who never comes, it is free soon.
    let nobody = CandidateId::new("nobody").expect("an id");
    assert_eq!(two.backend.release(two.hold("e", next), Some(nobody)).await, Ok(true));
    let begun = Instant::now();
    let last = one.later().elected("e").await;
    assert!(last > next && begun.elapsed() < TTL, "{:?}", begun.elapsed());
}

/// Nobody led for as long as the clock was set back. A promoted server whose clock is behind the
/// former's shows the same, and so does a copy of the data that was made without the ends of its keys.
#[tokio::test]
async fn a_dead_leader_is_succeeded_although_its_lease_seems_to_last() {
    let (_dir, redis) = start();
    let (one, two) = (Process::start(&redis, 1).await, Process::start(&redis, 2).await);
    let lease = "{tenure}:lease:e";
    for lasts in [["PEXPIRE", lease, "3600000"].as_slice(), &["PERSIST", lease]] {
        let dead = loop {
            let token = one.elected("e").await;
            // On a busy machine it may have run out already.
            if redis.ask(lasts).expect("an answer") == "1" {
                break token;
            }
        };
        let begun = Instant::now();
        let token = two.elected("e").await;
        assert!(token > dead && begun.elapsed() >= TTL, "{:?}", begun.elapsed());
        // An observer is not told to ask again at once, and again.
        redis.ask(&["PERSIST", lease]).expect("an answer");
        assert_eq!(one.stands("e").await.again, None);
        two.backend.release(two.hold("e", token), None).await.expect("an answer");
    }
    redis.ask(&["SET", "{tenure}:next:e", "nobody", "PX", "3600000"]).expect("an answer");
    two.elected("e").await;
}

#[tokio::test]
async fn tokens_and_revisions_rise_without_their_record() {
    let (_dir, redis) = start();
    let one = Process::start(&redis, 1).await;
    one.backend.follow(name("e"));
    let token = one.elected("e").await;
    // The highest token so far lies ahead of the server's clock, as after a failover to a
    // machine whose clock is behind.
    let ahead = Token::new(token.get() + 3_600_000_000);
    assert_eq!(one.backend.release(one.hold("e", token), None).await, Ok(true));
    let ahead_text = ahead.get().to_string();
    redis.ask(&["HSET", "{tenure}:record:e", "token", &ahead_text]).expect("an answer");
    assert_eq!(one.stands("e").await.revision.get(), ahead.get());
    redis.ask(&["FLUSHALL"]).expect("an answer");
    let vacant = one.stands("e").await;
    assert_eq!((vacant.holder, vacant.revision.get()), (None, ahead.get()));
    let begun = Instant::now();
    let next = one.elected("e").await;
    assert!(next > ahead, "{next} after {ahead}");
    assert!(begun.elapsed() >= TTL, "elected {:?} after a flush", begun.elapsed());
}

#[tokio::test]
async fn a_restarted_server_elects_nobody_for_a_ttl_and_renews_at_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut redis = Redis::start(dir.path(), &crate::LASTING).expect("Redis");
    let (one, two) = (Process::start(&redis, 1).await, Process::start(&redis, 2).await);
    let (kept, left) = (one.elected("kept").await, one.elected("left").await);
    assert_eq!(one.backend.release(one.hold("left", left), None).await, Ok(true));
    redis.kill();
    redis.restart().expect("Redis again");
    let restarted = Instant::now();
    // What was granted before is renewed as soon as there is a connection again.
    let hold = one.hold("kept", kept);
    loop {
        match one.backend.renew(one.session, vec![hold.clone()]).await {
            Ok(lapsed) => break assert_eq!(lapsed, []),
            Err(_) => assert!(restarted.elapsed() < TTL, "no renewal within the lease"),
        }
        tokio::time::sleep(TTL / 64).await;
    }
    // The server cannot know that its data is complete: what looks free may be held.
    assert_eq!(two.token("left").await, None);
    // And what looks held may have been given to another since.
    let error = one.bid("kept", "c").await.expect_err("a grant from old data");
    assert!(error.to_string().contains("it elects no leader until"), "{error}");
    // A reason that counted the time down was told anew with each attempt.
    assert_eq!(one.bid("kept", "c").await, Err(error));
    let next = two.elected("left").await;
    assert!(next > left && restarted.elapsed() >= TTL, "{:?}", restarted.elapsed());
}

/// The record of an election is the mark of the ready-made fence.
#[tokio::test]
async fn a_write_under_an_old_token_is_refused() {
    let (_dir, redis) = start();
    let (one, two) = (Process::start(&redis, 1).await, Process::start(&redis, 2).await);
    let fenced = |token: &str, command: &[&str]| {
        let guard = ["EVAL", tenure::fence::REDIS, "2", "{tenure}:record:e", "{tenure}:data"];
        let answer = redis.ask(&[&guard, &[token][..], command].concat());
        answer.expect("an answer")
    };
    let write = |token: Token, value: &str| {
        fenced(&token.get().to_string(), &["SET", "{tenure}:data", value])
    };
    let old = one.elected("e").await;
    assert_eq!(write(old, "first"), "OK");
    let new = two.elected("e").await;
    // Before the new leader has written anything.
    let refused = write(old, "stale");
    assert!(refused.contains(&format!("{new} was presented since")), "{refused}");
    assert_eq!(write(new, "second"), "OK");
    assert_eq!(redis.ask(&["GET", "{tenure}:data"]).expect("an answer"), "second");
    // A number out of nowhere does not spoil the election's own count.
    let refused = fenced("18446744073709551614", &[]);
    assert!(refused.contains("NOTOKEN"), "{refused}");
    assert!(one.elected("e").await > new);
}

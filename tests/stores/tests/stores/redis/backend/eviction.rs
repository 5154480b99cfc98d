//! A `volatile-*` policy: Redis evicts the lease of a leader, which does not hear of it.

use std::time::{Duration, Instant};

use tenure_core::{backend::LeaderRequest, timing::Ttl};
use tenure_test_support::wait_until;
use tenure_testkit::{
    assert_safe, assert_safe_eq,
    servers::{Redis, Sentinels, others, redis_cli},
    suite::assert_expired,
};

use super::{Process, name, start};
use crate::redis::IN_MEMORY;

const LEASE: Duration = Duration::from_secs(2);

/// A primary with the policy `volatile-lru`, and at first without a memory limit.
struct Server {
    url: String,
    port: u16,
    login: &'static [&'static str],
}

impl Server {
    fn new(url: &str, port: u16, login: &'static [&'static str]) -> Self {
        let server = Self { url: format!("{url}?longest={}s", LEASE.as_secs()), port, login };
        server.cli("CONFIG SET maxmemory-policy volatile-lru");
        server
    }

    fn of(redis: &Redis) -> Self {
        Self::new(&redis.url(), redis.port(), &[])
    }

    fn cli(&self, command: &str) -> String {
        redis_cli(self.port, self.login, &command.split(' ').collect::<Vec<_>>())
            .expect("an answer")
    }

    fn set_limit(&self, limit: &str) {
        self.cli(&format!("CONFIG SET maxmemory {limit}"));
    }

    /// Makes Redis evict every key that it may.
    fn evict(&self) {
        self.set_limit("1");
        wait_until("the eviction", || self.cli("INFO keyspace").contains("expires=0"));
        self.set_limit("1gb");
    }

    async fn process(&self, number: u64) -> Process {
        Process::connect(&self.url, number, Ttl::new(LEASE).expect("a ttl")).await
    }

    /// Contends with the script of release 0.1.8 until that has won.
    fn elect_old_release(&self, election: &str) {
        let info = self.cli("INFO");
        let field = |key| info.lines().find_map(|line| line.strip_prefix(key)).expect(key);
        let (run, replication, ttl) =
            (field("run_id:"), field("master_replid:"), LEASE.as_millis());
        let args = format!(
            "5 @server @lease:{election} @record:{election} @next @longest {run}-{replication} 9 1 old old {ttl} 0 news {ttl} 0"
        );
        let args = args.replace('@', "{tenure}:");
        let mut command = vec!["EVAL", include_str!("acquire-0.1.8.lua")];
        command.extend(args.split(' '));
        wait_until("a grant", || {
            redis_cli(self.port, self.login, &command).expect("an answer").contains(" old")
        });
    }
}

/// Wins the election, and renews once with this memory limit. Returns when the lease began.
async fn lead(server: &Server, election: &str, limit: &str) -> Instant {
    let leader = server.process(1).await;
    let lease = leader.lease(election, leader.elected(election).await);
    tokio::time::sleep(LEASE / 4).await;
    server.set_limit(limit);
    let renewed_at = Instant::now();
    assert_eq!(leader.backend.renew(leader.session, vec![lease]).await, Ok(Vec::new()));
    renewed_at
}

async fn successor_waits_for_the_copy(server: &Server) {
    server.set_limit("1gb");
    let renewed_at = lead(server, "copied", "1gb").await;
    server.evict();
    server.process(2).await.elected("copied").await;
    assert_expired(renewed_at, LEASE);
}

async fn successor_waits_for_an_old_release(server: &Server) {
    server.set_limit("0");
    server.elect_old_release("old");
    // That release goes on renewing, beyond the grace period of the new policy.
    server.cli("PERSIST {tenure}:lease:old");
    server.set_limit("1gb");
    let successor = server.process(2).await;
    successor.elected("other").await;
    let renewed_at = Instant::now();
    assert_eq!(server.cli(&format!("PEXPIRE {{tenure}}:lease:old {}", LEASE.as_millis())), "1");
    server.evict();
    successor.elected("old").await;
    assert_expired(renewed_at, LEASE);
}

async fn old_release_waits_when_eviction_is_turned_off(server: &Server) {
    server.set_limit("0");
    let renewed_at = lead(server, "new", "1gb").await;
    server.evict();
    server.set_limit("0");
    server.elect_old_release("new");
    assert_expired(renewed_at, LEASE);
}

async fn assert_one_leader(server: &Server) {
    successor_waits_for_the_copy(server).await;
    successor_waits_for_an_old_release(server).await;
    old_release_waits_when_eviction_is_turned_off(server).await;
}

#[tokio::test]
async fn evicted_lease_has_one_leader() {
    let (_dir, redis) = start();
    let server = Server::of(&redis);
    assert_one_leader(&server).await;

    // Eviction is turned on and off again, and no script runs in between.
    let renewed_at = lead(&server, "unnoticed", "0").await;
    server.evict();
    server.set_limit("0");
    server.process(2).await.elected("unnoticed").await;
    assert_expired(renewed_at, LEASE);
}

#[tokio::test]
async fn evicted_lease_has_one_leader_under_sentinel() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Sentinels::start(dir.path()).expect("Redis under Sentinel");
    let port = group.servers[group.primary().expect("a primary")].port();
    assert_one_leader(&Server::new(&group.url(), port, &["-a", Sentinels::PASSWORD])).await;
}

#[tokio::test]
async fn evicted_lease_is_read_renewed_and_released_in_every_version() {
    let others = others::redis().unwrap_or_else(|error| panic!("{error}"));
    for (version, program) in others.into_iter().chain([("default", "redis-server".into())]) {
        let dir = tempfile::tempdir().expect("a directory");
        let redis = Redis::start_program(&program, dir.path(), &IN_MEMORY).expect(version);
        let server = Server::of(&redis);
        server.set_limit("1gb");
        let (one, two) = (server.process(1).await, server.process(2).await);
        let token = one.elected("e").await;
        server.evict();
        assert_eq!(two.state_of("e").await.token_of(one.session), Some(token), "{version}");
        let controls = one.backend.controls().expect("controls");
        let marks = controls.marks(vec![name("e")]).await.expect("an answer");
        assert_eq!(marks[0].holder, Some((one.session, token)));
        assert_eq!(controls.set_request(name("e"), token, LeaderRequest::Keep).await, Ok(true));

        // Redis stays full, and has nothing left to evict.
        server.set_limit("1");
        let lease = one.lease("e", token);
        assert_eq!(one.backend.renew(one.session, vec![lease.clone()]).await, Ok(Vec::new()));
        assert_eq!(one.backend.release(lease.clone(), None).await, Ok(true), "{version}");
        assert_safe_eq!(one.backend.renew(one.session, vec![lease]).await.unwrap(), [name("e")]);
        server.set_limit("1gb");
        assert_safe!(two.token("e").await.expect(version) > token, "{version}");
        server.evict();
        two.backend.close(two.session).await.expect("an answer");
        assert!(one.token("e").await.is_some(), "{version}");
    }
}

#[tokio::test]
async fn longest_lease_survives_and_a_copy_from_the_future_is_cut() {
    let (_dir, redis) = start();
    let server = Server::of(&redis);
    server.set_limit("1gb");
    server.process(1).await.elected("e").await;
    server.evict();
    let shorter = Process::start(&redis, 2).await;
    let refusal = shorter.acquire_request("e", "c").await.expect_err("a shorter maximum");
    assert!(refusal.to_string().contains("HDEL {tenure}:server longest"), "{refusal}");

    server.cli("HDEL {tenure}:server longest");
    // The clock is set back by an hour.
    server.cli("HINCRBY {tenure}:record:e until 3600000000");
    shorter.elected("e").await;
}

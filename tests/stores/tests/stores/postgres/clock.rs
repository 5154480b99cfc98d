//! Leases expire by the server's wall clock. These tests make that clock jump.

use std::{sync::Arc, time::Duration};

use rustix::process::Signal;
use tenure_core::{
    Incarnation,
    backend::{AcquireRequest, Backend, Connect, ConnectMode, HeldLease},
};
use tenure_testkit::{assert_safe, candidate::monotonic_nanos, servers::Postgres};

use super::candidate;
use crate::{connect_options, first_request};

const TTL: Duration = Duration::from_secs(3);

fn server() -> Postgres {
    Postgres::start_with_clock().unwrap_or_else(|error| panic!("{error}"))
}

#[tokio::test]
async fn forward_clock_jump_causes_no_early_grant() {
    let server = server();
    let holder = candidate(&server.url(), "forward", "a", TTL);
    let token = holder.wait_for("elected").token;
    let waiting = candidate(&server.url(), "forward", "b", TTL);
    waiting.wait_for("campaigning");
    // The paused holder cannot notice anything, and may rely on the rest of its lease.
    holder.signal(Signal::STOP);
    let paused_at = monotonic_nanos();
    server.set_clock("+1h").expect("a clock");
    let elected = waiting.wait_for("elected");
    assert_safe!(elected.token > token);
    holder.assert_expired_by(elected.mono_ns);
    let elapsed = Duration::from_nanos(elected.mono_ns.saturating_sub(paused_at));
    assert!(elapsed < TTL * 2, "nobody led for {elapsed:?} of {TTL:?}");
    holder.signal(Signal::CONT);
    holder.wait_for_loss_by(elected.mono_ns);
}

/// Regression: the next candidate led while the paused leader's lease was still valid locally.
#[tokio::test]
async fn withdrawal_after_forward_clock_jump_causes_no_early_grant() {
    let server = server();
    let holder = candidate(&server.url(), "withdrawn", "a", TTL);
    holder.wait_for("elected");
    let connect = connect_options(&server.url(), 1, TTL, TTL);
    let backend =
        tenure_postgres::connect(&connect, ConnectMode::Normal).await.expect("a database");
    let request = first_request(&connect, "withdrawn");
    backend.acquire(request.clone()).await.expect("an answer");
    holder.signal(Signal::STOP);
    server.set_clock("+1h").expect("a clock");
    let grant = backend.acquire(request.clone()).await;
    if grant.as_ref().is_ok_and(|state| state.token_of(request.session).is_some()) {
        holder.assert_expired_by(monotonic_nanos());
    }
    grant.expect_err("a grant that must not be used yet");
    backend.withdraw(request.session, request.election.clone()).await.expect("an answer");
    backend.close(request.session).await.expect("an answer");
    let state = backend.look(vec![request.election]).await.expect("an answer").remove(0);
    if state.holder.is_none() {
        holder.assert_expired_by(monotonic_nanos());
    }
    assert!(state.token_of(request.session).is_some(), "{state:?}");
}

#[tokio::test]
async fn backward_clock_jump_neither_ends_nor_extends_lease() {
    let server = server();
    let mut holder = candidate(&server.url(), "back", "a", TTL);
    let token = holder.wait_for("elected").token;
    let waiting = candidate(&server.url(), "back", "b", TTL);
    waiting.wait_for("campaigning");
    // Kill it before it can renew with the new clock, so that its row expires in an hour.
    holder.signal(Signal::STOP);
    server.set_clock("-1h").expect("a clock");
    let killed = holder.kill();
    let elected = waiting.wait_for("elected");
    assert_safe!(elected.token > token, "tokens do not go back with the clock");
    let elapsed = Duration::from_nanos(elected.mono_ns.saturating_sub(killed));
    assert!(elapsed < TTL * 3, "nobody led for {elapsed:?} of {TTL:?}");
}

/// Covers a reservation for a successor, and the wait after a failover.
#[tokio::test]
async fn backward_clock_jump_does_not_extend_waits() {
    let server = server();
    let mut first = candidate(&server.url(), "waited", "a", TTL);
    let token = first.wait_for("elected").token;
    first.kill();
    let reserved = "UPDATE tenure_lease SET expires_at = 'epoch', reserved_for = 'nobody', \
                reserved_until = clock_timestamp() + ttl_ms / 2 * interval '1 millisecond'";
    let quiet = "UPDATE tenure_lease_line \
                 SET quiet_until = clock_timestamp() + longest_ms * interval '1 millisecond'";
    for wait in [reserved, quiet] {
        server.sql(wait).expect("a wait");
    }
    server.set_clock("-1h").expect("a clock");
    let next = candidate(&server.url(), "waited", "b", TTL);
    assert_safe!(next.wait_for("elected").token > token);
}

/// `tenure cron` starts a new candidate, which cannot know of the jump, when it reads a vacancy.
#[tokio::test]
async fn reader_sees_no_early_vacancy_after_forward_clock_jump() {
    let server = server();
    let (backend, released) = super::connections::acquire(&server.url(), "released").await;
    backend.release(released.clone(), None).await.expect("a release");
    let (process, ttl) = (Incarnation::from_random(2), released.ttl);
    let url = server.url().into();
    let connect = Connect { url, process, ttl, timeout: TTL, only_looks: true };
    let reader = tenure_postgres::connect(&connect, ConnectMode::Normal).await.expect("a database");
    let started_at = std::time::Instant::now();
    let (_backend, lease) = super::connections::acquire(&server.url(), "held").await;
    server.set_clock("+1h").expect("a clock");
    loop {
        let elections = vec![lease.election.clone(), released.election.clone()];
        let states = reader.look(elections).await.expect("a response");
        assert_eq!(states[1].holder, None);
        if states[0].holder.is_none() {
            break;
        }
        assert!(started_at.elapsed() < ttl.get() * 2, "the lease never ends");
        tokio::time::sleep(TTL / 10).await;
    }
    assert_safe!(started_at.elapsed() >= ttl.get(), "vacant after {:?}", started_at.elapsed());
}

/// Regression: a small step delayed every election for the longest lease that the store had seen.
#[test]
fn small_forward_jump_delays_a_grant_by_its_size_only() {
    let server = server();
    let holder = candidate(&server.url(), "web", "a", TTL);
    holder.wait_for("elected");
    server.sql("UPDATE tenure_lease_line SET longest_ms = 3600000").expect("a long lease");
    let waiting = candidate(&server.url(), "web", "b", TTL);
    waiting.wait_for("campaigning");
    // Its first sample of the server's clock may be too slow to reveal a step of two seconds.
    std::thread::sleep(TTL);
    holder.signal(Signal::STOP);
    server.set_clock("+2s").expect("a clock");
    holder.assert_expired_by(waiting.wait_for("elected").mono_ns);
}

/// Regression: every grant waited for the step, until the store's longest lease had passed.
#[tokio::test]
async fn forward_jump_delays_only_an_election_whose_lease_it_may_have_ended() {
    let server = server();
    let (other, released) = super::connections::acquire(&server.url(), "released").await;
    other.release(released, None).await.expect("a release");
    let _held = super::connections::acquire(&server.url(), "held").await;
    server.sql("UPDATE tenure_lease_line SET longest_ms = 3600000").expect("a long lease");
    let connect = connect_options(&server.url(), 2, TTL, TTL);
    let backend =
        tenure_postgres::connect(&connect, ConnectMode::Normal).await.expect("a database");
    server.set_clock("+10m").expect("a clock");
    backend.look(vec![first_request(&connect, "held").election]).await.expect("the new time");
    for (election, is_granted) in [("new", true), ("released", true), ("held", false)] {
        let request = first_request(&connect, election);
        let state = backend.acquire(request.clone()).await;
        let token = state.ok().and_then(|state| state.token_of(request.session));
        assert_eq!(token.is_some(), is_granted, "{election}");
    }
}

/// A process with a lease that outlasts the test.
struct Process {
    backend: Arc<dyn Backend>,
    connect: Connect,
}

impl Process {
    async fn start(server: &Postgres, number: u64) -> Self {
        let connect = connect_options(&server.url(), number, Duration::from_secs(300), TTL);
        Self {
            backend: tenure_postgres::connect(&connect, ConnectMode::Normal)
                .await
                .expect("a database"),
            connect,
        }
    }

    async fn acquire(&self, election: &str) -> Option<HeldLease> {
        let request = first_request(&self.connect, election);
        let AcquireRequest { session, election, ttl, .. } = request.clone();
        let token = self.backend.acquire(request).await.ok()?.token_of(session)?;
        Some(HeldLease { session, election, token, ttl })
    }

    async fn acquire_and_release(&self, election: &str) {
        let lease = self.acquire(election).await.unwrap_or_else(|| panic!("{election} is refused"));
        assert!(self.backend.release(lease, None).await.expect("a release"));
    }
}

/// Regression: a new process took the row and freed it, and the standby then started beside the leader.
#[tokio::test]
async fn standby_outlasts_a_forward_jump_although_another_process_frees_the_row() {
    let server = server();
    let (leader, standby) = (Process::start(&server, 1).await, Process::start(&server, 2).await);
    let elections = ["released", "released-twice", "closed", "released-by-0.1.10"];
    for election in elections {
        leader.acquire(election).await.expect("a grant");
        assert_eq!(standby.acquire(election).await, None);
    }
    server.set_clock("+1h").expect("a clock");
    let newcomer = Process::start(&server, 3).await;
    for election in ["released", "released-twice", "released-twice"] {
        newcomer.acquire_and_release(election).await;
    }
    let lease = newcomer.acquire("closed").await.expect("a grant");
    newcomer.backend.close(lease.session).await.expect("a response");
    let old_release = "UPDATE tenure_lease SET process = 4, since = now(), expires_at = 'epoch', \
                       reserved_until = NULL WHERE election = 'released-by-0.1.10'";
    server.sql(old_release).expect("a row");
    // The second request finds the grant that the first one has left.
    for election in elections.repeat(2) {
        assert_safe!(standby.acquire(election).await.is_none(), "{election} has two leaders");
    }
}

#[tokio::test]
async fn lock_that_is_always_released_stays_usable_after_a_forward_jump() {
    let server = server();
    let (first, second) = (Process::start(&server, 1).await, Process::start(&server, 2).await);
    first.acquire_and_release("idle").await;
    let lease = first.acquire("busy").await.expect("a grant");
    assert_eq!(second.acquire("busy").await, None);
    server.set_clock("+1h").expect("a clock");
    first.backend.release(lease, None).await.expect("a release");
    let newcomer = Process::start(&server, 3).await;
    for election in ["new", "idle", "busy"] {
        for process in [&second, &second, &first, &newcomer, &second] {
            process.acquire_and_release(election).await;
        }
    }
}

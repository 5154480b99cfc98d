//! The server's wall clock judges leases, and somebody sets it.

use std::time::Duration;

use rustix::process::Signal;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, SessionId, Value,
    backend::{Bid, Connect},
    timing::Ttl,
};
use tenure_testkit::{assert_safe, candidate::monotonic_nanos, servers::Postgres};

use super::candidate;

const TTL: Duration = Duration::from_secs(3);

fn server() -> Postgres {
    Postgres::start_with_clock().unwrap_or_else(|error| panic!("{error}"))
}

#[tokio::test]
async fn a_clock_set_forward_gives_a_waiting_candidate_nothing_early() {
    let server = server();
    let holder = candidate(&server.url(), "forward", "a", TTL);
    let token = holder.says("elected").token;
    let waiting = candidate(&server.url(), "forward", "b", TTL);
    waiting.says("campaigning");
    // The holder cannot notice anything, and rightly believes in the rest of its lease.
    holder.signal(Signal::STOP);
    let left = "SELECT extract(epoch FROM expires_at - clock_timestamp()) FROM tenure_lease";
    let asked = monotonic_nanos();
    let left: f64 = server.sql(left).expect("a lease").parse().expect("a number");
    let over = asked + Duration::from_secs_f64(left).as_nanos() as u64;
    server.set_clock("+1h").expect("a clock");
    let elected = waiting.says("elected");
    assert_safe!(elected.token > token);
    let early = Duration::from_nanos(over.saturating_sub(elected.mono_ns));
    assert!(early.is_zero(), "a second leader, {early:?} before the first lease was over");
    let took = Duration::from_nanos(elected.mono_ns.saturating_sub(asked));
    assert!(took < TTL * 2, "nobody led for {took:?} of {TTL:?}");
    holder.signal(Signal::CONT);
    assert!(holder.next().event.starts_with("lost:"));
}

/// Whoever came next led beside a leader that could notice nothing.
#[tokio::test]
async fn who_withdraws_after_a_clock_was_set_forward_lets_nobody_in_early() {
    let server = server();
    let holder = candidate(&server.url(), "withdrawn", "a", TTL);
    holder.says("elected");
    let (process, ttl) = (Incarnation::from_random(1), Ttl::new(TTL).expect("a ttl"));
    let url = server.url().into();
    let connect = Connect { url, process, ttl, timeout: TTL, only_looks: false };
    let backend = tenure_postgres::connect(&connect).await.expect("a database");
    let bid = Bid {
        session: SessionId { process, number: 1 },
        election: ElectionName::new("withdrawn").expect("a name"),
        candidate: CandidateId::new("b").expect("an id"),
        value: Value::default(),
        ttl,
    };
    backend.acquire(bid.clone()).await.expect("an answer");
    holder.signal(Signal::STOP);
    server.set_clock("+1h").expect("a clock");
    backend.acquire(bid.clone()).await.expect_err("a grant that nobody may believe in");
    backend.withdraw(bid.session, bid.election.clone()).await.expect("an answer");
    let stands = backend.look(vec![bid.election]).await.expect("an answer").remove(0);
    assert!(stands.token_of(bid.session).is_some(), "{stands:?}");
}

#[tokio::test]
async fn a_clock_set_back_neither_ends_a_lease_nor_keeps_it_for_ever() {
    let server = server();
    let mut holder = candidate(&server.url(), "back", "a", TTL);
    let token = holder.says("elected").token;
    let waiting = candidate(&server.url(), "back", "b", TTL);
    waiting.says("campaigning");
    // Killed before it can renew by the new clock: its row says that it leads for an hour.
    holder.signal(Signal::STOP);
    server.set_clock("-1h").expect("a clock");
    let killed = holder.kill();
    let elected = waiting.says("elected");
    assert_safe!(elected.token > token, "tokens do not go back with the clock");
    let took = Duration::from_nanos(elected.mono_ns.saturating_sub(killed));
    assert!(took < TTL * 3, "nobody led for {took:?} of {TTL:?}");
}

/// An election that is kept for a successor, and the wait after a failover.
#[tokio::test]
async fn a_clock_set_back_prolongs_nothing_that_is_waited_for() {
    let server = server();
    let mut first = candidate(&server.url(), "waited", "a", TTL);
    let token = first.says("elected").token;
    first.kill();
    let kept = "UPDATE tenure_lease SET expires_at = 'epoch', reserved_for = 'nobody', \
                reserved_until = clock_timestamp() + ttl_ms / 2 * interval '1 millisecond'";
    let quiet = "UPDATE tenure_lease_line \
                 SET quiet_until = clock_timestamp() + longest_ms * interval '1 millisecond'";
    for wait in [kept, quiet] {
        server.sql(wait).expect("a wait");
    }
    server.set_clock("-1h").expect("a clock");
    let next = candidate(&server.url(), "waited", "b", TTL);
    assert_safe!(next.says("elected").token > token);
}

//! A release reserves a lock for an eager waiter, unless that could starve waiters that are not listed.

use std::time::{Duration, Instant};

use tenure_core::{
    CandidateId,
    backend::{AcquireRequest, Announcement, MAX_STANDBYS},
};

use super::{TTL, postgres, redis, withdrawals::Contender};
use crate::{connect_options, first_request};

/// Regression: while eager waiters filled the list of standbys, no other candidate got the lock.
async fn check_reservation(url: &str) {
    let holder = Contender::connect_to(url, 1).await;
    let unlisted = Contender::connect_to(url, 2).await;
    let controls = holder.backend.controls().expect("controls");
    for waiters in [1, MAX_STANDBYS] {
        let hold = holder.acquire_until_elected().await;
        let announced_at = Instant::now();
        for process in (10..).take(waiters) {
            let request =
                first_request(&connect_options(url, process, TTL, TTL), hold.election.as_str());
            let candidate = CandidateId::new("eager").expect("an id");
            let request = AcquireRequest { candidate, ..request };
            let announcement = Announcement::new(request, Announcement::EAGER_LIFETIME);
            controls.announce(announcement).await.expect("a response");
        }
        let released_at = Instant::now();
        holder.backend.release(hold, None).await.expect("a response");
        let state = unlisted.backend.acquire(unlisted.request.clone()).await.expect("a response");
        // On a stalled machine, the entries or the reservation may have expired.
        if announced_at.elapsed() < Announcement::EAGER_LIFETIME
            && released_at.elapsed() < Announcement::TURN
        {
            assert_eq!(state.holder.is_some(), waiters == MAX_STANDBYS, "{waiters} waiters");
        }
        unlisted.withdraw().await;
    }
}

#[tokio::test]
async fn full_list_reserves_no_turn_on_redis() {
    let dir = tempfile::tempdir().expect("a directory");
    let redis = redis(dir.path());
    check_reservation(&redis.url_for(TTL)).await;
}

#[tokio::test]
async fn full_list_reserves_no_turn_on_postgres() {
    let postgres = postgres();
    check_reservation(&postgres.url()).await;
}

/// Regression: behind a pooler, a lock stayed reserved for a waiter that had timed out.
#[tokio::test]
async fn waiter_that_leaves_gives_up_only_its_own_turn_on_postgres() {
    let postgres = postgres();
    let url = postgres.url();
    let holder = Contender::connect_to(&url, 1).await;
    let newcomer = Contender::connect_to(&url, 2).await;
    let controls = holder.backend.controls().expect("controls");
    let announce = async |(process, id), lifetime| {
        let options = connect_options(&url, process, TTL, TTL);
        let request = first_request(&options, holder.request.election.as_str());
        let request = AcquireRequest { candidate: CandidateId::new(id).expect("an id"), ..request };
        controls.announce(Announcement::new(request, lifetime)).await.expect("a response");
    };
    let (first, second) = ((10, "first"), (11, "second"));
    for (leaver, is_free) in [(second, false), (first, true)] {
        let hold = holder.acquire_until_elected().await;
        let announced_at = Instant::now();
        announce(first, Announcement::EAGER_LIFETIME).await;
        announce(second, Announcement::EAGER_LIFETIME).await;
        let released_at = Instant::now();
        holder.backend.release(hold, None).await.expect("a response");
        announce(leaver, Duration::ZERO).await;
        let state = newcomer.backend.acquire(newcomer.request.clone()).await.expect("a response");
        // On a stalled machine, the entries or the reservation may have expired.
        if announced_at.elapsed() < Announcement::EAGER_LIFETIME
            && released_at.elapsed() < Announcement::TURN
        {
            assert_eq!(state.holder.is_some(), is_free, "{leaver:?} has left");
        }
        newcomer.withdraw().await;
        announce(first, Duration::ZERO).await;
        announce(second, Duration::ZERO).await;
    }
}

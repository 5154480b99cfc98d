//! What tests can simulate on `mem://`, including with paused time.

use core::{future::pending, time::Duration};

use tenure::{Elector, Error, ErrorKind, Loss, View, testing};
use tenure_test_support::{assert_safe, assert_safe_eq, safety::VIOLATION};
use tokio::time::{Instant, sleep, timeout};

use super::{HOUR, become_leader, elector, with_timeout};

/// Regression: every `timeout` around an election fired immediately, and `run` returned while still
/// leading.
#[tokio::test(start_paused = true)]
async fn with_paused_time_elections_take_no_time() {
    let started = Instant::now();
    for round in 0..50 {
        let store = format!("paused-{round}");
        let one = with_timeout(elector(&store)).await;
        let two = with_timeout(elector(&store)).await;
        with_timeout(one.candidate("e", "one").run(|_| async { Ok::<_, Error>(()) }))
            .await
            .unwrap();
        assert_eq!(with_timeout(two.leader("e")).await.unwrap().view, View::Vacant);

        let (mut first, leadership) = become_leader(&one, "one").await;
        let mut second = two.candidate("e", "two").start().unwrap();
        with_timeout(two.election("e").ask_handover(None)).await.unwrap();
        assert!(leadership.is_handover_asked());
        drop(leadership);
        let leadership = with_timeout(second.elected()).await.unwrap();
        assert_eq!(with_timeout(leadership.take("1")).await.unwrap(), tenure::SlotOutcome::Ours);
        with_timeout(testing::lose_lease(&two)).await.unwrap();
        assert_eq!(leadership.check().expect_err(VIOLATION).loss, Loss::SessionGone);
        let last = with_timeout(first.elected()).await.unwrap();
        drop(leadership);
        drop((last, first, one));
        with_timeout(second.elected()).await.unwrap().resign();
    }
    assert_eq!(started.elapsed(), Duration::ZERO);
}

/// Regression: `lost` busy-looped, advancing the paused clock.
#[tokio::test(start_paused = true)]
async fn paused_time_advances_for_leader_and_standby() {
    let one = elector("passes").await;
    let two = elector("passes").await;
    let (_campaign, leadership) = become_leader(&one, "one").await;
    let mut waiting = two.candidate("e", "two").start().unwrap();
    assert_safe!(timeout(24 * HOUR, waiting.elected()).await.is_err());
    assert!(timeout(24 * HOUR, leadership.lost()).await.is_err());
    let started = Instant::now();
    let mut closer_thread = Some(std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(50));
        one.close();
    }));
    leadership.lost().await;
    closer_thread.take().unwrap().join().unwrap();
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn grace_period_uses_the_paused_clock() {
    let elector = elector("grace").await;
    let started = Instant::now();
    let candidate = elector.candidate("e", "a").grace(HOUR);
    let run = candidate.run_until(sleep(HOUR), |_| pending::<Result<(), Error>>());
    assert_eq!(run.await.unwrap(), None);
    assert_eq!(started.elapsed().as_secs(), 7200);
}

#[tokio::test(start_paused = true)]
async fn testing_real_stops_the_paused_clock_from_advancing() {
    let elector = elector("real").await;
    let candidate = elector.candidate("e", "a").stall_after(Duration::from_millis(50));
    let mut campaign = candidate.start().unwrap();
    let leadership = with_timeout(campaign.elected()).await.unwrap();
    assert_eq!(with_timeout(testing::real(leadership.lost())).await.loss, Loss::Expired);
}

#[tokio::test]
async fn evicted_leader_that_keeps_running_is_replaced_after_its_lease() {
    let one = Elector::builder().ttl(Duration::from_secs(2)).connect("mem://deaf").await.unwrap();
    let (_campaign, evicted) = become_leader(&one, "one").await;
    let two = elector("deaf").await;
    let mut second = two.candidate("e", "two").start().unwrap();
    assert_eq!(two.election("e").evict().await.unwrap(), evicted.token());
    assert!(evicted.check().is_err());
    let _next = with_timeout(second.elected()).await.unwrap();
    assert_safe_eq!(evicted.remaining(), None);
}

#[tokio::test]
async fn file_store_refuses_simulated_loss_and_operator_commands() {
    if cfg!(not(has = "linux")) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let elector = Elector::connect(&format!("file://{}", dir.path().display())).await.unwrap();
    let (_campaign, leadership) = become_leader(&elector, "a").await;
    let election = elector.election("e");
    for refused in [
        testing::lose_lease(&elector).await.unwrap_err(),
        election.evict().await.unwrap_err(),
        election.ask_handover(None).await.unwrap_err(),
    ] {
        assert_eq!(refused.kind(), ErrorKind::Refused, "{refused}");
    }
    assert!(leadership.check().is_ok());
}

//! `Candidate::lock`, as request handlers use it.

use core::{
    future::{pending, ready},
    time::Duration,
};
use std::sync::Arc;

use tenure::{Error, testing};
use tenure_test_support::assert_safe;
use tokio::{
    sync::Mutex,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{become_leader, elector, with_timeout};

const STEP: Duration = Duration::from_millis(10);

/// With `run`, eight of ten such callers fail.
#[tokio::test]
async fn concurrent_callers_of_two_instances_take_turns() {
    let (resource, mut callers) = (Arc::new(Mutex::new(())), JoinSet::new());
    for id in ["a", "b"] {
        let elector = elector("turns").await;
        for _ in 0..10 {
            let resource = Arc::clone(&resource);
            callers.spawn(elector.candidate("e", id).lock(|lead| async move {
                let guard = resource.try_lock();
                assert_safe!(guard.is_ok(), "two callers hold the lock");
                sleep(STEP).await;
                Ok::<_, Error>(lead.check()?)
            }));
        }
    }
    let results = with_timeout(callers.join_all()).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

#[tokio::test]
async fn cancelled_callers_leave_nothing_behind() {
    let (one, two) = (elector("cancelled").await, elector("cancelled").await);
    let give_up =
        || timeout(5 * STEP, one.candidate("e", "a").lock(|_| pending::<Result<(), Error>>()));
    let holder = become_leader(&two, "b").await;
    assert!(matches!(tokio::join!(give_up(), give_up()), (Err(_), Err(_))));
    drop(holder);
    assert!(matches!(tokio::join!(give_up(), give_up()), (Err(_), Err(_))));
    with_timeout(one.candidate("e", "a").lock(|_| ready(Ok::<_, Error>(())))).await.unwrap();
    assert!(!format!("{one:?}").contains("caller_count"), "a queue remains");
}

#[tokio::test]
async fn loss_is_an_error() {
    let elector = elector("lock-lost").await;
    let locked = elector.candidate("e", "a").lock(|_| async {
        testing::lose_lease(&elector).await?;
        pending::<Result<(), Error>>().await
    });
    assert!(matches!(with_timeout(locked).await, Err(Error::Lost(_))));
}

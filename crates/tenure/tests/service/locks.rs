//! `Candidate::lock`, as request handlers use it.

use core::{
    future::{pending, ready},
    time::Duration,
};
use std::sync::Arc;

use tenure::{Error, Lead, Obstacle, testing};
use tenure_test_support::assert_safe;
use tokio::{
    sync::Mutex,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{HOUR, become_leader, elector, log::Log, with_timeout};

const STEP: Duration = Duration::from_millis(10);

/// With `run`, eight of ten such callers fail.
#[tokio::test]
async fn concurrent_callers_of_two_instances_take_turns() {
    let (resource, mut callers) = (Arc::new(Mutex::new(())), JoinSet::new());
    for id in ["a", "b"] {
        let elector = elector("turns").await;
        for _ in 0..10 {
            let resource = Arc::clone(&resource);
            callers.spawn(elector.candidate("e", id).lock(HOUR, |lead| async move {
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
    let give_up = || {
        timeout(5 * STEP, one.candidate("e", "a").lock(HOUR, |_| pending::<Result<(), Error>>()))
    };
    let holder = become_leader(&two, "b").await;
    assert!(matches!(tokio::join!(give_up(), give_up()), (Err(_), Err(_))));
    drop(holder);
    assert!(matches!(tokio::join!(give_up(), give_up()), (Err(_), Err(_))));
    with_timeout(one.candidate("e", "a").lock(HOUR, |_| ready(Ok::<_, Error>(())))).await.unwrap();
    assert!(!format!("{one:?}").contains("caller_count"), "a queue remains");
}

#[tokio::test]
async fn loss_is_an_error() {
    let elector = elector("lock-lost").await;
    let locked = elector.candidate("e", "a").lock(HOUR, |_| async {
        testing::lose_lease(&elector).await?;
        pending::<Result<(), Error>>().await
    });
    assert!(matches!(with_timeout(locked).await, Err(Error::Lost(_))));
}

/// The work blocks its thread while the lease is lost, so it cannot be dropped.
#[tokio::test]
async fn work_that_outlasts_its_lock_fails_unless_it_has_seen_the_loss() {
    for (checks, own_result, expected) in
        [(false, Ok(()), "Err(Lost"), (true, Ok(()), "Ok"), (false, Err(()), "Err(Closed")]
    {
        let elector = elector(&format!("outlasts-{checks}-{}", own_result.is_ok())).await;
        let work = |lead: &Lead| {
            tenure::blocking::wait(testing::lose_lease(&elector)).unwrap();
            assert!(!checks || lead.check().is_err());
            own_result.map_err(|()| Error::Closed)
        };
        let locked = elector.candidate("e", "a").lock(HOUR, |lead| async move { work(&lead) });
        let mut results = vec![with_timeout(locked).await];
        // After an error, `run` contends again.
        if own_result.is_ok() {
            results.push(
                with_timeout(elector.candidate("e", "a").run(|lead| async move { work(&lead) }))
                    .await,
            );
            let service = elector.candidate("service", "a").service(true);
            assert!(
                checks
                    || with_timeout(service.run(|lead| async move { work(&lead) })).await.is_ok()
            );
        }
        assert!(results.iter().all(|it| format!("{it:?}").starts_with(expected)), "{results:?}");
    }
}

#[tokio::test]
async fn wait_of_zero_gets_a_free_lock_and_names_what_else_is_in_the_way() {
    let (one, two) = (elector("no-wait").await, elector("no-wait").await);
    let try_lock = || one.candidate("e", "a").lock(Duration::ZERO, |_| ready(Ok(())));
    try_lock().await.unwrap();
    let holder = become_leader(&two, "b").await;
    assert!(matches!(try_lock().await, Err(Error::LockTimeout(_))));
    two.election("e").pause().await.unwrap();
    drop(holder);
    while two.leader("e").await.unwrap().view.leader().is_some() {
        sleep(STEP).await;
    }
    let result = try_lock().await;
    assert!(
        matches!(result, Err(Error::LockUnavailable { obstacle: Obstacle::Vacant, .. })),
        "{result:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn max_wait_limits_the_wait_and_not_the_work() {
    let (one, two) = (elector("max-wait").await, elector("max-wait").await);
    let lock = async |elector: &tenure::Elector, id, delay| {
        sleep(delay).await;
        let work = |_| async {
            sleep(HOUR).await;
            Ok(())
        };
        elector.candidate("e", id).lock(STEP, work).await
    };
    let results =
        tokio::join!(lock(&one, "a", STEP), lock(&one, "a", 2 * STEP), lock(&two, "b", 2 * STEP));
    assert!(
        matches!(results, (Ok(()), Err(Error::LockTimeout(_)), Err(Error::LockTimeout(_)))),
        "{results:?}"
    );
}

#[tokio::test]
async fn only_a_call_from_the_same_lock_is_warned_about_nesting() {
    let (elector, (log, _guard)) = (elector("nested").await, Log::capture());
    let lock =
        |name, max_wait| elector.candidate(name, "a").lock(max_wait, |_| ready(Ok::<_, Error>(())));
    let outer = elector.candidate("e", "a").lock(HOUR, |_| async {
        lock("other", HOUR).await?;
        lock("e", STEP).await
    });
    let (nested, sibling) = with_timeout(async { tokio::join!(outer, lock("e", HOUR)) }).await;
    assert!(matches!(nested, Err(Error::LockTimeout(_))) && sibling.is_ok());
    assert_eq!(log.count(&["WARN", "not reentrant"]), 1);
}

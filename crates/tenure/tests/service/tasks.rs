//! Services in the background: `Candidate::spawn`, and an elector that is not connected yet.

use core::{future::pending, time::Duration};

use tenure::{
    Elector, Error, ErrorKind, Lead, Task, internal::ElectorExt, testing, work::FailureReason,
};
use tenure_test_support::{assert_safe, free_address};
use tokio::{
    sync::mpsc::{UnboundedReceiver, unbounded_channel},
    time::{Instant, sleep},
};

use super::{HOUR, elector, log::Log, with_timeout};

/// Spawns work that sends its tenure, and then never ends.
pub(super) fn spawn_idle(elector: &Elector, id: &str) -> (Task, UnboundedReceiver<Lead>) {
    let (leads_tx, leads) = unbounded_channel();
    let task = elector.candidate("e", id).spawn(move |lead| {
        leads_tx.send(lead).unwrap();
        pending::<Result<(), Error>>()
    });
    (task.unwrap(), leads)
}

/// Regression: with `run_until`, one error ended the work for good, and nothing was logged.
#[tokio::test(start_paused = true)]
async fn failing_work_backs_off_and_a_long_run_resets_the_backoff() {
    let (log, _guard) = Log::capture();
    let (starts_tx, mut starts) = unbounded_channel();
    let (origin, mut run_times) = (Instant::now(), [0, 0, 0, 0, 0, 0, 0, 100, 0].into_iter());
    let task = elector("backoff").await.candidate("e", "a").spawn(move |_| {
        starts_tx.send(origin.elapsed().as_secs()).unwrap();
        let run_time = run_times.next().map_or(HOUR, Duration::from_secs);
        async move {
            sleep(run_time).await;
            Err("the disk is full")
        }
    });
    for expected in [0, 1, 3, 7, 15, 31, 61, 91, 192, 194] {
        assert_eq!(starts.recv().await, Some(expected));
    }
    assert_eq!(log.count(&["ERROR", "work failed", "election=e", "the disk is full"]), 9);
    task.unwrap().stop().await;
}

#[tokio::test(start_paused = true)]
async fn panic_in_the_closure_or_its_future_is_logged_and_retried() {
    let (log, _guard) = Log::capture();
    let (calls_tx, mut calls) = unbounded_channel();
    let mut count = 0;
    let task = elector("panics").await.candidate("e", "a").spawn(move |_| {
        count += 1;
        calls_tx.send(count).unwrap();
        assert!(count != 1, "in the closure");
        async move {
            assert!(count != 2, "in call {count}");
            pending::<Result<(), Error>>().await
        }
    });
    while calls.recv().await.unwrap() < 3 {}
    assert_eq!(log.count(&["ERROR", "panic: in the closure"]), 1);
    assert_eq!(log.count(&["ERROR", "panic: in call 2"]), 1);
    task.unwrap().stop().await;
}

#[tokio::test]
async fn failing_instance_leaves_the_work_to_a_healthy_one() {
    let (broken, healthy) = (elector("aside").await, elector("aside").await);
    let (started_tx, mut started) = unbounded_channel();
    let _broken = broken.candidate("e", "broken").spawn(move |_| {
        started_tx.send(()).unwrap();
        async { Err("no such file") }
    });
    with_timeout(started.recv()).await;
    let (_healthy, mut leads) = spawn_idle(&healthy, "healthy");
    assert!(with_timeout(leads.recv()).await.unwrap().check().is_ok());
}

/// Regression: a hung instance contended again at once, and so beat the standbys that have to poll.
/// No failure was recorded.
#[tokio::test]
async fn stalled_work_backs_off_and_counts_as_a_failure() {
    let (log, _guard) = Log::capture();
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let elector = Elector::builder().ttl(HOUR).connect(&url).await.unwrap();
    let (starts_tx, mut starts) = unbounded_channel();
    let candidate = elector.candidate("e", "a").stall_after(Duration::from_millis(300));
    let _task = candidate.spawn(move |_| {
        starts_tx.send(()).unwrap();
        pending::<Result<(), Error>>()
    });
    for _ in 0..3 {
        with_timeout(starts.recv()).await;
    }
    assert_eq!(log.count(&["waiting before contending again", "delay=2s"]), 1);
    let work = elector.service(&"e".parse().unwrap()).await.unwrap().unwrap();
    let reasons = work.failures.as_slice().iter().map(|failure| failure.reason);
    assert!(reasons.take(2).eq([FailureReason::CheckFailed; 2]), "{work:?}");
}

#[tokio::test]
async fn stop_gives_the_work_its_grace_and_then_hands_over() {
    let (one, two) = (elector("task-stop").await, elector("task-stop").await);
    let (steps_tx, mut steps) = unbounded_channel();
    let task = one.candidate("e", "one").grace(HOUR).spawn(move |lead| {
        let steps = steps_tx.clone();
        async move {
            steps.send("started").unwrap();
            lead.stop_asked().await;
            lead.check().map(|_| steps.send("finished").unwrap())
        }
    });
    assert_eq!(with_timeout(steps.recv()).await, Some("started"));
    let (_standby, mut leads) = spawn_idle(&two, "two");
    with_timeout(task.unwrap().stop()).await;
    assert_eq!((steps.recv().await, steps.recv().await), (Some("finished"), None));
    assert!(with_timeout(leads.recv()).await.is_some());
}

#[tokio::test]
async fn task_outlives_its_handle_and_a_loss() {
    let elector = elector("detached").await;
    let (_, mut leads) = spawn_idle(&elector, "a");
    let first = with_timeout(leads.recv()).await.unwrap();
    testing::lose_lease(&elector).await.unwrap();
    assert_safe!(with_timeout(leads.recv()).await.unwrap().token() > first.token());
    elector.close();
    assert!(with_timeout(leads.recv()).await.is_none(), "the task ends with its elector");
}

#[tokio::test]
async fn work_that_ends_for_good_says_so() {
    let (log, _guard) = Log::capture();
    let elector = elector("ends").await;
    let (alive, mut ended) = unbounded_channel::<()>();
    let _task = elector.candidate("done", "a").spawn(move |_| {
        assert!(!alive.is_closed());
        async { Ok::<_, Error>(()) }
    });
    with_timeout(ended.recv()).await;
    assert_eq!(log.count(&["WARN", "work finished", "done"]), 1);

    let fail = |_| async { Err::<(), _>(Error::Job("broken".into())) };
    assert!(elector.candidate("service", "a").run_until(pending::<()>(), fail).await.is_err());
    assert!(elector.candidate("lock", "a").run(fail).await.is_err());
    assert_eq!(log.count(&["WARN", "an error ended the service"]), 1);
    assert_eq!(log.count(&["WARN", "an error ended the service", r#"election="service""#]), 1);
}

#[tokio::test]
async fn background_elector_starts_and_stops_without_its_store() {
    let url = format!("tenure://{}", free_address());
    let elector = with_timeout(Elector::builder().connect_in_background(&url)).await.unwrap();
    let task = elector.candidate("e", "a").spawn(|_| pending::<Result<(), Error>>()).unwrap();
    assert!(elector.get().is_none() && elector.lead_of("e").is_none());
    with_timeout(task.stop()).await;
}

#[tokio::test]
async fn invalid_url_or_name_is_returned_and_not_retried() {
    let invalid = Elector::builder().connect_in_background("mysql://db/app").await;
    assert_eq!(invalid.unwrap_err().kind(), ErrorKind::Input);
    let elector = Elector::builder().connect_in_background("mem://invalid").await.unwrap();
    let task = elector.candidate("no name", "a").spawn(|_| pending::<Result<(), Error>>());
    assert!(matches!(task, Err(Error::Name(_))));
}

#[tokio::test]
#[allow(clippy::large_stack_arrays)] // the subject of this test
async fn work_with_a_large_buffer_fits_on_the_stack() {
    let (ends_tx, mut ends) = unbounded_channel();
    let _task = elector("large").await.candidate("e", "a").spawn(move |_| {
        let ends_tx = ends_tx.clone();
        async move {
            let buffer = [1_u8; 64 * 1024];
            tokio::task::yield_now().await;
            ends_tx.send(core::hint::black_box(&buffer)[0])
        }
    });
    assert_eq!(with_timeout(ends.recv()).await, Some(1));
}

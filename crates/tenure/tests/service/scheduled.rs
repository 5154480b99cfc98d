//! Jobs on a schedule: `JobBuilder::spawn`. The schedule follows the wall clock.

use core::{
    future::{pending, ready},
    time::Duration,
};
use std::collections::BTreeSet;

use tenure::{
    Elector, Error,
    job::JobBuilder,
    testing,
    work::{Job, RunResult},
};
use tenure_test_support::assert_safe;
use tokio::{
    sync::mpsc::unbounded_channel,
    time::{sleep, timeout},
};

use super::{HOUR, elector, log::Log, with_timeout};

pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) fn every(period: Duration, elector: &Elector, id: &str) -> JobBuilder {
    elector.candidate("e", id).job().once_per(period)
}

pub(super) async fn wait_for_job(elector: &Elector, condition: impl Fn(&Job) -> bool) -> Job {
    with_timeout(async {
        loop {
            match elector.job("e").await.unwrap() {
                Some(job) if condition(&job) => return job,
                _ => sleep(SECOND / 20).await,
            }
        }
    })
    .await
}

#[tokio::test]
async fn each_tick_runs_once_and_the_last_instance_carries_on() {
    let (slots_tx, mut slots) = unbounded_channel();
    let mut tasks = Vec::new();
    for id in ["a", "b", "c"] {
        let slots_tx = slots_tx.clone();
        let job = every(SECOND, &elector("ticks").await, id);
        tasks.push(job.spawn(move |run| ready(slots_tx.send(run.slot))).unwrap());
    }
    drop(slots_tx);
    let mut seen = BTreeSet::new();
    while let Some(slot) = with_timeout(slots.recv()).await {
        assert_safe!(seen.insert(slot), "a tick ran twice");
        if seen.len() % 2 == 0
            && let Some(task) = tasks.pop()
        {
            task.stop().await;
        }
    }
    assert!(seen.len() >= 6, "{seen:?}");
}

/// Regression: with `run` in a timer's loop, the 03:00 job ran at its first deploy.
#[tokio::test]
async fn new_job_is_recorded_and_waits_for_its_first_tick() {
    let (log, _guard) = Log::capture();
    let elector = elector("first-tick").await;
    // The latest tick is at most an hour old, so only the rule for new jobs holds it back.
    let task = every(HOUR, &elector, "a").spawn(|_| ready(Ok::<_, Error>(()))).unwrap();
    let job = wait_for_job(&elector, |_| log.count(&["the schedule is new"]) == 1).await;
    assert!(job.runs().is_empty() && job.overdue_at().is_some(), "{job:?}");
    task.stop().await;
}

#[tokio::test]
async fn tick_that_passed_during_a_deploy_runs_late() {
    let elector = elector("late-tick").await;
    let (slots_tx, mut slots) = unbounded_channel();
    let spawn = || {
        let slots_tx = slots_tx.clone();
        every(4 * SECOND, &elector, "a").spawn(move |run| ready(slots_tx.send(run.slot))).unwrap()
    };
    let second = |slot: String| slot.parse::<jiff::Timestamp>().unwrap().as_second();
    let old = spawn();
    let first = second(with_timeout(slots.recv()).await.unwrap());
    old.stop().await;
    while jiff::Timestamp::now().as_second() <= first + 4 {
        sleep(SECOND / 20).await;
    }
    let _new = spawn();
    let next = second(with_timeout(slots.recv()).await.unwrap());
    assert_safe!(next > first, "a tick ran twice");
    assert_eq!(next, first + 4);
}

#[tokio::test]
async fn error_and_panic_are_logged_and_retried_within_the_tick() {
    let (log, _guard) = Log::capture();
    let elector = elector("tick-retries").await;
    let job = every(4 * SECOND, &elector, "a").attempts(3).backoff(SECOND / 10..=SECOND / 10);
    let _task = job.spawn(|run| async move {
        assert!(run.attempt != 2, "out of range");
        if run.attempt == 1 { Err("no route") } else { Ok(()) }
    });
    let job = wait_for_job(&elector, |job| job.last_success().is_some()).await;
    assert_eq!(job.last_success().unwrap().attempt, 3);
    assert!(log.count(&["ERROR", "no route"]) > 0 && log.count(&["ERROR", "out of range"]) > 0);
}

/// Regression: a `select!` on the shutdown signal left the run lost.
#[tokio::test]
async fn stop_lets_a_run_finish_and_no_tick_overlaps_it() {
    let (log, _guard) = Log::capture();
    let elector = elector("drain").await;
    let (runs_tx, mut runs) = unbounded_channel();
    let task = every(SECOND, &elector, "a").spawn(move |_| {
        let (finish, finished) = tokio::sync::oneshot::channel::<()>();
        runs_tx.send(finish).unwrap();
        finished
    });
    let finish = with_timeout(runs.recv()).await.unwrap();
    wait_for_job(&elector, |_| {
        assert_safe!(runs.is_empty(), "two runs overlap");
        log.count(&["WARN", "skipped a tick", "in progress"]) > 0
    })
    .await;
    let mut stop = Box::pin(task.unwrap().stop());
    assert!(timeout(SECOND, &mut stop).await.is_err());
    wait_for_job(&elector, |_| log.count(&["waiting for a run to finish"]) == 1).await;
    assert_safe!(runs.is_empty(), "two runs overlap");
    finish.send(()).unwrap();
    with_timeout(stop).await;
    assert!(runs.recv().await.is_none());
    let job = elector.job("e").await.unwrap().unwrap();
    assert!(job.runs().iter().map(|run| run.result).eq([RunResult::Succeeded]), "{job:?}");
}

#[tokio::test]
async fn later_ticks_run_after_a_hung_run_and_a_lost_one() {
    let elector = elector("hung-tick").await;
    let (starts_tx, mut starts) = unbounded_channel();
    let _task = every(SECOND, &elector, "a").time_limit(2 * SECOND).spawn(move |_| {
        starts_tx.send(()).unwrap();
        pending::<Result<(), Error>>()
    });
    with_timeout(starts.recv()).await;
    with_timeout(starts.recv()).await;
    testing::lose_lease(&elector).await.unwrap();
    with_timeout(starts.recv()).await;
    let job = elector.job("e").await.unwrap().unwrap();
    let results = job.runs().iter().map(|run| run.result).take(2);
    assert!(results.eq([RunResult::TimedOut, RunResult::Lost]), "{job:?}");
}

/// Regression: the limit counted from the work's first `await`.
#[tokio::test]
async fn time_limit_includes_a_blocking_start() {
    let elector = elector("blocking-start").await;
    let _task = every(SECOND, &elector, "a").time_limit(2 * SECOND).spawn(|_| async {
        std::thread::sleep(2 * SECOND);
        sleep(SECOND * 3 / 2).await;
        Ok::<_, Error>(())
    });
    wait_for_job(&elector, |job| job.last_finished().is_some()).await;
    let job = elector.job("e").await.unwrap().unwrap();
    assert_eq!(job.runs()[0].result, RunResult::TimedOut);
}

/// Regression: the slot record, which only a leader can write, caused a warning that no result was recorded.
#[tokio::test]
async fn result_that_is_recorded_after_a_loss_raises_no_warning() {
    let (log, _guard) = Log::capture();
    let elector = elector("late-result").await;
    let own = elector.clone();
    let _task = every(SECOND, &elector, "a").spawn(move |_| {
        let elector = own.clone();
        async move { tenure::blocking::wait(testing::lose_lease(&elector)) }
    });
    wait_for_job(&elector, |job| job.last_success().is_some() && log.count(&["run succeeded"]) > 0)
        .await;
    assert_eq!(log.count(&["could not record"]), 0);
}

#[tokio::test]
async fn job_without_a_schedule_is_refused() {
    let elector = elector("no-schedule").await;
    let job = || elector.candidate("e", "a").job();
    let hourly = || job().once_per(HOUR);
    for job in [job(), job().once_for("v1"), hourly().rerun(None), hourly().attempts(0)] {
        assert!(matches!(job.spawn(|_| ready(Ok::<_, Error>(()))), Err(Error::Job(_))));
    }
}

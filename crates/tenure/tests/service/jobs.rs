//! Jobs whose work fails, hangs, panics or loses its lease.

use std::{future::pending, time::Duration};

use tenure::{
    Elector, Error, ErrorKind,
    job::{JobBuilder, JobOutcome, JobRun},
    testing,
    work::RunResult,
};
use tenure_test_support::{assert_safe, assert_safe_eq, safety::VIOLATION};

async fn job(store: &str, id: &str) -> (Elector, JobBuilder) {
    let builder = Elector::builder().ttl(Duration::from_secs(60));
    let elector = builder.connect(&format!("mem://{store}")).await.unwrap();
    let job = elector.candidate("job", id).job().once_for("v2");
    (elector, job.backoff(Duration::ZERO..=Duration::ZERO))
}

async fn results(elector: &Elector) -> Vec<RunResult> {
    elector.job("job").await.unwrap().unwrap().runs().iter().map(|run| run.result).collect()
}

async fn slot(run: JobRun) -> Result<String, ()> {
    Ok(run.slot)
}

#[tokio::test]
async fn one_of_two_hosts_runs_the_slot() {
    let (_, a) = job("job-once", "a").await;
    let (_, b) = job("job-once", "b").await;
    let outcomes = <[_; 2]>::from(tokio::join!(a.run(slot), b.run(slot))).map(Result::unwrap);
    assert_safe!(outcomes.contains(&JobOutcome::AlreadyDone), "{outcomes:?}");
    assert!(outcomes.contains(&JobOutcome::Succeeded("v2".into())));
}

#[tokio::test]
async fn failed_and_lost_attempts_are_recorded_and_retried() {
    let (elector, job) = job("job-attempts", "a").await;
    let elector = &elector;
    let outcome = job.attempts(4).run(|run| async move {
        match run.attempt {
            1 => Err("no database"),
            2 => {
                testing::lose_lease(elector).await.unwrap();
                pending().await
            }
            attempt => Ok(attempt),
        }
    });
    assert_eq!(outcome.await.unwrap(), JobOutcome::Succeeded(3));
    assert_eq!(
        results(elector).await,
        [RunResult::Failed(None), RunResult::Lost, RunResult::Succeeded]
    );
}

#[tokio::test]
async fn work_that_returns_ok_when_asked_to_stop_has_not_succeeded() {
    let (elector, hung) = job("job-limit", "a").await;
    let limit = Duration::from_millis(10);
    let outcome = hung.time_limit(limit).run(|_| pending::<Result<(), ()>>()).await;
    assert_eq!(outcome.unwrap(), JobOutcome::TimedOut);
    let polite = elector.candidate("job", "a").grace(Duration::from_secs(600)).job();
    let outcome = polite.time_limit(limit).run(|run| async move {
        run.lead.stop_asked().await;
        Ok::<_, ()>(())
    });
    assert_eq!(outcome.await.unwrap(), JobOutcome::TimedOut);
    assert_eq!(results(&elector).await, [RunResult::TimedOut; 2]);
}

#[tokio::test]
async fn panic_is_a_failure_that_a_rerun_repairs() {
    async fn crash(_: JobRun) -> Result<(), ()> {
        panic!("the work crashes")
    }
    let (elector, job) = job("job-panic", "a").await;
    assert!(tokio::spawn(job.clone().run(crash)).await.unwrap_err().is_panic());
    assert_eq!(results(&elector).await, [RunResult::Failed(None)]);
    assert_safe_eq!(job.clone().run(slot).await.unwrap(), JobOutcome::AlreadyFailed);
    let rerun = job.once_for("v3").rerun(None);
    assert_eq!(rerun.clone().run(slot).await.unwrap(), JobOutcome::Succeeded("v2".into()));
    assert!(matches!(rerun.run(slot).await.expect_err(VIOLATION), Error::Job(_)));
}

#[tokio::test]
async fn invalid_settings_are_refused_before_any_run() {
    let (elector, job) = job("job-invalid", "a").await;
    for invalid in [
        job.clone().once_for(""),
        job.clone().attempts(0),
        job.clone().rerun(Some("v3")),
        job.clone().once_per(Duration::ZERO),
        job.once_per(Duration::from_secs(60)).time_zone("Europe/Nowhere"),
    ] {
        assert_eq!(invalid.run(slot).await.unwrap_err().kind(), ErrorKind::Input);
    }
    assert_eq!(elector.job("job").await.unwrap(), None);
}

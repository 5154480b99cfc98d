//! The run records of jobs.

use std::time::{Duration, Instant};

use tenure::{
    Elector, Lead, WallTime,
    work::{ExitStatus, ForgetOutcome, Job, Run, RunResult, WorkReport},
};

use super::{
    StoreConfig,
    electors::{campaign, connect_elector, wait_until_elected},
};
use crate::{TEST_TIMEOUT, assert_safe, assert_safe_eq};

const EXPECT_EVERY: Option<Duration> = Some(Duration::from_secs(60));

/// Runs outlive their tenures, the last success is kept, and a run without a result is lost.
///
/// # Panics
/// When the check fails.
pub async fn runs_are_recorded(store: &StoreConfig) {
    let name = String::from("runs/job");
    let reader = connect_elector(store).await;
    assert_eq!(results(&reader, &name).await, []);
    let expected =
        [RunResult::Succeeded, RunResult::Failed(Some(ExitStatus::Code(3))), RunResult::Lost];
    for (index, result) in expected.into_iter().enumerate() {
        let elector = connect_elector(store).await;
        let mut campaign = campaign(&elector, &name, "a");
        let leadership = wait_until_elected(&mut campaign).await;
        let run =
            Run::start("it's \"v1\"", 1, "host", leadership.token(), WallTime::from_micros(1));
        report(&leadership, run.clone()).await;
        wait_for(&reader, &name, &[&expected[..index], &[RunResult::Running]].concat()).await;
        if result != RunResult::Lost {
            report(&leadership, run.finish(result, WallTime::from_micros(2))).await;
        }
        leadership.resign();
        campaign.withdraw(TEST_TIMEOUT).await;
        elector.close();
    }
    wait_for(&reader, &name, &expected).await;
    let jobs = reader.jobs(&name).await.unwrap_or_else(|error| panic!("{error}"));
    let [(listed, Ok(job))] = &jobs[..] else { panic!("{jobs:?}") };
    assert_eq!(listed.as_str(), name);
    assert_eq!(job.last_run().map(|run| run.result), Some(RunResult::Lost));
    assert_eq!(job.expect_every(), EXPECT_EVERY);
    assert_eq!(job.last_success().map(|run| run.slot.as_str()), Some("it's \"v1\""));
    reader.close();
}

/// A listing has exactly the jobs with its prefix. Forgetting a job removes it unless it runs, and
/// keeps its token. An external store also keeps the slot, with a success that only the run had.
///
/// # Panics
/// When the check fails.
pub async fn jobs_are_listed_and_forgotten(store: &StoreConfig) {
    list_and_forget(store).await.unwrap_or_else(|error| panic!("{error}"));
}

async fn list_and_forget(store: &StoreConfig) -> Result<(), tenure::Error> {
    let base = "forget/job";
    let [retired, kept, lock, other] =
        ["_a", "_a/b", "_lock", "-other"].map(|suffix| format!("{base}{suffix}"));
    let elector = connect_elector(store).await;
    let prefix = format!("{base}_");
    let list = || async {
        let jobs = elector.jobs(&prefix).await.unwrap_or_else(|error| panic!("{error}"));
        let count_runs =
            |(name, job)| (format!("{name}"), Result::map(job, |job: Job| job.runs().len()));
        jobs.into_iter().map(count_runs).collect::<Vec<_>>()
    };
    let mut last_token = None;
    for name in [&kept, &lock, &other, &retired, &retired] {
        let mut campaign = campaign(&elector, name, "a");
        let leadership = wait_until_elected(&mut campaign).await;
        let token = leadership.token();
        let slot = |status, sign| format!("v1 #{0:020}{status} a !{0:020}{sign}v1", token.get());
        if *name != lock {
            assert_eq!(leadership.take(&slot(1, '=')).await?, tenure::SlotOutcome::Ours);
            let run = Run::start("v1", 1, "host", token, WallTime::from_micros(1));
            report(&leadership, run.clone()).await;
            assert_eq!(elector.forget_job(name).await?, ForgetOutcome::InUse);
            let (_, running) = elector.jobs(name).await?.remove(0);
            assert_eq!(running.map(|job| job.runs()[0].result), Ok(RunResult::Running));
            report(&leadership, run.finish(RunResult::Succeeded, WallTime::from_micros(2))).await;
        }
        leadership.resign();
        campaign.withdraw(TEST_TIMEOUT).await;
        if *name != retired {
            continue;
        }
        assert_safe!(last_token.replace(token) < Some(token), "forgetting lowered the token");
        assert_eq!(list().await, [(retired.clone(), Ok(1)), (kept.clone(), Ok(1))]);
        assert_eq!(elector.forget_job(name).await?, ForgetOutcome::Forgotten);
        assert_eq!(list().await, [(kept.clone(), Ok(1))]);
        assert_eq!(elector.forget_job(name).await?, ForgetOutcome::NotFound);
        let recorded = elector.slot(name).await?.map(|slot| slot.name.to_string());
        assert_safe_eq!(recorded, (!store.url.starts_with("tenure")).then(|| slot(3, '>')));
    }
    elector.close();
    Ok(())
}

async fn report(lead: &Lead, run: Run) {
    let reported = lead.report(WorkReport::Run { run, expect_every: EXPECT_EVERY }).await;
    reported.unwrap_or_else(|error| panic!("{error}"));
}

async fn results(reader: &Elector, name: &str) -> Vec<RunResult> {
    let job = reader.job(name).await.unwrap_or_else(|error| panic!("{error}"));
    job.iter().flat_map(|job| job.runs()).map(|run| run.result).collect()
}

/// The reader may be connected to a server that lags.
async fn wait_for(reader: &Elector, name: &str, expected: &[RunResult]) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let actual = results(reader, name).await;
        if actual == expected {
            return;
        }
        assert!(Instant::now() < deadline, "expected {expected:?}, found {actual:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

//! `cargo xtask bench check`: how long `tenure check --all` takes for 1000 jobs and 100 services.
//!
//! `TENURE_PROGRAM` names another binary, such as a release build.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

use std::{
    env,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use tenure::{
    Elector, Error, Lead,
    work::{Run, RunResult, ServiceState, ServiceStatus, WorkReport},
};
use tenure_quorum::clock;
use tenure_testkit::servers::{Postgres, Redis, Server, free_port};
use tokio::{runtime::Builder, task::JoinSet};

const JOBS: usize = 1000;
const SERVICES: usize = 100;
/// As many as an external store keeps.
const RUNS_PER_JOB: usize = 8;
const CONCURRENT_JOBS: usize = 50;
const SAMPLES: usize = 15;
const GOAL: Duration = Duration::from_secs(2);

fn program() -> Command {
    Command::new(env::var("TENURE_PROGRAM").unwrap_or(env!("CARGO_BIN_EXE_tenure").into()))
}

async fn record_job(elector: Elector, number: usize) {
    for _ in 0..RUNS_PER_JOB {
        let work = |lead: Lead| async move {
            let run = Run::start("", 1, "host", lead.token(), clock::wall_time());
            let run = run.finish(RunResult::Succeeded, clock::wall_time());
            lead.report(WorkReport::Run { run, expect_every: None }).await
        };
        elector.candidate(&format!("job-{number}"), "a").run(work).await.unwrap();
    }
}

/// Records the work, and returns while the services still lead.
async fn populate(url: &str) -> Result<impl Sized, Error> {
    let elector = Elector::connect(url).await?;
    for first in (0..JOBS).step_by(CONCURRENT_JOBS) {
        let jobs = (first..first + CONCURRENT_JOBS).map(|job| record_job(elector.clone(), job));
        jobs.collect::<JoinSet<_>>().join_all().await;
    }
    let mut services = Vec::new();
    for number in 0..SERVICES {
        let mut campaign = elector.campaign(&format!("service-{number}"), "a").start()?;
        let leadership = campaign.elected().await?;
        let status = ServiceStatus {
            token: leadership.token(),
            sequence: 1,
            state: ServiceState::Running,
            since: clock::wall_time(),
            restarts: 0,
            failures: 0,
            last_exit: None,
        };
        leadership.lead().report(WorkReport::Service(status)).await?;
        services.push((campaign, leadership));
    }
    Ok((elector, services))
}

fn measure(store: &str, url: &str) {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let _services = runtime.block_on(populate(url)).unwrap();
    let time = |args: &[&str], expected: &str| {
        let started_at = Instant::now();
        let output = program().args(args).args(["--url", url]).output().unwrap();
        assert!(output.stdout.starts_with(expected.as_bytes()), "{output:?}");
        started_at.elapsed()
    };
    let healthy = format!("OK: {0} of {0} ", JOBS + SERVICES);
    let sample = |_| (time(&["check", "--all"], &healthy), time(&["check", "service-0"], "OK"));
    let (mut all, mut one): (Vec<_>, Vec<_>) = (0..SAMPLES).map(sample).unzip();
    all.sort();
    one.sort();
    let (median, max) = (all[SAMPLES / 2], all[SAMPLES - 1]);
    println!(
        "{store}: median {median:.0?}, maximum {max:.0?}, {:.1} times the check of one name; \
         the goal of {GOAL:?} is {}",
        median.div_duration_f64(one[SAMPLES / 2]),
        if max < GOAL { "met" } else { "missed" }
    );
}

fn start_node(dir: &Path) -> (Server, String) {
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let mut node = program();
    node.args(["node", "--id", "n1", "--listen", &address, "--data-dir"]).arg(dir.join("n1"));
    let node = Server::start(&mut node, "tenure", &dir.join("node.log")).unwrap();
    let url = format!("tenure://{address}");
    let wait = program().args(["cluster", "status", "--wait", "20s", "--url", &url]).output();
    assert!(wait.unwrap().status.success(), "{}", node.log_tail());
    (node, url)
}

fn main() {
    let dir = tempfile::tempdir().unwrap();
    let (node, url) = start_node(dir.path());
    measure("nodes", &url);
    drop(node);
    measure("Redis", &Redis::start(dir.path(), &["save", ""]).unwrap().url());
    measure("PostgreSQL", &Postgres::start(&[]).unwrap().url());
}

//! A job that runs once a day, however many hosts start it.
//!
//! Run `cargo run -p tenure --example nightly file:///tmp/nightly` twice: the second start finds the
//! work done. `tenure jobs --url file:///tmp/nightly` shows the run. A date after the URL reruns
//! that day.
#![allow(clippy::print_stdout)] // examples print their results

use std::{process::ExitCode, time::Duration};

use tenure::{
    Elector, Error,
    job::{JobOutcome, JobRun},
};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Error> {
    let mut args = std::env::args().skip(1);
    let url = args.next().unwrap_or_else(|| String::from("mem://nightly"));
    let elector = Elector::connect(&url).await?;
    let mut job = elector
        .candidate("examples/nightly", &format!("pid-{}", std::process::id()))
        .job()
        .once_per(24 * HOUR)
        .attempts(3)
        .time_limit(2 * HOUR)
        .expect_every(26 * HOUR);
    if let Some(date) = args.next() {
        job = job.rerun(Some(&date));
    }
    match job.run(write_report).await? {
        JobOutcome::Succeeded(()) => {}
        JobOutcome::AlreadyDone => println!("today's report is already written"),
        outcome => {
            println!("there is no report: {outcome:?}");
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn write_report(run: JobRun) -> Result<(), Error> {
    let token = run.lead.check()?;
    println!("report for {}, attempt {}, token {token}", run.slot, run.attempt);
    Ok(())
}

//! How late `tenure cron` starts its commands, and what it costs while idle and with many jobs.

mod crowd;

use std::fmt::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{fs, io, iter, thread};

use rustix::process::Pid;
use serde_json::json;
use xtask::failure::{Failure, Outcome};

use crate::nodes::Nodes;
use crate::process::{ChildProcess, TaggedLine, cpu_time, memory_megabytes};
use crate::report::{CommonArgs, Goal, Summary, fresh_dir, resolve_program};

const IDLE_TIME: Duration = Duration::from_secs(20);

/// Options of the cron benchmark.
#[derive(clap::Args)]
pub(crate) struct CronArgs {
    /// Compare the cost of many jobs with this binary of release 0.1.5
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    #[command(flatten)]
    common: CommonArgs,
}

/// Runs the benchmark and prints its report.
pub(crate) fn run(CronArgs { baseline, common }: &CronArgs) -> Outcome {
    let program = common.tenure()?;
    let dir = fresh_dir(&common.dir()?, "cron")?;
    let advice = format!("see the logs in {}", dir.display());
    let failure = |error: io::Error| Failure::new("cannot measure tenure cron", error, &advice);
    let nodes = Nodes::start(&program, &dir, false).map_err(failure)?;
    let start = |jobs: usize, schedule: &str| -> Outcome<_> {
        let mut text = String::from("CRON_TZ=UTC\n");
        for job in 0..jobs {
            let _ = writeln!(text, "# tenure: j{jobs}-{job}\n{schedule} date +\\%s.\\%N");
        }
        fs::write(dir.join("crontab"), text).map_err(failure)?;
        let mut command = Command::new(&program);
        command.args(["cron", "crontab", "--url", &nodes.url()]).current_dir(&dir);
        let (lines_tx, lines) = channel();
        Ok((ChildProcess::start(&mut command, 0, &lines_tx, &dir.join("cron.log"))?, lines))
    };

    let (idle, _) = start(1000, "0 3 29 feb *")?;
    let pids = Vec::from_iter(Pid::from_raw(idle.pid().cast_signed()));
    thread::sleep(Duration::from_secs(5));
    let cpu_before = cpu_time(&pids);
    thread::sleep(IDLE_TIME);
    let cpu_percent = cpu_time(&pids).saturating_sub(cpu_before).div_duration_f64(IDLE_TIME) * 1e2;
    let memory = pids.first().map(|pid| memory_megabytes(*pid, &["Rss:"]));
    drop(idle);
    let single = delays(&start(1, "@every 2s")?.1, 2.0);
    drop(nodes);
    let measure = |program: &PathBuf, name| {
        crowd::measure(&resolve_program(program)?, &fresh_dir(&dir, name)?)
    };
    let crowd = measure(&program, "crowd")?;
    let baseline = baseline.as_ref().map(|program| measure(program, "baseline")).transpose()?;

    let mut goals = vec![
        Goal::at_most("median start after the tick, in ms", single.map(|it| it.median), 100.0),
        Goal::at_most(
            "processes of many jobs",
            Some(crowd.processes.into()),
            f64::from(3 * crowd::JOBS + 45),
        ),
        Goal::at_most("memory with 1000 entries, in MB", memory, 20.0),
        Goal::at_most("idle CPU with 1000 entries, in %", Some(cpu_percent), 0.1),
    ];
    let mut text = format!("{} jobs with one tick: {crowd:.1?}\n", crowd::JOBS);
    if let Some(old) = &baseline {
        let _ = writeln!(text, "baseline: {old:.1?}");
        goals.extend([
            Goal::at_most(
                "CPU time against the baseline",
                Some(crowd.cpu_ms_per_job / old.cpu_ms_per_job),
                0.4,
            ),
            Goal::at_most(
                "last start against the baseline",
                Some(crowd.last_start_s / old.last_start_s),
                0.6,
            ),
        ]);
    }
    let figures =
        json!({ "v": 1, "bench": "cron", "single": single, "crowd": crowd, "baseline": baseline });
    let goals: Option<Vec<_>> = goals.into_iter().collect();
    common.print(
        &text,
        figures,
        &goals.ok_or_else(|| failure(io::Error::other("a job did not run")))?,
    );
    Ok(())
}

/// The milliseconds from each of ten ticks until its job printed the time. `None` if one is missing.
fn delays(lines: &Receiver<TaggedLine>, period: f64) -> Option<Summary> {
    const TICKS: usize = 10;
    let next_time = || lines.recv_timeout(Duration::from_secs(90)).ok()?.1.parse::<f64>().ok();
    let delays = iter::from_fn(next_time).take(TICKS).map(|time| time % period * 1e3);
    Summary::from_samples(delays).filter(|summary| summary.n == TICKS)
}

//! How late `tenure cron` starts its commands, and what it costs while idle.

use std::fmt::Write;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{fs, io, iter, thread};

use rustix::process::Pid;
use serde_json::json;
use xtask::failure::{Failure, Outcome};

use crate::nodes::Nodes;
use crate::process::{ChildProcess, TaggedLine, cpu_time, memory_megabytes};
use crate::report::{CommonArgs, Goal, Summary, fresh_dir};

const IDLE_TIME: Duration = Duration::from_secs(20);

/// Runs the benchmark and prints its report.
pub(crate) fn run(common: &CommonArgs) -> Outcome {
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
    let single = delays(&start(1, "@every 2s")?.1, 1, 10, 2.0);
    let crowd = delays(&start(100, "* * * * *")?.1, 100, 1, 60.0);

    let goals = [
        Goal::at_most("median start after the tick, in ms", single.map(|it| it.median), 100.0),
        Goal::at_most("last start of 100 jobs, in ms", crowd.map(|it| it.most), 60e3),
        Goal::at_most("memory with 1000 entries, in MB", memory, 20.0),
        Goal::at_most("idle CPU with 1000 entries, in %", Some(cpu_percent), 0.1),
    ];
    let figures = json!({ "v": 1, "bench": "cron", "single": single, "crowd": crowd });
    let goals: Option<Vec<_>> = goals.into_iter().collect();
    common.print(
        "",
        figures,
        &goals.ok_or_else(|| failure(io::Error::other("a job did not run")))?,
    );
    Ok(())
}

/// The milliseconds from each tick until each job printed the time. `None` if a line is missing.
fn delays(lines: &Receiver<TaggedLine>, jobs: usize, ticks: usize, period: f64) -> Option<Summary> {
    let next_time = || lines.recv_timeout(Duration::from_secs(90)).ok()?.1.parse::<f64>().ok();
    let times: Vec<_> = iter::from_fn(next_time).take(jobs * ticks).collect();
    let delays = times.chunks(jobs).flat_map(|times| {
        let tick = times[0] - times[0] % period;
        times.iter().map(move |time| (time - tick) * 1e3)
    });
    Summary::from_samples(delays).filter(|summary| summary.n == jobs * ticks)
}

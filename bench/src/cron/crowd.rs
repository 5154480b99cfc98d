//! What three replicas cost when many jobs share a tick.

use std::fmt::Write;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::channel;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io, thread};

use rustix::process::Pid;
use serde::Serialize;
use tenure_testkit::servers::free_port;
use xtask::failure::{Failure, Outcome};

use crate::nodes::Nodes;
use crate::process::{ChildProcess, memory_megabytes};

pub(super) const JOBS: u32 = 200;
/// The unit of the times in `/proc/PID/stat`.
const CLOCK_TICK_MS: f64 = 10.0;

#[derive(Debug, Default, Serialize)]
pub(super) struct Cost {
    pub(super) processes: u32,
    pub(super) megabytes: f64,
    pub(super) cpu_ms_per_job: f64,
    pub(super) last_start_s: f64,
}

/// Runs one tick of jobs that sleep for eight seconds, on one node.
pub(super) fn measure(program: &Path, dir: &Path) -> Outcome<Cost> {
    let advice = format!("see the logs in {}", dir.display());
    let failure = |error: io::Error| Failure::new("cannot measure tenure cron", error, &advice);
    let http = format!("127.0.0.1:{}", free_port().map_err(failure)?);
    let node = Nodes::start_single(program, dir, &http).map_err(failure)?;
    // Only the replicas' processes run this copy.
    let copy = fs::canonicalize(dir).map_err(failure)?.join("tenure");
    fs::copy(program, &copy).map_err(failure)?;
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let minute = (now().as_secs() + 5) / 60 + 1;
    let tick = Duration::from_secs(minute * 60);
    let mut text = String::from("CRON_TZ=UTC\n");
    for job in 0..JOBS {
        let schedule = format!("{} {} * * *", minute % 60, minute / 60 % 24);
        let _ = writeln!(text, "# tenure: j{job}\n{schedule} echo >>ran; exec sleep 8");
    }
    fs::write(dir.join("crontab"), text).map_err(failure)?;
    let mut command = Command::new(&copy);
    command.args(["cron", "crontab", "--url", &node.url()]).current_dir(dir);
    let start = |_| ChildProcess::start(&mut command, 0, &channel().0, &dir.join("cron.log"));
    let replicas = (0..3).map(start).collect::<Outcome<Vec<_>>>()?;
    thread::sleep(tick.saturating_sub(now()));

    let mut cost = Cost::default();
    while now() < tick + Duration::from_secs(180) {
        thread::sleep(Duration::from_secs(1));
        let pids = processes_of(&copy);
        if let Some(count) = u32::try_from(pids.len()).ok().filter(|count| *count > cost.processes)
        {
            cost.processes = count;
            let sample = pids.iter().step_by(10).map(|pid| memory_megabytes(*pid, &["Anonymous:"]));
            cost.megabytes = sample.sum::<f64>() * 10.0;
        }
        let ran = fs::metadata(dir.join("ran")).ok().filter(|file| file.len() == u64::from(JOBS));
        if let Some(ran) = ran.filter(|_| pids.len() == replicas.len()) {
            let delay = ran.modified().map_err(failure)?.duration_since(UNIX_EPOCH + tick);
            cost.last_start_s = delay.unwrap_or_default().as_secs_f64();
            cost.cpu_ms_per_job =
                replicas.iter().map(cpu_ms_with_children).sum::<f64>() / f64::from(JOBS);
            return Ok(cost);
        }
    }
    Err(failure(io::Error::other("not every job ran once")))
}

fn processes_of(program: &Path) -> Vec<Pid> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let own = entries
        .filter(|entry| fs::read_link(entry.path().join("exe")).is_ok_and(|exe| exe == program));
    own.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)).collect()
}

/// The user and system time of a process, and of the descendants that have been reaped.
fn cpu_ms_with_children(process: &ChildProcess) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{}/stat", process.pid())).unwrap_or_default();
    let times = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(4);
    times.filter_map(|time| time.parse::<f64>().ok()).sum::<f64>() * CLOCK_TICK_MS
}
